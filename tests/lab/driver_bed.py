"""Drivers on the real kernel: a scenario is a function that runs in namespaces of its own.

What it mounts and configures vanishes with it. A test module names its scenarios `scenario_...`, and
runs itself below `unshare` (`run_scenario`, `main`).
"""

import contextlib
import inspect
import os
import select
import subprocess
import sys
from pathlib import Path

from opensvc_hb.agent.resource import CommandResult, ToolMissingError
from opensvc_hb.linux.kernel_files import text_of
from tests.unit.driver_loader import Recorder, context, converted, driver
from tests.waiting import wait_for

ROOT = Path(__file__).resolve().parents[2]
DEADLINE_S = 60.0


def run(argv, timeout_s=30.0):
    """Run a command as the agent does: C locale, output captured."""
    try:
        done = subprocess.run(
            argv,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            env={**os.environ, "LC_ALL": "C"},
        )
    except FileNotFoundError as error:
        raise ToolMissingError(argv[0]) from error
    return CommandResult(tuple(argv), done.returncode, done.stdout, done.stderr)


def sh(*argv):
    """Run a command of the scenario itself; it must succeed."""
    done = run(list(argv))
    assert done.status == 0, f"{argv}: {done.stderr}{done.stdout}"
    return done.stdout


class Made:
    """A resource with the log that it writes."""

    def __init__(self, driver_name, rid, work, around=(), **written):
        self.recorder = Recorder()
        kind = driver(driver_name)
        resources = tuple(other.resource for other in around)
        driver_context = context(work, self.recorder, run=run, service_resources=lambda: resources)
        self.resource = kind(rid, converted(kind, **written), driver_context)

    def status(self):
        self.resource.messages.clear()
        before = len(self.recorder.lines)
        status = self.resource.status()
        assert len(self.recorder.lines) == before, "a status writes no log line"
        return status

    def start(self):
        return self._lines(self.resource.start)

    def stop(self):
        return self._lines(self.resource.stop)

    def _lines(self, action):
        del self.recorder.lines[:]
        action()
        return self.recorder.texts()


def image(work, name="a.img", size_mib=32):
    path = work / name
    with path.open("wb") as file:
        file.truncate(size_mib << 20)
    return path


@contextlib.contextmanager
def disk(path):
    """A loop device as a disk of the node; it is gone at the end."""
    device = sh("losetup", "--find", "--show", str(path)).strip()
    try:
        yield device
    finally:
        sh("losetup", "--detach", device)
    # The kernel keeps the device while anybody has it open, as the blkid of another test does.
    bound = Path("/sys/block", Path(device).name, "loop/backing_file")
    wait_for(lambda: text_of(bound) != str(path.resolve()), f"{device} is detached", DEADLINE_S)


@contextlib.contextmanager
def child(argv, **options):
    """A process of the scenario, ended with it; it has reported that it is ready by one line."""
    process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, **options)
    try:
        assert select.select([process.stdout], [], [], DEADLINE_S)[0], f"{argv} does not get ready"
        assert process.stdout.readline() == "ready\n"
        yield process
    finally:
        process.kill()
        process.wait()
        process.stdin.close()
        process.stdout.close()


def idle(before="", **options):
    """A process that does `before`, says ready, and then waits."""
    code = f"import signal, sys, os, mmap\n{before}\nprint('ready', flush=True)\nsys.stdin.read()"
    return child([sys.executable, "-c", code], **options)


def run_scenario(scenario, work, tools=""):
    """Run a scenario in namespaces of its own; what it printed is the failure's text.

    Args:
        scenario: a function of a module that can be run by path.
        work: its directory.
        tools: folders of programs beside the system's, as in PATH.
    """
    assert os.geteuid() == 0, "these tests need root"
    # A scenario that takes too long gets an interrupt, so that it lets its hung disk go on.
    # After a kill, that disk would stay behind and block each mount of this machine.
    time_limit = [
        "timeout",
        "--foreground",
        "--signal=INT",
        f"--kill-after={DEADLINE_S}",
        f"{2 * DEADLINE_S}",
    ]
    done = subprocess.run(
        [
            *time_limit,
            "unshare",
            "--mount",
            "--net",
            sys.executable,
            "-W",
            "error",
            inspect.getfile(scenario),
            scenario.__name__,
            str(work),
        ],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        env={
            **os.environ,
            "PATH": f"{os.environ['PATH']}:{tools}",
            "PYTHONPATH": str(ROOT),
        },
    )
    assert done.returncode == 0, f"{scenario.__doc__}\n{done.stdout}{done.stderr}"


def scenarios(names):
    """Return the scenarios of a module, given its globals."""
    return [value for name, value in sorted(names.items()) if name.startswith("scenario_")]


def short_name(scenario):
    """Name a scenario for a test's report."""
    return scenario.__name__[len("scenario_") :]

"""Finding and terminating the real process that a slow action waits for."""

import subprocess
import sys
import threading
from pathlib import Path

import pytest
from waiting import LIMIT_S

from opensvc_hb.daemon.slow_actions import end_tool, tool_of
from opensvc_hb.linux.processes import list_processes
from opensvc_hb.ownership import RESOURCE_MARK, marks_of
from opensvc_hb.paths import Root

WORKER = """
import subprocess, sys
open("/proc/self/comm", "w").write("stop:web")
print(subprocess.call(sys.argv[1:]), flush=True)
"""


@pytest.fixture
def worker(tmp_path):
    """A worker that waits for a launcher, which ignores SIGTERM."""
    launcher = tmp_path / "launcher"
    launcher.write_text("#!/bin/sh\ntrap '' TERM\necho up\nwhile :; do sleep 0.1; done\n")
    launcher.chmod(0o755)
    marks = {**marks_of(tmp_path, "web", "stop"), RESOURCE_MARK: "app#1", "PATH": "/usr/bin:/bin"}
    argv = [sys.executable, "-c", WORKER, str(launcher), "stop"]
    process = subprocess.Popen(argv, env=marks, stdout=subprocess.PIPE, text=True)
    assert process.stdout.readline() == "up\n"
    yield process
    process.kill()
    process.wait()
    process.stdout.close()


def test_the_program_that_a_stop_waits_for_is_found_and_ended(worker, tmp_path):
    """By the marks of its service, below the worker of that action; the worker goes on."""
    root = Root(Path(tmp_path))
    tool = tool_of(root, "web", "stop", list_processes())
    assert tool.words == f"{tmp_path}/launcher (app#1, process {tool.process.pid})"
    assert tool_of(root, "web", "start", list_processes()) is None
    assert tool_of(Root(Path("/elsewhere")), "web", "stop", list_processes()) is None
    end_tool(root, "web", "stop", lambda: None)
    assert worker.stdout.readline() == "-9\n"


WAITS = """
import os, select, sys
open("/proc/self/comm", "w").write("stop:web")
awaited = os.pidfd_open(int(sys.argv[1]))
print("waits", flush=True)
print(len(select.select([awaited], [], [])[0]), flush=True)
"""


def test_so_is_a_process_that_was_told_to_end(tmp_path):
    """A database that saves its data may take the whole time of a stop: the operator may want it to end."""
    root = Root(Path(tmp_path))
    marks = {**marks_of(tmp_path, "web", "start"), RESOURCE_MARK: "app#1"}
    with subprocess.Popen(["/bin/sleep", "300"], env=marks) as database:
        argv = [sys.executable, "-c", WAITS, str(database.pid)]
        with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as stop:
            assert stop.stdout.readline() == "waits\n"
            tool = tool_of(root, "web", "stop", list_processes())
            assert tool.words == f"/bin/sleep (app#1, process {database.pid})"
            end_tool(root, "web", "stop", lambda: None)
            assert stop.stdout.readline() == "1\n"


def test_an_action_that_waits_for_no_program_is_ended_otherwise(tmp_path):
    """It hangs in a call of its own."""
    done = threading.Event()
    end_tool(Root(Path(tmp_path)), "web", "stop", done.set)
    assert done.wait(LIMIT_S)

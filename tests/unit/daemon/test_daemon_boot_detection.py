"""A daemon's process: one for each root, boot or restart detection, and realtime priority."""

import fcntl
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb import client
from opensvc_hb.daemon.process import daemon_lock
from opensvc_hb.daemon.process.boot_detection import (
    BootUnknownError,
    boot_identity,
    is_new_boot,
    save_boot_id,
    shutdown_in_progress,
)
from opensvc_hb.daemon.process.daemon_lock import AlreadyRunning, take_lock
from opensvc_hb.errors import HbError
from tests.unit.child_python import run_python, unshare


@pytest.fixture
def path(tmp_path):
    return tmp_path / "run" / "hb.lock"


def test_second_daemon_is_refused_with_pid_of_first(path, tmp_path):
    lock = take_lock(path, tmp_path)
    assert path.read_text() == f"{os.getpid()}\n"
    with pytest.raises(AlreadyRunning) as caught:
        take_lock(path, tmp_path)
    assert str(caught.value) == f"a daemon (pid {os.getpid()}) already runs on {tmp_path}"
    assert path.read_text() == f"{os.getpid()}\n"
    os.close(lock)
    os.close(take_lock(path))


def test_command_detects_daemon_lock_without_taking_it(path):
    assert not client.is_locked(str(path))
    lock = take_lock(path)
    for _ in range(2):
        assert client.is_locked(str(path))
    os.close(lock)
    assert not client.is_locked(str(path))


def test_lock_check_by_command_does_not_block_daemon_start(path, monkeypatch):
    path.parent.mkdir()
    with path.open("w") as looking:
        fcntl.flock(looking, fcntl.LOCK_SH)
        clock = SimpleNamespace(monotonic=lambda: 0.0, sleep=lambda _seconds: looking.close())
        monkeypatch.setattr(daemon_lock, "time", clock)
        os.close(take_lock(path))
        assert looking.closed


def test_uncreatable_lock_file_gives_error_with_its_path(tmp_path):
    (tmp_path / "run").write_text("no directory")
    with pytest.raises(HbError, match=r"run/hb\.lock: cannot be locked: "):
        take_lock(tmp_path / "run" / "hb.lock")


def make_proc(directory, boot_id="6ef0", program="(init)", start=42):
    (directory / "sys/kernel/random").mkdir(parents=True, exist_ok=True)
    (directory / "sys/kernel/random/boot_id").write_text(f"{boot_id}\n")
    (directory / "1").mkdir(exist_ok=True)
    before = " ".join(str(number) for number in range(3, 22))
    (directory / "1/stat").write_text(f"1 {program} {before} {start} 1 2 3\n")
    return directory


def test_boot_identity_combines_kernel_boot_id_and_start_time_of_pid_1(tmp_path):
    same = boot_identity(make_proc(tmp_path / "a"))
    assert same == "6ef0 42"
    assert boot_identity(make_proc(tmp_path / "b", program="((x) R 1 (y)")) == same
    assert boot_identity(make_proc(tmp_path / "c", start=43)) != same
    assert boot_identity(make_proc(tmp_path / "d", boot_id="77aa")) != same
    assert boot_identity() == boot_identity()


def test_boot_detection_gives_error_without_proc_file_system(tmp_path):
    with pytest.raises(BootUnknownError, match="is /proc mounted"):
        boot_identity(tmp_path)
    with pytest.raises(BootUnknownError, match="boot ID is empty"):
        boot_identity(make_proc(tmp_path / "masked", boot_id=""))
    (make_proc(tmp_path) / "1/stat").write_text("1 (init) S\n")
    with pytest.raises(BootUnknownError, match="is /proc mounted"):
        boot_identity(tmp_path)


def test_daemon_restart_is_distinguished_from_node_boot(tmp_path):
    noted = tmp_path / "boot"
    assert is_new_boot(noted, "6ef0 42")
    save_boot_id(noted, "6ef0 42")
    assert not is_new_boot(noted, "6ef0 42")
    assert is_new_boot(noted, "6ef0 43")
    noted.write_bytes(b"\xff\xfe")
    assert is_new_boot(noted, "6ef0 42")


def test_each_pid_namespace_has_its_own_boot_identity():
    wrapper = unshare("--pid", "--fork", "--mount-proc")
    script = "from opensvc_hb.daemon.process.boot_detection import boot_identity; print(boot_identity())"
    lives = [run_python(script, wrapper=wrapper).strip() for _ in range(2)]
    assert len({*lives, boot_identity()}) == 3


@pytest.mark.parametrize(
    ("output", "shutting_down"),
    [("stopping\n", True), ("running\n", False), ("degraded\n", False), ("offline\n", False), ("", False)],
)
def test_system_shutdown_is_detected_when_systemd_state_is_stopping(
    tmp_path, monkeypatch, output, shutting_down
):
    monkeypatch.setenv("PATH", str(tmp_path))
    assert shutdown_in_progress() is False  # without systemd
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(f'#!/bin/sh\n[ "$*" = is-system-running ] && printf "{output}"\nexit 1\n')
    systemctl.chmod(0o755)
    assert shutdown_in_progress() is shutting_down


@pytest.mark.slow
def test_realtime_thread_takes_permitted_priority_and_reports_refusals():
    script = """
import os, resource, sys, threading
from opensvc_hb.linux.process.priority import drop_priority, become_realtime, renice_threads, lock_memory

def may(what, *how):
    child = os.fork()
    if child == 0:
        try:
            what(*how)
        except (OSError, ValueError):
            os._exit(1)
        os._exit(0)
    return os.waitpid(child, 0)[1] == 0

endless = (resource.RLIM_INFINITY, resource.RLIM_INFINITY)
permitted = [
    may(os.sched_setscheduler, 0, os.SCHED_RR, os.sched_param(10)),
    may(resource.setrlimit, resource.RLIMIT_MEMLOCK, endless),
    may(os.setpriority, os.PRIO_PROCESS, 0, -15),
    may(lambda: os.write(os.open("/proc/self/oom_score_adj", os.O_WRONLY), b"-1000")),
]
os.getsid(0) == os.getpid() or os.setsid()  # as whoever is started by an init
before = (lock_memory(), renice_threads())
report = become_realtime(before=before)
assert [grant.name for grant in report] == [
    "real-time priority", "locked memory", "priority of the other threads", "out-of-memory shield"]
assert all(grant.granted for grant, may_have in zip(report, permitted) if may_have), report
priority, memory, others, shield = report
if others.granted:
    assert os.getpriority(os.PRIO_PROCESS, 0) == -15
    if os.path.exists("/proc/self/autogroup"):
        assert open("/proc/self/autogroup").read().endswith(" nice -15\\n")
assert all(grant.detail for grant in report), report
if priority.granted:
    assert os.sched_getscheduler(0) & ~os.SCHED_RESET_ON_FORK == os.SCHED_RR
    assert os.sched_getparam(0).sched_priority == 10
if memory.granted:
    status = dict(line.split(":", 1) for line in open("/proc/self/status"))
    assert int(status["VmLck"].split()[0]) > 1000
    thread = threading.Thread(target=lambda: bytearray(50_000_000))
    thread.start()
    thread.join()
if shield.granted:
    assert open("/proc/self/oom_score_adj").read() == "-1000\\n"
child = os.fork()
if child == 0:
    assert os.sched_getscheduler(0) == os.SCHED_OTHER
    ordinary = drop_priority()
    assert ordinary[0].granted, ordinary
    assert ordinary[1].granted, ordinary
    assert os.getpriority(os.PRIO_PROCESS, 0) == 0
    assert open("/proc/self/oom_score_adj").read() == "0\\n"
    status = dict(line.split(":", 1) for line in open("/proc/self/status"))
    assert status["VmLck"].split()[0] == "0"
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
print(f"{priority.name}: {priority.detail}")
"""
    assert run_python(script).startswith("real-time priority: ")


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may come before others")
def test_daemon_raises_its_scheduling_priority_before_importing_modules():
    """Its imports are most of its start, and what an earlier daemon left running ends if it is late."""
    script = """
import os, sys

class Look:
    def find_spec(self, name, _path, _target=None):
        if name == "opensvc_hb.daemon.main":
            print(os.getpriority(os.PRIO_PROCESS, 0), flush=True)
            os._exit(0)

sys.meta_path.insert(0, Look())
from opensvc_hb.cli.hbmgr.command import main
main(["daemon"])
"""
    assert run_python(script) == "-15\n"


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may come before others")
@pytest.mark.parametrize("has_terminal", [False, True])
def test_daemon_leaves_the_session_of_a_script_but_not_that_of_a_terminal(has_terminal):
    script = f"""
import fcntl, os, termios
from opensvc_hb.linux.process.priority import renice_threads

os.getsid(0) == os.getpid() or os.setsid()
if {has_terminal}:
    fcntl.ioctl(os.openpty()[1], termios.TIOCSCTTY, 0)
if os.fork() == 0:
    print(renice_threads().granted, os.getsid(0) == os.getppid())
else:
    os.wait()
"""
    assert run_python(script) == f"True {has_terminal}\n"


ROOT_EVERYWHERE = os.geteuid() == 0 and Path("/proc/self/uid_map").read_text().split()[-1] == str(2**32 - 1)


@pytest.mark.slow
@pytest.mark.skipif(not ROOT_EVERYWHERE, reason="the limit on locked memory counts for all but root")
def test_root_can_lock_memory_even_without_capability_to_raise_memlock_limit():
    script = """
import resource
from opensvc_hb.linux.process.priority import lock_memory

def refuse(*_):
    raise ValueError("not allowed to raise maximum limit")

resource.setrlimit(resource.RLIMIT_MEMLOCK, (8 << 20, 8 << 20))
resource.setrlimit = refuse
print(lock_memory().granted, bytearray(50_000_000)[0])
"""
    assert run_python(script) == "True 0\n"


@pytest.mark.skipif(not ROOT_EVERYWHERE, reason="the limit on locked memory counts for all but root")
def test_locked_memory_includes_all_code_but_no_unused_heap(tmp_path):
    (tmp_path / "library").write_bytes(bytes(4 << 20))
    script = """
import mmap, os, sys
from opensvc_hb.linux.process.priority import lock_memory

def resident_kib(of):
    lines = open("/proc/self/smaps").read().splitlines()
    parts = [lines[at : at + 5] for at, line in enumerate(lines) if line.endswith(of)]
    return sum(int(line.split()[1]) for part in parts for line in part if line.startswith("Rss:"))

unused = mmap.mmap(-1, 64 << 20, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
library = mmap.mmap(os.open(sys.argv[1], os.O_RDONLY), 0, prot=mmap.PROT_READ)
assert resident_kib(sys.argv[1]) == 0
assert lock_memory().granted
everything = next(line for line in open("/proc/self/status") if line.startswith("VmRSS:"))
print(resident_kib(sys.argv[1]), int(everything.split()[1]) >> 10)
"""
    library_kib, everything_mib = map(int, run_python(script, tmp_path / "library").split())
    assert library_kib == 4 << 10
    if tuple(int(part) for part in os.uname().release.split(".")[:2]) >= (5, 14):
        assert everything_mib < 64


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can become somebody else")
def test_unprivileged_process_continues_after_priority_requests_are_refused():
    script = """
import ctypes, os, resource
from opensvc_hb.linux.process.priority import become_realtime

resource.setrlimit(resource.RLIMIT_MEMLOCK, (8 << 20, 8 << 20))
resource.setrlimit(resource.RLIMIT_RTPRIO, (0, 0))
os.setgroups([])
os.setgid(65534)
os.setuid(65534)
refused = [grant for grant in become_realtime() if not grant.granted]
assert all(grant.detail for grant in refused), refused
print(len(refused), bytearray(50_000_000)[0])
"""
    assert run_python(script) == "3 0\n"

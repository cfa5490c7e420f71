"""The end of a service's main process, or the loss of its disk, has the service checked at once."""

import contextlib
import fcntl
import math
import os
import queue
import subprocess
import sys
import termios
from types import SimpleNamespace

import pytest

from opensvc_hb.daemon.watchers import failures
from opensvc_hb.daemon.watchers.failures import CHECK_DELAYS_S, PAUSE_MAX_S, FailureSchedule, FailureWatch
from opensvc_hb.linux.kernel_files import command_line
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.storage.disks import disk_in
from opensvc_hb.linux.tracking import main_processes
from opensvc_hb.linux.tracking.main_processes import MainProcess, MainProcesses
from opensvc_hb.node.ownership import Holding, HoldingKind, action_tags
from opensvc_hb.node.paths import Root
from tests.waiting import LIMIT_S, wait_for


@contextlib.contextmanager
def program_of(root, svcname):
    """A shell with one child; both end with their input."""
    environment = {**os.environ, **action_tags(root.top, svcname, "start")}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["sh", "-c", "cat; true"], env=environment, bufsize=0, **pipes) as process:
        process.stdin.write(b"\n")
        process.stdout.readline()
        yield process


class UnorderedProcesses(MainProcesses):
    """Other tests run stop commands at the same time, so the real answer would vary."""

    found = None

    def find(self, holdings):
        self.found = super().find(holdings)
        return self.found

    def was_ordered_to_end(self, _svcname, ended):
        return False


def test_end_of_a_main_process_has_only_its_service_checked(tmp_path):
    """A child is not watched, because workers come and go."""
    root = Root(tmp_path)
    processes = UnorderedProcesses(root, run=None)
    checked = queue.Queue()
    watch = FailureWatch(processes, dict, checked.put)
    with program_of(root, "web") as web, program_of(root, "db"), contextlib.closing(watch):
        watch.on_status("db", is_up=True)
        watch.on_status("web", is_up=True)
        watch.start()
        wait_for(lambda: processes.found, "the search")
        assert [main.process.pid for main in processes.found["web"]] == [web.pid]
        assert checked.empty()
        web.kill()
        assert checked.get(timeout=LIMIT_S) == "web"


@pytest.mark.parametrize(("launchers", "is_watched"), [(["app#1"], True), ([], False)])
def test_program_that_an_agent_has_started_before_us_is_watched(tmp_path, monkeypatch, launchers, is_watched):
    holdings = [Holding(HoldingKind.LAUNCHER, rid) for rid in launchers]
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, env={"OPENSVC_SVCNAME": "web"}) as program:
        orphan = read_pid(program.pid)._replace(parent=1)
        monkeypatch.setattr(main_processes, "list_user_processes", lambda: {orphan.pid: orphan})
        wait_for(lambda: command_line(program.pid) == ["cat"], "the program runs")
        found = MainProcesses(Root(tmp_path), run=None).find({"web": holdings, "db": holdings})
    assert ([main.process for main in found["web"]], found["db"]) == ([orphan] * is_watched, [])


@pytest.mark.parametrize(
    ("line", "is_offline", "expected"),
    [
        (b"3,9,1,-;I/O error, dev sdb, sector 8 op 0x1:(WRITE)", True, ["web"]),
        (b"3,9,1,-;I/O error, dev sr0, sector 0 op 0x0:(READ)", False, []),
        (b"1,9,1,-;XFS (sdb): Filesystem has been shut down due to log error (0x2).", False, ["db", "web"]),
        (b"4,9,1,-;IN=eth0 OUT= PROTO=TCP", True, []),
        (None, True, ["web"]),  # a container has no kernel log
    ],
)
def test_kernel_line_has_a_service_checked_if_its_disk_may_have_failed(
    tmp_path, monkeypatch, line, is_offline, expected
):
    holdings = {}
    for name in ("db", "web"):
        (tmp_path / name / "device").mkdir(parents=True)
        holdings[name] = [Holding(HoldingKind.MOUNT_POINT, name), Holding(HoldingKind.DEVICE, name)]
    monkeypatch.setattr(failures, "read_mounts", lambda: [SimpleNamespace(mount_point=it) for it in holdings])
    monkeypatch.setattr(failures, "mounted_disk", lambda mount: disk_in(tmp_path / mount.mount_point))
    monkeypatch.setattr(failures, "open_error_events", lambda: None)
    log = tmp_path / "kmsg"
    if line is not None:
        os.mkfifo(log)
    checked = []
    processes = SimpleNamespace(find=lambda _holdings: {})
    watch = FailureWatch(processes, lambda: holdings, checked.append, str(log))
    for name in holdings:
        watch.on_status(name, is_up=True)
    watch.step()
    (tmp_path / "web/device/state").write_text("offline\n" if is_offline else "running\n")
    with open(log, "wb", buffering=0) as writer, contextlib.closing(watch):
        writer.write(line or b"")
        watch.start()
        # The thread has read the line when the pipe is empty, and has judged it when a later task runs.
        wait_for(lambda: not unread_bytes(writer) if line else checked, "the look")
        done = queue.Queue()
        watch.submit(lambda: done.put(sorted(set(checked))))
        assert done.get(timeout=LIMIT_S) == expected


def unread_bytes(pipe):
    return int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), sys.byteorder)


@pytest.mark.parametrize(
    ("shown", "was_ordered"),
    [
        ("ActiveState=failed\nResult=signal\nJob=", False),
        ("ActiveState=deactivating\nResult=signal\nJob=", False),
        ("ActiveState=activating\nResult=success\nJob=77", True),
    ],
)
def test_systemd_tells_a_restart_by_hand_from_a_crash(tmp_path, shown, was_ordered):
    processes = MainProcesses(Root(tmp_path), lambda argv, _: CommandResult(argv, 0, shown, ""))
    assert processes.was_ordered_to_end("db", MainProcess(read_pid(os.getpid()), "db.service")) is was_ordered


@pytest.mark.parametrize(("was_ordered", "count"), [(False, len(CHECK_DELAYS_S)), (True, 0)])
def test_check_is_repeated_after_a_crash_and_left_out_after_an_order(was_ordered, count):
    schedule = FailureSchedule(is_up=True, needs_search=False)
    schedule.on_sign(100.0, was_ordered)
    assert sum(schedule.take_check(100 + tick / 100) for tick in range(1000)) == count
    assert schedule.search_at == math.inf
    schedule.on_status(is_up=True)
    assert schedule.search_at < 110


def test_short_lived_main_processes_cause_few_searches():
    """A socket unit may start one process for each connection."""
    schedule = FailureSchedule()
    now = 0.0
    for _ in range(10):
        schedule.needs_search = False
        schedule.on_sign(now)
        schedule.on_status(is_up=True)
        now = schedule.search_at
    assert now - schedule.last_sign_at == PAUSE_MAX_S

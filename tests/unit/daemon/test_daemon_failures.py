"""The end of a service's main process has the service checked at once."""

import contextlib
import math
import os
import queue
import subprocess

import pytest

from opensvc_hb.daemon.watchers.failure_schedule import CHECK_DELAYS_S, PAUSE_MAX_S, FailureSchedule
from opensvc_hb.daemon.watchers.failures import FailureWatch
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking.main_processes import MainProcess, MainProcesses
from opensvc_hb.node.ownership import action_tags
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

    def was_ordered_to_end(self, ended):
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


@pytest.mark.parametrize(
    ("shown", "last_job", "was_ordered"),
    [
        ("ActiveState=failed\nResult=signal\nJob=", "start", False),
        ("ActiveState=deactivating\nResult=signal\nJob=", "start", False),
        ("ActiveState=activating\nResult=success\nJob=77", "start", True),
        ("ActiveState=inactive\nResult=success\nJob=", "stop", True),
        ("ActiveState=inactive\nResult=success\nJob=", "", True),
        ("ActiveState=inactive\nResult=success\nJob=", "start", False),
    ],
)
def test_systemd_tells_a_restart_by_hand_from_a_crash(tmp_path, shown, last_job, was_ordered):
    """The monitor must not race with `systemctl restart`."""
    outputs = {"systemctl": shown, "journalctl": last_job}
    processes = MainProcesses(Root(tmp_path), lambda argv, _: CommandResult(argv, 0, outputs[argv[0]], ""))
    assert processes.was_ordered_to_end(MainProcess(read_pid(os.getpid()), "db.service")) is was_ordered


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

"""Finding and terminating the real process that a slow action waits for."""

import subprocess
import sys
import threading
from pathlib import Path

import pytest

from opensvc_hb.daemon.alarms import slow_actions
from opensvc_hb.daemon.alarms.slow_actions import awaited_program, kill_awaited_program
from opensvc_hb.linux.process.table import list_processes
from opensvc_hb.node.ownership import RESOURCE_TAG, action_tags
from opensvc_hb.node.paths import Root
from tests.waiting import LIMIT_S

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
    marks = {**action_tags(tmp_path, "web", "stop"), RESOURCE_TAG: "app#1", "PATH": "/usr/bin:/bin"}
    argv = [sys.executable, "-c", WORKER, str(launcher), "stop"]
    process = subprocess.Popen(argv, env=marks, stdout=subprocess.PIPE, text=True)
    assert process.stdout.readline() == "up\n"
    yield process
    process.kill()
    process.wait()
    process.stdout.close()


def test_child_process_that_blocks_stop_is_found_and_killed(worker, tmp_path, monkeypatch):
    monkeypatch.setattr(slow_actions, "KILL_GRACE_S", 0.05)
    root = Root(Path(tmp_path))
    tool = awaited_program(root, "web", "stop", list_processes())
    assert tool.text == f"{tmp_path}/launcher (app#1, process {tool.process.pid})"
    assert awaited_program(root, "web", "start", list_processes()) is None
    assert awaited_program(Root(Path("/elsewhere")), "web", "stop", list_processes()) is None
    kill_awaited_program(root, "web", "stop", lambda: None)
    assert worker.stdout.readline() == "-9\n"


WAITS = """
import os, select, sys
from opensvc_hb.linux.libc import pidfd_open
open("/proc/self/comm", "w").write("stop:web")
awaited = pidfd_open(int(sys.argv[1]))
print("waits", flush=True)
print(len(select.select([awaited], [], [])[0]), flush=True)
"""


def test_signalled_process_that_service_stop_still_waits_for_is_found_and_killed(tmp_path):
    root = Root(Path(tmp_path))
    marks = {**action_tags(tmp_path, "web", "start"), RESOURCE_TAG: "app#1"}
    with subprocess.Popen(["/bin/sleep", "300"], env=marks) as database:
        argv = [sys.executable, "-c", WAITS, str(database.pid)]
        with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as stop:
            assert stop.stdout.readline() == "waits\n"
            tool = awaited_program(root, "web", "stop", list_processes())
            assert tool.text == f"/bin/sleep (app#1, process {database.pid})"
            kill_awaited_program(root, "web", "stop", lambda: None)
            assert stop.stdout.readline() == "1\n"


def test_action_hanging_without_child_process_can_still_be_aborted(tmp_path):
    done = threading.Event()
    kill_awaited_program(Root(Path(tmp_path)), "web", "stop", done.set)
    assert done.wait(LIMIT_S)

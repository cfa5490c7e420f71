"""The locks of this node are its owner's alone, need no disk, and know those of release 0.1.0."""

import fcntl
import os
import stat
import subprocess
import sys
import threading

import pytest

from opensvc_hb import client
from opensvc_hb.agent.support.lock import LockHeldError, lock_if_unused, lock_snapshot, service_lock
from opensvc_hb.linux.locks import (
    is_held_by_ours,
    lock_singleton,
    open_lock,
    open_lock_in_new_folder,
    try_lock,
)
from opensvc_hb.node.paths import Root
from opensvc_hb.runner.worker.action import wait_for_action
from tests.waiting import LIMIT_S

HOLDS = """
import fcntl, sys
held = open(sys.argv[1])
fcntl.flock(held, fcntl.LOCK_EX)
print("held", flush=True)
sys.stdin.read()
"""


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


@pytest.fixture(name="holding")
def fixture_holding():
    """Have another process hold a lock until the end of the test; returns the process."""
    processes = []

    def hold(path):
        argv = [sys.executable, "-S", "-c", HOLDS, str(path)]
        processes.append(subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        assert processes[-1].stdout.readline() == "held\n"
        return processes[-1]

    yield hold
    for process in processes:
        process.communicate()


def earlier_lock(root, svcname):
    root.locks.mkdir(parents=True)
    path = root.locks / svcname
    path.write_text("4711 start\n")
    path.chmod(0o644)
    return path


def test_only_owner_may_open_lock_file(tmp_path):
    old = tmp_path / "old.lock"
    old.touch(0o644)
    old.chmod(0o644)
    for path in (old, tmp_path / "folder" / "new.lock"):
        os.close(open_lock_in_new_folder(path))
        assert mode_of(path) == 0o600
    with pytest.raises(FileNotFoundError):
        open_lock(tmp_path / "nowhere" / "lock")


def test_service_lock_works_with_read_only_var_directory(tmp_path):
    root = Root(tmp_path)
    with service_lock(root, "web", 0.0, "start"):
        assert mode_of(root.run / "lock/web") == 0o600
    assert not root.var.exists()


def test_action_waits_for_lock_held_by_another_process(tmp_path, holding):
    """The holder is named, and the file is the owner's from then on."""
    root = Root(tmp_path)
    path = earlier_lock(root, "web")
    holder = holding(path)
    with pytest.raises(LockHeldError, match=r"by process 4711 \(start\)"), service_lock(root, "web", 0.05):
        pass
    assert mode_of(path) == 0o600
    holder.communicate()
    with service_lock(root, "web", 0.0, "start"), path.open() as its, pytest.raises(BlockingIOError):
        fcntl.flock(its, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_status_probe_waits_for_lock_held_by_another_process(tmp_path, holding):
    root = Root(tmp_path)
    holder = holding(earlier_lock(root, ".web.begun"))
    waiting = threading.Thread(target=wait_for_action, args=(root.locks, "web"), daemon=True)
    waiting.start()
    waiting.join(0.3)
    assert waiting.is_alive()
    holder.communicate()
    waiting.join(LIMIT_S)
    assert not waiting.is_alive()


def test_user_who_cannot_open_daemon_lock_file_still_sees_that_it_is_held(tmp_path, holding):
    path = tmp_path / "hb.lock"
    path.touch()
    assert not client._is_in_proc_locks(str(path))
    holding(path)
    assert client._is_in_proc_locks(str(path))


def test_process_that_only_tests_lock_is_not_its_holder(tmp_path):
    descriptor, other = open_lock(tmp_path / "lock"), open_lock(tmp_path / "lock")
    assert not is_held_by_ours(descriptor)
    assert try_lock(other)
    assert is_held_by_ours(descriptor)
    os.close(other)
    os.close(descriptor)


def test_daemon_lock_is_exclusive_and_other_users_cannot_open_it(tmp_path):
    path = tmp_path / "hb.lock"
    taken = lock_singleton(path)
    assert taken is not None
    assert lock_singleton(path) is None
    assert mode_of(path) == 0o600
    os.close(taken)
    with path.open() as earlier:  # a daemon of the release before
        fcntl.flock(earlier, fcntl.LOCK_EX)
        assert lock_singleton(path) is None


def test_service_lock_is_retaken_at_once_only_if_nobody_held_it_in_between(tmp_path):
    root = Root(tmp_path)
    assert lock_snapshot(root, "web") is None
    held = lock_if_unused(root, "web", "start", None)
    assert held is not None
    assert lock_if_unused(root, "web", "start", lock_snapshot(root, "web")) is None
    os.close(held)
    assert lock_if_unused(root, "web", "start", None) is None
    since = lock_snapshot(root, "web")
    with service_lock(root, "web", 0.0, "start"):
        pass
    assert lock_if_unused(root, "web", "start", since) is None
    held = lock_if_unused(root, "web", "start", lock_snapshot(root, "web"))
    assert held is not None
    os.close(held)

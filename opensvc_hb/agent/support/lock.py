"""Lets one action at a time run on a service, by flock on `run/opensvc/lock/SVC`.

The lock's file says for people who holds it. The kernel drops the lock when the holder dies; the file stays.

A copy to other nodes may take hours, and no start or stop waits for it: it is asked to end.

Runs in: the main thread only (the wait is bounded by SIGALRM).
"""

import contextlib
import fcntl
import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.errors import HbError
from opensvc_hb.linux.libc import pidfd_open, pidfd_send_signal
from opensvc_hb.linux.locks import has_open, is_held_by_ours, open_existing, open_lock_in_new_folder, try_lock
from opensvc_hb.linux.process.signals import Overdue, time_limit
from opensvc_hb.node.paths import Root

LOCK_WAIT_S = 60.0  # how long an action waits by default (`--waitlock`)

FREQUENT_COPY = "copy"  # the daemon's own copy; it also gives way to the other sync actions
# These actions are terminated with SIGTERM when another action needs the service's lock.
SYNC_ACTIONS = frozenset(["syncnodes", "syncdrp", "syncall", FREQUENT_COPY])

PREEMPT_WAIT_S = 3.0  # how long a terminated sync action may take to kill its programs and exit

_PID_WIDTH = 10  # the width of the pid field; it covers the longest pid that any release wrote

_ACTION_WIDTH = 24  # the action's name is cut to this length

_LINE_BYTES_MAX = 256

_restarting: dict[tuple[int, str], int] = {}  # the descriptor of each restart's lock, by pid and path


@dataclass(frozen=True)
class Holder:
    """The holder that the lock file names: its pid (0 if unknown) and its action."""

    pid: int = 0
    action: str = ""

    def __str__(self) -> str:
        """The words for people, such as `process 123 (start)`."""
        if not self.pid:
            return ""
        return f"process {self.pid}" + (f" ({self.action})" if self.action else "")


class LockHeldError(HbError):
    """Another action holds the service's lock, and did not end in time."""

    def __init__(self, svcname: str, lock_holder: Holder, waited_s: float) -> None:
        self.holder = lock_holder
        by_text = f" by {lock_holder}" if lock_holder.pid else ""
        super().__init__(
            f"timed out waiting for lock: an action on {svcname} is already running{by_text} ({waited_s:g} s)"
        )


@contextlib.contextmanager
def service_lock(root: Root, svcname: str, wait_s: float = LOCK_WAIT_S, action: str = "") -> Iterator[int]:
    """Hold the service's lock; yield its descriptor, which a forked child may close.

    A holder in `SYNC_ACTIONS` is terminated unless `action` is in it too. Raises LockHeldError after
    `wait_s`. The stop and the start of a `restart` share its lock.
    """
    path = f"{root.locks}/{svcname}"
    key = (os.getpid(), path)
    if key in _restarting:
        yield _restarting[key]
        return
    lock_fd = open_lock_in_new_folder(path)
    try:
        if not try_lock(lock_fd) and not _lock_preempting(lock_fd, path, wait_s, action):
            raise LockHeldError(svcname, _read_holder(lock_fd), wait_s)
        _write_holder(lock_fd, action)
        if action == "restart":
            _restarting[key] = lock_fd
        yield lock_fd
    finally:
        _restarting.pop(key, None)
        os.close(lock_fd)


# A snapshot of the lock file, which every action on the service rewrites. None before the first action.
LockSnapshot = tuple[int, int, int, bytes] | None


def lock_snapshot(root: Root, svcname: str) -> LockSnapshot:
    """Return a value that changes with each action on the service."""
    try:
        with open(f"{root.locks}/{svcname}", "rb", buffering=0) as lock_file:  # noqa: PTH123  # for speed
            return _read_snapshot(lock_file.fileno())
    except OSError:
        return None


def _read_snapshot(lock_fd: int) -> LockSnapshot:
    # The content is compared too, because timestamps are coarse.
    stat = os.fstat(lock_fd)
    if not stat.st_size:
        return None
    return stat.st_ino, stat.st_mtime_ns, stat.st_ctime_ns, os.pread(lock_fd, _LINE_BYTES_MAX, 0)


def last_use_was_sync(root: Root, svcname: str) -> bool:
    """Tell whether the last action under the lock only sent copies, which changes nothing here."""
    lock_use = lock_snapshot(root, svcname)
    return lock_use is not None and _parse_holder(lock_use[-1]).action in SYNC_ACTIONS


def is_in_action(root: Root, svcname: str) -> bool:
    """Tell whether an action other than a sync holds the service's lock, so its state is changing."""
    lock_fd = open_existing(f"{root.locks}/{svcname}")
    if lock_fd is None:
        return False
    try:
        is_held = not try_lock(lock_fd, fcntl.LOCK_SH) and is_held_by_ours(lock_fd)
        return is_held and _read_holder(lock_fd).action not in SYNC_ACTIONS
    finally:
        os.close(lock_fd)


def lock_if_unused(root: Root, svcname: str, action: str, expected_use: LockSnapshot) -> int | None:
    """Take the lock now and return its descriptor; None if it is held or was used since `expected_use`."""
    try:
        lock_fd = open_lock_in_new_folder(f"{root.locks}/{svcname}")
    except OSError:
        return None
    with contextlib.ExitStack() as exit_stack:
        exit_stack.callback(os.close, lock_fd)
        if not try_lock(lock_fd) or _read_snapshot(lock_fd) != expected_use:
            return None
        _write_holder(lock_fd, action)
        exit_stack.pop_all()
    return lock_fd


def _write_holder(lock_fd: int, action: str) -> None:
    """Write the lock's holder as a fixed-length line, because truncating may wait for the disk."""
    line = f"{os.getpid():<{_PID_WIDTH}} {action[:_ACTION_WIDTH]:<{_ACTION_WIDTH}}\n"
    with contextlib.suppress(OSError):  # on a full disk only the holder's pid is lost; the action continues
        os.pwrite(lock_fd, line.encode("ascii", "replace"), 0)


def _read_holder(lock_fd: int) -> Holder:
    """Read who holds the lock; this may be a former holder."""
    return _parse_holder(os.pread(lock_fd, _LINE_BYTES_MAX, 0))


def _parse_holder(line: bytes) -> Holder:
    holder_fields = line.decode("ascii", "replace").split()
    if not holder_fields or not holder_fields[0].isdecimal():
        return Holder()
    return Holder(int(holder_fields[0]), holder_fields[1] if len(holder_fields) > 1 else "")


def _lock_preempting(lock_fd: int, path: str, wait_s: float, action: str) -> bool:
    """Wait for the lock, and ask a `SYNC_ACTIONS` holder to end; ask twice, as it may only be starting."""
    if action == FREQUENT_COPY or (action in SYNC_ACTIONS and _read_holder(lock_fd).action != FREQUENT_COPY):
        return _lock_within(lock_fd, wait_s)
    was_signalled = _preempt_holder(path, _read_holder(lock_fd))
    first_wait_s = PREEMPT_WAIT_S if was_signalled else min(PREEMPT_WAIT_S, wait_s)
    if _lock_within(lock_fd, first_wait_s):
        return True
    _preempt_holder(path, _read_holder(lock_fd))
    return wait_s > first_wait_s and _lock_within(lock_fd, wait_s - first_wait_s)


def _preempt_holder(path: str, lock_holder: Holder) -> bool:
    """Send SIGTERM to a `SYNC_ACTIONS` holder if its pid still has the lock file open; tell if it did."""
    if lock_holder.action not in SYNC_ACTIONS:
        return False
    try:
        pidfd = pidfd_open(lock_holder.pid)
    except OSError:
        return False  # the holder has exited
    try:
        if not has_open(lock_holder.pid, Path(path)):
            return False
        pidfd_send_signal(pidfd, signal.SIGTERM)
        return True
    except OSError:
        return False  # the holder has just exited, or we may not signal it
    finally:
        os.close(pidfd)


def _lock_within(lock_fd: int, wait_s: float) -> bool:
    if wait_s <= 0:
        return try_lock(lock_fd)
    with contextlib.suppress(Overdue), time_limit(wait_s):
        fcntl.flock(lock_fd, fcntl.LOCK_EX)
        return True
    return False

"""Makes lock files that only their owner can open, because any reader could lock one and block us.

So our lock files are 0600, including those of an earlier release. A lock that another user took before that
cannot be revoked: where it matters, `is_held_by_ours` checks whether a program of ours holds it.
Runs in: any thread.
"""

import contextlib
import fcntl
import io
import os
import stat
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from opensvc_hb.linux.clock import boottime, wait_until
from opensvc_hb.linux.kernel_files import all_pids, bytes_of, names_in, status_field, text_of

OWNER_ONLY = 0o600
_POLL_MIN_S = 0.002
_POLL_MAX_S = 0.25


def open_lock(path: str | Path, mode: int = os.O_RDWR) -> int:
    lock_fd = os.open(path, mode | os.O_CREAT | os.O_CLOEXEC, OWNER_ONLY)
    restrict_to_owner(lock_fd)
    return lock_fd


def open_lock_in_new_folder(path: str | Path, mode: int = os.O_RDWR) -> int:
    try:
        return open_lock(path, mode)
    except FileNotFoundError:
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        return open_lock(path, mode)


def open_existing(path: str | Path) -> int | None:
    """Open a lock file read-only, which works on a read-only disk; None if it does not exist."""
    try:
        lock_fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return None
    restrict_to_owner(lock_fd)
    return lock_fd


def restrict_to_owner(lock_fd: int) -> None:
    if stat.S_IMODE(os.fstat(lock_fd).st_mode) != OWNER_ONLY:
        with contextlib.suppress(OSError):  # fchmod fails on another user's file or a read-only disk
            os.fchmod(lock_fd, OWNER_ONLY)


def try_lock(lock_fd: int, kind: int = fcntl.LOCK_EX) -> bool:
    """Try to take a lock without waiting; tell whether that succeeded."""
    try:
        fcntl.flock(lock_fd, kind | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def lock_within(lock_fd: int, limit_s: float, poll_s: float, kind: int = fcntl.LOCK_EX) -> bool:
    """Tell whether a lock was taken within `limit_s`. It polls, because a blocking flock has no limit."""
    return wait_until(lambda: try_lock(lock_fd, kind), limit_s, poll_s)


@contextlib.contextmanager
def locked(path: str, limit_s: float, poll_s: float, kind: int = fcntl.LOCK_EX) -> Iterator[bool]:
    """Hold a lock during the block; yield False if it was not free within `limit_s`. Raises OSError."""
    with io.FileIO(open_lock_in_new_folder(path)) as file:
        yield lock_within(file.fileno(), limit_s, poll_s, kind)


@contextlib.contextmanager
def lock_if_possible(path: Path, limit_s: float) -> Iterator[None]:
    """Hold a lock that no safety depends on; go on without it after `limit_s`, or without its file."""
    with contextlib.ExitStack() as exit_stack:
        with contextlib.suppress(OSError):
            lock_fd = open_lock(path)
            exit_stack.callback(os.close, lock_fd)
            began_at = boottime()
            while not try_lock(lock_fd) and boottime() < began_at + limit_s:
                # A long wait means many waiters, whose polls would take the processor from the holder.
                time.sleep(min(_POLL_MIN_S + (boottime() - began_at) / 20, _POLL_MAX_S))
        yield


def lock_singleton(path: Path, take: Callable[[int], bool] = try_lock) -> int | None:
    """Take a single-instance lock, and return its descriptor; None if another process has it."""
    with contextlib.ExitStack() as exit_stack:
        lock_fd = open_lock(path)
        exit_stack.callback(os.close, lock_fd)
        if not take(lock_fd):
            return None
        exit_stack.pop_all()
    return lock_fd


def is_held_by_ours(lock_fd: int) -> bool:
    """Tell whether a process of this user holds a file's lock; other users' locks are not waited for."""
    lock_stat = os.fstat(lock_fd)
    for pid in _own_user_pids():
        for fd in _descriptors_of(pid, lock_stat):
            # proc(5): fdinfo has a line for each lock that was taken through this descriptor
            if "\nlock:" in text_of(f"/proc/{pid}/fdinfo/{fd}"):
                return True
    return False


def has_open(pid: int, path: Path) -> bool:
    return any(_descriptors_of(pid, path.stat()))


def _descriptors_of(pid: int, lock_stat: os.stat_result) -> Iterator[str]:
    """Yield the descriptors by which a process has a file open; none if it has ended, or is not ours."""
    for fd_name in names_in(f"/proc/{pid}/fd"):
        with contextlib.suppress(OSError):
            if os.path.samestat(os.stat(f"/proc/{pid}/fd/{fd_name}"), lock_stat):  # noqa: PTH116
                yield fd_name


def _own_user_pids() -> Iterator[int]:
    own_uids = [str(os.getuid()), str(os.geteuid())]
    return (pid for pid in all_pids() if status_field(pid, "Uid")[:2] == own_uids)


def pid_in(lock_path: Path) -> int:
    """Return the pid that the holder of a lock has written into its file; 0 if there is none."""
    text = bytes_of(lock_path).strip()
    return int(text) if text.isdigit() else 0

"""The lock (flock) that lets only one daemon run on a node, and lets commands wait for a daemon that starts.

Its file is never removed, because two daemons could then each lock one.
"""

import contextlib
import fcntl
import os
import time
from pathlib import Path

from opensvc_hb.errors import HbError
from opensvc_hb.linux.locks import lock_singleton, pid_in, try_lock

LOCK_WAIT_S = 2.0
LOCK_RETRY_S = 0.02


class AlreadyRunning(HbError):
    """Another daemon holds the lock."""

    # `pid`: the daemon's pid in its own namespace, 0 if unreadable. `root`: the root directory, as the user
    # knows it.
    def __init__(self, pid: int, root: Path) -> None:
        self.pid = pid
        super().__init__(f"a daemon (pid {pid or 'unknown'}) already runs on {root}")


def _try_lock(lock_fd: int) -> bool:
    """Lock the file; return False if a daemon holds the lock, but wait if a command is probing it."""
    deadline = time.monotonic() + LOCK_WAIT_S
    while not try_lock(lock_fd, fcntl.LOCK_EX):
        # A command that checks for a starting daemon holds a shared lock briefly. If we can get a shared lock
        # too, the holder is such a command; otherwise the holder is a daemon.
        if not try_lock(lock_fd, fcntl.LOCK_SH) or time.monotonic() >= deadline:
            return False
        fcntl.flock(lock_fd, fcntl.LOCK_UN)
        time.sleep(LOCK_RETRY_S)
    return True


def take_lock(path: Path, root: Path | None = None) -> int:
    """Take the daemon lock of a root directory; it is held until the returned descriptor is closed."""
    # `root`: the directory to name in the refusal, default `path`. Raises AlreadyRunning if another process
    # holds the lock, HbError if the file cannot be made or locked.
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        lock_fd = lock_singleton(path, _try_lock)
        if lock_fd is None:
            raise AlreadyRunning(pid_in(path), root or path)
    except OSError as error:
        raise HbError(f"{path}: cannot be locked: {error.strerror or error}") from error
    # The pid in the file is only informative, so a full disk must not keep the daemon from starting.
    with contextlib.suppress(OSError):
        os.ftruncate(lock_fd, 0)
        os.pwrite(lock_fd, f"{os.getpid()}\n".encode(), 0)
    return lock_fd

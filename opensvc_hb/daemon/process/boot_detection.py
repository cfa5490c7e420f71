"""Is this the only daemon of its root? Has the node booted, or does it shut down?

- A lock (flock) excludes other daemons, and lets commands wait for a daemon that starts. Its file is never
  removed, because two daemons could then each lock one.
- The kernel's boot ID and the start time of process 1 distinguish a boot from a restart, in a PID namespace
  as well.
- A stop of the daemon means "the node leaves" only while the system shuts down.

Runs in: main thread.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import subprocess
import time
import weakref
from pathlib import Path
from typing import Callable, Optional, Sequence

from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.locks import lock_singleton, try_lock
from opensvc_hb.linux.process.bounded_io import run_bounded
from opensvc_hb.node.atomic_file import replace_file

PROBE_WAIT_S = 2.0
PROBE_RETRY_S = 0.02
# Long, because a halting machine is busy, and a reboot taken for a restart costs the peer `restart_within`.
SYSTEMCTL_LIMIT_S = 10.0


class AlreadyRunning(HbError):
    """Another daemon holds the lock."""

    # `pid`: the daemon's pid in its own namespace, 0 if unreadable. `root`: the root directory, as the user
    # knows it.
    def __init__(self, pid: int, root: Path) -> None:
        self.pid = pid
        super().__init__(f"a daemon (pid {pid or 'unknown'}) already runs on {root}")


class LockError(HbError):
    """The lock's file could not be made or locked."""


class BootUnknownError(HbError):
    """The kernel does not say which boot this is (no /proc, or a foreign one)."""

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(f"{path}: cannot tell which boot of the node this is: {reason}; is /proc mounted?")


class DaemonLock:
    """The lock, held; made by `take_lock`. Forked children do not inherit it."""

    def __init__(self, *descriptors: int) -> None:
        self._descriptors = descriptors
        # A child shares the lock, and would hold it after the daemon's death: a runner in a long start must
        # not keep the next daemon out. Closing the child's copy unlocks nothing.
        self_ref = weakref.ref(self)
        os.register_at_fork(after_in_child=lambda: _close_in_child(self_ref()))

    def release(self) -> None:
        """Release the lock, so that another daemon can start; process exit also releases it."""
        descriptors, self._descriptors = self._descriptors, ()
        for descriptor in descriptors:
            os.close(descriptor)


def _close_in_child(lock: Optional[DaemonLock]) -> None:
    if lock is not None:
        lock.release()


def _try_lock(descriptor: int) -> bool:
    """Lock the file; return False if a daemon holds the lock, but wait if a command is probing it."""
    deadline = time.monotonic() + PROBE_WAIT_S
    while not try_lock(descriptor, fcntl.LOCK_EX):
        # A command that probes for a starting daemon holds a shared lock for a moment. If we get a shared
        # lock too, the holder is such a command; if not, it is a daemon.
        if not try_lock(descriptor, fcntl.LOCK_SH) or time.monotonic() >= deadline:
            return False
        fcntl.flock(descriptor, fcntl.LOCK_UN)
        time.sleep(PROBE_RETRY_S)
    return True


def take_lock(path: Path, root: Optional[Path] = None) -> DaemonLock:
    """Take the daemon lock of a root directory; it is held until `release` or process exit."""
    # `root`: the directory to name in the refusal, default `path`. Raises AlreadyRunning if another process
    # holds the lock, LockError if the file cannot be made or locked.
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        descriptors = lock_singleton(path, _try_lock)
        if descriptors is None:
            raise AlreadyRunning(_pid_in(path), root or path)
    except OSError as error:
        raise LockError(f"{path}: cannot be locked: {error.strerror or error}") from error
    # The pid is for people: a full disk must not keep the daemon from starting.
    with contextlib.suppress(OSError):
        os.ftruncate(descriptors[0], 0)
        os.pwrite(descriptors[0], f"{os.getpid()}\n".encode(), 0)
    return DaemonLock(*descriptors)


def _pid_in(path: Path) -> int:
    text = path.read_bytes().strip()
    return int(text) if text.isdigit() else 0


def boot_identity(proc: Path = Path("/proc")) -> str:
    """Return a text that differs between any two boots of this node."""
    # Source: random(4) for the boot id; proc(5), field 22 of stat, for the start of process 1 in clock
    # ticks since the boot of the machine.
    # Raises BootUnknownError: one of the two cannot be read.
    boot_id_path, stat_path = proc / "sys/kernel/random/boot_id", proc / "1/stat"
    try:
        boot_id = boot_id_path.read_text().strip()
        # The second field is the program's name in parentheses, and may hold any character.
        fields = stat_path.read_bytes().rpartition(b")")[2].split()
    except OSError as error:
        raise BootUnknownError(proc, str(error)) from error
    if not boot_id or len(fields) < 20:
        raise BootUnknownError(proc, f"{boot_id_path} or {stat_path} is not as proc(5) says")
    return f"{boot_id} {int(fields[19])}"


def remember_boot(path: Path, identity: str) -> None:
    replace_file(path, f"{identity}\n".encode(), mode=0o644)


def was_booted(path: Path, identity: str) -> bool:
    """Tell whether the node has booted since `remember_boot`; True if the record is unreadable."""
    return text_of(path).strip() != identity


def shutdown_in_progress(run: Optional[Callable[[Sequence[str], float], str]] = None) -> bool:
    """Ask systemd whether the system is shutting down or rebooting; False without systemd."""
    # Source: systemctl(1), is-system-running: `stopping` as soon as the shutdown job is queued.
    # `run`: gives the output of a command, "" when it cannot be run within a time limit (seconds).
    state = (run or _output_of)(("systemctl", "is-system-running"), SYSTEMCTL_LIMIT_S)
    return state.strip() == "stopping"


def _output_of(argv: Sequence[str], limit_s: float) -> str:
    try:
        return run_bounded(argv, limit_s).stdout
    except (OSError, subprocess.TimeoutExpired):
        return ""

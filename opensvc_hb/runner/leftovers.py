"""Finds out whether an action has left a process behind.

A worker takes another action only if no process of the previous one lives on, in any session: a daemon that a
start script left must never count as part of a later action. The worker is no "child subreaper", because a
script that kills its own daemon and waits for the pid to vanish would then wait for us to reap it.

So the worker examines the pids that the kernel has allocated since the action began. Such a process is not
ours if its session is older than the action and not the worker's, if it descends from an older process, or if
it is tagged as another service's. In doubt, something may be left: that only costs a fork.

Runs in: a worker of the runner.
"""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import Callable, FrozenSet, Optional

from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.linux.processes import Process, boottime, look_at
from opensvc_hb.ownership import SERVICE_MARK

_LONGEST_S = 2.0  # after this long the pids may have wrapped around
_MOST_NUMBERS = 500
# The scan is repeated until no new pid appears, because a process that has just exited may have forked.
_ROUNDS_MAX = 8
_LINE_MAX = 20
_LAST_NUMBER = "/proc/sys/kernel/ns_last_pid"


class LastNumber:
    """Returns the last pid allocated in this PID namespace, or None if the kernel does not report it.

    The file stays open, because each action reads it three times.

    Source: proc(5), /proc/sys/kernel/ns_last_pid.
    """

    def __init__(self) -> None:
        try:
            self._descriptor = os.open(_LAST_NUMBER, os.O_RDONLY | os.O_CLOEXEC)
        except OSError:
            self._descriptor = -1

    def __call__(self) -> Optional[int]:
        try:
            return int(os.pread(self._descriptor, 32, 0))
        except (OSError, ValueError):
            return None


def session_of(pid: int) -> Optional[int]:
    """Return a process's session id, even for a zombie; None if the process is gone."""
    try:
        return os.getsid(pid)
    except ProcessLookupError:
        return None


@dataclass(eq=False)
class Leftovers:
    """The processes born since `begin`, as one process sees them."""

    pid: int
    ancestors: FrozenSet[int]
    # Tests replace these four functions.
    last: Callable[[], Optional[int]] = field(default_factory=LastNumber)
    session: Callable[[int], Optional[int]] = session_of
    look: Callable[[int], Optional[Process]] = look_at
    clock: Callable[[], float] = boottime

    def __post_init__(self) -> None:
        self._since: Optional[int] = None
        self._began_at = 0.0
        self._svcname = ""

    def begin(self, svcname: str) -> None:
        self._since = self.last()
        self._began_at = self.clock()
        self._svcname = svcname

    def may_be_left(self) -> bool:
        """Tell whether a process created since `begin`, and not by another service, may still run."""
        if self._since is None or self.clock() - self._began_at > _LONGEST_S:
            return True
        seen = self._since
        for _ in range(_ROUNDS_MAX):
            last = self.last()
            if last is None or last < seen or last - self._since > _MOST_NUMBERS:
                return True
            if last == seen:
                return False
            if any(self._may_be_ours(pid, self._since, last) for pid in range(seen + 1, last + 1)):
                return True
            seen = last
        return True

    def _may_be_ours(self, pid: int, since: int, last: int) -> bool:
        # A process either inherits its session, which is the worker's, or begins a new one with its own pid.
        session = self.session(pid)
        if session is None or (session != self.pid and session <= since):
            return False
        process = self.look(pid)
        if process is None or not process.lives:
            return False
        if self.pid in (process.session, process.parent):
            return True
        elder: Optional[Process] = process
        for _ in range(_LINE_MAX):
            if elder is None:  # exited during the scan, so its children have a new parent
                elder = process = self.look(pid)
                if process is None or not process.lives:
                    return False
            if elder is None or elder.parent == self.pid:
                return True
            if elder.parent in self.ancestors:
                return self._may_be_this_services(pid)
            if not since < elder.parent <= last:
                return False
            elder = self.look(elder.parent)
        return True

    def _may_be_this_services(self, pid: int) -> bool:
        """Tell whether an orphan may have been started by this action."""
        if b"\nTgid:\t%d\n" % pid not in bytes_of(f"/proc/{pid}/status"):
            return False  # a thread: its process is checked under its own pid
        environment = bytes_of(f"/proc/{pid}/environ")
        mark = f"{SERVICE_MARK}=".encode()
        names = [entry[len(mark) :] for entry in environment.split(b"\0") if entry.startswith(mark)]
        return not names or names[0] == self._svcname.encode()

"""A process and all that it started, ended together: SIGTERM, a grace, SIGKILL.

The tree is read once, before the first signal: what is orphaned later still belongs to it. Each process is
held by a pidfd, so that a number used again hits nobody else.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
from typing import Callable, Iterable, Iterator, List, Sequence

from opensvc_hb.linux.kernel_files import command_line
from opensvc_hb.linux.processes import (
    Process,
    boottime,
    list_processes,
    look_at,
    signal_process,
    with_descendants,
)

TOLD_GRACE_S = 10.0  # a grace period of at least this length is mentioned in the log
KILLED_WITHIN_S = 5.0
PROGRAM_CHARS = 100
_OUR_COMMANDS = frozenset({"hbmgr", "svcmgr", "svcmon"})
_INTERPRETERS = frozenset({"sh", "bash", "dash", "ksh", "python3", "perl"})
POLL_MAX_MS = (1 << 31) - 1  # the limit of poll(2), 24 days; no action lasts that long


def end_with_descendants(pid: int, grace_s: float) -> None:
    """End a process and its descendants; those that outlive SIGTERM by `grace_s` are killed."""
    processes = list_processes()
    tree = with_descendants([pid], processes) if pid in processes else []
    with _opened(processes[each] for each in tree) as running:
        left = running
        for number in (signal.SIGTERM, signal.SIGKILL):
            send(left, number)
            left = left_after(left, grace_s)


def send(descriptors: Iterable[int], number: int) -> None:
    for descriptor in descriptors:
        with contextlib.suppress(ProcessLookupError):  # the process has just exited
            signal.pidfd_send_signal(descriptor, number)


def end_those(
    find: Callable[[], Sequence[Process]], leave_s: float, grace_s: float, say: Callable[[str], None]
) -> None:
    """Wait `leave_s` for processes to exit; then name those that remain, terminate them, and kill them.

    `find` is called again whenever the known processes have ended, because they may have forked.
    """
    left = _outlive(find, 0, leave_s)
    if left:
        until = f" (killed after {grace_s:.0f} s)" if grace_s >= TOLD_GRACE_S else ""
        names = ", ".join(f"{each.pid} ({command_of(each.pid)})" for each in left)
        say(f"still running after the stop, ended{until}: {names}")
        if _outlive(find, signal.SIGTERM, grace_s):
            _outlive(find, signal.SIGKILL, KILLED_WITHIN_S)


def _outlive(find: Callable[[], Sequence[Process]], number: int, limit_s: float) -> Sequence[Process]:
    """Send a signal (0: none) to processes and to their successors; return those left after `limit_s`."""
    until, left = boottime() + limit_s, find()
    while left:
        for process in left if number else ():
            signal_process(process, number)
        wait_for_ends(left, until - boottime())
        left = find()
        if boottime() >= until:
            break
    return left


def wait_for_ends(processes: Iterable[Process], limit_s: float) -> None:
    """Wait up to `limit_s` for these processes to end; they need not be our children."""
    with _opened(processes) as running:
        left_after(running, limit_s)


def ended_within(pid: int, limit_s: float) -> bool:
    """Tell whether a child ends within `limit_s`; it is not reaped."""
    descriptor = os.pidfd_open(pid)
    try:
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        return bool(poll.poll(min(limit_s * 1000, POLL_MAX_MS)))
    finally:
        os.close(descriptor)


def command_of(pid: int) -> str:
    """Return the program that a process runs, for messages; "ended" if it is gone."""
    return program_in(command_line(pid)) or "ended"


def program_in(words: Sequence[str]) -> str:
    """Return the program of a command line without its arguments, which may contain passwords."""
    said = [word for word in words if word]
    is_script = len(said) > 1 and said[1].startswith("/") and said[0].rpartition("/")[2] in _INTERPRETERS
    return said[is_script][:PROGRAM_CHARS] if said else ""


def is_ours(words: Sequence[str]) -> bool:
    """Tell whether a command line is that of a program of ours, run directly or by an interpreter."""
    return any(
        word.rpartition("/")[2] in _OUR_COMMANDS or word.startswith("opensvc_hb.") for word in words[:4]
    )


@contextlib.contextmanager
def _opened(processes: Iterable[Process]) -> Iterator[List[int]]:
    """Yield the pidfds of those processes that have not ended, and close them afterwards."""
    running = []
    with contextlib.ExitStack() as opened:
        for process in processes:
            try:
                descriptor = os.pidfd_open(process.pid)
            except OSError:
                continue
            opened.callback(os.close, descriptor)
            now = look_at(process.pid)
            if now is not None and now.started_ticks == process.started_ticks:
                running.append(descriptor)
        yield running


def left_after(descriptors: List[int], limit_s: float) -> List[int]:
    """Wait up to `limit_s` on these pidfds; return those whose processes still run."""
    poll = select.poll()
    left = list(descriptors)
    for descriptor in left:
        poll.register(descriptor, select.POLLIN)
    deadline = boottime() + limit_s
    while left:
        ended = poll.poll(max(0.0, deadline - boottime()) * 1000)
        if not ended:
            return left
        for descriptor, _event in ended:
            poll.unregister(descriptor)
            left.remove(descriptor)
    return left

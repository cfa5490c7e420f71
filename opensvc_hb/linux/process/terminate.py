"""A process and all that it started, ended together: SIGTERM, a grace, SIGKILL.

The tree is read once, before the first signal: what is orphaned later still belongs to it. Each process is
held by a pidfd, so that a number used again hits nobody else.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
from typing import Callable, Iterable, Iterator, Sequence

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import command_line
from opensvc_hb.linux.process.table import Process, list_processes, read_pid, signal_process, with_descendants

LOGGED_GRACE_S = 10.0  # a grace period of at least this length is mentioned in the log
KILLED_WITHIN_S = 5.0
PROGRAM_CHARS = 100
_OUR_COMMANDS = frozenset({"hbmgr", "svcmgr", "svcmon"})
_INTERPRETERS = frozenset({"sh", "bash", "dash", "ksh", "python3", "perl"})
POLL_MAX_MS = (1 << 31) - 1  # the limit of poll(2), 24 days; no action lasts that long


def terminate_tree(pid: int, grace_s: float) -> None:
    """End a process and its descendants; those that outlive SIGTERM by `grace_s` are killed."""
    processes = list_processes()
    tree = with_descendants([pid], processes) if pid in processes else []
    with _pidfds(processes[each] for each in tree) as running:
        left = running
        for signum in (signal.SIGTERM, signal.SIGKILL):
            signal_pidfds(left, signum)
            left = still_running(left, grace_s)


def signal_pidfds(descriptors: Iterable[int], signum: int) -> None:
    for descriptor in descriptors:
        with contextlib.suppress(ProcessLookupError):  # the process has just exited
            signal.pidfd_send_signal(descriptor, signum)


def end_after(
    find: Callable[[], Sequence[Process]], wait_s: float, grace_s: float, log: Callable[[str], None]
) -> None:
    """Wait `wait_s` for processes to exit; then name those that remain, terminate them, and kill them.

    `find` is called again whenever the known processes have ended, because they may have forked.
    """
    left = _survivors(find, 0, wait_s)
    if left:
        detail = f" (killed after {grace_s:.0f} s)" if grace_s >= LOGGED_GRACE_S else ""
        names = ", ".join(f"{each.pid} ({command_of(each.pid)})" for each in left)
        log(f"still running after the stop, ended{detail}: {names}")
        if _survivors(find, signal.SIGTERM, grace_s):
            _survivors(find, signal.SIGKILL, KILLED_WITHIN_S)


def _survivors(find: Callable[[], Sequence[Process]], signum: int, limit_s: float) -> Sequence[Process]:
    """Send a signal (0: none) to processes and to their successors; return those left after `limit_s`."""
    deadline, left = boottime() + limit_s, find()
    while left:
        for process in left if signum else ():
            signal_process(process, signum)
        wait_for_exit(left, deadline - boottime())
        left = find()
        if boottime() >= deadline:
            break
    return left


def wait_for_exit(processes: Iterable[Process], limit_s: float) -> None:
    """Wait up to `limit_s` for these processes to end; they need not be our children."""
    with _pidfds(processes) as running:
        still_running(running, limit_s)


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
    return program_name(command_line(pid)) or "ended"


def program_name(argv: Sequence[str]) -> str:
    """Return the program of a command line without its arguments, which may contain passwords."""
    args = [word for word in argv if word]
    is_script = len(args) > 1 and args[1].startswith("/") and args[0].rpartition("/")[2] in _INTERPRETERS
    return args[is_script][:PROGRAM_CHARS] if args else ""


def is_our_cmd(argv: Sequence[str]) -> bool:
    """Tell whether a command line is that of a program of ours, run directly or by an interpreter."""
    return any(arg.rpartition("/")[2] in _OUR_COMMANDS or arg.startswith("opensvc_hb.") for arg in argv[:4])


@contextlib.contextmanager
def _pidfds(processes: Iterable[Process]) -> Iterator[list[int]]:
    """Yield the pidfds of those processes that have not ended, and close them afterwards."""
    running = []
    with contextlib.ExitStack() as stack:
        for process in processes:
            try:
                descriptor = os.pidfd_open(process.pid)
            except OSError:
                continue
            stack.callback(os.close, descriptor)
            current = read_pid(process.pid)
            if current is not None and current.started_ticks == process.started_ticks:
                running.append(descriptor)
        yield running


def still_running(descriptors: list[int], limit_s: float) -> list[int]:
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

"""A process and all that it started, ended together: SIGTERM, a grace, SIGKILL.

The tree is read once, before the first signal: what is orphaned later still belongs to it. A number that is
used again hits nobody else: see `table`.
"""

import contextlib
import os
import select
import signal
from collections.abc import Callable, Iterable, Sequence

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import bytes_of, command_line
from opensvc_hb.linux.libc import pidfd_open
from opensvc_hb.linux.process.table import (
    Process,
    is_current,
    list_processes,
    read_pid,
    signal_process,
    with_descendants,
)

LOGGED_GRACE_S = 10.0  # a grace period of at least this length is mentioned in the log
KILLED_WITHIN_S = 5.0
OFFSPRING_KILLED_WITHIN_S = 1.0
PROGRAM_CHARS = 100
_OUR_COMMANDS = frozenset({"hbmgr", "svcmgr", "svcmon"})
_INTERPRETERS = frozenset({"sh", "bash", "dash", "ksh", "python3", "perl"})
POLL_MAX_MS = (1 << 31) - 1  # the limit of poll(2), 24 days; no action lasts that long


def terminate_tree(pid: int, grace_s: float) -> None:
    """End a process and its descendants; those that outlive SIGTERM by `grace_s` are killed."""
    processes = list_processes()
    tree = [processes[each] for each in with_descendants([pid], processes)] if pid in processes else []
    for signum in (signal.SIGTERM, signal.SIGKILL):
        signal_and_wait(tree, signum, grace_s)


def kill_offspring(pid: int, mark: str) -> None:
    """Kill a process and all that it started; orphans are known by `mark`, an entry of their environment."""
    root = read_pid(pid)
    if root is None:
        return
    since_ticks = root.started_ticks

    def find() -> list[Process]:
        processes = list_processes()
        younger = [process.pid for process in processes.values() if process.started_ticks >= since_ticks]
        roots = [other for other in younger if other == pid or _has_mark(other, mark)]
        return [processes[other] for other in with_descendants(roots, processes) if processes[other].alive]

    signal_until_gone(find, signal.SIGKILL, OFFSPRING_KILLED_WITHIN_S)


def _has_mark(pid: int, mark: str) -> bool:
    return mark.encode() in bytes_of(f"/proc/{pid}/environ").split(b"\0")


def end_after(
    find_processes: Callable[[], Sequence[Process]], wait_s: float, grace_s: float, log: Callable[[str], None]
) -> None:
    """Wait `wait_s` for processes to exit; then name those that remain, terminate them, and kill them.

    `find_processes` is called again whenever the known processes have ended, because they may have forked.
    """
    survivors = signal_until_gone(find_processes, 0, wait_s)
    if survivors:
        action_text = (
            f"gets SIGTERM now and SIGKILL in {grace_s:.0f} s" if grace_s >= LOGGED_GRACE_S else "ended"
        )
        pids_text = ", ".join(f"{process.pid} ({command_of(process.pid)})" for process in survivors)
        log(f"still running after the stop, {action_text}: {pids_text}")
        if signal_until_gone(find_processes, signal.SIGTERM, grace_s):
            signal_until_gone(find_processes, signal.SIGKILL, KILLED_WITHIN_S)


def signal_until_gone(
    find: Callable[[], Sequence[Process]], signum: int, limit_s: float
) -> Sequence[Process]:
    """Send a signal (0: none) to processes and to their successors; return those left after `limit_s`."""
    deadline = boottime() + limit_s
    survivors = find()
    while survivors:
        signal_and_wait(survivors, signum, deadline - boottime())
        survivors = find()
        if boottime() >= deadline:
            break
    return survivors


def signal_and_wait(processes: Sequence[Process], signum: int, limit_s: float) -> None:
    for process in processes:
        signal_process(process, signum)
    wait_for_exit(processes, limit_s)


def wait_for_exit(processes: Iterable[Process], limit_s: float) -> None:
    """Wait up to `limit_s` for these processes to end; they need not be our children."""
    pidfds = []
    with contextlib.ExitStack() as exit_stack:
        for process in processes:
            try:
                pidfd = pidfd_open(process.pid)
            except OSError:
                continue
            exit_stack.callback(os.close, pidfd)
            if is_current(process):
                pidfds.append(pidfd)
        _have_ended(pidfds, limit_s)


def wait_for_group(group: int, limit_s: float) -> None:
    members = []
    for process in list_processes().values():
        with contextlib.suppress(ProcessLookupError):  # the process has just exited
            if os.getpgid(process.pid) == group:
                members.append(process)
    wait_for_exit(members, limit_s)


def ended_within(pid: int, limit_s: float) -> bool:
    """Tell whether a child ends within `limit_s`; it is not reaped."""
    pidfd = pidfd_open(pid)
    try:
        return _have_ended([pidfd], limit_s)
    finally:
        os.close(pidfd)


def command_of(pid: int) -> str:
    """Return the program that a process runs, for messages; "ended" if it is gone."""
    return program_name(command_line(pid)) or "ended"


def program_name(argv: Sequence[str]) -> str:
    """Return the program of a command line without its arguments, which may contain passwords."""
    args = [arg for arg in argv if arg]
    is_script = len(args) > 1 and args[1].startswith("/") and args[0].rpartition("/")[2] in _INTERPRETERS
    if not args:
        return ""
    program = args[1] if is_script else args[0]
    return program[:PROGRAM_CHARS]


def is_our_cmd(argv: Sequence[str]) -> bool:
    """Tell whether a command line is that of a program of ours, run directly or by an interpreter."""
    return any(arg.rpartition("/")[2] in _OUR_COMMANDS or arg.startswith("opensvc_hb.") for arg in argv[:4])


def _have_ended(pidfds: Iterable[int], limit_s: float) -> bool:
    deadline = boottime() + limit_s
    for pidfd in pidfds:
        poller = select.poll()
        poller.register(pidfd, select.POLLIN)
        if not poller.poll(min(max(0.0, deadline - boottime()) * 1000, POLL_MAX_MS)):
            return False
    return True

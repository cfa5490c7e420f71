"""Keeps a daemon on time on a machine that swaps and is overloaded.

Late heartbeats look like a dead node. So threads that send, read or decide run with real-time priority, the
process's memory is locked, and the OOM killer takes others first. Each of these may be refused (no root, a
container, a limit). A refusal is returned, never raised, since a daemon without them still works.

Priority belongs to a thread, and is given up on fork and in new threads (SCHED_RESET_ON_FORK), so that no
action of a service ever runs with it. Protection from the OOM killer is inherited, and `drop_priority`
removes it in a child. Runs in: any thread.
"""

import contextlib
import os
import resource
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.linux.kernel_files import names_in, status_field, write_to
from opensvc_hb.linux.process.memlock import lock_all

# Our real-time priority: above the lowest ones, far below the kernel's threads (50) and watchdogs (99).
PRIORITY = 10
NICE = -15  # the nice value of the daemon's threads that are not real-time
OOM_PROTECTED = -1000
OOM_ORDINARY = 0
_OOM_FILE = Path("/proc/self/oom_score_adj")
_CAP_IPC_LOCK = 14


@dataclass(frozen=True)
class Grant:
    """The result of one request to the system: whether it was granted, and how or why not (one line)."""

    name: str
    granted: bool
    detail: str

    def __str__(self) -> str:
        return f"{'' if self.granted else 'no '}{self.name}: {self.detail}"


def _try_request(name: str, success_text: str, make_request: Callable[[], None]) -> Grant:
    try:
        make_request()
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        return Grant(name, granted=False, detail=reason)
    return Grant(name, granted=True, detail=success_text)


def make_thread_realtime(priority: int = PRIORITY, thread_id: int = 0) -> Grant:
    def set_scheduling() -> None:
        os.sched_setscheduler(thread_id, os.SCHED_RR | os.SCHED_RESET_ON_FORK, os.sched_param(priority))

    return _try_request("real-time priority", f"{priority}, round robin", set_scheduling)


def make_urgent(thread_id: int, priority: int = 1) -> None:
    """Let a short-lived thread, and all that it starts, run before each ordinary one, if that is granted."""
    with contextlib.suppress(OSError):
        os.sched_setscheduler(thread_id, os.SCHED_RR, os.sched_param(priority))


@contextlib.contextmanager
def urgently() -> Iterator[None]:
    """Make the calling thread, which has ordinary priority, urgent for a short block."""
    make_urgent(0)
    try:
        yield
    finally:
        with contextlib.suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))


def make_process_urgent(pid: int) -> None:
    for thread_id in names_in(f"/proc/{pid}/task"):
        make_urgent(int(thread_id))


def set_priority(nice_value: int, process_id: int = 0) -> None:
    """Set the nice value of a process and of its session's autogroup; raises OSError.

    With autogroups, the process's own value has no effect against other sessions: see sched(7).
    """
    os.setpriority(os.PRIO_PROCESS, process_id, nice_value)
    with contextlib.suppress(FileNotFoundError):
        write_to(f"/proc/{process_id or 'self'}/autogroup", str(nice_value).encode())


def reset_nice_value(pid: int, nice_value: int) -> None:
    """Give ordinary priority to each thread of a process that has this nice value, if that is granted."""
    for thread_id in map(int, names_in(f"/proc/{pid}/task")):
        with contextlib.suppress(OSError):
            if os.getpriority(os.PRIO_PROCESS, thread_id) == nice_value:
                set_priority(0, thread_id)


def renice_threads() -> Grant:
    """Raise the priority of the ordinary threads that are started from now on.

    Such a thread may hold the GIL while a heartbeat thread waits for it. Against the actions, which have
    their own sessions, only the priority of the session counts. So this process leaves the session of a
    script that has started it. A terminal in which somebody tries the daemon is left alone.
    """

    def set_scheduling() -> None:
        os.setpriority(os.PRIO_PROCESS, 0, NICE)
        if not _has_terminal():
            with contextlib.suppress(PermissionError):  # the leader of a process group must stay
                os.setsid()
        if os.getsid(0) == os.getpid():
            set_priority(NICE)

    return _try_request("priority of the other threads", f"nice {NICE}", set_scheduling)


def _has_terminal() -> bool:
    """Source: proc(5), field 7 of stat."""
    fields_after_name = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
    return fields_after_name[4] != b"0"


def lock_memory() -> Grant:
    """Lock all current and future memory of this process.

    This is refused if a limit would make a later allocation fail: better a late daemon than a dead one.
    """

    def lock_pages() -> None:
        unlimited = resource.RLIM_INFINITY
        if resource.getrlimit(resource.RLIMIT_MEMLOCK)[0] != unlimited and not _ignores_memlock_limit():
            resource.setrlimit(resource.RLIMIT_MEMLOCK, (unlimited, unlimited))
        lock_all()

    return _try_request("locked memory", "all", lock_pages)


def _ignores_memlock_limit() -> bool:
    """Tell whether RLIMIT_MEMLOCK does not apply: CAP_IPC_LOCK in the initial user namespace."""
    [capability_mask] = status_field("self", "CapEff")
    is_initial_ns = Path("/proc/self/uid_map").read_text().split() == ["0", "0", str(2**32 - 1)]
    return is_initial_ns and bool(int(capability_mask, 16) >> _CAP_IPC_LOCK & 1)


def become_realtime(priority: int = PRIORITY, before: Sequence[Grant] = ()) -> tuple[Grant, ...]:
    """Request real-time priority, OOM protection and, unless `before` has that result, locked memory."""
    memory_grants = before or (lock_memory(),)
    shield = _try_request("out-of-memory shield", str(OOM_PROTECTED), lambda: _write_oom_score(OOM_PROTECTED))
    return (make_thread_realtime(priority), *memory_grants, shield)


def drop_priority() -> tuple[Grant, ...]:
    def set_scheduling() -> None:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, 0, 0)

    return (
        _try_request("ordinary scheduling", "nice 0", set_scheduling),
        _try_request("out-of-memory score", str(OOM_ORDINARY), lambda: _write_oom_score(OOM_ORDINARY)),
    )


def _write_oom_score(oom_score: int) -> None:
    _OOM_FILE.write_text(f"{oom_score}\n")

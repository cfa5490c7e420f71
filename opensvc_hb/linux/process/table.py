"""Lists the processes, and signals exactly the one that is meant.

A number is used again when its process has ended. So a process is its number *and* its start time, and a
signal goes through a pidfd, taken before both are compared. Runs in: any thread.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import strict_names_in
from opensvc_hb.linux.libc import pidfd_open, pidfd_send_signal

# The system's program directories. The PATH of cron, systemd or a user may lack some of them.
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_STAT_BYTES_MAX = 4096  # enough for /proc/PID/stat, which one read returns completely
_PF_KTHREAD = 0x00200000  # Linux, include/linux/sched.h
_TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def ticks_now() -> int:
    """Return the time since boot in clock ticks, the unit of a process's start time."""
    return int(boottime() * _TICKS_PER_S)


def age_s(process: Process) -> float:
    return (ticks_now() - process.started_ticks) / _TICKS_PER_S


class Process(NamedTuple):
    """One entry of the process table; `alive` is False for a zombie, and `name` has 15 characters."""

    pid: int
    session: int
    started_ticks: int
    alive: bool
    parent: int = 0
    name: str = ""


Processes = Mapping[int, Process]


def read_pid(pid: int, with_kernel_threads: bool = True) -> Process | None:
    """Return the process with this pid, None if there is none.

    Its name in /proc/PID/stat may hold any character, so fields count from the last parenthesis.
    """
    try:
        stat_fd = os.open(f"/proc/{pid}/stat", os.O_RDONLY | os.O_CLOEXEC)
        try:
            stat_bytes = os.read(stat_fd, _STAT_BYTES_MAX)
        finally:
            os.close(stat_fd)
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None  # the process is gone, or hidepid hides it from this user
    comm_end = stat_bytes.rfind(b")")
    stat_fields = stat_bytes[comm_end + 2 :].split()
    if int(stat_fields[6]) & _PF_KTHREAD and not with_kernel_threads:
        return None
    name = stat_bytes[stat_bytes.find(b"(") + 1 : comm_end].decode(errors="replace")
    # a zombie with several threads is alive: only its main thread has exited
    is_alive = stat_fields[0] not in (b"Z", b"X") or int(stat_fields[17]) > 1
    return Process(pid, int(stat_fields[3]), int(stat_fields[19]), is_alive, int(stat_fields[1]), name)


def list_processes() -> Processes:
    processes = (read_pid(int(name)) for name in os.listdir("/proc") if name.isdigit())  # noqa: PTH208
    return {process.pid: process for process in processes if process is not None}


def list_user_processes() -> Processes:
    """Leave out the kernel's threads, which are half of a server's processes."""
    pids = (int(name) for name in strict_names_in("/proc") if name.isdigit())
    processes = (read_pid(pid, with_kernel_threads=False) for pid in pids)
    return {process.pid: process for process in processes if process is not None}


def with_ancestors(pid: int) -> frozenset[int]:
    """Return the pids of a process and all its ancestors, which that process must never kill."""
    pids = {0, 1}
    while pid not in pids:
        pids.add(pid)
        process = read_pid(pid)
        pid = process.parent if process is not None else 0
    return frozenset(pids)


def with_descendants(pids: Iterable[int], processes: Processes) -> list[int]:
    """Return these pids and those of all their descendants, parents first."""
    tree = list(pids)
    roots = set(tree)
    children: dict[int, list[int]] = {}
    for process in processes.values():
        if process.pid not in roots:
            children.setdefault(process.parent, []).append(process.pid)
    for parent in tree:  # children are appended to the list, and visited by this same loop
        tree += children.pop(parent, ())
    return tree


def is_current(process: Process) -> bool:
    """Tell whether a process still has its number."""
    current = read_pid(process.pid)
    return current is not None and current.started_ticks == process.started_ticks


def signal_process(process: Process, signum: int) -> None:
    with contextlib.suppress(OSError):  # the process has exited
        pidfd = pidfd_open(process.pid)
        try:
            if is_current(process):
                pidfd_send_signal(pidfd, signum)
        finally:
            os.close(pidfd)

"""Finds the processes of a service's own docker daemon, whether it still runs or not.

dockerd, its containerd and the shim of each container have a directory in their command lines that no other
daemon has; what runs in the containers descends from the shims, or is in a control group with the id of a
container of the service. A pid file is never believed by itself: the number may be another's since.
"""

import enum
import os
import re
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.process.table import Process, list_processes, signal_process, with_descendants
from opensvc_hb.linux.process.terminate import signal_and_wait, signal_until_gone

PROC = Path("/proc")
_CONTAINER_ID = re.compile(r"[0-9a-f]{64}")


class Role(enum.IntEnum):
    """What a process of a docker daemon does; in the order in which they are killed."""

    IN_CONTAINER = 0
    SHIM = 1
    RELAY = 2  # see `_firewalld_relay.py`
    CONTAINERD = 3
    DAEMON = 4


def relay_socket(exec_root: str) -> str:
    return f"{exec_root}/firewalld-relay.sock"


class EngineProcess(NamedTuple):
    """A living process of the daemon."""

    role: Role
    process: Process

    def __str__(self) -> str:
        return f"{self.process.pid} ({self.process.name})"


class EngineProcesses:
    """The processes of one daemon."""

    def __init__(self, exec_root: str, pid_file: str, container_ids: frozenset[str] = frozenset()) -> None:
        self._role_by_argument: dict[str, Role] = {}
        if exec_root:
            self._role_by_argument[f"{exec_root}/containerd/containerd.sock"] = Role.SHIM
            self._role_by_argument[f"{exec_root}/containerd/containerd.toml"] = Role.CONTAINERD
            self._role_by_argument[relay_socket(exec_root)] = Role.RELAY
        # The private docker daemon's directory for sockets and state. It is "" with the system's daemon; then
        # only the containers' processes are found.
        self._exec_root = exec_root
        self._pid_file = pid_file  # this path in a command line identifies the docker daemon
        self._container_ids = container_ids  # the containers that were started for the service

    def find(self) -> tuple[EngineProcess, ...]:
        processes = {pid: proc for pid, proc in list_processes().items() if proc.alive and pid != os.getpid()}
        role_by_pid = self._find_roles(list(processes))
        parents = [pid for pid, role in role_by_pid.items() if role in (Role.SHIM, Role.IN_CONTAINER)]
        for pid in with_descendants(parents, processes):
            role_by_pid.setdefault(pid, Role.IN_CONTAINER)
        proc = (EngineProcess(role, processes[pid]) for pid, role in role_by_pid.items())
        return tuple(sorted(proc, key=lambda process: (process.role, process.process.pid)))

    def of_roles(self, *roles: Role) -> tuple[Process, ...]:
        return tuple(found.process for found in self.find() if found.role in roles)

    def _find_roles(self, pids: Sequence[int]) -> dict[int, Role]:
        roles = {pid: self._role_of(pid) for pid in pids}
        return {pid: role for pid, role in roles.items() if role is not None}

    def _role_of(self, pid: int) -> Role | None:
        arguments = _command_line(pid).decode(errors="surrogateescape").split("\0")
        if self._exec_root and self._exec_root in arguments and self._pid_file in arguments:
            return Role.DAEMON  # test for dockerd first: its arguments also name containerd's socket
        for argument in arguments:
            if argument in self._role_by_argument:
                return self._role_by_argument[argument]
        if self._container_ids:
            cgroups = bytes_of(PROC / str(pid) / "cgroup").decode(errors="replace")
            if any(container_id in self._container_ids for container_id in _CONTAINER_ID.findall(cgroups)):
                return Role.IN_CONTAINER
        return None


def kill_all(processes: EngineProcesses, limit_s: float) -> tuple[EngineProcess, ...]:
    """Kill all processes, the daemon last because it would restart the others; return the survivors."""
    for process in processes.of_roles(Role.CONTAINERD, Role.DAEMON):
        signal_process(process, signal.SIGSTOP)
    survivors = signal_until_gone(lambda: processes.of_roles(*Role), signal.SIGKILL, limit_s)
    return processes.find() if survivors else ()


def terminate_in_order(processes: EngineProcesses, limit_s: float) -> None:
    """Send SIGTERM to the daemon, and after its end to its containerd."""
    deadline = boottime() + limit_s
    for role in (Role.DAEMON, Role.CONTAINERD):
        if boottime() < deadline:
            signal_and_wait(processes.of_roles(role), signal.SIGTERM, deadline - boottime())


def _command_line(pid: int) -> bytes:
    """Return a process's command line, read from another thread if the main thread has ended."""
    cmdline_bytes = bytes_of(PROC / str(pid) / "cmdline")
    if cmdline_bytes:
        return cmdline_bytes
    task_dir = PROC / str(pid) / "task"
    cmdlines = (bytes_of(task_dir / tid / "cmdline") for tid in names_in(task_dir) if tid != str(pid))
    return next((cmdline for cmdline in cmdlines if cmdline), b"")

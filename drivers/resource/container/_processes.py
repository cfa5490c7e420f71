"""Finds the processes of a service's own docker daemon, whether it still runs or not.

dockerd, its containerd and the shim of each container have a directory in their command lines that no other
daemon has; what runs in the containers descends from the shims, or is in a control group with the id of a
container of the service. A pid file is never believed by itself: the number may be another's since.
"""

import contextlib
import enum
import os
import re
import signal
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.process.table import Process, list_processes, signal_process
from opensvc_hb.linux.process.terminate import ended_within

PROC = Path("/proc")
SCAN_PAUSE_MAX_S = 0.05  # the longest pause between two scans of all processes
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
        children_by_pid: dict[int, list[int]] = {}
        for process in processes.values():
            children_by_pid.setdefault(process.parent, []).append(process.pid)
        pending_pids = [pid for pid, role in role_by_pid.items() if role in (Role.SHIM, Role.IN_CONTAINER)]
        while pending_pids:
            for child_pid in children_by_pid.get(pending_pids.pop(), ()):
                if child_pid not in role_by_pid:
                    role_by_pid[child_pid] = Role.IN_CONTAINER
                    pending_pids.append(child_pid)
        proc = (EngineProcess(role, processes[pid]) for pid, role in role_by_pid.items())
        return tuple(sorted(proc, key=lambda process: (process.role, process.process.pid)))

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
    deadline = boottime() + limit_s
    _signal_all([process for process in processes.find() if process.role >= Role.CONTAINERD], signal.SIGSTOP)
    while True:
        survivors = processes.find()
        if not survivors or boottime() >= deadline:
            return survivors
        _signal_all(survivors, signal.SIGKILL)
        time.sleep(SCAN_PAUSE_MAX_S)


def terminate_in_order(processes: EngineProcesses, limit_s: float) -> tuple[EngineProcess, ...]:
    """Send SIGTERM to the daemon, then to its containerd, waiting for each; return the processes left."""
    deadline = boottime() + limit_s
    for role in (Role.DAEMON, Role.CONTAINERD):
        _signal_all([process for process in processes.find() if process.role is role], signal.SIGTERM)
        while True:
            pids = [found.process.pid for found in processes.find() if found.role is role]
            if not pids:
                break
            if boottime() >= deadline:
                return processes.find()
            with contextlib.suppress(ProcessLookupError):  # the process has just ended
                ended_within(pids[0], SCAN_PAUSE_MAX_S)
    return processes.find()


def _signal_all(processes: Iterable[EngineProcess], signum: int) -> None:
    for engine_process in processes:
        signal_process(engine_process.process, signum)


def _command_line(pid: int) -> bytes:
    """Return a process's command line, read from another thread if the main thread has ended."""
    cmdline_bytes = bytes_of(PROC / str(pid) / "cmdline")
    if cmdline_bytes:
        return cmdline_bytes
    task_dir = PROC / str(pid) / "task"
    cmdlines = (bytes_of(task_dir / tid / "cmdline") for tid in names_in(task_dir) if tid != str(pid))
    return next((cmdline for cmdline in cmdlines if cmdline), b"")

"""Finds the processes of a service, and kills all of them at once.

A process belongs to a service if one of these holds; each finds some that the others cannot. Its environment
has the tags that every action passes on (`ownership`). It, or its session's leader, holds the service's lock,
as a running action does. It has the tag that survives a new environment (`linux/lasting_mark`), as after `su
-`. It is in the systemd scope of one of the service's actions, even if it has overwritten its environment
with a title. Its parent is such a process: programs in a container have their own environment. Its control
group is that of a declared container or unit. libvirt reports that it runs a declared virtual machine.

Only /proc is read, and names of files in /run. Process 1, the guardian, the daemon, their helpers and helpers
of the whole node never belong to a service; the search for descendants stops at them.

To kill, all processes get SIGSTOP first, the search is repeated until it finds no new one, and only then
SIGKILL follows, so that none escapes by forking.

Runs in: the guardian process.
"""

from __future__ import annotations

import os
import re
import signal
from dataclasses import dataclass, replace
from typing import Callable, Dict, FrozenSet, Iterator, List, Mapping, Optional, Sequence, Set, Tuple

from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.lasting_mark import Marks, node_helpers
from opensvc_hb.linux.machine_files import machine_processes
from opensvc_hb.linux.processes import Process, Processes, list_processes, look_at, signal_process
from opensvc_hb.linux.unit_groups import owner_of, units_of, withdraw
from opensvc_hb.ownership import (
    ROOT_MARK,
    STOP_ACTION,
    UNIT_HOLDINGS,
    WHOLE_SCRIPT,
    Holding,
    HoldingKind,
    container_notes,
    scope_part,
)

ROUNDS_MAX = 4  # searches for newly forked processes before the kill
_ROOT = f"{ROOT_MARK}=".encode()
_OF_USERS = "/user.slice/"  # any user can create groups there, with any name
# How an engine's control groups name a container, with any cgroup manager.
_CONTAINER = re.compile(r"[0-9a-f]{64}")
_SCOPE = re.compile(r"/opensvc-(.+)-\d+\.scope(?:/|$)", re.MULTILINE)


@dataclass(frozen=True)
class ServiceProcess:
    """A process of a service."""

    process: Process
    svcname: str
    stops: bool  # the process belongs to a stop action, not to the instance
    # The resource that started the process; "" if unknown. None for an action, a unit or a container, which
    # say nothing about what the start scripts have started.
    rid: Optional[str] = ""

    def __str__(self) -> str:
        return f"process {self.process.pid} ({self.process.name})"


_Mark = Tuple[str, bool, Optional[str]]  # the fields of `ServiceProcess` after the process
Members = Mapping[str, Tuple[ServiceProcess, ...]]  # by svcname; services without a process are left out


class ServiceProcesses:
    """Finds and ends the processes of the services of one root."""

    def __init__(
        self,
        top: str,  # the root directory, as process tags name it
        lock_directory: str,
        has_scopes: bool,  # systemd runs this node, and this is its only root
        list_all: Callable[[], Processes] = list_processes,
        send: Callable[[Process, int], None] = signal_process,
        runtime: str = "",  # where the agent records the containers that it started; "" for nowhere
        earlier_locks: str = "",  # where an agent of release 0.1.0 has its locks, "" for nowhere
    ) -> None:
        self._top = top
        self._locks = tuple(place.rstrip("/") for place in (lock_directory, earlier_locks) if place)
        self._has_scopes = has_scopes
        self._runtime = runtime
        self._list_all = list_all
        self._send = send
        self._spared: Optional[Process] = None
        self._marks = Marks(runtime)
        self._declared: Mapping[str, Sequence[Holding]] = {}
        self._ids: Mapping[Holding, Sequence[str]] = {}

    def know(self, declared: Mapping[str, Sequence[Holding]], ids: Mapping[Holding, Sequence[str]]) -> None:
        """Take what each service declares, and the ids of the declared containers."""
        self._declared, self._ids = declared, ids

    def spare(self, pid: int) -> None:
        """Protect the daemon, which has this pid, and its own helper processes from being killed."""
        self._spared = look_at(pid)

    def find(self, svcnames: FrozenSet[str]) -> Members:
        processes = {pid: p for pid, p in self._list_all().items() if p.lives}
        spared = {1, os.getpid()}
        daemon = self._spared
        now = processes.get(daemon.pid) if daemon is not None else None
        if daemon is not None and now is not None and now.started_ticks == daemon.started_ticks:
            spared.add(daemon.pid)
        found: Dict[int, ServiceProcess] = {}
        holders = self._lock_holders(processes)
        declared = [(thing, name) for name in svcnames for thing in self._declared.get(name, ())]
        units = {thing.name: name for thing, name in declared if thing.kind in UNIT_HOLDINGS}
        containers = {each: name for thing, name in declared for each in self._ids.get(thing, ())}
        containers.update(self._noted_containers(svcnames))
        helpers = node_helpers(processes)
        self._marks.learn()
        for pid in processes.keys() - spared:
            mark = None if pid in helpers else self._mark(processes[pid], holders.get(pid))
            if mark is None and (self._has_scopes or containers or units):
                mark = self._by_group(pid, svcnames, containers, units, pid not in helpers)
            if mark is not None:
                found[pid] = ServiceProcess(processes[pid], *mark)
        for thing, name in declared:
            for process in machine_processes(thing.name) if thing.kind is HoldingKind.MACHINE else ():
                found.setdefault(process.pid, ServiceProcess(process, name, False, None))
        _add_descendants(found, processes, spared | helpers)
        members: Dict[str, List[ServiceProcess]] = {}
        for member in found.values():
            if member.svcname in svcnames:
                members.setdefault(member.svcname, []).append(member)
        return {svcname: tuple(several) for svcname, several in members.items()}

    def end(self, svcnames: FrozenSet[str], with_stops: bool = True) -> Members:
        """Kill all processes of these services; those of stop actions only if `with_stops` is set."""
        units = units_of(it for name in svcnames for it in self._declared.get(name, ()))
        withdraw(self._runtime, units)
        stopped: Dict[Tuple[int, int], ServiceProcess] = {}
        for _ in range(ROUNDS_MAX):
            members = self.find(svcnames)
            wanted = (m for several in members.values() for m in several if with_stops or not m.stops)
            new = [member for member in wanted if _identity(member) not in stopped]
            for member in new:
                stopped[_identity(member)] = member
                self._send(member.process, signal.SIGSTOP)
            if not new:
                break
        doomed: Dict[str, List[ServiceProcess]] = {}
        for member in stopped.values():
            self._send(member.process, signal.SIGKILL)
            doomed.setdefault(member.svcname, []).append(member)
        withdraw(self._runtime, units)  # a status may have permitted a unit whose processes still lived
        return {svcname: tuple(several) for svcname, several in doomed.items()}

    # -- tags -------------------------------------------------------------------------------------

    def _mark(self, process: Process, lock: Optional[str]) -> Optional[_Mark]:
        """Return a process's service and resource, and whether it belongs to a stop action."""
        lines = bytes_of(f"/proc/{process.pid}/environ").split(b"\0")
        told = self._marks.told(process.pid, lines, self._top)
        if told is not None:
            return told.svcname, told.by_stop, told.rid
        if lock is not None:
            return lock, process.name.startswith(f"{STOP_ACTION}:"), None
        is_another_roots = any(line.startswith(_ROOT) for line in lines)
        lasting = None if is_another_roots else self._marks.of(process.pid)
        return None if lasting is None else (lasting.svcname, lasting.by_stop, lasting.rid)

    def _by_group(
        self,
        pid: int,
        svcnames: FrozenSet[str],
        containers: Mapping[str, str],
        units: Mapping[str, str],
        with_scopes: bool,
    ) -> Optional[_Mark]:
        """Return a process's service by its control group."""
        group = bytes_of(f"/proc/{pid}/cgroup").decode(errors="replace")
        owner = next((found for line in group.splitlines() if (found := owner_of(line, units))), "")
        if not owner and _OF_USERS not in group:
            scope = _SCOPE.search(group) if self._has_scopes and with_scopes else None
            if scope is not None:
                return next((name for name in svcnames if scope_part(name) == scope.group(1)), "?"), False, ""
            owner = service_of_group(group, containers)
        return (owner, False, None) if owner else None

    def _noted_containers(self, svcnames: FrozenSet[str]) -> Iterator[Tuple[str, str]]:
        """Yield the containers that drivers have started, such as those of a private docker daemon."""
        # Release 0.2.0 also noted containers by guessing: with a rid as content, or for a whole script.
        for name in svcnames if self._runtime else ():
            folder = container_notes(self._runtime, name)
            for note in () if WHOLE_SCRIPT in self._declared.get(name, ()) else names_in(folder):
                if b"#" not in bytes_of(folder / note):
                    yield note, name

    def _lock_holders(self, processes: Processes) -> Dict[int, str]:
        """Map pids to the services whose lock they hold, taken by them or by a possibly dead ancestor."""
        takers = flock_takers(bytes_of("/proc/locks").decode(errors="replace"))
        holders = {}
        for pid, process in processes.items():
            if pid in takers or process.session in takers:
                svcname = self._lock_of(pid)
                if svcname:
                    holders[pid] = svcname
        return holders

    def _lock_of(self, pid: int) -> str:
        for name in names_in(f"/proc/{pid}/fd"):
            try:
                target = os.readlink(f"/proc/{pid}/fd/{name}")  # noqa: PTH115  # the text, nothing of it is touched
            except OSError:
                continue
            folder, _, file = target.rpartition("/")
            if folder in self._locks:
                return file[1 : -len(".begun")] if file.startswith(".") and file.endswith(".begun") else file
        return ""


def service_of_group(group: str, containers: Mapping[str, str]) -> str:
    """Return the service of the container to which a process's control group belongs."""
    return next((containers[found] for found in _CONTAINER.findall(group) if found in containers), "")


def flock_takers(text: str) -> FrozenSet[int]:
    """Return the pids that hold a flock, not those waiting (`->`). Source: proc(5), /proc/locks."""
    takers = set()
    for line in text.splitlines():
        words = line.split()
        if len(words) > 4 and words[1] == "FLOCK" and words[4].isdigit():
            takers.add(int(words[4]))
    return frozenset(takers)


def _add_descendants(found: Dict[int, ServiceProcess], processes: Processes, spared: Set[int]) -> None:
    children: Dict[int, List[Process]] = {}
    for process in processes.values():
        children.setdefault(process.parent, []).append(process)
    waiting = list(found.values())
    while waiting:
        parent = waiting.pop()
        for child in children.get(parent.process.pid, ()):
            if child.pid not in found and child.pid not in spared:
                found[child.pid] = member = replace(parent, process=child)
                waiting.append(member)


def _identity(member: ServiceProcess) -> Tuple[int, int]:
    return member.process.pid, member.process.started_ticks

"""Finds the processes of a service, and kills all of them at once.

A process belongs to a service if one of these holds; each finds some that the others cannot. Its environment
has the tags that every action passes on (`ownership`). It, or its session's leader, holds the service's lock,
as a running action does. It has the tag that survives a new environment (`linux/tracking/process_tags`), as
after `su -`. It is in the systemd scope of one of the service's actions, even if it has overwritten its
environment with a title. Its parent is such a process: programs in a container have their own environment.
Its control group is that of a declared container or unit, or of any container of a declared engine. libvirt
reports that it runs a declared virtual machine.

Only /proc is read, and names of files in /run. Process 1, the guardian, the daemon, their helpers and helpers
of the whole node never belong to a service; the search for descendants stops at them.

To kill, all processes get SIGSTOP first, the search is repeated until it finds no new one, and only then
SIGKILL follows, so that none escapes by forking.

Runs in: the guardian process; a worker of the runner, which only searches.
"""

import os
import re
import signal
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from opensvc_hb.linux.containers.node_engine import running_container_ids
from opensvc_hb.linux.kernel_files import bytes_of, names_in, open_files
from opensvc_hb.linux.managers.libvirt_files import machine_processes
from opensvc_hb.linux.managers.unit_groups import owner_of, units_of, withdraw
from opensvc_hb.linux.process.priority import make_process_urgent
from opensvc_hb.linux.process.table import (
    Process,
    Processes,
    is_current,
    list_user_processes,
    read_pid,
    signal_process,
)
from opensvc_hb.linux.tracking.process_tags import TagReader, node_helpers
from opensvc_hb.node import ownership
from opensvc_hb.node.ownership import UNIT_KINDS, Holding, HoldingKind, scope_part

KILL_ROUNDS_MAX = 4  # how often the search for newly forked processes is repeated before SIGKILL
_ROOT_ENV_PREFIX = f"{ownership.ROOT_TAG}=".encode()
_USER_SLICE = "/user.slice/"  # any user can create control groups here, so their names are not trusted
# A container's ID as it appears in a control group's path, with any cgroup manager.
_CONTAINER_ID = re.compile(r"[0-9a-f]{64}")
_SCOPE_PATTERN = re.compile(r"/opensvc-(.+)-\d+\.scope(?:/|$)", re.MULTILINE)


@dataclass(frozen=True)
class ServiceProcess:
    """A process of a service."""

    process: Process
    svcname: str
    is_stop: bool  # the process belongs to a stop action, not to the running service
    # The ID of the resource that started the process; "" if unknown. None if the process was found as part of
    # an action, a unit or a container, and so tells nothing about what a start script has started.
    rid: str | None = ""

    def __str__(self) -> str:
        return f"process {self.process.pid} ({self.process.name})"


_Ownership = tuple[str, bool, str | None]  # the fields of `ServiceProcess` after the process
ServiceProcs = Mapping[str, tuple[ServiceProcess, ...]]  # by svcname; services without a process are left out


def send_urgently(process: Process, signum: int) -> None:
    """Send a signal. A killed process needs a processor to exit, so it gets one at once on a busy node."""
    if signum == signal.SIGKILL and is_current(process):
        make_process_urgent(process.pid)
    signal_process(process, signum)


@dataclass(eq=False)
class ServiceProcesses:
    """Finds and ends the processes of the services of one root."""

    top: str  # the root directory, as process tags name it
    lock_directory: str
    has_scopes: bool  # systemd runs this node, and there is no OSVC_ROOT
    get_processes: Callable[[], Processes] = list_user_processes
    send: Callable[[Process, int], None] = send_urgently
    runtime: str = ""  # where the agent records the containers that it started; "" for nowhere

    def __post_init__(self) -> None:
        self._spared_daemon: Process | None = None
        self._killed: set[tuple[int, int]] = set()  # the pids and start times of the last kill
        self._tag_reader = TagReader(self.runtime)
        self._holdings_by_name: Mapping[str, Sequence[Holding]] = {}
        self._container_ids: Mapping[Holding, Sequence[str]] = {}

    def track(self, holdings: Mapping[str, Sequence[Holding]], cids: Mapping[Holding, Sequence[str]]) -> None:
        """Take what each service declares, and the ids of the declared containers."""
        self._holdings_by_name = holdings
        self._container_ids = cids

    def spare(self, pid: int) -> None:
        """Protect the daemon, which has this pid, and its own helper processes from being killed."""
        self._spared_daemon = read_pid(pid)

    def find(self, svcnames: frozenset[str]) -> ServiceProcs:
        processes = {pid: process for pid, process in self.get_processes().items() if process.alive}
        spared_pids = self._spared_pids(processes)
        processes_by_pid: dict[int, ServiceProcess] = {}
        lock_holders = self._lock_holders(processes)
        units: dict[str, str] = {}  # the svcname for each unit
        owners: dict[str, str] = {}  # the svcname for each container id
        for svcname, holding in self._holdings_of(svcnames):
            if holding.kind in UNIT_KINDS:
                units[holding.name] = svcname
            if holding.kind is HoldingKind.ENGINE:
                owners.update(dict.fromkeys(running_container_ids(), svcname))
            for container_id in self._container_ids.get(holding, ()):
                owners[container_id] = svcname
        owners.update(self._recorded_containers(svcnames))
        helper_pids = node_helpers(processes)
        self._tag_reader.reload()
        for pid in processes.keys() - spared_pids:
            has_groups = self.has_scopes or owners or units
            cgroups = bytes_of(f"/proc/{pid}/cgroup").decode(errors="replace") if has_groups else ""
            # The unit comes first: to read the environment of a process that waits for its disk may hang.
            owner = _owner_by_unit(cgroups, units)
            if owner is None and pid not in helper_pids:
                owner = self._owner_by_tag(processes[pid], lock_holders.get(pid))
            if owner is None:
                owner = self._owner_by_cgroup(pid, cgroups, svcnames, owners, pid not in helper_pids)
            if owner is not None:
                processes_by_pid[pid] = ServiceProcess(processes[pid], *owner)
        for found in self._machine_processes(svcnames):
            processes_by_pid.setdefault(found.process.pid, found)
        _add_descendants(processes_by_pid, processes, spared_pids | helper_pids)
        return _group_by_service(proc for proc in processes_by_pid.values() if proc.svcname in svcnames)

    def _spared_pids(self, processes: Processes) -> set[int]:
        """Return the pids of init, of this process, and of the daemon if that is still the same process."""
        pids = {1, os.getpid()}
        daemon = self._spared_daemon
        if daemon is not None:
            current = processes.get(daemon.pid)
            if current is not None and current.started_ticks == daemon.started_ticks:
                pids.add(daemon.pid)
        return pids

    def _holdings_of(self, svcnames: frozenset[str]) -> Iterator[tuple[str, Holding]]:
        for svcname in svcnames:
            for holding in self._holdings_by_name.get(svcname, ()):
                yield svcname, holding

    def _machine_processes(self, svcnames: frozenset[str]) -> Iterator[ServiceProcess]:
        for svcname, holding in self._holdings_of(svcnames):
            if holding.kind is HoldingKind.MACHINE:
                for process in machine_processes(holding.name):
                    yield ServiceProcess(process, svcname, is_stop=False, rid=None)

    def kill(self, svcnames: frozenset[str], with_stops: bool = True) -> ServiceProcs:
        """Kill all processes of these services; those of stop actions only if `with_stops` is set."""
        units = units_of(holding for _, holding in self._holdings_of(svcnames))
        withdraw(self.runtime, units)
        paused = self.pause(svcnames, with_stops)
        for process in paused:
            self.send(process.process, signal.SIGKILL)
        self._killed = set(map(_process_key, paused))
        withdraw(self.runtime, units)  # again: a status check may have re-allowed a unit meanwhile
        return _group_by_service(paused)

    def pause(self, svcnames: frozenset[str], with_stops: bool = True) -> list[ServiceProcess]:
        """Send SIGSTOP to the processes that `kill` would end, and return them."""
        paused: dict[tuple[int, int], ServiceProcess] = {}
        for _ in range(KILL_ROUNDS_MAX):
            targets = []
            for group in self.find(svcnames).values():
                targets += [process for process in group if with_stops or not process.is_stop]
            new_processes = [process for process in targets if _process_key(process) not in paused]
            for process in new_processes:
                paused[_process_key(process)] = process
                self.send(process.process, signal.SIGSTOP)
            if self._killed.issuperset(map(_process_key, new_processes)):  # a killed process cannot fork
                break
        return list(paused.values())

    # -- finding a process's service --------------------------------------------------------------

    def _owner_by_tag(self, process: Process, lock_owner: str | None) -> _Ownership | None:
        environ = bytes_of(f"/proc/{process.pid}/environ").split(b"\0")
        process_tag = self._tag_reader.from_environment(process.pid, environ, self.top)
        if process_tag is not None:
            return process_tag.svcname, process_tag.by_stop, process_tag.rid
        if lock_owner is not None:
            return lock_owner, _is_stop_worker(process.pid), None
        is_foreign_root = any(line.startswith(_ROOT_ENV_PREFIX) for line in environ)
        slack_tag = None if is_foreign_root else self._tag_reader.from_timer_slack(process.pid)
        return None if slack_tag is None else (slack_tag.svcname, slack_tag.by_stop, slack_tag.rid)

    def _owner_by_cgroup(
        self, pid: int, cgroups: str, svcnames: frozenset[str], owners: Mapping[str, str], with_scopes: bool
    ) -> _Ownership | None:
        if _USER_SLICE in cgroups:
            return None
        match = _SCOPE_PATTERN.search(cgroups) if self.has_scopes and with_scopes else None
        if match is not None:
            svcname = next((name for name in svcnames if scope_part(name) == match.group(1)), "?")
            return svcname, _is_stop_worker(pid), ""
        owner = service_of_cgroup(cgroups, owners)
        return (owner, False, None) if owner else None

    def _recorded_containers(self, svcnames: frozenset[str]) -> Iterator[tuple[str, str]]:
        """Yield the containers that drivers have started, such as those of a private docker daemon."""
        if not self.runtime:
            return
        for name in svcnames:
            for container_id in names_in(ownership.container_notes(self.runtime, name)):
                yield container_id, name

    def _lock_holders(self, processes: Processes) -> dict[int, str]:
        """Map pids to the services whose lock they hold, taken by them or by a possibly dead ancestor."""
        lock_pids = flock_holders(bytes_of("/proc/locks").decode(errors="replace"))
        pids = [pid for pid, process in processes.items() if pid in lock_pids or process.session in lock_pids]
        locked_services = {pid: self._service_locked_by(pid) for pid in pids}
        return {pid: svcname for pid, svcname in locked_services.items() if svcname}

    def _service_locked_by(self, pid: int) -> str:
        for _link, link_target in open_files(pid):
            folder, _, file = link_target.rpartition("/")
            if folder and folder == self.lock_directory.rstrip("/"):
                return file[1 : -len(".begun")] if file.startswith(".") and file.endswith(".begun") else file
        return ""


def _owner_by_unit(cgroups: str, units: Mapping[str, str]) -> _Ownership | None:
    owners = (owner_of(line, units) for line in cgroups.splitlines())
    return next(((owner, False, None) for owner in owners if owner), None)


def _is_stop_worker(pid: int) -> bool:
    """Tell by its present name whether a process runs a stop; it may have been idle when it was listed."""
    process = read_pid(pid)
    return process is not None and process.name.startswith(f"{ownership.STOP_ACTION}:")


def service_of_cgroup(cgroup_path: str, owners: Mapping[str, str]) -> str:
    for container_id in _CONTAINER_ID.findall(cgroup_path):
        if container_id in owners:
            return owners[container_id]
    return ""


def flock_holders(locks_text: str) -> frozenset[int]:
    """Return the pids that hold a flock, not those waiting (`->`). Source: proc(5), /proc/locks."""
    rows = (line.split() for line in locks_text.splitlines())
    return frozenset(int(row[4]) for row in rows if len(row) > 4 and row[1] == "FLOCK" and row[4].isdigit())


def _add_descendants(
    processes_by_pid: dict[int, ServiceProcess], processes: Processes, spared: set[int]
) -> None:
    children_by_pid: dict[int, list[Process]] = {}
    for process in processes.values():
        children_by_pid.setdefault(process.parent, []).append(process)
    unvisited_processes = list(processes_by_pid.values())
    while unvisited_processes:
        parent = unvisited_processes.pop()
        for child in children_by_pid.get(parent.process.pid, ()):
            if child.pid not in processes_by_pid and child.pid not in spared:
                processes_by_pid[child.pid] = proc = replace(parent, process=child)
                unvisited_processes.append(proc)


def _group_by_service(processes: Iterable[ServiceProcess]) -> ServiceProcs:
    processes_by_service: dict[str, list[ServiceProcess]] = {}
    for process in processes:
        processes_by_service.setdefault(process.svcname, []).append(process)
    return {svcname: tuple(group) for svcname, group in processes_by_service.items()}


def _process_key(process: ServiceProcess) -> tuple[int, int]:
    return process.process.pid, process.process.started_ticks

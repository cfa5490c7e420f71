"""Finds what is left of a service here, and tells whether the guardian can see all of it.

The guardian sees mounts, addresses, disks, units, virtual machines and tagged processes through the kernel.
It sees declared containers once their engine has answered. It sees the program of a start script only if a
process with the script's tag was alive when the lease began to expire: otherwise somebody else started it.
For everything else only a successful stop is proof. No stop replaces the proof for a device (`devices`).

Runs in: the guardian process.
"""

from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

from opensvc_hb.guardian.devices import DeviceProofs
from opensvc_hb.guardian.queries import ChildQuery, Found, ServiceDevice
from opensvc_hb.guardian.release import storage_among
from opensvc_hb.guardian.suspended_replicas import SuspendedReplicas
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.process.table import Process, ticks_now
from opensvc_hb.linux.storage.lockouts import PersistentlyReservedDisks
from opensvc_hb.linux.tracking import observed
from opensvc_hb.linux.tracking.escaped import escaped_from
from opensvc_hb.linux.tracking.service_processes import ServiceProcess, ServiceProcesses, ServiceProcs
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from opensvc_hb.node.ownership import CONTAINER_KINDS, UNIT_KINDS, Holding, HoldingKind, names_of

HoldingsMap = Mapping[str, tuple[Holding, ...]]  # the resources that each service may hold, by svcname
_UNKNOWN = (Holding(HoldingKind.UNSEEN, "a file that cannot be read"),)


# -- processes that begin after the kill of their service ------------------------------------------
# systemd runs the ExecStop= of a killed unit. On a slow node that comes so late that the process cannot exit
# before the reset. It has neither the disks nor the addresses, and after SIGKILL it runs no further
# instruction. So such a process counts as ended with its kill. That holds only once. If further processes
# follow, something starts the service again and again.


class Newcomers:
    """Remembers when each service was first killed, and which later processes were excused."""

    def __init__(self) -> None:
        self._first_kill_ticks: dict[str, int] = {}  # by svcname, in the unit of a process's start time
        self._excused_pids: dict[str, set[int]] = {}  # by svcname

    def note_kill(self, svcnames: Set[str]) -> None:
        for svcname in svcnames:
            self._first_kill_ticks.setdefault(svcname, ticks_now())

    def are_new(self, svcname: str, processes: Sequence[Process]) -> bool:
        killed_ticks = self._first_kill_ticks.get(svcname)
        return killed_ticks is not None and all(each.started_ticks > killed_ticks for each in processes)

    def excuse(self, svcname: str, processes: Sequence[Process]) -> bool:
        """Tell whether these new processes are the first ones for which that is asked."""
        pids = {process.pid for process in processes}
        return pids <= self._excused_pids.setdefault(svcname, pids)

    def forget_others(self, svcnames: Set[str]) -> None:
        for svcname in self._first_kill_ticks.keys() - svcnames:
            del self._first_kill_ticks[svcname]
            self._excused_pids.pop(svcname, None)


class Leftovers(NamedTuple):
    """The remains of one service on this node."""

    active: tuple[object, ...] = ()  # the service's resources and processes that are still present
    unknown: tuple[str, ...] = ()  # resources that may still be here unless a stop has succeeded
    # whether the service still has a live process, and whether one of its stop actions is still running
    alive: bool = False
    has_stop_action: bool = False
    unanswered: tuple[str, ...] = ()  # devices without an answer yet; they count even after a successful stop
    unlisted: tuple[str, ...] = ()  # containers without their engine's answer yet; a successful stop suffices
    # whether only storage on suspended replicas or reserved disks is left, and processes that a kill reaches
    is_suspended: bool = False
    newcomers: tuple[Process, ...] = ()  # if all that is active has begun after the kill: these processes


@dataclass(eq=False)
class LeftoverScanner:
    """Looks for what is left of services, and kills their processes."""

    processes: ServiceProcesses
    holdings: NodeHoldings
    containers: ChildQuery[Holding, Sequence[Found]]
    devices: DeviceProofs
    is_started: Callable[[str], bool]  # tells whether a service was started here
    clock: Callable[[], float]
    replicas: SuspendedReplicas = field(default_factory=SuspendedReplicas)

    def __post_init__(self) -> None:
        self._holdings: HoldingsMap = {}
        self._started_rids: dict[str, frozenset[str]] = {}  # by svcname: the resources that had processes
        self.first_search_s = 0.0  # how long the search in `record_new_services` has taken
        self.newcomers = Newcomers()
        self._killed_at: dict[str, float] = {}
        self._killed: dict[str, set[tuple[int, int]]] = {}  # by svcname: the last kill's pids and start times

    def select(self, svcnames: frozenset[str], by_svcname: HoldingsMap, query_engines: bool) -> None:
        """Look up what belongs to these services; a unit stays if a service that goes on pulls it in.

        With `query_engines`, the engines are asked again for the containers.
        """
        shared = self._shared_with_others(svcnames, by_svcname)
        selected = {}
        to_query = []
        for name in svcnames:
            holdings = by_svcname.get(name) or _UNKNOWN
            selected[name] = tuple(holding for holding in holdings if holding not in shared)
            to_query += [holding for holding in selected[name] if holding.kind in CONTAINER_KINDS]
        self._holdings = selected
        self.containers.begin(to_query if query_engines else ())
        container_ids = {}
        for holding, found in self.containers.answer.items():
            container_ids[holding] = [container.id for container in found]
        self.processes.track(self._holdings, container_ids)

    def _shared_with_others(self, svcnames: frozenset[str], by_svcname: HoldingsMap) -> set[Holding]:
        """Return the pulled-in units and the containers of each other started service that pulls in units."""
        shared_kinds = (HoldingKind.PULLED_UNIT, *CONTAINER_KINDS)
        shared: set[Holding] = set()
        for name, holdings in by_svcname.items():
            if name in svcnames:
                continue
            pulls_in_units = any(holding.kind is HoldingKind.PULLED_UNIT for holding in holdings)
            if pulls_in_units and self.is_started(name):
                shared.update(holding for holding in holdings if holding.kind in shared_kinds)
        return shared

    def record_new_services(self, svcnames: frozenset[str]) -> None:
        """For services that are not known yet, find out which resources have processes."""
        new_svcnames = svcnames - self._started_rids.keys()
        if new_svcnames:
            self._started_rids.update(dict.fromkeys(new_svcnames, frozenset()))
            began_at = self.clock()
            self._record_rids(self.processes.find(new_svcnames))
            self.first_search_s = self.clock() - began_at

    def kill(self, svcnames: frozenset[str], with_stops: bool = True) -> ServiceProcs:
        """Kill the processes of these services, and return them."""
        processes_by_name = self.processes.kill(svcnames, with_stops)
        self._record_rids(processes_by_name)
        self.newcomers.note_kill(svcnames)
        for svcname, processes in processes_by_name.items():
            killed = {
                (each.process.pid, each.process.started_ticks) for each in processes if not each.is_stop
            }
            if not killed <= self._killed.get(svcname, set()):  # a killed process may hang on its disk
                self._killed_at[svcname] = self.clock()
            self._killed[svcname] = killed
        return processes_by_name

    def pause(self, svcnames: frozenset[str]) -> list[Process]:
        """Send SIGSTOP to the processes of these services, and return them."""
        return [each.process for each in self.processes.pause(svcnames)]

    def _record_rids(self, processes_by_name: ServiceProcs) -> None:
        for svcname, processes in processes_by_name.items():
            rids = {process.rid for process in processes if not process.is_stop and process.rid is not None}
            self._started_rids[svcname] = self._started_rids.get(svcname, frozenset()) | rids

    def forget_others(self, svcnames: frozenset[str]) -> None:
        """Forget all services except these."""
        self.forget_kills(svcnames)
        self._started_rids = {name: rids for name, rids in self._started_rids.items() if name in svcnames}

    def forget_kills(self, kept: frozenset[str] = frozenset()) -> None:
        """Forget that the other services were killed, because they may start again."""
        self.devices.forget_others(kept)
        self.newcomers.forget_others(kept)

    def scan(self, svcnames: frozenset[str], since: float) -> dict[str, Leftovers]:
        """Return what is left of these services; an engine's answer from before `since` does not count."""
        processes_by_name = self.processes.find(svcnames)
        risky_items = []
        for name in svcnames:
            for item in self.holdings_of(name):
                if item.kind.endangers:
                    risky_items.append(item)
        still_held = frozenset(self.holdings.still_held(dict.fromkeys(risky_items)))
        units = {name: units_of(self.holdings_of(name)) for name in svcnames}
        escaped = escaped_from(set(chain.from_iterable(units.values())))
        leftovers_by_name = {}
        reserved_names = []
        for name in svcnames:
            processes = processes_by_name.get(name, ())
            living = [proc for proc in processes if not proc.is_stop]
            held = [holding for holding in self.holdings_of(name) if holding in still_held]
            if storage_among(held):
                self.devices.forget(name)
            outside = [process for process in escaped if process.unit in units[name]]
            unlisted = self._unlisted_texts(name, max(since, self._killed_at.get(name, since)))
            has_stop_action = len(living) < len(processes)
            may_serve = bool(outside or unlisted or names_of(held, HoldingKind.ADDRESS))
            leftovers_by_name[name] = Leftovers(
                (*held, *living, *outside),
                self.invisible_parts(name),
                bool(living),
                has_stop_action,
                unlisted=unlisted,
                is_suspended=not may_serve and self.has_suspended_storage(name),
                newcomers=() if outside else self._newcomers_among(name, living, held),
            )
            if not may_serve and self.has_reserved_storage(name):
                reserved_names.append(name)
        completed = self._with_devices(leftovers_by_name)
        for name in reserved_names:
            if completed[name].active or completed[name].unanswered:
                completed[name] = completed[name]._replace(is_suspended=True)
        return completed

    def _newcomers_among(
        self, svcname: str, living: Sequence[ServiceProcess], held: Sequence[Holding]
    ) -> tuple[Process, ...]:
        processes = tuple(each.process for each in living)
        has_only_units = all(holding.kind in UNIT_KINDS for holding in held)
        return processes if has_only_units and self.newcomers.are_new(svcname, processes) else ()

    def _with_devices(self, leftovers_by_name: Mapping[str, Leftovers]) -> dict[str, Leftovers]:
        """Add the devices of those services of which nothing else is active, except for newcomers."""
        devices = []
        for name, leftovers in leftovers_by_name.items():
            if not leftovers.active or leftovers.newcomers:
                devices += self.devices_of(name)
        completed = dict(leftovers_by_name)
        for device, uses in self.devices.uses(devices).items():
            leftovers = completed[device.svcname]
            if uses is None:
                unanswered = (*leftovers.unanswered, f"perhaps device {device.dev} (no answer yet)")
                completed[device.svcname] = leftovers._replace(unanswered=unanswered)
            else:
                active = (*leftovers.active, f"a device ({'; '.join(uses)})")
                completed[device.svcname] = leftovers._replace(active=active, newcomers=())
        return completed

    def has_suspended_storage(self, svcname: str) -> bool:
        return self.replicas.carry(self.holdings_of(svcname))

    def has_reserved_storage(self, svcname: str) -> bool:
        """Such a disk may hang, or only be slow. Its late writes are harmless either way."""
        reserved_names = PersistentlyReservedDisks(self.processes.runtime, svcname).read()
        return self.replicas.are_reserved(self.holdings_of(svcname), reserved_names)

    def holdings_of(self, svcname: str) -> tuple[Holding, ...]:
        return self._holdings.get(svcname, _UNKNOWN)

    def devices_of(self, svcname: str) -> list[ServiceDevice]:
        names = names_of(self.holdings_of(svcname), HoldingKind.DEVICE)
        return [ServiceDevice(svcname, dev) for dev in names]

    def invisible_parts(self, svcname: str) -> tuple[str, ...]:
        """Return the parts of a service that only its own stop ends for certain."""
        rids = self._started_rids.get(svcname, frozenset())
        undeclared = observed.read(self.processes.runtime, svcname)
        texts = []
        for holding in dict.fromkeys((*self.holdings_of(svcname), *undeclared)):
            if holding.kind is HoldingKind.UNSEEN:
                texts.append(f"perhaps what was started through {holding.name}")
            elif holding.kind is HoldingKind.LAUNCHER:
                started_by_us = rids & {holding.name, ""} if holding.name else rids
                if not started_by_us:
                    texts.append(f"perhaps what others began for {holding.name or 'its script'}")
            elif any(container.restarts for container in self.containers.answer.get(holding, ())):
                texts.append(f"{holding}, which its engine restarts")
        return tuple(texts)

    def _unlisted_texts(self, svcname: str, since: float) -> tuple[str, ...]:
        """Return the containers for which the engine's answer is missing, or older than `since`."""
        is_outdated = self.containers.queried_at < since
        return tuple(
            f"perhaps {holding}, whose engine has not answered"
            for holding in self.holdings_of(svcname)
            if holding.kind in CONTAINER_KINDS and (is_outdated or holding not in self.containers.answer)
        )

"""What is left of a service here, and can the guardian see all of it?

The guardian sees mounts, addresses, disks, units, virtual machines and tagged processes through the kernel.
It sees declared containers once their engine has answered. It sees the program of a start script only if a
process with the script's tag was alive when the lease began to expire: otherwise somebody else started it.
For everything else only a successful stop is proof.

Runs in: the guardian process.
"""

from __future__ import annotations

from typing import Callable, Dict, FrozenSet, Iterator, Mapping, NamedTuple, Tuple

from opensvc_hb.guardian.container_query import ContainerQuery
from opensvc_hb.guardian.processes import Members, ServiceProcesses
from opensvc_hb.linux.holdings import NodeHoldings
from opensvc_hb.ownership import CONTAINER_KINDS, Holding, HoldingKind

Declared = Mapping[str, Tuple[Holding, ...]]  # by svcname
_UNKNOWN = (Holding(HoldingKind.UNSEEN, "a file that cannot be read"),)


class InstanceSight(NamedTuple):
    """The remains of one service on this node."""

    things: Tuple[object, ...] = ()  # the holdings and processes that are still here
    unseen: Tuple[str, ...] = ()  # resources that may still be here unless a stop has succeeded
    # whether a process of the service is alive, and whether a process of a stop action is
    lives: bool = False
    acts: bool = False


class Eyes:
    """Looks for what is left of services, and kills their processes."""

    def __init__(
        self,
        processes: ServiceProcesses,
        holdings: NodeHoldings,
        containers: ContainerQuery,
        is_started: Callable[[str], bool],  # tells whether a service was started here
        clock: Callable[[], float],
    ) -> None:
        self._processes = processes
        self._holdings = holdings
        self._containers = containers
        self._is_started = is_started
        self._clock = clock
        self._declared: Declared = {}
        self._began: Dict[str, FrozenSet[str]] = {}  # by svcname: the resources that had processes
        self._killed_at: Dict[str, float] = {}

    def aim(self, svcnames: FrozenSet[str], declared: Declared, asks: bool) -> None:
        """Look up what belongs to these services; a unit stays if a service that goes on pulls it in.

        With `asks`, the engines are asked again for the containers.
        """
        shared = {
            thing
            for name, things in declared.items()
            if name not in svcnames and any(each.kind is HoldingKind.PULLED_UNIT for each in things)
            for thing in (things if self._is_started(name) else ())
            if thing.kind in (HoldingKind.PULLED_UNIT, *CONTAINER_KINDS)
        }
        self._declared = {
            name: tuple(thing for thing in declared.get(name) or _UNKNOWN if thing not in shared)
            for name in svcnames
        }
        wanted = [it for things in self._declared.values() for it in things if it.kind in CONTAINER_KINDS]
        self._containers.ask(wanted if asks else ())
        ids = {thing: [each.id for each in found] for thing, found in self._containers.answer.items()}
        self._processes.know(self._declared, ids)

    def learn(self, svcnames: FrozenSet[str]) -> None:
        """For services that are not known yet, find out which resources have processes."""
        new = svcnames - self._began.keys()
        if new:
            self._began.update(dict.fromkeys(new, frozenset()))
            self._note(self._processes.find(new))

    def kill(self, svcnames: FrozenSet[str], with_stops: bool = True) -> Members:
        """Kill the processes of these services, and return them."""
        found = self._processes.end(svcnames, with_stops)
        self._note(found)
        for svcname, members in found.items():
            if not all(member.stops for member in members):
                self._killed_at[svcname] = self._clock()
        return found

    def _note(self, found: Members) -> None:
        for svcname, members in found.items():
            rids = {member.rid for member in members if not member.stops and member.rid is not None}
            self._began[svcname] = self._began.get(svcname, frozenset()) | rids

    def forget_others(self, svcnames: FrozenSet[str]) -> None:
        """Forget all services except these."""
        self._began = {name: began for name, began in self._began.items() if name in svcnames}

    def look(self, svcnames: FrozenSet[str], since: float) -> Dict[str, InstanceSight]:
        """Return what is left of these services; an engine's answer from before `since` does not count."""
        found = self._processes.find(svcnames)
        asked = dict.fromkeys(it for name in svcnames for it in self._of(name) if it.kind.endangers)
        held = frozenset(self._holdings.still_held(asked))
        sights = {}
        for name in svcnames:
            members = found.get(name, ())
            living = [member for member in members if not member.stops]
            things = (*(thing for thing in self._of(name) if thing in held), *living)
            unseen = tuple(self._unseen(name, max(since, self._killed_at.get(name, since))))
            sights[name] = InstanceSight(things, unseen, bool(living), len(living) < len(members))
        return sights

    def _of(self, svcname: str) -> Tuple[Holding, ...]:
        return self._declared.get(svcname, _UNKNOWN)

    def _unseen(self, svcname: str, since: float) -> Iterator[str]:
        began = self._began.get(svcname, frozenset())
        for thing in self._of(svcname):
            if thing.kind is HoldingKind.UNSEEN:
                yield f"perhaps what was started through {thing.name}"
            elif thing.kind is HoldingKind.LAUNCHER and not began & (
                {thing.name, ""} if thing.name else began
            ):
                yield f"perhaps what others began for {thing.name or 'its script'}"
            elif thing.kind in CONTAINER_KINDS:
                found = self._containers.answer.get(thing)
                if found is None or self._containers.asked_at < since:  # a new container may exist since
                    yield f"perhaps {thing}, whose engine has not answered"
                elif any(each.restarts for each in found):
                    yield f"{thing}, which its engine restarts"

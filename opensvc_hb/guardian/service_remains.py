"""What is left of a service here, and is everything that it started visible to the guardian?

If a launcher has left a process, its processes are assumed to be all that it started. If it has left none, it
started something through another program, or nothing at all; then only a successful stop is proof. The same
holds if a control group appeared with the service and still exists.

The launchers' processes are looked up while the service still runs: once, when the lease has not
been renewed for long, or the daemon begins to end the service.

Runs in: the guardian process.
"""

from __future__ import annotations

from typing import Dict, FrozenSet, Mapping, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.guardian.processes import Members, ServiceProcess, ServiceProcesses
from opensvc_hb.linux.holdings import NodeHoldings
from opensvc_hb.linux.start_footprint import Brought, read_all
from opensvc_hb.ownership import Holding, HoldingKind

Declared = Mapping[str, Tuple[Holding, ...]]  # by svcname: what it may hold, as its file says today
_UNKNOWN = Holding(HoldingKind.LAUNCHER, "")  # in place of what a service has where nobody says what that is


class InstanceSight(NamedTuple):
    """What is seen of one service."""

    things: Tuple[object, ...] = ()  # what of it is here
    unseen: Tuple[str, ...] = ()  # what may be here unless a stop has succeeded
    # lives, acts: whether a process of it is here, and one of a stop action
    lives: bool = False
    acts: bool = False


class Eyes:
    """Looks for what is left of services."""

    def __init__(self, processes: ServiceProcesses, holdings: NodeHoldings, runtime: str) -> None:
        self._processes = processes
        self._holdings = holdings
        self._runtime = runtime
        self._records: Optional[Mapping[str, Brought]] = None
        self._lived = False
        # By svcname: the resources that had processes while it ran.
        self._began: Dict[str, FrozenSet[str]] = {}

    def learn(self, svcnames: FrozenSet[str]) -> None:
        """For services that are not known yet, find out which resources have started processes."""
        new = svcnames - self._began.keys()
        if new:
            self._began.update(dict.fromkeys(new, frozenset()))
            self.note(self._processes.find(new))

    def note(self, found: Members) -> None:
        """Record the resources that these processes, running or just killed, belong to."""
        for svcname, members in found.items():
            rids = {member.rid for member in members if not member.stops and member.rid is not None}
            self._began[svcname] = self._began.get(svcname, frozenset()) | rids

    def forget_others(self, svcnames: FrozenSet[str]) -> None:
        """Forget all services except these."""
        self._began = {name: began for name, began in self._began.items() if name in svcnames}
        self._records = None

    def look(self, svcnames: FrozenSet[str], declared: Declared) -> Dict[str, InstanceSight]:
        found = self._processes.find(svcnames)
        lives = any(found.values())
        # a start may have gone on until it was killed
        if self._records is None or (self._lived and not lives):
            self._records = read_all(self._runtime) if self._runtime else {}
        self._lived = lives
        wanted = {name: self._may_hold(name, self._records, declared.get(name, ())) for name in svcnames}
        asked = dict.fromkeys(thing for things in wanted.values() for thing in things)
        kinds = {kind for kind in HoldingKind if kind.endangers} | {HoldingKind.GROUP}
        held = frozenset(self._holdings.still_held(thing for thing in asked if thing.kind in kinds))
        return {name: self._sight(name, wanted[name], held, found.get(name, ())) for name in svcnames}

    def _may_hold(
        self, svcname: str, records: Mapping[str, Brought], declared: Tuple[Holding, ...]
    ) -> Tuple[Holding, ...]:
        """Return the objects that a service may own, according to its file and its last start.

        Objects that appeared during the start but belong to another service are excluded.
        """
        record = records.get(svcname, Brought())
        others = {
            thing
            for name, its in records.items()
            if name not in self._began and record.appeared
            for part in its
            for thing in part
        }
        came = (thing for thing in record.appeared if thing not in others)
        return tuple(dict.fromkeys((*record.declared, *came, *declared))) or (_UNKNOWN,)

    def _sight(
        self,
        svcname: str,
        wanted: Tuple[Holding, ...],
        held: FrozenSet[Holding],
        found: Sequence[ServiceProcess],
    ) -> InstanceSight:
        living = [member for member in found if not member.stops]
        began = self._began.get(svcname, frozenset())
        unseen = [
            f"perhaps what others began for {thing.name or 'its script'}"
            for thing in wanted
            if thing.kind is HoldingKind.LAUNCHER and not began & ({thing.name, ""} if thing.name else began)
        ]
        unseen += [
            f"perhaps {thing}" for thing in wanted if thing.kind is HoldingKind.GROUP and thing in held
        ]
        things = [thing for thing in wanted if thing in held and thing.kind.endangers]
        return InstanceSight((*things, *living), tuple(unseen), bool(living), len(living) < len(found))

"""Do two services of one node want the same thing?

A backup of a service's file is a service, too: `web.old.env` mounts what `web.env` mounts. If only one of the
two has run, the other is not started. If both have run, the one whose file has changed since is not started.
Otherwise neither is started. A service that is only started by hand blocks no other service. A launcher
counts only where nothing else tells two services apart. Pure. Called for the daemon, and before a start by
hand.
"""

from __future__ import annotations

from typing import Dict, Iterator, List, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.agent.service_file.conflicts import PlaceReader, unique_values
from opensvc_hb.agent.service_file.service import Service
from opensvc_hb.ini import Configuration
from opensvc_hb.service_history import NEVER_RAN, Standing

SCRIPT = "the launcher"


class SoleUse(NamedTuple):
    """An object, such as a mount point, that only one service can use on a node."""

    role: str  # what it is to the service
    value: str
    place: str  # file, line and keyword


class Claimant(NamedTuple):
    """A service and its claims on this node; `is_driven`: the heartbeat or the boot starts it."""

    svcname: str
    claims: Tuple[SoleUse, ...]
    is_driven: bool
    standing: Standing = NEVER_RAN

    @property
    def rank(self) -> Tuple[bool, Standing]:
        return self.is_driven, self.standing


class Clash(NamedTuple):
    """A conflict between two services: its message, and the services whose start is refused."""

    text: str
    refused: Tuple[str, ...]


def claimant(
    file: Configuration,
    svcname: str,
    service: Optional[Service],
    hb_name: Optional[str],
    standing: Standing = NEVER_RAN,
) -> Claimant:
    """Return a service's exclusive claims on its node; an invalid service claims only its hb name."""
    claims: List[SoleUse] = []
    if hb_name is not None:
        section = next((name for name in file.sections if name.partition("#")[0] == "hb"), "")
        entry = file.own(section, "name")
        line = entry.line if entry is not None else file.section_lines.get(section, 0)
        place = f"{file.path}:{line}: {section}.name"
        claims.append(SoleUse("the name in the heartbeat", hb_name, place))
    if service is None:
        return Claimant(svcname, tuple(claims), hb_name is not None, standing)
    read = PlaceReader(file, service)
    enabled = [member for member in service.members if not member.disable]
    claims.extend(
        SoleUse(role, value, read.text(member.rid, keyword))
        for role, keyword, member, value in unique_values(enabled)
        if not member.standby
    )
    for member in enabled:
        if member.group == "app":
            script = str(member.resource.options.get("script") or "")
            if script.startswith("/"):  # another one lies in the service's own directory
                claims.append(SoleUse(SCRIPT, script, read.text(member.rid, "script")))
    is_booted = service.node in [name.lower() for name in service.autostart_nodes]
    return Claimant(svcname, tuple(claims), hb_name is not None or is_booted, standing)


def clashes(claimants: Sequence[Claimant]) -> Tuple[Clash, ...]:
    claimants = sorted(claimants, key=lambda one: one.rank, reverse=True)
    owners: Dict[Tuple[str, str], List[int]] = {}
    for at, one in enumerate(claimants):
        for claim in one.claims:
            places = owners.setdefault((claim.role, claim.value), [])
            if at not in places[-1:]:
                places.append(at)
    pairs: Dict[Tuple[int, int], None] = {}
    for (role, _), places in owners.items():
        # one line for each copy is enough, however many there are
        for other in places[1:]:
            if role != SCRIPT or not _are_told_apart(claimants[places[0]], claimants[other]):
                pairs[places[0], other] = None
    return tuple(_found(claimants[one], claimants[other]) for one, other in pairs)


def _found(one: Claimant, other: Claimant) -> Clash:
    theirs = {(claim.role, claim.value): claim for claim in other.claims}
    shared = [
        (mine, theirs[mine.role, mine.value]) for mine in one.claims if (mine.role, mine.value) in theirs
    ]
    mine, its = shared[0]
    more = f", and {len(shared) - 1} more" if len(shared) > 1 else ""
    text = f"{its.place}: '{its.value}' is {its.role} of {one.svcname}, too ({mine.place}){more}"
    if one.rank > other.rank:
        goes_on = f"{one.svcname} goes on as ever; {other.svcname} is not started again"
        return Clash(f"{text}: {goes_on} before its file is changed or removed", (other.svcname,))
    what = "neither is started again before one of the two files is changed or removed"
    return Clash(f"{text}: {what}", (one.svcname, other.svcname))


def _are_told_apart(one: Claimant, other: Claimant) -> bool:
    """Tell whether two services with one start script differ in something that each one owns."""

    def own(claims: Sequence[SoleUse]) -> Iterator[Tuple[str, str]]:
        return ((claim.role, claim.value) for claim in claims if claim.role in _TELLING)

    return bool(set(own(one.claims)) and set(own(other.claims)))


_TELLING = (
    "the mount point",
    "the device",
    "the address",
    "the unit",
    "the file",
    "the volume group",
    "the pool",
)

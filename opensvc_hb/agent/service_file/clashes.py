"""Do two services of one node want the same thing?

A backup of a service's file is a service, too: `web.old.env` mounts what `web.env` mounts. If only one of the
two has run, the other is not started. If both have run, the one whose file has changed since is not started.
Otherwise neither is started. A service that is only started by hand blocks no other service. A launcher
counts only where nothing else tells two services apart. Pure. Called for the daemon, and before a start by
hand.
"""

from __future__ import annotations

from pathlib import PurePath
from typing import Dict, Iterator, List, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.agent.service_file.conflicts import PlaceReader, unique_values
from opensvc_hb.agent.service_file.service import Service
from opensvc_hb.ini import Configuration
from opensvc_hb.ownership import HoldingKind, identity_of
from opensvc_hb.service_history import NEVER_RAN, Standing

SCRIPT, MOUNT_POINT = "the launcher", "the mount point"
# By kind of holding: its role in messages, and the keyword that names it in its own section.
_MANAGED = {
    HoldingKind.CONTAINER: ("the container", "name"),
    HoldingKind.PROJECT: ("the compose project", "project"),
    HoldingKind.MACHINE: ("the virtual machine", "name"),
}


class SoleUse(NamedTuple):
    """An object, such as a mount point, that only one service can use on a node."""

    role: str  # the object's use in the service, such as "the mount point"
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
    is_copy: bool = True  # False if the two only have nested mount points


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
            if script.startswith("/"):  # a relative path is in the service's own directory
                claims.append(SoleUse(SCRIPT, script, read.text(member.rid, "script")))
    is_booted = service.node in [name.lower() for name in service.autostart_nodes]
    return Claimant(svcname, tuple(claims), hb_name is not None or is_booted, standing)


def container_claims(file: Configuration, service: Service) -> Iterator[SoleUse]:
    """Yield the claims on containers, compose projects and virtual machines; asks systemd about units."""
    for member in service.of_group("container", "app"):
        if member.disable or member.standby:
            continue
        belongings = member.resource.belongings
        for thing in member.resource.holds() if belongings is None else belongings.own_containers:
            if thing.kind in _MANAGED:
                role, keyword = _MANAGED[thing.kind]
                if belongings is not None:
                    keyword = "containers" if thing in member.resource.options["containers"] else "unit"
                place = PlaceReader(file, service).text(member.rid, keyword)
                yield SoleUse(role, identity_of(thing).name, place)


def may_clash(values: Sequence[str], claims: Sequence[SoleUse]) -> bool:
    """Tell whether a file with these values may conflict with these claims; saves building the service."""
    roles, wanted = {claim.role for claim in claims}, {claim.value for claim in claims}
    return any(role in roles for role, _ in _MANAGED.values()) or any(
        value in wanted or set("{\"'#;") & set(value) or (MOUNT_POINT in roles and value.startswith("/"))
        for value in values
    )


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
        # pair each duplicate only with the first claimant: one message for each
        for other in places[1:]:
            if role != SCRIPT or not _are_told_apart(claimants[places[0]], claimants[other]):
                pairs[places[0], other] = None
    found = [_found(claimants[one], claimants[other]) for one, other in pairs]
    for at, inner in enumerate(claimants):
        for claim in (claim for claim in inner.claims if claim.role == MOUNT_POINT):
            above = [
                (str(path), owners.get((MOUNT_POINT, str(path)))) for path in PurePath(claim.value).parents
            ]
            path, places = next(((path, places) for path, places in above if places), ("", [at]))
            if at not in places:
                outer = claimants[places[0]]
                what = f"lies in {path}, which {outer.svcname} unmounts when it stops"
                first, second = (outer, inner) if places[0] < at else (inner, outer)
                clash = _refusal(f"{claim.place}: '{claim.value}' {what}", first, second)
                found.append(clash._replace(is_copy=False))
    return tuple(found)


def _found(one: Claimant, other: Claimant) -> Clash:
    theirs = {(claim.role, claim.value): claim for claim in other.claims}
    shared = [
        (mine, theirs[mine.role, mine.value]) for mine in one.claims if (mine.role, mine.value) in theirs
    ]
    mine, its = shared[0]
    more = f", and {len(shared) - 1} more" if len(shared) > 1 else ""
    text = f"{its.place}: '{its.value}' is {its.role} of {one.svcname}, too ({mine.place}){more}"
    return _refusal(text, one, other)


def _refusal(text: str, one: Claimant, other: Claimant) -> Clash:
    if one.rank > other.rank:
        goes_on = f"{one.svcname} goes on as ever; {other.svcname} is not started again"
        return Clash(f"{text}: {goes_on} before its file is changed or removed", (other.svcname,))
    what = "neither is started again before one of the two files is changed or removed"
    return Clash(f"{text}: {what}", (one.svcname, other.svcname))


def _are_told_apart(one: Claimant, other: Claimant) -> bool:
    """Tell whether two services with one start script differ in something that each one owns."""
    return all(any(claim.role in _TELLING for claim in each.claims) for each in (one, other))


_TELLING = (
    "the mount point",
    "the device",
    "the address",
    "the unit",
    "the file",
    "the volume group",
    "the pool",
    *(role for role, _ in _MANAGED.values()),
)

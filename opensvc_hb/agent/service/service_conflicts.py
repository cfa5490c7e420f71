"""Finds two services of one node that want the same thing.

A backup of a service's file is a service, too: `web.old.env` mounts what `web.env` mounts. If only one of the
two has run, the other is not started. If both have run, the one whose file has changed since is not started.
Otherwise neither is started. A service that is only started by hand blocks no other service. A launcher
counts only where nothing else tells two services apart. Pure. Called for the daemon, and before a start by
hand.
"""

from collections.abc import Iterator, Sequence
from pathlib import PurePath
from typing import NamedTuple

from opensvc_hb.agent.config.resolve import Location
from opensvc_hb.agent.service.foreign_resource import ForeignResource
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.service.resource_conflicts import unique_values
from opensvc_hb.node.ownership import HoldingKind, identity_of
from opensvc_hb.node.run_history import NEVER_RAN, ConflictRank
from opensvc_hb.parsing.ini import Configuration

SCRIPT_ROLE = "the start script"
MOUNT_ROLE = "the mount point"
# For each kind of container or VM: how messages name it, and the keyword that holds its name.
_MANAGED_ROLES = {
    HoldingKind.CONTAINER: ("the container", "name"),
    HoldingKind.PROJECT: ("the compose project", "project"),
    HoldingKind.ENGINE: ("the container engine", "type"),
    HoldingKind.MACHINE: ("the virtual machine", "name"),
}
# The same for the holdings of a section that only an installed agent can read.
_FOREIGN_ROLES = {
    HoldingKind.MOUNT_POINT: (MOUNT_ROLE, "mnt"),
    HoldingKind.DEVICE: ("the device", "dev"),
    HoldingKind.ADDRESS: ("the address", "ipname"),
    HoldingKind.UNIT: ("the unit", "script"),
    HoldingKind.ARRAY: ("the array", "uuid"),
    HoldingKind.VOLUME_GROUP: ("the volume group", "name"),
    HoldingKind.POOL: ("the pool", "name"),
    HoldingKind.REPLICATED_DISK: ("the replicated disk", "res"),
}


class ExclusiveUse(NamedTuple):
    """An object, such as a mount point, that only one service can use on a node."""

    role: str  # the object's use in the service, such as "the mount point"
    value: str
    location: Location


class Claimant(NamedTuple):
    """A service and its claims on this node; `is_managed`: the heartbeat or the boot starts it."""

    svcname: str
    claims: tuple[ExclusiveUse, ...]
    is_managed: bool
    standing: ConflictRank = NEVER_RAN
    # An installed agent lets services share a start script, so one that has run there is no copy.
    may_share_script: bool = False

    @property
    def rank(self) -> tuple[bool, ConflictRank]:
        return self.is_managed, self.standing


class Conflict(NamedTuple):
    """A conflict between two services: its message, and the services whose start is refused."""

    svcname: str  # the service whose line the problem cites
    problem: str
    outcome: str
    refused: tuple[str, ...]
    is_duplicate: bool = True  # False if the conflict is only that one mount point lies inside the other

    @property
    def text(self) -> str:
        return f"{self.problem}: {self.outcome}"

    @property
    def is_copy(self) -> bool:
        """Whether `svcname` duplicates the resources of a service that takes precedence."""
        return self.is_duplicate and self.refused == (self.svcname,)


def make_claimant(
    file: Configuration,
    svcname: str,
    service: Service | None,
    hb_name: str | None,
    standing: ConflictRank = NEVER_RAN,
) -> Claimant:
    """Return a service's exclusive claims on its node; an invalid service claims only its hb name."""
    claims: list[ExclusiveUse] = []
    if hb_name is not None:
        section = next((name for name in file.sections if name.partition("#")[0] == "hb"), "")
        config_entry = file.own(section, "name")
        line = config_entry.line if config_entry is not None else file.section_lines.get(section, 0)
        location = Location(file.path, line, f"{section}.name")
        claims.append(ExclusiveUse("the name in the heartbeat", hb_name, location))
    if service is None:
        return Claimant(svcname, tuple(claims), hb_name is not None, standing)
    locate = service.config.locate
    for role, keyword, member, value in unique_values(service.enabled):
        if not member.standby:
            claims.append(ExclusiveUse(role, value, locate(member.rid, keyword)))
    claims += [claim for claim in _foreign_claims(service) if claim not in claims]
    may_share_script = False
    for member in service.of_group("app"):
        script = str(member.resource.options.get("script") or "")
        if isinstance(member.resource, ForeignResource):
            script = member.resource.script
            may_share_script = standing.generation > NEVER_RAN.generation
        if script.startswith("/") and not member.disable:  # a relative path is in the service's own directory
            claims.append(ExclusiveUse(SCRIPT_ROLE, script, locate(member.rid, "script")))
    starts_at_boot = service.node in [name.lower() for name in service.autostart_nodes]
    return Claimant(svcname, tuple(claims), hb_name is not None or starts_at_boot, standing, may_share_script)


def _foreign_claims(service: Service) -> Iterator[ExclusiveUse]:
    for member in service.enabled:
        resource = member.resource
        if member.standby or not (isinstance(resource, ForeignResource) or resource.replicates):
            continue
        for holding in resource.holdings if isinstance(resource, ForeignResource) else resource.holds():
            if holding.kind in _FOREIGN_ROLES:
                role, keyword = _FOREIGN_ROLES[holding.kind]
                yield ExclusiveUse(role, holding.name, service.config.locate(member.rid, keyword))


def container_claims(service: Service) -> Iterator[ExclusiveUse]:
    """Yield the claims on containers, compose projects and virtual machines; asks systemd about units."""
    for member in service.of_group("container", "app"):
        if member.disable or member.standby:
            continue
        belongings = member.resource.belongings
        holdings = member.resource.holds() if belongings is None else belongings.own_containers
        for holding in holdings:
            if holding.kind in _MANAGED_ROLES:
                role, keyword = _MANAGED_ROLES[holding.kind]
                if belongings is not None:
                    keyword = "containers" if holding in belongings.application.containers else "unit"
                yield ExclusiveUse(
                    role, identity_of(holding).name, service.config.locate(member.rid, keyword)
                )


def may_conflict(raw_values: Sequence[str], claims: Sequence[ExclusiveUse]) -> bool:
    """Tell whether a file with these values may conflict with these claims; saves building the service."""
    roles = {claim.role for claim in claims}
    used_values = {claim.value for claim in claims}
    return any(role in roles for role, _ in _MANAGED_ROLES.values()) or any(
        value in used_values or set("{\"'#;") & set(value) or (MOUNT_ROLE in roles and value.startswith("/"))
        for value in raw_values
    )


# For the role and value of each claim: the positions of its claimants in the ranking, the highest rank first.
_Owners = dict[tuple[str, str], list[int]]


def find_conflicts(claimants: Sequence[Claimant]) -> tuple[Conflict, ...]:
    ranking = sorted(claimants, key=lambda claimant: claimant.rank, reverse=True)
    owners: _Owners = {}
    for position, claimant in enumerate(ranking):
        for claim in claimant.claims:
            positions = owners.setdefault((claim.role, claim.value), [])
            if not positions or positions[-1] != position:
                positions.append(position)
    return (*_duplicate_claims(ranking, owners), *_nested_mounts(ranking, owners))


def _duplicate_claims(ranking: Sequence[Claimant], owners: _Owners) -> Iterator[Conflict]:
    """Pair each duplicate only with the highest-ranking service, so that each duplicate gets one message."""
    reported = set()
    for (role, _), (senior, *juniors) in owners.items():
        for junior in juniors:
            if role == SCRIPT_ROLE and _are_distinguishable(ranking[senior], ranking[junior]):
                continue
            if (senior, junior) not in reported:
                reported.add((senior, junior))
                yield _duplicate_conflict(ranking[senior], ranking[junior])


def _nested_mounts(ranking: Sequence[Claimant], owners: _Owners) -> Iterator[Conflict]:
    """Yield a conflict for each mount point that lies in a mount point of another service."""
    for position, inner in enumerate(ranking):
        for claim in inner.claims:
            if claim.role != MOUNT_ROLE:
                continue
            parents = map(str, PurePath(claim.value).parents)
            path = next((parent for parent in parents if (MOUNT_ROLE, parent) in owners), None)
            if not path or position in owners[MOUNT_ROLE, path]:
                continue
            outer_position = owners[MOUNT_ROLE, path][0]
            problem = f"lies in {path}, which {ranking[outer_position].svcname} unmounts when it stops"
            senior = ranking[min(position, outer_position)]
            junior = ranking[max(position, outer_position)]
            conflict = _make_conflict(f"{claim.location}: '{claim.value}' {problem}", senior, junior)
            yield conflict._replace(svcname=inner.svcname, is_duplicate=False)


def _duplicate_conflict(senior: Claimant, junior: Claimant) -> Conflict:
    by_key = {(claim.role, claim.value): claim for claim in junior.claims}
    clashes = [(own, by_key[own.role, own.value]) for own in senior.claims if (own.role, own.value) in by_key]
    own, duplicate = clashes[0]
    more_text = f", and {len(clashes) - 1} more" if len(clashes) > 1 else ""
    problem = f"'{duplicate.value}' is {duplicate.role} of {senior.svcname}, too"
    text = f"{duplicate.location}: {problem} ({own.location}){more_text}"
    return _make_conflict(text, senior, junior)


def _make_conflict(text: str, senior: Claimant, junior: Claimant) -> Conflict:
    if senior.rank > junior.rank:
        outcome_text = f"{senior.svcname} goes on as ever; {junior.svcname} is not started again"
        return Conflict(
            junior.svcname, text, f"{outcome_text} before its file is changed or removed", (junior.svcname,)
        )
    problem_text = "neither is started again before one of the two files is changed or removed"
    return Conflict(junior.svcname, text, problem_text, (senior.svcname, junior.svcname))


def _are_distinguishable(senior: Claimant, junior: Claimant) -> bool:
    """Tell whether two services with one start script differ in something that each one owns."""
    roles_of_each = ({claim.role for claim in claimant.claims} for claimant in (senior, junior))
    return junior.may_share_script or all(
        roles.intersection(_DISTINGUISHING_ROLES) for roles in roles_of_each
    )


_DISTINGUISHING_ROLES = (
    "the mount point",
    "the device",
    "the address",
    "the unit",
    "the file",
    "the volume group",
    "the pool",
    *(role for role, _ in _MANAGED_ROLES.values()),
)

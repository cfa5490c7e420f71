"""Finds the compose projects that belong with a service's, and would not move with it.

Such a project shares a network or a volume, and has no service, or one without a `hard_affinity` to this one.
Or it has no service, and lies on this one's disk or among its stacks. It only warns, and changes nothing.
Called by `adapters/preflight`.
"""

import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path

from opensvc_hb.agent.resource import Severity
from opensvc_hb.agent.service.holdings import file_holdings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import excluded_paths
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.service.relations import read_relations
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.core.model.relations import RelationKind
from opensvc_hb.errors import ActionError, HbError
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.node_engine import DOCKER_UNIT, ENGINE
from opensvc_hb.linux.containers.stack import KeptStacks
from opensvc_hb.linux.containers.stack_ties import Footprint, read_footprints
from opensvc_hb.linux.managers.unit_drop_ins import kind_of_drop_in
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.ownership import HoldingKind, names_of
from opensvc_hb.node.paths import Root, node_name


def projects_of(service: Service) -> dict[str, str]:
    """Return the section of each compose project of a service."""
    stacks = [member for member in service.enabled if member.resource.is_stack]
    return {member.resource.label: member.rid for member in stacks}


def stacks_of(root: Root, svcname: str) -> list[ServiceResource]:
    """Return the compose sections of a service; none if this node has no valid file of it."""
    if not KeptStacks(str(root.var)).all():  # most nodes have no stack, and need not read the file
        return []
    try:
        service = Loader(root, node_name()).service(svcname)
    except HbError:
        return []
    rids = projects_of(service).values()
    return [member for member in service.enabled if member.rid in rids]


def has_engine(root: Root, svcname: str) -> bool:
    """Tell whether a service has the node's own docker; False if this node has no valid file of it."""
    if kind_of_drop_in(DOCKER_UNIT) is None:  # on most nodes, no service needs to be read
        return False
    with contextlib.suppress(HbError):
        return ENGINE in file_holdings(Loader(root, node_name()).service(svcname))
    return False


def services_by_project(loader: Loader) -> dict[str, str]:
    """Return the service of each compose project that a section names, also one that a unit starts."""
    services = {}
    for svcname in loader.svcnames():
        with contextlib.suppress(HbError):  # an invalid file has its own finding
            for name in names_of(file_holdings(loader.service(svcname)), HoldingKind.PROJECT):
                services[name.partition(" from ")[0]] = svcname
    return services


def parted_stack_findings(loader: Loader, service: Service) -> Iterator[tuple[str, DriverFinding]]:
    """Yield each finding with its section; of two services, only the one whose name comes later has it."""
    rids = projects_of(service)
    if not rids or len(service.nodes) < 2:
        return
    try:
        footprints = read_footprints(declared.SYSTEM_SOCKET, KeptStacks(str(loader.root.var)).all())
    except ActionError:  # the driver reports an engine that does not answer
        return
    own = [footprints[project] for project in sorted(rids) if project in footprints]
    ties = {}
    for project in sorted(footprints.keys() - rids.keys()):
        tie = _first_tie(own, footprints[project])
        if tie is not None:
            ties[project] = tie
    others = [footprints[project] for project in sorted(footprints.keys() - rids.keys() - ties.keys())]
    neighbours = [other for other in others if other.is_running and _lies_among(other, own, service)]
    if not (ties or neighbours):
        return
    owners = services_by_project(loader)
    for other in neighbours if is_started(loader.root, service.name) else ():
        if other.project not in owners:
            fix = shlex.join(["hbmgr", "add", service.name, "--compose", other.file])
            cause = f"the stack {other.project} has not joined, and a move would not start it"
            cause += f" (if it is to stay, add {Path(other.file).parent} to node_paths)"
            yield min(rids.values()), _warning(cause, fix)
    group = _group_of(loader, service.name)
    of_services = {}
    for project, (own_project, shared) in ties.items():
        fact = f"{own_project} shares {shared} with the stack {project}"
        owner = owners.get(project)
        if owner is None and footprints[project].is_running and is_started(loader.root, service.name):
            fix = shlex.join(["hbmgr", "add", service.name, "--compose", footprints[project].file])
            yield rids[own_project], _warning(f"{fact}, which would stay behind", fix)
        elif owner is not None and owner < service.name and owner not in group:
            remedy = f"write  hard_affinity = {owner}  into [DEFAULT], or see docs/3-run/docker.md"
            cause = f"{fact} of the service {owner}, and a move of one would part them: {remedy}"
            of_services[owner] = (rids[own_project], _warning(cause))
    if of_services:  # if many services share a network, each has to follow only the first one
        yield of_services[min(of_services)]


def _lies_among(other: Footprint, own: list[Footprint], service: Service) -> bool:
    """Tell whether a stack's file is on the service's disk, or beside several of the service's stacks."""
    if not other.file:
        return False
    if is_below(other.file, names_of(file_holdings(service), HoldingKind.MOUNT_POINT)):
        return True
    parent = Path(other.file).parent.parent
    is_meant_to_stay = is_below(other.file, excluded_paths(service.config))
    return not is_meant_to_stay and sum(Path(each.file).parent.parent == parent for each in own) > 1


def _first_tie(own: list[Footprint], other: Footprint) -> tuple[str, str] | None:
    for footprint in own:
        shared = footprint.shared_with(other)
        if shared is not None:
            return footprint.project, shared
    return None


def _warning(cause: str, fix: str = "") -> DriverFinding:
    return DriverFinding(cause, fix, Severity.WARNING, "project", is_advisory=True)


def _group_of(loader: Loader, svcname: str) -> set[str]:
    """Return the services that `hard_affinity` ties to a service in either direction, and that service."""
    ties = []
    for name in loader.svcnames():
        with contextlib.suppress(HbError):  # an unreadable file states no relation
            relations = read_relations(loader.read_config(name))
            ties += [{name, other} for kind, other, _ in relations if kind is RelationKind.WITH]
    group = {svcname}
    while any(tie & group and tie - group for tie in ties):
        group = group.union(*(tie for tie in ties if tie & group))
    return group

"""A service as this node sees it: its resources, with what the agent makes of their sections.

Records only; `building` makes them of a file.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import Any, FrozenSet, Mapping, NamedTuple, Optional, Tuple

from opensvc_hb.agent.resource import Resource
from opensvc_hb.agent.service_file.sections import READY_LIMIT_S
from opensvc_hb.errors import HbError
from opensvc_hb.ini import Notice, section_name

# The type of SCSI reservations. They are a separate step of each action, apart from the other `disk`
# resources.
RESERVATIONS = "disk.scsireserv"


class NotManagedHereError(HbError):
    """This node is not one of the service's nodes."""


class NotAllowedHereError(HbError):
    """A service that is not for production, on a production node."""


class ServiceResource(NamedTuple):
    """A resource, with the settings of its section that the agent itself handles."""

    resource: Resource
    set_name: str  # its type, or `type:subset`
    subset: str = ""
    disable: bool = False
    optional: bool = False
    monitor: bool = False
    standby: bool = False  # this node is one of `always_on`
    restart_count_max: int = 0
    ready_limit_s: float = READY_LIMIT_S  # how long it may take to be up after the start
    tags: Tuple[str, ...] = ()
    former: bool = False  # started, but since removed from the file: the resource is only stopped
    # the trigger commands that are set, by keyword (`pre_start`, `post_stop` ...)
    triggers: Mapping[str, Tuple[str, ...]] = MappingProxyType({})

    @property
    def rid(self) -> str:
        return self.resource.rid

    @property
    def group(self) -> str:
        return self.resource.group

    def is_named(self, name: str) -> bool:
        """Tell whether an item of --rid names this resource or its family, ignoring case."""
        return section_name(name) in (self.rid, self.rid.partition("#")[0], self.group)


class Service(NamedTuple):
    """A service as this node sees it."""

    name: str
    path: str
    node: str
    nodes: Tuple[str, ...]
    drpnodes: Tuple[str, ...]
    service_type: str
    members: Tuple[ServiceResource, ...]  # in display order: by set, inside a set by the driver's sort key
    parallel_sets: FrozenSet[str]
    defaults: Mapping[str, Any]  # the values of [DEFAULT] on this node, converted, by keyword
    notices: Tuple[Notice, ...] = ()
    # the fence commands, one for each [stonith#N]
    fences: Tuple[Tuple[str, ...], ...] = ()

    @property
    def mode(self) -> str:
        return str(self.defaults["mode"])

    @property
    def app_code(self) -> str:
        return str(self.defaults["app"])

    @property
    def autostart_nodes(self) -> Tuple[str, ...]:
        return tuple(self.defaults["autostart_node"])

    @property
    def reservations(self) -> Tuple[ServiceResource, ...]:
        """The enabled SCSI reservations, except standby ones, which belong to no instance."""
        reserving = (member for member in self.members if member.resource.type_name == RESERVATIONS)
        return tuple(member for member in reserving if not (member.disable or member.standby))

    @property
    def replicas(self) -> Tuple[ServiceResource, ...]:
        """The service's enabled replicated disks."""
        return tuple(each for each in self.members if each.resource.replicates and not each.disable)

    def of_group(self, *groups: str) -> Tuple[ServiceResource, ...]:
        return tuple([member for member in self.members if member.resource.group in groups])


def replicated_by(service: Optional[Service]) -> Tuple[str, ...]:
    replicas = () if service is None else service.replicas
    return tuple(str(member.resource.options["res"]) for member in replicas)


def asks_ahead(service: Optional[Service]) -> bool:
    """Tell whether a driver of the service has checks to run in advance of a start."""
    members = () if service is None else service.members
    return any(type(member.resource).ask_ahead is not Resource.ask_ahead for member in members)


def with_former(now: Service, started: Service) -> Service:
    """Return the service plus the started resources that were since removed from its file or changed."""
    there = [member for member in now.members if not member.disable]
    former = [
        member._replace(former=True)
        for member in started.members
        if not member.disable and not any(_stops(other, member) for other in there)
    ]
    members = sorted([*now.members, *former], key=lambda member: (member.set_name, member.resource.sort_key))
    return now._replace(members=tuple(members)) if former else now


def _stops(now: ServiceResource, started: ServiceResource) -> bool:
    """Tell whether stopping one resource also stops everything that the other resource started."""
    one, other = now.resource, started.resource
    if (one.rid, one.type_name) != (other.rid, other.type_name):
        return False
    if (now.standby, "noaction" in now.tags) != (started.standby, "noaction" in started.tags):
        return False
    # the same start script or unit stops the same things, even if other options differ
    is_launcher = one.group == "app" and not one.takes_more
    is_same_program = is_launcher and one.programs() == other.programs() != ()
    is_same_unit = is_launcher and one.options.get("unit") == other.options.get("unit") is not None
    if is_same_program or is_same_unit:
        return set(other.options.get("containers") or ()) <= set(one.options.get("containers") or ())
    return one.options == other.options


def log_name(rid: str, type_name: str, subset: str) -> str:
    """Return a resource's name in log lines, such as `FS#1` or `CONTAINER.DOCKER:01APPSERVERS#2`."""
    if not subset:
        return rid.upper()
    return f"{type_name}:{subset}#{rid.partition('#')[2]}".upper()


def subset_names(member: ServiceResource) -> Tuple[str, ...]:
    """Return the NAMEs by which a [subset#NAME] configures this set: `type:subset`, `family:subset`."""
    return (member.set_name, f"{member.group}:{member.subset}") if member.subset else (member.set_name,)

"""Do the resources of one service stand in each other's way?

Each section may be right and the whole wrong: two file systems on one mount point, a service that both the
heartbeat and the boot start. This is judged from the file alone, for `validate config` and before a change
is accepted. A start asks none of it: a service that runs is not refused its own stop. Pure.
"""

from __future__ import annotations

import re
from typing import Dict, Iterator, List, NamedTuple, Sequence, Tuple

from opensvc_hb.agent.service_file.keywords import boolean
from opensvc_hb.agent.service_file.scopes import scopes_of
from opensvc_hb.agent.service_file.sections import subset_name
from opensvc_hb.agent.service_file.service import Service, ServiceResource, subset_names
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.ini import DEFAULT, Configuration, Notice

# File system types whose `dev` may be mounted more than once, because it is not an exclusive device.
SHARED_DEVICE_TYPES = ("tmpfs", "bind", "none", "nfs", "nfs4", "cifs", "btrfs", "proc", "sysfs")

IPV4_BITS = 32
_IPV4 = re.compile(r"[0-9.]+\Z")


class _Unique(NamedTuple):
    """A keyword whose value belongs to one resource of the service."""

    group: str
    type_name: str
    names: Tuple[str, ...]
    role: str


_UNIQUE = (
    _Unique("fs", "fs", ("mnt",), "the mount point"),
    _Unique("fs", "fs", ("dev",), "the device"),
    _Unique("ip", "ip", ("ipname",), "the address"),
    _Unique("app", "app", ("unit",), "the unit"),
    _Unique("disk", "disk.loop", ("file",), "the file"),
    _Unique("disk", "disk.md", ("uuid",), "the array"),
    _Unique("disk", "disk.vg", ("vgname", "name"), "the volume group"),
    _Unique("disk", "disk.zpool", ("name", "poolname"), "the pool"),
)


class _Place(NamedTuple):
    """The location of a value: its line, and its key with the scope that applies on the node."""

    line: int
    where: str


class PlaceReader:
    """Locates the values of one service, as resolved for one node, in its file."""

    def __init__(self, file: Configuration, service: Service) -> None:
        self.file = file
        encapnodes = service.defaults.get("encapnodes") or ()
        self.scopes = scopes_of(service.node, service.nodes, service.drpnodes, encapnodes)

    def place(self, section: str, keyword: str) -> _Place:
        entry = self.file.lookup(section, keyword, self.scopes)
        if entry is None:
            return _Place(self.file.section_lines.get(section, 0), f"{section}.{keyword}")
        return _Place(entry.line, f"{entry.section}.{entry.key}")

    def text(self, section: str, keyword: str) -> str:
        place = self.place(section, keyword)
        return f"{self.file.path}:{place.line}: {place.where}"

    def error(self, place: _Place, what: str) -> ConfigurationError:
        return ConfigurationError(self.file.path, place.line, place.where, what)


def conflicts(file: Configuration, service: Service) -> List[ConfigurationError]:
    """Return contradictions in the file, on the node for which the service was built."""
    read = PlaceReader(file, service)
    enabled = [member for member in service.members if not member.disable]
    mounted = _Mounted(enabled)
    return [
        *_heartbeat_and_boot(read, service, enabled),
        *_netmasks(read, enabled),
        *_strange_containers(read, enabled),
        *_twice(read, enabled),
        *_hidden_mounts(read, service, mounted),
        *_files_on_later_mounts(read, enabled, mounted),
    ]


def strange_nodes(
    file: Configuration, services: Sequence[Service], cluster_nodes: Sequence[str]
) -> Iterator[ConfigurationError]:
    """Yield an error for each node of a heartbeat service that is not a node of the cluster."""
    if any(service.of_group("hb") for service in services):
        for line, what in _strangers(file, services, cluster_nodes):
            yield ConfigurationError(file.path, line, f"{DEFAULT}.nodes", what)


def _strangers(
    file: Configuration, services: Sequence[Service], cluster_nodes: Sequence[str]
) -> Iterator[Tuple[int, str]]:
    entry = file.own(DEFAULT, "nodes")
    for name in services[0].nodes:
        if entry is None or not cluster_nodes or name in cluster_nodes:
            continue
        same = [known for known in cluster_nodes if known.partition(".")[0] == name.partition(".")[0]]
        hint = f": write {same[0]}" if len(same) == 1 else ""
        yield entry.line, f"'{name}' is not in /etc/opensvc/hb/nodes (have {', '.join(cluster_nodes)}){hint}"


def oddities(
    file: Configuration, services: Sequence[Service], cluster_nodes: Sequence[str] = ()
) -> List[Notice]:
    """Return notices on settings that are valid but probably mistakes; `services` must not be empty."""
    found: List[Notice] = []
    if not any(service.of_group("hb") for service in services):
        for line, what in _strangers(file, services, cluster_nodes):
            found.append(Notice(file.path, line, f"{DEFAULT}.nodes", what))
    members = [member for service in services for member in service.members]
    named = {name for member in members for name in subset_names(member)}
    meant = {member.subset: member for member in members if member.subset}
    for section, line in file.section_lines.items():
        name = subset_name(section)
        if name and name not in named:
            near = meant.get(name)
            what = "no resource is in this subset: it has no effect"
            what += f": write [subset#{near.group}:{name}]" if near is not None else ""
            found.append(Notice(file.path, line, section, what))
    entry = file.own(DEFAULT, "autostart_node")
    for name in services[0].autostart_nodes:
        if entry is not None and name.lower() not in (*services[0].nodes, *services[0].drpnodes):
            what = f"'{name}' is no node of this service: nothing starts there"
            found.append(Notice(file.path, entry.line, f"{DEFAULT}.autostart_node", what))
    for key in ("scsireserv", "scsi_reserve"):
        entry = file.own(DEFAULT, key)
        reserves = any(member.resource.type_name == "disk.scsireserv" for member in members)
        if entry is not None and boolean(entry.value) and not reserves:
            what = "no resource of this service is on disks: nothing is reserved"
            found.append(Notice(file.path, entry.line, f"{DEFAULT}.{key}", what))
    return found


def _heartbeat_and_boot(
    read: PlaceReader, service: Service, enabled: Sequence[ServiceResource]
) -> Iterator[ConfigurationError]:
    """Refuse `autostart_node` next to an hb resource: boot and heartbeat would both start the service."""
    heartbeat = next((member for member in enabled if member.group == "hb"), None)
    if heartbeat is not None and service.autostart_nodes:
        place = read.place(DEFAULT, "autostart_node")
        what = f"remove it: {heartbeat.rid} hands the service to the heartbeat, which decides where it starts"
        yield read.error(place, what)


def unique_values(enabled: Sequence[ServiceResource]) -> Iterator[Tuple[str, str, ServiceResource, str]]:
    """Yield values that only one resource can have: role, keyword, resource, value."""
    for unique in _UNIQUE:
        for member in enabled:
            if member.group == unique.group and member.resource.type_name == unique.type_name:
                keyword = next((name for name in unique.names if _text_of(member, name)), "")
                value = _text_of(member, keyword)
                if keyword and (keyword != "dev" or not _may_be_shared(member, value)):
                    yield unique.role, keyword, member, value


def _strange_containers(
    read: PlaceReader, enabled: Sequence[ServiceResource]
) -> Iterator[ConfigurationError]:
    """Report references to a container that is missing or disabled in the service."""
    rids = {member.rid for member in enabled}
    for member in enabled if any(rid.startswith("container#") for rid in rids) else ():
        for keyword, value in member.resource.options.items():
            if str(value).startswith("container#") and value not in rids:
                what = f"there is no enabled {value} in this service"
                yield read.error(read.place(member.rid, keyword), what)


def _netmasks(read: PlaceReader, enabled: Sequence[ServiceResource]) -> Iterator[ConfigurationError]:
    for member in enabled:
        bits = str(member.resource.options.get("netmask") or "")
        is_short = _IPV4.match(str(member.resource.options.get("ipname") or "")) is not None
        if member.group == "ip" and is_short and bits.isdigit() and int(bits) > IPV4_BITS:
            what = f"'{bits}' is no netmask of an IPv4 address, which has {IPV4_BITS} bits"
            yield read.error(read.place(member.rid, "netmask"), what)


def _twice(read: PlaceReader, enabled: Sequence[ServiceResource]) -> Iterator[ConfigurationError]:
    """Report values that two resources claim, at the line of the later resource."""
    owners: Dict[Tuple[str, str], Tuple[str, _Place]] = {}
    placed = [
        (read.place(member.rid, keyword), role, member, value)
        for role, keyword, member, value in unique_values(enabled)
    ]
    for place, role, member, value in sorted(placed, key=lambda one: one[0].line):
        known = owners.setdefault((role, value), (member.rid, place))
        if known[0] != member.rid:
            yield read.error(place, f"'{value}' is {role} of {known[0]} already (line {known[1].line})")


def _may_be_shared(member: ServiceResource, device: str) -> bool:
    """Tell whether several file systems may use a device: pseudo, network, or with subvolumes."""
    kind = str(member.resource.options.get("type") or "").lower()
    return kind in SHARED_DEVICE_TYPES or device == "none" or ":" in device or device.startswith("//")


def _hidden_mounts(read: PlaceReader, service: Service, mounted: _Mounted) -> Iterator[ConfigurationError]:
    """Report file systems that would be mounted before, or in parallel with, their parent mount."""
    for at, inner in enumerate(mounted.order):
        for later, outer in mounted.above(_mount_point(inner)):
            place = read.place(inner.rid, "mnt")
            lies = f"'{_mount_point(inner)}' lies on {_mount_point(outer)}, which {outer.rid} mounts"
            if later > at:
                what = f"{lies} later, over it: subset '{outer.subset}' comes after '{inner.subset}'"
                yield read.error(place, what)
            elif inner.set_name == outer.set_name and inner.set_name in service.parallel_sets:
                what = f"{lies} at the same time: the subset '{inner.subset}' cannot be parallel"
                yield read.error(place, what)


def _files_on_later_mounts(
    read: PlaceReader, enabled: Sequence[ServiceResource], mounted: _Mounted
) -> Iterator[ConfigurationError]:
    """Report image files and directories on a file system that is mounted after they are used."""
    for at, member in enumerate(mounted.order):
        yield from _file_on(read, member, "dev", mounted, at)
    for member in enabled:
        if member.resource.type_name == "disk.loop":
            yield from _file_on(read, member, "file", mounted, -1)


def _file_on(
    read: PlaceReader, member: ServiceResource, keyword: str, mounted: _Mounted, at: int
) -> Iterator[ConfigurationError]:
    """Report a path that is on a file system mounted after position `index` in the mount order."""
    path = str(member.resource.options.get(keyword) or "")
    later = [place for place, _ in mounted.above(path) if place > at]
    if path.startswith("/") and later:
        other = mounted.order[min(later)]
        what = f"'{path}' lies on {_mount_point(other)}, which {other.rid} mounts after {member.rid} needs it"
        yield read.error(read.place(member.rid, keyword), what)


class _Mounted:
    """A service's file systems indexed by mount point, to find parent mounts without a full scan."""

    def __init__(self, enabled: Sequence[ServiceResource]) -> None:
        self.order = [member for member in enabled if member.group == "fs" and _mount_point(member)]
        self._by_mount_point: Dict[str, List[int]] = {}
        for at, member in enumerate(self.order):
            self._by_mount_point.setdefault(_mount_point(member), []).append(at)

    def above(self, path: str) -> Iterator[Tuple[int, ServiceResource]]:
        """Yield the file systems that contain a path, each with its position in the order."""
        above = path.rstrip("/").rpartition("/")[0]
        while above:
            for at in self._by_mount_point.get(above, ()):
                yield at, self.order[at]
            above = above.rpartition("/")[0]


def _mount_point(member: ServiceResource) -> str:
    return _text_of(member, "mnt").rstrip("/")


def _text_of(member: ServiceResource, keyword: str) -> str:
    value = member.resource.options.get(keyword)
    return "" if value is None else str(value)

"""Finds the resources of one service that stand in each other's way.

Each section may be right and the whole wrong: two file systems on one mount point, a service that both the
heartbeat and the boot start. This is judged from the file alone, for `validate config` and before a change
is accepted. A start asks none of it: a service that runs is not refused its own stop. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import chain

from opensvc_hb.agent.config.keywords import boolean
from opensvc_hb.agent.config.resolve import Location, ResolvedConfig
from opensvc_hb.agent.config.sections import subset_name
from opensvc_hb.agent.service.model import Service, ServiceResource, subset_names
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.parsing.ini import DEFAULT, Configuration

# File system types whose `dev` may be mounted more than once, because it is not an exclusive device.
SHARED_DEVICE_TYPES = ("tmpfs", "bind", "none", "nfs", "nfs4", "cifs", "btrfs", "proc", "sysfs")

IPV4_BITS = 32
_IPV4_CHARS = re.compile(r"[0-9.]+\Z")


# The keywords whose value two resources may not share: (group, type, the keyword's names, role in messages).
_UNIQUE_KEYWORDS = (
    ("fs", "fs", ("mnt",), "the mount point"),
    ("fs", "fs", ("dev",), "the device"),
    ("ip", "ip", ("ipname",), "the address"),
    ("app", "app", ("unit",), "the unit"),
    ("disk", "disk.loop", ("file",), "the file"),
    ("disk", "disk.md", ("uuid",), "the array"),
    ("disk", "disk.vg", ("vgname", "name"), "the volume group"),
    ("disk", "disk.zpool", ("name", "poolname"), "the pool"),
)


def conflict_errors(service: Service) -> Iterator[ConfigurationError]:
    """Yield the contradictions in the file, on the node for which the service was built."""
    mounts = _Mounts(service.enabled)
    yield from _autostart_errors(service)
    yield from _netmask_errors(service)
    yield from _missing_containers(service)
    yield from _duplicate_errors(service)
    yield from _hidden_mount_errors(service, mounts)
    yield from _files_on_later_mounts(service, mounts)


def unknown_nodes(config: ResolvedConfig) -> Iterator[ConfigurationError]:
    """Report each name in `nodes` that is not a node of the cluster."""
    cluster_nodes = config.cluster_nodes
    if not cluster_nodes or config.file.own(DEFAULT, "nodes") is None:
        return
    for name in config.nodes:
        if name not in cluster_nodes:
            similar = [node for node in cluster_nodes if node.partition(".")[0] == name.partition(".")[0]]
            hint = f": write {similar[0]}" if len(similar) == 1 else ""
            problem = f"'{name}' is not in /etc/opensvc/hb/nodes (have {', '.join(cluster_nodes)}){hint}"
            yield config.locate(DEFAULT, "nodes").error(problem)


def lint_notes(services: Sequence[Service]) -> Iterator[ConfigurationError]:
    """Yield the settings that are valid but probably mistakes; `services` has one for each node."""
    config = services[0].config
    resources = list(chain.from_iterable(service.members for service in services))
    yield from _empty_subset_notices(config.file, resources)
    for name in services[0].autostart_nodes:
        if name.lower() not in (*config.nodes, *config.drpnodes):
            problem = f"'{name}' is no node of this service: nothing starts there"
            yield config.locate(DEFAULT, "autostart_node").error(problem)
    has_reservation = any(member.resource.type_name == "disk.scsireserv" for member in resources)
    for key in ("scsireserv", "scsi_reserve"):
        entry = config.file.own(DEFAULT, key)
        if entry is not None and boolean(entry.value) and not has_reservation:
            problem = "no resource of this service is on disks: nothing is reserved"
            yield config.location_of(entry).error(problem)


def _empty_subset_notices(
    file: Configuration, resources: Sequence[ServiceResource]
) -> Iterator[ConfigurationError]:
    used_names: set[str] = set()
    for member in resources:
        used_names.update(subset_names(member))
    group_by_subset = {member.subset: member.group for member in resources if member.subset}
    for section, line in file.section_lines.items():
        name = subset_name(section)
        if not name or name in used_names:
            continue
        problem_text = "no resource is in this subset: it has no effect"
        if name in group_by_subset:
            problem_text += f": write [subset#{group_by_subset[name]}:{name}]"
        yield ConfigurationError(file.path, line, section, problem_text)


def _autostart_errors(service: Service) -> Iterator[ConfigurationError]:
    """Refuse `autostart_node` next to an hb resource: boot and heartbeat would both start the service."""
    hb_resource = next((resource for resource in service.enabled if resource.group == "hb"), None)
    if hb_resource is not None and service.autostart_nodes:
        reason = f"{hb_resource.rid} hands the service to the heartbeat, which decides where it starts"
        yield service.config.locate(DEFAULT, "autostart_node").error(f"remove it: {reason}")


def unique_values(resources: Sequence[ServiceResource]) -> Iterator[tuple[str, str, ServiceResource, str]]:
    """Yield values that only one resource can have: role, keyword, resource, value."""
    for group, type_name, keywords, value_role in _UNIQUE_KEYWORDS:
        for member in resources:
            if member.group == group and member.resource.type_name == type_name:
                keyword = next((name for name in keywords if _option_text(member, name)), "")
                value = _option_text(member, keyword)
                if keyword and (keyword != "dev" or not _may_be_shared(member, value)):
                    yield value_role, keyword, member, value


def _missing_containers(service: Service) -> Iterator[ConfigurationError]:
    """Report references to a container that is missing or disabled in the service."""
    rids = {member.rid for member in service.enabled}
    if any(rid.startswith("container#") for rid in rids):
        for member in service.enabled:
            for keyword, value in member.resource.options.items():
                if str(value).startswith("container#") and value not in rids:
                    problem_text = f"there is no enabled {value} in this service"
                    yield service.config.locate(member.rid, keyword).error(problem_text)


def _netmask_errors(service: Service) -> Iterator[ConfigurationError]:
    for member in service.enabled:
        netmask = str(member.resource.options.get("netmask") or "")
        is_ipv4 = _IPV4_CHARS.match(str(member.resource.options.get("ipname") or "")) is not None
        if member.group == "ip" and is_ipv4 and netmask.isdigit() and int(netmask) > IPV4_BITS:
            problem_text = f"'{netmask}' is no netmask of an IPv4 address, which has {IPV4_BITS} bits"
            yield service.config.locate(member.rid, "netmask").error(problem_text)


def _duplicate_errors(service: Service) -> Iterator[ConfigurationError]:
    """Report values that two resources claim, at the line of the later resource."""
    first_uses: dict[tuple[str, str], tuple[str, Location]] = {}
    located_values = [
        (service.config.locate(resource.rid, keyword), value_role, resource, value)
        for value_role, keyword, resource, value in unique_values(service.enabled)
    ]
    for location, role, resource, value in sorted(located_values, key=lambda row: row[0].line):
        owner = first_uses.setdefault((role, value), (resource.rid, location))
        if owner[0] != resource.rid:
            yield location.error(f"'{value}' is {role} of {owner[0]} already (line {owner[1].line})")


def _may_be_shared(member: ServiceResource, device: str) -> bool:
    """Tell whether several file systems may use a device: pseudo, network, or with subvolumes."""
    fs_type = str(member.resource.options.get("type") or "").lower()
    return fs_type in SHARED_DEVICE_TYPES or device == "none" or ":" in device or device.startswith("//")


def _hidden_mount_errors(service: Service, mounts: _Mounts) -> Iterator[ConfigurationError]:
    """Report file systems that would be mounted before, or in parallel with, their parent mount."""
    for index, inner_fs in enumerate(mounts.order):
        for outer_index, outer in mounts.parents(_mount_point(inner_fs)):
            location = service.config.locate(inner_fs.rid, "mnt")
            prefix = f"'{_mount_point(inner_fs)}' lies on {_mount_point(outer)}, which {outer.rid} mounts"
            if outer_index > index:
                problem = f"{prefix} later, over it: subset '{outer.subset}' comes after '{inner_fs.subset}'"
                yield location.error(problem)
            elif inner_fs.set_name == outer.set_name and inner_fs.set_name in service.parallel_sets:
                problem = f"{prefix} at the same time: the subset '{inner_fs.subset}' cannot be parallel"
                yield location.error(problem)


def _files_on_later_mounts(service: Service, mounts: _Mounts) -> Iterator[ConfigurationError]:
    """Report image files and directories on a file system that is mounted after they are used."""
    path_uses = [(index, member, "dev") for index, member in enumerate(mounts.order)]
    path_uses += [
        (-1, member, "file") for member in service.enabled if member.resource.type_name == "disk.loop"
    ]
    for index, member, keyword in path_uses:  # `index` is the position in the mount order
        path = str(member.resource.options.get(keyword) or "")
        later_indexes = [position for position, _ in mounts.parents(path) if position > index]
        if path.startswith("/") and later_indexes:
            later_fs = mounts.order[min(later_indexes)]
            mount_point = _mount_point(later_fs)
            text = f"lies on {mount_point}, which {later_fs.rid} mounts after {member.rid} needs it"
            yield service.config.locate(member.rid, keyword).error(f"'{path}' {text}")


class _Mounts:
    """A service's file systems indexed by mount point, to find parent mounts without a full scan."""

    def __init__(self, members: Sequence[ServiceResource]) -> None:
        self.order = [resource for resource in members if resource.group == "fs" and _mount_point(resource)]
        self._by_mount_point: dict[str, list[int]] = {}
        for index, resource in enumerate(self.order):
            self._by_mount_point.setdefault(_mount_point(resource), []).append(index)

    def parents(self, path: str) -> Iterator[tuple[int, ServiceResource]]:
        """Yield the file systems that contain a path, each with its position in the order."""
        parent_dir = path.rstrip("/").rpartition("/")[0]
        while parent_dir:
            for index in self._by_mount_point.get(parent_dir, ()):
                yield index, self.order[index]
            parent_dir = parent_dir.rpartition("/")[0]


def _mount_point(resource: ServiceResource) -> str:
    return _option_text(resource, "mnt").rstrip("/")


def _option_text(member: ServiceResource, keyword: str) -> str:
    option_value = member.resource.options.get(keyword)
    return "" if option_value is None else str(option_value)

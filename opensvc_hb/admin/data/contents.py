"""Lists what a node has on a service's disk and in its directories, and sets those aside."""

import os
from collections.abc import Container, Mapping
from dataclasses import dataclass, field

from opensvc_hb.admin.data.directories import DirStats, measure, rename_aside, restore_dir, trusted_path
from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host.disks import device_of
from opensvc_hb.admin.host.new_service import NewService
from opensvc_hb.admin.host.services import services_by_mount_point
from opensvc_hb.admin.host.units import units_using
from opensvc_hb.admin.kinds.table import of_application_kinds
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.agent.service.disk_layout import META_DIR
from opensvc_hb.links.host_check import NO_SUCH_DEVICE, device_facts
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts, real_path
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.paths import Root


@dataclass(frozen=True)
class DiskUse:
    """The reply to `find_disk_use`."""

    mounted: tuple[str, ...]
    in_use_by: str
    further: tuple[str, ...] = ()  # the mount points of the disk's further directories
    services: tuple[str, ...] = ()  # the other services whose files name one of these mount points

    def conflicts(self, node: str, device: str, allowed_paths: Container[str]) -> list[str]:
        """Return why a new service cannot have the disk. Nobody is told to unmount a service's data."""
        paths = [path for path in self.mounted if path not in allowed_paths]
        if paths and self.services:
            return [f"{node} has {device} mounted for {' and '.join(self.services)}: choose another disk"]
        if self.in_use_by and not self.mounted:
            return [f"{node}: {device} is in use: {self.in_use_by}"]
        return [f"{node} has {device} mounted on {path}: umount {path}" for path in paths]


@dataclass(frozen=True)
class Contents:
    """The reply to `measure_directories`."""

    contents: Mapping[str, DirStats]  # by directory
    users: Mapping[str, str] = field(default_factory=dict)  # the other units that use them, and how
    blank: tuple[str, ...] = ()  # the directories whose application nobody has used on this node


@dataclass(frozen=True)
class Renamed:
    """The reply to `rename_directories`."""

    renamed: tuple[str, ...] = ()
    hidden: tuple[str, ...] = ()  # the directories that were not renamed, because a disk is mounted there


@request("service data")
def find_disk_use(root: Root, node: str, service: str, disk: str) -> DiskUse:
    """Tell who uses a disk. It is not mounted for that, because a second mount would damage it."""
    device = device_of(disk)
    mounts = [mount for mount in read_mounts() if os.path.realpath(mount.source) == device]
    further = [mount for mount in mounts if mount.root == f"/{META_DIR}{mount.mount_point}"]
    facts = device_facts(device)
    if facts == NO_SUCH_DEVICE:  # a logical volume has no device while it is inactive
        return DiskUse(mounted=(), in_use_by="", further=())
    mounted = tuple(mount.mount_point for mount in mounts)
    by_mount_point = services_by_mount_point(root, node) if mounted else {}
    untouched = frozenset(mount.mount_point for mount in read_mounts())  # another disk may hang
    services = {name for path, name in by_mount_point.items() if real_path(path, untouched) in mounted}
    return DiskUse(
        mounted=mounted,
        in_use_by=facts if isinstance(facts, str) else facts.in_use_by,
        further=tuple(mount.mount_point for mount in further),
        services=tuple(sorted(services - {service})),
    )


@request("service contents")
def measure_directories(
    root: Root,
    node: str,
    service: str,
    text: str,  # a file with the applications that may use them
    disk: str,
    directories: tuple[str, ...],
    allows_mounts: bool = False,  # True if the directories stay where they are
) -> Contents:
    """Measure the directories that the disk is to replace; where it is mounted, the node has no files."""
    own_mounts = find_disk_use(service, disk).answer(root, node).mounted
    contents = dict.fromkeys(directories, DirStats())
    local_folders = [folder for folder in contents if str(trusted_path(folder)) not in own_mounts]
    new_service = NewService(root, node, service, text)
    passing_mounts = of_application_kinds(lambda kind: kind.own_mounts(new_service))
    for folder in local_folders:
        for mount in read_mounts():
            is_inside = is_below(mount.mount_point, [os.path.realpath(folder)])
            if is_inside and mount.mount_point not in passing_mounts and not allows_mounts:
                remedy = f"unmount it, or leave out {folder}"
                raise StepFailed(f"{mount.source} is mounted on {mount.mount_point}: {remedy}")
        contents[folder] = measure(folder)
    blank = tuple(of_application_kinds(lambda kind: kind.blank_directories(new_service)))
    # The processes of a script may live in any unit.
    if new_service.scripts or not (new_service.units or new_service.has_engine):
        return Contents(contents, blank=blank)
    return Contents(contents, units_using(local_folders, units_of(new_service.all_holdings())), blank)


@request("service set aside")
def rename_directories(
    root: Root,
    node: str,
    service: str,
    directories: tuple[str, ...],
    suffix: str,
    spares_volumes: bool = False,  # True for copied directories: the first copy sets their files aside
) -> Renamed:
    """Rename each directory that has files, and put an empty one in its place."""
    mount_points = [mount.mount_point for mount in read_mounts()] if spares_volumes else []
    renamed = []
    for folder in directories:
        has_volume = any(is_below(path, [os.path.realpath(folder)]) for path in mount_points)
        if not has_volume and rename_aside(folder, suffix):
            renamed.append(folder)
    if spares_volumes:
        return Renamed(tuple(renamed), ())
    mounted = [folder for folder in directories if mounts_at(read_mounts(), folder)]
    return Renamed(tuple(renamed), tuple(folder for folder in mounted if folder not in renamed))


@request("service put back")
def restore_directories(
    root: Root, node: str, service: str, directories: tuple[str, ...], suffix: str
) -> None:
    """Undo `rename_directories`."""
    for folder in directories:
        restore_dir(folder, suffix)

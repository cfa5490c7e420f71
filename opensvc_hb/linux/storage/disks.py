"""Describes a block device: its kind, its lasting ID, its layers and its paths.

A name such as /dev/sdb or /dev/mapper/mpatha may mean another disk on another node, or after a boot. So every
place that needs to know a disk asks here. The answers come from sysfs and the device mapper. No request goes
to a disk, so they come even if the disk hangs.

Source: the kernel's Documentation/ABI/stable/sysfs-block; lvm(8) and kpartx(8) for the mapper's names.
"""

from __future__ import annotations

import enum
import os
import re
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.storage import device_mapper
from opensvc_hb.linux.storage.mounts import Mount

SYS = Path("/sys")
_MULTIPATH_PREFIX = "mpath-"
_VOLUME_PREFIX = "LVM-"
_GROUP_UUID_CHARS = 32
_MAPPED_PARTITION = re.compile(r"part(\d+)-.+")
_FRIENDLY_NAME = re.compile(r"/dev/(mapper/|disk/by-id/dm-name-)mpath[a-z]{1,3}(-part\d+|\d+)?")
# multipath writes the number of a SCSI designator in place of its name. The other designators are a vendor's
# text, which the disks of different virtual machines often share.
_DESIGNATOR_NUMBERS = {"naa": "3", "eui": "2"}
_FILE_SYSTEM_FOLDERS = ("ext4", "xfs", "btrfs/*/devices")  # where /sys/fs lists the devices of open ones
_DEAD_PATH_STATES = ("offline", "transport-offline", "blocked", "cancel", "deleted")


class DiskKind(enum.Enum):
    """What makes a block device."""

    PLAIN = "disk"  # also one path of a multipath device, and a loop device
    PARTITION = "partition"
    MULTIPATH = "multipath device"
    VOLUME = "logical volume"  # also a snapshot, and the hidden parts of a volume
    ARRAY = "RAID array"
    REPLICA = "DRBD device"
    MAPPING = "mapped device"  # any other device of the device mapper, such as an encrypted one


class Disk(NamedTuple):
    """A block device of this node."""

    folder: Path  # its folder in sysfs, without symbolic links
    kind: DiskKind
    below: tuple[Disk, ...]  # the devices that it is made of; those of a multipath device are its paths
    mapper_name: str = ""
    mapper_uuid: str = ""

    @property
    def name(self) -> str:
        """The kernel's name, such as sda or dm-3."""
        return self.folder.name

    @property
    def path(self) -> str:
        return (
            f"/dev/mapper/{self.mapper_name}" if self.mapper_name else f"/dev/{self.name.replace('!', '/')}"
        )

    @property
    def lasting_path(self) -> str:
        """The path of a mapped device that means it on all nodes; "" for any other device."""
        return f"/dev/disk/by-id/dm-uuid-{self.mapper_uuid}" if self.mapper_uuid else ""

    @property
    def number(self) -> str:
        return text_of(self.folder / "dev")

    @property
    def bus(self) -> str:
        """The kind of hardware, such as `scsi`, `virtio` or `nvme`; "" for none."""
        subsystem = self.folder / "device/subsystem"
        return subsystem.resolve().name if subsystem.exists() else ""

    @property
    def group(self) -> str:
        """The name of a logical volume's group; "" for any other device."""
        return volume_name(self.mapper_name).partition("/")[0] if self.kind is DiskKind.VOLUME else ""

    @property
    def is_snapshot(self) -> bool:
        """Whether this is an LVM snapshot. A thin snapshot looks like any volume."""
        return self.kind is DiskKind.VOLUME and any(part.mapper_uuid.endswith("-cow") for part in self.below)

    @property
    def lasting_id(self) -> str:
        """The ID that is equal on all nodes and after each boot, also for each path; "" if there is none."""
        if self.kind is DiskKind.MULTIPATH:
            return self.mapper_uuid.removeprefix(_MULTIPATH_PREFIX)
        if self.kind is DiskKind.VOLUME:
            group_uuid = self.mapper_uuid.removeprefix(_VOLUME_PREFIX)[:_GROUP_UUID_CHARS]
            return volume_id(group_uuid, volume_name(self.mapper_name).partition("/")[2])
        if self.kind is DiskKind.PARTITION:
            whole_id = self.below[0].lasting_id if self.below else ""
            return f"{whole_id}-part{self.partition_number}" if whole_id else ""
        designator, _, digits = text_of(self.folder / "device/wwid").partition(".")
        if designator in _DESIGNATOR_NUMBERS:
            return _DESIGNATOR_NUMBERS[designator] + digits.strip()
        nvme_id = text_of(self.folder / "wwid")
        return nvme_id if nvme_id.startswith(("eui.", "uuid.")) else ""

    @property
    def partition_number(self) -> str:
        mapped = _MAPPED_PARTITION.fullmatch(self.mapper_uuid)
        return mapped[1] if mapped else text_of(self.folder / "partition")

    def layers(self) -> Iterator[Disk]:
        yield self
        for lower in self.below:
            yield from lower.layers()

    @property
    def has_multipath(self) -> bool:
        return any(layer.kind is DiskKind.MULTIPATH for layer in self.layers())

    def above(self) -> list[Disk]:
        """Return the devices that are built directly on this one, and its partitions."""
        folders = [self.folder / "holders" / name for name in sorted(names_in(self.folder / "holders"))]
        folders += sorted(path.parent for path in self.folder.glob("*/partition"))
        return [disk_in(folder) for folder in folders]

    @property
    def is_lost(self) -> bool:
        """Whether the kernel has taken this disk offline, or all disks below it.

        A file system notices that only at its next write. A multipath device may be waiting for its paths,
        and DRBD works without its local disk.
        """
        if text_of(self.folder / "size") == "0" or text_of(self.folder / "device/state").endswith("offline"):
            return True
        needs_lower = self.kind in (DiskKind.PARTITION, DiskKind.VOLUME, DiskKind.MAPPING)
        return needs_lower and bool(self.below) and all(lower.is_lost for lower in self.below)

    def has_open_file_system(self, sys_path: Path) -> bool:
        """Tell whether an ext, xfs or btrfs on this device is alive, mounted here or not."""
        return any(any(sys_path.glob(f"fs/{folder}/{self.name}")) for folder in _FILE_SYSTEM_FOLDERS)

    def usable_paths(self) -> list[Disk]:
        """Return the paths of a multipath device that neither the kernel nor multipathd has given up."""
        failed_numbers = device_mapper.failed_paths(self.mapper_name)
        return [
            path
            for path in self.below
            if path.number not in failed_numbers
            and text_of(path.folder / "device/state") not in _DEAD_PATH_STATES
        ]

    def pathless_maps(self) -> list[Disk]:
        """Return the multipath devices without a path because of which this device cannot answer."""
        if self.kind is DiskKind.MULTIPATH:
            return [] if self.usable_paths() else [self]
        by_lower = [lower.pathless_maps() for lower in self.below]
        # A mirror and DRBD go on without a disk whose requests fail, but not while its requests are queued.
        has_no_disk = all(by_lower) and self.kind is not DiskKind.REPLICA
        maps: list[Disk] = []
        for found in by_lower:
            maps += [each for each in found if has_no_disk or device_mapper.may_queue(each.mapper_name)]
        return list(dict.fromkeys(maps))


def no_path_text(maps: Iterable[Disk]) -> str:
    return f"this node has no path to {' and '.join(disk.path for disk in maps)}: see multipath -ll"


def volume_name(mapper_name: str) -> str:
    """Return `group/volume` for a name of the device mapper, without a suffix as in `data-web-real`."""
    name_parts = re.findall(r"(?:[^-]|--)+", mapper_name)
    return "/".join(part.replace("--", "-") for part in name_parts[:2])


def mapper_path(device: str) -> str:
    """Convert /dev/GROUP/VOLUME to its path in /dev/mapper; return any other path unchanged."""
    path_parts = device.split("/")
    if len(path_parts) != 4 or path_parts[:2] != ["", "dev"] or path_parts[2] in ("mapper", "disk"):
        return device
    return f"/dev/mapper/{path_parts[2].replace('-', '--')}-{path_parts[3].replace('-', '--')}"


def is_friendly_name(path: str) -> bool:
    """Tell whether a path has a name that multipath gives by the order in which a node meets its disks."""
    return _FRIENDLY_NAME.fullmatch(path) is not None


def volume_id(group_uuid: str, volume: str) -> str:
    """Return the lasting ID of a logical volume. Its name counts: all nodes read that from the group."""
    return f"{_VOLUME_PREFIX}{group_uuid.replace('-', '')}/{volume}"


def device_number(path: str | None) -> str | None:
    """Return `major:minor` of a block device; "" for any other file, None if the path is missing."""
    try:
        file_stat = os.stat(path or "")  # noqa: PTH116 - its mode and numbers are wanted
    except OSError:
        return None
    return (
        f"{os.major(file_stat.st_rdev)}:{os.minor(file_stat.st_rdev)}"
        if stat.S_ISBLK(file_stat.st_mode)
        else ""
    )


def disk_at(path: str | None, sys_path: Path = SYS) -> Disk | None:
    """Return the block device that a path leads to; None for any other path."""
    return disk_numbered(device_number(path) or "", sys_path)


def disk_numbered(number: str, sys_path: Path = SYS) -> Disk | None:
    """Return the block device `major:minor`; None if sysfs has none."""
    folder = sys_path / "dev/block" / number
    return disk_in(folder) if number and folder.exists() else None


def mounted_disk(mount: Mount, sys_path: Path = SYS) -> Disk | None:
    """Return the block device of a mount, if it has one; btrfs shows a number of its own."""
    return (
        disk_at(mount.source, sys_path) if mount.fs_type == "btrfs" else disk_numbered(mount.device, sys_path)
    )


def disk_named(kernel_name: str, sys_path: Path = SYS) -> Disk | None:
    folder = sys_path / "class/block" / kernel_name
    return disk_in(folder) if kernel_name and folder.exists() else None


def all_disks(sys_path: Path = SYS) -> list[Disk]:
    return [disk_in(sys_path / "class/block" / name) for name in sorted(names_in(sys_path / "class/block"))]


def multipath_devices(sys_path: Path = SYS) -> list[Disk]:
    folders = sorted(sys_path.glob("block/dm-*"))
    return [
        disk_in(folder) for folder in folders if text_of(folder / "dm/uuid").startswith(_MULTIPATH_PREFIX)
    ]


def active_volumes(group: str, sys_path: Path = SYS) -> list[Disk]:
    """Return the devices of a volume group on this node, with their hidden parts."""
    return [disk_in(folder) for folder in sorted(sys_path.glob("block/dm-*")) if group_of(folder) == group]


def group_of(folder: Path) -> str:
    """Return `Disk.group` of the device with this folder in sysfs, without a walk through its layers."""
    if not text_of(folder / "dm/uuid").startswith(_VOLUME_PREFIX):
        return ""
    return volume_name(text_of(folder / "dm/name")).partition("/")[0]


def disk_in(folder: Path) -> Disk:
    folder = folder.resolve()
    if (folder / "partition").exists():
        return Disk(folder, DiskKind.PARTITION, (disk_in(folder.parent),))
    below = tuple(disk_in(folder / "slaves" / name) for name in sorted(names_in(folder / "slaves")))
    mapper_uuid = text_of(folder / "dm/uuid")
    return Disk(folder, _kind_of(folder, mapper_uuid), below, text_of(folder / "dm/name"), mapper_uuid)


def _kind_of(folder: Path, mapper_uuid: str) -> DiskKind:
    if mapper_uuid.startswith(_MULTIPATH_PREFIX):
        return DiskKind.MULTIPATH
    if mapper_uuid.startswith(_VOLUME_PREFIX):
        return DiskKind.VOLUME
    if _MAPPED_PARTITION.fullmatch(mapper_uuid):
        return DiskKind.PARTITION
    if (folder / "dm").exists():
        return DiskKind.MAPPING
    if (folder / "md").exists():
        return DiskKind.ARRAY
    return DiskKind.REPLICA if folder.name.startswith("drbd") else DiskKind.PLAIN


def through_multipath(disk: Disk) -> Disk:
    """Return the device by which to use a path, or a partition of a path; any other device as it is."""
    whole = disk.below[0] if disk.kind is DiskKind.PARTITION and disk.below else disk
    for holder in whole.above():
        if holder.kind is not DiskKind.MULTIPATH:
            continue
        if whole is disk:
            return holder
        for partition in holder.above():
            if partition.kind is DiskKind.PARTITION and partition.partition_number == disk.partition_number:
                return partition
    return disk


def activated_layer(disk: Disk) -> Disk | None:
    """Return the topmost volume or array of a shared device. Only one node at a time may have it active.

    Each node has a disk of its own below DRBD, so the search ends there.
    """
    if disk.kind in (DiskKind.VOLUME, DiskKind.ARRAY):
        return disk
    if disk.kind is DiskKind.REPLICA:
        return None
    return next(filter(None, map(activated_layer, disk.below)), None)

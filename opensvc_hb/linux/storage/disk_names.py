"""Finds the disks of this node that carry a given name, such as UUID=... or LABEL=...

A snapshot or clone has all names of its original. Udev's link leads to only one of them, but udev records
every device that claimed the link. If udev knows the name, no disk is read: one of them may hang.
"""

import contextlib
import os
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.kernel_files import names_in, text_of, write_to
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.storage.disks import (
    Disk,
    all_disks,
    disk_at,
    disk_numbered,
    multipath_devices,
    no_path_text,
    through_multipath,
)

FIND_TIMEOUT_S = 10.0
DEV_DISK = Path("/dev/disk")
UDEV_CLAIMS = Path("/run/udev/links")
UDEV_DATA = Path("/run/udev/data")
_TAG_DIRS = {"UUID": "by-uuid", "LABEL": "by-label", "PARTUUID": "by-partuuid", "PARTLABEL": "by-partlabel"}


class DiskName(NamedTuple):
    """A name on a disk: UUID, LABEL, PARTUUID or PARTLABEL, and its value."""

    kind: str
    value: str

    def __str__(self) -> str:
        return f"{self.kind}={self.value}"

    @property
    def link(self) -> str:
        """The path of udev's link, with all but letters, digits and `#+-.:=@_` escaped."""
        escaped_name = re.sub(r"[^\w#+\-.:=@]", lambda match: _escape_char(match[0]), self.value)
        return str(DEV_DISK / _TAG_DIRS[self.kind] / escaped_name)


def disk_name(device_spec: str) -> DiskName | None:
    """Parse a tag such as UUID=... or a link below /dev/disk; None for any other device path."""
    tag_name, separator, tag_value = device_spec.partition("=")
    if separator and tag_name in _TAG_DIRS:
        return DiskName(tag_name, tag_value.strip("\"'"))
    folder, _, link_name = device_spec.rpartition("/")
    tag_names = [tag_name for tag_name, name in _TAG_DIRS.items() if folder == str(DEV_DISK / name)]
    tag_value = re.sub(r"(?:\\x[0-9a-f]{2})+", lambda match: _unescape(match[0]), link_name)
    return DiskName(tag_names[0], tag_value) if tag_names else None


def device_link(device_spec: str) -> str:
    """Return udev's link for a tag such as UUID=..., and any other path as it is. No disk is read."""
    name = disk_name(device_spec)
    return device_spec if name is None else name.link


def disks_with(run: Callable[..., CommandResult], name: DiskName, sys_path: Path) -> tuple[str, ...]:
    """Return one path for each disk with this name; if udev knows none, blkid scans all disks.

    udev knows nothing of a file system that another node has made. The scan raises if a disk hangs.
    """
    claiming = [disk_numbered(number, sys_path) for number in _claiming_devices(name)]
    disks = [disk for disk in claiming if disk is not None]
    if disks:
        return tuple(disk.path for disk in _meant_disks(disks))
    argv = ["blkid", "-c", "/dev/null", "-o", "device", "-t", str(name), *_disks_to_scan(sys_path)]
    return distinct_disks(run(argv, FIND_TIMEOUT_S).stdout.splitlines(), sys_path)


def _disks_to_scan(sys_path: Path) -> list[str]:
    """Return nothing, for all disks; but no scan may read a device without a path, for it would never end.

    Raises ActionError if such a device has an open file system whose names udev does not know.
    """
    if all(disk.usable_paths() for disk in multipath_devices(sys_path)):
        return []
    paths = [os.devnull]  # without any path, blkid would read all disks
    for disk in all_disks(sys_path):
        pathless_maps = through_multipath(disk).pathless_maps()
        if not pathless_maps:
            paths.append(disk.path)
        elif disk.has_open_file_system(sys_path) and "ID_FS_UUID=" not in text_of(
            UDEV_DATA / f"b{disk.number}"
        ):
            raise ActionError(f"the names of {disk.path} cannot be read: {no_path_text(pathless_maps)}")
    return paths


def distinct_disks(paths: Iterable[str], sys_path: Path) -> tuple[str, ...]:
    """Return one path for each disk that may be meant, of devices that show the same content."""
    by_path = {path: disk_at(path, sys_path) for path in paths}
    own_paths = {disk: path for path, disk in by_path.items() if disk is not None}
    meant = [own_paths.get(disk, disk.path) for disk in _meant_disks(own_paths)]
    return tuple(sorted([*meant, *(path for path, disk in by_path.items() if disk is None)]))


def _meant_disks(disks: Iterable[Disk]) -> list[Disk]:
    """Leave out the paths of a multipath device, the parts of other devices, and a volume's snapshots."""
    usable = [disk for disk in map(through_multipath, disks) if not names_in(disk.folder / "holders")]
    originals = [disk for disk in usable if not disk.is_snapshot]
    by_id: dict[str, Disk] = {}
    # A path that multipathd has not taken yet has the ID of its device, which has a name of the mapper.
    for disk in sorted(originals or usable, key=lambda disk: (not disk.mapper_name, disk.path)):
        by_id.setdefault(disk.lasting_id or disk.name, disk)
    return sorted(by_id.values(), key=lambda disk: disk.path)


def announce_to_udev(disk: Disk) -> None:
    """Have udev read a disk's names again, so that later searches need no scan."""
    if names_in(UDEV_CLAIMS):
        with contextlib.suppress(OSError):  # each search then scans, as it did before
            write_to(disk.folder / "uevent", b"change")


def _claiming_devices(name: DiskName) -> set[str]:
    """Return the numbers of the devices with this udev link; systemd 253 renamed its folder."""
    db_name = str(Path(*Path(name.link).parts[2:])).replace("\\", r"\x5c").replace("/", r"\x2f")
    devices: list[str] = []
    for folder in (db_name, rf"\x2f{db_name}"):
        devices += names_in(UDEV_CLAIMS / folder)
    return {dev_id[1:] for dev_id in devices if dev_id[0] == "b"}


def _escape_char(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))


def _unescape(text: str) -> str:
    return bytes.fromhex(text.replace("\\x", "")).decode(errors="replace")

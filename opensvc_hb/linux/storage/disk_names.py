"""Which disks of this node carry a given name, such as UUID=... or LABEL=...?

A snapshot or clone has all names of its original. Udev's link leads to only one of them, but udev records
every device that claimed the link. No disk is read for this: a hung disk would delay a takeover.
"""

from __future__ import annotations

import os
import re
import stat
from pathlib import Path
from typing import Callable, NamedTuple, Optional

from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.process.bounded_io import CommandResult

FIND_TIMEOUT_S = 10.0
DEV_DISK = Path("/dev/disk")
UDEV_CLAIMS = Path("/run/udev/links")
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


def disk_name(device_spec: str) -> Optional[DiskName]:
    """Parse a tag such as UUID=... or a link below /dev/disk; None for any other device path."""
    tag_name, separator, tag_value = device_spec.partition("=")
    if separator and tag_name in _TAG_DIRS:
        return DiskName(tag_name, tag_value.strip("\"'"))
    folder, _, link_name = device_spec.rpartition("/")
    tag_names = [tag_name for tag_name, name in _TAG_DIRS.items() if folder == str(DEV_DISK / name)]
    tag_value = re.sub(r"(?:\\x[0-9a-f]{2})+", lambda match: _unescape(match[0]), link_name)
    return DiskName(tag_names[0], tag_value) if tag_names else None


def disks_with(
    run: Callable[..., CommandResult], name: DiskName, sys_path: Path, trusts_udev: bool = False
) -> tuple[str, ...]:
    """Return one path for each disk with this name; if udev knows none, blkid scans all disks.

    With `trusts_udev`, only a node without udev is scanned: any disk that hangs would block the scan.
    """
    dev_paths = {major_minor: _dev_path(major_minor, sys_path) for major_minor in _claiming_devices(name)}
    dev_paths = {major_minor: path for major_minor, path in dev_paths.items() if path}
    if not dev_paths and not (trusts_udev and names_in(UDEV_CLAIMS)):
        argv = ["blkid", "-c", "/dev/null", "-o", "device", "-t", str(name)]
        devices = run(argv, FIND_TIMEOUT_S).stdout.splitlines()
        dev_paths = {device_number(path) or path: path for path in devices}
    path_by_wwid: dict[str, str] = {}
    for major_minor, path in sorted(dev_paths.items(), key=lambda pair: pair[1]):
        sysfs_dir = sys_path / "dev/block" / major_minor
        if not any((sysfs_dir / "holders").glob("*")):
            path_by_wwid.setdefault(_wwid(sysfs_dir) or major_minor, path)
    return tuple(path_by_wwid.values())


def _claiming_devices(name: DiskName) -> set[str]:
    """Return the numbers of the devices with this udev link; systemd 253 renamed its folder."""
    db_name = str(Path(*Path(name.link).parts[2:])).replace("\\", r"\x5c").replace("/", r"\x2f")
    devices: list[str] = []
    for folder in (db_name, rf"\x2f{db_name}"):
        devices += names_in(UDEV_CLAIMS / folder)
    return {dev_id[1:] for dev_id in devices if dev_id[0] == "b"}


def _dev_path(major_minor: str, sys_path: Path) -> str:
    """Return the usual path in /dev of the block device `major:minor`; "" if it is gone."""
    sysfs_dir = sys_path / "dev/block" / major_minor
    dm_name = text_of(sysfs_dir / "dm/name")
    if dm_name:
        return f"/dev/mapper/{dm_name}"
    return f"/dev/{sysfs_dir.resolve().name.replace('!', '/')}" if sysfs_dir.exists() else ""


def device_number(path: Optional[str]) -> Optional[str]:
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


def _wwid(sysfs_dir: Path) -> str:
    sysfs_dir = sysfs_dir.resolve()
    partition_number = text_of(sysfs_dir / "partition")
    disk_dir = sysfs_dir.parent if partition_number else sysfs_dir
    disk_wwid = text_of(disk_dir / "device/wwid") or text_of(disk_dir / "wwid")
    return f"{disk_wwid} {partition_number}" if disk_wwid else ""


def _escape_char(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))


def _unescape(text: str) -> str:
    return bytes.fromhex(text.replace("\\x", "")).decode(errors="replace")

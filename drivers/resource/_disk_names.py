"""Which disks of this node carry a given name, such as UUID=... or LABEL=...?

A snapshot or clone has all names of its original. Udev's link leads to only one of them, but udev records
every device that claimed the link. No disk is read for this: a hung disk would delay a takeover.
"""

from __future__ import annotations

import os
import re
import stat
from pathlib import Path
from typing import NamedTuple, Optional

from opensvc_hb.agent.resource import ResourceContext
from opensvc_hb.linux.kernel_files import names_in, text_of

FIND_TIMEOUT_S = 10.0
LINKS = Path("/dev/disk")
UDEV_CLAIMS = Path("/run/udev/links")
_FOLDERS = {"UUID": "by-uuid", "LABEL": "by-label", "PARTUUID": "by-partuuid", "PARTLABEL": "by-partlabel"}


class DiskName(NamedTuple):
    """A name on a disk: UUID, LABEL, PARTUUID or PARTLABEL, and its value."""

    kind: str
    value: str

    def __str__(self) -> str:
        return f"{self.kind}={self.value}"

    @property
    def link(self) -> str:
        """The path of udev's link, with all but letters, digits and `#+-.:=@_` escaped."""
        escaped = re.sub(r"[^\w#+\-.:=@]", lambda match: _escaped(match[0]), self.value)
        return str(LINKS / _FOLDERS[self.kind] / escaped)


def disk_name(dev: str) -> Optional[DiskName]:
    """Parse a tag such as UUID=... or a link below /dev/disk; None for any other device path."""
    kind, separator, value = dev.partition("=")
    if separator and kind in _FOLDERS:
        return DiskName(kind, value.strip("\"'"))
    folder, _, last = dev.rpartition("/")
    kinds = [kind for kind, name in _FOLDERS.items() if folder == str(LINKS / name)]
    value = re.sub(r"(?:\\x[0-9a-f]{2})+", lambda match: _decoded(match[0]), last)
    return DiskName(kinds[0], value) if kinds else None


def disks_with(context: ResourceContext, name: DiskName, sys_path: Path) -> tuple[str, ...]:
    """Return one path for each disk with this name; if udev knows none, blkid scans all disks."""
    paths = {number: _device_of(number, sys_path) for number in _claimants(name)}
    paths = {number: path for number, path in paths.items() if path}
    if not paths:
        argv = ["blkid", "-c", "/dev/null", "-o", "device", "-t", str(name)]
        devices = context.run(argv, FIND_TIMEOUT_S).stdout.splitlines()
        paths = {device_number(path) or path: path for path in devices}
    by_wwid: dict[str, str] = {}
    for number, path in sorted(paths.items(), key=lambda each: each[1]):
        block = sys_path / "dev/block" / number
        if not any((block / "holders").glob("*")):
            by_wwid.setdefault(_wwid(block) or number, path)
    return tuple(by_wwid.values())


def _claimants(name: DiskName) -> set[str]:
    """Return the numbers of the devices with this udev link; systemd 253 renamed its folder."""
    escaped = str(Path(*Path(name.link).parts[2:])).replace("\\", r"\x5c").replace("/", r"\x2f")
    claims = [each for folder in (escaped, rf"\x2f{escaped}") for each in names_in(UDEV_CLAIMS / folder)]
    return {each[1:] for each in claims if each[0] == "b"}


def _device_of(number: str, sys_path: Path) -> str:
    """Return the usual path in /dev of the block device `major:minor`; "" if it is gone."""
    folder = sys_path / "dev/block" / number
    volume = text_of(folder / "dm/name")
    if volume:
        return f"/dev/mapper/{volume}"
    return f"/dev/{folder.resolve().name.replace('!', '/')}" if folder.exists() else ""


def device_number(path: Optional[str]) -> Optional[str]:
    """Return `major:minor` of a block device; "" for any other file, None if the path is missing."""
    try:
        info = os.stat(path or "")  # noqa: PTH116 - its mode and numbers are wanted
    except OSError:
        return None
    return f"{os.major(info.st_rdev)}:{os.minor(info.st_rdev)}" if stat.S_ISBLK(info.st_mode) else ""


def _wwid(folder: Path) -> str:
    folder = folder.resolve()
    partition = text_of(folder / "partition")
    disk = folder.parent if partition else folder
    identity = text_of(disk / "device/wwid") or text_of(disk / "wwid")
    return f"{identity} {partition}" if identity else ""


def _escaped(character: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogateescape"))


def _decoded(text: str) -> str:
    return bytes.fromhex(text.replace("\\x", "")).decode(errors="replace")

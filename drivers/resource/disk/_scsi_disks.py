"""Which SCSI disks are below a block device, on which paths, and is anything above them in use?

Answers from sysfs alone, but for `is_claimed`. A volume, a partition or an encrypted device leads down to
its disks; a multipath device is one disk with several paths.
"""

from __future__ import annotations

import errno
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Iterable, Iterator

from opensvc_hb.linux.kernel_files import names_in, text_of

MULTIPATH_PREFIX = "mpath-"  # the prefix of a multipath device's uuid


@dataclass(frozen=True)
class ScsiDisk:
    """A disk that takes reservations."""

    device: str  # its device node, such as /dev/sda or /dev/mapper/mpatha
    name: str  # its kernel name: sda, dm-3
    paths: tuple[str, ...]  # the device nodes of its paths; for a plain disk only its own
    is_multipath: bool = False


@dataclass(frozen=True)
class FoundDisks:
    """What is below some devices: disks by device, and what takes no reservation (`vda (virtio)`)."""

    disks: tuple[ScsiDisk, ...]
    unsupported: tuple[str, ...]


def disks_below(devices: Iterable[str], sys_path: Path) -> FoundDisks:
    disks: set[ScsiDisk] = set()
    unsupported: set[str] = set()
    pending = [os.path.basename(os.path.realpath(device)) for device in devices]  # noqa: PTH119 - a name
    for name, folder in _visit_devices(pending, sys_path):
        uuid = text_of(folder / "dm/uuid")
        if (folder / "partition").exists():
            pending.append(folder.parent.name)
        elif uuid.startswith(MULTIPATH_PREFIX):
            paths = tuple(f"/dev/{slave}" for slave in sorted(names_in(folder / "slaves")))
            disks.add(ScsiDisk(f"/dev/mapper/{text_of(folder / 'dm/name')}", name, paths, is_multipath=True))
        elif names_in(folder / "slaves"):
            pending.extend(names_in(folder / "slaves"))
        elif (bus := _bus(folder)) == "scsi":
            disks.add(ScsiDisk(f"/dev/{name}", name, (f"/dev/{name}",)))
        else:
            unsupported.add(f"/dev/{name} ({bus})" if bus else f"/dev/{name}")
    return FoundDisks(tuple(sorted(disks, key=lambda disk: disk.device)), tuple(sorted(unsupported)))


def claimed_above(disk: ScsiDisk, sys_path: Path, is_claimed: Callable[[str], bool]) -> tuple[str, ...]:
    """Return the topmost devices above a disk that are in use, by a mount or an exclusive open."""
    pending = [disk.name]
    claimed: list[str] = []
    for name, folder in _visit_devices(pending, sys_path):
        above = [*names_in(folder / "holders"), *_partitions(folder)]
        pending.extend(above)
        if not above and is_claimed(f"/dev/{name}"):
            claimed.append(text_of(folder / "dm/name") or name)
    return tuple(sorted(claimed))


def is_claimed(device: str) -> bool:
    """Tell whether a block device is in exclusive use, as by a mount; no I/O is done."""
    try:
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK))
    except OSError as error:
        return error.errno == errno.EBUSY
    return False


def _visit_devices(pending: list[str], sys_path: Path) -> Iterator[tuple[str, Path]]:
    """Yield the name and the sysfs folder of each waiting device that exists; the caller may add more."""
    seen: set[str] = set()
    while pending:
        name = pending.pop()
        link = sys_path / "class/block" / name
        if name and name not in seen and link.exists():
            seen.add(name)
            yield name, link.resolve()


def _bus(folder: Path) -> str:
    """Return the kind of hardware, such as `scsi`, `virtio`, `nvme`; "" for none (a loop device)."""
    subsystem = folder / "device/subsystem"
    return subsystem.resolve().name if subsystem.exists() else ""


def _partitions(folder: Path) -> list[str]:
    return sorted(path.parent.name for path in folder.glob("*/partition"))

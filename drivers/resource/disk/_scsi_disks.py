"""Which SCSI disks are below a block device, on which paths, and is anything above them in use?

Answers from sysfs alone. A volume, a partition or an encrypted device leads down to
its disks; a multipath device is one disk with several paths.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Iterable, Iterator

from opensvc_hb.linux.kernel_files import names_in, text_of

MULTIPATH_PREFIX = "mpath-"  # the prefix of a multipath device's uuid


@dataclass(frozen=True)
class ScsiDisk:
    """A disk that takes reservations."""

    device: str  # the disk's device node, such as /dev/sda or /dev/mapper/mpatha
    name: str  # the disk's kernel name: sda, dm-3
    paths: tuple[str, ...]  # the device nodes of its paths; for a plain disk only its own
    is_multipath: bool = False


@dataclass(frozen=True)
class FoundDisks:
    """What is below some devices: disks by device, and what takes no reservation (`vda (virtio)`)."""

    disks: tuple[ScsiDisk, ...]
    unsupported: tuple[str, ...]


def disks_below(devices: Iterable[str], sys_path: Path) -> FoundDisks:
    disks: set[ScsiDisk] = set()
    non_scsi: set[str] = set()
    pending_names = [os.path.basename(os.path.realpath(device)) for device in devices]  # noqa: PTH119
    for name, sys_dir in _visit_devices(pending_names, sys_path):
        uuid = text_of(sys_dir / "dm/uuid")
        if (sys_dir / "partition").exists():
            pending_names.append(sys_dir.parent.name)
        elif uuid.startswith(MULTIPATH_PREFIX):
            paths = tuple(f"/dev/{slave}" for slave in sorted(names_in(sys_dir / "slaves")))
            disks.add(ScsiDisk(f"/dev/mapper/{text_of(sys_dir / 'dm/name')}", name, paths, is_multipath=True))
        elif names_in(sys_dir / "slaves"):
            pending_names.extend(names_in(sys_dir / "slaves"))
        elif _bus_of(sys_dir) == "scsi":
            disks.add(ScsiDisk(f"/dev/{name}", name, (f"/dev/{name}",)))
        else:
            bus = _bus_of(sys_dir)
            non_scsi.add(f"/dev/{name} ({bus})" if bus else f"/dev/{name}")
    return FoundDisks(tuple(sorted(disks, key=lambda disk: disk.device)), tuple(sorted(non_scsi)))


def claimed_above(disk: ScsiDisk, sys_path: Path, is_claimed: Callable[[str], bool]) -> tuple[str, ...]:
    """Return the topmost devices above a disk that are in use, by a mount or an exclusive open."""
    pending_names = [disk.name]
    claimed_devices: list[str] = []
    for name, sys_dir in _visit_devices(pending_names, sys_path):
        upper_devices = [*names_in(sys_dir / "holders"), *_partitions_of(sys_dir)]
        pending_names.extend(upper_devices)
        if not upper_devices and is_claimed(f"/dev/{name}"):
            claimed_devices.append(text_of(sys_dir / "dm/name") or name)
    return tuple(sorted(claimed_devices))


def _visit_devices(pending_names: list[str], sys_path: Path) -> Iterator[tuple[str, Path]]:
    """Yield the name and the sysfs folder of each waiting device that exists; the caller may add more."""
    seen_names: set[str] = set()
    while pending_names:
        name = pending_names.pop()
        sysfs_link = sys_path / "class/block" / name
        if name and name not in seen_names and sysfs_link.exists():
            seen_names.add(name)
            yield name, sysfs_link.resolve()


def _bus_of(sys_dir: Path) -> str:
    """Return the kind of hardware, such as `scsi`, `virtio`, `nvme`; "" for none (a loop device)."""
    subsystem = sys_dir / "device/subsystem"
    return subsystem.resolve().name if subsystem.exists() else ""


def _partitions_of(sys_dir: Path) -> list[str]:
    return sorted(path.parent.name for path in sys_dir.glob("*/partition"))

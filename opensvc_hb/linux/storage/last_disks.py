"""Records the disk on which a service's file system last ran, and detects a device that is another disk.

Each node keeps what the running node has described, so the answer outlasts that node and a boot. A wrong
refusal is an outage, so a device is refused only by facts: without a record, every device passes.
"""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.storage.disks import Disk, DiskKind, all_disks, through_multipath
from opensvc_hb.node.ownership import UsedDisk
from opensvc_hb.node.state_file import StateFile

_FOLDER = "hb/last-disks"
_BOOT_ID = "/proc/sys/kernel/random/boot_id"


class LastDisk(NamedTuple):
    """The record of one resource."""

    disk: UsedDisk
    own_dev: str  # this node's `dev` at that time; another `dev` names another disk on purpose
    own_uuid: str = ""  # a file system of this node's own, on which a release without records ran the service


class OtherDisk(NamedTuple):
    """The proof that a device is not the last disk."""

    fs_uuid: str  # the UUID of the device's file system
    right_path: str  # the path that the last disk has on this node; "" if it is not found


def last_disk_file(var: str, svcname: str, rid: str) -> StateFile[LastDisk]:
    return StateFile(Path(var, _FOLDER, svcname, rid), LastDisk, durable=True)


def write_last_disk(file: StateFile[LastDisk], last: LastDisk) -> None:
    """Replace a record. If that fails, the old one goes, because it might refuse the right disk."""
    try:
        file.write(last)
    except OSError:
        file.try_remove()


def forget_last_disks(var: str, svcname: str) -> None:
    shutil.rmtree(Path(var, _FOLDER, svcname), ignore_errors=True)


def attachment_of(disk: Disk) -> str:
    """Return what identifies a device without a lasting ID until it is detached; "" before Linux 5.15."""
    whole = disk.below[0] if disk.kind is DiskKind.PARTITION and disk.below else disk
    sequence_number = text_of(whole.folder / "diskseq")
    return f"{text_of(_BOOT_ID)} {sequence_number} {disk.number}" if sequence_number else ""


def other_disk(
    last: UsedDisk, disk: Disk, read_uuid: Callable[[], str], sys_path: Path, may_span_disks: bool = False
) -> OtherDisk | None:
    """Return the proof that a device is not the last disk; None if it is that one, or may be.

    The same disk with a new file system passes: somebody has restored it. So does the same file system under
    another ID, as on an array's replica, unless the last disk is here too.
    """
    if disk.lasting_id:
        is_same_device = disk.lasting_id == last.lasting_id
    else:
        is_same_device = bool(last.attachment) and attachment_of(disk) == last.attachment
    if is_same_device:
        return None
    right_path = _path_of(last.lasting_id, disk, sys_path) if last.lasting_id else ""
    fs_uuid = read_uuid()
    has_other_content = bool(fs_uuid and last.fs_uuid) and fs_uuid != last.fs_uuid
    is_copy = bool(right_path and disk.lasting_id) and not may_span_disks
    return OtherDisk(fs_uuid, right_path) if has_other_content or is_copy else None


def _path_of(lasting_id: str, other_than: Disk, sys_path: Path) -> str:
    own_layers = set(through_multipath(other_than).layers())
    found = [through_multipath(disk) for disk in all_disks(sys_path) if disk.lasting_id == lasting_id]
    return "" if not found or own_layers.intersection(found) else found[0].path

"""Tells whether a folder's file system can be written now, without writing there.

Runs in: any thread; a file system that hangs holds it up.
"""

import errno
import os
from collections.abc import Callable, Iterable
from pathlib import Path

from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.storage.mounts import Mount, parse_mountinfo

FREE_BYTES_MIN = 1 << 20  # with less free space, a program that writes at its start may fail
# Below `Root.var`: empty directories that a start renames, if that file system takes no new mount point.
MOUNT_POINT_RESERVES = "hb/mount-points"


def write_problem(folders: Iterable[Path], look_at: Callable[[Path], os.statvfs_result] = os.statvfs) -> str:
    """Return a message on the first folder that cannot be written; "" if all can."""
    checked_devices: set[int] = set()  # each device is checked once; most folders share one
    for folder in folders:
        try:
            existing_dir = next((path for path in (folder, *folder.parents) if path.exists()), folder)
            fs_stat = look_at(existing_dir)
            device = existing_dir.stat().st_dev
            refuses_writes = device not in checked_devices and _refuses_writes(existing_dir, device)
            checked_devices.add(device)
        except OSError as error:
            return f"{folder}: {error.strerror}"
        if fs_stat.f_flag & os.ST_RDONLY or refuses_writes:
            return f"{folder} is read-only: fix its file system, and mount it again; look: dmesg | tail -20"
        if fs_stat.f_bavail * fs_stat.f_frsize < FREE_BYTES_MIN:  # excludes blocks reserved for root
            return f"{folder} is full; look: df -h {folder}"
        if fs_stat.f_files and not fs_stat.f_ffree:
            return f"{folder} has no inode left; look: df -i {folder}"
    return ""


def _refuses_writes(folder: Path, device: int) -> bool:
    major_minor = f" {os.major(device)}:{os.minor(device)} "
    mountinfo = Path("/proc/self/mountinfo").read_text(errors="replace")
    lines = [line for line in mountinfo.splitlines() if major_minor in line]
    found = parse_mountinfo("\n".join(lines))
    return any(is_given_up(mount._replace(mount_point=str(folder))) for mount in found)


def is_given_up(mount: Mount, sys_path: Path = Path("/sys")) -> bool:
    """Tell whether the kernel refuses writes to a mount after an error, even if the mount table says `rw`."""
    if mount.is_failed or "ro" in mount.options or mount.fs_type not in ("ext2", "ext3", "ext4", "xfs"):
        return mount.is_failed
    sysfs_dir = sys_path / "dev/block" / mount.device
    try:
        # In Linux 6.1 only a write attempt reveals an aborted ext4 journal. A write blocks on a frozen file
        # system, so we try one only if the error count is not 0, or the disk is lost or read-only.
        error_count = text_of(sys_path / "fs/ext4" / sysfs_dir.resolve().name / "errors_count")
        may_have_failed = mount.fs_type != "xfs" and (error_count, text_of(sysfs_dir / "ro")) != ("0", "0")
        (os.removexattr if may_have_failed else os.getxattr)(mount.mount_point, "user.opensvc_hb.never_set")
    except OSError as error:
        return error.errno in (errno.EIO, errno.EROFS)
    return False

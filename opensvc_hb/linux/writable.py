"""Can a folder's file system be written now? Asked without writing there.

Runs in: any thread; a file system that hangs holds it up.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Callable, Iterable, Set

from opensvc_hb.linux.mounts import parse_mountinfo

ROOM_BYTES = 1 << 20  # with less than this a program that writes when it starts may fail


def complaint(folders: Iterable[Path], look_at: Callable[[Path], os.statvfs_result] = os.statvfs) -> str:
    """Return a message on the first folder that cannot be written; "" if all can."""
    whole: Set[int] = set()  # devices that take writes: folders mostly lie on the same one
    for folder in folders:
        try:
            place = next((each for each in (folder, *folder.parents) if each.exists()), folder)
            facts, device = look_at(place), place.stat().st_dev
            is_given_up = device not in whole and _is_given_up(device)
            whole.add(device)
        except OSError as error:
            return f"{folder}: {error.strerror}"
        if facts.f_flag & os.ST_RDONLY or is_given_up:
            return f"{folder} is read-only: fix its file system, and mount it again; look: dmesg | tail -20"
        if facts.f_bavail * facts.f_frsize < ROOM_BYTES:  # what is root's alone helps no database
            return f"{folder} is full; look: df -h {folder}"
        if facts.f_files and not facts.f_ffree:
            return f"{folder} has no inode left; look: df -i {folder}"
    return ""


def _is_given_up(device: int) -> bool:
    """Tell whether the kernel refuses writes to a device's file system after an error."""
    place = f" {os.major(device)}:{os.minor(device)} "
    table = Path("/proc/self/mountinfo").read_text(errors="replace")
    lines = [line for line in table.splitlines() if place in line]
    return any(mount.is_given_up for mount in parse_mountinfo("\n".join(lines)))

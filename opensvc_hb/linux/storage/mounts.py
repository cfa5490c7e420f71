"""The kernel's mount table: what is mounted where, without touching any file system.

Told by /proc/self/mountinfo: a stat of a mount point hangs when its storage does, the table never.
"""

import contextlib
import functools
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.readings import shared

LINKS_MAX = 40  # as many symbolic links as the kernel follows in one path
# Mount options by which the kernel shows that a file system refuses writes after an error.
FAILED_OPTIONS = frozenset({"shutdown", "emergency_ro"})
# File system types that are never writable, whatever their mount options.
READ_ONLY_TYPES = frozenset({"cramfs", "erofs", "iso9660", "romfs", "squashfs", "udf"})


class Mount(NamedTuple):
    """One line of the mount table."""

    mount_id: int  # the kernel's id of this mount, as in /proc/PID/fdinfo
    parent_id: int
    device: str  # `major:minor` of the file system
    root: str  # the path inside the file system that is mounted; not `/` for a bind mount
    mount_point: str
    options: frozenset[str]  # the mount's options together with the file system's
    fs_type: str
    source: str
    # True if the kernel refuses writes after an error, although the mount itself is still listed as `rw`
    is_failed: bool = False


@functools.lru_cache(maxsize=1)
def parse_mountinfo(mountinfo_text: str) -> tuple[Mount, ...]:
    """Parse mountinfo, oldest mount first; cached, because a service may have thousands of resources."""
    mounts = []
    for line in mountinfo_text.splitlines():
        mount_part, _, fs_part = line.partition(" - ")
        fields = mount_part.split(" ")
        fs_fields = fs_part.split(" ")
        if len(fields) < 6 or len(fs_fields) < 2 or not (fields[0].isdecimal() and fields[1].isdecimal()):
            continue
        options, refuses_writes = _parse_options(fields[5], fs_fields[2] if len(fs_fields) > 2 else "")
        mount = Mount(
            mount_id=int(fields[0]),
            parent_id=int(fields[1]),
            device=fields[2],
            root=unescaped(fields[3]),
            mount_point=unescaped(fields[4]),
            options=options,
            fs_type=fs_fields[0],
            source=unescaped(fs_fields[1]),
            is_failed=refuses_writes and fs_fields[0] not in READ_ONLY_TYPES,
        )
        mounts.append(mount)
    return tuple(mounts)


@functools.lru_cache(maxsize=256)  # a node's mounts have few distinct options
def _parse_options(mount_options: str, fs_options: str) -> tuple[frozenset[str], bool]:
    of_mount = frozenset(mount_options.split(","))
    of_file_system = frozenset(fs_options.split(","))
    has_failed = "ro" in of_file_system - of_mount or not FAILED_OPTIONS.isdisjoint(of_file_system)
    return of_mount | of_file_system, has_failed


@shared
def read_mounts(proc_path: Path = Path("/proc")) -> tuple[Mount, ...]:
    """Return the mounts that this process sees now, the oldest first."""
    return parse_mountinfo((proc_path / "self/mountinfo").read_text(errors="surrogateescape"))


def mounts_at(mounts: Sequence[Mount], path: str) -> tuple[Mount, ...]:
    """Return the mounts on a path, the visible one last; if there are none, resolve links and retry."""
    mounts_on_path = tuple(mount for mount in mounts if mount.mount_point == path)
    if mounts_on_path:
        return mounts_on_path
    resolved_path = real_path(path, frozenset(mount.mount_point for mount in mounts))
    return tuple(mount for mount in mounts if mount.mount_point == resolved_path)


def real_path(path: str, mount_points: frozenset[str], on_root_only: bool = False) -> str:
    """Resolve the symbolic links of an absolute path, whether it exists or not.

    Mount points are never accessed, since their storage may hang; with `on_root_only`, nor are paths below
    them.
    """
    resolved_path = "/"
    pending_names = path.split("/")[::-1]
    link_count = 0
    while pending_names:
        name = pending_names.pop()
        if name in ("", "."):
            continue
        if name == "..":
            resolved_path = os.path.dirname(resolved_path)  # noqa: PTH120 - text, never looked at
            continue
        next_path = f"{resolved_path.rstrip('/')}/{name}"
        if next_path in mount_points and on_root_only:
            return "/".join([next_path, *pending_names[::-1]]).rstrip("/")
        link_target = None
        if next_path not in mount_points and link_count < LINKS_MAX:
            with contextlib.suppress(OSError):  # not a link, or missing
                link_target = os.readlink(next_path)  # noqa: PTH115 - text
        if link_target is None:
            resolved_path = next_path
            continue
        link_count += 1
        resolved_path = "/" if link_target.startswith("/") else resolved_path
        pending_names.extend(link_target.split("/")[::-1])
    return resolved_path


def unmount_order(mounts: Sequence[Mount], root_mounts: Sequence[Mount]) -> tuple[Mount, ...]:
    """Return `root_mounts` and everything mounted on top of them, in the order of unmounting."""
    children_by_id: dict[int, list[Mount]] = {}
    for mount in mounts:
        if mount.parent_id != mount.mount_id:
            children_by_id.setdefault(mount.parent_id, []).append(mount)
    umounts: dict[int, Mount] = {}
    pending_mounts = list(reversed(root_mounts))
    while pending_mounts:
        mount = pending_mounts[-1]
        nested = [child for child in children_by_id.get(mount.mount_id, ()) if child.mount_id not in umounts]
        if nested:
            # a mount that covers the whole parent hides the others, so it is unmounted first
            pending_mounts.extend(sorted(nested, key=lambda child: -len(child.mount_point)))
        else:
            umounts[mount.mount_id] = pending_mounts.pop()
    return tuple(umounts.values())


def hidden_by(mounts: Sequence[Mount], mount: Mount) -> Mount | None:
    """Return the mount that hides `mount` by covering one of its parent directories, or None."""
    mount_by_id = {other_mount.mount_id: other_mount for other_mount in mounts}
    ancestor_ids = set()
    ancestor: Mount | None = mount
    while ancestor is not None and ancestor.mount_id not in ancestor_ids:
        ancestor_ids.add(ancestor.mount_id)
        ancestor = mount_by_id.get(ancestor.parent_id)
    for other_mount in mounts:
        is_nested = mount.mount_point.startswith(other_mount.mount_point.rstrip("/") + "/")
        if is_nested and other_mount.mount_id not in ancestor_ids and other_mount.parent_id in ancestor_ids:
            return other_mount
    return None


def locate_path(mounts: Sequence[Mount], path: str) -> tuple[str, str] | None:
    """Return a path's device and its path inside that file system, as a bind mount would show them."""
    parent_mounts = [
        mnt for mnt in mounts if path == mnt.mount_point or path.startswith(mnt.mount_point.rstrip("/") + "/")
    ]
    if not parent_mounts:
        return None
    visible_mount = max(reversed(parent_mounts), key=lambda mount: len(mount.mount_point))
    relative_path = path[len(visible_mount.mount_point.rstrip("/")) :].lstrip("/")
    return visible_mount.device, f"{visible_mount.root.rstrip('/')}/{relative_path}".rstrip("/") or "/"


@shared
def mount_points_of(proc_path: Path) -> frozenset[str]:
    return frozenset(mount.mount_point for mount in read_mounts(proc_path))


def unescaped(field: str) -> str:
    if "\\" not in field:
        return field  # the fast path: a node may have thousands of mounts
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match.group(1), 8)), field)

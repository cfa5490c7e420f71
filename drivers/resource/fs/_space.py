"""Is a mounted file system nearly full? A takeover does not help then, so a person must know early."""

from __future__ import annotations

import os
import shlex
from typing import Iterator

from opensvc_hb.agent.resource import Finding, Severity
from opensvc_hb.linux.storage.mounts import Mount
from opensvc_hb.linux.tracking.data_paths import is_disk_type

FULL_PERCENT = 90
AMPLE_BYTES = 100 << 30  # this much free space is enough on a disk of any size


def space_findings(mount: Mount) -> Iterator[Finding]:
    """Yield at most one finding. A server is not asked, because it may hang."""
    if "ro" in mount.options or not (is_disk_type(mount.fs_type) or mount.fs_type == "tmpfs"):
        return
    try:
        usage = os.statvfs(mount.mount_point)
    except OSError:  # the status reports a file system that has failed
        return
    lacks_bytes = _is_nearly_used_up(usage.f_blocks - usage.f_bfree, usage.f_bavail)
    if lacks_bytes and usage.f_bavail * usage.f_frsize < AMPLE_BYTES:
        yield _finding(mount.mount_point, "space", "-h")
    elif _is_nearly_used_up(usage.f_files - usage.f_ffree, usage.f_favail):
        yield _finding(mount.mount_point, "inodes", "-i")


def _is_nearly_used_up(used: int, available: int) -> bool:
    """Count as df does, without root's reserve. btrfs has no count of inodes."""
    return used > 0 and 100 * used >= FULL_PERCENT * (used + available)


def _finding(mount_point: str, resource: str, df_option: str) -> Finding:
    cause = (
        f"{mount_point} is nearly full: it has used {FULL_PERCENT} % or more of its {resource}, "
        "so writes may soon fail. Delete files, or enlarge it; to see its use"
    )
    fix = shlex.join(["df", df_option, mount_point])
    return Finding(cause, fix, Severity.WARNING, "space", is_advisory=True)

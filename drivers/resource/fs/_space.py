"""Detects a nearly full file system. A takeover does not help, so a person must know early."""

import os
import shlex
from collections.abc import Iterator

from opensvc_hb.agent.resource import Finding, FindingKind, ResourceContext, Severity
from opensvc_hb.linux.storage.mounts import Mount
from opensvc_hb.linux.tracking.data_paths import is_disk_type
from opensvc_hb.node.state_file import StateFile

FULL_PERCENT = 90
USED_UP_PERCENT = 98  # an application that fails for lack of space may free a little as it ends
AMPLE_BYTES = 100 << 30  # this much free space is enough on a disk of any size


def space_findings(mount: Mount) -> Iterator[Finding]:
    resource = _lacking(mount, FULL_PERCENT)
    if resource is not None:
        yield _finding(mount.mount_point, resource, "-i" if resource == "inodes" else "-h")


class FullDiskNote:
    """Whether a file system was full at its unmount here. If no node can start on it, no `df` shows that."""

    def __init__(self, context: ResourceContext, rid: str) -> None:
        self._svcname = context.svcname
        self._file = StateFile(f"{context.runtime}/{context.svcname}.{rid}.full", str)

    def renew(self, mount: Mount) -> None:
        resource = _lacking(mount, USED_UP_PERCENT)
        if resource is None:
            self.forget()
        else:
            self._file.try_write(resource)

    def forget(self) -> None:
        self._file.try_remove()

    def findings(self, mount_point: str) -> Iterator[Finding]:
        resource = self._file.read("")
        if resource:
            cause = (
                f"{mount_point} had no {resource} left at its unmount. Mount it on one node, and delete files"
            )
            fix = f"hbmgr off {self._svcname} && hbmgr mount {self._svcname}"
            yield Finding(cause, fix, Severity.WARNING, "space", is_advisory=True, kind=FindingKind.WAS_FULL)


def _lacking(mount: Mount, percent: int) -> str | None:
    """Return "space" or "inodes" if that share of it is used. A server is not asked, because it may hang."""
    if "ro" in mount.options or not (is_disk_type(mount.fs_type) or mount.fs_type == "tmpfs"):
        return None
    try:
        usage = os.statvfs(mount.mount_point)
    except OSError:  # the status reports a file system that has failed
        return None
    lacks_bytes = _has_used(percent, usage.f_blocks - usage.f_bfree, usage.f_bavail)
    if lacks_bytes and usage.f_bavail * usage.f_frsize < AMPLE_BYTES:
        return "space"
    return "inodes" if _has_used(percent, usage.f_files - usage.f_ffree, usage.f_favail) else None


def _has_used(percent: int, used: int, available: int) -> bool:
    """Count as df does, without root's reserve. btrfs has no count of inodes."""
    return used > 0 and 100 * used >= percent * (used + available)


def _finding(mount_point: str, resource: str, df_option: str) -> Finding:
    cause = (
        f"{mount_point} is nearly full: it has used {FULL_PERCENT} % or more of its {resource}, "
        "so writes may soon fail. Delete files, or enlarge it; to see its use"
    )
    fix = shlex.join(["df", df_option, mount_point])
    return Finding(cause, fix, Severity.WARNING, "space", is_advisory=True, kind=FindingKind.LOW_SPACE)

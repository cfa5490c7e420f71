"""Detects a service's disk that keeps several directories inside one of the application's.

A disk with one directory is mounted on that directory. A disk with more is mounted on a directory of root,
and keeps each of them below `.hbmgr`, by its whole path. Inside an application's directory, a deployment
would erase `.hbmgr`, and the application's user could put links there. Changes nothing.
"""

import os
import shlex
from collections.abc import Iterator
from pathlib import PurePosixPath

from opensvc_hb.agent.resource import Severity
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.safe_paths import other_writer
from opensvc_hb.linux.tracking.data_paths import is_disk_type

META_DIR = ".hbmgr"  # our folder on a shared data disk, for its directories and for marker files
IGNORED = ("lost+found", META_DIR)
DISK_PARENTS = ("/srv", "/mnt", "/var/lib")  # the places for a disk's own directory, the usual one first
DISK_SUFFIX = "-disk"


def data_disk_of(service: Service) -> ServiceResource | None:
    """Return a service's first file system on a disk."""
    for member in service.enabled:
        fs_type = str(member.resource.options.get("type"))
        is_disk = member.group == "fs" and (is_disk_type(fs_type) or fs_type == "auto")
        if is_disk and not (member.standby or member.optional):
            return member
    return None


def bind_source(mount: str, folder: str) -> str:
    """Return where the disk at `mount` keeps a directory."""
    return f"{mount}/{META_DIR}{folder}"


def bound_directories(service: Service, mount: str) -> dict[str, str]:
    """Return the directories that a service mounts from `.hbmgr` of the disk at `mount`, by section."""
    prefix = bind_source(mount, "")
    folders = {}
    for member in service.members:
        source = str(member.resource.options.get("dev"))
        if member.group == "fs" and source.startswith(f"{prefix}/"):
            folders[member.rid] = source.removeprefix(prefix)
    return folders


def is_disk_directory(folder: str) -> bool:
    """Tell whether a directory is named like those that `hbmgr add` makes for disks, and is only root's."""
    path = PurePosixPath(folder)
    return str(path.parent) in DISK_PARENTS and path.name.endswith(DISK_SUFFIX) and not other_writer(folder)


def is_in_use(folder: str) -> bool:
    """Tell whether a mount point has more than our files, or can be changed by another user than root."""
    if is_disk_directory(folder):
        return False
    return bool(set(names_in(folder)) - set(IGNORED)) or other_writer(folder) is not None


def layout_findings(service: Service) -> Iterator[tuple[str, DriverFinding]]:
    """Yield the finding with its section; only the node that has mounted the disk can know it."""
    disk = data_disk_of(service)
    if disk is None:
        return
    mount = str(disk.resource.options["mnt"])
    folders = list(bound_directories(service, mount).values())
    if not folders or not os.path.ismount(os.path.realpath(mount)):
        return
    try:
        if not is_in_use(mount):
            return
    except OSError:  # the driver reports a disk that cannot be read
        return
    listed = folders[0] if len(folders) == 1 else f"{folders[0]} and {len(folders) - 1} more"
    cause = (
        f"the data of {listed} lie in {mount}/{META_DIR}, where a deployment such as rsync --delete or "
        f"git clean erases them. This command moves them out, and stops {service.name} for a moment"
    )
    fix = shlex.join(["hbmgr", "move-data", service.name, mount])
    yield disk.rid, DriverFinding(cause, fix, Severity.WARNING, "mnt", is_advisory=True)

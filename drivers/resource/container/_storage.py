"""Finds the service's file system with the data of its docker daemon, and the mounts in those data.

The daemon may live only where its data are mounted, and must leave nothing mounted in them.
"""

from collections.abc import Sequence

from opensvc_hb.agent.resource import Resource, Status
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below

from .._path_mounts import fs_mounts

# The folders of docker's data directory in which the daemon mounts things, for all storage drivers.
FOLDERS_WITH_MOUNTS = (
    *("overlay2", "overlay", "fuse-overlayfs", "aufs", "btrfs", "devicemapper", "zfs", "vfs"),
    *("containers", "containerd", "plugins", "rootfs", "buildkit", "volumes"),
)


def missing_file_system(resources: Sequence[Resource], data_root: str) -> str:
    """Return a message if a file system above or below `data_root` is not up; the innermost counts first."""
    for resource, mnt in sorted(fs_mounts(resources), key=lambda pair: (pair[1] != data_root, -len(pair[1]))):
        if not is_below(data_root, [mnt]) and not _is_below(mnt, data_root):
            continue
        saved_messages = list(resource.messages)
        status = resource.status()
        resource.messages[:] = saved_messages
        if status not in (Status.UP, Status.STDBY_UP):
            return (
                f"the docker daemon data dir is handled by the {resource.rid} resource in {status.text} "
                "state. can't start the docker daemon"
            )
    return ""


def leftover_mounts(
    resources: Sequence[Resource], data_root: str, run_dirs: Sequence[str]
) -> tuple[str, ...]:
    """Return the mounts that the daemon made for its containers, innermost first."""
    engine_dirs = (*run_dirs, *(f"{data_root}/{name}" for name in FOLDERS_WITH_MOUNTS))
    mount_points = [mount.mount_point for mount in read_mounts()]
    stale = [path for path in mount_points if any(_is_below(path, folder) for folder in engine_dirs)]
    service_mounts = [folder for _, folder in fs_mounts(resources) if _is_below(folder, data_root)]
    stale = [path for path in stale if not is_below(path, service_mounts)]
    return tuple(sorted(stale, key=len, reverse=True))


def _is_below(path: str, folder: str) -> bool:
    return path.startswith(folder.rstrip("/") + "/")

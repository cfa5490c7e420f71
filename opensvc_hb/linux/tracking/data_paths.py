"""Where on this node's own disks do an application's processes and containers keep data?

The kernel tells the files that a process has open for writing, and the writable mounts of a container. Logs,
temporary files, and file systems in memory or on a server are no such data. Which directory holds a file is a
guess, so the result may only warn, or be proposed to an operator. Changes nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import Path, PurePosixPath
from typing import Iterable, Iterator, NamedTuple, Sequence

from opensvc_hb.linux.kernel_files import open_files, text_of
from opensvc_hb.linux.storage.mounts import Mount, locate_path, parse_mountinfo

_DISK_FS_TYPES = re.compile(
    r"ext[234]|xfs|btrfs|zfs|f2fs|jfs|bcachefs|reiserfs|vfat|exfat|ntfs3?|fuseblk|overlay"
)
_NO_DATA = re.compile(
    r"/(var/)?(run|tmp|log|lock|cache)(/|$)|/(dev|proc|sys|lib/modules)(/|$)|/usr/(share|lib)/|/$"
    r"|/etc/(localtime|timezone|hosts|hostname|resolv\.conf)$|/var/lib/libvirt/(qemu|swtpm)/"
    r"|.*(/logs?(/|$)|[._]log(\.\d+)?$|\.(pid|lock|sock|out)$| \(deleted\)$)"
)
_VOLUME_PATH = re.compile(r".*/volumes/([^/]+)/_data")  # the directory of a docker or podman volume
_ANONYMOUS_VOLUME = re.compile(r"[0-9a-f]{64}")
# Directories that the whole node or several applications share, so no one service may own them.
_SHARED_SYSTEM_DIRS = re.compile(
    r"/[^/]*|/home/[^/]+|/(usr|var)/[^/]+|/usr/local/[^/]+|/var/lib/(docker|containers|libvirt|systemd|opensvc)"
)


class DataPlace(NamedTuple):
    """A directory or file with data."""

    path: str  # the path on the node; if there is none, the path in the container
    usage: str  # how the application uses the path, as shown to the user
    obstacle: str = ""  # why a shared disk cannot be mounted at the path; "" if it can
    is_empty: bool = False  # True if the path has no files; only set if there is an obstacle

    def __str__(self) -> str:
        return f"{self.path} ({self.usage})"


def is_below(path: str, folders: Iterable[str]) -> bool:
    """Tell whether a path is one of the folders, or lies in one."""
    return any(f"{path}/".startswith(f"{folder.rstrip('/')}/") for folder in folders)


def is_node_folder(folder: str) -> bool:
    return _SHARED_SYSTEM_DIRS.fullmatch(folder) is not None


def volume_of(path: str) -> str:
    """Return the name of the container volume that has its files in a directory; "" for none."""
    volume_match = _VOLUME_PATH.fullmatch(path)
    return volume_match[1] if volume_match else ""


def data_folder(path: str) -> str:
    """Return the outermost directory around a file that is not the node's; else the file's own directory."""
    folders = [str(folder) for folder in reversed(PurePosixPath(path).parents)]
    return next((folder for folder in folders if not is_node_folder(folder)), folders[-1])


def written_files(pid: int) -> Iterator[tuple[str, str]]:
    """Yield the path and the mount's id of each file that a process has open for writing."""
    for fd_link, open_path in open_files(pid):
        lines = text_of(fd_link.replace("/fd/", "/fdinfo/")).splitlines() if open_path.startswith("/") else ()
        fdinfo = {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}
        if int(fdinfo.get("flags", "0"), 8) & os.O_ACCMODE:
            yield open_path, fdinfo.get("mnt_id", "")


class DataFinder:
    """Finds the places with data outside the directories in `covered_paths`, which are never accessed."""

    def __init__(self, table: Sequence[Mount], covered_paths: Sequence[str]) -> None:
        self._mounts = table
        self._skipped = covered_paths

    def of_process(self, pid: int) -> Iterator[DataPlace]:
        """Yield the places of a process; one with another root directory runs in a container."""
        comm = text_of(f"/proc/{pid}/comm")
        mount_list = parse_mountinfo(text_of(f"/proc/{pid}/mountinfo"))
        files = [(path, mount) for path, mount in written_files(pid) if not _NO_DATA.match(path)]
        if locate_path(mount_list, "/") in (None, locate_path(self._mounts, "/")):
            for path in (path for path, _ in files if self._is_on_local_disk(path) and Path(path).is_file()):
                yield from self.of_folder(data_folder(path), f"{comm} writes there")
            with contextlib.suppress(OSError):  # some programs keep no data file open
                cwd = str(Path(f"/proc/{pid}/cwd").readlink())
                if cwd.startswith("/var/lib/") and self._is_on_local_disk(cwd):
                    yield from self.of_folder(data_folder(f"{cwd}/file"), f"{comm} works there")
            return
        for mount in (node_mount for node_mount in mount_list if "ro" not in node_mount.options):
            if mount.mount_point == "/":
                data_dirs = {data_folder(path) for path, mount_id in files if mount_id == str(mount.mount_id)}
                for path in data_dirs:
                    yield DataPlace(path, f"inside the container of {comm}", "it is no volume")
            elif _DISK_FS_TYPES.fullmatch(mount.fs_type):
                yield from self.of_mount(list(self._host_paths_of(mount)), mount.mount_point)

    def of_mount(self, sources: Sequence[str], container_path: str) -> Iterator[DataPlace]:
        """Yield the place of a container's writable mount; `sources` are all its paths on the node."""
        if (
            not sources
            or _NO_DATA.match(container_path)
            or any(is_below(path, self._skipped) for path in sources)
        ):
            return
        # If a directory is bind-mounted over a container volume's directory, the engine uses the last such
        # path.
        path = next((path for path in reversed(sources) if volume_of(path)), sources[0])
        volume = volume_of(path)
        if _ANONYMOUS_VOLUME.fullmatch(volume):
            is_empty = not any(files for _, _, files in os.walk(path))
            yield DataPlace(container_path, "a volume without a name", "give the volume a name", is_empty)
        elif volume and self._is_on_local_disk(path):
            yield DataPlace(path, f"volume {volume}")
        else:
            yield from self.of_folder(path, f"a container's {container_path}")

    def of_folder(self, path: str, usage_text: str) -> Iterator[DataPlace]:
        if self._is_on_local_disk(path) and not _NO_DATA.match(path):
            if Path(path).is_dir():
                yield DataPlace(path, usage_text, "others use it, too" if is_node_folder(path) else "")
            elif Path(path).is_file():
                yield DataPlace(path, usage_text, "it is no directory")

    def _is_on_local_disk(self, path: str) -> bool:
        """Tell whether a path lies on a disk, and not in a covered directory."""
        device, _ = locate_path(self._mounts, path) or ("", "")
        is_on_a_disk = any(m.device == device and _DISK_FS_TYPES.fullmatch(m.fs_type) for m in self._mounts)
        return is_on_a_disk and not is_below(path, self._skipped)

    def _host_paths_of(self, mount: Mount) -> Iterator[str]:
        """Yield the paths under which the node sees a mount of another namespace."""
        for node_mount in self._mounts:
            if node_mount.device == mount.device and is_below(mount.root, [node_mount.root]):
                yield str(PurePosixPath(node_mount.mount_point, os.path.relpath(mount.root, node_mount.root)))

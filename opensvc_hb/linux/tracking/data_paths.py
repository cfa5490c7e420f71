"""Finds where an application's processes and containers keep data on this node's own disks.

The kernel tells the files that a process has open for writing, and the mounts of a container. Each volume and
each writable mount is data, wherever the container has it. A process's logs and temporary files are no data,
nor are file systems in memory or on a server. Which directory holds a file is a guess, so the result may only
warn, or be proposed to an operator. Changes nothing.
"""

import contextlib
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from opensvc_hb.linux.containers.docker_engine import is_anonymous
from opensvc_hb.linux.containers.stored_containers import volume_device
from opensvc_hb.linux.homes import person_in
from opensvc_hb.linux.kernel_files import names_in, open_files, text_of
from opensvc_hb.linux.storage.databases import database_of
from opensvc_hb.linux.storage.mounts import Mount, locate_path, parse_mountinfo

_DISK_FS_TYPES = re.compile(
    r"ext[234]|xfs|btrfs|zfs|f2fs|jfs|bcachefs|reiserfs|vfat|exfat|ntfs3?|fuseblk|overlay"
)
# The places of the node that have no application's data.
_NODE_PLACES = (
    r"/(var/)?(run|tmp|log|lock|cache)(/|$)|/(dev|proc|sys|lib/modules)(/|$)|/usr/(share|lib)/|/$"
    r"|/etc/(localtime|timezone|hosts|hostname|resolv\.conf)$|/var/lib/libvirt/(qemu|swtpm)/"
    r"|/var/lib/(systemd|opensvc(-hb)?|sudo|wtmpdb|lastlog|cni|containers/cache)/"
    r"|/var/lib/(dpkg|rpm|alternatives)/|/etc/alternatives/"
)
_NO_DATA = re.compile(
    rf"{_NODE_PLACES}|.*/(__pycache__|\.cache|\.docker)/"
    r"|.*(/logs?(/|$)|[._]log(\.\d+)?$|\.(pid|lock|sock|out)$| \(deleted\)$)"
)
# The files that an engine itself mounts into each container.
_ENGINE_MOUNTS = re.compile(
    r"/etc/(hosts|hostname|resolv\.conf)|/run/(\.containerenv|secrets|podman-init)|/dev/shm|.*/docker-init"
)
_VOLUME_PATH = re.compile(r".*/volumes/([^/]+)/_data")  # the directory of a docker or podman volume
_ENGINE_FOLDER = re.compile(r"/var/lib/(docker|containerd|containers)/|.*/\.local/share/containers/")
# Podman has no daemon, so the processes of a service write its database, images and containers.
_PODMAN_FILES = re.compile(r"(/var/lib|.*/\.local/share)/containers/(cache/|storage/(?!volumes/))")
# The node needs these directories, so no disk of a service may replace one.
_NODE_FOLDERS = re.compile(
    r"/(bin|boot|dev|etc|home|lib|lib64|media|mnt|opt|proc|root|run|sbin|srv|sys|tmp|usr|var)?"
    r"|/usr/[^/]+|/usr/local/(bin|etc|include|lib|libexec|man|sbin|share|src|var)"
    r"|/var/(backups|cache|crash|db|empty|lib|local|lock|log|opt|run|snap|spool|tmp)"
    r"|/var/lib/(apt|containers|dbus|docker|dpkg|libvirt|misc|opensvc|private|rpm|sss|systemd)"
)
LOOSE_FILES = "/var/lib/misc"  # the FHS gives it to all programs with a single file, but few use it
# Several applications may keep their directories in one of these, such as /data or /var/www.
_COLLECTIONS = re.compile(r"/[^/]*|/(home|var|usr/local)/[^/]+")
_BACKUP = re.compile(
    r"(?<![a-z])(backups?|dumps)(?![a-z])|\.(bak|old|orig|dump|sql|tar|tgz)([./]|$)", re.IGNORECASE
)


class DataPlace(NamedTuple):
    """A directory or file with data."""

    path: str  # the path on the node; if there is none, the path in the container
    usage: str  # how the application uses the path, as shown to the user
    obstacle: str = ""  # why a shared disk cannot be mounted at the path; "" if it can
    is_empty: bool = False  # True if the path has no files; False if unknown

    def __str__(self) -> str:
        return f"{self.path} ({self.usage})"


class MountUser(NamedTuple):
    """The container that has a mount."""

    name: str = "a container"
    keeps_volumes: bool = False  # True if a start on any node gives it the same volumes without a name


_UNKNOWN_USER = MountUser()


def is_below(path: str, folders: Iterable[str]) -> bool:
    return any(f"{path}/".startswith(f"{folder.rstrip('/')}/") for folder in folders)


def is_node_folder(folder: str) -> bool:
    """Tell whether each node needs its own directory of this name; that is also true of a person's home."""
    return _NODE_FOLDERS.fullmatch(folder) is not None or person_in(folder) is not None


def is_disk_type(fs_type: str) -> bool:
    return _DISK_FS_TYPES.fullmatch(fs_type) is not None


def may_be_data(path: str) -> bool:
    """Tell whether a path of the node is no log, cache or temporary file, and no container engine's."""
    return not _NO_DATA.match(path) and not _ENGINE_FOLDER.match(path)


def sources_without_data(mounts: Sequence[Mount]) -> list[str]:
    """Return the directories that are also mounted on a place without data, such as /var/tmp."""
    places = [mount for mount in mounts if mount.root != "/" and not may_be_data(f"{mount.mount_point}/")]
    return [
        str(PurePosixPath(whole.mount_point, PurePosixPath(place.root).relative_to(whole.root)))
        for place in places
        for whole in mounts
        if whole.device == place.device and whole is not place and is_below(place.root, [whole.root])
    ]


def is_backup(path: str) -> bool:
    """Guess by its name whether a path has copies of data."""
    return _BACKUP.search(path) is not None


def volume_of(path: str) -> str:
    """Return the name of the container volume that has its files in a directory; "" for none."""
    volume_match = _VOLUME_PATH.fullmatch(path)
    return volume_match[1] if volume_match else ""


def data_folder(path: str, covered_paths: Sequence[str] = ()) -> str:
    """Return the outermost directory around a file that one application may own; else the file's directory.

    A directory that contains one of `covered_paths` cannot move as a whole.
    """
    folders = [str(folder) for folder in reversed(PurePosixPath(path).parents)]
    for folder in folders:
        if not (is_node_folder(folder) or _COLLECTIONS.fullmatch(folder) or contains(folder, covered_paths)):
            return folder
    return folders[-1]


def contains(folder: str, paths: Iterable[str]) -> bool:
    return any(path.startswith(f"{folder}/") for path in paths)


def link_of(pid: int, name: str) -> str:
    """Return a process's `cwd`, `root` or `exe`; "" if it has ended."""
    with contextlib.suppress(OSError):
        return str(Path(f"/proc/{pid}/{name}").readlink())
    return ""


def written_files(pid: int) -> Iterator[tuple[str, str]]:
    for fd_link, open_path in open_files(pid):
        lines = text_of(fd_link.replace("/fd/", "/fdinfo/")).splitlines() if open_path.startswith("/") else ()
        fdinfo = {key: value.strip() for key, _, value in (line.partition(":") for line in lines)}
        if int(fdinfo.get("flags", "0"), 8) & os.O_ACCMODE:
            yield open_path, fdinfo.get("mnt_id", "")


class DataFinder:
    """Finds the places with data outside the directories in `covered_paths`, which are never accessed."""

    def __init__(
        self, table: Sequence[Mount], covered_paths: Sequence[str], node_paths: Sequence[str] = ()
    ) -> None:
        self._mounts = table
        self._skipped = covered_paths
        self._node_paths = node_paths  # these may name a volume without a name by its path in the container

    def of_process(self, pid: int, user: MountUser = _UNKNOWN_USER) -> Iterator[DataPlace]:
        """Yield the places of a process; one with another root file system runs in a container."""
        program = text_of(f"/proc/{pid}/comm")
        mounts = parse_mountinfo(text_of(f"/proc/{pid}/mountinfo"))
        is_in_chroot = link_of(pid, "root") not in (
            "",
            "/",
        )  # the kernel shows its paths as the node has them
        if not is_in_chroot and locate_path(mounts, "/") not in (None, locate_path(self._mounts, "/")):
            yield from self._of_container(pid, program, mounts, user)
            return
        for path, _ in written_files(pid):
            if not _PODMAN_FILES.match(path):
                yield from self.of_file(path, f"{program} writes there")
        folder = link_of(pid, "cwd")  # some programs keep no data file open
        may_have_data = folder.startswith(("/var/lib/", "/var/spool/")) and not _PODMAN_FILES.match(folder)
        if may_have_data and self.is_on_local_disk(folder):
            yield from self.of_folder(data_folder(f"{folder}/file", self._skipped), f"{program} works there")

    def open_databases(self, pid: int) -> Iterator[str]:
        """Yield the databases that a process writes, also among caches and temporary files."""
        for path, _ in written_files(pid):
            if self.is_on_local_disk(path) and not _ENGINE_FOLDER.match(path) and database_of(path):
                yield path

    def _of_container(
        self, pid: int, program: str, mounts: Sequence[Mount], user: MountUser
    ) -> Iterator[DataPlace]:
        for mount in mounts:
            is_read_only = "ro" in mount.options
            if mount.mount_point == "/":
                files = [path for path, mount_id in written_files(pid) if mount_id == str(mount.mount_id)]
                for folder in {data_folder(path) for path in files if not _NO_DATA.match(path)}:
                    yield DataPlace(folder, f"inside the container of {program}", "it is no volume")
            elif is_disk_type(mount.fs_type) and not _ENGINE_MOUNTS.fullmatch(mount.mount_point):
                sources = list(self._host_paths_of(mount))
                if not is_read_only or any(map(volume_of, sources)):
                    yield from self.of_mount(sources, mount.mount_point, user)

    def of_file(self, path: str, usage_text: str) -> Iterator[DataPlace]:
        """Yield the place of a file that was written, unless the file is gone."""
        if not _NO_DATA.match(path) and self.is_on_local_disk(path) and Path(path).is_file():
            yield from self.of_folder(data_folder(path, self._skipped), usage_text)

    def of_mount(
        self, sources: Sequence[str], container_path: str, user: MountUser = _UNKNOWN_USER
    ) -> Iterator[DataPlace]:
        """Yield the place of a volume or a writable mount; `sources` are all its paths on the node."""
        if not sources or any(is_below(path, self._skipped) for path in sources):
            return
        # If a directory is bind-mounted over a container volume's directory, the engine uses the last such
        # path.
        path = next((path for path in reversed(sources) if volume_of(path)), sources[0])
        bound_folder = volume_device(path) if volume_of(path) else None
        if bound_folder is not None:
            yield from self.of_mount([os.path.realpath(bound_folder)], container_path, user)
            return
        volume = volume_of(path)
        if is_anonymous(volume):
            yield from self._of_unnamed_volume(path, container_path, user)
        elif volume and self.is_on_local_disk(path):
            yield DataPlace(path, f"volume {volume} of {user.name}")
        elif not re.match(_NODE_PLACES, path) and not _ENGINE_FOLDER.match(path):
            yield from self._of_path(path, f"{container_path} of {user.name}")

    def _of_unnamed_volume(self, path: str, container_path: str, user: MountUser) -> Iterator[DataPlace]:
        if container_path in self._node_paths:
            return
        is_empty = not any(files for _, _, files in os.walk(path))
        if not user.keeps_volumes:
            usage = f"a volume of {user.name} without a name"
            yield DataPlace(container_path, usage, "give the volume a name", is_empty)
        elif self.is_on_local_disk(path):
            yield DataPlace(path, f"the volume at {container_path} of {user.name}", is_empty=is_empty)

    def of_folder(self, path: str, usage_text: str) -> Iterator[DataPlace]:
        if not _NO_DATA.match(path):
            yield from self._of_path(path, usage_text)

    def _of_path(self, path: str, usage_text: str) -> Iterator[DataPlace]:
        if self.is_on_local_disk(path):
            if Path(path).is_dir():
                yield DataPlace(path, usage_text, self._obstacle(path))
            elif Path(path).is_file():
                yield DataPlace(path, usage_text, "it is no directory")

    def _obstacle(self, folder: str) -> str:
        has_one_user = folder == LOOSE_FILES and len(names_in(folder)) == 1
        if _NODE_FOLDERS.fullmatch(folder) and not has_one_user:
            return "others use it, too"
        person = person_in(folder)
        if person is not None:
            return f"{person} needs a home on each node"
        return "a part of it is mounted or listed by itself" if self.has_covered(folder) else ""

    def has_covered(self, folder: str) -> bool:
        return contains(folder, self._skipped)

    def is_on_local_disk(self, path: str) -> bool:
        """Tell whether a path lies on a disk, and not in a covered directory."""
        device, _ = locate_path(self._mounts, path) or ("", "")
        is_on_a_disk = any(
            mount.device == device and _DISK_FS_TYPES.fullmatch(mount.fs_type) for mount in self._mounts
        )
        return is_on_a_disk and not is_below(path, self._skipped)

    def _host_paths_of(self, mount: Mount) -> Iterator[str]:
        """Yield the paths under which the node sees a mount of another namespace."""
        for node_mount in self._mounts:
            if node_mount.device == mount.device and is_below(mount.root, [node_mount.root]):
                yield str(PurePosixPath(node_mount.mount_point, os.path.relpath(mount.root, node_mount.root)))

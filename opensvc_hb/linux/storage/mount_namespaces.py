"""Lists the other mount namespaces of this node, and their mounts. Only /proc is read."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.storage.mounts import Mount, parse_mountinfo, read_mounts


class Namespace(NamedTuple):
    """A mount namespace other than ours."""

    pid: int
    inode: int
    mounts: tuple[Mount, ...] = ()


def other_namespaces(proc_path: Path) -> tuple[Namespace, ...]:
    """Return the other mount namespaces in use; their tables lack mounts that a chroot hides."""
    own_namespace = namespace_of(proc_path / "self")
    pid_by_ns: dict[int, int] = {}
    for pid in sorted(int(pid_dir.name) for pid_dir in proc_path.iterdir() if pid_dir.name.isdigit()):
        pid_by_ns.setdefault(namespace_of(proc_path / str(pid)), pid)
    namespaces = []
    for inode, pid in pid_by_ns.items():
        if inode in (0, own_namespace):
            continue
        try:
            mountinfo = (proc_path / str(pid) / "mountinfo").read_text(errors="surrogateescape")
        except OSError:
            continue  # the process has exited
        namespaces.append(Namespace(pid, inode, parse_mountinfo(mountinfo)))
    return tuple(namespaces)


def binding_pids(folders: Sequence[str], proc_path: Path = Path("/proc")) -> dict[str, int]:
    """Return a process for each directory that is the source of a bind mount in any namespace.

    The directory itself counts, not a file system that is mounted on it.
    """
    if not folders:
        return {}
    own_mounts = read_mounts(proc_path)
    tables = [(1, own_mounts), *((space.pid, space.mounts) for space in other_namespaces(proc_path))]
    pid_by_source: dict[tuple[str, Path], int] = {}
    for pid, mounts in tables:
        for mount in mounts:
            pid_by_source.setdefault((mount.device, Path(mount.root)), pid)
    pid_by_folder = {}
    for folder in map(Path, folders):
        above = [mount for mount in reversed(own_mounts) if Path(mount.mount_point) in folder.parents]
        if above:  # a chroot may hide the root's mount
            holder = max(above, key=lambda mount: len(mount.mount_point))
            source = (holder.device, holder.root / folder.relative_to(holder.mount_point))
            if source in pid_by_source:
                pid_by_folder[str(folder)] = pid_by_source[source]
    return pid_by_folder


def namespace_of(pid_dir: Path) -> int:
    try:
        link_text = os.readlink(pid_dir / "ns/mnt")  # noqa: PTH115 - the link is no path: mnt:[4026531841]
    except OSError:
        return 0
    return int(link_text[link_text.find("[") + 1 : -1])


def ids_with_copies_in(mount: Mount, namespaces: Sequence[Namespace]) -> frozenset[int]:
    """Return the ids of a mount and its copies in other namespaces, which are unmounted together."""
    mount_key = (mount.device, mount.root, mount.mount_point)
    ids = {mount.mount_id}
    for namespace in namespaces:
        for other in namespace.mounts:
            if (other.device, other.root, other.mount_point) == mount_key:
                ids.add(other.mount_id)
    return frozenset(ids)

"""Finds the file systems of its service on which a path lies, and whether they are mounted here.

A path on an unmounted file system is missing, which is normal on a standby node.
Shared by drivers; not a driver.
"""

import contextlib
import functools
import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.resource import Resource, ResourceContext
from opensvc_hb.linux.storage.mounts import Mount, mounts_at, read_mounts, real_path


class PathMounts(NamedTuple):
    """A resolved path, and the service's file systems that it lies on."""

    path: str  # the absolute path, with symbolic links resolved as far as possible
    # the mount points of the service's file systems that the path lies on, the innermost last
    mount_points: tuple[str, ...]
    unmounted: tuple[str, ...]  # the entries of `mount_points` that are not mounted now


def locate(context: ResourceContext, path: str, proc_path: Path = Path("/proc")) -> PathMounts:
    mounts = read_mounts(proc_path)
    mount_points = frozenset(mount.mount_point for mount in mounts)
    resolved_path = real_path(path, mount_points)
    ancestors = {resolved_path, "/"}
    ancestors.update(resolved_path[:index] for index, char in enumerate(resolved_path) if char == "/")
    parent_mounts = sorted(ancestors & _mount_points_of(context.service_resources, mount_points), key=len)
    unmounted = tuple(mount_point for mount_point in parent_mounts if not mounts_at(mounts, mount_point))
    return PathMounts(resolved_path, tuple(parent_mounts), unmounted)


def file_error(context: ResourceContext, path: str) -> str:
    """Return a message if a file is missing, unless its file system is just not mounted yet."""
    if Path(path).exists() or locate(context, path).unmounted:
        return ""
    return f"{path} does not exist: copy it to this node, or put it where all nodes see it"


@functools.lru_cache(maxsize=1)
def _mount_points_of(
    service_resources: Callable[[], Sequence[Resource]], mount_points: frozenset[str]
) -> frozenset[str]:
    """Return the service's resolved mount points; cached, because thousands of resources ask."""
    resolver = _PathResolver(mount_points)
    return frozenset(resolver.real(mount_point) for _, mount_point in fs_mounts(service_resources()))


def sibling_mounts_of(context: ResourceContext, rid: str, mounts: Sequence[Mount]) -> dict[str, str]:
    resolver = _PathResolver(frozenset(mount.mount_point for mount in mounts))
    return {resolver.real(mnt): fs.rid for fs, mnt in fs_mounts(context.service_resources()) if fs.rid != rid}


def fs_mounts(resources: Sequence[Resource]) -> Iterator[tuple[Resource, str]]:
    for resource in resources:
        if resource.group == "fs" and resource.options.get("mnt"):
            yield resource, str(resource.options["mnt"])


class _PathResolver:
    """Resolves symbolic links with a cache per folder: a service may have a thousand mount points."""

    def __init__(self, mount_points: frozenset[str]) -> None:
        self._mount_points = mount_points
        self._real_dirs: dict[str, str] = {}
        self._links_by_dir: dict[str, frozenset[str] | None] = {}

    def real(self, path: str) -> str:
        folder, _, name = path.rpartition("/")
        if name in ("", ".", ".."):
            return real_path(path, self._mount_points)
        if folder not in self._real_dirs:
            self._real_dirs[folder] = real_path(folder, self._mount_points).rstrip("/")
        joined_path = f"{self._real_dirs[folder]}/{name}"
        if joined_path in self._mount_points:
            return joined_path  # never access a mount point: its storage may hang
        links = self._links_in(self._real_dirs[folder])
        return joined_path if links is not None and name not in links else real_path(path, self._mount_points)

    def _links_in(self, folder: str) -> frozenset[str] | None:
        """Return the symbolic links in a folder; None if it cannot be read."""
        if folder not in self._links_by_dir:
            self._links_by_dir[folder] = None
            with contextlib.suppress(OSError), os.scandir(folder or "/") as entries:
                self._links_by_dir[folder] = frozenset(entry.name for entry in entries if entry.is_symlink())
        return self._links_by_dir[folder]


def unmounted_points(context: ResourceContext) -> tuple[str, ...]:
    mounts = read_mounts()
    return tuple(mnt for _, mnt in fs_mounts(context.service_resources()) if not mounts_at(mounts, mnt))


def hidden_files_warning(mnt: str) -> str:
    """Return a warning if a mount hides files of its directory; empty folders do not count."""
    try:
        names = [entry.name for entry in os.scandir(mnt) if entry.name[0] != "." and not _is_empty_dir(entry)]
    except OSError:
        return ""
    if not names:
        return ""
    files = min(names) + (f" and {len(names) - 1} more" if len(names) > 1 else "")
    return f"{mnt} hides the files below its mount point ({files}): move them away while it is not mounted"


def _is_empty_dir(entry: os.DirEntry[str]) -> bool:
    return entry.is_dir(follow_symlinks=False) and not os.listdir(entry.path)  # noqa: PTH208 - names only

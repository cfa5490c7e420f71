"""On which file systems of its service does a path lie, and are they mounted here?

A path on an unmounted file system is missing, which is normal on a standby node.
Shared by drivers; not a driver.
"""

from __future__ import annotations

import contextlib
import functools
import os
from pathlib import Path
from typing import Callable, Dict, FrozenSet, Iterator, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.agent.resource import Resource, ResourceContext
from opensvc_hb.linux.mounts import Mount, mounts_at, read_mounts, real_path


class Place(NamedTuple):
    """A resolved path, and the service's file systems that it lies on."""

    path: str  # absolute, symbolic links followed as far as they can be
    # the mount points of the service's file systems that the path lies on, the innermost last
    around: Tuple[str, ...]
    missing: Tuple[str, ...]  # those of the mount points on which nothing is mounted


def place_of(context: ResourceContext, path: str, proc_path: Path = Path("/proc")) -> Place:
    """Resolve a path, and find the service's file systems that it lies on."""
    mounts = read_mounts(proc_path)
    mount_points = frozenset(mount.mount_point for mount in mounts)
    followed = real_path(path, mount_points)
    above = {followed, "/"}
    above.update(followed[:at] for at, letter in enumerate(followed) if letter == "/")
    around = sorted(above & _mount_points_of(context.service_resources, mount_points), key=len)
    missing = tuple(mnt for mnt in around if not mounts_at(mounts, mnt))
    return Place(followed, tuple(around), missing)


def absence(context: ResourceContext, path: str) -> str:
    """Return a message if a file is missing, unless its file system is just not mounted yet."""
    if Path(path).exists() or place_of(context, path).missing:
        return ""
    return f"{path} does not exist: copy it to this node, or put it where all nodes see it"


@functools.lru_cache(maxsize=1)
def _mount_points_of(
    service_resources: Callable[[], Sequence[Resource]], mount_points: FrozenSet[str]
) -> FrozenSet[str]:
    """Return the service's resolved mount points; cached, because thousands of resources ask."""
    places = _RealPaths(mount_points)
    return frozenset(places.of(mnt) for mnt, _rid in _mounted_on(service_resources()))


def siblings_of(context: ResourceContext, rid: str, mounts: Sequence[Mount]) -> Dict[str, str]:
    places = _RealPaths(frozenset(mount.mount_point for mount in mounts))
    return {places.of(mnt): other for mnt, other in _mounted_on(context.service_resources()) if other != rid}


def _mounted_on(resources: Sequence[Resource]) -> Iterator[Tuple[str, str]]:
    """Yield the configured mount point and the resource id of each file system."""
    for other in resources:
        if other.group == "fs" and other.options.get("mnt") is not None:
            yield str(other.options["mnt"]), other.rid


class _RealPaths:
    """Resolves symbolic links with a cache per folder: a service may have a thousand mount points."""

    def __init__(self, mount_points: FrozenSet[str]) -> None:
        self._mount_points = mount_points
        self._folders: Dict[str, str] = {}
        self._links: Dict[str, Optional[FrozenSet[str]]] = {}

    def of(self, path: str) -> str:
        folder, _, name = path.rpartition("/")
        if name in ("", ".", ".."):
            return real_path(path, self._mount_points)
        if folder not in self._folders:
            self._folders[folder] = real_path(folder, self._mount_points).rstrip("/")
        real = f"{self._folders[folder]}/{name}"
        if real in self._mount_points:
            return real  # never access a mount point: its storage may hang
        links = self._links_in(self._folders[folder])
        return real if links is not None and name not in links else real_path(path, self._mount_points)

    def _links_in(self, folder: str) -> Optional[FrozenSet[str]]:
        """Return the symbolic links in a folder; None if it cannot be read."""
        if folder not in self._links:
            self._links[folder] = None
            with contextlib.suppress(OSError), os.scandir(folder or "/") as entries:
                self._links[folder] = frozenset(each.name for each in entries if each.is_symlink())
        return self._links[folder]


def not_mounted(context: ResourceContext) -> Tuple[str, ...]:
    mounts = read_mounts()
    mounted = (other for other in context.service_resources() if other.group == "fs")
    wanted = [str(other.options["mnt"]) for other in mounted if "mnt" in other.options]
    return tuple(mnt for mnt in wanted if not mounts_at(mounts, mnt))


def hidden_files(mnt: str) -> str:
    """Return a warning if a mount hides files of its directory; empty folders do not count."""
    try:
        found = [each.name for each in os.scandir(mnt) if each.name[0] != "." and not _is_empty(each)]
    except OSError:
        return ""
    if not found:
        return ""
    what = min(found) + (f" and {len(found) - 1} more" if len(found) > 1 else "")
    return f"{mnt} hides what lies in the directory itself ({what}): move that away while it is not mounted"


def _is_empty(entry: os.DirEntry[str]) -> bool:
    return entry.is_dir(follow_symlinks=False) and not os.listdir(entry.path)  # noqa: PTH208 - names only

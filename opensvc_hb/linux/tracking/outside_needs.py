"""Decides by one rule what becomes of a path that docker's containers use outside a service's disk.

A path that is written moves. A path that is read is compared by content, and moves only if it is too large
for that. If a path cannot move, its place has the reason. The system's own files never move.
Changes nothing. Runs in: a worker of the daemon's runner; `hbmgr add` and `sync`.
"""

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from opensvc_hb.linux.containers.declared import PROJECT
from opensvc_hb.linux.containers.stored_containers import Bind, StoredContainer
from opensvc_hb.linux.managers.packages import Packages
from opensvc_hb.linux.managers.systemd_unit import Run
from opensvc_hb.linux.tracking.data_paths import (
    DataFinder,
    DataPlace,
    MountUser,
    is_below,
    is_node_folder,
    may_be_data,
)
from opensvc_hb.linux.tracking.file_trees import differs_by_host, holds_settings
from opensvc_hb.linux.tracking.used_files import SHARED_KEY_FOLDER, is_system_file


class ContainerPaths:
    """The paths of the containers that are meant to stay. Each method may raise ActionError."""

    def __init__(self, containers: Sequence[StoredContainer], finder: DataFinder, run: Run) -> None:
        self._containers = [stored for stored in containers if stored.is_deployed]
        self._finder = finder
        self._packages = Packages(run)

    def data_places(self) -> Iterator[DataPlace]:
        for stored in self._containers:
            for bind in stored.binds:
                yield from self.places_of(bind, stored.name)

    def places_of(self, bind: Bind, container_name: str) -> Iterator[DataPlace]:
        path = os.path.realpath(bind.source)
        if Path(path).is_block_device():
            yield DataPlace(path, f"{bind.target} of {container_name}", "it is a disk")
            return
        for place in self._finder.of_mount([path], bind.target, MountUser(container_name)):
            if (bind.is_written or _is_library(path)) and not self._is_of_system(path):
                yield place

    def stack_places(self) -> list[DataPlace]:
        """Return the stacks' directories that can move, and have not. A manager's stack may have none."""
        projects = {
            each.stack_folder: each.container.labels[PROJECT]
            for each in self._containers
            if each.stack_folder
        }
        places: list[DataPlace] = []
        for folder, project in sorted(projects.items()):
            places += self._finder.of_folder(os.path.realpath(folder), f"the files of the stack {project}")
        return [place for place in places if not place.obstacle and not self._is_of_system(place.path)]

    def compared(self) -> list[str]:
        """Return the paths that each node needs with the same content: all that are no data."""
        places = [*self.data_places(), *self.stack_places()]
        moving = [place.path for place in places if not place.obstacle]
        named = [place.path for place in places]
        used: set[str] = set()
        for stored in self._containers:
            used.update(stored.stack_files, (bind.source for bind in stored.binds))
        paths: set[str] = set()
        for path in used:
            real_path = os.path.realpath(path)
            if real_path not in named and not is_below(real_path, moving):
                paths.update(comparable_parts(path, self._finder))
        return sorted(paths)

    def _is_of_system(self, path: str) -> bool:
        """Tell whether the node needs a path, whatever a container may do there."""
        if differs_by_host(path) or is_system_file(f"{path}/file"):
            return True
        return is_below(path, ["/etc"]) and (Path(path).is_file() or bool(self._packages.owners([path])))


def _is_library(path: str) -> bool:
    """Tell whether a directory that is only read is too large to be compared, and is no other program's."""
    is_of_others = is_node_folder(path) or is_below(path, ("/etc", "/usr", "/var/lib")) or "/." in path
    return not is_of_others and Path(path).is_dir() and not holds_settings(path)


def comparable_parts(path: str, finder: DataFinder) -> list[str]:
    """Return a path if equal nodes have the same content there, or else those parts of it that do."""
    real_path = os.path.realpath(path)
    is_the_nodes = is_node_folder(real_path) or differs_by_host(path) or is_system_file(real_path)
    if is_the_nodes or not may_be_data(real_path) or not finder.is_on_local_disk(real_path):
        return []
    if not SHARED_KEY_FOLDER.fullmatch(real_path):
        return [path]
    parts = []
    for entry in Path(path).glob("*"):  # the site's certificates lie among the system's
        parts += comparable_parts(str(entry), finder)
    return parts

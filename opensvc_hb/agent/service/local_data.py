"""Which data of a service stay on this node when the service moves?

These are the places where its processes and containers write (`linux/tracking/data_paths`), outside its file
systems, the directories that it syncs, and the paths in `node_paths`. The answer is the same for every kind
of application and every agent. It only warns. Runs in: a worker of the daemon's runner; `hbmgr add`.
"""

from __future__ import annotations

import contextlib
import functools
import glob
import os
import shlex
from typing import Iterator, Mapping, Sequence

from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.run_tool import run
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.declared import Containers, processes_of
from opensvc_hb.linux.kernel_files import all_pids, names_in
from opensvc_hb.linux.managers import unit_groups
from opensvc_hb.linux.managers.libvirt_files import machine_processes
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking import recent_writes
from opensvc_hb.linux.tracking.data_paths import DataFinder, DataPlace, is_below
from opensvc_hb.linux.tracking.process_tags import TagReader
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding, HoldingKind, container_notes, names_of
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.values import Kind

_PROCESS_CACHE_S = 5.0  # how long one scan of /proc is reused for further services


def node_local_data(
    root: Root, config: ResolvedConfig, holdings: Sequence[Holding], extra_paths: Sequence[DataPlace] = ()
) -> list[DataPlace]:
    """Return the places with data that will not move, also those of `extra_paths`; raises HbError."""
    covered = covered_paths(root, config, holdings)
    finder = DataFinder(read_mounts(), covered)
    declared = [holding for holding in holdings if holding.kind in CONTAINER_KINDS]
    containers = Containers(declared, run).existing()
    container_ids = [container.id for container in containers]
    container_ids += names_in(str(container_notes(str(root.run), config.svcname)))
    processes = list(processes_of(container_ids))
    for machine in names_of(holdings, HoldingKind.MACHINE):
        processes += machine_processes(machine)
    places: list[DataPlace] = []
    for pid in (*(process.pid for process in processes), *service_pids(root, config.svcname, holdings)):
        places += finder.of_process(pid)
    for container in containers:
        if not container.is_alive:
            for target, source in container.writable.items():
                places += finder.of_mount([source], target)
    for write in recent_writes.read(str(root.run), config.svcname):
        places += finder.of_file(write.path, f"{write.program} wrote there")
    return top_paths([place for place in (*places, *extra_paths) if not is_below(place.path, covered)])


def covered_paths(root: Root, config: ResolvedConfig, holdings: Sequence[Holding]) -> list[str]:
    """Return the paths whose files move with a service, or are meant to stay."""
    mount_points = names_of(holdings, HoldingKind.MOUNT_POINT)
    return [*mount_points, str(root.outputs), str(root.log), *excluded_paths(config)]


def service_pids(root: Root, svcname: str, holdings: Sequence[Holding]) -> list[int]:
    """Return the processes of a service's units and start scripts."""
    unit_pids = []
    for unit in unit_groups.units_of(holdings):
        for process in unit_groups.processes_of(unit):
            unit_pids.append(process.pid)
    return [*unit_pids, *_tagged_pids(str(root.run), int(boottime() / _PROCESS_CACHE_S)).get(svcname, ())]


def top_paths(data_paths: Sequence[DataPlace]) -> list[DataPlace]:
    """Sort places, and drop those that lie in a directory which can move."""
    data_by_path: dict[str, DataPlace] = {}
    for data in sorted(data_paths, key=lambda outer: outer.path):
        if not is_below(data.path, (outer.path for outer in data_by_path.values() if not outer.obstacle)):
            data_by_path.setdefault(data.path, data)
    return list(data_by_path.values())


def local_data_warnings(
    root: Root, config: ResolvedConfig, holdings: Sequence[Holding], section: str
) -> list[str]:
    """Return the warning for a service that runs here and may move; `section` takes `node_paths`."""
    places = node_local_data(root, config, holdings)
    if not places:
        return []
    movable = [place.path for place in places if not place.obstacle]
    how = "docs/applications.md"
    if movable and section == DEFAULT and names_of(holdings, HoldingKind.MOUNT_POINT):
        how = shlex.join(["hbmgr", "move-data", config.svcname, *movable])
    paths = " ".join((*read_paths(config, section, "node_paths"), *(place.path for place in places)))
    return [
        f"data that will not move to another node: {', '.join(map(str, places))}. "
        f"Put them on its disk ({how}); if each node keeps its own, "
        f"write  node_paths = {paths}  into [{section}]"
    ]


def excluded_paths(config: ResolvedConfig) -> Iterator[str]:
    """Yield the paths that the service syncs, and those that are the node's own."""
    path_keywords = [(section, "src") for section in config.file.sections if section.startswith("sync#")]
    for section, keyword in (*path_keywords, (DEFAULT, "node_paths"), ("env", "node_paths")):
        for path in read_paths(config, section, keyword):
            yield from (path, *map(os.path.realpath, glob.glob(path)))  # noqa: PTH207 - an absolute pattern


def read_paths(config: ResolvedConfig, section: str, keyword: str) -> tuple[str, ...]:
    with contextlib.suppress(ValueError):  # validation of the file reports a bad value
        return tuple((config.value(section, scoped(keyword, "", kind=Kind.PATHS)) or "").split())
    return ()


@functools.lru_cache(maxsize=1)
def _tagged_pids(runtime_dir: str, _period: int) -> Mapping[str, list[int]]:
    """Return the processes that the services' starts have created, by service."""
    tag_reader = TagReader(runtime_dir)
    pids_by_service: dict[str, list[int]] = {}
    if tag_reader.reload():
        for pid in all_pids():
            tag = tag_reader.from_timer_slack(pid)
            if tag is not None and not tag.by_stop:
                pids_by_service.setdefault(tag.svcname, []).append(pid)
    return pids_by_service

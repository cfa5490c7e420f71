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
from opensvc_hb.linux.tracking.data_paths import DataFinder, DataPlace, is_below
from opensvc_hb.linux.tracking.process_tags import TagReader
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding, HoldingKind, container_notes
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.values import Kind

_PROCESS_CACHE_S = 5.0  # how long one scan of /proc is reused for further services


def node_local_data(
    root: Root, config: ResolvedConfig, holdings: Sequence[Holding], extra_paths: Sequence[DataPlace] = ()
) -> list[DataPlace]:
    """Return the places with data that will not move, also those of `extra_paths`; raises HbError."""
    mount_points = [obj.name for obj in holdings if obj.kind is HoldingKind.MOUNT_POINT]
    mount_points += [str(root.outputs), str(root.log), *excluded_paths(config)]
    finder = DataFinder(read_mounts(), mount_points)
    containers = Containers([p for p in holdings if p.kind in CONTAINER_KINDS], run).existing()
    container_ids = [
        *(obj.id for obj in containers),
        *names_in(str(container_notes(str(root.run), config.svcname))),
    ]
    vm_names = (p.name for p in holdings if p.kind is HoldingKind.MACHINE)
    processes = [*(p for name in vm_names for p in machine_processes(name)), *processes_of(container_ids)]
    pids = (*(obj.pid for obj in processes), *service_pids(root, config.svcname, holdings))
    places = [p for pid in pids for p in finder.of_process(pid)]
    for obj in (obj for obj in containers if not obj.is_alive):
        places += (p for target, source in obj.writable.items() for p in finder.of_mount([source], target))
    return top_paths([data for data in (*places, *extra_paths) if not is_below(data.path, mount_points)])


def service_pids(root: Root, svcname: str, holdings: Sequence[Holding]) -> list[int]:
    """Return the processes of a service's units and start scripts."""
    unit_pids = (p.pid for unit in unit_groups.units_of(holdings) for p in unit_groups.processes_of(unit))
    return [*unit_pids, *_tagged_pids(str(root.run), int(boottime() / _PROCESS_CACHE_S)).get(svcname, ())]


def top_paths(data_paths: Sequence[DataPlace]) -> list[DataPlace]:
    """Sort places, and drop those that lie in a directory which can move."""
    data_by_path: dict[str, DataPlace] = {}
    for data in sorted(data_paths, key=lambda outer: outer.path):
        if not is_below(data.path, (outer.path for outer in data_by_path.values() if not outer.obstacle)):
            data_by_path.setdefault(data.path, data)
    return list(data_by_path.values())


def local_data_warnings(root: Root, conf: ResolvedConfig, held: Sequence[Holding], section: str) -> list[str]:
    """Return the warning for a service that runs here and may move; `section` takes `node_paths`."""
    local_paths = node_local_data(root, conf, held)
    paths = " ".join((*read_paths(conf, section, "node_paths"), *(data.path for data in local_paths)))
    return [
        f"data that will not move to another node: {', '.join(map(str, local_paths))}. "
        "Put them on its disk (docs/applications.md); if each node keeps its own, "
        f"write  node_paths = {paths}  into [{section}]"
    ] * bool(local_paths)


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
    for pid in all_pids() if tag_reader.reload() else ():
        tag = tag_reader.from_timer_slack(pid)
        if tag is not None and not tag.by_stop:
            pids_by_service.setdefault(tag.svcname, []).append(pid)
    return pids_by_service

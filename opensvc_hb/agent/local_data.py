"""Which data of a service stay on this node when the service moves?

These are the places where its processes and containers write (`linux/written_places`), outside its file
systems, the directories that it syncs, and the paths in `node_paths`. The answer is the same for every kind
of application and every agent. It only warns. Runs in: a worker of the daemon's runner; `hbmgr add`.
"""

from __future__ import annotations

import contextlib
import functools
import glob
import os
from typing import Dict, Iterator, List, Mapping, Sequence, Tuple

from opensvc_hb.agent.command import run
from opensvc_hb.agent.service_file.keywords import scoped
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.ini import DEFAULT
from opensvc_hb.linux import containers, unit_groups
from opensvc_hb.linux.kernel_files import all_pids, names_in
from opensvc_hb.linux.lasting_mark import Marks
from opensvc_hb.linux.machine_files import machine_processes
from opensvc_hb.linux.mounts import read_mounts
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.written_places import Place, Places, is_below
from opensvc_hb.ownership import CONTAINER_KINDS, Holding, HoldingKind, container_notes
from opensvc_hb.paths import Root
from opensvc_hb.values import Kind

_LIST_KEPT_S = 5.0  # the services that one worker evaluates share one list of processes


def staying(
    root: Root, reading: ResolvedConfig, holdings: Sequence[Holding], more: Sequence[Place] = ()
) -> List[Place]:
    """Return the places with data that will not move, also those of `more`; raises HbError."""
    covered = [each.name for each in holdings if each.kind is HoldingKind.MOUNT_POINT]
    covered += [str(root.outputs), str(root.log), *listed_paths(reading)]
    places = Places(read_mounts(), covered)
    declared = containers.Containers([it for it in holdings if it.kind in CONTAINER_KINDS], run).found()
    ids = [*(each.id for each in declared), *names_in(str(container_notes(str(root.run), reading.svcname)))]
    machines = (it.name for it in holdings if it.kind is HoldingKind.MACHINE)
    processes = [*(it for name in machines for it in machine_processes(name)), *containers.processes_of(ids)]
    pids = (*(each.pid for each in processes), *own_pids(root, reading.svcname, holdings))
    found = [it for pid in pids for it in places.of_process(pid)]
    for each in (each for each in declared if not each.is_alive):
        found += (it for inner, source in each.written.items() for it in places.of_mount([source], inner))
    return outermost([place for place in (*found, *more) if not is_below(place.path, covered)])


def own_pids(root: Root, svcname: str, holdings: Sequence[Holding]) -> List[int]:
    """Return the processes of a service's units and start scripts."""
    of_units = (it.pid for unit in unit_groups.units_of(holdings) for it in unit_groups.processes_of(unit))
    return [*of_units, *_tagged(str(root.run), int(boottime() / _LIST_KEPT_S)).get(svcname, ())]


def outermost(found: Sequence[Place]) -> List[Place]:
    """Sort places, and drop those that lie in a directory which can move."""
    kept: Dict[str, Place] = {}
    for place in sorted(found, key=lambda each: each.path):
        if not is_below(place.path, (each.path for each in kept.values() if not each.obstacle)):
            kept.setdefault(place.path, place)
    return list(kept.values())


def warnings_of(root: Root, reading: ResolvedConfig, held: Sequence[Holding], section: str) -> List[str]:
    """Return the warning for a service that runs here and may move; `section` takes `node_paths`."""
    found = staying(root, reading, held)
    line = " ".join((*paths_in(reading, section, "node_paths"), *(place.path for place in found)))
    return [
        f"data that will not move to another node: {', '.join(map(str, found))}. "
        "Put them on its disk (docs/applications.md); if each node keeps its own, "
        f"write  node_paths = {line}  into [{section}]"
    ] * bool(found)


def listed_paths(reading: ResolvedConfig) -> Iterator[str]:
    """Yield the paths that the service syncs, and those that are the node's own."""
    named = [(section, "src") for section in reading.file.sections if section.startswith("sync#")]
    for section, keyword in (*named, (DEFAULT, "node_paths"), ("env", "node_paths")):
        for path in paths_in(reading, section, keyword):
            yield from (path, *map(os.path.realpath, glob.glob(path)))  # noqa: PTH207 - an absolute pattern


def paths_in(reading: ResolvedConfig, section: str, keyword: str) -> Tuple[str, ...]:
    with contextlib.suppress(ValueError):  # validation of the file reports a bad value
        return tuple((reading.value(section, scoped(keyword, "", kind=Kind.PATHS)) or "").split())
    return ()


@functools.lru_cache(maxsize=1)
def _tagged(runtime: str, _period: int) -> Mapping[str, List[int]]:
    """Return the processes that the services' starts have created, by service."""
    marks = Marks(runtime)
    found: Dict[str, List[int]] = {}
    for pid in all_pids() if marks.learn() else ():
        mark = marks.of(pid)
        if mark is not None and not mark.by_stop:
            found.setdefault(mark.svcname, []).append(pid)
    return found

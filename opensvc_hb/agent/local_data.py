"""Which data of a service stay on this node when the service moves?

These are the places where its processes and containers write (`linux/written_places`), outside its file
systems, the directories that it syncs, and the paths in `node_paths`. The answer is the same for every kind
of application and every agent. It only warns. Runs in: a worker of the daemon's runner; `hbmgr check`, `add`.
"""

from __future__ import annotations

import contextlib
import functools
import glob
import json
import os
from typing import Callable, Dict, Iterator, List, Mapping, Sequence, Tuple

from opensvc_hb.agent.command import run
from opensvc_hb.agent.holdings import within_limit
from opensvc_hb.agent.service_file.keywords import scoped
from opensvc_hb.agent.service_file.names import service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.sections import WORDS
from opensvc_hb.errors import HbError
from opensvc_hb.ini import DEFAULT, read
from opensvc_hb.linux import containers, run_file, started_mark, unit_groups
from opensvc_hb.linux.kernel_files import all_pids, names_in, text_of
from opensvc_hb.linux.lasting_mark import Marks
from opensvc_hb.linux.machine_files import machine_processes
from opensvc_hb.linux.mounts import read_mounts
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.written_places import Place, Places, is_below
from opensvc_hb.ownership import CONTAINER_KINDS, Holding, HoldingKind, container_notes
from opensvc_hb.paths import Root
from opensvc_hb.values import Kind

# The daemon looks this long after a start, then at doubled ages, and at least every LOOK_MAX_S.
FIRST_LOOK_S, LOOK_MAX_S = 10.0, 600.0
LOOK_LIMIT_S = 5.0
_LIST_KEPT_S = 5.0  # the services that one worker evaluates share one list of processes


def staying(
    root: Root, reading: ResolvedConfig, holdings: Sequence[Holding], more: Sequence[Place] = ()
) -> List[Place]:
    """Return the places with data that will not move, also those of `more`; raises HbError."""
    covered = [each.name for each in holdings if each.kind is HoldingKind.MOUNT_POINT]
    covered += [str(root.outputs), str(root.log), *_listed(reading)]
    places = Places(read_mounts(), covered)
    declared = containers.Containers([it for it in holdings if it.kind in CONTAINER_KINDS], run).found()
    ids = [*(each.id for each in declared), *names_in(str(container_notes(str(root.run), reading.svcname)))]
    processes = [
        *(it for unit in unit_groups.units_of(holdings) for it in unit_groups.processes_of(unit)),
        *(it for each in holdings if each.kind is HoldingKind.MACHINE for it in machine_processes(each.name)),
        *containers.processes_of(ids),
    ]
    tagged = _tagged(str(root.run), int(boottime() / _LIST_KEPT_S)).get(reading.svcname, ())
    found = [it for pid in (*(each.pid for each in processes), *tagged) for it in places.of_process(pid)]
    for each in (each for each in declared if not each.is_alive):
        found += (it for inner, source in each.written.items() for it in places.of_mount([source], inner))
    return outermost([place for place in (*found, *more) if not is_below(place.path, covered)])


def outermost(found: Sequence[Place]) -> List[Place]:
    """Sort places, and drop those that lie in a directory which can move."""
    kept: Dict[str, Place] = {}
    for place in sorted(found, key=lambda each: each.path):
        if not is_below(place.path, (each.path for each in kept.values() if not each.obstacle)):
            kept.setdefault(place.path, place)
    return list(kept.values())


def warnings_of(
    root: Root,
    node: str,
    svcname: str,
    holdings: Callable[[], Sequence[Holding]],
    section: str,
    at_once: bool,
) -> List[str]:
    """Return the warning for a service that runs here and may move; `section` takes `node_paths`.

    Without `at_once`, the result of the last look is used while it is recent.
    """
    if not started_mark.is_marked(root, svcname):
        return []

    def reading() -> ResolvedConfig:
        return ResolvedConfig(read(service_file(root, svcname), words=WORDS), svcname, node)

    def look() -> List[Place]:
        return staying(root, reading(), holdings()) if len(_paths(reading(), DEFAULT, "nodes")) != 1 else []

    try:
        found = look() if at_once else _now_and_then(root, svcname, look)
        if not found:
            return []
        listed, accepted = list(_listed(reading())), _paths(reading(), section, "node_paths")
    except (HbError, OSError) as error:
        return [f"{svcname}: it is unknown whether all its data move: {error}"] if at_once else []
    found = [place for place in found if not is_below(place.path, listed)]
    line = " ".join((*accepted, *(place.path for place in found)))
    return [
        f"{svcname}: data that will not move to another node: {', '.join(map(str, found))}. "
        "Put them on its disk (docs/applications.md); if each node keeps its own, "
        f"write  node_paths = {line}  into [{section}]"
    ] * bool(found)


def _now_and_then(root: Root, svcname: str, look: Callable[[], List[Place]]) -> List[Place]:
    """Return the result of the last look since the service's start; look again if that is due."""
    note, now = f"{root.run}/{svcname}.local-data", boottime()
    start = started_mark.mark_file(root, svcname).stat().st_mtime_ns  # it only tells one start from another
    noted, seen_at, due_at, found = json.loads(text_of(note) or "[0, 0, 0, []]")
    if noted != start:
        seen_at, found = now, []
    elif now < due_at:
        return [Place(*each) for each in found]
    else:  # a look that fails or hangs must not spoil the status
        found = within_limit({svcname: look}, LOOK_LIMIT_S).get(svcname, found)
    due_at = now + min(max(FIRST_LOOK_S, now - seen_at), LOOK_MAX_S)
    run_file.put(note, json.dumps([start, seen_at, due_at, found]).encode())
    return [Place(*each) for each in found]


def _listed(reading: ResolvedConfig) -> Iterator[str]:
    """Yield the paths that the service syncs, and those that are the node's own."""
    named = [(section, "src") for section in reading.file.sections if section.startswith("sync#")]
    for section, keyword in (*named, (DEFAULT, "node_paths"), ("env", "node_paths")):
        for path in _paths(reading, section, keyword):
            yield from (path, *map(os.path.realpath, glob.glob(path)))  # noqa: PTH207 - an absolute pattern


def _paths(reading: ResolvedConfig, section: str, keyword: str) -> Tuple[str, ...]:
    with contextlib.suppress(ValueError):  # the check of the file reports it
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

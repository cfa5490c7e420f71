"""Finds the data of a service that stay on this node when the service moves.

These are the places where its processes and containers write (`linux/tracking/data_paths`), outside its file
systems, the directories that it syncs, and the paths in `node_paths`. The answer is the same for every kind
of application and every agent. It only warns. The places are recorded, because the data are still here when
the service has left. Runs in: a worker of the daemon's runner; `hbmgr add`.
"""

import contextlib
import functools
import glob
import os
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatch
from itertools import chain
from pathlib import Path

from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sync_schedule import split_sources
from opensvc_hb.agent.config.values import value_of
from opensvc_hb.agent.run_tool import run
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.declared import PROJECT, Containers, is_one_off, processes_of, service_of
from opensvc_hb.linux.containers.docker_engine import Container
from opensvc_hb.linux.containers.node_engine import ENGINE, engine_folders
from opensvc_hb.linux.containers.stored_containers import stored_containers
from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.managers import unit_groups
from opensvc_hb.linux.managers.libvirt_files import machine_processes
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking import outside_needs, recent_writes, used_places
from opensvc_hb.linux.tracking.data_paths import (
    DataFinder,
    DataPlace,
    MountUser,
    is_below,
    may_be_data,
    written_files,
)
from opensvc_hb.linux.tracking.process_tags import tags_of_starts
from opensvc_hb.linux.tracking.used_places import UsedPlace
from opensvc_hb.node.atomic_file import WriteError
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
    places = [used.place for used in _places_in_use(root, config, holdings, covered)]
    places += _written_places(root, config.svcname, covered)
    return top_paths([place for place in (*places, *extra_paths) if not is_below(place.path, covered)])


def _places_in_use(
    root: Root, config: ResolvedConfig, holdings: Sequence[Holding], covered: Sequence[str]
) -> list[UsedPlace]:
    finder = DataFinder(read_mounts(), covered, list(excluded_paths(config)))
    declared = [holding for holding in holdings if holding.kind in CONTAINER_KINDS]
    containers = Containers(declared, run).existing()
    users = _mount_users(config, containers)
    pids = [process.pid for process in processes_of([*users, *_noted_containers(root, config.svcname)])]
    for machine in names_of(holdings, HoldingKind.MACHINE):
        pids += [process.pid for process in machine_processes(machine)]
    places: list[DataPlace] = []
    open_files: set[str] = set()
    for pid in (*pids, *service_pids(root, config.svcname, holdings)):
        cgroups = text_of(f"/proc/{pid}/cgroup") if users else ""
        user = next((user for container_id, user in users.items() if container_id in cgroups), MountUser())
        of_process = list(finder.of_process(pid, user))
        if of_process:
            places += of_process
            open_files.update(path for path, _ in written_files(pid) if not is_below(path, covered))
    for container in containers:
        if not container.is_alive and not is_one_off(container):
            for target, source in {**container.writable, **container.volume_paths}.items():
                places += finder.of_mount([os.path.realpath(source)], target, users[container.id])
    if ENGINE in holdings:
        paths = outside_needs.ContainerPaths(stored_containers(engine_folders().data), finder, run)
        places += [*paths.data_places(), *paths.stack_places()]
    uncovered = [place for place in places if not is_below(place.path, covered)]
    return [_with_paths(place, sorted(open_files)) for place in top_paths(uncovered)]


def _noted_containers(root: Root, svcname: str) -> Sequence[str]:
    return names_in(str(container_notes(str(root.run), svcname)))


def _mount_users(config: ResolvedConfig, containers: Sequence[Container]) -> dict[str, MountUser]:
    """Return each container by its ID. Only the driver of compose carries volumes without a name along."""
    sections = [section for section in config.file.sections if section.startswith("container#")]
    has_stacks = any(config.value(section, scoped("type", "")) == "compose" for section in sections)
    services = {
        container.id: (container.labels[PROJECT], service_of(container))
        for container in containers
        if PROJECT in container.labels and not is_one_off(container)
    }
    replica_counts = Counter(services.values())
    users = {}
    for container in containers:
        is_single = container.id in services and replica_counts[services[container.id]] == 1
        users[container.id] = MountUser(container.name, keeps_volumes=has_stacks and is_single)
    return users


def _with_paths(place: DataPlace, open_files: Sequence[str]) -> UsedPlace:
    paths = [path for path in open_files if is_below(path, [place.path]) and may_be_data(path)]
    # A directory with an obstacle has the files of others, too, or is a path inside a container.
    if not paths and (not place.obstacle or Path(place.path).is_file()):
        paths = [place.path]
    return UsedPlace(place, tuple(paths[: recent_writes.FILES_OF_A_FOLDER_MAX]))


def _written_places(root: Root, svcname: str, covered: Sequence[str]) -> Iterator[DataPlace]:
    writes = recent_writes.read(root, svcname)
    if writes:
        finder = DataFinder(read_mounts(), covered)
        for write in writes:
            yield from finder.of_file(write.path, f"{write.program} wrote there")


def _update_record(
    root: Root, svcname: str, in_use: Sequence[UsedPlace], covered: Sequence[str]
) -> list[DataPlace]:
    """Return the places in use and the recorded ones that still have data, and record these."""
    recorded = used_places.read(root, svcname)
    by_path = {used.place.path: used for used in recorded if used.has_data(covered)}
    by_path.update({used.place.path: used for used in in_use})
    current = sorted(by_path.values())
    if current != recorded:
        with contextlib.suppress(OSError, WriteError):  # the next round tries again
            used_places.save(root, svcname, current)
    return [used.place for used in current]


def note_left_behind(root: Root, svcname: str, places: Sequence[DataPlace]) -> None:
    """Record the places that `hbmgr add` has not moved; raises HbError and OSError.

    The application may never be seen to write there. Like any place, each warns until the file covers it.
    """
    if places:
        by_path = {used.place.path: used for used in used_places.read(root, svcname)}
        by_path.update({place.path: UsedPlace(place, (place.path,)) for place in places})
        used_places.save(root, svcname, sorted(by_path.values()))


def has_records(root: Root, svcname: str) -> bool:
    try:
        return used_places.path_of(root, svcname).exists() or bool(recent_writes.read(root, svcname))
    except OSError:  # whoever reads the records reports the error
        return True


def forget_local_data(root: Root, svcname: str) -> None:
    recent_writes.forget(root, svcname)
    used_places.path_of(root, svcname).unlink(missing_ok=True)


def covered_paths(root: Root, config: ResolvedConfig, holdings: Sequence[Holding]) -> list[str]:
    """Return the paths whose files move with a service, or are meant to stay."""
    mount_points = names_of(holdings, HoldingKind.MOUNT_POINT)
    our_folders = (root.outputs, root.log, root.run, root.var)  # an action has the tag of its service
    return [*mount_points, *map(str, our_folders), *excluded_paths(config)]


def service_pids(root: Root, svcname: str, holdings: Sequence[Holding]) -> list[int]:
    """Return the processes of a service's units and start scripts."""
    processes = chain.from_iterable(map(unit_groups.processes_of, unit_groups.units_of(holdings)))
    unit_pids = [process.pid for process in processes]
    return [*unit_pids, *_tagged_pids(str(root.run), int(boottime() / _PROCESS_CACHE_S)).get(svcname, ())]


def top_paths(data_paths: Sequence[DataPlace]) -> list[DataPlace]:
    """Sort places, and drop those that lie in a directory which can move."""
    data_by_path: dict[str, DataPlace] = {}
    for data in sorted(data_paths, key=lambda outer: outer.path):
        if not is_below(data.path, (outer.path for outer in data_by_path.values() if not outer.obstacle)):
            data_by_path.setdefault(data.path, data)
    return list(data_by_path.values())


def local_data_warnings(
    root: Root, config: ResolvedConfig, holdings: Sequence[Holding], section: str, runs_here: bool
) -> list[str]:
    """Return the warning for a service that may move; `section` takes `node_paths`."""
    svcname = config.svcname
    covered = covered_paths(root, config, holdings)
    in_use = _places_in_use(root, config, holdings, covered) if runs_here else []
    recorded = _update_record(root, svcname, in_use, covered)
    places = top_paths([*recorded, *_written_places(root, svcname, covered)])
    if not places:
        return []
    where = config.node if runs_here else f"{config.node}, where {svcname} does not run now"
    movable = [place.path for place in places if not place.obstacle]
    advice = "Put them on its disk (docs/3-run/applications.md)."
    if movable and section == DEFAULT and names_of(holdings, HoldingKind.MOUNT_POINT):
        command = move_command(svcname, movable, config.node, needs_off=not runs_here)
        advice = f"To use them in place of the other nodes' files, run  {command}  on {config.node}."
        advice += f" That stops {svcname} during the copy."
    paths = " ".join((*read_paths(config, section, "node_paths"), *(place.path for place in places)))
    return [
        f"data that will not move to another node: {', '.join(map(str, places))}. "
        f"They are on {where}. {advice} "
        f"If each node keeps its own, write  node_paths = {paths}  into [{section}]"
    ]


def move_command(svcname: str, paths: Sequence[str], node: str, needs_off: bool) -> str:
    """Return the line that brings a node's directories to the service's disk, if it is typed there."""
    command = shlex.join(["hbmgr", "move-data", svcname, *paths, "--data-from", node])
    # The service is to run again even if the move is refused.
    return f"hbmgr off {svcname} && {command}; hbmgr on {svcname}" if needs_off else command


def excluded_paths(config: ResolvedConfig) -> Iterator[str]:
    """Yield the paths that the service syncs, and those that are the node's own."""
    path_keywords = [(section, "src") for section in config.file.sections if section.startswith("sync#")]
    for section, keyword in (*path_keywords, (DEFAULT, "node_paths"), ("env", "node_paths")):
        for path in read_paths(config, section, keyword):
            yield from (path, *map(os.path.realpath, glob.glob(path)))  # noqa: PTH207 - an absolute pattern


def read_paths(config: ResolvedConfig, section: str, keyword: str) -> tuple[str, ...]:
    return tuple(split_sources(value_of(config, section, keyword, Kind.PATHS)))


@functools.lru_cache(maxsize=1)
def _tagged_pids(runtime_dir: str, _period: int) -> Mapping[str, list[int]]:
    """Return the processes that the services' starts have created, by service."""
    pids_by_service: dict[str, list[int]] = {}
    for pid, tag in tags_of_starts(runtime_dir):
        pids_by_service.setdefault(tag.svcname, []).append(pid)
    return pids_by_service


def is_accepted(name: str, accepted: Sequence[str]) -> bool:
    """Tell whether one of the words of `accept_differences` covers a path or a name."""
    return is_below(name, accepted) or any(fnmatch(name, pattern) for pattern in accepted)

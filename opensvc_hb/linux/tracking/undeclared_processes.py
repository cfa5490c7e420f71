"""Finds the processes that work for a service, or on its data, and belong to no service by declaration.

Such a process descends from one of the service's units, uses one of its file systems, or listens on one of
its addresses. A process that only reads, as a backup does, is left out.
Only /proc is read. The result is reported; nothing is stopped because of it.
Runs in: a worker of the daemon's runner.

A script that somebody else has run, such as OpenHA before a migration, leaves processes without a tag.
Nothing shows that its stop would leave such an adopted process, so no warning may say that.
"""

import functools
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from opensvc_hb.linux.kernel_files import command_line, open_files, text_of
from opensvc_hb.linux.managers.systemd_unit import is_linked_to_target
from opensvc_hb.linux.managers.unit_drop_ins import UNIT_FOLDER
from opensvc_hb.linux.managers.unit_graph import has_node_unit_name
from opensvc_hb.linux.managers.unit_groups import unit_of_group, units_of
from opensvc_hb.linux.network.listeners import TCP, read_listeners
from opensvc_hb.linux.process.table import Process, read_pid, ticks_now
from opensvc_hb.linux.process.terminate import is_our_cmd
from opensvc_hb.linux.storage.mount_users import is_open_for_writing
from opensvc_hb.linux.storage.mounts import Mount, parse_mountinfo, read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below, link_of
from opensvc_hb.linux.tracking.escaped import escaped_from
from opensvc_hb.linux.tracking.process_tags import has_tag
from opensvc_hb.linux.tracking.started_flag import started_at
from opensvc_hb.node.ownership import Holding, HoldingKind, addresses_of, names_of
from opensvc_hb.node.state_file import StateFile

_CONTAINER_GROUP = re.compile(r"/(docker|libpod)[-/](?:conmon-|payload-)?([0-9a-f]{64})")
_JOB_RUNNER = re.compile(r"(crond?|anacron|atd|sshd?|rsyncd?)\.service")
# The units from which OpenHA, an agent or a person runs scripts. Any other unit has started its own program.
_SCRIPT_RUNNER = re.compile(r"(opensvc.*|openha|ezha|rc-local|sshd?)\.service")


@dataclass(frozen=True)
class Place:
    """Where a process runs, by its control group."""

    unit: str = ""  # the system's service unit; "" in a login session or a scope
    engine: str = ""  # docker or podman; "" outside root's containers
    container_id: str = ""


@dataclass(frozen=True)
class UndeclaredProcess:
    """An undeclared process, and what ties it to a service."""

    process: Process
    place: Place
    tie: str  # a phrase for a message, such as "uses /srv/data"
    origin: str = ""  # the service's unit from which it descends, if that is proven

    @property
    def is_descendant(self) -> bool:
        return bool(self.origin)


@dataclass(frozen=True)
class _Usage:
    """What one process uses."""

    process: Process
    place: Place
    files: frozenset[str]  # paths, and sockets by their names in /proc/PID/fd
    volumes: tuple[Mount, ...]  # the mounts of its container


def place_of(cgroups: str) -> Place:
    """Interpret /proc/PID/cgroup. In user.slice anybody can choose the names."""
    if "/user.slice/" in cgroups:
        return Place()
    units = (unit_of_group(line) for line in cgroups.splitlines())
    unit = next((unit for unit in units if unit.endswith(".service")), "")
    container = _CONTAINER_GROUP.search(cgroups)
    if container is None:
        return Place(unit)
    return Place(unit, "docker" if container[1] == "docker" else "podman", container[2])


class UndeclaredFinder:
    """Reads once what the undeclared processes use, and answers for any number of services."""

    def __init__(self, undeclared: Collection[Process]) -> None:
        self._undeclared = undeclared
        self._mounts = read_mounts()

    def find(self, holdings: Sequence[Holding]) -> Iterator[UndeclaredProcess]:
        unit_by_pid = {found.process.pid: found.unit for found in escaped_from(units_of(holdings))}
        mount_points = names_of(holdings, HoldingKind.MOUNT_POINT)
        mounts = [mount for mount in self._mounts if mount.mount_point in mount_points]
        addresses = addresses_of(holdings)
        sockets = {name: address for name, address in self._listeners.items() if address in addresses}
        if not (unit_by_pid or mounts or sockets):
            return
        for usage in self._usages:
            unit = unit_by_pid.get(usage.process.pid, "")
            ties = [f"descends from {unit}"] if unit else []
            ties += [f"uses {mount.mount_point}" for mount in mounts if _uses_mount(usage, mount)]
            ties += [f"listens on {address}" for name, address in sockets.items() if name in usage.files]
            if ties and command_line(usage.process.pid):  # a process that has ended shows no descent
                yield UndeclaredProcess(usage.process, usage.place, ties[0], unit)

    @functools.cached_property
    def _listeners(self) -> dict[str, str]:
        return {
            name: listener.address for name, listener in read_listeners().items() if listener.protocol == TCP
        }

    @functools.cached_property
    def _usages(self) -> list[_Usage]:
        return list(filter(None, map(self._usage_of, self._undeclared)))

    def _usage_of(self, process: Process) -> _Usage | None:
        """Return None for the kernel's threads, our own programs, and managers that act for others."""
        argv = command_line(process.pid)
        place = place_of(text_of(f"/proc/{process.pid}/cgroup"))
        is_manager = process.pid == 1 or (bool(place.unit) and has_node_unit_name(place.unit))
        if not argv or is_manager or is_our_cmd(argv):
            return None
        if place.engine:  # a container's paths are not the node's
            sockets = frozenset(name for _, name in open_files(process.pid) if name.startswith("socket:"))
            return _Usage(process, place, sockets, self._used_volumes(process.pid, sockets))
        files = {name for link, name in open_files(process.pid) if is_open_for_writing(link)}
        files.add(link_of(process.pid, "exe"))
        if place.unit and (not files.isdisjoint(self._listeners) or _is_daemon(place.unit)):
            files.add(link_of(process.pid, "cwd"))
        return _Usage(process, place, frozenset(files), ())

    def _used_volumes(self, pid: int, sockets: frozenset[str]) -> tuple[Mount, ...]:
        volumes = volumes_in(parse_mountinfo(text_of(f"/proc/{pid}/mountinfo")), self._mounts)
        is_server = bool(sockets) and not sockets.isdisjoint(read_listeners(str(pid)))
        return tuple(volume for volume in volumes if is_server or "ro" not in volume.options)


def _is_daemon(unit: str) -> bool:
    """Tell whether the boot starts a unit for lasting work. A daemon may open its files only briefly."""
    return not _JOB_RUNNER.fullmatch(unit) and is_linked_to_target(unit, str(UNIT_FOLDER))


def volumes_in(table: Sequence[Mount], node_mounts: Sequence[Mount]) -> tuple[Mount, ...]:
    """Return a container's mounts, except those in a view of the node's whole tree, as a monitor has it."""
    node_roots = {(mount.device, mount.root) for mount in node_mounts if mount.mount_point == "/"}
    views = [mount.mount_point for mount in table if (mount.device, mount.root) in node_roots]
    return tuple(mount for mount in table if not is_below(mount.mount_point, views))


def _uses_mount(usage: _Usage, mount: Mount) -> bool:
    if any(volume.device == mount.device and is_below(volume.root, [mount.root]) for volume in usage.volumes):
        return True
    prefix = f"{mount.mount_point}/"
    return mount.mount_point in usage.files or any(name.startswith(prefix) for name in usage.files)


def note_adoption(runtime: str, svcname: str, holdings: Sequence[Holding]) -> int | None:
    """Return the clock tick at which this run was first observed; None if no script of it is adopted."""
    if all(has_tag(runtime, svcname, rid) for rid in names_of(holdings, HoldingKind.LAUNCHER)):
        return None
    file = StateFile(f"{runtime}/{svcname}.adopted", tuple[float, int], as_words=True)
    this_run = started_at(runtime, svcname)
    noted_run, ticks = file.read((None, 0))
    if noted_run != this_run:
        ticks = ticks_now()
        file.try_write((this_run, ticks))
    return ticks


def may_be_adopted(found: UndeclaredProcess, adopted_ticks: int | None) -> bool:
    place = found.place
    has_manager = bool(place.engine or (place.unit and not _SCRIPT_RUNNER.fullmatch(place.unit)))
    if adopted_ticks is None or has_manager or found.is_descendant:
        return False
    process = found.process
    parent = read_pid(process.parent) if process.parent > 1 else None  # a server replaces its workers
    return (parent or process).started_ticks <= adopted_ticks

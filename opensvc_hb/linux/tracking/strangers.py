"""Which processes work for a service, or on its data, and belong to no service by declaration?

Such a stranger descends from one of the service's units, uses one of its file systems, or listens on one of
its addresses. Only /proc is read. The result is reported; nothing is stopped because of it.
Runs in: a worker of the daemon's runner.
"""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import re
import struct
from dataclasses import dataclass
from pathlib import Path
from typing import Collection, Iterator, Optional, Sequence

from opensvc_hb.linux.kernel_files import command_line, open_files, text_of
from opensvc_hb.linux.managers.unit_graph import has_node_unit_name
from opensvc_hb.linux.managers.unit_groups import unit_of_group, units_of
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.process.terminate import is_our_cmd
from opensvc_hb.linux.storage.mount_users import is_open_for_writing
from opensvc_hb.linux.storage.mounts import Mount, parse_mountinfo, read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.escaped import escaped_from
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of

_CONTAINER_GROUP = re.compile(r"/(docker|libpod)[-/](?:conmon-|payload-)?([0-9a-f]{64})")
_LISTEN_STATE = "0A"  # in /proc/net/tcp; see proc_net(5)


@dataclass(frozen=True)
class Place:
    """Where a process runs, by its control group."""

    unit: str = ""  # the system's service unit; "" in a login session or a scope
    engine: str = ""  # docker or podman; "" outside root's containers
    container_id: str = ""


@dataclass(frozen=True)
class Stranger:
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


def tcp_listeners() -> dict[str, str]:
    """Return each listening socket's hexadecimal ADDRESS:PORT, by the name that /proc/PID/fd gives it."""
    socket_lines = (text_of("/proc/net/tcp") + "\n" + text_of("/proc/net/tcp6")).splitlines()
    listen_rows = (fields for fields in map(str.split, socket_lines) if fields[3:4] == [_LISTEN_STATE])
    return {f"socket:[{fields[9]}]": fields[1] for fields in listen_rows}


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


class StrangerFinder:
    """Reads once what the undeclared processes use, and answers for any number of services."""

    def __init__(self, undeclared: Collection[Process]) -> None:
        self._undeclared = undeclared
        self._mounts = read_mounts()

    def find(self, holdings: Sequence[Holding]) -> Iterator[Stranger]:
        unit_by_pid = {found.process.pid: found.unit for found in escaped_from(units_of(holdings))}
        mount_points = names_of(holdings, HoldingKind.MOUNT_POINT)
        mounts = [mount for mount in self._mounts if mount.mount_point in mount_points]
        addresses = _addresses_of(holdings)
        sockets = {name: address for name, address in self._listeners.items() if address in addresses}
        if not (unit_by_pid or mounts or sockets):
            return
        for usage in self._usages:
            unit = unit_by_pid.get(usage.process.pid, "")
            ties = [f"descends from {unit}"] if unit else []
            ties += [f"uses {mount.mount_point}" for mount in mounts if _uses_mount(usage, mount)]
            ties += [f"listens on {address}" for name, address in sockets.items() if name in usage.files]
            if ties and command_line(usage.process.pid):  # a process that has ended shows no descent
                yield Stranger(usage.process, usage.place, ties[0], unit)

    @functools.cached_property
    def _listeners(self) -> dict[str, str]:
        return {name: _decode_address(text) for name, text in tcp_listeners().items()}

    @functools.cached_property
    def _usages(self) -> list[_Usage]:
        return list(filter(None, map(self._usage_of, self._undeclared)))

    def _usage_of(self, process: Process) -> Optional[_Usage]:
        """Return None for the kernel's threads, our own programs, and managers that act for others."""
        argv = command_line(process.pid)
        place = place_of(text_of(f"/proc/{process.pid}/cgroup"))
        is_manager = process.pid == 1 or (bool(place.unit) and has_node_unit_name(place.unit))
        if not argv or is_manager or is_our_cmd(argv):
            return None
        if place.engine:  # a container's paths are not the node's
            sockets = (name for _, name in open_files(process.pid) if name.startswith("socket:"))
            table = parse_mountinfo(text_of(f"/proc/{process.pid}/mountinfo"))
            return _Usage(process, place, frozenset(sockets), volumes_in(table, self._mounts))
        return _Usage(process, place, frozenset(_files_of(process.pid, is_daemon=bool(place.unit))), ())


def _files_of(pid: int, is_daemon: bool) -> Iterator[str]:
    """Yield the files that a process uses. A person who only stands in a directory, or reads, uses none."""
    for link, name in open_files(pid):
        if is_daemon or is_open_for_writing(link):
            yield name
    for link in ("exe", "cwd") if is_daemon else ("exe",):
        with contextlib.suppress(OSError):  # the process has ended
            yield str(Path(f"/proc/{pid}/{link}").readlink())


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


def _addresses_of(holdings: Sequence[Holding]) -> set[str]:
    return {name.partition(" on ")[0] for name in names_of(holdings, HoldingKind.ADDRESS)}


def _decode_address(text: str) -> str:
    """Convert an ADDRESS:PORT of /proc/net, which has words of 32 bits in the machine's byte order."""
    words = re.findall(".{8}", text.partition(":")[0])
    address = ipaddress.ip_address(b"".join(struct.pack("=I", int(word, 16)) for word in words))
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(address)

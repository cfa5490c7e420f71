"""Lists what one node has of an existing service. Changes nothing."""

from __future__ import annotations

import contextlib
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Iterator, Optional

from opensvc_hb.admin.host.disks import identity_of
from opensvc_hb.admin.host.services import own_file_text, service_files, values_in
from opensvc_hb.admin.kinds.table import DISK_KINDS
from opensvc_hb.admin.nodes.request import REPLY_TIMEOUT_S, request
from opensvc_hb.agent.config.data_copies import data_sections
from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.late_writes import reserves_disks, undecided_sections
from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.mount_points import is_guarded
from opensvc_hb.errors import HbError
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.managers.unit_triggers import bound_triggers
from opensvc_hb.linux.tracking import mount_flag
from opensvc_hb.node import daemon_queries
from opensvc_hb.node.daemon_queries import query_status
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.tried_disks import RESERVING, read_outcome
from opensvc_hb.parsing.values import Kind


@dataclass(frozen=True)
class Parts:
    """The reply to `find_parts`."""

    exists: bool
    is_loaded: bool
    named_by: tuple[str, ...]  # the services that have a relation to it
    mounts: tuple[tuple[str, str], ...]  # the command and the mount point of each file system
    units: tuple[str, ...]
    drop_ins: tuple[str, ...]
    mounted_on: Optional[str] = None  # the node that has its disks for maintenance
    triggers: tuple[str, ...] = ()  # the socket and path units that `add` has taken from the boot
    disk_sharers: tuple[str, ...] = ()  # the other services that mount one of its devices
    reserving_text: Optional[str] = None  # its file, if that reserves disks
    own_layers: tuple[tuple[str, str], ...] = ()  # kind and name of the disk layers that only it has
    has_copies: bool = False  # a [sync#N] copies its data to the other nodes
    ran_last: bool = False  # the daemon knows that no other node has started it since this one has
    addresses: tuple[str, ...] = ()  # those that move with it
    has_provider: bool = False  # a command has a provider or DNS send the clients to its node


@request("service parts", REPLY_TIMEOUT_S)
def find_parts(root: Root, node: str, service: str) -> Parts:
    """Tell whether a node has a service, which units it guards, and how its data are mounted."""
    drop_ins = DropIns(str(root.run), run)
    units = sorted(
        unit for unit, owner in drop_ins.installed().items() if owner == service and root.top == Path("/")
    )
    triggers = bound_triggers(units)
    units = [unit for unit in units if unit not in triggers]
    services = query_status(root)["services"]
    hb_names = {key for key, info in services.items() if service in (key, info["service"])}
    named_by = []
    for key, info in services.items():
        if any(relation["service"] in hb_names for relation in info.get("relations", ())):
            named_by.append(key)
    return Parts(
        exists=bool(service_files(root, service)),
        is_loaded=bool(hb_names),
        named_by=tuple(named_by),
        mounts=tuple(_mount_commands(root, node, service)),
        units=tuple(units),
        drop_ins=tuple(str(drop_ins.mounts_path(unit)) for unit in units),
        mounted_on=mount_flag.mounting_node(root, service) or None,
        triggers=triggers,
        disk_sharers=_disk_sharers(root, node, service),
        own_layers=_own_layers(root, node, service),
        reserving_text=_reserving_text(root, node, service),
        has_copies=_has_copies(root, node, service),
        ran_last=_ran_last(root, node, service),
        addresses=_values(root, node, service, "ipname"),
        has_provider="provider" in _values(root, node, service, "type"),
    )


def _values(root: Root, node: str, name: str, keyword: str) -> tuple[str, ...]:
    with contextlib.suppress(HbError):  # a missing or invalid file names none
        config = Loader(root, node).read_config(name)
        return tuple(values_in(config, [keyword]))
    return ()


def _has_copies(root: Root, node: str, name: str) -> bool:
    with contextlib.suppress(HbError):  # a missing or invalid file copies nothing
        return bool(data_sections(Loader(root, node).read_config(name)))
    return False


def _ran_last(root: Root, node: str, name: str) -> bool:
    with contextlib.suppress(HbError, KeyError):  # the file is invalid, or a node has not reported
        others = set(Loader(root, node).read_config(name).nodes) - {node}
        epochs = daemon_queries.query(root, {"request": "instance", "service": name})["epochs"]
        return all(epochs[node] > epochs[other] for other in others)
    return False


def _reserving_text(root: Root, node: str, name: str) -> Optional[str]:
    agent = choose_agent(root).active
    if agent is not None and not agent.keeps_status:  # its keys are not ours
        return None
    with contextlib.suppress(HbError):  # a missing or invalid file reserves nothing
        config = Loader(root, node).read_config(name)
        has_passed_trial = read_outcome(root, name) in RESERVING and undecided_sections(config)
        if has_passed_trial or reserves_disks(config):
            return own_file_text(root, name)
    return None


def _mount_commands(root: Root, node: str, name: str) -> list[tuple[str, str]]:
    """Return the command that mounts each file system of a service, with its mount point."""
    commands = []
    for fs_type, device, mount_point in _file_systems(root, node, name):
        mount_flags = ["--bind"] if fs_type in ("bind", "none") else ["-t", fs_type]
        making = ["-o", "X-mount.mkdir"] if _guards_jobs(root, node, name) else []
        commands.append((shlex.join(["mount", *mount_flags, device, mount_point, *making]), mount_point))
    if commands:
        activations = []
        for kind, layer in _layers(root, node, name):
            activations += DISK_KINDS[kind].activations(layer)
        first_command, mount_point = commands[0]
        commands[0] = (" && ".join([*activations, first_command]), mount_point)
    return commands


def _guards_jobs(root: Root, node: str, name: str) -> bool:
    with contextlib.suppress(HbError):  # an invalid file has removed no mount point
        return is_guarded(root, Loader(root, node).service(name))
    return False


def _file_systems(root: Root, node: str, name: str) -> Iterator[tuple[str, str, str]]:
    """Yield the type, the device and the mount point of each file system that has data of a service."""
    with contextlib.suppress(HbError, ValueError):  # a missing or invalid file names none
        config = Loader(root, node).read_config(name)
        for section in config.file.sections:
            if not section.startswith("fs#"):
                continue
            keywords = (scoped(item, "", kind=Kind.DEVICE) for item in ("type", "dev", "mnt"))
            fs_type, device, mount_point = (config.value(section, keyword) for keyword in keywords)
            if device and mount_point and fs_type != "tmpfs":
                yield fs_type or "auto", device, mount_point


def _disk_sharers(root: Root, node: str, name: str) -> tuple[str, ...]:
    def devices_of(svcname: str) -> set[str]:
        file_systems = _file_systems(root, node, svcname)
        devices = [device for fs_type, device, _ in file_systems if fs_type not in ("bind", "none")]
        return set(map(identity_of, devices))

    devices = devices_of(name)
    return tuple(other for other in list_services(root) if other != name and devices & devices_of(other))


def _layers(root: Root, node: str, name: str) -> Iterator[tuple[str, str]]:
    """Yield the kind and the name of each layer below the file systems of a service."""
    with contextlib.suppress(HbError, ValueError):  # a missing or invalid file names none
        config = Loader(root, node).read_config(name)
        for kind in DISK_KINDS.values():
            for layer in kind.layers(config):
                yield kind.name, layer


def _own_layers(root: Root, node: str, name: str) -> tuple[tuple[str, str], ...]:
    layers = set(_layers(root, node, name))
    for other in list_services(root):
        if layers and other != name:
            layers.difference_update(_layers(root, node, other))
    return tuple(sorted(layers))

"""Lists the kinds of applications and disks. A further one is a module and a line here."""

from collections.abc import Callable, Iterable, Mapping
from itertools import chain
from typing import TypeVar

from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.disks import device_of, persistent_paths
from opensvc_hb.admin.host.services import (
    APPLICATION_KEYWORDS,
    WHOLE_DOCKER,
    configured_values,
    own_file_text,
)
from opensvc_hb.admin.kinds.base import ApplicationKind, DiskFacts, StorageKind, WantedDisk
from opensvc_hb.admin.kinds.compose import ComposeKind
from opensvc_hb.admin.kinds.container import ContainerKind, ImageKind
from opensvc_hb.admin.kinds.disk import PlainDisk, device_errors, difference_errors
from opensvc_hb.admin.kinds.docker import DockerKind
from opensvc_hb.admin.kinds.machine import MachineKind
from opensvc_hb.admin.kinds.replicated import ReplicatedDisk
from opensvc_hb.admin.kinds.script import ScriptKind
from opensvc_hb.admin.kinds.unit import UnitKind
from opensvc_hb.admin.kinds.volume_group import VolumeGroup
from opensvc_hb.admin.nodes.request import REPLY_TIMEOUT_S, request
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.links.host_check import device_facts
from opensvc_hb.linux.storage.disks import disk_at
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import parse

APPLICATION_KINDS: Mapping[str, ApplicationKind] = {
    kind.option: kind
    for kind in (
        UnitKind(),
        ScriptKind(),
        ContainerKind(),
        ImageKind(),
        ComposeKind(),
        DockerKind(),
        MachineKind(),
    )
}
NO_APPLICATION = ApplicationKind()
# Each one adds to the facts of those before.
DISK_KINDS: Mapping[str, StorageKind] = {
    kind.name: kind for kind in (PlainDisk(), VolumeGroup(), ReplicatedDisk())
}

Answer = TypeVar("Answer")


def of_application_kinds(question: Callable[[ApplicationKind], Iterable[Answer]]) -> list[Answer]:
    return list(chain.from_iterable(map(question, APPLICATION_KINDS.values())))


def of_disk_kinds(question: Callable[[StorageKind], Iterable[Answer]]) -> list[Answer]:
    return list(chain.from_iterable(map(question, DISK_KINDS.values())))


def storage_layers(root: Root, node: str, service: str) -> list[tuple[StorageKind, str]]:
    """Return the kind and the name of each layer in a service's file on this node."""
    config = ResolvedConfig(parse(own_file_text(root, service), service, KEYS), service, node)
    return [(kind, layer) for kind in DISK_KINDS.values() for layer in kind.layers(config)]


def unmanaged_programs(root: Root, node: str) -> dict[str, tuple[str, ...]]:
    """Return the applications that run on this node and that no service names, by kind."""
    managed = {name.removesuffix(".service") for name in configured_values(root, node, *APPLICATION_KEYWORDS)}
    types = set(configured_values(root, node, "type"))
    if types & {"compose", "docker"}:  # docker as a whole would take the containers of those services
        managed.add(WHOLE_DOCKER)
    programs = {}
    for option, kind in APPLICATION_KINDS.items():
        running = [] if WHOLE_DOCKER in types and kind.uses_docker else kind.running()
        programs[option] = tuple(name for name in running if name.removesuffix(".service") not in managed)
    return programs


def disk_facts(root: Root, node: str, name: str, service: str) -> DiskFacts:
    """Return a disk's size and file system, and why `service` cannot have it."""
    facts = DiskFacts()
    for kind in DISK_KINDS.values():
        facts = kind.described(root, node, service, name, facts)
    return facts


@request("service disk", REPLY_TIMEOUT_S)
def describe_disk(root: Root, node: str, service: str, disk: str) -> DiskFacts:
    return disk_facts(root, node, disk, service)


def free_disks(root: Root, node: str) -> dict[str, DiskFacts]:
    """Return the disks that nobody uses and no service names, each by one persistent name."""
    used_devices = {device_of(device) for device in configured_values(root, node, "dev")}
    disks = {}
    for path in persistent_paths():
        device = device_facts(path)
        if isinstance(device, str) or device.in_use_by or device_of(path) in used_devices:
            continue
        used_devices.add(device_of(path))
        found = disk_at(path)
        if found is None or not found.is_snapshot:
            disks[path] = disk_facts(root, node, path, "")
    return {name: disk for name, disk in disks.items() if disk.is_usable}


def require_usable_disk(disk: WantedDisk) -> None:
    """Refuse a disk that the nodes do not see alike, or that cannot move between them."""
    errors = device_errors(disk) or of_disk_kinds(lambda kind: kind.errors(disk)) or difference_errors(disk)
    if errors:
        raise Refused("\n".join(errors))

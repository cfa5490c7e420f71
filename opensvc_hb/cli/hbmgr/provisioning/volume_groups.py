"""Is a new service's disk a logical volume, and can its group move between the nodes? Changes nothing.

Called by `inventory`.
"""

from __future__ import annotations

import contextlib
import re
from typing import Mapping, Optional

from opensvc_hb.agent.run_tool import run
from opensvc_hb.cli.hbmgr.provisioning.service_messages import DiskFacts, GroupFacts
from opensvc_hb.errors import HbError
from opensvc_hb.linux.storage import lvm
from opensvc_hb.linux.storage.disks import (
    Disk,
    DiskKind,
    activated_layer,
    mapper_path,
    volume_id,
    volume_name,
)

_BY_HAND = "write the service's file as docs/disks.md says"
_VOLUME_PATH = re.compile(r"/dev/mapper/(?:[^-/]|--)+-(?:[^-/]|--)+")


def inactive_volume(path: str, node: str, service_by_group: Mapping[str, str]) -> Optional[DiskFacts]:
    """Return the facts of a volume that LVM knows, but that has no device here; None for any other path."""
    if not _VOLUME_PATH.fullmatch(mapper_path(path)):
        return None
    group_name, _, name = volume_name(mapper_path(path).removeprefix("/dev/mapper/")).partition("/")
    with contextlib.suppress(HbError):  # without LVM, the path simply does not exist
        group = lvm.volume_group(run, group_name)
        if group is None:
            commands = [f"lvmdevices --adddev {disk}" for disk in lvm.hidden_disks(run, group_name)]
            problem = f"is not in LVM's devices file: run {'; '.join(commands)}"
            return DiskFacts(problem) if commands else None
        if any(volume.name == name for volume in group.volumes):
            facts = _group_facts(group, name, node, service_by_group)
            return DiskFacts(lasting_id=volume_id(group.uuid, name), group=facts, is_inactive=True)
    return None


def group_of_disk(disk: Disk, node: str, service_by_group: Mapping[str, str]) -> Optional[GroupFacts]:
    """Return what has to move with a device; None if the device needs no activation."""
    layer = activated_layer(disk)
    if layer is None:
        return None
    for array in (each for each in disk.layers() if each.kind is DiskKind.ARRAY):
        obstacle = (
            f"needs the RAID array {array.path}, which only one node at a time may assemble: {_BY_HAND}"
        )
        return GroupFacts(obstacle=obstacle, is_array=True)
    if layer != disk:
        obstacle = f"lies on the logical volume {layer.path}, which only one node at a time may have active"
        return GroupFacts(obstacle=f"{obstacle}: name the volume itself")
    cause = f"is a logical volume, and its group {disk.group} has to move with the service"
    try:
        group = lvm.volume_group(run, disk.group)
        if group is None:
            return GroupFacts(obstacle=f"{cause}, but LVM does not find that group: see vgs")
        return _group_facts(group, volume_name(disk.mapper_name).partition("/")[2], node, service_by_group)
    except HbError as error:
        return GroupFacts(obstacle=f"{cause}, but LVM gives no report: {error}")


def _group_facts(
    group: lvm.VolumeGroup, volume: str, node: str, service_by_group: Mapping[str, str]
) -> GroupFacts:
    """Raises ActionError."""
    activates_at_boot = bool(lvm.boot_warning(group, lvm.lvm_settings(run), node, has_generator=True))
    in_use = [other.path for other in group.volumes if other.is_open and other.path and other.name != volume]
    moves = f"is a volume of the group {group.name}, which moves as a whole"
    obstacle = ""
    if group.name in service_by_group:
        obstacle = (
            f"{moves}, and {service_by_group[group.name]} uses it: give each service a group of its own"
        )
    elif in_use:
        obstacle = f"{moves}, and {' and '.join(in_use)} is in use: give the service a group of its own"
    elif activates_at_boot and not group.has_auto_flag:
        obstacle = (
            f"is a volume of the group {group.name}, which each boot activates: leave that group out of "
            "auto_activation_volume_list in lvm.conf"
        )
    return GroupFacts(group.name, bool(group.active), activates_at_boot, obstacle)

"""Finds the units that could touch a service's disk on a spare node, and the condition that blocks each.

A unit's own drop-in does not help: systemd starts what a unit requires before it tests the unit's conditions.
For the same reason a blocked mount would still have its disk checked, so that check is blocked too.
A mount point is blocked even without a line in fstab, because such a line may be added at any time.

Changes nothing; `linux/managers/unit_drop_ins` writes the files. No mounted file system is accessed.
"""

from collections.abc import Sequence

from opensvc_hb.linux.managers.unit_quoting import condition_path, path_as_name
from opensvc_hb.linux.storage.disk_names import device_link
from opensvc_hb.linux.storage.disks import device_number, mapper_path
from opensvc_hb.linux.storage.mounts import real_path
from opensvc_hb.linux.storage.system_mounts import SystemMount

NEVER = "ConditionPathExists=!/"
# A wrong `dev` or `mnt` must not keep the node from booting.
_NODE_FOLDERS = frozenset({"/", "/boot", "/boot/efi", "/efi", "/etc", "/usr", "/var", "/var/lib", "/var/log"})
_UNIT_NAME_MAX = 253  # a file's name has 255 bytes at most, and that of the drop-in's folder ends in ".d"


def blocking_conditions(
    dev: str, mnt: str, system: Sequence[SystemMount], mount_points: frozenset[str]
) -> dict[str, str]:
    """Return the condition for each unit; `mount_points` are those of the kernel's table."""
    own_point = real_path(mnt, mount_points, on_root_only=True)
    if own_point in _NODE_FOLDERS:
        return {}
    own_unit = f"{path_as_name(own_point)}.mount"
    conditions = {own_unit: NEVER}
    for mount in system:
        point = real_path(mount.mount_point, mount_points, on_root_only=True)
        is_same = _is_same_disk(mount.source, dev, mount_points)
        if is_same and point in _NODE_FOLDERS:
            return {}
        if point == own_point and is_same is False:  # the node's own mount; the driver reports the clash
            conditions.pop(own_unit, None)
        elif point == own_point or is_same:
            # On the node that has the disk, a second mount of it does no harm.
            condition = NEVER if point == own_point else f"ConditionPathIsMountPoint={condition_path(mnt)}"
            conditions[f"{path_as_name(point)}.mount"] = condition
            conditions[f"{path_as_name(point)}.automount"] = condition
            conditions[f"systemd-fsck@{path_as_name(device_link(mount.source))}.service"] = NEVER
    return {unit: condition for unit, condition in conditions.items() if len(unit) <= _UNIT_NAME_MAX}


def _is_same_disk(source: str, dev: str, mount_points: frozenset[str]) -> bool | None:
    """Return None if that is unknown, as for a volume that is not active here."""
    source_path = real_path(device_link(source), mount_points, on_root_only=True)
    own_path = real_path(device_link(dev), mount_points, on_root_only=True)
    if mapper_path(source_path) == mapper_path(own_path):
        return True
    if not source_path.startswith("/dev/") or not own_path.startswith("/dev/"):
        return False
    number = device_number(source_path)
    return number == device_number(own_path) if number else None

"""Finds what would keep a service's file systems, volume groups and units busy in a stop. Changes nothing.

A stop itself releases processes, NFS exports and nested mounts, so they are no obstacles.
"""

import math
import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers import unit_groups
from opensvc_hb.linux.managers.systemd_unit import ORDER_LIMIT_S, SYSTEMD_ITSELF, Run, Unit, turn_at_systemd
from opensvc_hb.linux.process.programs import (
    start_detached,
)
from opensvc_hb.linux.process.table import with_ancestors
from opensvc_hb.linux.process.terminate import ended_within
from opensvc_hb.linux.storage import mounts
from opensvc_hb.linux.storage.disks import volume_name
from opensvc_hb.linux.storage.mounts import Mount, hidden_by, mounts_at, read_mounts, unmount_order
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.state_file import StateFile

THAW_WAIT_S = 20.0  # how long a stop waits for a backup to thaw a file system
_ANSWER_VALID_S = 1.0


def stop_obstacles(holdings: Sequence[Holding], wait_s: float, top: Path = Path("/")) -> Iterator[str]:
    """Yield each obstacle with its remedy; wait up to `wait_s` for a frozen file system."""
    if not any(held.kind in (HoldingKind.MOUNT_POINT, HoldingKind.VOLUME_GROUP) for held in holdings):
        return
    all_mounts = read_mounts(top / "proc")
    service_mounts = _mounts_of(holdings, all_mounts)
    vg_names = [held.name for held in holdings if held.kind is HoldingKind.VOLUME_GROUP]

    def is_of_service(path: str) -> bool:
        name = text_of(top / "sys/block" / Path(path).name / "dm/name") or path.removeprefix("/dev/mapper/")
        group, _, volume = volume_name(name).partition("/")
        is_volume = bool(volume) and group in vg_names
        return is_volume or is_below(path, (mount.mount_point for mount in service_mounts))

    yield from _swap_obstacles(top, is_of_service)
    yield from _loop_obstacles(top, service_mounts, is_of_service)
    yield from _mount_obstacles(all_mounts, service_mounts, is_of_service)
    for mount in service_mounts:
        top_mount = hidden_by(all_mounts, mount)
        if top_mount and top_mount not in service_mounts:
            yield f"{top_mount.source} is mounted over {mount.mount_point}: umount {top_mount.mount_point}"
            continue
        reason = frozen(mount, wait_s)
        if reason:
            yield reason
            return  # stop here: each further frozen file system would cost the same wait


def systemd_obstacles(
    holdings: Sequence[Holding], run: Run, runtime_dir: str, patience_s: float
) -> list[str]:
    """Without systemd, a stop would kill the units, and could neither prove that nor start them again."""
    running_unit = next(filter(unit_groups.processes_of, unit_groups.units_of(holdings)), None)
    if running_unit is None:
        return []
    answered_at = StateFile(f"{runtime_dir}/systemd.answered", float)  # shared by the stops of all services
    with turn_at_systemd(runtime_dir, patience_s):
        if boottime() - answered_at.read(-math.inf) < _ANSWER_VALID_S:
            return []
        try:
            Unit(SYSTEMD_ITSELF, run).properties(ORDER_LIMIT_S)  # the running unit may be a template
        except HbError:
            return [f"systemd does not answer, and so cannot stop {running_unit}: if that lasts, reboot -ff"]
        answered_at.try_write(boottime())
    return []


def _swap_obstacles(top: Path, is_of_service: Callable[[str], bool]) -> Iterator[str]:
    for line in text_of(top / "proc/swaps").splitlines()[1:]:
        path = mounts.unescaped(line.split()[0])
        if is_of_service(path):
            yield f"{path} is in use as swap space: swapoff {path}"


def _loop_obstacles(
    top: Path, service_mounts: Sequence[Mount], is_of_service: Callable[[str], bool]
) -> Iterator[str]:
    devices = {mount.device for mount in service_mounts}
    for loop_dir in sorted(top.glob("sys/block/loop*")):
        path = text_of(loop_dir / "loop/backing_file")
        is_autoclear = text_of(loop_dir / "dev") in devices and text_of(loop_dir / "loop/autoclear") == "1"
        if path and is_of_service(path) and not is_autoclear:
            yield f"/dev/{loop_dir.name} is bound to {path}: unmount it, or losetup -d /dev/{loop_dir.name}"


def _mount_obstacles(
    all_mounts: Sequence[Mount], service_mounts: Sequence[Mount], is_of_service: Callable[[str], bool]
) -> Iterator[str]:
    devices = {mount.device for mount in service_mounts}
    for mount in all_mounts:
        if mount.device not in devices and mount.source.startswith("/dev/") and is_of_service(mount.source):
            yield f"{mount.source} is mounted outside the service: umount {mount.mount_point}"
        if mount not in service_mounts and any(is_of_service(path) for path in _overlay_layers(mount)):
            yield f"an overlay has a layer on the service's disk: umount {mount.mount_point}"


def _overlay_layers(mount: Mount) -> Iterator[str]:
    for option in mount.options:
        if re.match(r"\w+dir\+?=", option):
            yield from option.partition("=")[2].split(":")


def frozen(mount: Mount, wait_s: float) -> str:
    """Return a message if a local file system is still frozen after `wait_s`; else ""."""
    if not mount.source.startswith("/dev/"):
        return ""
    # The kernel has no query for a frozen file system. rmdir blocks until the thaw, then rejects the long
    # name.
    argv = ["rmdir", f"{mount.mount_point}/{'-' * 300}"]
    rmdir = start_detached(argv)
    if ended_within(rmdir.pid, wait_s):
        rmdir.wait()
        return ""
    return f"{mount.mount_point} is frozen: wait for the backup, or fsfreeze -u {mount.mount_point}"


def shell_in(holdings: Iterable[Holding]) -> str:
    """Return the mount point in which a parent process, such as the operator's shell, stands; else ""."""
    cwds = [mounts.real_path(f"/proc/{pid}/cwd", frozenset()) for pid in with_ancestors(os.getppid())]
    mount_points = (mount.mount_point for mount in _mounts_of(holdings, read_mounts()))
    return next((mnt for mnt in mount_points if any(is_below(path, [mnt]) for path in cwds)), "")


def _mounts_of(holdings: Iterable[Holding], mount_list: Sequence[Mount]) -> Sequence[Mount]:
    mnt_dirs = (holding.name for holding in holdings if holding.kind is HoldingKind.MOUNT_POINT)
    found: list[Mount] = []
    for path in mnt_dirs:
        found += mounts_at(mount_list, path)
    return unmount_order(mount_list, found)

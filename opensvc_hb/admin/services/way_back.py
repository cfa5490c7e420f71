"""Gives a node an application back for `hbmgr remove`, such as its docker, by a copy from the disk.

The copies get their names only when all are complete. Then the directories on the disk are renamed, so that
nothing takes them for the data again. Until the service's file is gone, a repeated command copies anew
whatever the disk still has under its own name.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.admin.daemon import nodes_running
from opensvc_hb.admin.data.directories import measure, rename_aside, trusted_path
from opensvc_hb.admin.data.disk import DataDisk
from opensvc_hb.admin.data.existing import ExistingService
from opensvc_hb.admin.data.maintenance import MaintenanceSteps, start_disks
from opensvc_hb.admin.data.work import copy_to_draft, delete_draft, use_draft
from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host.programs import run_ok
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.plan import GiveOrder, On, Step, as_work, stored_plan
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.service.disk_layout import IGNORED, bind_source
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.safe_paths import pinned
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.parsing.printable import size_text

ROOM_MARGIN = 1.1  # a node with a full disk would be of no use
# An empty directory counts as a mount point, and is removed, until the service has gone.
_PLACEHOLDER = ".hbmgr-remove"
_REASON = "hbmgr remove"
_LEAVE = "--leave-data removes the service, and leaves its data on the disk"


class WayBack(NamedTuple):
    """The steps around the removal of the service's files."""

    before: Sequence[Step]
    after: Sequence[Step]
    summary: str
    start: StartAlone  # the plan stores it, because the last step runs when the service has no file any more


def way_back(session: Session, name: str) -> WayBack | None:
    """Return None unless a kind of application needs directories back."""
    for option, kind in APPLICATION_KINDS.items():
        directories = kind.returning_directories(session.root, name)
        if directories:
            return _from_disk(session, name, option, directories)
    return None


def _from_disk(session: Session, name: str, kind: str, directories: Sequence[str]) -> WayBack | None:
    """Return None unless the directories are on one disk, as `hbmgr add` arranges it."""
    existing = ExistingService(session, name)
    disk = existing.data_disk(time.strftime(".removed-%Y%m%d-%H%M%S"))
    if disk is None or set(existing.mount_points) != {disk.mount, *disk.bound}:
        return None
    if not all(is_below(folder, disk.bound) for folder in directories):
        return None
    node = session.node
    members = Loader(session.root, node).service(name).of_group("app")
    options = [member.resource.options for member in members if not member.disable]
    units = tuple(str(each["unit"]) for each in options if "unit" in each)
    start = StartAlone(kind, units, tuple(disk.bound))
    last_part = _last_part(name, node, start)
    if not all(existing.texts.values()):  # an interrupted command has copied all, and removed a file
        return last_part
    existing.require_free()
    maintenance = MaintenanceSteps(name, existing.session.nodes.names, existing.holder)
    restart = GiveOrder("on", name, _REASON) if nodes_running(session.root, name) else None
    stop = Step(f"stop {name} wherever it runs", GiveOrder("off", name, _REASON), restart)
    mount = maintenance.mount()._replace(do=On(node, start_disks(name, (disk.mount,))))
    before = [
        *([] if existing.holder else [stop]),
        maintenance.claim(),
        mount,
        Step(
            f"copy {', '.join(disk.bound)} from {disk.device} to {node}",
            as_work(copy_all, disk, directories[0]),
            as_work(delete_copies, disk),
        ),
        Step(
            f"use the copies; on the disk, rename the directories to *{disk.suffix}",
            as_work(use_copies, disk),
            None,
            True,
        ),
        maintenance.unmount(),
        maintenance.release(),
    ]
    summary = f"{last_part.summary}. {disk.device} keeps a copy that nothing uses"
    return last_part._replace(before=before, summary=summary)


def unfinished_way_back(session: Session, name: str) -> WayBack | None:
    """Return what is left if a command was interrupted after it had removed the service's last file."""
    plan = stored_plan(session.root, "remove", name)
    if plan is None or not plan.is_way_back:
        return None
    decisions = plan.decisions
    start = StartAlone(decisions["kind"], tuple(decisions["units"]), tuple(decisions["directories"]))
    return _last_part(name, session.node, start)


def _last_part(name: str, node: str, start: StartAlone) -> WayBack:
    step = Step(f"start {', '.join([start.kind, *start.units])} on {node}", start, is_final=True)
    summary = (
        f"{name} is removed. {start.kind.capitalize()} runs on {node} without the cluster, with all its data"
    )
    return WayBack([], [step], summary, start)


def _on_disk(disk: DataDisk) -> list[str]:
    return [folder for folder in disk.bound if Path(bind_source(disk.mount, folder)).is_dir()]


def copy_all(
    session: Session,
    disk: DataDisk,
    data_directory: str,  # either the disk or this node must have it
) -> None:
    """Copy each directory of the disk beside its place on this node."""
    disk.require_mounted()
    for name in sorted(set(names_in(disk.mount)) - set(IGNORED)):
        raise StepFailed(f"{disk.mount}/{name} has no place without the disk: move it away; {_LEAVE}")
    folders = _on_disk(disk)
    for folder in disk.bound:
        if Path(folder).is_mount():
            raise StepFailed(f"{folder} is mounted: first hbmgr unmount {disk.service}")
        if is_below(data_directory, [folder]) and folder not in folders and not names_in(folder):
            raise StepFailed(f"{disk.device} no longer has {folder}: repeat this command where you began it")
    delete_copies(session, disk)
    _require_room(disk, folders, session.node)
    for folder in folders:
        session.report(f"  {folder}")
        trusted_path(folder).parent.mkdir(parents=True, exist_ok=True)
        copy_to_draft(bind_source(disk.mount, folder), folder)


def _require_room(disk: DataDisk, folders: Sequence[str], node: str) -> None:
    needs_by_device: dict[int, int] = {}
    for folder in folders:
        parent = next(path for path in trusted_path(folder).parents if path.exists())
        device = parent.stat().st_dev
        needs_bytes = needs_by_device.get(device, 0) + measure(bind_source(disk.mount, folder)).needs_bytes
        needs_by_device[device] = needs_bytes
        free_bytes = shutil.disk_usage(parent).free
        if needs_bytes * ROOM_MARGIN > free_bytes:
            sizes = f"{size_text(needs_bytes)}, and {node} has {size_text(free_bytes)} free in {parent}"
            raise StepFailed(f"the data need at least {sizes}: make room; {_LEAVE}")


def delete_copies(session: Session, disk: DataDisk) -> None:
    """Undo `copy_all`."""
    for folder in disk.bound:
        if trusted_path(folder).parent.is_dir():
            delete_draft(folder)


def use_copies(session: Session, disk: DataDisk) -> None:
    """Give the copies their names. What the node has there is renamed, not deleted."""
    folders = _on_disk(disk)
    for folder in folders:
        if rename_aside(folder, disk.suffix):
            session.report(f"  {folder} had files: they are in {folder}{disk.suffix} now")
        use_draft(folder)
        if not names_in(folder):
            with pinned(folder) as directory:
                (directory / _PLACEHOLDER).touch(exist_ok=False)
        run_ok("sync", "--file-system", folder)
    disk.set_aside(folders)


@dataclass(frozen=True)
class StartAlone:
    """Start the application, and the units that have moved with it."""

    kind: str
    units: tuple[str, ...]
    directories: tuple[str, ...]

    def __call__(self, session: Session) -> None:
        for folder in self.directories:
            if _PLACEHOLDER in names_in(folder):
                with pinned(folder) as directory:
                    (directory / _PLACEHOLDER).unlink()
        APPLICATION_KINDS[self.kind].start_alone(session, self.units)

"""Does the local work of the steps that move data, one function for each."""

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.admin.change import ServiceChange
from opensvc_hb.admin.data.contents import Renamed
from opensvc_hb.admin.data.directories import DirStats, measure, private_directory, trusted_path
from opensvc_hb.admin.data.disk import DataDisk, copies_file
from opensvc_hb.admin.data.holders import total_content
from opensvc_hb.admin.data.judging import ContentsByNode, DataChoice, judge_data
from opensvc_hb.admin.data.maintenance import start_disks, stop_disks
from opensvc_hb.admin.data.parents import give_parents
from opensvc_hb.admin.host.programs import run_ok
from opensvc_hb.admin.kinds.base import WantedDisk
from opensvc_hb.admin.kinds.table import describe_disk, require_usable_disk
from opensvc_hb.admin.nodes.request import Request
from opensvc_hb.admin.session import Session
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.safe_paths import pinned, pinned_entry
from opensvc_hb.node.atomic_file import remove_file

_DRAFT = ".hbmgr-new"  # appended to the name of a copy until all copies are complete


class OldFiles(NamedTuple):
    """The directories that a node has renamed."""

    node: str
    folders: Sequence[str]


def make_file_system(session: Session, disk: WantedDisk) -> None:
    """Make an ext4. Equal names may be different disks, so all nodes must then see the new one."""
    run_ok("mkfs.ext4", "-q", "-L", disk.service[:16], disk.name)
    seen = session.nodes.send_to_all(describe_disk(disk.service, disk.name))
    require_usable_disk(disk._replace(by_node=seen))


def erase_file_system(session: Session, device: str) -> None:
    """Undo `make_file_system`."""
    run_ok("blkdiscard", "--force", "--zeroout", "--length", "1M", device)


def copy_directories(session: Session, disk: DataDisk, copied: Mapping[str, DirStats]) -> None:
    """Copy this node's directories to the disk, and give the other nodes a place for them."""
    give_parents(session, disk.service, list(copied))
    disk.copy(list(copied), total_content(copied.values()).needs_bytes, session.report)


def judge_and_copy(
    session: Session,
    change: ServiceChange,
    disk: DataDisk,
    contents: ContentsByNode,
    directories: Sequence[str],
) -> DataChoice:
    """Settle whose data count, and copy them. The disk of a service that is off cannot be seen earlier."""
    disk.require_mounted()
    own = {path: measure(path) for path in directories}  # the stop may have written there
    on_disk = disk.survey(directories)
    choice = judge_data(session, change, {**contents, session.node: own}, on_disk, directories)
    if choice.copied:
        copy_directories(session, disk, choice.copied)
    return choice


def keep_copies(session: Session, service: str) -> None:
    """Forget the copies before a node may use them: a copy that is noted may be deleted."""
    remove_file(copies_file(session.root, service))


def set_directories_aside(session: Session, node: str, request: Request[Renamed]) -> OldFiles:
    reply = session.nodes.send(node, request)
    if reply.hidden:
        session.report(f"  the disk is mounted there: old files stay below {', '.join(reply.hidden)}")
    return OldFiles(node, reply.renamed)


def gather_files(
    session: Session,
    disk: DataDisk,  # as it is mounted from now on
    folder: str,
) -> None:
    """Mount the disk on its own directory, and rename the files at its top into their new place."""
    session.send_here(start_disks(disk.service, (disk.mount,)))
    disk.require_mounted()
    disk.gather(folder)
    session.send_here(stop_disks(disk.service))


def copy_back(session: Session, disk: DataDisk, directories: Sequence[str]) -> None:
    """Copy directories from the disk to this node, all or none: nothing may start with a part of its data."""
    disk.set_aside(directories)
    missing = [folder for folder in directories if not names_in(folder)]
    needs_bytes = sum(measure(disk.aside_path(folder)).needs_bytes for folder in missing)
    if any(shutil.disk_usage(folder).free < 2 * needs_bytes for folder in missing):
        session.report(f"warning: that would take over half of the free space of {session.node}")
        return
    for folder in missing:
        delete_draft(folder)
        copy_to_draft(disk.aside_path(folder), folder)
    for folder in missing:
        use_draft(folder)


def delete_draft(folder: str) -> None:
    with pinned_entry(f"{trusted_path(folder)}{_DRAFT}") as draft:
        run_ok("rm", "--recursive", "--force", "--one-file-system", "--", str(draft))


def copy_to_draft(source_path: str, folder: str) -> None:
    """Copy a directory of the disk beside its place on this node."""
    with (
        pinned_entry(f"{trusted_path(folder)}{_DRAFT}") as draft,
        pinned(source_path) as source,
        private_directory(draft.parent, draft.name) as copy,
    ):
        run_ok("cp", "--archive", "--", f"{source}/.", f"{copy}/.")
        run_ok("sync", "--file-system", str(copy))


def use_draft(folder: str) -> None:
    with pinned_entry(trusted_path(folder)) as entry:
        Path(f"{entry}{_DRAFT}").rename(entry)

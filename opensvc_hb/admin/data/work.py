"""Does the local work of the steps that move data, with one record for each piece of work."""

from __future__ import annotations

import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Mapping, NamedTuple, Sequence

from opensvc_hb.admin.change import ServiceChange
from opensvc_hb.admin.data.contents import RenameAside
from opensvc_hb.admin.data.directories import DirStats, measure, private_directory, trusted_path
from opensvc_hb.admin.data.disk import DataDisk, copies_file
from opensvc_hb.admin.data.holders import total_content
from opensvc_hb.admin.data.judging import ContentsByNode, DataChoice, judge_data
from opensvc_hb.admin.data.maintenance import MountDisks, UnmountDisks
from opensvc_hb.admin.data.parents import GiveParents
from opensvc_hb.admin.host.programs import run_ok
from opensvc_hb.admin.kinds.base import WantedDisk
from opensvc_hb.admin.kinds.table import DescribeDisk, require_usable_disk
from opensvc_hb.admin.session import Session
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.safe_paths import pinned, pinned_entry
from opensvc_hb.node.atomic_file import remove_file

_DRAFT = ".hbmgr-new"  # appended to the name of a copy until all copies are complete


class OldFiles(NamedTuple):
    """The directories that a node has renamed."""

    node: str
    folders: Sequence[str]


@dataclass(frozen=True)
class MakeFileSystem:
    """Make an ext4. Equal names may be different disks, so all nodes must then see the new one."""

    disk: WantedDisk

    def __call__(self, session: Session) -> None:
        disk = self.disk
        run_ok("mkfs.ext4", "-q", "-L", disk.service[:16], disk.name)
        seen = session.nodes.send_to_all(DescribeDisk(disk.service, disk.name))
        require_usable_disk(disk._replace(by_node=seen))


@dataclass(frozen=True)
class EraseFileSystem:
    """Undo `MakeFileSystem`."""

    device: str

    def __call__(self, session: Session) -> None:
        run_ok("blkdiscard", "--force", "--zeroout", "--length", "1M", self.device)


@dataclass(frozen=True)
class CopyDirectories:
    """Copy this node's directories to the disk, and give the other nodes a place for them."""

    disk: DataDisk
    copied: Mapping[str, DirStats]

    def __call__(self, session: Session) -> None:
        GiveParents(self.disk.service, list(self.copied))(session)
        self.disk.copy(list(self.copied), total_content(self.copied.values()).needs_bytes, session.report)


@dataclass(frozen=True)
class JudgeAndCopy:
    """Settle whose data count, and copy them. The disk of a service that is off cannot be seen earlier."""

    change: ServiceChange
    disk: DataDisk
    contents: ContentsByNode
    directories: Sequence[str]

    def __call__(self, session: Session) -> DataChoice:
        self.disk.require_mounted()
        own = {path: measure(path) for path in self.directories}  # the stop may have written there
        on_disk = self.disk.survey(self.directories)
        choice = judge_data(
            session, self.change, {**self.contents, session.node: own}, on_disk, self.directories
        )
        if choice.copied:
            CopyDirectories(self.disk, choice.copied)(session)
        return choice


@dataclass(frozen=True)
class DiscardCopies:
    """Undo a copy."""

    disk: DataDisk
    directories: Sequence[str]

    def __call__(self, session: Session) -> None:
        self.disk.discard(self.directories)


@dataclass(frozen=True)
class KeepCopies:
    """Forget the copies before a node may use them: a copy that is noted may be deleted."""

    service: str

    def __call__(self, session: Session) -> None:
        remove_file(copies_file(session.root, self.service))


@dataclass(frozen=True)
class SetAside:
    """Have a node rename its old directories."""

    node: str
    request: RenameAside

    def __call__(self, session: Session) -> OldFiles:
        reply = session.nodes.send(self.node, self.request)
        if reply.hidden:
            session.report(f"  the disk is mounted there: old files stay below {', '.join(reply.hidden)}")
        return OldFiles(self.node, reply.renamed)


@dataclass(frozen=True)
class CheckGathering:
    """Fail while all can be undone, if `GatherFiles` would fail later."""

    disk: DataDisk

    def __call__(self, session: Session) -> None:
        self.disk.check_gathering()


@dataclass(frozen=True)
class GatherFiles:
    """Mount the disk on its own directory, and rename the files at its top into their new place."""

    disk: DataDisk  # as it is mounted from now on
    folder: str

    def __call__(self, session: Session) -> None:
        session.send_here(MountDisks(self.disk.service, (self.disk.mount,)))
        self.disk.require_mounted()
        self.disk.gather(self.folder)
        session.send_here(UnmountDisks(self.disk.service))


@dataclass(frozen=True)
class CopyBack:
    """Copy directories from the disk to this node, all or none: nothing may start with a part of its data."""

    disk: DataDisk
    directories: Sequence[str]

    def __call__(self, session: Session) -> None:
        disk = self.disk
        disk.set_aside(self.directories)
        missing = [folder for folder in self.directories if not names_in(folder)]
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

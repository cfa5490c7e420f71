"""How does a disk that is mounted on an application's directory get a directory of its own?

The application's files are renamed into `.hbmgr`, so nothing is copied. All nodes get the new file first.
That file names a directory which appears only with the last rename, so no node starts on a part of the files.
This node notes the plan, and does not release the service until the plan is carried out.
"""

from __future__ import annotations

import json
import re
from dataclasses import asdict, dataclass
from typing import Mapping, Optional, Sequence

from opensvc_hb.agent.config.edit_text import set_value
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.monitoring.disk_layout import (
    META_DIR,
    bind_source,
    bound_directories,
    data_disk_of,
    is_disk_directory,
    is_in_use,
)
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk
from opensvc_hb.cli.hbmgr.add.mount import Maintenance
from opensvc_hb.cli.hbmgr.procedure import Procedure
from opensvc_hb.cli.hbmgr.provisioning.directories import LAYOUT_NOTE, state_file
from opensvc_hb.cli.hbmgr.provisioning.inventory import services_by_mount_point
from opensvc_hb.cli.hbmgr.provisioning.node_steps import SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_plan import disk_directory, quoted, with_directories
from opensvc_hb.linux.json_records import read_record
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.ini import parse

_TRIGGER = re.compile(r"(blocking_)?(pre|post)_")


@dataclass(frozen=True)
class Rearrangement:
    """The plan for one disk."""

    section: str  # the disk's file system
    folder: str  # the application's directory, on which the disk was mounted
    mount: str  # the disk's own directory
    bound: Mapping[str, str]  # the directories that were mounted from `.hbmgr` before, by their sections
    directories: tuple[str, ...]  # the further directories that the same command moves to the disk

    def new_text(self, text: str) -> str:
        """Return a service's file for the new layout; it may have that layout already."""
        text = set_value(text, self.section, "mnt", quoted(self.mount))
        for section, folder in self.bound.items():
            text = set_value(text, section, "dev", quoted(bind_source(self.mount, folder)))
        return with_directories(text, self.mount, [self.folder, *self.directories])

    def obstacle(self, text: str) -> Optional[str]:
        """Return the keyword whose meaning would change with the mount point; only a person can adapt it."""
        file = parse(text, "", KEYS)
        for section in file.sections:
            for entry in file.entries(section):
                is_own = section == self.section
                is_scoped = bool(entry.scope) and entry.keyword == ("mnt" if is_own else "dev")
                if f"{{{self.section}.mnt}}" in entry.value or (is_own and _TRIGGER.match(entry.keyword)):
                    return f"{section}.{entry.key}"
                if is_scoped and (is_own or section in self.bound):
                    return f"{section}.{entry.key}"
        return None

    def save(self, root: Root, service: str) -> None:
        path = state_file(root, service, LAYOUT_NOTE)
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, json.dumps(asdict(self)).encode(), 0o600)


def interrupted_rearrangement(root: Root, service: str) -> Optional[Rearrangement]:
    text = text_of(state_file(root, service, LAYOUT_NOTE))
    return read_record(Rearrangement, json.loads(text)) if text else None


def possible_rearrangement(
    maintenance: Maintenance,
    disk: DataDisk,
    directories: Sequence[str],
    procedure: Procedure,
    is_required: bool = False,
) -> Optional[Rearrangement]:
    """Return the plan for a disk that is to hold several directories; None if its layout stays as it is."""
    plan = _needed_rearrangement(maintenance, disk, directories)
    keyword = None if plan is None else plan.obstacle(text_of(maintenance.service.path))
    if keyword is None:
        return plan
    problem = f"the disk stays mounted on {disk.mount}, because {keyword} depends on that place"
    if is_required:
        raise SetupRefused(f"{problem}: remove that line for this command, and adapt it afterwards")
    procedure.report(f"warning: {problem}. Let no deployment delete {disk.mount}/{META_DIR}")
    return None


def _needed_rearrangement(
    maintenance: Maintenance, disk: DataDisk, directories: Sequence[str]
) -> Optional[Rearrangement]:
    member = data_disk_of(maintenance.service)
    if member is None or is_disk_directory(disk.mount):
        return None
    bound = bound_directories(maintenance.service, disk.mount)
    if bound and disk.is_at_its_place() and not is_in_use(disk.mount):
        return None
    taken = [*services_by_mount_point(maintenance.root, maintenance.node), *maintenance.mount_points]
    mount = disk_directory(maintenance.name, [*taken, *directories])
    return Rearrangement(member.rid, disk.mount, mount, bound, tuple(directories))

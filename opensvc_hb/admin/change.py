"""Records a command's decision about a service: its old and new file, and the directories that move.

`add`, a stack's joining and leaving, and `move-data` differ only in these two texts. A stored plan has this
record, because an application that was stopped no longer shows where it writes. Later releases read it: a new
field needs a default.
"""

import enum
import re
import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from opensvc_hb.admin.host.programs import Commands
from opensvc_hb.admin.host.replicas import Replica
from opensvc_hb.admin.service_text import quoted, sections_of, values_of, with_directories
from opensvc_hb.agent.config.edit_text import delete_sections, set_value
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.service.disk_layout import bind_source
from opensvc_hb.linux.managers.unit_triggers import Trigger
from opensvc_hb.node.tried_disks import TrialOutcome
from opensvc_hb.parsing.ini import parse

_TRIGGER = re.compile(r"(blocking_)?(pre|post)_")
_APPLICATION_FAMILIES = ("app", "container")


@dataclass(frozen=True)
class Rearrangement:
    """A disk that is mounted on an application's directory gets a directory of its own.

    The application's files are renamed into `.hbmgr`, so nothing is copied. All nodes get the new file first.
    That file names a directory which appears only with the last rename, so no node starts on a part of them.
    """

    section: str  # the disk's file system
    folder: str  # the application's directory, on which the disk was mounted
    mount: str  # the disk's own directory
    bound: Mapping[str, str]  # the directories that were mounted from `.hbmgr` before, by their sections

    def new_text(self, text: str) -> str:
        """Return a service's file for the new layout; it may have that layout already."""
        text = set_value(text, self.section, "mnt", quoted(self.mount))
        for section, folder in self.bound.items():
            text = set_value(text, section, "dev", quoted(bind_source(self.mount, folder)))
        return with_directories(text, self.mount, [self.folder])

    def is_in(self, text: str) -> bool:
        return quoted(self.mount) in values_of(text)

    def obstacle(self, text: str) -> str | None:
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


@dataclass(frozen=True)
class Bystanders:
    """What runs on a node, and ends with an application although its service's file does not name it."""

    units: tuple[str, ...] = ()
    containers: tuple[str, ...] = ()


class Difference(enum.Enum):
    """How a service's new file differs from its old one."""

    NEW_SERVICE = enum.auto()
    MORE_APPLICATIONS = enum.auto()
    FEWER_APPLICATIONS = enum.auto()
    MORE_DIRECTORIES = enum.auto()


@dataclass(frozen=True)
class ServiceChange:
    """The decisions of one command."""

    service: str
    former_text: str = ""  # the service's file before the command; empty for a new service
    text: str = ""
    called: str = "the application"  # the applications that come or go, as the steps name them
    definition: str = ""  # a virtual machine's XML definition
    stacks: tuple[str, ...] = ()  # the encoded description of each compose project that comes
    files: tuple[str, ...] = ()  # the compose files that join or leave a service which exists
    projects: tuple[str, ...] = ()  # their projects
    device: str = ""
    mount: str = ""  # the directory on which a service that exists has its disk
    directories: tuple[str, ...] = ()  # those that go to the disk or leave it; a new mount point is first
    suffix: str = ""  # appended to the name of each old directory
    source: str | None = None  # the node (or "disk") whose data count, if the operator had to choose
    restarts: Mapping[str, Commands] = field(default_factory=dict)  # by node to stop, what reverts that
    renamed: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # the old directories, by node
    triggers: Mapping[str, tuple[Trigger, ...]] = field(default_factory=dict)  # as at first, by node
    layout: Rearrangement | None = None
    synced: tuple[str, ...] = ()  # the directories of a new service that a [sync#N] copies
    replica: Replica | None = None  # the disk of a new service, if DRBD is to replicate it
    bystanders: Mapping[str, Bystanders] = field(default_factory=dict)  # by node to stop
    trial_outcome: TrialOutcome | None = None  # of a new service's shared disk

    @property
    def difference(self) -> Difference:
        if not self.former_text:
            return Difference.NEW_SERVICE
        before = set(sections_of(self.former_text, *_APPLICATION_FAMILIES))
        after = set(sections_of(self.text, *_APPLICATION_FAMILIES))
        if after == before:
            return Difference.MORE_DIRECTORIES
        return Difference.MORE_APPLICATIONS if after > before else Difference.FEWER_APPLICATIONS

    @property
    def is_new_service(self) -> bool:
        return self.difference is Difference.NEW_SERVICE

    @property
    def stopped_text(self) -> str:
        """A file with those applications that are stopped for the copy, and no others."""
        if self.is_new_service:
            return self.text
        if self.difference is Difference.MORE_DIRECTORIES:
            return self.former_text
        return delete_sections(self.text, sections_of(self.former_text, *_APPLICATION_FAMILIES, "check"))

    def with_moved_directories(self, text: str) -> str:
        """Return a service's file with the new layout and the directories; it may have them already."""
        if self.layout is None:
            return with_directories(text, self.mount, self.directories)
        return with_directories(self.layout.new_text(text), self.layout.mount, self.directories)

    def applies_to(self, text: str) -> bool:
        """Tell whether a node's file is the old or the new one, and so was not edited by somebody else."""
        if self.difference is Difference.MORE_DIRECTORIES:
            return self.with_moved_directories(text) == self.text
        return text in (self.former_text, self.text)


def new_suffix(service: str) -> str:
    return time.strftime(f".before-{service}-%Y%m%d-%H%M%S")

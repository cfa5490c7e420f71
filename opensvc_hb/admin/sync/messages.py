"""The records that the nodes exchange for `hbmgr sync`.

A relative path lies in `etc/opensvc` of whichever node reads it. A new field needs a default.
"""

from __future__ import annotations

import enum
import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from opensvc_hb.agent.adapters.comparison.node_addresses import AddressLine
from opensvc_hb.linux.tracking.last_equal import LastEqual, link_version
from opensvc_hb.node.comparison_records import DescribedFact

_EMPTY_DIGEST = hashlib.sha256().hexdigest()


class FileType(enum.Enum):
    """What a path is, without following a link."""

    FILE = "file"
    DIRECTORY = "directory"
    LINK = "link"
    OTHER = "special file"


@dataclass(frozen=True)
class Entry:
    """A path on one node."""

    path: str
    type: FileType
    content: str  # a file's digest, or a link's target
    user: str  # a name, or a number that has none
    group: str
    mode: int
    mtime_ns: int
    remedy: str = ""  # what a person does if the other node lacks it; if set, only its permissions are sent
    is_partial: bool = False  # True for a directory with further files, which are not offered
    size_bytes: int = 0

    @property
    def version(self) -> str:
        """The content of a file or a link, as a record of `last_equal` has it."""
        return link_version(self.content) if self.type is FileType.LINK else self.content

    @property
    def is_empty_file(self) -> bool:
        return self.type is FileType.FILE and self.content == _EMPTY_DIGEST

    @property
    def permissions(self) -> str:
        return f"{self.user}:{self.group} {self.mode:o}"


class Image(NamedTuple):
    """An image in a node's own engine."""

    engine: str
    name: str
    id: str


@dataclass(frozen=True)
class Offer:
    """What the source has of a service, for one other node."""

    source: str = ""
    entries: tuple[Entry, ...] = ()  # each directory stands before its entries
    trees: tuple[str, ...] = ()  # the directories in which the other node is to have nothing else
    units: tuple[str, ...] = ()  # the units for which the other node is to have no further files
    absent: tuple[str, ...] = ()  # the compared files that the source lacks
    system_files: tuple[str, ...] = ()  # libraries and their like, which only have to exist
    images: tuple[Image, ...] = ()
    image_contents: Mapping[str, str] = field(default_factory=dict)  # a digest of each of docker's, by name
    requirements: tuple[DescribedFact, ...] = ()  # the packages and accounts
    skipped: tuple[str, ...] = ()  # mount points, `node_paths` and their like
    accepted: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    # The directories that may hold data, or that are empty or missing on the source.
    guarded_trees: tuple[str, ...] = ()
    images_created_ns: Mapping[str, int | None] = field(default_factory=dict)  # by name
    last_equal: LastEqual = field(default_factory=LastEqual)  # the source's record
    address_lines: tuple[AddressLine, ...] = ()


class Action(enum.Enum):
    """What happens to a path or an image; the value is the word in the plan."""

    CREATE = "create"
    REPLACE = "replace"
    REMOVE = "remove"
    PERMIT = "set permissions of"


class Doubt(enum.Enum):
    """Why a change may destroy the version that counts; the value is the text for a person."""

    NEWER = "it is newer on {node}"
    UNKNOWN = "it may be newer on {node}"
    ONLY_THERE = "only {node} has it"
    EMPTY_SOURCE = "it is empty on {source}"


@dataclass(frozen=True)
class Change:
    """One thing that a sync would do on the receiving node."""

    action: Action
    name: str  # the path on that node, or the image's name
    entry: Entry | None = None  # None for a removal and for an image
    image: Image | None = None
    former: str = ""  # the permissions or the image's ID that it replaces
    services: tuple[str, ...] = ()  # the other services that use it there
    programs: tuple[str, ...] = ()  # the programs that use it there now
    image_content: str = ""  # the digest of the image's content; "" if only its ID is known
    doubt: Doubt | None = None
    record_name: str = ""  # its name in the records of `last_equal`, which is the same on all nodes
    found_version: str | None = None  # the receiving node's version at the time of the plan
    address_line: AddressLine | None = None  # it names an address that the receiving node does not have

    @property
    def needs_content(self) -> bool:
        return (
            self.entry is not None and self.entry.type is FileType.FILE and self.action is not Action.PERMIT
        )


@dataclass(frozen=True)
class Comparison:
    """The reply to `compare_offer`."""

    changes: tuple[Change, ...] = ()
    manual: tuple[str, ...] = ()  # the differences that a person must end, each with its remedy
    missing_system_files: tuple[str, ...] = ()
    is_unfinished: bool = False  # True if an earlier sync was interrupted on this node
    kept: tuple[str, ...] = ()  # the files that only this node has, and that no consent removes
    equal: LastEqual = field(default_factory=LastEqual)  # what is equal now
    libraries: tuple[str, ...] = ()  # the directories that only on this node are too large for an offer


class Placement(NamedTuple):
    """A service, as one node sees it."""

    hb_name: str
    nodes: tuple[str, ...]
    running: tuple[str, ...]
    moving: tuple[str, ...]  # the nodes on which it starts or stops
    file_error: str = ""


@dataclass(frozen=True)
class Placements:
    """The reply to `list_placements`."""

    by_svcname: Mapping[str, Placement]
    with_node_data: tuple[str, ...] = ()  # the services with data on this node's own disks
    is_syncing: bool = False  # True while `hbmgr sync` runs on this node

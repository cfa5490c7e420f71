"""The requests about a service that one node sends to another, and the replies.

The fields' names are the keys of the JSON objects, which other releases read, too.
A new field needs a default.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from typing import Mapping, Optional

from opensvc_hb.cli.hbmgr.provisioning.cluster_plan import Address
from opensvc_hb.cli.hbmgr.provisioning.directories import DirStats
from opensvc_hb.linux.json_records import to_json_value
from opensvc_hb.linux.managers.unit_triggers import Trigger
from opensvc_hb.linux.tracking.data_paths import DataPlace
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S

Commands = tuple[tuple[str, ...], ...]


@dataclass(frozen=True)
class Request:
    """The arguments of a step; each step reads only some."""

    service: str = ""
    text: str = ""  # the text of the service's file
    former_text: str = ""  # the text that it replaces
    kind: str = ""  # a key of `service_plan.PROGRAM_KINDS`
    program: str = ""
    units: tuple[str, ...] = ()
    definition: str = ""  # a virtual machine's XML definition
    stacks: tuple[str, ...] = ()  # the encoded descriptions of new compose projects
    leaving: tuple[str, ...] = ()  # the compose projects that the new text no longer has
    disk: str = ""
    directories: tuple[str, ...] = ()
    mounts: tuple[str, ...] = ()
    suffix: str = ""  # appended to the name of each old data directory
    commands: Commands = ()
    node: str = ""  # the node that mounts the disks for maintenance
    programs: bool = False  # True to list the applications and the disks that a service could have
    may_exist: bool = False
    starts: bool = False  # True on the node that will start the service
    keep: bool = False  # True to keep a copy of a removed file
    limit_s: float = COMMAND_LIMIT_S
    interface: str = ""  # the interface whose gateway is to be asked


@dataclass(frozen=True)
class GroupFacts:
    """The volume group or the array of a disk, as one node sees it."""

    name: str = ""  # the name of the volume group; "" if `add` cannot move it
    is_active: bool = False
    activates_at_boot: bool = False
    obstacle: str = ""  # why it cannot move between nodes
    is_array: bool = False


@dataclass(frozen=True)
class DiskFacts:
    """A disk, as one node sees it."""

    problem: str = ""  # why no service can have it
    size_bytes: int = 0
    type: str = ""  # the type of its file system; "" for none
    label: str = ""
    uuid: Optional[str] = None
    lasting_id: str = ""
    is_multipath: bool = False
    names: tuple[str, ...] = ()  # its persistent names, the best one first
    group: Optional[GroupFacts] = None
    is_inactive: bool = False  # True for a logical volume without a device here; its content is unknown
    is_erasable: bool = False  # True if its only problem is a content that nothing here uses


@dataclass(frozen=True)
class FormerService:
    """A removed service."""

    path: str = ""  # the kept copy of its file
    disk: str = ""
    mount: str = ""
    keywords: Mapping[str, str] = field(default_factory=dict)  # those of its compose project


@dataclass(frozen=True)
class NodeFacts:
    """The reply to `look`."""

    addresses: tuple[Address, ...]
    file: str = ""  # the text of the service's file; "" if the node has none
    environment: str = ""
    dialect: str = ""  # the installed agent's file format; "" for the embedded agent
    former: Optional[FormerService] = None  # the application's last service, if that had another disk
    former_mount: str = ""  # the mount point of that service, if it had this disk
    programs: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # by kind
    disks: Mapping[str, DiskFacts] = field(default_factory=dict)
    known: Mapping[str, str] = field(default_factory=dict)  # the keywords of an application that exists
    stops_within_s: float = 0.0
    disk: DiskFacts = field(default_factory=DiskFacts)
    # `hbmgr add` of release 0.2.0 reads these two in place of `disk`.
    disk_problem: str = ""
    file_system: tuple[Optional[str], Optional[str]] = (None, None)
    missing_units: tuple[str, ...] = ()  # the requested units that systemd does not know
    gateway_check: str = ""  # the command that the gateway of the requested interface has answered


@dataclass(frozen=True)
class Judgement:
    """The reply to `judge`, `probe` and `obstacles`."""

    errors: tuple[str, ...]
    warnings: tuple[str, ...] = ()
    runs: bool = False
    restarts: Commands = ()  # what starts the application again after a stop
    triggers: tuple[Trigger, ...] = ()  # the node's socket and path units that start the application


@dataclass(frozen=True)
class DataHint:
    """A directory in which the system suggests data, although no write was seen there."""

    place: DataPlace
    doubt: str = ""  # why it may not be this application's; "" if nothing speaks against that


@dataclass(frozen=True)
class DataReport:
    """The reply to `places`: the data that would not move."""

    places: tuple[DataPlace, ...]
    hints: tuple[DataHint, ...] = ()
    homes: tuple[str, ...] = ()  # the directories that its units name; they need not exist
    needs_bytes: int = 0
    config_paths: tuple[str, ...] = ()
    companions: Mapping[str, str] = field(default_factory=dict)  # further units that belong to it, and why
    named_after_node: tuple[str, ...] = ()  # the paths of its data that have this node's name


@dataclass(frozen=True)
class DiskUse:
    """The reply to `data`."""

    mounted: tuple[str, ...]
    in_use_by: str
    further: tuple[str, ...] = ()  # the mount points of the disk's further directories


@dataclass(frozen=True)
class Contents:
    """The reply to `contents`."""

    contents: Mapping[str, DirStats]  # by directory
    users: Mapping[str, str] = field(default_factory=dict)  # the other units that use them, and how


@dataclass(frozen=True)
class Parts:
    """The reply to `parts`."""

    exists: bool
    is_loaded: bool
    named_by: tuple[str, ...]  # the services that have a relation to it
    mounts: tuple[tuple[str, str], ...]  # the command and the mount point of each file system
    units: tuple[str, ...]
    drop_ins: tuple[str, ...]
    mounted_on: Optional[str] = None  # the node of `hbmgr mount`, or ""; None from a release without it
    triggers: tuple[str, ...] = ()  # the socket and path units that `add` has taken from the boot
    disk_sharers: tuple[str, ...] = ()  # the other services that mount one of its devices


@dataclass(frozen=True)
class Done:
    """The reply to a step that changes something."""

    renamed: tuple[str, ...] = ()
    hidden: tuple[str, ...] = ()  # the directories that were not renamed, because a disk is mounted there
    removed: tuple[str, ...] = ()
    path: str = ""
    node: str = ""  # the node that runs the service now


def encoded(record: object) -> dict[str, object]:
    return dict(json.loads(json.dumps(record, default=to_json_value)))

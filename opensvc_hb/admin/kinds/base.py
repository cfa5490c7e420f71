"""Defines what a kind of application or disk tells commands. Each member has a default that does nothing.

A member that takes a name is called for the kind that the operator has chosen. A member that takes a service
or a disk is called for every kind, because `--kw` can add any section; a kind answers for its own parts only.
"""

from collections.abc import Collection, Container, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from opensvc_hb.admin.change import ServiceChange
from opensvc_hb.admin.host.new_service import NewService
from opensvc_hb.admin.host.replicas import Replica
from opensvc_hb.admin.plan import Step
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.resource import Resource
from opensvc_hb.agent.support.findings import FindingKind
from opensvc_hb.linux.tracking.data_paths import DataFinder, DataPlace
from opensvc_hb.node.paths import Root

SEQUENCE_KEYWORDS = {"start": "10", "stop": "10", "check": "10"}


class Position(NamedTuple):
    """Where an application's section stands in a new file."""

    number: int  # from 1, in the order of start
    total: int
    dialect: str  # the installed agent's file format ("1.5" ... "2.1"); empty for the embedded agent


class Companion(NamedTuple):
    """A unit that `add` asks about."""

    unit: str
    reason: str  # the words that follow its name
    is_proposed: bool = True  # the answer that Enter gives


class ApplicationKind:
    """A kind of application. The base class itself stands for a service without one."""

    option = ""  # the option of `hbmgr add` that chooses it, without dashes; also its name between nodes
    metavar = "NAME"
    option_help = ""
    description = ""  # its name in the list of what runs here
    unlisted_text: str | None = None  # its line in that list, if the operator may name one that does not run
    only_name: str | None = None  # its name, if a node has only one; its option then takes none
    listed_text: str | None = None  # the line of that one in the list
    price: str | None = None  # what the operator must know before the plan
    family = "app"  # the family of its sections
    is_repeated = False  # True if a service may have several
    is_path = False  # True if an application is named by a file
    is_stack = False  # True if several share a disk as independent stacks (`services/stack_choice`)
    has_companions = False  # True if further units may belong to it (`DataReport.companions`)
    uses_docker = False  # True if it runs in the node's own docker
    brings_directories = False  # True if it needs a disk, and has `required_places`

    # -- an application that the operator names ---------------------------------------------------

    def running(self) -> list[str]:
        return []

    def existing(self, name: str) -> dict[str, str]:
        """Return the keywords that give an application of this node again; `definition` travels apart."""
        return {}

    def require_movable(self, name: str) -> None:
        """Refuse an application that each node needs."""

    def require_found(self, name: str, known: Mapping[str, str]) -> None:
        """Refuse an application for which `existing` had to find keywords on some node."""

    def is_missing(self, name: str) -> bool:
        return False

    def stop_limit_s(self, name: str) -> float:
        """Return how long its own manager lets it take for a stop; 0 if that is unknown."""
        return 0.0

    def home(self, name: str) -> str | None:
        """Return the directory that is proposed for its disk, if its name tells one."""
        return None

    def keywords(self, name: str, position: Position) -> dict[str, str]:
        """Return the keywords that name the application in its section."""
        return {}

    def section(self, name: str, position: Position, known: Mapping[str, str]) -> dict[str, str]:
        return {**self.keywords(name, position), **known}

    # -- its part of any new service, on one node -------------------------------------------------

    def errors(self, service: NewService, starts: bool, definition: str) -> list[str]:
        """Return why it could not run here as it runs now; `starts` if its first start is on this node."""
        return []

    def warnings(self, service: NewService) -> list[str]:
        return []

    def ignored_findings(self, service: NewService, starts: bool) -> Collection[FindingKind]:
        """Return the kinds of its driver's warnings that do not matter on this node."""
        return ()

    def keeps_autostart(self, application: Resource) -> bool:
        """Tell whether it would still start at a boot after our start or stop."""
        return False

    def runs(self, service: NewService) -> bool:
        """Tell whether something of it must be stopped for the copy, although its driver finds it down."""
        return False

    def required_places(self, service: NewService, finder: DataFinder) -> list[DataPlace]:
        """Return the directories that move without a question."""
        return []

    def companions(self, service: NewService) -> list[Companion]:
        """Return the units that may have to move with it, besides those that use its data."""
        return []

    def blank_directories(self, service: NewService) -> list[str]:
        """Return the directories that have only what it makes by itself, because nobody has used it here."""
        return []

    def own_mounts(self, service: NewService) -> list[str]:
        """Return the mount points in its directories that its stop unmounts."""
        return []

    def data_places(self, service: NewService) -> list[DataPlace]:
        """Return where its own settings say that it keeps data, even while it is stopped."""
        return []

    def own_folders(self, service: NewService, finder: DataFinder) -> list[DataPlace]:
        """Return the directories with its other files, which should move too."""
        return []

    def descriptions(self, service: NewService) -> list[str]:
        """Return what all nodes must know of it from the start: a takeover may precede a comparison."""
        return []

    def define(self, service: NewService, definition: str) -> None:
        """Give a spare node the definition that `existing` has found."""

    def stop_commands(self, service: NewService) -> list[Sequence[str]]:
        """Return the commands that stop what runs here. They are used where we have no driver."""
        return []

    def restart_commands(self, service: NewService) -> list[Sequence[str]]:
        """Return the commands that bring back what runs now, after a stop."""
        return []

    # -- its part of a plan; pure -----------------------------------------------------------------

    def steps(self, change: ServiceChange, nodes: Sequence[str], still_running: Container[str]) -> list[Step]:
        """Return its steps between the stop and the copy of a new service."""
        return []

    def notes(self, change: ServiceChange) -> list[str]:
        """Return what the operator should know about a start on another node."""
        return []

    # -- its way out ------------------------------------------------------------------------------

    def returning_directories(self, root: Root, service: str) -> list[str]:
        """Return the directories that the node needs back after `remove`; the first one has its data."""
        return []

    def start_alone(self, session: Session, units: Sequence[str]) -> None:
        """Start it without the cluster, on those directories; `units` have moved with it."""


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

    problem: str = ""  # why no service can have it; empty for none, as other releases read it
    size_bytes: int = 0
    type: str = ""  # the type of its file system; "" for none
    label: str = ""
    uuid: str | None = None
    lasting_id: str = ""
    is_multipath: bool = False
    names: tuple[str, ...] = ()  # its persistent names, the best one first
    group: GroupFacts | None = None
    is_inactive: bool = False  # True for a logical volume without a device here; its content is unknown
    is_erasable: bool = False  # True if its only problem is a content that nothing here uses

    @property
    def is_usable(self) -> bool:
        return not (self.problem or (self.group and self.group.obstacle))


class WantedDisk(NamedTuple):
    """The disk that a new service is to have."""

    service: str
    name: str
    by_node: Mapping[str, DiskFacts]  # this node first
    stated_values: Sequence[str] = ()  # the values of --kw by which the operator has written its layers
    replica: Replica | None = None  # if given, the disk is still to be made from a device of each node
    secret: str = ""  # by which the two replicas know each other
    unfinished_nodes: Sequence[str] = ()  # the nodes on which an interrupted run has begun its replica

    @property
    def own(self) -> DiskFacts:
        return next(iter(self.by_node.values()))


class StorageKind:
    """A layer between a device and a service's file system."""

    name = ""  # its name between nodes
    is_filled_after_start = False  # True if the other nodes get their data while the service runs

    def described(self, root: Root, node: str, service: str, name: str, facts: DiskFacts) -> DiskFacts:
        """Return the facts of a disk with those of this layer. Changes nothing."""
        return facts

    def errors(self, disk: WantedDisk) -> list[str]:
        """Return why the service cannot have a disk on which no node has found a problem."""
        return []

    def sections(self, disk: WantedDisk, dialect: str) -> list[str]:
        """Return the sections that must start before the file system."""
        return []

    def steps_before_copy(self, disk: WantedDisk) -> list[Step]:
        """Return the steps after which only this node can use the disk."""
        return []

    def steps_after_copy(self, disk: WantedDisk, is_mounted: bool) -> list[Step]:
        """Return the steps that leave the disk to the service's start."""
        return []

    # -- its part of a service that exists ------------------------------------------------------

    def layers(self, config: ResolvedConfig) -> list[str]:
        """Return the names of the layers of this kind in a service's file."""
        return []

    def await_filled(self, session: Session, service: str, layer: str) -> bool:
        """Show the progress until each node has all data; return False if the operator ends the wait."""
        return True

    def repair_steps(self, session: Session, service: str, layer: str, rooms: Sequence[str]) -> list[Step]:
        """Return the steps for a node that has lost its layer; the operator has named `rooms` for it."""
        return []

    # -- its way out ------------------------------------------------------------------------------

    def activations(self, layer: str) -> list[str]:
        """Return the commands that a person needs before a mount without the cluster."""
        return []

    def removal_steps(self, service: str, node: str, layer: str) -> list[Step]:
        """Return the steps after which a layer that no service has any more works without the cluster."""
        return []

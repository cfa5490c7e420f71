"""What can happen to a node: the events that `step` takes, as past participles.

This module has the events of services, of operators' commands, and of the daemon's start and stop. Events
from links are in `link_events`.
"""

import enum
from collections.abc import Mapping
from dataclasses import dataclass

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.link_events import (
    BeatReceived,
    BeatRefused,
    DuplicateNodeDetected,
    Event,
    LinkDrained,
    LinkFailed,
    LinkWorks,
    OpenHaBeatReceived,
    OwnLinkListening,
    OwnSlotUnchanged,
    PromiseFound,
    RunTimeFound,
    SlotFound,
    SlotView,
    SlotWritten,
    TableFound,
)
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.core.model.replica_condition import ReplicaCondition
from opensvc_hb.core.model.standby import StandbyOrder
from opensvc_hb.core.model.states import ActionVerb, Avail, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.model.stored_state import Stored, StoredInstance, StoredPeer

# Names that are defined elsewhere and re-exported here.
__all__ = [
    "BeatReceived",
    "BeatRefused",
    "Event",
    "OpenHaBeatReceived",
    "LinkDrained",
    "LinkFailed",
    "LinkWorks",
    "DuplicateNodeDetected",
    "OwnLinkListening",
    "OwnSlotUnchanged",
    "PromiseFound",
    "RunTimeFound",
    "SlotFound",
    "SlotView",
    "SlotWritten",
    "StoredInstance",
    "StoredPeer",
    "Stored",
    "TableFound",
]


@dataclass(frozen=True)
class GuardianActed(Event):
    """The guardian did something to instances of this node, or cannot be reached."""

    services: tuple[str, ...]  # the services concerned, () for all
    text: str  # what the guardian did, one line
    alarm: bool = True  # whether an operator must look; with `services`: the guardian stops them, or failed


@dataclass(frozen=True)
class Ticked(Event):
    """The timer that core armed is due."""


@dataclass(frozen=True)
class BeatRepeated(Event):
    """The newest state is not stored yet, so a beat was sent with older states and acknowledgements."""

    beat: Beat  # the beat as it was sent


@dataclass(frozen=True)
class StatesStored(Event):
    """A slow write of the store has finished: its states may be announced."""


@dataclass(frozen=True)
class RunTimeStored(Event):
    """This run time has reached the node's disk, and may be announced."""

    run_time_s: int


class ActionResult(enum.Enum):
    """How an action ended."""

    DONE = "done"
    FAILED = "failed"
    TIMED_OUT = "timed out"  # the action timed out or was cancelled; its process group was killed
    NOT_RUN = "not begun"  # the permission to start had expired, so the action was not run
    # The action was not run, because the node's state could not be saved, which every start requires.
    UNSTORED = "not stored"


@dataclass(frozen=True)
class ActionFinished(Event):
    """An action that core asked for has ended, and nothing of it runs any more."""

    service: str
    action_id: int  # the id of the `RunAction`
    verb: ActionVerb
    outcome: ActionResult
    avail: Avail  # the service's status after the action, as the agent reports it
    exit_status: int = 0  # exit status of the action; 0 when it has none
    detail: str = ""  # a one-line message for the operator; "" if there is none
    was_withdrawn: bool = False  # whether the action was cancelled before it had changed anything


@dataclass(frozen=True)
class StartWaits(Event):
    """A start action has succeeded, but some resources are not up yet and still have time to get ready.

    Its `ActionFinished` still follows: when all is up, when the time is over, or when it is cancelled.
    """

    service: str
    action_id: int  # the id of the start action
    unready: str  # the resources that are not up yet, as text for the operator
    until: float  # when the first of these resources reaches its `ready_timeout`
    has_ended: bool = False  # whether no process is left of one of them


@dataclass(frozen=True)
class CommandGiven(Event):
    """An operator's command on one service."""

    command_id: int  # echoed in the `Reply`
    service: str
    verb: Verb
    force: bool = False
    who: str = ""  # the user name or uid of the caller on the control socket
    reason: str = ""  # the reason that the operator gave; "" for none
    wall: str = ""  # the wall-clock time of the command as text, only for display
    waits: bool = True  # True: reply when the result is known; False: reply once the work has begun
    at: float = 0.0  # when the core received the command
    to: str = ""  # for `switch`: the target node; "" for the next node that can take the service
    gives_consent: bool = True  # for a target: whether it also permits a takeover under `takeover = ask`


@dataclass(frozen=True)
class PeerConfirmedDead(Event):
    """An operator confirms that a node is dead (the one audited way around a guard)."""

    command_id: int
    node: str
    who: str
    reason: str
    force: bool = False


@dataclass(frozen=True)
class StandbyGiven(Event):
    """An operator puts a node into standby, or ends its standby."""

    command_id: int
    order: StandbyOrder  # the order; its `number` is 0 until the core assigns one


Order = CommandGiven | PeerConfirmedDead  # an operator's order, which gets a `Reply`


@dataclass(frozen=True)
class ResourcesReported(Event):
    """The background evaluation of a service ended: what the agent says of it here."""

    service: str
    avail: Avail
    resources: tuple[ResourceStatus, ...] = ()  # the monitored resources; one is missing if its probe failed
    # the needed resources that are down or unknown; None if there is no result, because another action was
    # working on the service
    failed: tuple[ResourceStatus, ...] | None = None
    all_up: bool = False  # every needed resource reports that it is up
    missing: str | None = None  # why a start here would fail; None if not checked
    checks: tuple[ResourceStatus, ...] | None = None  # the results of `[check#N]` sections, if known
    has_lost_storage: bool = False  # the kernel has given up all file systems of the service
    is_idle: bool = False  # the service does not run here, so the status has checked what a start needs
    # By node, the stamp of its last complete copy of the data; None if the status has no copies. A stamp is a
    # time of the wall clock, so only its change means something.
    copy_stamps: Mapping[str, float | None] | None = None
    is_copy_late: bool = False  # whether a copy of the data is missing, overdue or incomplete
    previous_at: float | None = None  # when the evaluation before this one began, or a program crashed since


@dataclass(frozen=True)
class DisksTaken(Event):
    """Another node has reserved disks of a service that runs here: they refuse this node's writes.

    Told again and again as long as it is so.
    """

    service: str
    epoch: int  # the epoch (start counter) of the instance that had the disks
    detail: str  # one line that names the disk and its new owner


@dataclass(frozen=True)
class DisksReserved(Event):
    """The disks of a service that runs here were reserved in place."""

    service: str
    reason: str  # one line that names each disk, and what it lacked


@dataclass(frozen=True)
class DisksReleased(Event):
    """No other node has reserved the disks any more of a service that was blocked here for that reason.

    Told again and again as long as it is so.
    """

    service: str
    epoch: int  # the epoch (start counter) of the instance that had the disks


@dataclass(frozen=True)
class ReplicaReported(Event):
    """The state of this node's replica of a service's disks has changed."""

    service: str
    lacks: str = ""  # why the replica is unusable without its peer (outdated or inconsistent); "" if usable
    # the replica is consistent but disconnected from the other node, and either replica may be the older one
    is_cut: bool = False
    # the replica is consistent and idle, but does not receive the other node's writes
    is_behind: bool = False
    # DRBD has found a split brain: both replicas have changed, and stay apart until an operator chooses one
    is_split: bool = False
    # a clock time at or after which both replicas were connected; None if no probe found them so
    connected_at: float | None = None
    wall: str = ""  # the wall-clock time of the report as text, only for display
    condition: ReplicaCondition = ReplicaCondition.REPLICATED
    is_ahead: bool = False  # a replica is up to date and disconnected, and DRBD records the other one as old
    stamps: str = ""  # how far the replicas had got when they last parted, for the other node's watcher


@dataclass(frozen=True)
class AgentFlagsSeen(Event):
    """These services, by hb name, are frozen in the agent of this node, and no others."""

    services: frozenset[str]


@dataclass(frozen=True)
class NodeNotReset(Event):
    """`ResetNode` was not carried out; `why` is one line."""

    service: str
    why: str


@dataclass(frozen=True)
class FenceResult(Event):
    """The fencing device has answered `FenceNode`; `detail` is one line."""

    token: int
    node: str
    is_off: bool  # whether the node is proven off; False, also given without an answer, proves nothing
    detail: str
    is_on: bool = False  # a device reports that the node has power
    taken_by: str = ""  # devices that received the cancelled power-off order, and may still carry it out
    is_able: bool = False  # all devices of some level have answered a query, so a power-off would work


@dataclass(frozen=True)
class FenceLimitFound(Event):
    """The fence agents have declared their timeouts, with which a power-off may take this long."""

    power_off_s: float


@dataclass(frozen=True)
class MacAddressesSeen(Event):
    """The MAC addresses of this node's network interfaces, concatenated."""

    mac_addresses: bytes


@dataclass(frozen=True)
class NodeHealthChanged(Event):
    """A start may fail on this node, whatever the service; `why` is one line, "" when that is over."""

    why: str
    lacks_guardian: bool = False  # no guardian answers, so a start would not even begin


@dataclass(frozen=True)
class SettingsCompared(Event):
    """The comparison has found other untried settings than before, on the nodes that run the services."""

    untried: Mapping[str, str]  # by svcname, the files and the command that tries them


@dataclass(frozen=True)
class ConfigurationChanged(Event):
    """The configuration was reloaded, and is valid."""

    config: Config
    is_complete: bool = True  # whether the agent could read every service's file
    is_final: bool = False  # forced by an operator: drop unconfigured services even if they run
    has_new_links: bool = False  # this node has closed all links and reopened them


@dataclass(frozen=True)
class DaemonStarted(Event):
    """A daemon has started. `booted` distinguishes a boot of the node from a restart of the daemon."""

    config: Config
    stored: Stored
    booted: bool
    # the deadline at which the guardian (the self-fencing process) stops this node's instances. None if the
    # guardian guards nothing, or has just started.
    lease_until: float | None = None
    lease_timeout_s: float = 0.0  # the heartbeat timeout from which `lease_until` was computed; else 0
    # (heartbeat name, OpenSVC name) of each service to which `lease_until` applies
    lease_services: tuple[tuple[str, str], ...] = ()
    # whether the agent has read every service's file; if not, a service that is missing in the configuration
    # may still run here
    is_complete: bool = True
    first_start: bool = False  # no heartbeat was sent since boot, so this machine may be a clone of a node
    run_time_s: int | None = None  # the run time on this node's disk; None if it has none


class StopKind(enum.Enum):
    """Why a daemon stops."""

    RESTART = "restart"  # the services keep running; peers wait up to `restart_within` for the daemon
    LEAVE = "leave"  # the node leaves: its instances stop first, then the peers may start them at once
    TRY_LEAVE = "try to leave"  # like LEAVE, but the node stays if a service cannot move well


@dataclass(frozen=True)
class DaemonStopping(Event):
    """The daemon was asked to stop; `command_id` is None when a signal asked."""

    kind: StopKind
    command_id: int | None = None


@dataclass(frozen=True)
class StallDetected(Event):
    """This process did not run for `seconds` although it should have."""

    seconds: float

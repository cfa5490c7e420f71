"""What can happen to a node: the events that `step` takes, as past participles.

Here is what happens to services, what operators ask for, and a daemon's life. What links bring is in
`link_events`.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import FrozenSet, Optional, Tuple, Union

from opensvc_hb.core.config import Config
from opensvc_hb.core.link_events import (
    BeatReceived,
    BeatRefused,
    Event,
    LegacyBeat,
    LinkDrained,
    LinkFailed,
    LinkWorks,
    NamesakeHeard,
    OwnLineHeard,
    PromiseFound,
    SlotFound,
    SlotView,
    SlotWritten,
)
from opensvc_hb.core.states import ActionVerb, Avail, ProbeStatus, Verb
from opensvc_hb.core.stored_state import Stored, StoredInstance, StoredPeer

# Names that are defined elsewhere and re-exported here.
__all__ = [
    "BeatReceived",
    "BeatRefused",
    "Event",
    "LegacyBeat",
    "LinkDrained",
    "LinkFailed",
    "LinkWorks",
    "NamesakeHeard",
    "OwnLineHeard",
    "PromiseFound",
    "SlotFound",
    "SlotView",
    "SlotWritten",
    "StoredInstance",
    "StoredPeer",
    "Stored",
]


@dataclass(frozen=True)
class GuardianActed(Event):
    """The guardian did something to instances of this node, or cannot be reached."""

    services: Tuple[str, ...]  # the services concerned, () for all
    what: str  # one line
    alarm: bool = True  # an operator should look; with services: it ends them, or could not


@dataclass(frozen=True)
class Ticked(Event):
    """The timer that core armed is due."""


@dataclass(frozen=True)
class StatesStored(Event):
    """A slow write of the store has finished: its states may be announced."""


class ActionResult(enum.Enum):
    """How an action ended."""

    DONE = "done"
    FAILED = "failed"
    TIMED_OUT = "timed out"  # its time limit passed, or it was cancelled; its process group was killed
    NOT_BEGUN = "not begun"  # what permitted it had run out: nothing was done
    # Its state could not be stored, without which nothing is started: nothing was done.
    UNSTORED = "not stored"


@dataclass(frozen=True)
class ActionFinished(Event):
    """An action that core asked for has ended, and nothing of it runs any more."""

    service: str
    action_id: int  # the id of the `RunAction`
    verb: ActionVerb
    outcome: ActionResult
    avail: Avail  # what the agent says of the service after the action
    exit_status: int = 0  # exit status of the action; 0 when it has none
    detail: str = ""  # one line for people, "" when there is nothing to add


@dataclass(frozen=True)
class StartAwaits(Event):
    """A start action has succeeded, but some resources are not up yet and still have time to get ready.

    Its `ActionFinished` still follows: when all is up, when the time is over, or when it is cancelled.
    """

    service: str
    action_id: int  # of the start
    what: str  # which resources are not up yet, for people
    until: float  # clock seconds at which the first of them has had its time


@dataclass(frozen=True)
class CommandGiven(Event):
    """An operator's command on one service."""

    command_id: int  # echoed in the `Reply`
    service: str
    verb: Verb
    force: bool = False
    who: str = ""  # who asked, as the control socket knows (user name, or uid)
    reason: str = ""  # why, in the operator's words; "" when none was given
    wall: str = ""  # wall-clock text of the moment, for people only
    waits: bool = True  # for the end of what it causes; else it is answered as soon as that has begun
    at: float = 0.0  # when core took it in
    to: str = ""  # of `switch`, the node that is to have it; "": the next one that can


@dataclass(frozen=True)
class OrderGiven(Event):
    """Records who gave an order whose own event has no such field; `what` is the order, such as "leave"."""

    what: str
    who: str


@dataclass(frozen=True)
class PeerConfirmedDead(Event):
    """An operator confirms that a node is dead (the one audited way around a guard)."""

    command_id: int
    node: str
    who: str
    reason: str
    force: bool = False


Order = Union[CommandGiven, PeerConfirmedDead]  # what an operator asks for, and is answered


@dataclass(frozen=True)
class ResourceReport:
    """What the agent says of one resource; `detail` is its own message, one line, or ""."""

    rid: str
    answer: ProbeStatus
    detail: str = ""


@dataclass(frozen=True)
class ResourcesReported(Event):
    """The background evaluation of a service ended: what the agent says of it here."""

    service: str
    avail: Avail
    resources: Tuple[ResourceReport, ...] = ()  # the monitored ones; one that is missing could not be asked
    restarts_spent: bool = False  # the reporter has already restarted them without success
    # the needed resources that are down, or cannot tell; None: nothing is said of them, since somebody else
    # had the service in hand
    ailing: Optional[Tuple[ResourceReport, ...]] = None
    whole: bool = False  # all of it is up, as each needed resource itself says
    lacks: Optional[str] = None  # what a start here would lack; None: nobody has looked


@dataclass(frozen=True)
class DisksTaken(Event):
    """Another node has reserved disks of a service that runs here: they refuse this node's writes.

    Told again and again as long as it is so.
    """

    service: str
    epoch: int  # of the instance that had them
    what: str  # which disk, and whose it is, one line


@dataclass(frozen=True)
class DisksGivenBack(Event):
    """No other node has reserved the disks any more of a service that was blocked here for that reason.

    Told again and again as long as it is so.
    """

    service: str
    epoch: int  # as of `DisksTaken`


@dataclass(frozen=True)
class ReplicaTold(Event):
    """The state of this node's replica of a service's disks has changed."""

    service: str
    lacks: str = ""  # why it cannot be used without the other node's: it is old, or not whole; "" for nothing
    # it is whole, but the other node is not connected, and nobody knows yet whose is older
    is_cut: bool = False
    # it is whole and nobody writes to it; what the other node writes now it does not get
    is_behind: bool = False
    # they do not connect any more until a person has chosen one: both may have changed
    is_split: bool = False
    # clock seconds from before the last look that found both connected; None: none did
    connected_at: Optional[float] = None
    wall: str = ""  # wall-clock text of the moment, for people only


@dataclass(frozen=True)
class AgentFlagsSeen(Event):
    """These services, by hb name, are frozen in the agent of this node, and no others."""

    services: FrozenSet[str]


@dataclass(frozen=True)
class NodeNotReset(Event):
    """`ResetNode` was not carried out; `why` is one line."""

    service: str
    why: str


@dataclass(frozen=True)
class PowerTold(Event):
    """The fencing device has answered `SwitchOff`; `detail` is one line."""

    token: int
    node: str
    is_off: bool  # the node is off. Anything else, an answer that did not come included, proves nothing.
    detail: str
    is_on: bool = False  # a device says that it has power
    taken_by: str = ""  # devices that may do it yet: they had been told when the order was called off


@dataclass(frozen=True)
class CardsSeen(Event):
    """The MAC addresses of this node's network interfaces, concatenated."""

    cards: bytes


@dataclass(frozen=True)
class NodeAils(Event):
    """A start may fail on this node, whatever the service; `why` is one line, "" when that is over."""

    why: str


@dataclass(frozen=True)
class ConfigurationChanged(Event):
    """The configuration was reloaded, and is valid."""

    config: Config
    is_whole: bool = True  # as in `DaemonStarted`
    is_final: bool = False  # an operator wants that forgotten which is not in it, whatever runs
    has_new_links: bool = False  # this node has closed all links and reopened them


@dataclass(frozen=True)
class DaemonStarted(Event):
    """A daemon has started. `booted` distinguishes a boot of the node from a restart of the daemon."""

    config: Config
    stored: Stored
    booted: bool
    # the deadline that the guardian holds for this node's instances: from then on it ends them. None when
    # it knows of none: it guards nothing, or has just begun itself.
    lease_until: Optional[float] = None
    lease_timeout_s: float = 0.0  # T as that deadline counts it; 0 when there is none
    # hb name and svcname of each instance that it is held for
    lease_services: Tuple[Tuple[str, str], ...] = ()
    # the agent has said of every service's file what it is; else a service that is not in the configuration
    # may still run here
    is_whole: bool = True
    was_off: bool = False  # this machine has said nothing since it was switched on: another may have its name


class StopKind(enum.Enum):
    """Why a daemon stops."""

    RESTART = "restart"  # the services run on; the peers are asked to wait `restart_within`
    LEAVE = "leave"  # the node goes: instances end here first, then the peers may start them at once
    TRY_LEAVE = "try to leave"  # the same, but the node stays if a service does not stop


@dataclass(frozen=True)
class DaemonStopping(Event):
    """The daemon was asked to stop; `command_id` is None when a signal asked."""

    kind: StopKind
    command_id: Optional[int] = None


@dataclass(frozen=True)
class StallDetected(Event):
    """This process did not run for `seconds` although it should have."""

    seconds: float

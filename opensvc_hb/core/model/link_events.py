"""Events from links: beats, reads of slots, and links that fail or recover.

The module `events` re-exports them.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from opensvc_hb.core.model.messages import Beat
from opensvc_hb.core.model.states import State

# How many `BeatRefused` events a link sends per heartbeat timeout while unreadable messages keep arriving.
REFUSAL_EVENTS_PER_TIMEOUT = 4


class Event:
    """Something that has happened to a node; `step.EVENT_HANDLERS` has the handlers of each kind."""


class LinkEvent(Event):
    """An event of a link's thread. The order of these matters: a name query after a beat means a clone."""


@dataclass(frozen=True)
class BeatReceived(LinkEvent):
    """An authentic beat, newer than the last one on this link, was read from it."""

    link_id: str
    beat: Beat
    # when the heartbeat arrived, by this node's clock; None if unknown
    at: float | None = field(default=None, compare=False)


@dataclass(frozen=True)
class OpenHaBeatReceived(LinkEvent):
    """A beat of a node that runs the C program, fresh on this link: no dialogue, states only."""

    link_id: str
    node: str  # the sender: the link's node, never this node
    # the sender's services and their states, in its order, including services unknown here
    states: tuple[tuple[str, State], ...]
    elapsed: int  # the sender's wall clock, seconds; compared for equality only
    pid: int  # the process ID of the sender
    at: float | None = field(default=None, compare=False)  # the arrival time; None if unknown


@dataclass(frozen=True)
class LinkFailed(LinkEvent):
    """A link's thread reports an error; the path counts as silent."""

    link_id: str
    reason: str  # the reason for the failure, one line
    # whether heartbeats may be arriving that this node cannot receive, for example because another program
    # has bound the port. False if the interface or the disk itself is missing.
    is_deaf: bool = False


@dataclass(frozen=True)
class LinkWorks(LinkEvent):
    """A failed link works again."""

    link_id: str


@dataclass(frozen=True)
class BeatRefused(LinkEvent):
    """A message in a node's name arrived that we cannot read: it has another key, or is the C program's.

    Anybody could send it. Told again as long as it goes on, `REFUSAL_EVENTS_PER_TIMEOUT`.
    """

    link_id: str
    why: str  # the reason for the refusal, one line


@dataclass(frozen=True)
class SlotView:
    """The state of a peer's slot, as the listener's periodic reads show it."""

    read_at: float  # when the newest read of the slot began; always after the `DrainLinks` request
    # when the slot's present content was first seen (the end of that read). For content that is unreadable,
    # torn, foreign, blank or from an older incarnation, this is always the end of the newest read, so such
    # content never counts as unchanged.
    unchanged_since: float
    digest: bytes  # the digest of the slot's whole content
    problem: str = ""  # why the content is no valid lease, one line; "" for a slot that our peer wrote
    longest_timeout_s: float = 0.0  # the writer's longest heartbeat timeout, from the slot; 0 if absent
    incarnation: int = 0  # the writer's incarnation; 0 if unknown
    sequence: int = 0  # the sequence of the slot's heartbeat, whose creation began the lease; 0 if unknown
    is_blank: bool = False  # the slot has never been written
    dead_node_tags: frozenset[int] = frozenset()  # the nodes that must not claim the writer's lease
    maintenance_tags: frozenset[int] = frozenset()  # the services that the writer has in FROZEN_START
    has_lease_level: bool = False  # whether the writer's lease may stand in for its fence devices
    replicas_in_step: bool = False  # whether each replica of the writer equalled the other node's
    has_lost_slot: bool = False  # `Beat.has_lost_slot` of the slot's heartbeat


@dataclass(frozen=True)
class LinkDrained(LinkEvent):
    """A listener answers `DrainLinks`: all that had arrived was handed over before this event."""

    link_id: str
    token: int
    # for a disk or etcd link: the peer's slot, as read after the request. None for other links, and if the
    # slot could not be read.
    slot: SlotView | None = None


@dataclass(frozen=True)
class SlotWritten(LinkEvent):
    """Our slot was written, read back past every cache, and is as we wrote it."""

    link_id: str
    # incarnation and sequence identify the heartbeat that was written
    incarnation: int
    sequence: int
    began_at: float  # a clock time before the write, and before the heartbeat was sent on any link


@dataclass(frozen=True)
class SlotFound(LinkEvent):
    """Our own slot holds an authentic beat of this node, above the one to be written there.

    Nobody who has read it accepts less. The slot is left as it is until our beats are above it; as
    long as they are not, each of them brings this event again.
    """

    link_id: str
    # incarnation and sequence identify the heartbeat that was found in the slot
    incarnation: int
    sequence: int


@dataclass(frozen=True)
class PromiseFound(LinkEvent):
    """The first read of a peer's slot showed a restart promise.

    The promise predates our first read, so it is no beat, and its age is unknown.
    """

    link_id: str
    # incarnation and sequence identify the heartbeat that announces the daemon's restart
    incarnation: int
    sequence: int
    restarting_for_s: float  # the time within which the peer's daemon promised to be back


@dataclass(frozen=True)
class TableFound(LinkEvent):
    """The first read of a peer's slot showed a whole table. Its age is unknown, so it is no sign of life."""

    link_id: str
    beat: Beat


@dataclass(frozen=True)
class RunTimeFound(LinkEvent):
    """Before this daemon wrote our own slot, the slot had a higher run time than the beat to be written."""

    link_id: str
    run_time_s: int


@dataclass(frozen=True)
class OwnLinkListening(LinkEvent):
    """During the duplicate name check, this node has begun, or failed, to listen on one of its own links."""

    link_id: str
    is_listening: bool
    # the restart grace period that a daemon with our node name left in our own slot; 0 for none
    restarting_for_s: float = 0.0


@dataclass(frozen=True)
class OwnSlotUnchanged(LinkEvent):
    """During the duplicate name check, a read has found this node's own slot as the previous read left it."""

    link_id: str


@dataclass(frozen=True)
class DuplicateNodeDetected(LinkEvent):
    """A second machine uses the name of the node that owns this link.

    On one of our own links that is any other sender with our key, or any other writer of our slot. On a
    peer's link it is a name query (`Beat.is_name_query`).
    """

    link_id: str
    restarting_for_s: float = 0.0  # the restart grace period that the other machine announced; 0 for none
    hears_nobody: bool = False  # `Beat.hears_nobody` of a name query


def baseline_events(link_id: str, beat: Beat) -> Iterator[Event]:
    """Yield what the core learns from the beat that the first read of a peer's slot has found."""
    if beat.restarting_for_s > 0:
        yield PromiseFound(link_id, beat.incarnation, beat.sequence, beat.restarting_for_s)
    if beat.table or beat.standby:
        yield TableFound(link_id, beat)

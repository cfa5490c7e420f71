"""Events from links: beats, reads of slots, and links that fail or recover.

They are events like all others, and `events` names them, too.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Optional, Tuple

from opensvc_hb.core.messages import Beat
from opensvc_hb.core.states import State

# While a link brings what this node does not understand, that is told so often (`BeatRefused`).
REFUSALS_TOLD_PER_TIMEOUT = 4


class Event:
    """Something that has happened to a node; `step.HEARD_BY` has the handlers of each kind."""


@dataclass(frozen=True)
class BeatReceived(Event):
    """An authentic beat, newer than the last one on this link, was read from it."""

    link_id: str
    beat: Beat
    # when it arrived on this node, by its clock; None: that is not known. See `core.arrival`.
    at: Optional[float] = field(default=None, compare=False)


@dataclass(frozen=True)
class LegacyBeat(Event):
    """A beat of a node that runs the C program, fresh on this link: no dialogue, states only."""

    link_id: str
    node: str  # who sent it; the link's own node, never this one
    # its services in its order, with the states there; services unknown here included
    states: Tuple[Tuple[str, State], ...]
    elapsed: int  # the sender's wall clock, seconds; compared for equality only
    pid: int  # the sending process
    at: Optional[float] = field(default=None, compare=False)  # as of `BeatReceived`


@dataclass(frozen=True)
class LinkFailed(Event):
    """A link's thread reports an error; the path counts as silent."""

    link_id: str
    reason: str  # one line
    # of a listener: beats may well arrive, but this node cannot listen to them, as when another program has
    # their port. Not so where the interface or the disk itself is missing.
    is_deaf: bool = False


@dataclass(frozen=True)
class LinkWorks(Event):
    """A failed link works again."""

    link_id: str


@dataclass(frozen=True)
class BeatRefused(Event):
    """A message in a node's name arrived that we cannot read: it has another key, or is the C program's.

    Anybody could send it. Told again as long as it goes on, `REFUSALS_TOLD_PER_TIMEOUT`.
    """

    link_id: str
    why: str  # one line


@dataclass(frozen=True)
class SlotView:
    """The state of a peer's slot, as the listener's periodic reads show it."""

    read_at: float  # when the newest read began, which was after the question that this answers
    # when the read that first showed the present content had ended. A first sight, and content that cannot
    # be read, is torn, foreign, never written or of an older life, was seen first by the newest read,
    # however often it was seen.
    unchanged_since: float
    digest: bytes  # of the whole slot; equal for equal content
    problem: str = ""  # why this content is no lease's, one line; "" for the slot of a node of ours
    longest_timeout_s: float = 0.0  # T as the slot's lease block says; 0 when it says none
    incarnation: int = 0  # of the node's life that wrote it; 0 when it says none
    sequence: int = 0  # of the beat in it, from whose making on the lease counts; 0 when that is not known
    is_blank: bool = False  # nobody has ever written there


@dataclass(frozen=True)
class LinkDrained(Event):
    """A listener answers `AskLinks`: all that had arrived was handed over before this event."""

    link_id: str
    token: int
    # of a disk link, what its newest read showed; that read began after the question. None for other links,
    # and when the slot could not be read.
    slot: Optional[SlotView] = None


@dataclass(frozen=True)
class SlotWritten(Event):
    """Our slot was written, read back past every cache, and is as we wrote it."""

    link_id: str
    # incarnation, sequence: of the beat in it
    incarnation: int
    sequence: int
    began_at: float  # clock seconds, from before the write, and before that beat left on any link


@dataclass(frozen=True)
class SlotFound(Event):
    """Our own slot holds an authentic beat of this node, above the one to be written there.

    Nobody who has read it accepts less. The slot is left as it is until our beats are above it; as
    long as they are not, each of them brings this event again.
    """

    link_id: str
    # incarnation, sequence: of the beat found there
    incarnation: int
    sequence: int


@dataclass(frozen=True)
class PromiseFound(Event):
    """The first read of a peer's slot showed a restart promise.

    It was there before anybody looked, so it is no beat, and nobody knows how old it is.
    """

    link_id: str
    # incarnation, sequence: of the beat that says it
    incarnation: int
    sequence: int
    restarting_for_s: float  # the peer's daemon is back within so long


@dataclass(frozen=True)
class OwnLineHeard(Event):
    """During the duplicate name check, this node has begun, or failed, to listen on one of its own links."""

    link_id: str
    works: bool  # it listens
    # our slot holds the promise of a daemon of our name to be back within so long
    restarting_for_s: float = 0.0


@dataclass(frozen=True)
class NamesakeHeard(Event):
    """A second machine uses the name of the node that owns this link.

    On a line of our own it is anybody but this daemon, with our key; in our own slot, any other writer. On
    a peer's line it is a call (`Beat.calls`).
    """

    link_id: str
    restarting_for_s: float = 0.0  # it promises that its daemon is back within so long; 0 for no such word

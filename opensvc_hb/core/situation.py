"""The types of the decision table: its inputs, its verdicts and its rows.

`rules` has the rows; `negotiation` makes a `Situation` of what a node knows, and does what a verdict says.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import FrozenSet, Optional

from opensvc_hb.core.node_state import Liveness
from opensvc_hb.core.states import Role, State
from opensvc_hb.core.target import TargetState


class Verdict(enum.IntEnum):
    """What a row asks for. Among the verdicts for several peers the highest number wins."""

    LIFT = -1  # its freeze is over: give it back to the table
    RECOGNISE = 0  # it is started: nothing is to be run for that
    START = 1  # start now: every permission is there
    OFFER = 2  # announce START_READY and wait for the peer's acknowledgement
    CLAIM = 3  # claim the silent peer's lease, or have it switched off
    WAIT = 4  # an offer, or a claim, is out: wait
    HOLD = 5  # stay as we are
    WITHDRAW = 6  # take the offer back: STOPPED
    KEEP = 7  # freeze it as it stands
    YIELD = 8  # both run it: stop here
    STOP = 9  # it is not to run, or has failed and is tried again: stop here
    END = 10  # our lease has run out: stop here


class Precedence(enum.Enum):
    """Of two nodes that both run a service, which one stays?"""

    NONE = "-"
    HIGHER = "higher"
    LOWER = "lower"
    FOREIGN = "foreign"  # the other runs the C program, which never yields, and whose word is not authentic


class LeaseLoss(enum.Enum):
    """Why this node has lost its permission to run services."""

    NONE = "-"
    LEASE = "lease"  # neither acknowledged nor written to the disk in time
    HAD = "had"  # another node has had it, and runs what ran here
    STOOD_STILL = "was stalled"  # there is no lease, but this daemon sent nothing for too long
    DISKS_TAKEN = "disks taken"  # it holds, but another node has reserved the disks


class ReservationState(enum.Enum):
    """Has the service ended here since another node took its reserved disks?"""

    NO = "-"
    TAKEN = "taken"  # that node has them, as far as is known
    GIVEN_BACK = "given back"  # nobody has them


class Ails(enum.Enum):
    """The condition of a running service's unmonitored resources."""

    NOTHING = "-"
    DOWN = "down"
    UNTOLD = "cannot tell"  # a resource cannot tell whether it is up
    MOVED = "moved"  # something is down, and all of it is up on the peer, which has it stopped


class Retry(enum.Enum):
    """When is a start that failed here tried again by itself?"""

    NEVER = "never"  # it waits for a person
    LATER = "later"
    DUE = "due"  # now: the table would begin to start it, were it stopped
    # It would be, but another node has it: something is down there, and somebody may have to take it.
    AILS_THERE = "ails there"


class DuplicateNode(enum.Enum):
    """Does another machine use this node's name?"""

    NONE = "-"
    LOOKED_FOR = "looked for"  # this node was switched on, and has not listened for long enough
    FOUND = "found"


class ProofState(enum.Enum):
    """The state of the proof that a takeover from a silent peer needs."""

    NONE = "none"  # there is none, or the peer is confirmed dead
    EARLY = "early"  # the peer may still hold its lease
    WANTED = "wanted"  # to be asked now
    ASKED = "asked"
    PASSED = "passed"
    REFUSED = "refused"  # it cannot be had now; it will be tried again
    FENCE = "fence"  # all else has passed: have the peer switched off now
    FENCING = "fencing"
    NOT_OFF = "not off"  # it is not known to be off; it will be tried again


@dataclass(frozen=True)
class Situation:
    """The inputs of the table for one service and one peer."""

    own: State
    role: Role  # PRIMARY when this node stands before the peer in the service's list
    liveness: Liveness
    peer: State  # the state that the peer announced last; UNKNOWN when it announced none
    settled: bool = False  # the peer acknowledged our offer, in a beat whose table we hold, in good time
    order: Precedence = Precedence.NONE  # of a double start, seen from here
    # the peer froze it started, or left without ending it, and has not said otherwise
    maintenance: bool = False
    ask: bool = False  # a takeover needs an operator, and none has spoken
    handing: bool = False  # an operator switched it away, and the peer has not taken it yet
    going: bool = False  # this daemon is stopping or its node is leaving: it starts nothing
    # of the permission to run the instance; NONE where the instance needs none
    lapse: LeaseLoss = LeaseLoss.NONE
    broken: bool = False  # it ran out, and what ran here has not ended yet
    guard: ProofState = ProofState.NONE  # what must succeed before a start against this peer if it is silent
    # the peer runs the C program, and kept it stopped for as long as our offer had to stand
    aged: bool = False
    ails: Ails = Ails.NOTHING  # of what runs here
    whole: bool = False  # the last look found all of it up here
    wish: Optional[TargetState] = None  # what the service is to be; None: nobody has said
    bound: bool = False  # it is frozen by the wish, or as a new service, not by an operator of this node
    leased: bool = True  # a frozen instance that is started could run here as an ordinary one
    again: bool = False  # its start or stop failed before the wish was given
    # the node was booted since it ran here, and nothing has been done with it here since
    booted: bool = False
    released: bool = False  # the peer holds nothing of it, whatever has failed there
    lost: ReservationState = ReservationState.NO  # it stays away from disks that are another node's
    # it cannot be started here: its file is gone or wrong, or says what another says
    obstructed: bool = False
    # another machine that speaks in this node's name, while this one says nothing
    namesake: DuplicateNode = DuplicateNode.NONE
    refused: bool = False  # the agent of this node refuses to act on it: it is frozen there, or disabled
    retry: Retry = Retry.NEVER  # when a start that failed here is tried again by itself
    later: bool = False  # this node would begin, but the peer goes first (`succession`)
    # the peer had another configuration, and may not know that this node may run it, too
    estranged: bool = False


@dataclass(frozen=True)
class When:
    """The situations that a row is about. A field that is None matches anything."""

    own: Optional[FrozenSet[State]] = None
    liveness: Optional[FrozenSet[Liveness]] = None
    peer: Optional[FrozenSet[State]] = None
    role: Optional[Role] = None
    settled: Optional[bool] = None
    aged: Optional[bool] = None
    order: Optional[Precedence] = None
    maintenance: Optional[bool] = None
    ask: Optional[bool] = None
    handing: Optional[bool] = None
    going: Optional[bool] = None
    obstructed: Optional[bool] = None
    lapse: Optional[LeaseLoss] = None
    broken: Optional[bool] = None
    guard: Optional[ProofState] = None
    ails: Optional[Ails] = None
    whole: Optional[bool] = None
    wish: Optional[FrozenSet[TargetState]] = None
    bound: Optional[bool] = None
    leased: Optional[bool] = None
    again: Optional[bool] = None
    booted: Optional[bool] = None
    released: Optional[bool] = None
    lost: Optional[ReservationState] = None
    namesake: Optional[DuplicateNode] = None
    refused: Optional[bool] = None
    retry: Optional[Retry] = None
    later: Optional[bool] = None
    estranged: Optional[bool] = None


@dataclass(frozen=True)
class Rule:
    """One row."""

    id: str  # stable name, shown in the journal and in `hbmgr status`
    verdict: Verdict
    sentence: str  # why, in words
    when: When
    alarm: bool = False  # an operator should look

"""The part of a node's state that survives its daemon: the record in the store.

Made by `snapshot`, read by `startup`; `daemon/store/format.py` has it as bytes. A new field has a default:
it is missing in what an older release has written.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Mapping, Optional, Tuple

from opensvc_hb.core.states import State
from opensvc_hb.core.target import TargetOrder


@dataclass(frozen=True)
class StoredInstance:
    """What the store held of one of this node's instances."""

    state: State
    state_sequence: int
    epoch: int
    highest_epoch: int
    frozen_by: str = ""
    frozen_reason: str = ""
    frozen_wall: str = ""
    frozen_taken: str = ""
    excused: bool = False  # it is FROZEN_START, and every peer has acknowledged that: no lease is needed
    # until_on, frozen_taken: as of `Freeze`
    until_on: bool = False
    wish: Optional[TargetOrder] = None  # the newest known
    # `PendingStop.final_state`. If it is FROZEN_STOP, the stored freeze is the one that follows the stop.
    ends_as: Optional[State] = None
    unaware: Tuple[str, ...] = ()  # as of `Instance`
    moves: Tuple[float, ...] = ()  # `Watching.moves`, by the clock of the boot that stored them
    start_error: Optional[str] = None  # `NextStart.last_error`


@dataclass(frozen=True)
class StoredPeer:
    """What the store held of one peer."""

    incarnation: int = 0  # the highest accepted
    restarting_for_s: float = 0.0  # a restart promise not yet used up, seconds; 0 for none
    # maintenance, unended: as of `Peer`
    maintenance: Tuple[str, ...] = ()
    confirmed_dead: bool = False  # it was confirmed dead, and it was not heard since
    longest_timeout_s: float = 0.0  # T as it told last; 0 when it never did
    sequence: int = 0  # the highest read of that incarnation as this was stored: beats up to it are no news
    # we acquired its lease, and it does not know that: its incarnation then; None: not so
    taken_life: Optional[int] = None
    has_reset_us: bool = False  # it has had our lease, and this node is reset for that
    unended: Tuple[str, ...] = ()


@dataclass(frozen=True)
class Stored:
    """The whole content of the store: what a new daemon inherits."""

    incarnation: int = 0
    instances: Mapping[str, StoredInstance] = field(default_factory=dict)
    peers: Mapping[str, StoredPeer] = field(default_factory=dict)

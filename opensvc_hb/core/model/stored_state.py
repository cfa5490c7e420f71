"""The part of a node's state that survives its daemon: the record in the store.

Made by `snapshot`, read by `startup`; `store/format.py` has it as bytes. A new field has a default:
it is missing in what an older release has written.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Mapping, Optional

from opensvc_hb.core.model.standby import StandbyOrders
from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.target import TargetOrder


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
    lease_exempt: bool = False  # FROZEN_START, and acknowledged by every peer: no lease is needed
    # until_on, frozen_taken: as `Freeze.until_on` and `Freeze.disks_lost`
    until_on: bool = False
    target: Optional[TargetOrder] = None  # the newest known target
    # `PendingStop.final_state`. If it is FROZEN_STOP, the stored freeze is the one that follows the stop.
    ends_as: Optional[State] = None
    uninformed_peers: tuple[str, ...] = ()  # as in `Instance`
    moves: tuple[float, ...] = ()  # `MonitoredResources.moves`, by the clock of the boot that stored them
    owed_to: tuple[str, ...] = ()  # as in `MonitoredResources`
    start_error: Optional[str] = None  # `NextStart.last_error`


@dataclass(frozen=True)
class StoredPeer:
    """What the store held of one peer."""

    incarnation: int = 0  # the peer's highest accepted incarnation
    restarting_for_s: float = 0.0  # a restart promise not yet used up, seconds; 0 for none
    # maintenance, failed_to_stop: as in `Peer`
    maintenance: tuple[str, ...] = ()
    confirmed_dead: bool = False  # the peer was confirmed dead, and has not been heard since
    longest_timeout_s: float = 0.0  # the T that the peer announced last; 0 if it never did
    sequence: int = 0  # the highest sequence read of that incarnation: beats up to it are replays
    # the peer's incarnation when we acquired its lease, until the peer acknowledges that; else None
    acquired_incarnation: Optional[int] = None
    has_reset_us: bool = False  # the peer acquired our lease unnoticed, and this node is reset for that
    failed_to_stop: tuple[str, ...] = ()


@dataclass(frozen=True)
class Stored:
    """The whole content of the store: what a new daemon inherits."""

    incarnation: int = 0
    instances: Mapping[str, StoredInstance] = field(default_factory=dict)
    peers: Mapping[str, StoredPeer] = field(default_factory=dict)
    standby: StandbyOrders = ()

"""Invariants of targets: a node adopts a newer target at once, and obeys it.

Called by `invariants` after every step.
"""

from __future__ import annotations

from typing import Callable, Optional

from opensvc_hb.core import lease
from opensvc_hb.core.instance import Instance
from opensvc_hb.core.node_state import NodeState, Phase
from opensvc_hb.core.reservations_lost import is_lost
from opensvc_hb.core.states import FROZEN, State
from opensvc_hb.core.takeover_candidates import refusal
from opensvc_hb.core.target import TargetOrder, TargetState

# States of an instance that runs, or is about to.
CONTENDS = frozenset({State.STARTING, State.STARTED, State.FROZEN_START})


def check_wishes(node: str, core: NodeState, must: Callable[[bool, str, str], None]) -> None:
    """Check that a node knows and obeys the newest target in its peers' tables."""
    for name, instance in core.instances.items():
        wish = known_wish(core, name)
        if wish is None or instance.wish is None:
            must(wish is None, f"{node} has not taken in: {name} {wish}", "wish not known")
            continue
        known = wish.stamp == instance.wish.stamp
        must(known, f"{node} has {instance.wish} for {name}, not {wish}", "wish not known")
        if core.phase is Phase.RUNNING and instance.verified and instance.action is None:
            told = f"{name} is to be {wish.words}, and is {instance.state.name} on {node}"
            must(not _disobeys(core, instance, wish.word), told, "wish not obeyed")


def known_wish(core: NodeState, name: str) -> Optional[TargetOrder]:
    """Return the newest target for a service that a node has stored or received."""
    tables = [peer.table for peer in core.peers.values()]
    wishes = [core.instances[name].wish, *(table[name].wish for table in tables if name in table)]
    return max(filter(None, wishes), key=lambda wish: wish.stamp, default=None)


def _disobeys(core: NodeState, instance: Instance, word: TargetState) -> bool:
    """Tell whether the state of an idle instance contradicts its service's target."""
    state = instance.state
    if refusal(core, instance.service) and state not in (State.STOPPED, State.START_READY):
        return False  # the agent refuses to stop it
    if instance.next_start.retry_requested and state in (State.START_FAILED, State.STOP_FAILED):
        return True
    if word is not TargetState.ON and state in (State.STARTED, State.STOPPED, State.START_READY):
        entries = [peer.table.get(instance.service) for peer in core.peers.values()]
        runs_twice = any(entry is not None and entry.state in CONTENDS for entry in entries)
        return word is TargetState.OFF or not runs_twice  # one node yields before the other is held
    if not _is_bound(instance) or word is TargetState.HELD:
        return False
    runs = state is State.FROZEN_START
    # a lease that this step's own beat has renewed counts only from the next step on
    is_held = lease.holds(core, core.last_at) and core.lease.counts_from != core.last_at
    return runs if word is TargetState.OFF else not runs or is_held


def _is_bound(instance: Instance) -> bool:
    return instance.state in FROZEN and instance.freeze is not None and instance.freeze.until_on


def given_back(before: Instance, instance: Instance) -> bool:
    """Tell whether an instance's freeze may be lifted without an operator's `unfreeze`."""
    wish = instance.wish
    return is_lost(before) or (_is_bound(before) and wish is not None and wish.word is not TargetState.HELD)

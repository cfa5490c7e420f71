"""May a start, a restart or a stop that was decided a moment ago still begin?

A start's permission (`negotiation`) rests on a peer's report or silence, and is renewed with each turn. If
the grounds fall, no waiting start may begin: a peer that is back may have the service.

The monitor's actions need only the lease, because the service runs here already. They follow its renewals: a
restart may wait for a link, or for its own stop, much longer than one lease lasts.

A stop must not begin after the guardian's time for stops, because the peer may then start the service. The
stop might remove what belongs to the peer, such as an entry in a load balancer.

The worker asks `may_begin` immediately before it changes anything.
"""

from __future__ import annotations

from typing import NamedTuple, Optional

from opensvc_hb.core.lease import renewal
from opensvc_hb.core.model.effects import RunAction
from opensvc_hb.core.model.guardian_schedule import ABORT_SHARE
from opensvc_hb.core.model.node_state import OVERDUE, Liveness, NodeState
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.core.peers.membership import PERMISSION_SHARE

NO_DEADLINE = float("inf")
EXPIRED_DEADLINE = 0.0


class StartPermit(NamedTuple):
    """The permission on which waiting actions depend."""

    until: float = EXPIRED_DEADLINE  # when the permit expires unless it is renewed, by this node's clock
    revoked_up_to: int = 0  # actions up to this id have lost their permission, and must never begin
    silent: frozenset[str] = frozenset()  # the peers that are silent
    left: frozenset[str] = frozenset()  # the peers that left cleanly
    stops_until: float = NO_DEADLINE  # when the guardian's time for stops is over, unless it is renewed
    lease_until: float = EXPIRED_DEADLINE  # when this node's lease expires, unless it is renewed


def renew_permit(old_permit: StartPermit, state: NodeState, first_id: int) -> StartPermit:
    """Return the permit after a turn, from the previous one and the new state."""
    # `first_id` is the lowest action ID that a start ordered in this turn can have.
    peers = state.peers.values()
    lease_until = _lease_until(state)
    deadlines: list[Optional[float]] = [lease_until]
    for peer in peers:
        if peer.liveness is Liveness.LEFT:
            deadlines.append(peer.left_until)
        elif peer.liveness not in OVERDUE:
            deadlines.append(peer.trusted_until)
        elif not renewal.uses_lease(state) and not peer.confirmed_dead:
            # Expire the permit soon: if this daemon hangs, it will not notice that the peer is back.
            deadlines.append(state.step_at + PERMISSION_SHARE * state.config.longest_timeout_s)
    silent_nodes = frozenset(peer.node for peer in peers if peer.liveness in OVERDUE)
    left = frozenset(peer.node for peer in peers if peer.liveness is Liveness.LEFT)
    still_valid = silent_nodes == old_permit.silent and left >= old_permit.left and not state.lease.is_expired
    until = min(deadline for deadline in deadlines if deadline is not None)
    revoked_up_to = old_permit.revoked_up_to if still_valid else first_id - 1
    order = state.guard_order
    stops_until = order.at(ABORT_SHARE) if order is not None and order.services else NO_DEADLINE
    return StartPermit(until, revoked_up_to, silent_nodes, left, stops_until, lease_until)


def _lease_until(state: NodeState) -> float:
    if state.lease.is_expired:
        return EXPIRED_DEADLINE
    deadline = renewal.deadline(state)
    return NO_DEADLINE if deadline is None else deadline


def may_begin(permit: StartPermit, action: RunAction, now: float) -> bool:
    """Tell whether an action may begin now; the permit extends the deadline of its order."""
    if action.is_guarded:
        return now < permit.stops_until
    if action.begin_by is None:
        return True
    if action.verb is not ActionVerb.START:
        return now < max(action.begin_by, permit.lease_until)
    return action.action_id > permit.revoked_up_to and now < max(action.begin_by, permit.until)

"""Decides when this node may power a silent peer off, so that the peer cannot do the same to it.

Without a lease, two nodes that do not hear each other take turns. An order begins only in the first `BEGIN_S`
of a node's own turn, and a turn lasts until the order has ended. So the orders of the two nodes never
overlap, and the node that is off gives no order. The two nodes must agree on three things:

- The order: each node announces its position in its file `nodes`. The lower position has the first turn, and
  the name decides between equal positions.
- The length: each node announces how long its own devices may take. The longer time counts.
- The beginning: one timeout after the last contact, which is our last beat that the peer acknowledged. The
  loss of one direction ends the acknowledgements in both directions, so both nodes find the same moment.

A node that is late waits for its next turn. This covers a stall, a device that failed, and a service that is
wanted only later. docs/2-setup/fencing.md has the assumptions.

Pure. Called by `peers.fencing`, and for the texts that say how long a node waits.
"""

import math

from opensvc_hb.core.model.config import Config, TakeoverPolicy
from opensvc_hb.core.model.messages import FenceTurn
from opensvc_hb.core.model.node_state import NodeState, Peer
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.queries.silence_times import last_readable_at, silence_deadline, takeover_timeout_s

# An order may begin this long after the beginning of a turn. The two nodes' last contacts may differ by the
# same time, which is two heartbeat intervals and their delay.
BEGIN_S = 2.5
# A turn is this much longer than the devices' limit: `BEGIN_S` twice, and a second to start the worker.
MARGIN_S = 2 * BEGIN_S + 1.0

# A peer that announces no turns is assumed to give its order within this many `fence_delay` after its
# timeout. Its `fence_delay` is unknown, so ours is assumed, or this delay if it is longer.
UNANNOUNCED_DELAYS = 3
UNANNOUNCED_DELAY_S = 5.0


def takes_turns(config: Config) -> bool:
    """Tell whether a takeover may have to wait for a turn."""
    is_automatic = config.policies.takeover is TakeoverPolicy.AUTOMATIC
    return bool(config.fenced) and not config.lease_links and is_automatic


def configured_turn(config: Config, agents_limit_s: float = 0.0) -> FenceTurn:
    """Return the turn that a node needs; `agents_limit_s` is the limit that its fence agents declare."""
    length_s = max(config.policies.fence_delay_s, config.power_off_s + MARGIN_S, agents_limit_s + MARGIN_S)
    return FenceTurn(config.nodes.index(config.node), round(length_s, 3))


def announced_turn(state: NodeState) -> FenceTurn | None:
    """Return the turn for our beats; None if this node powers nobody off."""
    return configured_turn(state.config, state.agents_limit_s) if state.config.fenced else None


def agreed_length_s(state: NodeState, peer: Peer) -> float:
    """Return the length of a turn between this node and a peer."""
    own_s = configured_turn(state.config, state.agents_limit_s).length_s
    return own_s if peer.fence_turn is None else max(own_s, peer.fence_turn.length_s)


def goes_first(state: NodeState, peer: Peer) -> bool:
    """Tell whether this node has the first turn; a peer that announces no turns always has it."""
    if peer.fence_turn is None:
        return False
    own_position = configured_turn(state.config).position
    return (own_position, state.config.node) < (peer.fence_turn.position, peer.node)


def has_exited_cleanly(peer: Peer) -> bool:
    """Tell whether the peer's daemon exited cleanly; a new daemon fences only after we acknowledged it."""
    return peer.left_until is not None or peer.promise.within_s > 0


def note_contact(state: NodeState, peer: Peer, now: float) -> Peer:
    """Return the peer with the last contact that its newest beat proves."""
    if not state.config.fenced:
        return peer
    acked_at = peer.ack.sent_at
    if acked_at is None:
        # The peer's new daemon may have our acknowledgement, although we do not have its one yet.
        return peer if peer.contact_at is None else replace(peer, contact_at=peer.heard_since)
    if peer.contact_at is not None and not peer.confirmed_dead:
        length_s = agreed_length_s(state, peer)
        if acked_at - peer.contact_at >= takeover_timeout_s(state, peer) + length_s - BEGIN_S:
            # The peer's turn came during the gap. A device that has its order may still carry it out.
            peer = replace(peer, may_fence_us_until=now + length_s)
    return replace(peer, contact_at=acked_at)


def next_turn_at(state: NodeState, peer: Peer, now: float) -> float:
    """Return the first time from `now` on at which this node may order the peer's power-off."""
    length_s = agreed_length_s(state, peer)
    heard_at = last_readable_at(peer)
    contact_at = heard_at if peer.contact_at is None else peer.contact_at
    was_one_way = heard_at - contact_at > BEGIN_S
    earliest = max(now, peer.may_fence_us_until)
    if has_exited_cleanly(peer) and not was_one_way:
        return earliest
    if peer.fence_turn is None:
        return max(earliest, silence_deadline(state, peer) + wait_without_turns_s(state, peer))
    timeout_s = takeover_timeout_s(state, peer)
    is_first = goes_first(state, peer)
    # A peer whose store hangs hears us, but repeats old acknowledgements. Then it counts from a later contact
    # than we do. So the first turn that the peer could have by that count passes as well.
    if not is_first:
        earliest = max(earliest, heard_at + timeout_s + length_s)
    elif was_one_way:
        earliest = max(earliest, heard_at + timeout_s + 2 * length_s)
    first_turn_at = contact_at + timeout_s + (0.0 if is_first else length_s)
    missed_turns = max(0, math.ceil((earliest - BEGIN_S - first_turn_at) / (2 * length_s)))
    return max(earliest, first_turn_at + missed_turns * 2 * length_s)


def wait_without_turns_s(state: NodeState, peer: Peer) -> float:
    """Return how long after its timeout the order of a peer that takes no turns has ended."""
    delay_s = max(state.config.policies.fence_delay_s, UNANNOUNCED_DELAY_S)
    return UNANNOUNCED_DELAYS * delay_s + agreed_length_s(state, peer)

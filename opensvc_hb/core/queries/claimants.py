"""Which peers could claim this node's lease? Only such a peer is a reason to stop the services.

A peer reads our slot before each claim. So one write that was read back can hold it off without any
acknowledgement: a waiver until we take it back, and a restart promise for the promised time. The peer's own
slot shows whether its release obeys them.

Pure. Called by `renewal`, `waiver`, `shutdown` and `snapshot`.
"""

from __future__ import annotations

from opensvc_hb.core.model.node_state import NodeState, Peer, is_stopping
from opensvc_hb.core.queries.summarise import summary_of


def is_in_slot(state: NodeState, sequence: int) -> bool:
    """Tell whether our beat with this sequence, or a later one, was written to our slot and read back."""
    return state.last_write is not None and state.last_write.sequence >= sequence


def has_leased_services(state: NodeState) -> bool:
    return bool(state.config.lease_links) and bool(state.inherited or summary_of(state).guarded)


def needs_waiver(state: NodeState, peer: Peer) -> bool:
    """Tell whether our slot should forbid a peer to claim."""
    # A peer that we power off may boot, fail to reach our device, and fall back on our lease.
    is_being_fenced = state.config.has_lease_level and peer.fence is not None and not peer.fence.refusal
    return is_being_fenced or _is_dead_or_away(state, peer)


def _is_dead_or_away(state: NodeState, peer: Peer) -> bool:
    if peer.confirmed_dead:
        return True
    # A daemon that we have acknowledged takes each beat that is newer than our slot for the waiver's end. So
    # silence is not enough: that daemon must have exited.
    is_away = peer.has_left or not (peer.heard or peer.is_replaying)
    return is_away and not peer.is_openha and state.in_standby(peer.node) and has_leased_services(state)


def is_waiver_written(state: NodeState, peer: Peer) -> bool:
    """Tell whether our slot has a waiver for a peer, and keeps it."""
    sequence = peer.waiver_sequence
    return sequence is not None and is_in_slot(state, sequence) and needs_waiver(state, peer)


def obeys_waiver(state: NodeState, peer: Peer) -> bool:
    return peer.heeds_waivers and is_waiver_written(state, peer) and _is_dead_or_away(state, peer)


def can_claim(state: NodeState, peer: Peer) -> bool:
    """Tell whether our services need a lease against a peer."""
    # The operator answers for a confirmation, even if its waiver cannot be written.
    return not peer.confirmed_dead and not obeys_waiver(state, peer)


def has_no_claimant(state: NodeState) -> bool:
    """Tell whether there are peers, and none of them can claim our lease."""
    # The services then need no lease disk. The guardian still watches this daemon: without the daemon, nobody
    # would notice that a peer is back.
    return bool(state.peers) and not any(can_claim(state, peer) for peer in state.peers.values())


def awaits_restart(state: NodeState, peer: Peer) -> bool:
    """Tell whether a peer is certain to start nothing while this daemon restarts, even if that peer boots."""
    final_sequence = state.last_seq
    if final_sequence is None:
        return False
    if peer.ack.sequence >= final_sequence or obeys_waiver(state, peer):
        return True
    return peer.heeds_promises and is_in_slot(state, final_sequence)


def crash_promise_s(state: NodeState) -> float:
    """Return the time that the guardian may promise if this daemon crashes; 0 if a peer would not wait."""
    if is_stopping(state.phase) or state.lease.is_expired or not has_leased_services(state):
        return 0.0
    if state.last_write is None:
        return 0.0  # the guardian writes only to a slot that this daemon has written
    is_awaited = all(peer.heeds_promises or obeys_waiver(state, peer) for peer in state.peers.values())
    return state.config.policies.restart_within_s if is_awaited else 0.0

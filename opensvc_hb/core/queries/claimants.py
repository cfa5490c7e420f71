"""Finds the peers that could claim this node's lease. Only such a peer is a reason to stop the services.

A peer reads our slot before each claim. So one write that was read back can hold it off without any
acknowledgement: a waiver until we take it back, and a restart promise for the promised time. If we cannot
write, only its pledge holds it off.

Pure. Called by `renewal`, `waiver`, `shutdown` and `snapshot`.
"""

from opensvc_hb.core.model.node_state import OVERDUE, NodeState, Peer, Phase, is_stopping
from opensvc_hb.core.queries.owners import could_run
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
    if peer.is_openha:
        return False
    is_away = peer.has_left or not (peer.heard or peer.is_replaying)
    if is_away and state.in_standby(peer.node):
        return has_leased_services(state)
    is_silent = peer.liveness in OVERDUE
    return (is_away or is_silent) and _has_only_old_replicas(state, peer) and has_leased_services(state)


def _has_only_old_replicas(state: NodeState, peer: Peer) -> bool:
    """Tell whether a peer could start none of our services anyway, so that a waiver costs no takeover."""
    # This is no proof in itself, because DRBD may update a replica before any daemon notices.
    if not state.config.replicated:
        return False
    shared = [each for each in state.instances.values() if could_run(state.config, peer, each.service)]
    return bool(shared) and all(each.replica is not None and each.replica.report.is_ahead for each in shared)


def is_waiver_written(state: NodeState, peer: Peer) -> bool:
    """Tell whether our slot has a waiver for a peer, and keeps it."""
    sequence = peer.waiver_sequence
    return sequence is not None and is_in_slot(state, sequence) and needs_waiver(state, peer)


def obeys_waiver(state: NodeState, peer: Peer) -> bool:
    return is_waiver_written(state, peer) and _is_dead_or_away(state, peer)


def can_claim(state: NodeState, peer: Peer) -> bool:
    """Tell whether our services need a lease against a peer."""
    # The operator answers for a confirmation, even if its waiver cannot be written.
    return not peer.confirmed_dead and peer.pledged_until is None and not obeys_waiver(state, peer)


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
    return (
        peer.ack.sequence >= final_sequence or obeys_waiver(state, peer) or is_in_slot(state, final_sequence)
    )


def crash_promise_s(state: NodeState) -> float:
    """Return the time that the guardian may promise if this daemon crashes; 0 for no promise."""
    # A daemon that restarts may be killed before its exit has extended the lease.
    is_leaving = is_stopping(state.phase) and state.phase is not Phase.RESTARTING
    if is_leaving or state.lease.is_expired or not has_leased_services(state):
        return 0.0
    if state.last_write is None:
        return 0.0  # the guardian writes only to a slot that this daemon has written
    return state.config.policies.restart_within_s

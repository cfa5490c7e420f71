"""Snapshots of a node's state: the beat that it sends, and the record that it stores.

Called by `turn` as a turn closes: at most one beat, and one record that is stored before the beat is sent.
"""

from opensvc_hb.core.model.messages import Ack, Beat, LinkAck, link_tag, node_tag, service_tag
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer, Phase, Sent
from opensvc_hb.core.model.replica_condition import ReplicaCondition
from opensvc_hb.core.model.states import PERMISSIVE, State
from opensvc_hb.core.model.stored_state import Stored, StoredPeer
from opensvc_hb.core.queries.claimants import crash_promise_s, needs_waiver
from opensvc_hb.core.queries.fence_turns import announced_turn
from opensvc_hb.core.queries.silence_times import claimable_at, may_hold_lease
from opensvc_hb.core.queries.summarise import summary_of

SEND_TIMES_KEPT = 200  # at most about this many send times of our heartbeats are kept per timeout


def make_beat(state: NodeState) -> Beat:
    """Return our newest beat: one snapshot of states and acknowledgements."""
    summary = summary_of(state)
    table = summary.table
    acks = tuple(
        Ack(
            node=peer.node,
            incarnation=peer.incarnation,
            # A peer that lost its store must learn our highest sequence, or we would keep ignoring it.
            sequence=peer.stored_sequence if peer.is_replaying else peer.settled_sequence,
            table_digest=peer.table_digest,
            links=_link_acks(state, peer),
            lease_acquired=peer.acquired is not None and peer.acquired.announced,
            slot_unreadable=peer.liveness is Liveness.UNKNOWN and may_hold_lease(state, peer),
            is_waived=needs_waiver(state, peer),
            pledge=None if peer.pledge is None or peer.pledge.is_inherited else peer.pledge.terms,
            run_time_s=_run_time_to_tell(peer),
        )
        for peer in state.peers.values()
    )
    restarting = state.config.policies.restart_within_s if state.phase is Phase.RESTARTING else 0.0
    return Beat(
        sender=state.config.node,
        incarnation=state.incarnation,
        sequence=state.sequence,
        table_digest=summary.digest,
        table=table,
        acks=acks,
        config_digest=state.config.digest,
        longest_timeout_s=state.config.longest_timeout_s,
        restarting_for_s=restarting,
        crash_promise_s=crash_promise_s(state),
        left=state.phase is Phase.LEFT,
        claimed_node=claimed_node(state),
        dead_node_tags=frozenset(node_tag(ack.node) for ack in acks if ack.is_waived),
        maintenance_tags=_maintenance_tags(state),
        has_lease_level=state.config.has_lease_level,
        replicas_in_step=_are_replicas_in_step(state),
        has_lost_slot=state.slot_lost_from is not None,
        sees_duplicate=_sees_duplicate(state),
        node_degraded=bool(state.degraded_reason),
        partial=len(table) < len(state.instances) or _may_have_unmanaged_services(state),
        macs=state.mac_addresses,
        sent_at=state.step_at,
        standby=state.standby,
        fence_turn=announced_turn(state),
        run_time_s=state.run_time.announced_s,
        is_restored=state.run_time.is_restored,
    )


def _run_time_to_tell(peer: Peer) -> int:
    """Return 0 for a live peer that knows its run time: with many nodes, a beat has little room."""
    is_known = peer.liveness is Liveness.ALIVE and peer.beat_run_time_s == peer.run_time_s
    return 0 if is_known else peer.run_time_s


def _are_replicas_in_step(state: NodeState) -> bool:
    for name in state.config.replicated:
        replica = state.instances[name].replica if name in state.instances else None
        if replica is None or replica.report.condition is not ReplicaCondition.REPLICATED:
            return False
    return bool(state.config.replicated)


def _maintenance_tags(state: NodeState) -> frozenset[int]:
    """Return the tags of the services that may keep running here after the lease has expired."""
    if state.config.policies.takeover_frozen:
        return frozenset()
    names = list(summary_of(state).in_maintenance)
    names += [name for name, record in state.orphans.items() if record.state is State.FROZEN_START]
    return frozenset(map(service_tag, names))


def _may_have_unmanaged_services(state: NodeState) -> bool:
    """Tell whether a service that is not configured may run here, or may start without the peers' consent."""
    for record in state.orphans.values():
        if record.state not in PERMISSIVE or not state.peers.keys() <= set(record.uninformed_peers):
            return True
    return bool(state.inherited or state.abandoned)


def _link_acks(state: NodeState, peer: Peer) -> tuple[LinkAck, ...]:
    """Return the links on which a peer is heard; while its services may still run, silent links count."""
    # Silent links are reported so that a clone of the peer learns that the original may still run services.
    up_links = [link for link in peer.links.values() if link.up]
    if not up_links and (peer.liveness is Liveness.RESTARTING or state.step_at < claimable_at(state, peer)):
        up_links = [link for link in peer.links.values() if link.heard_at is not None]
    return tuple([LinkAck(link_tag(link.link_id), link.sequence) for link in up_links])


def _sees_duplicate(state: NodeState) -> bool:
    """Tell whether two machines have used a peer's name recently."""
    since = state.step_at - state.config.longest_timeout_s
    return any(peer.duplicate_at is not None and peer.duplicate_at > since for peer in state.peers.values())


def claimed_node(state: NodeState) -> str:
    """Return the silent peer whose lease we claim now, "" for none."""
    for peer in state.peers.values():
        if peer.claim is not None and peer.claim.sequence is not None and not peer.claim.refusal:
            return peer.node
    return ""


def make_stored_state(state: NodeState) -> Stored:
    """Return the record for the store: own instances, epochs, promises and incarnations."""
    stored_records = {name: inst_summary.record for name, inst_summary in summary_of(state).parts.items()}
    instances = {**state.orphans, **stored_records}
    peers = {
        peer.node: StoredPeer(
            peer.incarnation,
            peer.promise.within_s,
            tuple(sorted(peer.maintenance)),
            peer.confirmed_dead,
            peer.longest_timeout_s,
            peer.sequence if peer.heard else peer.stored_sequence,
            peer.acquired.incarnation if peer.acquired is not None and peer.acquired.announce else None,
            state.takeover is not None and state.takeover.will_reset and state.takeover.node == peer.node,
            tuple(sorted(peer.failed_to_stop)),
            None if peer.pledge is None else peer.pledge.terms,
            peer.run_time_s,
        )
        for peer in state.peers.values()
    }
    suspects_duplicate = state.dup_check is not None and state.dup_check.is_suspicion
    remembered_s = state.run_time.remembered_s if state.run_time.is_restored else 0
    return Stored(state.incarnation, instances, peers, state.standby, suspects_duplicate, remembered_s)


def record_sent(sent_beats: tuple[Sent, ...], beat_seq: int, at: float, longest_s: float) -> tuple[Sent, ...]:
    """Record a beat's send time coarsely: `sent_at` may return an earlier time, never a later one."""
    if sent_beats and at - sent_beats[-1].at < longest_s / SEND_TIMES_KEPT:
        return sent_beats
    recent_beats = sent_beats
    if len(sent_beats) > SEND_TIMES_KEPT:
        recent_beats = tuple(beat for beat in sent_beats if at - beat.at <= longest_s)
    return (*recent_beats, Sent(beat_seq, at))


def sent_at(state: NodeState, sequence: int) -> float | None:
    """Return when our beat of this sequence was made, or a little earlier; None if forgotten."""
    # A peer may acknowledge a heartbeat of our previous daemon; the result is then None too.
    if sequence > state.sequence:
        return None
    for sent in reversed(state.sent_beats):
        if sent.sequence <= sequence:
            return sent.at
    return None

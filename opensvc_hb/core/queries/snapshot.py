"""Snapshots of a node's state: the beat that it sends, and the record that it stores.

Called by `turn` as a turn closes: at most one beat, and one record that is stored before the beat is sent.
"""

from __future__ import annotations

from typing import Optional

from opensvc_hb.core.model.messages import Ack, Beat, LinkAck, link_tag
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer, Phase, Sent
from opensvc_hb.core.model.stored_state import Stored, StoredPeer
from opensvc_hb.core.queries.silence_times import claimable_at, may_hold_lease
from opensvc_hb.core.queries.summarise import summary_of

SENT_STEPS = 200  # our beats' times are kept in this many steps over the longest timeout


def make_beat(state: NodeState) -> Beat:
    """Return our newest beat: one snapshot of states and acknowledgements."""
    summary = summary_of(state)
    table = summary.table
    acks = tuple(
        Ack(
            node=peer.node,
            incarnation=peer.incarnation,
            # A peer that lost its store must learn that its numbers are old, or its beats stay ignored.
            sequence=peer.stored_sequence if peer.is_replaying else peer.settled_sequence,
            table_digest=peer.table_digest,
            links=_link_acks(state, peer),
            lease_acquired=peer.acquired is not None and peer.acquired.announced,
            slot_unreadable=peer.liveness is Liveness.UNKNOWN and may_hold_lease(state, peer),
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
        left=state.phase is Phase.LEFT,
        claimed_node=claimed_node(state),
        sees_duplicate=_sees_duplicate(state),
        node_degraded=bool(state.degraded_reason),
        partial=len(table) < len(state.instances)
        or bool(state.orphans or state.inherited or state.abandoned),
        macs=state.mac_addresses,
        sent_at=state.step_at,
        standby=state.standby,
    )


def _link_acks(state: NodeState, peer: Peer) -> tuple[LinkAck, ...]:
    """Return the links on which a peer is heard; while its services may still run, silent links count."""
    # A clone of the peer must learn that the peer's daemon is waited for, or that its lease has not expired.
    links = [link for link in peer.links.values() if link.up]
    if not links and (peer.liveness is Liveness.RESTARTING or state.step_at < claimable_at(state, peer)):
        links = [link for link in peer.links.values() if link.heard_at is not None]
    return tuple([LinkAck(link_tag(link.link_id), link.sequence) for link in links])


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


def make_record(state: NodeState) -> Stored:
    """Return the record for the store: own instances, epochs, promises and incarnations."""
    records = {name: part.record for name, part in summary_of(state).parts.items()}
    instances = {**state.orphans, **records}
    peers = {
        p.node: StoredPeer(
            p.incarnation,
            p.promise.within_s,
            tuple(sorted(p.maintenance)),
            p.confirmed_dead,
            p.longest_timeout_s,
            p.sequence if p.heard else p.stored_sequence,
            p.acquired.incarnation if p.acquired is not None and p.acquired.announce else None,
            state.takeover is not None and state.takeover.will_reset and state.takeover.node == p.node,
            tuple(sorted(p.failed_to_stop)),
        )
        for p in state.peers.values()
    }
    return Stored(state.incarnation, instances, peers, state.standby)


def record_sent(sent: tuple[Sent, ...], sequence: int, at: float, longest_s: float) -> tuple[Sent, ...]:
    """Record a beat's send time coarsely: `sent_at` may return an earlier time, never a later one."""
    if sent and at - sent[-1].at < longest_s / SENT_STEPS:
        return sent
    recent = sent
    if len(sent) > SENT_STEPS:
        recent = tuple(s for s in sent if at - s.at <= longest_s)
    return (*recent, Sent(sequence, at))


def sent_at(state: NodeState, sequence: int) -> Optional[float]:
    """Return when our beat of this sequence was made, or a little earlier; None if forgotten."""
    # A peer may still name a beat of an earlier incarnation: that is None as well.
    at = None
    if sequence > state.sequence:
        return None
    for sent in state.sent_beats:
        if sent.sequence > sequence:
            break
        at = sent.at
    return at

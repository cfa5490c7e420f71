"""Snapshots of a node's state: the beat that it sends, and the record that it stores.

Called by `turn` as a turn closes: at most one beat, and one record that is stored before the beat is sent.
"""

from __future__ import annotations

from typing import Optional, Tuple

from opensvc_hb.core.messages import Beat, Hearing, LinkHeard, link_tag
from opensvc_hb.core.node_state import Liveness, NodeState, Peer, Phase, Sent
from opensvc_hb.core.silence_times import claimable_at, is_lease_unseen
from opensvc_hb.core.stored_state import Stored, StoredPeer
from opensvc_hb.core.summarise import summary_of

SENT_STEPS = 200  # our beats' times are kept in this many steps over the longest timeout


def make_beat(state: NodeState) -> Beat:
    """Return our newest beat: one snapshot of states and acknowledgements."""
    summary = summary_of(state)
    table = summary.table
    hearings = tuple(
        Hearing(
            node=peer.node,
            incarnation=peer.incarnation,
            # A peer that lost its store must learn that its numbers are old, or its beats stay ignored.
            sequence=peer.kept_sequence if peer.repeats else peer.settled_sequence,
            table_digest=peer.table_digest,
            links=_heard_on(state, peer),
            taken=peer.taken is not None and peer.taken.is_said,
            unseen=peer.liveness is Liveness.UNKNOWN and is_lease_unseen(state, peer),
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
        hearings=hearings,
        config_digest=state.config.digest,
        longest_timeout_s=state.config.longest_timeout_s,
        restarting_for_s=restarting,
        left=state.phase is Phase.LEFT,
        claims=claimed_node(state),
        warns=_knows_of_twins(state),
        ails=bool(state.ails),
        looks=len(table) < len(state.instances) or bool(state.kept or state.left_guarded or state.abandoned),
        cards=state.cards,
        at=state.last_at,
    )


def _heard_on(state: NodeState, peer: Peer) -> Tuple[LinkHeard, ...]:
    """Return the links on which a peer is heard; while its services may still run, silent links count."""
    # A clone of the peer must learn that the peer's daemon is waited for, or that its lease has not expired.
    links = [link for link in peer.links.values() if link.up]
    if not links and (peer.liveness is Liveness.RESTARTING or state.last_at < claimable_at(state, peer)):
        links = [link for link in peer.links.values() if link.heard_at is not None]
    return tuple([LinkHeard(link_tag(link.link_id), link.sequence) for link in links])


def _knows_of_twins(state: NodeState) -> bool:
    """Tell whether two machines have used a peer's name recently."""
    lately = state.last_at - state.config.longest_timeout_s
    return any(peer.twin_at is not None and peer.twin_at > lately for peer in state.peers.values())


def claimed_node(state: NodeState) -> str:
    """Return the silent peer whose lease we claim now, "" for none."""
    for peer in state.peers.values():
        if peer.claim is not None and peer.claim.sequence is not None and not peer.claim.refused:
            return peer.node
    return ""


def stored(state: NodeState) -> Stored:
    """Return the record for the store: own instances, epochs, promises and incarnations."""
    known = {name: part.record for name, part in summary_of(state).parts.items()}
    instances = {**state.kept, **known}
    peers = {
        p.node: StoredPeer(
            p.incarnation,
            p.promise.within_s,
            tuple(sorted(p.maintenance)),
            p.confirmed_dead,
            p.longest_timeout_s,
            p.sequence if p.heard else p.kept_sequence,
            p.taken.life if p.taken is not None and p.taken.is_told else None,
            state.had is not None and state.had.resets and state.had.node == p.node,
            tuple(sorted(p.unended)),
        )
        for p in state.peers.values()
    }
    return Stored(state.incarnation, instances, peers)


def remember_sent(sent: Tuple[Sent, ...], sequence: int, at: float, longest_s: float) -> Tuple[Sent, ...]:
    """Record a beat's send time coarsely: `sent_at` may return an earlier time, never a later one."""
    if sent and at - sent[-1].at < longest_s / SENT_STEPS:
        return sent
    kept = sent
    if len(sent) > SENT_STEPS:
        kept = tuple(s for s in sent if at - s.at <= longest_s)
    return (*kept, Sent(sequence, at))


def sent_at(state: NodeState, sequence: int) -> Optional[float]:
    """Return when our beat of this sequence was made, or a little earlier; None if forgotten."""
    # A peer may still name a beat of an earlier incarnation: that is None as well.
    found = None
    if sequence > state.sequence:
        return None
    for sent in state.sent:
        if sent.sequence > sequence:
            break
        found = sent.at
    return found

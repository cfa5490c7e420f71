"""Claim a silent peer's lease: its services may start here only if its slot shows that the lease has expired.

A living node keeps writing its slot. To claim, this node first writes its own slot and reads that back, and
then reads the peer's slot. If that slot was unchanged for T, the longest timeout, the peer's lease has
expired. Both nodes write before they read, so they cannot both succeed. Every beat is a write, so a recent
beat serves as the claim, and a takeover needs only one or two reads. Otherwise a claim is written separately.

The steps: `begin`, `_read_slot`, `_check_first_read`, then `_check_last_read` or `_refuse_claim`.

Called by `step` (every turn), `membership` (a slot was read), `negotiation` (a start waits for the claim).
"""

from collections.abc import Iterator

from opensvc_hb.core.lease import poison_pill, renewal, waiver
from opensvc_hb.core.lease.arrival import backdate_slot
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import LinkDrained, SlotWritten
from opensvc_hb.core.model.guardian_schedule import END_SHARE
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import OVERDUE, Claim, DrainRequest, NodeState, Peer, SlotWrite
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import START_VERBS
from opensvc_hb.core.queries.silence_times import (
    SLOT_WRITE_VALID_SHARE,
    claimable_at,
    slot_problem,
    takeover_timeout_s,
)
from opensvc_hb.core.queries.summarise import IDLE
from opensvc_hb.core.rules.situation import ProofState
from opensvc_hb.core.turn import Turn
from opensvc_hb.core.writers import next_start, pending_stop
from opensvc_hb.errors import ExitCode

# A read of the peer's slot is usable for a claim for this fraction of the timeout; then it is read again.
SLOT_READ_VALID_SHARE = 0.1

CLAIM_RETRY_MAX_S = 30.0
# A claim fails if the disk does not answer within this fraction of the timeout, or the minimum if longer.
CLAIM_ANSWER_SHARE = 0.5
CLAIM_ANSWER_MIN_S = 0.5


def lease_proof(state: NodeState, peer: Peer, now: float) -> ProofState:
    """Return the state of the lease claim that must succeed before a takeover from this peer."""
    if not renewal.uses_lease(state) or peer.confirmed_dead:
        return ProofState.NONE
    claim = peer.claim
    if claim is not None and claim.succeeded:
        is_claim_valid = claim.written_at is not None and now < claim.written_at + _claim_validity_s(state)
        return ProofState.PASSED if is_claim_valid else ProofState.WANTED
    if claim is not None and claim.refusal:
        if now >= claim.retry_at:
            return ProofState.WANTED
        return ProofState.WAIVED if waiver.is_waived(state, peer) else ProofState.REFUSED
    if claim is not None:
        return ProofState.PENDING
    return ProofState.EARLY if now < claimable_at(state, peer) else ProofState.WANTED


def _claim_validity_s(state: NodeState) -> float:
    return END_SHARE * state.config.longest_timeout_s


def claim_valid_until(state: NodeState, peer: Peer) -> float | None:
    """Return until when our claim permits a start against this peer; None without a claim."""
    if peer.claim is None or not peer.claim.succeeded or peer.claim.written_at is None:
        return None
    return peer.claim.written_at + _claim_validity_s(state)


def changes_at(state: NodeState) -> Iterator[float | None]:
    """Yield when the deadlines and retries of claims are due."""
    for peer in state.peers.values():
        if not renewal.uses_lease(state) or peer.liveness not in OVERDUE:
            continue
        claim = peer.claim
        if claim is None:
            yield claimable_at(state, peer)
            continue
        yield claim.retry_at if claim.refusal else claim.deadline
        if claim.pending_read is not None:
            yield claim.pending_read.deadline
        yield claim_valid_until(state, peer)


# -- the steps of a claim on a peer's lease ------------------------------------------------------


def begin(turn: Turn, node: str, not_before: float = 0.0) -> None:
    """Begin to claim a silent peer's lease, with a recent read of its slot or a new one."""
    # Only a read of the slot after the time `not_before` may be used.
    peer = turn.peers[node]
    timeout_s = takeover_timeout_s(turn.state, peer)
    deadline = turn.now + max(CLAIM_ANSWER_SHARE * timeout_s, CLAIM_ANSWER_MIN_S)
    claim = Claim(turn.now, deadline)
    old = peer.claim
    if old is not None and old.refusal:
        claim = replace(claim, refusals=old.refusals, last_refusal=old.refusal, peer_writes=old.peer_writes)
    peer = replace(peer, claim=claim)
    peer_slot = peer.slot
    is_slot_recent = (
        peer_slot is not None
        and peer_slot.read_at > not_before
        and turn.now - peer_slot.read_at <= SLOT_READ_VALID_SHARE * timeout_s
        and peer_slot.read_at >= peer_slot.unchanged_since + timeout_s
    )
    if is_slot_recent and claim.refusals == 0:
        _check_first_read(turn, peer, claim)
    else:
        _read_slot(turn, peer, claim)


def _counts_as_claim(state: NodeState, write: SlotWrite, now: float) -> bool:
    """Tell whether our newest write serves as a claim: the peer sees any change of our slot."""
    is_recent = now < write.began_at + SLOT_WRITE_VALID_SHARE * state.config.longest_timeout_s
    return is_recent and write.sequence >= state.longer_t_sequence


def on_slot_written(turn: Turn, event: SlotWritten) -> None:
    """Handle a verified write of our slot: renew the lease, and continue the claims that waited for it."""
    if not renewal.renew_on_write(turn, event):
        return
    for peer in list(turn.peers.values()):
        claim = peer.claim
        waiting = claim is not None and not claim.refusal and claim.written_at is None
        if claim is not None and waiting and claim.sequence is not None and event.sequence >= claim.sequence:
            claim = replace(claim, written_at=event.began_at)
            _read_slot(turn, replace(peer, claim=claim), claim)


def on_link_drained(turn: Turn, node: str, event: LinkDrained) -> None:
    """Record a listener's answer to `DrainLinks`, including what it read from the peer's slot."""
    peer = turn.peers[node]
    lease_link = turn.config.lease_links.get(node)
    if lease_link is not None and lease_link.id == event.link_id:
        peer = replace(peer, slot=backdate_slot(peer, lease_link.id, event.slot))
    claim = peer.claim
    if claim is not None and claim.pending_read is not None and claim.pending_read.token == event.token:
        drain_request = replace(claim.pending_read, pending=claim.pending_read.pending - {event.link_id})
        peer = replace(peer, claim=replace(claim, pending_read=drain_request))
    turn.put_peer(peer)


def on_slot_read(turn: Turn, node: str) -> None:
    """Continue the claim if the lease link has answered and the other links have answered or timed out."""
    # Always wait for the disk or etcd link; any other link that does not answer in time counts as silent.
    peer = turn.peers[node]
    claim = peer.claim
    if claim is None or claim.refusal or claim.succeeded or claim.pending_read is None:
        return
    lease_link = turn.config.lease_links.get(node)
    awaits_drain = bool(claim.pending_read.pending) and turn.now < claim.pending_read.deadline
    if lease_link is None or lease_link.id in claim.pending_read.pending or awaits_drain:
        return
    claim = replace(claim, pending_read=None)
    if claim.written_at is None:
        _check_first_read(turn, peer, claim)
    else:
        _check_last_read(turn, peer, claim)


def advance_claims(turn: Turn) -> None:
    """Refuse claims whose disk does not answer, continue the others, and re-evaluate if one is due."""
    for peer in list(turn.peers.values()):
        claim = peer.claim
        if peer.liveness in OVERDUE and lease_proof(turn.state, peer, turn.now) is ProofState.WANTED:
            turn.poll(turn.summary().idle)
        if claim is None or claim.refusal or claim.succeeded:
            continue
        if turn.now >= claim.deadline:
            if claim.pending_read is None:
                problem = "our own heartbeat area was not written and read back"
            else:
                problem = f"the heartbeat area of {peer.node} was not read"
            claim_age_s = turn.now - claim.started_at
            _refuse_claim(turn, peer, claim, f"{problem} within {claim_age_s:.1f} s: it does not answer")
        else:
            on_slot_read(turn, peer.node)


def _read_slot(turn: Turn, peer: Peer, claim: Claim) -> None:
    """Have every listener of this peer deliver what has arrived, and read its slot again."""
    drain_token = turn.new_id()
    turn.effects.append(fx.DrainLinks(drain_token))
    deadline = min(claim.deadline, turn.now + SLOT_READ_VALID_SHARE * takeover_timeout_s(turn.state, peer))
    drain_request = DrainRequest(drain_token, frozenset(peer.links), deadline)
    turn.put_peer(replace(peer, claim=replace(claim, pending_read=drain_request)))


def _claim_obstacle(state: NodeState, peer: Peer) -> str:
    """Return why the last read of a peer's slot permits no claim; "" if it does."""
    if waiver.is_waived(state, peer):
        if peer.pledge is not None:
            return f"this node has pledged not to claim it for {peer.pledge.terms.within_s} s after its start"
        return f"it says that {state.config.node} was confirmed dead, or was offline and could start nothing"
    return slot_problem(peer)


def _check_first_read(turn: Turn, peer: Peer, claim: Claim) -> None:
    """Evaluate the first read of the peer's slot: if it was unchanged for T, continue the claim."""
    # Each node writes its own slot before it reads the peer's, so two nodes cannot take each other's lease.
    # If we wrote recently, this read or the next one decides; otherwise a claim is written first. After a
    # failed claim a new one is always written, because the disk must show that it accepts writes.
    slot = peer.slot
    problem_text = _claim_obstacle(turn.state, peer)
    if slot is None or problem_text:
        _refuse_claim(turn, peer, claim, f"the heartbeat area of {peer.node}: {problem_text}")
        return
    if slot.read_at < slot.unchanged_since + takeover_timeout_s(turn.state, peer):
        turn.put_peer(replace(peer, claim=None))  # the peer's lease may be valid still: try again later
        turn.mark_all_dirty()
        return
    last_write = turn.state.last_write
    if claim.refusals == 0 and last_write is not None and _counts_as_claim(turn.state, last_write, turn.now):
        claim = replace(claim, first_read=slot, written_at=last_write.began_at)
        if last_write.verified_at <= slot.read_at:
            _check_last_read(turn, peer, claim)
        else:
            _read_slot(turn, peer, claim)
        return
    turn.put_peer(replace(peer, claim=replace(claim, first_read=slot, sequence=turn.next_sequence)))
    turn.send()
    if claim.refusals == 0:
        reason = (
            f"it is silent, and its heartbeat area unchanged for {slot.read_at - slot.unchanged_since:.1f} s"
        )
        turn.journal("", "lease", f"the lease of {peer.node} is claimed", reason, "U10")


def _check_last_read(turn: Turn, peer: Peer, claim: Claim) -> None:
    """Acquire the lease if the peer's slot is still unchanged in a read that began after our write."""
    peer_slot = peer.slot
    problem_text = _claim_obstacle(turn.state, peer)
    first_read = claim.first_read
    assert first_read is not None, "a claim is written after a first look"
    assert claim.written_at is not None, "the second look follows the write"
    if peer_slot is None or problem_text:
        _refuse_claim(turn, peer, claim, f"the heartbeat area of {peer.node}: {problem_text}")
        return
    if peer_slot.digest != first_read.digest or peer_slot.unchanged_since != first_read.unchanged_since:
        reason = f"the heartbeat area of {peer.node} changed while it was claimed: it lives"
        _refuse_claim(turn, peer, claim, reason, peer_writes=True)
        return
    evidence = (
        (
            f"heartbeat area of {peer.node}",
            f"unchanged for {peer_slot.read_at - peer_slot.unchanged_since:.1f} s",
        ),
        ("our claim", f"written and read back, begun {turn.now - claim.written_at:.3f} s ago"),
    )
    turn.put_peer(poison_pill.record_acquired(turn, replace(peer, claim=replace(claim, succeeded=True))))
    turn.journal("", "lease", f"the lease of {peer.node} is ours", "it has expired", "U10", evidence)
    turn.mark_all_dirty()


def _refuse_claim(turn: Turn, peer: Peer, claim: Claim, why: str, peer_writes: bool = False) -> None:
    retry_pause_s = min(CLAIM_RETRY_MAX_S, turn.config.beat_interval_s * 2.0 ** min(claim.refusals, 10))
    refused_claim = replace(
        claim,
        pending_read=None,
        sequence=None,
        refusal=why,
        retry_at=turn.now + retry_pause_s,
        refusals=claim.refusals + 1,
        peer_writes=peer_writes,
    )
    if why != claim.last_refusal:
        detail = f"{why}; tried again in {retry_pause_s:.1f} s, then more seldom"
        turn.journal("", "alarm", f"the lease of {peer.node} was not acquired", detail)
    turn.put_peer(replace(peer, claim=refused_claim))
    turn.mark_all_dirty()
    remedy = "" if peer_writes else f". If {peer.node} is off: hbmgr confirm-dead {peer.node} --reason TEXT"
    for instance in list(turn.instances.values()):
        if instance.next_start.takeover_requested or awaits_start(instance):
            refuse_start_order(turn, instance, why + remedy)


def awaits_start(instance: Instance) -> bool:
    """Tell whether an operator waits for a start that has not begun."""
    return instance.state in IDLE and any(waiter.verb in START_VERBS for waiter in instance.pending)


def refuse_start_order(turn: Turn, instance: Instance, reason: str) -> Instance:
    """Refuse an operator's order that waited for a proof, so that nothing starts later unattended."""
    for waiter in instance.pending:
        if waiter.verb in START_VERBS:
            turn.reply(waiter.command_id, ExitCode.REFUSED, f"{instance.service}: not started: {reason}")
    other_waiters = tuple(waiter for waiter in instance.pending if waiter.verb not in START_VERBS)
    instance = pending_stop.freeze_after(next_start.withdraw_order(instance), None)
    return turn.put(replace(instance, pending=other_waiters))

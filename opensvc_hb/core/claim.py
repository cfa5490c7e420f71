"""Claim a silent peer's lease: its services may start here only if its slot shows that the lease has expired.

A living node keeps writing its slot. To claim, this node first writes its own slot and reads that back, and
then reads the peer's slot. If that slot was unchanged for T, the longest timeout, the peer's lease has
expired. Both nodes write before they read, so they cannot both succeed. Every beat is a write, so a recent
beat serves as the claim, and a takeover needs only one or two reads. Otherwise a claim is written separately.

The steps: `begin`, `_read_slot`, `_check_first_read`, then `_check_last_read` or `_refuse`.

Called by `step` (every turn), `membership` (a slot was read), `negotiation` (a start waits for the claim).
"""

from __future__ import annotations

from typing import Iterator, Optional

from opensvc_hb.core import effects as fx
from opensvc_hb.core import lease, next_start, pill
from opensvc_hb.core.arrival import since_its_beat
from opensvc_hb.core.events import LinkDrained, SlotWritten
from opensvc_hb.core.guardian import END_SHARE
from opensvc_hb.core.instance import Instance
from opensvc_hb.core.node_state import GIVEN_UP, Claim, Drain, NodeState, Peer, Written
from opensvc_hb.core.records import replace
from opensvc_hb.core.silence_times import claimable_at, contender_timeout_s, slot_problem
from opensvc_hb.core.situation import ProofState
from opensvc_hb.core.states import STARTS
from opensvc_hb.core.turn import Turn
from opensvc_hb.errors import ExitCode

# A read of the peer's slot serves a claim for this share of T; after that the slot is read again.
FRESH_LOOK_SHARE = 0.1

# A write of our own slot counts as a claim for this share of T: a start must begin by `END_SHARE`.
FRESH_WRITE_SHARE = 0.3

CLAIM_RETRY_MAX_S = 30.0
# A claim whose disk does not answer within this share of T, and at least so many seconds, is refused.
CLAIM_ANSWER_SHARE = 0.5
CLAIM_ANSWER_MIN_S = 0.5


def guard_answer(state: NodeState, peer: Peer, now: float) -> ProofState:
    """Return the state of the lease claim that must succeed before a takeover from this peer."""
    if not lease.is_leased(state) or peer.confirmed_dead:
        return ProofState.NONE
    claim = peer.claim
    if claim is not None and claim.passed:
        passed = claim.written_at is not None and now < claim.written_at + _hold_s(state)
        return ProofState.PASSED if passed else ProofState.WANTED
    if claim is not None and claim.refused:
        return ProofState.REFUSED if now < claim.retry_at else ProofState.WANTED
    if claim is not None:
        return ProofState.ASKED
    return ProofState.EARLY if now < claimable_at(state, peer) else ProofState.WANTED


def _hold_s(state: NodeState) -> float:
    return END_SHARE * state.config.longest_timeout_s


def passed_until(state: NodeState, peer: Peer) -> Optional[float]:
    """Return until when our claim permits a start against this peer; None without a claim."""
    if peer.claim is None or not peer.claim.passed or peer.claim.written_at is None:
        return None
    return peer.claim.written_at + _hold_s(state)


def changes_at(state: NodeState) -> Iterator[Optional[float]]:
    """Yield when the deadlines and retries of claims are due."""
    for peer in state.peers.values():
        if not lease.is_leased(state) or peer.liveness not in GIVEN_UP:
            continue
        claim = peer.claim
        if claim is None:
            yield claimable_at(state, peer)
            continue
        yield claim.retry_at if claim.refused else claim.deadline
        if claim.look is not None:
            yield claim.look.until
        yield passed_until(state, peer)


# -- one claim -----------------------------------------------------------------------------------


def begin(turn: Turn, node: str, after: float = 0.0) -> None:
    """Begin to claim a silent peer's lease, with a recent read of its slot or a new one."""
    # Reads of the slot up to the time `after` do not count.
    peer = turn.peers[node]
    timeout_s = contender_timeout_s(turn.state, peer)
    last = peer.claim if peer.claim is not None and peer.claim.refused else None
    tries, before, lives = (last.tries, last.refused, last.lives) if last is not None else (0, "", False)
    deadline = turn.now + max(CLAIM_ANSWER_SHARE * timeout_s, CLAIM_ANSWER_MIN_S)
    begun = Claim(begun_at=turn.now, deadline=deadline, tries=tries, before=before, lives=lives)
    peer = replace(peer, claim=begun)
    slot = peer.slot
    fresh = (
        slot is not None
        and slot.read_at > after
        and turn.now - slot.read_at <= FRESH_LOOK_SHARE * timeout_s
        and slot.read_at >= slot.unchanged_since + timeout_s
    )
    if fresh and tries == 0:
        _weigh(turn, peer, begun)
    else:
        _read_slot(turn, peer, begun)


def _claims_already(state: NodeState, written: Written, now: float) -> bool:
    """Tell whether our newest write serves as a claim: the peer sees any change of our slot."""
    is_young = now < written.began_at + FRESH_WRITE_SHARE * state.config.longest_timeout_s
    return is_young and written.sequence >= state.longer_from


def slot_written(turn: Turn, event: SlotWritten) -> None:
    """Handle a verified write of our slot: renew the lease, and continue the claims that waited for it."""
    if not lease.slot_written(turn, event):
        return
    for peer in list(turn.peers.values()):
        claim = peer.claim
        waits = claim is not None and not claim.refused and claim.written_at is None
        if claim is not None and waits and claim.sequence is not None and event.sequence >= claim.sequence:
            claim = replace(claim, written_at=event.began_at)
            _read_slot(turn, replace(peer, claim=claim), claim)


def slot_seen(turn: Turn, node: str, event: LinkDrained) -> None:
    """Record a listener's answer to `AskLinks`, including what it read from the peer's slot."""
    peer = turn.peers[node]
    link = turn.config.lease_links.get(node)
    if link is not None and link.id == event.link_id:
        peer = replace(peer, slot=since_its_beat(peer, link.id, event.slot))
    claim = peer.claim
    if claim is not None and claim.look is not None and claim.look.token == event.token:
        look = replace(claim.look, missing=claim.look.missing - {event.link_id})
        peer = replace(peer, claim=replace(claim, look=look))
    turn.put_peer(peer)


def looked(turn: Turn, node: str) -> None:
    """Continue the claim if the lease link has answered and the other links have answered or timed out."""
    # The lease link must answer; any other link that does not answer counts as silent.
    peer = turn.peers[node]
    claim = peer.claim
    if claim is None or claim.refused or claim.passed or claim.look is None:
        return
    link = turn.config.lease_links.get(node)
    waits = bool(claim.look.missing) and turn.now < claim.look.until
    if link is None or link.id in claim.look.missing or waits:
        return
    claim = replace(claim, look=None)
    if claim.written_at is None:
        _weigh(turn, peer, claim)
    else:
        _conclude(turn, peer, claim)


def progress(turn: Turn) -> None:
    """Refuse claims whose disk does not answer, continue the others, and re-evaluate if one is due."""
    for peer in list(turn.peers.values()):
        claim = peer.claim
        if peer.liveness in GIVEN_UP and guard_answer(turn.state, peer, turn.now) is ProofState.WANTED:
            turn.dirty.update(turn.summary().idle)
        if claim is None or claim.refused or claim.passed:
            continue
        if turn.now >= claim.deadline:
            if claim.look is None:
                what = "our own slot was not written and read back"
            else:
                what = f"the slot of {peer.node} was not read"
            _refuse(
                turn,
                peer,
                claim,
                f"{what} within {turn.now - claim.begun_at:.1f} s: it does not answer",
            )
        else:
            looked(turn, peer.node)


def _read_slot(turn: Turn, peer: Peer, claim: Claim) -> None:
    """Have every listener of this peer deliver what has arrived, and read its slot again."""
    token = turn.new_id()
    turn.effects.append(fx.AskLinks(token))
    until = min(claim.deadline, turn.now + FRESH_LOOK_SHARE * contender_timeout_s(turn.state, peer))
    look = Drain(token, frozenset(peer.links), until)
    turn.put_peer(replace(peer, claim=replace(claim, look=look)))


def _weigh(turn: Turn, peer: Peer, claim: Claim) -> None:
    """Evaluate the first read of the peer's slot: if it was unchanged for T, continue the claim."""
    # Only the order keeps two nodes from taking each other's lease: each writes first, and then reads. After
    # a recent write, this read or the next one decides; otherwise a claim is written first. After a refusal a
    # claim is always written, because the disk must show that it accepts writes.
    slot, problem = peer.slot, slot_problem(peer)
    if slot is None or problem:
        _refuse(turn, peer, claim, f"the slot of {peer.node}: {problem}")
        return
    if slot.read_at < slot.unchanged_since + contender_timeout_s(turn.state, peer):
        turn.put_peer(replace(peer, claim=None))  # too early: try again at `claimable_at`
        turn.all_dirty()
        return
    written = turn.state.written
    if claim.tries == 0 and written is not None and _claims_already(turn.state, written, turn.now):
        claim = replace(claim, seen=slot, written_at=written.began_at)
        if written.known_at <= slot.read_at:
            _conclude(turn, peer, claim)
        else:
            _read_slot(turn, peer, claim)
        return
    turn.put_peer(replace(peer, claim=replace(claim, seen=slot, sequence=turn.next_sequence)))
    turn.send()
    if claim.tries == 0:
        why = f"it is silent, and its slot unchanged for {slot.read_at - slot.unchanged_since:.1f} s"
        turn.journal("", "lease", f"the lease of {peer.node} is claimed", why, "U10")


def _conclude(turn: Turn, peer: Peer, claim: Claim) -> None:
    """Acquire the lease if the peer's slot is still unchanged in a read that began after our write."""
    slot, problem, seen = peer.slot, slot_problem(peer), claim.seen
    assert seen is not None, "a claim is written after a first look"
    assert claim.written_at is not None, "the second look follows the write"
    if slot is None or problem:
        _refuse(turn, peer, claim, f"the slot of {peer.node}: {problem}")
        return
    if slot.digest != seen.digest or slot.unchanged_since != seen.unchanged_since:
        why = f"the slot of {peer.node} changed while it was claimed: it lives"
        _refuse(turn, peer, claim, why, lives=True)
        return
    inputs = (
        (f"slot of {peer.node}", f"unchanged for {slot.read_at - slot.unchanged_since:.1f} s"),
        ("our claim", f"written and read back, begun {turn.now - claim.written_at:.3f} s ago"),
    )
    turn.put_peer(pill.record_acquired(turn, replace(peer, claim=replace(claim, passed=True))))
    turn.journal("", "lease", f"the lease of {peer.node} is ours", "it has expired", "U10", inputs)
    turn.all_dirty()


def _refuse(turn: Turn, peer: Peer, claim: Claim, why: str, lives: bool = False) -> None:
    pause_s = min(CLAIM_RETRY_MAX_S, turn.config.beat_interval_s * 2.0 ** min(claim.tries, 10))
    refused = replace(
        claim,
        look=None,
        sequence=None,
        refused=why,
        retry_at=turn.now + pause_s,
        tries=claim.tries + 1,
        lives=lives,
    )
    if why != claim.before:
        turn.journal(
            "",
            "alarm",
            f"the lease of {peer.node} was not acquired",
            f"{why}; tried again in {pause_s:.1f} s, then more seldom",
        )
    turn.put_peer(replace(peer, claim=refused))
    turn.all_dirty()
    for instance in list(turn.instances.values()):
        if instance.next_start.takeover_requested or any(each.verb in STARTS for each in instance.waiting):
            _answer_called(turn, instance, why)


def _answer_called(turn: Turn, instance: Instance, why: str) -> None:
    """Refuse the operator's takeover order, so that the service does not start later unattended."""
    for waiter in instance.waiting:
        if waiter.verb in STARTS:
            turn.reply(waiter.command_id, ExitCode.REFUSED, f"{instance.service}: not started: {why}")
    waiting = tuple(w for w in instance.waiting if w.verb not in STARTS)
    turn.put(replace(next_start.request_takeover(instance, False), waiting=waiting))

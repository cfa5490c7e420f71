"""May the services go on after a stall in which the lease has expired? Only if no peer has taken over.

After a stall of the whole machine, the guardian freezes the services for `RECHECK_S` instead of killing them.
Meanwhile the daemon decides nothing, and looks for one of two proofs for each peer.

The peer answers. Its daemon is the one from before the stall, and acknowledges a beat from after the stall.
It would have sent a poison pill with that answer if it had acquired the lease.

The peer has written nothing. We have written our slot since the stall, and have then found the peer's slot as
it was while our lease was valid. A claim needs a later write than that, and each new claim sees ours.

A slot that has changed proves nothing, even if it shows no claim: an ordinary beat serves as a claim, and the
peer may start a service before it writes again.

With all proofs the lease is renewed, and the guardian thaws the services. Otherwise it stays expired.

Called by `step`.
"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.core.lease import renewal, waiver
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.guardian_schedule import RECHECK_S
from opensvc_hb.core.model.node_state import NodeState, Peer, Phase, Recheck
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import RUNS_OR_CHANGES
from opensvc_hb.core.queries.claimants import is_in_slot
from opensvc_hb.core.queries.silence_times import slot_problem
from opensvc_hb.core.turn import Turn

READ_PAUSE_S = 0.05  # between two reads of the peers' slots; their listeners poll too slowly for a recheck


def can_recheck(state: NodeState) -> bool:
    """Tell whether this daemon would recheck its lease after a stall, or is doing so."""
    lease = state.lease
    if state.phase is not Phase.RUNNING or state.dup_check is not None or lease.renewed_at is None:
        return False
    if lease.is_expired and lease.recheck is None:
        return False
    return not any(peer.is_openha for peer in state.peers.values())  # OpenHA gives neither proof


def begin_recheck(turn: Turn, before: NodeState) -> None:
    """Begin a recheck if the lease has expired in the stall; `before` is the state before the stall."""
    lease = turn.state.lease
    if lease.is_expired and not before.lease.is_expired and can_recheck(before):
        incarnations = {peer.node: peer.incarnation for peer in before.peers.values() if peer.heard}
        recheck = Recheck(turn.now, turn.next_sequence, incarnations, next_read_at=turn.now)
        turn.state = replace(turn.state, lease=replace(lease, recheck=recheck))


def advance_recheck(turn: Turn) -> None:
    """Renew the lease if all proofs are there; end the recheck if they cannot come in time."""
    recheck = turn.state.lease.recheck
    if recheck is None:
        return
    if recheck.written_at is None and is_in_slot(turn.state, recheck.sequence):
        recheck = replace(recheck, written_at=turn.now, next_read_at=turn.now)
    state = turn.current()
    takers = [peer.node for peer in turn.peers.values() if _shows_takeover(state, peer)]
    unproven = [peer.node for peer in turn.peers.values() if not _is_proven(state, peer, recheck)]
    if takers:
        give_up(turn, f"{' and '.join(takers)} has started a service of this node")
    elif not can_recheck(state):
        give_up(turn, "this daemon cannot ask the other nodes")
    elif turn.now >= recheck.began_at + RECHECK_S:
        give_up(turn, f"{' and '.join(unproven) or 'a node'} has not answered within {RECHECK_S:g} s")
    elif unproven:
        _read_slots(turn, recheck)
    else:
        renewal.renew_after_recheck(turn, recheck)
        reason = f"no other node has taken over; proven in {turn.now - recheck.began_at:.2f} s"
        turn.journal("", "lease", "the services go on after the stall", reason)
        turn.mark_all_dirty()


def give_up(turn: Turn, reason: str) -> None:
    """End a recheck without the proofs; the lease stays expired."""
    if turn.state.lease.recheck is not None:
        turn.state = replace(turn.state, lease=replace(turn.state.lease, recheck=None))
        turn.journal("", "lease", "the services cannot go on after the stall", reason)
        turn.mark_all_dirty()


def _read_slots(turn: Turn, recheck: Recheck) -> None:
    if turn.now >= recheck.next_read_at:
        turn.effects.append(fx.DrainLinks(turn.new_id()))
        recheck = replace(recheck, next_read_at=turn.now + READ_PAUSE_S)
    turn.state = replace(turn.state, lease=replace(turn.state.lease, recheck=recheck))


def _shows_takeover(state: NodeState, peer: Peer) -> bool:
    """Tell whether a peer runs one of our services, or has run it; a start by force sends no poison pill."""
    for name, _ in renewal.guarded_services(state):
        entry = peer.table.get(name)
        instance = state.instances.get(name)
        if entry is None or instance is None:
            continue
        if entry.state in RUNS_OR_CHANGES or max(entry.epoch, entry.highest_epoch) > instance.epoch:
            return True
    return False


def _is_proven(state: NodeState, peer: Peer, recheck: Recheck) -> bool:
    return _has_answered(peer, recheck) or _has_written_nothing(state, peer, recheck)


def _has_answered(peer: Peer, recheck: Recheck) -> bool:
    is_same_daemon = recheck.incarnations.get(peer.node) == peer.incarnation
    return is_same_daemon and peer.ack.sequence >= recheck.sequence and peer.table_current


def _has_written_nothing(state: NodeState, peer: Peer, recheck: Recheck) -> bool:
    slot = peer.slot
    expired_at = state.lease.until
    if slot is None or expired_at is None or recheck.written_at is None:
        return False
    if slot_problem(peer) or waiver.has_waiver_for_us(state, peer):
        return False
    return slot.read_at >= recheck.written_at and slot.unchanged_since <= expired_at


def changes_at(state: NodeState) -> Iterator[float]:
    recheck = state.lease.recheck
    if recheck is not None:
        yield from (recheck.next_read_at, recheck.began_at + RECHECK_S)

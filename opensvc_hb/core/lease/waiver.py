"""Tells a node that boots that its peer runs services without a lease.

After `confirm-dead n2`, n1 runs its services without a lease, and starts them without a claim. So an
unchanged slot of n1 no longer proves to n2 that these services have stopped. n1 therefore names n2 in every
write of its slot, until it hears n2 again. That entry is the waiver. If n2 reads it, n2 does not claim n1's
lease (row U22).

The operator gets the answer when the waiver has been written. If it cannot reach n2, the confirmation holds
all the same, because a failed disk is a usual reason for it. The answer and an alarm then state the risk.

If n2 is in standby and its daemon has exited, n1 writes the same waiver by itself. n1 also does that if n2 is
silent and all its replicas are outdated. Nobody has seen that n2 is off. So this waiver counts only once it
is written, and it permits no start (`queries.claimants`).

Called by `instance_commands` (the command), `step` (every turn), `claim` (the node that boots).
"""

from collections.abc import Iterator

from opensvc_hb.core.model.messages import node_tag
from opensvc_hb.core.model.node_state import Confirmation, NodeState, Peer
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.queries.claimants import is_waiver_written, needs_waiver
from opensvc_hb.core.turn import Turn
from opensvc_hb.errors import ExitCode

# The write of a waiver counts as failed after this fraction of the timeout.
WRITE_WAIT_SHARE = 0.3

# -- on the node that confirms -------------------------------------------------------------------


def begin(turn: Turn, peer: Peer, command_id: int) -> Peer:
    """Record an operator's confirmation; `answer_operators` answers it."""
    earlier = peer.confirmation
    due_at = turn.now + WRITE_WAIT_SHARE * turn.config.longest_timeout_s
    return replace(peer, confirmation=Confirmation(due_at, (*earlier.command_ids, command_id)))


def update_waivers(turn: Turn) -> None:
    """Record from which beat on our slot has each waiver; a waiver that begins or ends is written at once."""
    for peer in list(turn.peers.values()):
        is_needed = needs_waiver(turn.current(), peer)
        if is_needed == (peer.waiver_sequence is not None):
            continue
        turn.put_peer(replace(peer, waiver_sequence=turn.next_sequence if is_needed else None))
        if not peer.confirmed_dead:  # otherwise `declare_dead` has sent the beat
            turn.send()


def answer_operators(turn: Turn) -> None:
    """Answer each `confirm-dead` whose waiver is written, or is overdue."""
    for peer in list(turn.peers.values()):
        confirmation = peer.confirmation
        if not confirmation.command_ids:
            continue
        risk_text = risk(turn.state, peer)
        if risk_text and turn.config.lease_links and turn.now < confirmation.due_at:
            continue
        exit_code = ExitCode.DONE
        text = f"{peer.node}: confirmed dead; its services may be taken over"
        if not peer.confirmed_dead:
            exit_code = ExitCode.FAILED
            text = f"{peer.node}: its heartbeats arrive again, so it is alive: the confirmation is void"
        elif risk_text:
            turn.journal("", "alarm", f"the confirmation may not reach {peer.node}", risk_text)
            text += f". Warning: {risk_text}"
        for command_id in confirmation.command_ids:
            turn.reply(command_id, exit_code, text)
        turn.put_peer(replace(peer, confirmation=replace(confirmation, command_ids=())))


def is_overdue(state: NodeState, peer: Peer, now: float) -> bool:
    """Tell whether the waiver for a peer is not in our slot, although there was time to write it."""
    first_write_due_at = state.started_at + WRITE_WAIT_SHARE * state.config.longest_timeout_s
    return is_unwritten(state, peer) and now >= max(peer.confirmation.due_at, first_write_due_at)


def is_unwritten(state: NodeState, peer: Peer) -> bool:
    """Tell whether a peer needs a waiver that is not known to be in our slot."""
    if not _needs_warning(state, peer) or not state.config.lease_links:
        return False
    return not is_waiver_written(state, peer)


def _needs_warning(state: NodeState, peer: Peer) -> bool:
    """Tell whether a dead peer might start services here unasked, unless it learns of the confirmation."""
    # If only fencing devices permit a takeover, a node that boots starts nothing until this node is off.
    return peer.confirmed_dead and (peer.node not in state.config.fenced or state.config.has_lease_level)


def risk(state: NodeState, peer: Peer) -> str:
    """Return why a peer may not learn that it was confirmed dead, and what follows; "" if it will learn."""
    if not _needs_warning(state, peer):
        return ""
    own_link = state.config.lease_links.get(state.config.node)
    if own_link is None:
        cause = f"this cluster has no heartbeat disk or etcd that could tell {peer.node} of the confirmation"
    elif is_unwritten(state, peer):
        cause = f"the confirmation could not be written to {own_link.device}"
    else:
        return ""
    consequence = f"If {peer.node} boots and does not hear this node, the services may run twice"
    return f"{cause}. {consequence}: boot {peer.node} only while the heartbeat links work"


def changes_at(state: NodeState) -> Iterator[float]:
    for peer in state.peers.values():
        if peer.confirmation.command_ids:
            yield peer.confirmation.due_at


# -- on the node that boots ----------------------------------------------------------------------


def is_waived(state: NodeState, peer: Peer) -> bool:
    """Tell whether a peer may run services without regard to this node's claims."""
    # A peer with fence devices is powered off before anything starts here, so its waiver does not matter.
    return peer.node not in state.config.fenced and has_waiver_for_us(state, peer)


def has_waiver_for_us(state: NodeState, peer: Peer) -> bool:
    """Tell whether a peer may run services without a lease against us, by its waiver or by our pledge."""
    if peer.pledge is not None:
        return True
    slot = peer.slot
    if slot is None or node_tag(state.config.node) not in slot.dead_node_tags:
        return False
    # A peer that has heard this daemon has dropped its waiver, even if it could not write its slot.
    has_newer_beat = (peer.incarnation, peer.ack.unwaived_in) > (slot.incarnation, slot.sequence)
    return not (has_newer_beat and peer.ack.sequence > 0)

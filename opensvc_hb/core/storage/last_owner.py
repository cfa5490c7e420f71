"""Decides whether n1 may start from a replica that DRBD cannot vouch for, if only n1 is back from a blackout.

It may if n2 has not written alone. n2 can get that permission in two ways, and each leaves a trace:

- By n1's word. Then n1's store no longer says that the service runs there, or n1 has heard n2 since its boot.
- By a claim of n1's lease. Each write of a slot says whether the writer's replicas are in step, and that
  claim counts only once a write without this flag is read back (`is_cut_published`).

So n1 needs its own record, n2's lease, and the flag in n2's slot.
A fence device permits writes without any trace, so with one there is no such start. `confirm-dead` warns if
it leaves none.
"""

from collections.abc import Sequence

from opensvc_hb.core.lease import claim, renewal
from opensvc_hb.core.model.instance import Instance, LastOwner, Replica
from opensvc_hb.core.model.node_state import OVERDUE, Liveness, NodeState, Peer
from opensvc_hb.core.model.replica_condition import ReplicaCondition
from opensvc_hb.core.model.states import RUNNING
from opensvc_hb.core.queries.silence_times import slot_problem
from opensvc_hb.core.rules.situation import ProofState
from opensvc_hb.core.turn import Turn
from opensvc_hb.core.writers.instance_health import note_last_owner

_UNHEARD = OVERDUE | {Liveness.UNPROVEN}
_COMING_UP = (ReplicaCondition.ABSENT, ReplicaCondition.NO_DATA, ReplicaCondition.CATCHING_UP)


def is_cut_published(state: NodeState, replica: Replica) -> bool:
    """Tell whether our slot was written since this replica was found disconnected."""
    return state.last_write is not None and state.last_write.sequence >= replica.cut_seq


def is_proven(state: NodeState, peer: Peer, now: float) -> bool:
    """Tell whether we have the peer's lease now, and its last word was that the replicas were in step."""
    has_lease = peer.liveness in OVERDUE and claim.lease_proof(state, peer, now) is ProofState.PASSED
    return has_lease and _was_in_step(peer)


def _was_in_step(peer: Peer) -> bool:
    return peer.slot is not None and peer.slot.replicas_in_step


def advance(turn: Turn, instance: Instance, peers: Sequence[Peer]) -> None:
    """Seek the proof for an instance that was the last owner, or give up for good."""
    condition = ReplicaCondition.ABSENT if instance.replica is None else instance.replica.report.condition
    is_coming_up = condition in _COMING_UP and instance.health.last_owner is LastOwner.RECORDED
    needs_proof = is_coming_up or condition is ReplicaCondition.UNPROVEN
    if not needs_proof or len(peers) != 1 or _may_have_written(turn.state, peers[0]):
        turn.put(note_last_owner(instance, LastOwner.NO))
        return
    peer = peers[0]
    is_idle = instance.health.last_owner is LastOwner.PROVEN and instance.state not in RUNNING
    if is_coming_up or is_idle or peer.liveness not in OVERDUE:
        return
    if claim.lease_proof(turn.state, peer, turn.now) is ProofState.WANTED:
        claim.begin(turn, peer.node)
    is_recorded = instance.health.last_owner is LastOwner.RECORDED
    if is_recorded and is_proven(turn.state, turn.peers[peer.node], turn.now):
        turn.put(note_last_owner(turn.instances[instance.service], LastOwner.PROVEN))
        reason = (
            f"it ran here last, and the heartbeat area of {peer.node} shows that it has not written since"
        )
        turn.journal(instance.service, "replica", "its replica here is the newest", reason)


def _may_have_written(state: NodeState, peer: Peer) -> bool:
    if not renewal.uses_lease(state) or state.config.fenced:
        return True
    if peer.liveness not in _UNHEARD or peer.confirmed_dead:
        return True
    return not slot_problem(peer) and not _was_in_step(peer)

"""Decides which of two nodes that run the same service keeps it, and what happens on the other.

The order is total and computed alike on both sides from what each announces: an instance
whose resources are not up yields whatever its epoch, then the higher epoch stays, then the
primary. Only the lower side acts, and only when it hears the higher one.

Without a lease, a takeover rests on silence alone, and its start often fails because the owner still has the
addresses. So a healthy owner yields only after that start has succeeded. If the starting node hears that the
owner stays, it gives up its start.
"""

from opensvc_hb.core.lease.self_fencing import stop_for_lease
from opensvc_hb.core.model.config import HealPolicy, Service
from opensvc_hb.core.model.instance import Freeze, Instance, Purpose
from opensvc_hb.core.model.messages import Entry
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ACTIVE, UP, ActionVerb, Avail, State
from opensvc_hb.core.queries.owners import rivals
from opensvc_hb.core.queries.summarise import resources_up
from opensvc_hb.core.rules.situation import Precedence
from opensvc_hb.core.rules.state_groups import HEARD_ANY_WAY
from opensvc_hb.core.turn import Turn, begin_stop, change_state
from opensvc_hb.core.writers import pending_stop

# The author recorded for the freeze of a split brain's loser; an operator checks the data, then unfreezes.
BY_SPLIT_BRAIN = "healing of a double start"


def goes_first(service: Service, node: str, peer: str, agreed: bool) -> bool:
    """Tell whether `node` has precedence over `peer`; both nodes compute the same order."""
    # If the configurations are the same, both nodes use the service's list of nodes. Otherwise the lists may
    # disagree, so the node names decide.
    if not agreed or peer not in service.nodes:
        return node < peer
    return service.nodes.index(node) < service.nodes.index(peer)


def precedence(
    service: Service,
    node: str,
    own: Instance,
    peer: str,
    entry: Entry,
    agreed: bool = True,
    is_openha: bool = False,
    has_lease: bool = False,
) -> Precedence:
    """Return whether this node wins or loses a split brain against one peer."""
    if own.state not in ACTIVE or entry.state not in ACTIVE:
        return Precedence.NONE
    if is_openha:
        return Precedence.FOREIGN
    if not has_lease:
        if own.state in UP and resources_up(own) and entry.state is State.STARTING:
            return Precedence.HIGHER
        if _has_owner_stayed(service, own, entry):
            return Precedence.LOWER
    own_rank = (resources_up(own), own.epoch)
    peer_rank = (entry.resources_up, entry.epoch)
    if own_rank == peer_rank:
        return Precedence.HIGHER if goes_first(service, node, peer, agreed) else Precedence.LOWER
    return Precedence.HIGHER if own_rank > peer_rank else Precedence.LOWER


def _has_owner_stayed(service: Service, own: Instance, entry: Entry) -> bool:
    """Tell whether a peer has seen the start that runs here, and still runs the service."""
    # A start may have taken the reserved disks already. If this node gave up then, both nodes would stop.
    if own.state is not State.STARTING or service.reserves:
        return False
    return entry.state in UP and entry.resources_up and entry.highest_epoch >= own.epoch


def note_launch(instance: Instance) -> Instance:
    """Before a loser's start is cancelled, record that part of it is up if it only waits to get ready."""
    is_launched = instance.action is not None and instance.action.unready
    return replace(instance, resources=Avail.MIXED) if is_launched else instance


def stop_as_loser(turn: Turn, instance: Instance, reason: str, rule_id: str) -> None:
    """Stop the instance that has lost a split brain."""
    # With disk reservations only one node could write, so no data need comparing: the service is stopped as
    # if it had lost its disks.
    if turn.config.services[instance.service].reserves:
        stop_for_lease(turn, instance, reason, rule_id)
        return
    has_run = instance.state in UP or instance.resources in (Avail.UP, Avail.MIXED)
    instance = pending_stop.note_loser(instance, has_run)
    instance, end_state = pending_stop.prepare_stop(instance, Purpose.SPLIT_BRAIN)
    begin_stop(turn, instance, Purpose.SPLIT_BRAIN, end_state, reason, rule_id, "alarm")


def settle_loser(turn: Turn, instance: Instance) -> Instance:
    """Set the state of a split brain's stopped loser; `heal = freeze` applies if both nodes ran it."""
    # If the winner is known only from a record, such as a dead node's slot, the service stops but is never
    # frozen. Nor is it frozen for a start, which may still fail.
    winner = _heard_winner(turn, instance)
    pending_freeze = instance.pending_stop.freeze
    have_both_run = winner is not None and instance.pending_stop.loser_has_run
    if not have_both_run or turn.config.policies.heal is HealPolicy.STOP:
        state = State.STOPPED if pending_freeze is None else State.FROZEN_STOP
        instance = replace(instance, freeze=pending_freeze)
        return change_state(turn, instance, state, "the double start is healed", kind="heal")
    reason = f"both nodes ran it; {winner} has the higher claim and keeps it"
    is_new_service = pending_freeze is not None and pending_freeze.until_on and instance.epoch == 0
    freeze = Freeze(BY_SPLIT_BRAIN, reason, "", until_on=is_new_service)  # a package may start it everywhere
    return change_state(turn, replace(instance, freeze=freeze), State.FROZEN_STOP, reason, kind="heal")


def _heard_winner(turn: Turn, instance: Instance) -> str | None:
    heard = (peer for peer in rivals(turn.current(), instance) if peer.liveness in HEARD_ANY_WAY)
    return next((peer.node for peer in heard if peer.state_of(instance.service) in UP), None)


def reannounce_addresses(turn: Turn, instance: Instance) -> None:
    """Announce the winner's addresses again once no other node runs the service."""
    # After a split brain, switches and hosts may still send the service's traffic to the loser.
    if not instance.contested or instance.state is not State.STARTED or instance.action is not None:
        return
    for peer in rivals(turn.current(), instance):
        if not peer.table_current or peer.state_of(instance.service) in ACTIVE | {State.STOPPING}:
            return
    instance = turn.put(replace(instance, contested=False))
    turn.journal(instance.service, "heal", "addresses to be announced again", "this side keeps the service")
    turn.run(instance, ActionVerb.ANNOUNCE, Purpose.ANNOUNCE, instance.state, 30.0)


def note_resources(turn: Turn, instance: Instance, avail: Avail) -> Instance:
    """Record the resource status that the agent reports; "unknown" keeps the previous status."""
    if avail is Avail.UNKNOWN or avail is instance.resources:
        return instance
    was_up = resources_up(instance)
    instance = turn.put(replace(instance, resources=avail))
    if resources_up(instance) is not was_up:
        turn.send()
    return instance

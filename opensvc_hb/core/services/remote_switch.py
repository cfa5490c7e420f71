"""An operator switches a service that runs on another node: this node asks that one to hand it over.

The request travels in the table, and names the epoch that is to end. So it cannot move a later run of the
service. The node that runs the service checks the request like a `switch` typed there, and decides once. It
announces a refusal in its own table. If no answer comes, the operator is told what to run there.
"""

from opensvc_hb.core.model.edge import with_writer_named
from opensvc_hb.core.model.instance import Instance, SwitchRefusal, SwitchRequest
from opensvc_hb.core.model.journal_entry import Facts
from opensvc_hb.core.model.messages import PROBING, STAYED, Entry
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.standby import Stage, order_for
from opensvc_hb.core.model.states import TRANSITIONAL, State, Verb
from opensvc_hb.core.model.target import TargetOrder, allows_running, one_line
from opensvc_hb.core.queries.groups import Group, running_group
from opensvc_hb.core.queries.ranking import Choice, choose_node, why_pinned
from opensvc_hb.core.queries.relations import nodes_in
from opensvc_hb.core.queries.remedy import switch_command_for_peer
from opensvc_hb.core.queries.takeover_candidates import refusal
from opensvc_hb.core.services import checks, related_moves, switchover
from opensvc_hb.core.turn import Turn, cancel_restart
from opensvc_hb.errors import ExitCode


def running_peer(turn: Turn, name: str) -> Peer | None:
    """Return the live peer on which a service is STARTED; None unless there is exactly one."""
    peers = [turn.peers[node] for node, state in _peer_states(turn, name).items() if state is State.STARTED]
    return peers[0] if len(peers) == 1 else None


def why_not_running(turn: Turn, name: str) -> str:
    """Return why a service that has no `running_peer` cannot be switched, and what to do."""
    for node, state in _peer_states(turn, name).items():
        if state in (State.START_READY, State.STARTING, State.STOPPING):
            return f"it is {state.name} on {node}: wait for that, and run the command again"
    return "it is STARTED on no node that is heard: see hbmgr status"


def choose_for_switch(
    state: NodeState, group: Group, owner: str, to_node: str, force: bool = False
) -> Choice:
    """Return the node for an operator's switch of a group that runs on `owner`; `to_node` may name one."""
    nodes = [node for node in state.config.services[group[0]].nodes if node != owner]
    if to_node and to_node not in nodes:
        return Choice("", f"{to_node} is no other node of it: {' or '.join(nodes) or 'there is none'}")
    reason = why_pinned(state, group, with_children=not force) if owner == state.config.node else ""
    if reason:
        return Choice("", reason)
    return choose_node(state, group, [to_node] if to_node else nodes, force, after=owner)


def switch_obstacle(turn: Turn, instance: Instance, owner: str, to_node: str) -> str:
    """Return why a service that runs elsewhere cannot be switched to a node; "" if it can."""
    if instance.switchover.request is not None and instance.switchover.request.to != to_node:
        return f"it is being switched to {instance.switchover.request.to}"
    group = running_group(turn.current(), instance.service, owner)
    return choose_for_switch(turn.current(), group, owner, to_node).why_not


def request_switch(turn: Turn, instance: Instance, peer: Peer, to_node: str, who: str) -> None:
    """Ask the peer that runs a service to switch it."""
    if instance.switchover.request is None:
        epoch = peer.table[instance.service].epoch
        deadline = turn.now + turn.config.longest_timeout_s
        group = running_group(turn.current(), instance.service, peer.node)
        checked = [
            name for name in group if name in turn.instances and checks.has_checks(turn.current(), name)
        ]
        deadline += max(map(turn.config.check_limit_s, checked), default=0.0)
        request = SwitchRequest(peer.node, epoch, to_node, one_line(who), deadline, group=group)
        _announce_request(turn, instance, request)


def requested_node(turn: Turn, name: str) -> str:
    """Return the node to which a peer is being asked to move a service's group; "" for none."""
    for other in turn.config.relations.tied.get(name, ()):
        request = turn.instances[other].switchover.request if other in turn.instances else None
        if request is not None and name in request.group:
            return request.to
    return ""


def undo_failed_move(turn: Turn, name: str) -> None:
    """Ask a service back that runs elsewhere although its move has failed, once its group is at rest."""
    instance = turn.instances[name]
    if not instance.switchover.must_return:
        return
    state = turn.current()
    if instance.state not in (State.STOPPED, State.START_READY):
        turn.put(switchover.forget_return(instance))
        return
    is_changing = any(nodes_in(state, member, TRANSITIONAL) for member in instance.switchover.group)
    peer = running_peer(turn, name)
    if peer is None or is_changing or order_for(state.standby, turn.config.node).stage is Stage.ENTERING:
        return  # a standby is called off first
    instance = turn.put(switchover.forget_return(instance))
    if not turn.is_stopping and not switch_obstacle(turn, instance, peer.node, turn.config.node):
        turn.journal(name, "hold", f"it is asked back from {peer.node}", instance.switchover.failure, "R11")
        request_switch(turn, instance, peer, turn.config.node, "its failed move")


def process_switch_requests(turn: Turn, name: str) -> None:
    """Obey the peers' requests, and follow our own."""
    _withdraw_refusal(turn, turn.instances[name])
    for peer in turn.peers.values():
        if _has_open_request(turn.instances[name], peer):
            _handle_request(turn, turn.instances[name], peer)
    instance = turn.instances[name]
    if instance.switchover.request is not None:
        _track_switch_request(turn, instance, instance.switchover.request)


def is_requested(turn: Turn, instance: Instance) -> bool:
    """Tell whether a peer waits for this node's decision on its request to switch the service."""
    return any(_has_open_request(instance, peer) for peer in turn.peers.values())


def _withdraw_refusal(turn: Turn, instance: Instance) -> None:
    """Stop announcing a refusal when the entry that it answers has changed."""
    refused = instance.switchover.refusal
    if refused is None:
        return
    entry = turn.peers[refused.node].table.get(instance.service) if refused.node in turn.peers else None
    if entry is None or entry.state_sequence != refused.sequence:
        turn.announce(switchover.with_refusal(instance, None))


def _has_open_request(instance: Instance, peer: Peer) -> bool:
    """Tell whether a live peer asks to move this run of the service, and has no answer yet."""
    peer_entry = peer.table.get(instance.service)
    if peer_entry is None or not peer_entry.switch_request or peer.liveness is not Liveness.ALIVE:
        return False
    epoch, to_node, _who = _parse_request(peer_entry.switch_request)
    is_same_epoch = instance.state is State.STARTED and epoch == str(instance.epoch)
    is_answered = dict(instance.switchover.answered).get(peer.node) == peer_entry.state_sequence
    return is_same_epoch and not is_answered and to_node != ""


def _parse_request(text: str) -> tuple[str, str, str]:
    """Return the epoch that is to end, the node that is to run the service, and who asks."""
    epoch, _, rest = text.partition(" ")
    to_node, _, who = rest.partition(" ")
    return epoch, to_node, who


def _handle_request(turn: Turn, instance: Instance, peer: Peer) -> None:
    name = instance.service
    peer_entry = peer.table[name]
    _epoch, to_node, who = _parse_request(peer_entry.switch_request)
    group = running_group(turn.current(), name, turn.config.node)
    busy_members = [member for member in group if turn.instances[member].action is not None]
    if busy_members == [name]:
        cancel_restart(turn, instance, Verb.SWITCH)  # as for a switch that is typed on this node
    if busy_members or turn.is_stopping:
        return  # decided once the action has finished, if the request still stands
    if not checks.refresh_results(turn, group, since=turn.state.started_at):
        return  # any recent results will do: an operator's node has just asked for new ones
    instance = turn.instances[name]
    instance = turn.put(switchover.note_answered_request(instance, peer.node, peer_entry.state_sequence))
    text = f"switch by {who} on {peer.node}"
    why = (
        refusal(turn.state, name)
        or choose_for_switch(turn.current(), group, turn.config.node, to_node).why_not
    )
    why = why or ("" if allows_running(instance.target) else "its target is not on")
    turn.journal(name, "operator", text, why and f"refused: {why}", facts=Facts(peer.node, "switch", who=who))
    if why:
        refused = SwitchRefusal(peer.node, peer_entry.state_sequence, one_line(why))
        turn.announce(switchover.with_refusal(instance, refused))
    else:
        related_moves.move_group(turn, group, to_node, text)


def _track_switch_request(turn: Turn, instance: Instance, request: SwitchRequest) -> None:
    name = instance.service
    node_states = _node_states(turn, name)
    entry = turn.peers[request.node].table.get(name) if request.node in node_states else None
    has_not_moved = entry is not None and entry.state is State.STARTED and entry.epoch == request.epoch
    if not has_not_moved and not request.is_accepted:
        deadline = (
            turn.now + switchover.move_limit_s(turn.config, request.group) + turn.config.longest_timeout_s
        )
        request = replace(request, is_accepted=True, deadline=deadline)
        instance = _announce_request(turn, instance, request)
    reply = _group_outcome(turn, name, request)
    if request.is_accepted and entry is not None and entry.switch_request.startswith(STAYED):
        why = entry.switch_request.removeprefix(STAYED)
        reason = f"it stays on {request.node}: {with_writer_named(why, request.node)}"
        reply = None if entry.problem == PROBING else (ExitCode.FAILED, reason)
    if entry is not None and not request.is_accepted and _is_refused(turn, instance, entry):
        reply = (
            ExitCode.REFUSED,
            f"it stays on {request.node}: {with_writer_named(entry.why_refused, request.node)}",
        )
    if reply is None:
        return
    for waiter in instance.pending:
        if waiter.verb is Verb.SWITCH:
            turn.reply(waiter.command_id, reply[0], f"{name}: {reply[1]}")
    other_waiters = tuple(waiter for waiter in instance.pending if waiter.verb is not Verb.SWITCH)
    _announce_request(turn, replace(instance, pending=other_waiters), None)


def _is_refused(turn: Turn, instance: Instance, entry: Entry) -> bool:
    """Tell whether a peer has refused our newest entry. It decides anew on each one, and may yet obey."""
    return (entry.refused_node, entry.refused_sequence) == (turn.config.node, instance.state_sequence)


def _group_outcome(turn: Turn, name: str, request: SwitchRequest) -> tuple[ExitCode, str] | None:
    """Return the answer for the operator; None while the switch of any member goes on."""
    if not request.is_accepted:
        if turn.now < request.deadline:
            return None
        reason = f"it stays on {request.node}, which has not begun to stop it"
        if request.node in turn.peers:
            reason += f"; on {request.node}: {switch_command_for_peer(turn.peers[request.node], name)}"
        return ExitCode.REFUSED, reason
    outcomes = []
    for member in request.group:
        target = turn.instances[member].target if member in turn.instances else None
        if member != name and not allows_running(target):
            continue  # the others move without it
        outcome = _outcome(request, _node_states(turn, member), target, turn.now)
        if outcome is not None and outcome[0] is not ExitCode.DONE:
            code, text = outcome
            return code, text if member == name else f"{member} must move with it: {text}"
        outcomes.append(outcome)
    return outcomes[0] if all(outcomes) else None


def _outcome(
    request: SwitchRequest, states: dict[str, State], target: TargetOrder | None, now: float
) -> tuple[ExitCode, str] | None:
    """Return the result of one member's switch; None while it goes on."""
    if states.get(request.to) is State.STARTED:
        return ExitCode.DONE, f"STARTED on {request.to}"
    if states.get(request.to) is State.FROZEN_STOP:
        return ExitCode.FAILED, switchover.overruling_text(target) or f"it is frozen on {request.to} now"
    for node, state in states.items():
        has_failed = (node, state) == (request.to, State.START_FAILED) or state is State.STOP_FAILED
        if has_failed or state in (State.STARTED, State.FROZEN_START):
            wrong_node_text = "" if node == request.to else f", but it was to go to {request.to}"
            return ExitCode.FAILED, f"{state.name} on {node}{wrong_node_text}: see hbmgr events"
    return (ExitCode.TIMED_OUT, f"{request.to} did not start it in time") if now >= request.deadline else None


def _node_states(turn: Turn, name: str) -> dict[str, State]:
    states = _peer_states(turn, name)
    if name in turn.instances:
        states[turn.config.node] = turn.instances[name].state
    return states


def _peer_states(turn: Turn, name: str) -> dict[str, State]:
    peers = (peer for peer in turn.peers.values() if peer.liveness is Liveness.ALIVE and name in peer.table)
    return {peer.node: peer.table[name].state for peer in peers}


def _announce_request(turn: Turn, instance: Instance, request: SwitchRequest | None) -> Instance:
    return turn.announce(switchover.with_switch_request(instance, request))

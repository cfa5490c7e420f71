"""What an operator may do: the verbs, from which states, and what is refused.

Source: OpenHA's `service -A` (freeze-stop, freeze-start, unfreeze, force-stop, force-start,
start, stop) acts the same from the same states, with two protections for services run by the
agent: force-start is refused while the peer is heard in a state that may run the service, and
force-stop while resources are up here, both unless forced. A verb whose effect already holds
is done.

These verbs speak of this node's instance, and are refused where they go against the service's target.
The target itself (`on`, `off`, `hold`, `retry`) is set by `target_commands`.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile

from opensvc_hb.core.commands import target_commands
from opensvc_hb.core.commands.rejection import reject
from opensvc_hb.core.lease import poison_pill, renewal, waiver
from opensvc_hb.core.lifecycle.startup import VERIFY_LIMIT_S
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import CommandGiven, PeerConfirmedDead
from opensvc_hb.core.model.instance import Freeze, Instance, Purpose, Waiter, is_switching, obstacle
from opensvc_hb.core.model.journal_entry import DONE_AT_ONCE, Facts
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import (
    START_VERBS,
    TARGET_VERBS,
    TRANSITIONAL,
    UP,
    ActionVerb,
    Avail,
    State,
    Verb,
)
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.peers.fencing import declare_dead
from opensvc_hb.core.peers.openha_peer import never_starts
from opensvc_hb.core.queries.file_versions import awaits_file
from opensvc_hb.core.queries.groups import running_group
from opensvc_hb.core.queries.owners import rivals
from opensvc_hb.core.queries.ranking import choose_node, nodes_before
from opensvc_hb.core.queries.relations import nodes_in, states_by_node
from opensvc_hb.core.queries.remedy import direct_stop
from opensvc_hb.core.queries.silence_times import unreadable_until
from opensvc_hb.core.queries.summarise import is_shared
from opensvc_hb.core.queries.takeover_candidates import (
    refusal,
    thaw_hint,
)
from opensvc_hb.core.queries.untried import why_untried
from opensvc_hb.core.rules.related import FORCED_START
from opensvc_hb.core.rules.situation import Verdict
from opensvc_hb.core.services import checks, related_moves, remote_switch, stop_order
from opensvc_hb.core.services.agent_freeze import AGENT_FREEZE, is_frozen_in_agent
from opensvc_hb.core.services.negotiation import matching_rule, request_start, start
from opensvc_hb.core.services.target_sync import freeze_of, frozen_by_target
from opensvc_hb.core.storage.reservations import keep_frozen, lost_disks, merge_freezes, peer_may_hold_disks
from opensvc_hb.core.turn import GOAL_STATES, Turn, begin_stop, change_state
from opensvc_hb.core.writers import disk_loss, next_start, pending_stop
from opensvc_hb.core.writers.instance_health import note_forced_start
from opensvc_hb.errors import ExitCode

_PEER_ALIVE_STATES = (Liveness.ALIVE, Liveness.ONE_WAY, Liveness.NOT_UNDERSTOOD)
_PEER_ACTIVE_STATES = UP | TRANSITIONAL
# Commands that cannot work while the OpenSVC agent refuses to act on the service.
_AGENT_VERBS = frozenset({Verb.START, Verb.STOP, Verb.SWITCH, Verb.GIVEBACK, Verb.FREEZE_STOP})


def run_command(turn: Turn, event: CommandGiven) -> None:
    """Process an operator's command on one service; the `Reply` follows now or when it has finished."""
    instance = turn.instances.get(event.service)
    if instance is None:
        known_names = ", ".join(sorted(turn.instances)) or "none"
        _reply_error(turn, event, ExitCode.NOT_RUNNING, f"no such service on this node (have {known_names})")
        return
    requester = event.who or "operator"
    facts = Facts(part=event.verb.value, who=requester, order=event.wall)
    turn.journal(event.service, "operator", f"{event.verb.value} by {requester}", event.reason, facts=facts)
    if turn.is_stopping:
        _reply_error(turn, event, ExitCode.REFUSED, "this daemon is stopping")
        return
    children = _blocking_children(turn, instance, event)
    if children:
        _reply_error(turn, event, ExitCode.REFUSED, f"it keeps running, because {children}")
        return
    if event.verb in TARGET_VERBS:
        target_commands.set_target(turn, instance, event)
        return
    goal_state = _state_on_goal(turn, instance, event.to) if event.verb is Verb.SWITCH else State.UNKNOWN
    if goal_state in UP:
        turn.reply(
            event.command_id, ExitCode.DONE, f"{event.service}: already {goal_state.name} on {event.to}"
        )
        return
    conflict_text = _target_conflict(instance, event.verb)
    if conflict_text:
        _reply_error(turn, event, ExitCode.REFUSED, conflict_text)
        return
    # If the service is already in the state that the command asks for, no action is needed.
    if instance.state in GOAL_STATES[event.verb]:
        if event.verb in _FREEZING_VERBS and (frozen_by_target(instance) or lost_disks(instance)):
            # the operator's freeze replaces the automatic one, and outlasts it
            turn.put(replace(instance, freeze=merge_freezes(_operator_freeze(event), instance.freeze)))
            turn.persist()
        caveat = _freeze_warnings(turn, instance) if event.verb is Verb.FREEZE_START else ""
        text = f"already {instance.state.name}{caveat}"
        if event.verb in START_VERBS and event.waits:
            _wait_for_probe(turn, turn.instances[event.service], event, text)
        else:
            turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: {text}")
        return
    if event.verb in _AGENT_VERBS and not event.force:
        why_frozen_or_disabled = refusal(turn.state, event.service)
        if why_frozen_or_disabled:
            _reply_error(turn, event, ExitCode.REFUSED, why_frozen_or_disabled)
            return
    if is_frozen_in_agent(turn, event.service):
        svcname = turn.config.services[event.service].svcname
        if event.verb is Verb.UNFREEZE and instance.state is State.FROZEN_STOP:
            turn.put(replace(instance, freeze=merge_freezes(AGENT_FREEZE, instance.freeze)))
            message = f"{event.service}: FROZEN_STOP as long as it is frozen {thaw_hint(svcname)}"
            turn.reply(event.command_id, ExitCode.DONE, message)
            return
    _VERB_HANDLERS[event.verb](turn, turn.cancel_probe(instance), event)


def _state_on_goal(turn: Turn, instance: Instance, goal: str) -> State:
    """Return a service's state on the node of `switch --to`; UNKNOWN if a move may still be needed."""
    if is_switching(instance):
        return State.UNKNOWN
    if goal == turn.config.node:
        return instance.state
    peer = turn.peers.get(goal)
    if peer is None or peer.liveness is not Liveness.ALIVE or instance.state in _PEER_ACTIVE_STATES:
        return State.UNKNOWN
    return peer.state_of(instance.service) or State.UNKNOWN


def _blocking_children(turn: Turn, instance: Instance, event: CommandGiven) -> str:
    """Return which running children forbid a stop, with the remedy; "" if none does."""
    state = turn.current()
    name = instance.service
    is_off_verb = event.verb is Verb.OFF
    if event.force or not (is_off_verb or event.verb in (Verb.STOP, Verb.FREEZE_STOP)):
        return ""
    children = stop_order.running_children(state, [name])
    if is_off_verb:
        children = [child for child in children if not target_commands.is_target_off(turn, child.other)]
    is_up = nodes_in(state, name) if is_off_verb else instance.state is State.STARTED
    return stop_order.running_children_text(state, name, children, event.verb.value) if is_up else ""


def _target_conflict(instance: Instance, verb: Verb) -> str:
    """Return why a verb is refused while the service's target is off or hold; "" if it is not."""
    order = instance.target
    if order is None or order.state is TargetState.ON or instance.state in GOAL_STATES[verb]:
        return ""
    stops_frozen_service = verb in (Verb.STOP, Verb.FREEZE_STOP) and instance.state is State.FROZEN_START
    is_blocked = frozen_by_target(instance) and (verb in _MOVING_VERBS or stops_frozen_service)
    if is_blocked or (verb in _MOVING_VERBS and verb is not Verb.UNFREEZE and order.state is TargetState.OFF):
        return f"its target is {order.text}: hbmgr on {instance.service} changes that"
    return ""


_MOVING_VERBS = frozenset({Verb.START, Verb.UNFREEZE, Verb.FORCE_START, Verb.SWITCH, Verb.FREEZE_START})
_FREEZING_VERBS = frozenset({Verb.FREEZE_STOP, Verb.FREEZE_START})


def _reply_error(turn: Turn, event: CommandGiven, exit_code: ExitCode, reason: str) -> None:
    reject(turn, event.command_id, exit_code, f"{event.service}: {reason}")


_DISKS_TAKEN_TEXT = "another node has its disks, and may run it unheard: hbmgr status says what to do"


def _refuse_for_state(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    wait_or_force = f"wait for its end, or: hbmgr stop {instance.service} --force"
    state_advice = {
        State.STARTING: f"its start action is running: {wait_or_force}",
        State.STOPPING: f"its stop action is running: {wait_or_force}",
        State.START_FAILED: "after the repair: retry to start it again, freeze-stop to let the peer start",
        State.STOP_FAILED: "end its resources by hand, or repair their stop, then retry",
        State.FROZEN_STOP: _DISKS_TAKEN_TEXT if lost_disks(instance) else "unfreeze it first",
        State.FROZEN_START: "unfreeze it first",
        State.START_READY: "it is about to start: freeze-stop takes that back",
    }.get(instance.state, "nothing to do from there")
    if instance.switchover.until is not None:
        state_advice = f"it is being switched to {instance.switchover.to or 'another node'}: wait for that"
    if instance.action is not None and instance.action.purpose is Purpose.FORCE_STOP:
        state_advice = "another command is checking its resources: wait for that, which may take a minute"
    reason = f"cannot {event.verb.value} from {instance.state.name}: {state_advice}"
    _reply_error(turn, event, ExitCode.REFUSED, reason)


def _add_waiter(turn: Turn, instance: Instance, event: CommandGiven) -> Instance:
    if not event.waits:
        turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: {event.verb.value} has begun")
        return turn.put(instance)
    waiter = Waiter(event.command_id, event.verb)
    return turn.put(replace(instance, pending=(*instance.pending, waiter)))


def _wait_for_probe(turn: Turn, instance: Instance, event: CommandGiven, reply_text: str) -> None:
    """Postpone the answer to a command until a probe has shown whether the service really runs."""
    waiter = Waiter(event.command_id, event.verb, reply_after_probe=reply_text)
    turn.put(replace(next_start.request_retry(instance), pending=(*instance.pending, waiter)))


def _operator_freeze(event: CommandGiven) -> Freeze:
    return Freeze(event.who, event.reason, event.wall)


def _command_text(event: CommandGiven) -> str:
    by_suffix = f" by {event.who}" if event.who else ""
    reason_suffix = f": {event.reason}" if event.reason else ""
    return f"{event.verb.value}{by_suffix}{reason_suffix}"


def _handle_stop(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `stop` and `freeze-stop` of a service that runs here."""
    service = turn.config.services[instance.service]
    frozen = event.verb is Verb.FREEZE_STOP
    end_state = State.FROZEN_STOP if frozen else State.STOPPED
    freeze = _operator_freeze(event) if frozen else None
    action = instance.action
    if instance.state is State.STARTING and action is not None and (event.force or action.unready):
        turn.effects.append(fx.CancelAction(instance.service, action.action_id))
        _add_waiter(turn, pending_stop.freeze_after(pending_stop.request(instance, end_state), freeze), event)
        return
    is_stopping = action is not None and action.verb is ActionVerb.STOP and instance.state is State.STOPPING
    if action is not None and is_stopping and event.force and not frozen:
        turn.effects.append(fx.KillProgram(instance.service, service.svcname, action.action_id))
        _add_waiter(turn, pending_stop.mark_forced(instance, is_forced=True), event)
        return
    if instance.state not in (State.STARTED, State.UNKNOWN) or instance.action is not None:
        _refuse_for_state(turn, instance, event)
        return
    instance = _add_waiter(turn, pending_stop.freeze_after(instance, freeze), event)
    begin_stop(turn, instance, Purpose.OPERATOR, end_state, _command_text(event), kind="operator")


def _handle_freeze_stop(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    is_failed = instance.state in (State.START_FAILED, State.STOP_FAILED, State.FORCE_STOP)
    if is_failed and not event.force and instance.action is None:
        # FROZEN_STOP lets the peer start the service, so first verify that its resources are down.
        instance = _add_waiter(turn, pending_stop.freeze_after(instance, _operator_freeze(event)), event)
        turn.run(instance, ActionVerb.VERIFY, Purpose.FORCE_STOP, State.FROZEN_STOP, VERIFY_LIMIT_S)
        return
    if (is_failed or instance.state in (State.STOPPED, State.START_READY)) and instance.action is None:
        instance = replace(_add_waiter(turn, instance, event), freeze=_operator_freeze(event))
        change_state(turn, instance, State.FROZEN_STOP, _command_text(event), kind="operator")
        return
    _handle_stop(turn, instance, event)


def _handle_freeze_start(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    if instance.state is State.STARTED and instance.action is None:
        message = _command_text(event) + _freeze_warnings(turn, instance)
        if not event.waits:
            instance = _add_waiter(turn, instance, event)
        instance = replace(instance, freeze=_operator_freeze(event))
        instance = change_state(turn, instance, State.FROZEN_START, message, kind="operator")
        if event.waits:
            _wait_for_probe(turn, instance, event, f"{instance.state.name}: {message}")
        return
    if instance.state in (State.STARTING, State.START_READY):
        _add_waiter(turn, pending_stop.freeze_after(instance, _operator_freeze(event)), event)
        return
    if instance.state in (State.STOPPED, State.UNKNOWN) and instance.action is None:
        _handle_start(turn, pending_stop.freeze_after(instance, _operator_freeze(event)), event)
        return
    _refuse_for_state(turn, instance, event)


def _freeze_warnings(turn: Turn, instance: Instance) -> str:
    return _openha_warning(turn, instance) + _absent_peer_warning(turn, instance)


def _absent_peer_warning(turn: Turn, instance: Instance) -> str:
    """Return a warning if a peer cannot acknowledge the freeze now; else ""."""
    peers = [turn.peers[peer.node] for peer in rivals(turn.state, instance)]
    nodes = [peer.node for peer in peers if not peer.is_openha and peer.liveness is not Liveness.ALIVE]
    if not nodes or instance.lease_exempt:
        return ""
    return (
        f"; but {' and '.join(nodes)} cannot acknowledge that now, "
        "so the guardian will stop the service if this daemon ends: keep the daemon running"
    )


def _openha_warning(turn: Turn, instance: Instance) -> str:
    """Return a warning if an OpenHA peer would take the service over despite the freeze; else ""."""
    peers = [turn.peers[peer.node] for peer in rivals(turn.state, instance)]
    nodes = [peer.node for peer in peers if peer.is_openha and not never_starts(peer, instance.service)]
    if not nodes:
        return ""
    return (
        f"; but {' and '.join(nodes)} runs OpenHA and takes it over when this daemon ends, and it is stopped "
        f"here then: freeze it there, too: openha service -A {instance.service} freeze-stop"
    )


def _switch_remote(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `switch` of a service that is stopped here; a command typed twice must not move it back."""
    name = instance.service
    peer = remote_switch.running_peer(turn, instance.service)
    if peer is None:
        reason = remote_switch.why_not_running(turn, name)
    elif not event.to:
        reason = f"it runs on {peer.node}; to bring it here: hbmgr switch {name} --to {turn.config.node}"
    else:
        reason = remote_switch.switch_obstacle(turn, instance, peer.node, event.to)
        if not reason:
            if _refuses_untried(turn, event, running_group(turn.current(), name, peer.node), event.to):
                return
            remote_switch.request_switch(
                turn, _add_waiter(turn, instance, event), peer, event.to, event.who or "operator"
            )
            return
        reason = f"it stays on {peer.node}: {reason}"
    _reply_error(turn, event, ExitCode.REFUSED, reason)


def _handle_switch(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `switch`: stop the service here for another node, unless no node could take it over."""
    if instance.state in (State.STOPPED, State.FROZEN_STOP) and instance.switchover.until is None:
        _switch_remote(turn, instance, event)
        return
    if _has_just_joined_move(turn, instance):
        _add_waiter(turn, instance, event)
        return
    if instance.state is not State.STARTED or instance.action is not None:
        _refuse_for_state(turn, instance, event)
        return
    state = turn.current()
    name = instance.service
    group = running_group(state, name, turn.config.node, with_children=not event.force)
    choice = remote_switch.choose_for_switch(state, group, turn.config.node, event.to, event.force)
    if not choice.node:
        reason = choice.why_not if event.to else f"since nobody could take it: {choice.why_not}"
        _reply_error(turn, event, ExitCode.REFUSED, f"it stays here, {reason}")
        return
    if _refuses_untried(turn, event, group, choice.node):
        return
    _add_waiter(turn, instance, event)
    # For any other service, each node that can start it after the stop is a success.
    is_bound = name in turn.config.relations.neighbours or checks.has_checks(state, name)
    is_bound = is_bound or any(awaits_file(state, name, node) for node in state.peers)
    to_node = choice.node if is_bound else event.to
    related_moves.move_group(turn, group, to_node, _command_text(event), force=event.force)


def _refuses_untried(turn: Turn, event: CommandGiven, group: Sequence[str], to_node: str) -> bool:
    """Refuse a switch that would try a member's settings; tell whether it was refused."""
    reason = None if event.force else why_untried(turn.state, group)
    if reason is None:
        return False
    advice = f"Nothing was moved. To move it anyway: hbmgr switch {event.service} --to {to_node} --force"
    reject(turn, event.command_id, ExitCode.REFUSED, f"{reason}\n{advice}")
    return True


def _has_just_joined_move(turn: Turn, instance: Instance) -> bool:
    """Tell whether the same command has just moved a service along with its group."""
    has_just_begun_stop = instance.state is State.STOPPING and instance.since == turn.now
    return has_just_begun_stop and instance.switchover.rule_id == related_moves.GROUP_MOVE_RULE


def _reply_without_owner(turn: Turn, instance: Instance) -> tuple[ExitCode, str]:
    """Answer `giveback` of a service that no node reports as running. If it is off, nothing is to be done."""
    states = states_by_node(turn.current(), instance.service)
    for node, state in states.items():
        if state in TRANSITIONAL:
            return ExitCode.REFUSED, f"it is {state.name} on {node}: try again when that has ended"
    is_off = set(states.values()) == {State.FROZEN_STOP}
    return ExitCode.DONE if is_off else ExitCode.FAILED, "it runs on no node that is heard"


def _handle_giveback(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `giveback`: switch the service's group to its best node, wherever it runs."""
    name = instance.service
    switch = replace(event, verb=Verb.SWITCH, reason=event.reason or "giveback")
    if _has_just_joined_move(turn, instance):
        _add_waiter(turn, instance, switch)
        return
    peer = remote_switch.running_peer(turn, name)
    owner = turn.config.node if instance.state in UP else "" if peer is None else peer.node
    if not owner:
        exit_code, text = _reply_without_owner(turn, instance)
        turn.reply(event.command_id, exit_code, f"{name}: {text}")
        return
    state = turn.current()
    group = running_group(state, name, owner, with_leaders=False)
    better_nodes = nodes_before(state, group, owner, ignores_checks=event.force)
    node = (
        remote_switch.requested_node(turn, name) or choose_node(state, group, better_nodes, event.force).node
    )
    if node and node != owner:
        _handle_switch(turn, instance, replace(switch, to=node))
        return
    earlier_nodes = takewhile(lambda other: other != owner, turn.config.services[name].nodes)
    reasons = [choose_node(state, group, [other]).why_not for other in earlier_nodes]
    message = "; ".join([f"it stays on {owner}, its best node now", *filter(None, reasons)])
    turn.reply(event.command_id, ExitCode.DONE, f"{name}: {message}")


def _handle_start(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `start`: start if the table allows it; the command is the consent for `takeover = ask`."""
    if instance.state in (State.STARTING, State.START_READY):
        _add_waiter(turn, instance, event)
        return
    if instance.state not in (State.STOPPED, State.UNKNOWN) or instance.action is not None:
        _refuse_for_state(turn, instance, event)
        return
    rule = matching_rule(turn.current(), instance, turn.now)
    if rule.needs_consent:
        instance = next_start.request_takeover(instance)
        rule = matching_rule(turn.current(), instance, turn.now)
    if event.force and rule.is_relation:  # only a relation blocks the start
        turn.journal(instance.service, "operator", FORCED_START.statement, rule.sentence, FORCED_START.id)
        instance = next_start.ignore_relations(instance)
        rule = matching_rule(turn.current(), instance, turn.now)
    if rule.verdict is Verdict.START:
        start(turn, _add_waiter(turn, instance, event), _command_text(event), rule.id)
    elif rule.verdict in (Verdict.CLAIM, Verdict.WAIT):
        _add_waiter(turn, instance, event)  # the rules claim the peer's lease; the reply follows the result
    elif rule.delays_start:
        _add_waiter(turn, instance, event)  # the rules decide when this node has checked its name
    elif rule.verdict is Verdict.OFFER:
        request_start(turn, _add_waiter(turn, instance, event), _command_text(event), rule.id)
    else:
        blocker = obstacle(turn.config.services[instance.service], instance) if rule.when.obstructed else ""
        reason = f"not started: {rule.sentence}{f': {blocker}' if blocker else ''}"
        _reply_error(turn, event, ExitCode.REFUSED, reason)


def _handle_unfreeze(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    new_state = {State.FROZEN_STOP: State.STOPPED, State.FROZEN_START: State.STARTED}.get(instance.state)
    if instance.health.status_unknown:  # STOPPED would let the peer start a service that may run here
        change_state(turn, instance, State.UNKNOWN, _command_text(event), kind="operator")
        reason = "UNKNOWN until the agent can tell what runs here"
        turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: {reason}")
        return
    if new_state is None or (peer_may_hold_disks(turn.current(), instance) and not event.force):
        _refuse_for_state(turn, instance, event)  # a start could preempt the disks of a living node
        return
    target = instance.target
    if target is not None and (
        target.state is TargetState.HELD or (target.state is TargetState.OFF and new_state is State.STOPPED)
    ):
        disks_freeze = None if event.force else instance.freeze
        turn.put(replace(instance, freeze=merge_freezes(freeze_of(target), disks_freeze)))
        turn.persist()
        reason = f"still {instance.state.name}, because its target is {target.text}: hbmgr on {event.service}"
        turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: {reason}")
        return
    if new_state is State.STARTED and not _lease_allows_run(turn, instance, event):
        return
    if not event.force and keep_frozen(turn, instance):
        instance = turn.instances[instance.service]
        if matching_rule(turn.current(), instance, turn.now).verdict is Verdict.LIFT:
            _add_waiter(turn, instance, event)  # the disks' owner is heard, so the freeze is lifted now
            return
        message = f"{event.service}: {instance.state.name} still: {_DISKS_TAKEN_TEXT}"
        turn.reply(event.command_id, ExitCode.DONE, message)
        return
    instance = _add_waiter(turn, disk_loss.forget_preemptions(instance), event)
    change_state(turn, instance, new_state, _command_text(event), kind="operator")


def _lease_allows_run(turn: Turn, instance: Instance, event: CommandGiven) -> bool:
    """Tell whether the lease allows a service to count as started here; if not, refuse the command."""
    state = turn.current()
    if renewal.is_lease_valid(state, turn.now) or not is_shared(state, instance.service):
        return True
    reason = (
        "this node does not hold its lease now, so it would be stopped here at once: see hbmgr status, and "
        "repair the networks, the disk or etcd first, or confirm the silent nodes dead"
    )
    if instance.state is State.FROZEN_START:
        reason += f". To stop it now: {direct_stop(state, instance.service)}"
    _reply_error(turn, event, ExitCode.REFUSED, reason)
    return False


def _handle_force_start(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `force-start`: declare the service STARTED here without running an action."""
    if instance.action is not None:
        _refuse_for_state(turn, instance, event)
        return
    for peer in rivals(turn.current(), instance):
        entry = peer.table.get(instance.service)
        if entry is None or peer.liveness not in _PEER_ALIVE_STATES:
            continue
        if entry.state in _PEER_ACTIVE_STATES and not event.force:
            advice = f"stop it there first, or: hbmgr force-start {instance.service} --force"
            cause = f"{peer.node} is alive and has it {entry.state.name}: {advice}"
            _reply_error(turn, event, ExitCode.REFUSED, cause)
            return
    if not _lease_allows_run(turn, instance, event):
        return
    new_epoch = max(instance.epoch, instance.highest_epoch) + 1
    instance = note_forced_start(instance, instance.resources is not Avail.UP)
    instance = replace(_add_waiter(turn, instance, event), epoch=new_epoch, highest_epoch=new_epoch)
    change_state(turn, instance, State.STARTED, _command_text(event), kind="operator")


def _handle_force_stop(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `force-stop`: declare the service STOPPED, after a probe unless `--force` is given."""
    if instance.action is not None:
        _refuse_for_state(turn, instance, event)
        return
    instance = _add_waiter(turn, instance, event)
    if event.force:
        change_state(turn, instance, State.STOPPED, _command_text(event), kind="operator")
        return
    turn.run(instance, ActionVerb.VERIFY, Purpose.FORCE_STOP, State.STOPPED, VERIFY_LIMIT_S)


_VERB_HANDLERS: Mapping[Verb, Callable[[Turn, Instance, CommandGiven], None]] = {
    Verb.START: _handle_start,
    Verb.STOP: _handle_stop,
    Verb.FREEZE_STOP: _handle_freeze_stop,
    Verb.FREEZE_START: _handle_freeze_start,
    Verb.UNFREEZE: _handle_unfreeze,
    Verb.FORCE_START: _handle_force_start,
    Verb.FORCE_STOP: _handle_force_stop,
    Verb.SWITCH: _handle_switch,
    Verb.GIVEBACK: _handle_giveback,
}


def confirm_dead(turn: Turn, event: PeerConfirmedDead) -> None:
    """Handle `confirm-dead`: mark a silent node as dead, so that its services may be taken over."""
    peer = turn.peers.get(event.node)
    if peer is None:
        known_names = ", ".join(turn.config.peers) or "none"
        message = f"{event.node}: not a peer of this node (have {known_names})"
        reject(turn, event.command_id, ExitCode.NOT_RUNNING, message)
        return
    if any(link.up for link in peer.links.values()):
        message = f"{event.node}: its heartbeats arrive, so it is alive: not confirmed dead"
        reject(turn, event.command_id, ExitCode.REFUSED, message)
        return
    if unreadable_until(turn.state, peer) > turn.now and not event.force:
        message = (
            f"{event.node}: heartbeats arrive in its name, and the key here cannot read them: it is "
            "alive, unless somebody else sends them. Copy /etc/opensvc/hb/key from one node to the "
            "other, then run there: hbmgr reload --force. If you know that it is off, confirm it with "
            "--force"
        )
        reject(turn, event.command_id, ExitCode.REFUSED, message)
        return
    text = f"{event.node} confirmed dead by {event.who or 'operator'}"
    turn.journal("", "operator", text, event.reason, facts=DONE_AT_ONCE)
    peer = waiver.begin(turn, peer, event.command_id)
    declare_dead(turn, poison_pill.record_acquired(turn, peer, announce=False))

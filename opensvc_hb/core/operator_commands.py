"""What an operator may do: the verbs, from which states, and what is refused.

Source: OpenHA's `service -A` (freeze-stop, freeze-start, unfreeze, force-stop, force-start,
start, stop) acts the same from the same states, with two protections for services run by the
agent: force-start is refused while the peer is heard in a state that may run the service, and
force-stop while resources are up here, both unless forced. A verb whose effect already holds
is done.

These verbs speak of this node's instance, and are refused where they go against the service's wish. The
wish itself (`on`, `off`, `hold`, `retry`) is taken in by `target_commands`.
"""

from __future__ import annotations

from typing import Callable, Mapping

from opensvc_hb.core import disk_loss, lease, next_start, pending_stop, pill, remote_switch, target_commands
from opensvc_hb.core import effects as fx
from opensvc_hb.core.agent_freeze import FROZEN_THERE, is_frozen
from opensvc_hb.core.events import CommandGiven, PeerConfirmedDead
from opensvc_hb.core.fencing import pronounce_dead
from opensvc_hb.core.handover import direct_to
from opensvc_hb.core.instance import Freeze, Instance, Purpose, Waiting, obstacle
from opensvc_hb.core.instance_health import note_forced
from opensvc_hb.core.journal_entry import Facts
from opensvc_hb.core.negotiation import holding_rule, make_offer, start
from opensvc_hb.core.node_state import Liveness
from opensvc_hb.core.openha_peer import never_starts
from opensvc_hb.core.owners import rivals
from opensvc_hb.core.records import replace
from opensvc_hb.core.reservations_lost import freeze_over, is_lost, may_be_elsewhere, stays_away
from opensvc_hb.core.silence_times import refused_until
from opensvc_hb.core.situation import Verdict
from opensvc_hb.core.startup import VERIFY_LIMIT_S
from opensvc_hb.core.states import STARTS, UNDER_WAY, UP, WISHES, ActionVerb, Avail, State, Verb
from opensvc_hb.core.summarise import is_shared
from opensvc_hb.core.takeover_candidates import refusal, thaw_first, why_nobody, why_not_there
from opensvc_hb.core.target import TargetState
from opensvc_hb.core.target_sync import freeze_of, is_bound
from opensvc_hb.core.turn import GOALS, Turn, begin_stop, change_state
from opensvc_hb.errors import ExitCode

_LIVES = (Liveness.ALIVE, Liveness.ONE_WAY, Liveness.NOT_UNDERSTOOD)
_MAY_RUN_THERE = UP | UNDER_WAY
# Verbs that have no effect while the agent refuses to act.
_ACTS = frozenset({Verb.START, Verb.STOP, Verb.SWITCH, Verb.FREEZE_STOP})


def command(turn: Turn, event: CommandGiven) -> None:
    """Process an operator's command on one service; the `Reply` follows now or when it has finished."""
    instance = turn.instances.get(event.service)
    if instance is None:
        known = ", ".join(sorted(turn.instances)) or "none"
        _refuse(turn, event, ExitCode.NOT_RUNNING, f"no such service on this node (have {known})")
        return
    who = event.who or "operator"
    facts = Facts(part=event.verb.value, who=who)
    turn.journal(event.service, "operator", f"{event.verb.value} by {who}", event.reason, facts=facts)
    if turn.going:
        _refuse(turn, event, ExitCode.REFUSED, "this daemon is stopping")
        return
    if event.verb in WISHES:
        target_commands.give(turn, instance, event)
        return
    kept = _against_the_wish(instance, event.verb)
    if kept:
        _refuse(turn, event, ExitCode.REFUSED, kept)
        return
    # A verb whose goal state holds already needs no action; all other verbs are handled below.
    if instance.state in GOALS[event.verb]:
        if event.verb in _FREEZES and (is_bound(instance) or is_lost(instance)):
            # the operator's freeze replaces the automatic one, and outlasts it
            turn.put(replace(instance, freeze=freeze_over(_freeze(event), instance.freeze)))
            turn.persist()
        taken = _taken_by_openha(turn, instance) if event.verb is Verb.FREEZE_START else ""
        if event.verb in STARTS and event.waits:
            _wait_for_look(
                turn, turn.instances[event.service], event, f"already {instance.state.name}{taken}"
            )
            return
        turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: already {instance.state.name}{taken}")
        return
    refused = refusal(turn.state, event.service) if event.verb in _ACTS and not event.force else ""
    if refused:
        _refuse(turn, event, ExitCode.REFUSED, refused)
        return
    if is_frozen(turn, event.service):
        svcname = turn.config.services[event.service].svcname
        if event.verb is Verb.UNFREEZE and instance.state is State.FROZEN_STOP:
            turn.put(replace(instance, freeze=freeze_over(FROZEN_THERE, instance.freeze)))
            text = f"{event.service}: FROZEN_STOP as long as it is frozen {thaw_first(svcname)}"
            turn.reply(event.command_id, ExitCode.DONE, text)
            return
    _VERBS[event.verb](turn, turn.drop_question(instance), event)


def _against_the_wish(instance: Instance, verb: Verb) -> str:
    """Return why a verb is refused while the service's target is off or hold; "" if it is not."""
    wish = instance.wish
    if wish is None or wish.word is TargetState.ON or instance.state in GOALS[verb]:
        return ""
    stops = verb in (Verb.STOP, Verb.FREEZE_STOP) and instance.state is State.FROZEN_START
    is_kept = is_bound(instance) and (verb in _MOVES or stops)
    if is_kept or (verb in _MOVES and verb is not Verb.UNFREEZE and wish.word is TargetState.OFF):
        return f"its target is {wish.words}: hbmgr on {instance.service} changes that"
    return ""


_MOVES = frozenset({Verb.START, Verb.UNFREEZE, Verb.FORCE_START, Verb.SWITCH, Verb.FREEZE_START})
_FREEZES = frozenset({Verb.FREEZE_STOP, Verb.FREEZE_START})


def _refuse(turn: Turn, event: CommandGiven, code: ExitCode, why: str) -> None:
    turn.reply(event.command_id, code, f"{event.service}: {why}")


_OTHERS_DISKS = "another node has its disks, and may run it unheard: hbmgr status says what to do"


def _wrong_state(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    advice = {
        State.STARTING: "its start action is running: wait for its end, or use stop --force",
        State.STOPPING: "its stop action is running: wait for its end, or use stop --force",
        State.START_FAILED: "after the repair: retry to start it again, freeze-stop to let the peer start",
        State.STOP_FAILED: "end its resources by hand, or repair their stop, then retry",
        State.FROZEN_STOP: _OTHERS_DISKS if is_lost(instance) else "unfreeze it first",
        State.FROZEN_START: "unfreeze it first",
        State.START_READY: "it is about to start: freeze-stop takes that back",
    }.get(instance.state, "nothing to do from there")
    if instance.switchover.until is not None:
        advice = f"it is being switched to {instance.switchover.to or 'another node'}: wait for that"
    if instance.action is not None and instance.action.purpose is Purpose.FORCE_STOP:
        advice = "another command is checking its resources: wait for that, which may take a minute"
    why = f"cannot {event.verb.value} from {instance.state.name}: {advice}"
    _refuse(turn, event, ExitCode.REFUSED, why)


def _wait(turn: Turn, instance: Instance, event: CommandGiven) -> Instance:
    if not event.waits:
        turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: {event.verb.value} has begun")
        return turn.put(instance)
    waiter = Waiting(event.command_id, event.verb)
    return turn.put(replace(instance, waiting=(*instance.waiting, waiter)))


def _wait_for_look(turn: Turn, instance: Instance, event: CommandGiven, told: str) -> None:
    """Postpone the answer to a command until a probe has shown whether the service really runs."""
    waiter = Waiting(event.command_id, event.verb, told)
    turn.put(replace(next_start.request_retry(instance), waiting=(*instance.waiting, waiter)))


def _freeze(event: CommandGiven) -> Freeze:
    return Freeze(event.who, event.reason, event.wall)


def _words(event: CommandGiven) -> str:
    who = f" by {event.who}" if event.who else ""
    why = f": {event.reason}" if event.reason else ""
    return f"{event.verb.value}{who}{why}"


def _stop(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `stop` and `freeze-stop` of a service that runs here."""
    service = turn.config.services[instance.service]
    frozen = event.verb is Verb.FREEZE_STOP
    then = State.FROZEN_STOP if frozen else State.STOPPED
    freeze = _freeze(event) if frozen else None
    action = instance.action
    if instance.state is State.STARTING and action is not None and (event.force or action.awaits):
        turn.effects.append(fx.CancelAction(instance.service, action.action_id))
        _wait(turn, pending_stop.then_freeze(pending_stop.request(instance, then), freeze), event)
        return
    stops = action is not None and action.verb is ActionVerb.STOP and instance.state is State.STOPPING
    if action is not None and stops and event.force and not frozen:
        turn.effects.append(fx.EndTool(instance.service, service.svcname, action.action_id))
        _wait(turn, instance, event)
        return
    if instance.state not in (State.STARTED, State.UNKNOWN) or instance.action is not None:
        _wrong_state(turn, instance, event)
        return
    instance = _wait(turn, pending_stop.then_freeze(instance, freeze), event)
    begin_stop(turn, instance, Purpose.OPERATOR, then, _words(event), kind="operator")


def _freeze_stop(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    failed = instance.state in (State.START_FAILED, State.STOP_FAILED, State.FORCE_STOP)
    if failed and not event.force and instance.action is None:
        # FROZEN_STOP lets the peer start: the resources must be down, even if an operator insists.
        instance = _wait(turn, pending_stop.then_freeze(instance, _freeze(event)), event)
        turn.run(instance, ActionVerb.VERIFY, Purpose.FORCE_STOP, State.FROZEN_STOP, VERIFY_LIMIT_S)
        return
    if (failed or instance.state in (State.STOPPED, State.START_READY)) and instance.action is None:
        instance = replace(_wait(turn, instance, event), freeze=_freeze(event))
        change_state(turn, instance, State.FROZEN_STOP, _words(event), kind="operator")
        return
    _stop(turn, instance, event)


def _freeze_start(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    if instance.state is State.STARTED and instance.action is None:
        words = _words(event) + _taken_by_openha(turn, instance)
        if not event.waits:
            instance = _wait(turn, instance, event)
        instance = replace(instance, freeze=_freeze(event))
        instance = change_state(turn, instance, State.FROZEN_START, words, kind="operator")
        if event.waits:
            _wait_for_look(turn, instance, event, f"{instance.state.name}: {words}")
        return
    if instance.state in (State.STARTING, State.START_READY):
        _wait(turn, pending_stop.then_freeze(instance, _freeze(event)), event)
        return
    if instance.state in (State.STOPPED, State.UNKNOWN) and instance.action is None:
        _start(turn, pending_stop.then_freeze(instance, _freeze(event)), event)
        return
    _wrong_state(turn, instance, event)


def _taken_by_openha(turn: Turn, instance: Instance) -> str:
    """Return a warning if an OpenHA peer would take the service over despite the freeze; else ""."""
    peers = [turn.peers[peer.node] for peer in rivals(turn.state, instance)]
    nodes = [p.node for p in peers if p.is_legacy and not never_starts(p, instance.service)]
    if not nodes:
        return ""
    return (
        f"; but {' and '.join(nodes)} runs OpenHA and takes it over when this daemon ends, and it is stopped "
        f"here then: freeze it there, too: openha service -A {instance.service} freeze-stop"
    )


def _switch_from_afar(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `switch` of a service that is stopped here; a command typed twice must not move it back."""
    name, peer = instance.service, remote_switch.runner(turn, instance.service)
    if peer is None:
        why = "it is STARTED on no node that is heard: see hbmgr status"
    elif not event.to:
        why = f"it runs on {peer.node}; to bring it here: hbmgr switch {name} --to {turn.config.node}"
    elif event.to == peer.node:
        turn.reply(event.command_id, ExitCode.DONE, f"{name}: already STARTED on {peer.node}")
        return
    else:
        why = remote_switch.why_not(turn, instance, event.to)
        if not why:
            remote_switch.ask(turn, _wait(turn, instance, event), peer, event)
            return
        why = f"it stays on {peer.node}: {why}"
    _refuse(turn, event, ExitCode.REFUSED, why)


def _switch(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `switch`: stop the service here for another node, unless no node could take it over."""
    if instance.state in (State.STOPPED, State.FROZEN_STOP) and instance.switchover.until is None:
        _switch_from_afar(turn, instance, event)
        return
    if instance.state is not State.STARTED or instance.action is not None:
        _wrong_state(turn, instance, event)
        return
    if event.to == turn.config.node:
        turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: already STARTED on {event.to}")
        return
    why = why_not_there(turn.seen(), instance.service, event.to) if event.to else ""
    nobody = "" if event.to else why_nobody(turn.seen(), instance.service)
    if why or nobody:
        why = why or f"since nobody could take it: {nobody}"
        _refuse(turn, event, ExitCode.REFUSED, f"it stays here, {why}")
        return
    instance, words = _wait(turn, direct_to(instance, event.to), event), _words(event)
    begin_stop(turn, instance, Purpose.HAND_OVER, State.STOPPED, words, "", "operator", not event.force)


def _start(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `start`: start if the table allows it; the command is the consent for `takeover = ask`."""
    if instance.state in (State.STARTING, State.START_READY):
        _wait(turn, instance, event)
        return
    if instance.state not in (State.STOPPED, State.UNKNOWN) or instance.action is not None:
        _wrong_state(turn, instance, event)
        return
    rule = holding_rule(turn.seen(), instance, turn.now)
    if rule.id == "U7":
        instance = next_start.request_takeover(instance)
        rule = holding_rule(turn.seen(), instance, turn.now)
    if rule.verdict is Verdict.START:
        start(turn, _wait(turn, instance, event), _words(event), rule.id)
    elif rule.verdict in (Verdict.CLAIM, Verdict.WAIT):
        _wait(turn, instance, event)  # the table makes the claim; the reply follows its result
    elif rule.verdict is Verdict.OFFER:
        make_offer(turn, _wait(turn, instance, event), _words(event), rule.id)
    else:
        hindrance = obstacle(turn.config.services[instance.service], instance) if rule.when.obstructed else ""
        why = f"not started: {rule.sentence} (rule {rule.id}){f': {hindrance}' if hindrance else ''}"
        _refuse(turn, event, ExitCode.REFUSED, why)


def _unfreeze(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    target = {State.FROZEN_STOP: State.STOPPED, State.FROZEN_START: State.STARTED}.get(instance.state)
    if instance.health.status_unknown:  # STOPPED would let the peer start a service that may run here
        change_state(turn, instance, State.UNKNOWN, _words(event), kind="operator")
        why = "UNKNOWN until the agent can tell what runs here"
        turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: {why}")
        return
    if target is None or (may_be_elsewhere(turn.seen(), instance) and not event.force):
        _wrong_state(turn, instance, event)  # a start could preempt the disks of a living node
        return
    wish = instance.wish
    if wish is not None and (
        wish.word is TargetState.HELD or (wish.word is TargetState.OFF and target is State.STOPPED)
    ):
        away = None if event.force else instance.freeze
        turn.put(replace(instance, freeze=freeze_over(freeze_of(wish), away)))
        turn.persist()
        why = f"still {instance.state.name}, because its target is {wish.words}: hbmgr on {event.service}"
        turn.reply(event.command_id, ExitCode.DONE, f"{event.service}: {why}")
        return
    if target is State.STARTED and not _may_run(turn, instance, event):
        return
    if not event.force and stays_away(turn, instance):
        instance = turn.instances[instance.service]
        if holding_rule(turn.seen(), instance, turn.now).verdict is Verdict.LIFT:
            _wait(turn, instance, event)  # the disks' holder is heard: this turn lifts the freeze
            return
        text = f"{event.service}: {instance.state.name} still: {_OTHERS_DISKS}"
        turn.reply(event.command_id, ExitCode.DONE, text)
        return
    instance = _wait(turn, disk_loss.forget_preemptions(instance), event)
    change_state(turn, instance, target, _words(event), kind="operator")


def _may_run(turn: Turn, instance: Instance, event: CommandGiven) -> bool:
    """Tell whether the lease allows a service to count as started here; if not, refuse the command."""
    state = turn.seen()
    if lease.holds(state, turn.now) or not is_shared(state, instance.service):
        return True
    why = (
        "this node does not hold its lease now, so it would be stopped here at once: see hbmgr status, and "
        "repair the networks, the disk or etcd first, or confirm the silent nodes dead"
    )
    _refuse(turn, event, ExitCode.REFUSED, why)
    return False


def _force_start(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `force-start`: declare the service STARTED here without running an action."""
    if instance.action is not None:
        _wrong_state(turn, instance, event)
        return
    for peer in rivals(turn.seen(), instance):
        entry = peer.table.get(instance.service)
        if entry is None or peer.liveness not in _LIVES:
            continue
        if entry.state in _MAY_RUN_THERE and not event.force:
            why = f"{peer.node} is alive and has it {entry.state.name}: stop it there first, or use --force"
            _refuse(turn, event, ExitCode.REFUSED, why)
            return
    if not _may_run(turn, instance, event):
        return
    epoch = max(instance.epoch, instance.highest_epoch) + 1
    instance = note_forced(instance, instance.resources is not Avail.UP)
    instance = replace(_wait(turn, instance, event), epoch=epoch, highest_epoch=epoch)
    change_state(turn, instance, State.STARTED, _words(event), kind="operator")


def _force_stop(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Handle `force-stop`: declare the service STOPPED, after a probe unless `--force` is given."""
    if instance.action is not None:
        _wrong_state(turn, instance, event)
        return
    instance = _wait(turn, instance, event)
    if event.force:
        change_state(turn, instance, State.STOPPED, _words(event), kind="operator")
        return
    turn.run(instance, ActionVerb.VERIFY, Purpose.FORCE_STOP, State.STOPPED, VERIFY_LIMIT_S)


_VERBS: Mapping[Verb, Callable[[Turn, Instance, CommandGiven], None]] = {
    Verb.START: _start,
    Verb.STOP: _stop,
    Verb.FREEZE_STOP: _freeze_stop,
    Verb.FREEZE_START: _freeze_start,
    Verb.UNFREEZE: _unfreeze,
    Verb.FORCE_START: _force_start,
    Verb.FORCE_STOP: _force_stop,
    Verb.SWITCH: _switch,
}


def confirm_dead(turn: Turn, event: PeerConfirmedDead) -> None:
    """Handle `confirm-dead`: mark a silent node as dead, so that its services may be taken over."""
    peer = turn.peers.get(event.node)
    if peer is None:
        known = ", ".join(turn.config.peers) or "none"
        text = f"{event.node}: not a peer of this node (have {known})"
        turn.reply(event.command_id, ExitCode.NOT_RUNNING, text)
        return
    if any(link.up for link in peer.links.values()):
        text = f"{event.node}: its heartbeats arrive, so it is alive: not confirmed dead"
        turn.reply(event.command_id, ExitCode.REFUSED, text)
        return
    if refused_until(turn.state, peer) > turn.now and not event.force:
        text = (
            f"{event.node}: heartbeats arrive in its name, and the key here cannot read them: it is "
            "alive, unless somebody else sends them. Copy /etc/opensvc/hb/key from one node to the "
            "other, then there: hbmgr reload --force. If you know that it is off, confirm it with "
            "--force"
        )
        turn.reply(event.command_id, ExitCode.REFUSED, text)
        return
    turn.journal("", "operator", f"{event.node} confirmed dead by {event.who or 'operator'}", event.reason)
    pronounce_dead(turn, pill.record_acquired(turn, peer, is_told=False))
    turn.reply(
        event.command_id, ExitCode.DONE, f"{event.node}: confirmed dead; its services may be taken over"
    )

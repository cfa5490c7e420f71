"""An operator gives a service a target: `on`, `off`, `hold`, `retry`, on any node.

`services/target_sync` spreads it, and the table obeys. The operator gets an answer when every node that is
heard has obeyed, or when it is known why one does not. A silent node learns of it later. If the service may
run there although it is to be off, the answer is no success: somebody may be about to touch its data.
"""

from collections.abc import Iterable, Mapping

from opensvc_hb.core.lease.renewal import is_lease_valid, uses_lease
from opensvc_hb.core.lease.self_fencing import KILLED_STOP_TEXT
from opensvc_hb.core.model.config import Config, Service, TakeoverPolicy
from opensvc_hb.core.model.events import CommandGiven
from opensvc_hb.core.model.instance import Instance, Waiter, obstacle
from opensvc_hb.core.model.messages import PROBING
from opensvc_hb.core.model.node_state import Liveness, Peer
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import (
    FAILED,
    FROZEN,
    FROZEN_BY_AGENT,
    RUNNING,
    TARGET_VERBS,
    TRANSITIONAL,
    UP,
    State,
    Verb,
)
from opensvc_hb.core.model.target import TargetState, next_target
from opensvc_hb.core.queries.owners import rivals
from opensvc_hb.core.queries.relations import nodes_in
from opensvc_hb.core.queries.remedy import command_for_peer, direct_stop, unfreeze_words
from opensvc_hb.core.queries.summarise import failed_resources_text, resources_up
from opensvc_hb.core.queries.takeover_candidates import could_take, may_report, refusal, thaw_hint
from opensvc_hb.core.rules.situation import Rule, Verdict
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.core.services.target_sync import apply_target, frozen_by_target
from opensvc_hb.core.storage.reservations import lost_disks
from opensvc_hb.core.turn import Turn
from opensvc_hb.core.writers import next_start
from opensvc_hb.errors import ExitCode

TARGET_BY_VERB: Mapping[Verb, TargetState] = {
    Verb.ON: TargetState.ON,
    Verb.RETRY: TargetState.ON,
    Verb.OFF: TargetState.OFF,
    Verb.HOLD: TargetState.HELD,
}

# The reply waits at most this many times the start and stop limits, because nodes may retry for ever.
START_ATTEMPTS_AWAITED = 2
# A peer announces UNKNOWN while it stores a new state (`repeat_beat`). A refusal waits this long for it.
PEER_STORE_WAIT_S = 5.0

_Reply = tuple[ExitCode, str]


def set_target(turn: Turn, instance: Instance, event: CommandGiven) -> None:
    """Set the target that an operator orders; the `Reply` follows now or when the result is known."""
    name = instance.service
    target_order = instance.target
    node_states = {instance.state, *(peer.state_of(name) for peer in turn.peers.values())}
    has_failed = bool(node_states & FAILED)
    is_up = bool(node_states & UP)
    if event.verb is Verb.RETRY:
        if has_failed and target_order is not None and target_order.state is TargetState.OFF:
            # While the target is off, a retry only repeats the failed stop.
            event = replace(event, verb=Verb.OFF, reason=event.reason or target_order.reason)
        elif target_order is not None and target_order.state is not TargetState.ON:
            reply_text = f"{name}: its target is {target_order.text}: hbmgr on {name} changes that"
            turn.reply(event.command_id, ExitCode.REFUSED, reply_text)
            return
        elif not has_failed and not is_up and not node_states & TRANSITIONAL:
            turn.reply(event.command_id, ExitCode.DONE, f"{name}: nothing of it has failed")
            return
    target = TARGET_BY_VERB[event.verb]
    is_first_start = target is TargetState.ON and is_new(instance, turn.peers.values())
    if is_first_start and (risk := _takeover_risk(turn.config, turn.config.services[name])):
        outcome = "it keeps running, without failover" if is_up else "not started"
        turn.reply(event.command_id, ExitCode.REFUSED, f"{name}: {outcome}: {risk}")
        return
    must_reissue = (has_failed and target is not TargetState.HELD) or (is_up and target is TargetState.ON)
    if target_order is None or target_order.state is not target or must_reissue:
        new_order = next_target(target_order, target, turn.config.node, event.who, event.reason, event.wall)
        instance = apply_target(turn, instance, new_order)
    if not event.waits:
        assert instance.target is not None, "it has been given by now"
        turn.reply(event.command_id, ExitCode.DONE, f"{name}: target {instance.target.text}")
        return
    service = turn.config.services[name]
    is_whole = any(not _failures_text(turn, instance, node) for node in nodes_in(turn.current(), name, UP))
    wait_limit_s = START_ATTEMPTS_AWAITED * (service.start_limit_s + service.planned_stop_limit_s)
    waiter = Waiter(
        event.command_id,
        event.verb,
        deadline=turn.now + wait_limit_s,
        patient_until=turn.now + PEER_STORE_WAIT_S,
        gives_consent=event.gives_consent,
        has_nothing_to_repeat=is_whole and State.STOP_FAILED not in node_states,
    )
    instance = (
        next_start.clear_start_waits(instance) if service.relations or service.required_checks else instance
    )
    turn.put(replace(instance, pending=(*instance.pending, waiter)))


def is_new(instance: Instance, peers: Iterable[Peer]) -> bool:
    """Tell whether the cluster has never run a service."""
    states = {instance.state, *(peer.state_of(instance.service) for peer in peers)}
    # A new service is frozen while started if any resource is up already, such as a stock unit.
    is_in_service = bool(states & UP) and (instance.target is not None or State.STARTED in states)
    return not instance.highest_epoch and not is_in_service


def _takeover_risk(config: Config, service: Service) -> str:
    """Return why a takeover could not be both automatic and safe, with the remedy; "" if it can."""
    if service.mistake:
        return service.mistake
    peers = set(service.nodes) - {config.node}
    protect = f"hbmgr protect {service.svcname}"
    if config.lacks_proof(service, peers):
        return (
            "if the network fails, nothing keeps two nodes from mounting its shared disk: add a heartbeat "
            "disk (hbmgr setup --disk) or fence devices (docs/2-setup/fencing.md), or reserve the disk "
            f"({protect})"
        )
    is_fenced = config.fenced >= peers and not config.has_lease_level
    is_guarded = is_fenced or config.policies.takeover is TakeoverPolicy.ASK
    if service.awaits_trial and service.needs_write_guard and not is_guarded:
        return (
            "its shared disk is not reserved, so a paused node can destroy the data: choose a protection "
            f"with {protect}, or accept the risk with scsireserv = false in its file"
        )
    return ""


def is_target_off(turn: Turn, name: str) -> bool:
    """Tell whether a service of this node has the target off."""
    target = turn.instances[name].target if name in turn.instances else None
    return target is not None and target.state is TargetState.OFF


def reply_to_waiters(turn: Turn, name: str) -> None:
    """Answer the operators who wait for a target's result, or for a switch that `off` has overruled."""
    instance = turn.instances[name]
    is_off = is_target_off(turn, name)
    target_waiters = [
        waiter
        for waiter in instance.pending
        if waiter.verb in TARGET_VERBS or (is_off and waiter.verb is Verb.SWITCH)
    ]
    if not target_waiters:
        return
    assert instance.target is not None, "the one who waits has given one"
    replies: dict[Waiter, _Reply] = {}
    for waiter in target_waiters:
        if TARGET_BY_VERB.get(waiter.verb) is not instance.target.state:
            replies[waiter] = ExitCode.FAILED, f"its target is {instance.target.text} now"
            continue
        reply = _target_reply(turn, instance, instance.target.state)
        if reply is not None and _is_early_refusal(turn, name, waiter, reply):
            continue
        if reply is not None and waiter.verb is Verb.RETRY:
            reply = _with_repeated_stops(turn, instance, waiter, reply)
        if reply is None and turn.now > waiter.deadline:
            hint = f"hbmgr events {name} shows why it fails"
            reply = ExitCode.TIMED_OUT, f"target {instance.target.state.value}, and still retried: {hint}"
        if reply is not None and waiter.was_stop_killed and waiter.verb is Verb.OFF:
            reply = ExitCode.FAILED, f"{reply[1]}; its stop {KILLED_STOP_TEXT}"
        if reply is not None:
            replies[waiter] = reply
    for waiter, (exit_code, reply_text) in replies.items():
        is_cancelled = TARGET_BY_VERB.get(waiter.verb) is not instance.target.state
        turn.reply(waiter.command_id, exit_code, f"{name}: {reply_text}", is_cancelled)
    if replies:
        instance = turn.instances[name]
        open_waiters = tuple(waiter for waiter in instance.pending if waiter not in replies)
        turn.put(replace(instance, pending=open_waiters))


def _with_repeated_stops(turn: Turn, instance: Instance, waiter: Waiter, reply: _Reply) -> _Reply | None:
    """A retry is done only when its stop has succeeded on each node, even if the service runs on another."""
    exit_code, reply_text = reply
    if exit_code is not ExitCode.DONE:
        return reply
    name = instance.service
    peers = rivals(turn.current(), instance)
    states = {instance.state, *(peer.state_of(name) for peer in peers if peer.liveness is Liveness.ALIVE)}
    is_unsettled = states & {State.UNKNOWN, State.START_FAILED} and turn.now < waiter.patient_until
    if State.STOPPING in states or is_unsettled:
        return None
    if State.STOP_FAILED in states:
        return ExitCode.FAILED, reply_text
    for peer in peers:
        if peer.liveness is not Liveness.ALIVE and peer.state_of(name) in FAILED and not peer.confirmed_dead:
            return ExitCode.UNKNOWN, f"{reply_text}; {peer.node}, where it has failed, does not answer"
    untried = [turn.config.node] if instance.next_start.last_error is not None else []
    untried += [peer.node for peer in peers if name in peer.table and peer.table[name].start_failed]
    for node in untried:
        trial_obstacle = _why_no_trial(turn, name, node)
        if trial_obstacle and waiter.has_nothing_to_repeat:
            return (
                ExitCode.REFUSED,
                f"nothing was tried: only a start on {node} proves the repair, {trial_obstacle}",
            )
        if node in nodes_in(turn.current(), name, FAILED):
            continue  # it was tried, and the reply has its new failure
        advice = f", {trial_obstacle}" if trial_obstacle else f": hbmgr switch {name} --to {node}"
        reply_text += f"; no start was tried on {node}, and only a start ends its alarm{advice}"
    return exit_code, reply_text


def _why_no_trial(turn: Turn, name: str, node: str) -> str | None:
    """Return what a person must do before a switch can try a start on a node."""
    peer = turn.peers.get(node)
    if turn.state.in_standby(node):
        return f"but {node} is in maintenance mode; first run: hbmgr online {node}"
    if peer is not None and peer.liveness is not Liveness.ALIVE:
        return f"but {node} is not heard; see: hbmgr status"
    if node in nodes_in(turn.current(), name, frozenset({State.FROZEN_STOP})):
        return f"but it is frozen on {node}; first run on {node}: hbmgr unfreeze {name}"
    return None


def _is_early_refusal(turn: Turn, name: str, waiter: Waiter, reply: _Reply) -> bool:
    """Tell whether a reply refuses although a peer may only be storing its new state."""
    exit_code, _text = reply
    if exit_code is not ExitCode.REFUSED or turn.now >= waiter.patient_until:
        return False
    return any(peer.state_of(name) is State.UNKNOWN for peer in turn.peers.values())


def _target_reply(turn: Turn, instance: Instance, target: TargetState) -> _Reply | None:
    """Return the answer for a target once all nodes have reacted; None until then."""
    node_states: dict[str, State] = {turn.config.node: instance.state}
    silent_peers: list[Peer] = []
    for peer in rivals(turn.current(), instance):
        if peer.liveness is Liveness.UNPROVEN or is_peer_probing(turn, peer, instance.service):
            return None  # wait: the peer will soon be heard, or time out
        peer_entry = peer.table.get(instance.service)
        if peer.liveness is not Liveness.ALIVE or peer_entry is None:
            silent_peers.append(peer)  # a peer that does not have the service counts as silent too
            continue
        if peer.follows_targets and (peer_entry.target is None or _has_older_target(instance, peer)):
            return None
        if peer_entry.problem == PROBING:
            return None
        node_states[peer.node] = peer_entry.state
    if target is TargetState.ON:
        return _reply_for_on(turn, instance, node_states)
    if instance.next_start.retry_requested or any(state in TRANSITIONAL for state in node_states.values()):
        return None
    return _off_or_hold_reply(turn, instance, node_states, silent_peers, target)


def is_peer_probing(turn: Turn, peer: Peer, service: str) -> bool:
    """Tell whether a live peer omits a service from its table only because it is still probing it."""
    is_peer_heard = peer.liveness is Liveness.ALIVE
    return is_peer_heard and service not in peer.table and may_report(turn.config, peer, turn.now)


def _has_older_target(instance: Instance, peer: Peer) -> bool:
    """Tell whether a peer still reports an older target than ours."""
    target_order = instance.target
    peer_order = peer.table[instance.service].target
    return target_order is not None and peer_order is not None and peer_order.sort_key < target_order.sort_key


def _off_or_hold_reply(
    turn: Turn, instance: Instance, states: Mapping[str, State], silent_peers: list[Peer], goal: TargetState
) -> _Reply:
    """Return the answer to `off` and `hold`: the service's state, and which nodes do not know the target."""
    name = instance.service
    legacy_nodes = [peer.node for peer in turn.peers.values() if not peer.follows_targets]
    wanted = frozenset({State.FROZEN_STOP, State.FORCE_STOP}) if goal is TargetState.OFF else FROZEN | FAILED
    maybe_up = [
        peer.node
        for peer in silent_peers
        if goal is TargetState.OFF and (_may_run_on(peer, instance) or _may_take_over(turn, peer, instance))
    ]
    reply_notes = []
    for peer in silent_peers:
        consequence = "may run it until it does" if peer.node in maybe_up else "follows as soon as it does"
        reply_notes.append(f"{peer.node} does not answer for it now, and {consequence}")
    errors = []
    for node, state in states.items():
        if node in legacy_nodes and state not in UP:
            reply_notes.append(
                f"{node} has a release that lacks this command, and starts it when this node is dead"
            )
        elif node in legacy_nodes and state not in wanted:
            verb = "freeze-stop" if goal is TargetState.OFF else "freeze-start"
            errors.append(f"{node} runs it with a release that lacks this command: {verb} it there")
        elif node == turn.config.node and goal is TargetState.OFF and _stop_awaits_lease(turn, instance):
            errors.append(
                f"it runs on {node} until that node has its lease again, without which the stop would be "
                f"killed: repair the links, or stop it with {direct_stop(turn.state, name)}"
            )
        elif state is State.FROZEN_START and goal is TargetState.OFF:
            words = (
                unfreeze_words(turn.state, name) if node == turn.config.node else ("hbmgr", "unfreeze", name)
            )
            errors.append(f"an operator froze it started on {node}: {' '.join(words)} there lets it stop")
        elif node == turn.config.node and refusal(turn.state, name):
            errors.append(f"{state.name} on {node}: {refusal(turn.state, name)}")
        elif state not in wanted:
            errors.append(f"{state.name} on {node}: hbmgr status there shows why")
    if errors:
        return ExitCode.FAILED, f"target {goal.value}, but {'; '.join(errors + reply_notes)}"
    states_text = ", ".join(f"{state.name} on {node}" for node, state in states.items())
    exit_code = ExitCode.UNKNOWN if maybe_up else ExitCode.DONE
    return exit_code, "; ".join([f"{goal.value}: {states_text}", *reply_notes])


def _stop_awaits_lease(turn: Turn, instance: Instance) -> bool:
    """Tell whether only the missing lease keeps a held service from stopping here."""
    return matching_rule(turn.current(), instance, turn.now).when.leased is False


def _may_run_on(peer: Peer, instance: Instance) -> bool:
    """Tell whether a service may run on a silent peer: it ran there last, or was about to start."""
    peer_entry = peer.table.get(instance.service)
    if peer.confirmed_dead:
        return False
    if peer_entry is None:
        return instance.epoch < instance.highest_epoch
    is_running = peer_entry.state in RUNNING and peer_entry.epoch >= instance.epoch
    return is_running or peer_entry.state is State.START_READY


def _may_take_over(turn: Turn, peer: Peer, instance: Instance) -> bool:
    """Tell whether this node is isolated, and a silent peer may start a service that it believes to be on."""
    entry = peer.table.get(instance.service)
    if entry is None or entry.state is not State.STOPPED or peer.is_gone:
        return False
    return uses_lease(turn.state) and not is_lease_valid(turn.state, turn.now)


def _reply_for_on(turn: Turn, instance: Instance, states: Mapping[str, State]) -> _Reply | None:
    """Return the answer to `on`: where the service runs, or why it does not; None while undecided."""
    name = instance.service
    up_on = [node for node, state in states.items() if state in UP]
    failed_text = ", ".join(f"{state.name} on {node}" for node, state in states.items() if state in FAILED)
    repair_hint = f"{failed_text}: see hbmgr status there; after the repair{_retry_advice(turn, name)}"
    if instance.next_start.retry_requested and instance.state in UP:
        return None  # the probe is still running
    if up_on:
        notes = [repair_hint] if failed_text and not instance.next_start.retry_requested else []
        failures = _failures_text(turn, instance, up_on[0])
        lines = [f"on: {states[up_on[0]].name} on {up_on[0]}{failures}", *notes, *_frozen_notes(turn, name)]
        return ExitCode.FAILED if failures else ExitCode.DONE, "; ".join(lines)
    if instance.next_start.retry_requested or any(state in TRANSITIONAL for state in states.values()):
        return None
    rule = matching_rule(turn.current(), instance, turn.now)
    if failed_text:
        is_start_tried = rule.verdict is Verdict.OFFER or _is_tried_elsewhere(turn, instance)
        return None if is_start_tried else (ExitCode.FAILED, repair_hint)
    has_consent = any(waiter.gives_consent for waiter in instance.pending if waiter.verb in TARGET_VERBS)
    if rule.needs_consent and has_consent and not instance.next_start.takeover_requested:
        turn.put(next_start.request_takeover(instance))
        return None
    return _reply_if_blocked(turn, instance, states, rule)


def _reply_if_blocked(
    turn: Turn, instance: Instance, states: Mapping[str, State], rule: Rule
) -> _Reply | None:
    """Return the refusal of `on` if a freeze or a rule keeps the service down; None if it may still start."""
    name = instance.service
    if instance.state is State.FROZEN_STOP and not frozen_by_target(instance) and not lost_disks(instance):
        if State.STOPPED in states.values():
            return None  # another node starts the service
        if instance.freeze is not None and instance.freeze.who == FROZEN_BY_AGENT:
            return ExitCode.REFUSED, f"target on, but frozen {thaw_hint(turn.config.services[name].svcname)}"
        remedy = " ".join(unfreeze_words(turn.state, name))
        return ExitCode.REFUSED, f"target on, but frozen here{_freeze_text(instance)}: {remedy}"
    is_transient = rule.delays_on or (rule.is_relation and not rule.alarm)
    if rule.verdict is not Verdict.HOLD or is_transient:
        return None
    start_blocker = obstacle(turn.config.services[name], instance) if rule.when.obstructed else ""
    reason = rule.sentence
    if start_blocker:
        reason += f": {start_blocker}"
    return ExitCode.REFUSED, f"target on, but not started yet: {reason}"


def _failures_text(turn: Turn, instance: Instance, node: str) -> str:
    """Return which resources are down on the node that runs the service, with the remedy; "" for none."""
    name = instance.service
    svcname = turn.config.services[instance.service].svcname
    failures_text = failed_resources_text(instance)
    state = instance.state
    if node != turn.config.node:
        peer_entry = turn.peers[node].table[name]
        failures_text = peer_entry.failed_resources
        state = peer_entry.state
    is_frozen = state is State.FROZEN_START
    command = f"svcmgr -s {svcname} --cluster start" if is_frozen else f"hbmgr switch {name}"
    return f", but {failures_text}: repair it, or run there: {command}" if failures_text else ""


def _retry_advice(turn: Turn, name: str) -> str:
    """Return the command that retries a failed start; OpenHA needs its own command, typed there."""
    for peer in turn.peers.values():
        if not peer.follows_targets and peer.state_of(name) in FAILED:
            return f", there: {command_for_peer(peer, name)}"
    return f": hbmgr retry {name}"


def _is_tried_elsewhere(turn: Turn, instance: Instance) -> bool:
    """Tell whether another node will take over a service whose start failed here (row W2)."""
    if instance.state is not State.START_FAILED or resources_up(instance):
        return False
    peer_names = (peer.node for peer in turn.peers.values() if peer.follows_targets)
    return any(could_take(turn.current(), instance.service, node, even_unfit=True) for node in peer_names)


def _frozen_notes(turn: Turn, name: str) -> list[str]:
    """Return a note for each peer that ignores targets and keeps the service frozen."""
    legacy_peers = [peer for peer in turn.peers.values() if not peer.follows_targets and name in peer.table]
    return [
        f"{peer.node} has it frozen, and a release that lacks this command: unfreeze it there"
        for peer in legacy_peers
        if peer.liveness is Liveness.ALIVE and peer.table[name].state in FROZEN
    ]


def _freeze_text(instance: Instance) -> str:
    """Return who froze an instance, and why."""
    freeze = instance.freeze
    if freeze is None:
        return ""
    return (f" by {freeze.who}" if freeze.who else "") + (f" ({freeze.reason})" if freeze.reason else "")

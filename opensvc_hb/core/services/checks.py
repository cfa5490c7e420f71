"""Judges this node's fitness for a service by its `[check#N]`, and moves its group from an unfit node.

A result may be a whole interval old. So before a move a node announces a numbered request, each node checks
again, and announces the number that its result answers.
"""

from collections.abc import Iterable, Sequence

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import MonitorAction
from opensvc_hb.core.model.edge import id_of_check
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.instance import Instance, Move, check_without_result
from opensvc_hb.core.model.messages import Entry
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import State, Status
from opensvc_hb.core.queries.groups import running_group
from opensvc_hb.core.queries.ranking import choose_node
from opensvc_hb.core.queries.takeover_candidates import is_check_overdue
from opensvc_hb.core.turn import Turn
from opensvc_hb.core.writers.instance_health import note_checks, with_check_round

# How long a check must have failed before it is called for the last time; a short restart is over by then.
FAILING_FOR_S = 4.0


def on_check_results(turn: Turn, event: ResourcesReported) -> None:
    """Record the results of a service's checks, and announce whether this node is fit."""
    instance = turn.instances.get(event.service)
    if instance is None or event.checks is None:
        return
    health = instance.health
    required = turn.config.services[event.service].required_checks
    failed = [check for check in event.checks if check.status is Status.DOWN and check.rid in required]
    text = health.failed_check
    since = None if failed else health.passing_since or turn.now
    if failed and id_of_check(text) != failed[0].rid:  # keep the first text, to spare heartbeats
        text = f"{failed[0].rid} fails ({failed[0].detail})"
    # Clear the failure only if the check passes again in the next interval; half of one allows for jitter.
    interval_s = turn.config.policies.monitor_interval_s if event.checks else 0.0
    text = "" if since is not None and turn.now - since >= interval_s / 2 else text
    changed = note_checks(instance, event.checks, text, since)
    answered = health.check_round.running if required else 0
    changed = with_check_round(changed, replace(health.check_round, answered=answered))
    service = turn.config.services[event.service]
    has_new_doubt = check_without_result(service, changed) != check_without_result(service, instance)
    if text != health.failed_check:
        turn.journal(event.service, "alarm" if text else "resources", text or "no check fails here any more")
        turn.announce(changed)
    elif has_new_doubt or answered != health.check_round.answered:
        turn.announce(changed)
    elif changed.health != health:
        turn.put(changed)


def has_checks(state: NodeState, name: str) -> bool:
    """Tell whether a service has a required check on any node; a check may be disabled on some."""
    return bool(state.config.services[name].required_checks) or any(map(_answers, _entries(state, name)))


def refresh_results(turn: Turn, names: Sequence[str], since: float) -> bool:
    """Have all nodes run these services' checks after `since`; tell whether the wait for that is over."""
    request_results(turn, names, since)
    return not awaits_results(turn.current(), names)


def request_results(turn: Turn, names: Iterable[str], since: float) -> None:
    """Have all nodes run these services' checks after `since`, unless that was requested already."""
    for name in _with_checks(turn.current(), names):
        oldest_at = max(since, turn.now - 2 * turn.config.check_limit_s(name))
        if turn.instances[name].health.check_round.requested_at < oldest_at:
            _request_checks(turn, turn.instances[name])


def awaits_results(state: NodeState, names: Iterable[str]) -> bool:
    """Tell whether a node has still to answer `request_results`."""
    return any(_awaits_answer(state, name) for name in _with_checks(state, names))


def _with_checks(state: NodeState, names: Iterable[str]) -> list[str]:
    return [name for name in names if name in state.instances and has_checks(state, name)]


def answer_requests(turn: Turn, name: str) -> None:
    """Run a service's checks if any node has made a new request."""
    service = turn.config.services[name]
    if not service.required_checks:
        return
    instance = turn.instances[name]
    check_round = instance.health.check_round
    highest = max([check_round.requested, *(entry.check_request for entry in _entries(turn.current(), name))])
    if highest > check_round.running:
        turn.put_quiet(with_check_round(instance, replace(check_round, running=highest)))
        turn.effects.append(fx.ProbeService(name, service.svcname, discards_running=True))


def _request_checks(turn: Turn, instance: Instance) -> None:
    check_round = instance.health.check_round
    numbers = [check_round.requested, check_round.running]
    for entry in _entries(turn.current(), instance.service):
        numbers += [entry.check_request, entry.check_answer]
    check_round = replace(check_round, requested=max(numbers) + 1, requested_at=turn.now)
    turn.announce(with_check_round(instance, check_round))


def _awaits_answer(state: NodeState, name: str) -> bool:
    """Tell whether a node whose result may change the choice has still to answer our request."""
    if is_check_overdue(state, name):
        return False
    instance = state.instances[name]
    check_round = instance.health.check_round
    matters_here = instance.state is State.STOPPED or (
        instance.move is not None and instance.health.failed_check
    )
    is_unanswered = check_round.answered < check_round.requested
    if matters_here and is_unanswered and state.config.services[name].required_checks:
        return True
    for entry in _entries(state, name):
        could_pass = entry.state is State.STOPPED and not entry.problem and _answers(entry)
        if could_pass and entry.check_answer < check_round.requested:
            return True
    return False


def _entries(state: NodeState, name: str) -> list[Entry]:
    peers = (peer for peer in state.peers.values() if peer.liveness is Liveness.ALIVE)
    return [peer.table[name] for peer in peers if name in peer.table]


def _answers(entry: Entry) -> bool:
    """Tell whether a peer has checks."""
    return bool(entry.check_answer or entry.unproven_check)


def plan(state: NodeState, instance: Instance) -> Move | None:
    """Return the move of a service's group from an unfit node to a fit one, or why the group stays."""
    text = instance.health.failed_check
    if not text or instance.health.passing_since is not None:
        return None
    config = state.config
    service = config.services[instance.service]
    if service.monitoring.action is MonitorAction.NONE:
        return Move("A2", f"{text}: it stays, because monitor_action is none", is_alarm=True)
    group = running_group(state, service.name, config.node)
    choice = choose_node(state, group, is_recovery=True, unfit_member=service.name)
    if not choice.node:
        reason = f"it stays on {config.node}, because no node is better: {choice.why_not}"
        return Move("A3", f"{text}: {reason}", is_alarm=True, lacked_better_node=True)
    delay_s = FAILING_FOR_S
    if instance.move is not None and instance.move.lacked_better_node:
        delay_s += config.policies.monitor_interval_s
        return Move("A5", text, choice.node, delay_s, is_counted=False, lacked_better_node=True, group=group)
    return Move("A4", text, choice.node, delay_s, is_counted=False, group=group)

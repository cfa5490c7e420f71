"""A monitored resource has died while its node lives: restart it, move the service, or wait?

The agent's background evaluation reports what is up (`ResourcesReported`), and the rows of `monitor_rules`
decide. Only a service that is STARTED by an ordinary row is watched: an expired lease, a double start or a
stopping daemon come first, and a frozen service is left alone.

A restart is an action like any other; the end of the service or an operator's command cancels it. A move
works like an operator's freeze-stop or switch: the other node starts the service by its own rules.

Each node stores the moves that its own monitor began, and announces their number. `max_moves` limits the sum.
"""

from __future__ import annotations

from typing import Callable, List, Mapping, Optional, Tuple

from opensvc_hb.core import effects as fx
from opensvc_hb.core import handover, lease, pending_stop
from opensvc_hb.core.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.core.events import ActionFinished, ActionResult, ResourcesReported
from opensvc_hb.core.instance import Freeze, Instance, Purpose, RunningAction
from opensvc_hb.core.journal_entry import Facts
from opensvc_hb.core.monitor_rules import (
    MonitorRule,
    MonitorSituation,
    MonitorVerdict,
    Tries,
    decide_monitored,
)
from opensvc_hb.core.negotiation import holding_rule
from opensvc_hb.core.node_state import Liveness, NodeState, Peer, Phase
from opensvc_hb.core.records import replace
from opensvc_hb.core.states import ActionVerb, ProbeStatus, State
from opensvc_hb.core.summarise import is_shared
from opensvc_hb.core.takeover_candidates import TakeoverReadiness, candidates
from opensvc_hb.core.turn import Turn, begin_stop, decision_inputs
from opensvc_hb.core.watching import (
    UNREACHED,
    WatchedResource,
    answered,
    at_rest,
    moved_by_monitor,
    not_restarted,
    within,
    within_upgrade_limit,
)

# `Freeze.who` of a service that stopped because of a resource; an operator unfreezes it after the repair.
MONITOR = "resource monitor"

# The rows of the decision table under which resources are watched.
RUNS_HERE = frozenset({"O1", "O9", "O10"})

RESTART_PAUSE_S = 1.0  # between two restarts of a resource, as with the agents

PREPARE_LIMIT_S = 60.0  # seconds that `pre_monitor_action` may take


def is_watched(state: NodeState, instance: Instance) -> bool:
    service = state.config.services.get(instance.service)
    runs_here = instance.state is State.STARTED and not instance.health.force_started
    return service is not None and bool(service.monitoring.resources) and runs_here


# -- probe results ------------------------------------------------------------------------------


def reported(turn: Turn, instance: Instance, event: ResourcesReported) -> None:
    if not is_watched(turn.seen(), instance):
        return
    reports = {report.rid: report for report in event.resources}
    watching = instance.watching
    for monitored in turn.config.services[instance.service].monitoring.resources:
        report = reports.get(monitored.rid)
        answer = ProbeStatus.UNKNOWN if report is None else report.answer
        detail = "" if report is None else report.detail
        known, answer = within_upgrade_limit(watching.resource(monitored.rid), answer, turn.now)
        watching = watching.with_resource(answered(known, answer, detail, event.restarts_spent))
    if all(r.answer is ProbeStatus.UP for r in watching.resources):
        watching = replace(watching, is_prepared=False)
    if watching != instance.watching:
        turn.put(replace(instance, watching=watching))


# -- the table's inputs --------------------------------------------------------------------------


def taker_of(state: NodeState, service: str, now: float) -> TakeoverReadiness:
    """Return the best readiness of any other node to take a service over now."""
    # A node that has just acknowledged our beat is alive. A node that is merely not yet timed out may be
    # dead, and a service that we froze here for it would run nowhere.
    found = [
        each.taker if _is_fresh(state.peers[each.node], now) else TakeoverReadiness.UNHEARD
        for each in candidates(state, service)
    ]
    return next((taker for taker in TakeoverReadiness if taker in found), TakeoverReadiness.NOBODY)


def _is_fresh(peer: Peer, now: float) -> bool:
    return peer.is_legacy or now < peer.trusted_until  # the C program acknowledges nothing


def monitor_situation(
    state: NodeState, instance: Instance, resource: Monitored, now: float
) -> Optional[MonitorSituation]:
    """Return the monitor table's inputs for one resource; None if it has not been probed yet."""
    watching = instance.watching
    known = watching.resource(resource.rid)
    if known.answer is None:
        return None
    monitoring = state.config.services[instance.service].monitoring
    return MonitorSituation(
        answer=known.answer,
        tries=_tries(instance, known, resource, monitoring, now),
        confirmed=known.downs_count >= 2,
        taker=taker_of(state, instance.service, now),
        moved_often=_moves_count(state, instance, now) >= monitoring.moves_max,
        action=monitoring.action if resource.moves else MonitorAction.NONE,
        unprepared=monitoring.prepares and not watching.is_prepared,
    )


def _tries(
    instance: Instance, known: WatchedResource, resource: Monitored, monitoring: Monitoring, now: float
) -> Tries:
    counted = within(known.restarts, monitoring.restart_window_s, now)
    if known.is_spent or len(counted) >= resource.restart_count_max:
        return Tries.SPENT
    until = instance.watching.paused_until
    return Tries.PAUSED if until is not None and now < until else Tries.LEFT


def monitor_rows(state: NodeState, instance: Instance, now: float) -> List[Tuple[Monitored, MonitorRule]]:
    """Return each monitored resource that has been probed, with its matching row."""
    if not is_watched(state, instance):
        return []
    found = []
    for resource in state.config.services[instance.service].monitoring.resources:
        situation = monitor_situation(state, instance, resource, now)
        if situation is not None:
            found.append((resource, decide_monitored(situation)))
    return found


# -- actions ---------------------------------------------------------------------------------------


def progress(turn: Turn, name: str) -> None:
    """Apply the monitor table to the resources of one service."""
    instance = turn.instances[name]
    monitoring = turn.config.services[name].monitoring
    if instance.watching.moves and has_old_move(turn.state, instance, turn.now):
        moves = within(instance.watching.moves, monitoring.move_window_s, turn.now)
        instance = turn.announce(replace(instance, watching=replace(instance.watching, moves=moves)))
    if not monitoring.resources or not instance.verified:
        return
    if instance.state is not State.STARTED:
        rest = at_rest(instance.watching)
        if rest is not instance.watching:
            turn.note(replace(instance, watching=rest))
        return
    if instance.watching.is_quiet or instance.action is not None or turn.state.phase is not Phase.RUNNING:
        return
    until = instance.watching.paused_until
    if until is not None and turn.now >= until:
        instance = turn.note(replace(instance, watching=replace(instance.watching, paused_until=None)))
    state = turn.seen()
    if holding_rule(state, instance, turn.now).id not in RUNS_HERE:
        return
    rows = monitor_rows(state, instance, turn.now)
    for resource, rule in rows:
        known = instance.watching.resource(resource.rid)
        if UNREACHED in known.detail and known.held_by == "M11" and rule.verdict >= MonitorVerdict.PREPARE:
            # The peer's network link is back. If a switch had failed, ours is back too: probe first.
            watching = instance.watching.with_resource(replace(known, downs_count=1))
            instance = replace(instance, watching=watching)
            rows = monitor_rows(state, instance, turn.now)
    if not rows:
        return
    for resource, rule in rows:
        instance = _note(turn, instance, resource, rule)
    first, rule = max(rows, key=lambda row: row[1].verdict)  # the first resource with the top verdict
    act = _ACTS.get(rule.verdict)
    if act is not None:
        act(turn, instance, first, rule)


def has_old_move(state: NodeState, instance: Instance, now: float) -> bool:
    """Tell whether the oldest move no longer counts; the service must have one."""
    window_s = state.config.services[instance.service].monitoring.move_window_s
    return now - instance.watching.moves[0] >= window_s


def _count_move(turn: Turn, instance: Instance) -> Instance:
    return turn.announce(replace(instance, watching=moved_by_monitor(instance.watching, turn.now)))


def _moves_count(state: NodeState, instance: Instance, now: float) -> int:
    """Return how often the monitors of this node and of its live peers have moved a service lately."""
    # A silent peer's count would never expire. The node that would take the service is always alive.
    name = instance.service
    live = [peer for peer in state.peers.values() if peer.liveness is Liveness.ALIVE and name in peer.table]
    own = within(instance.watching.moves, state.config.services[name].monitoring.move_window_s, now)
    return len(own) + sum(peer.table[name].monitor_moves for peer in live)


def _note(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> Instance:
    """Journal a row when it first matches a resource."""
    known = instance.watching.resource(resource.rid)
    if known.held_by == rule.id:
        return instance
    changed = instance.watching.with_resource(replace(known, held_by=rule.id))
    instance = turn.note(replace(instance, watching=changed))
    assert known.answer is not None, "a row was found for it"
    if rule.verdict is MonitorVerdict.REST and not known.held_by:
        return instance
    if rule.verdict is MonitorVerdict.LOOK:
        svcname = turn.config.services[instance.service].svcname
        turn.effects.append(fx.LookAgain(instance.service, svcname))
    if rule.verdict in (MonitorVerdict.REST, MonitorVerdict.HOLD, MonitorVerdict.LOOK):
        text = f"{resource.rid} is {known.answer.value}{_because(known)}"
        _journal(turn, instance, resource, rule, text, "alarm" if rule.alarm else "monitor", known.answer)
    return instance


def _journal(
    turn: Turn,
    instance: Instance,
    resource: Monitored,
    rule: MonitorRule,
    text: str,
    kind: str,
    after: ProbeStatus = ProbeStatus.DOWN,
) -> None:
    """Journal a monitor decision with its inputs: restarts, moves and the peers' states."""
    monitoring = turn.config.services[instance.service].monitoring
    known = instance.watching.resource(resource.rid)
    restarts = len(within(known.restarts, monitoring.restart_window_s, turn.now))
    moves = _moves_count(turn.seen(), instance, turn.now)
    inputs = (
        ("resource", resource.rid),
        ("restarts", f"{restarts} of {resource.restart_count_max} in {monitoring.restart_window_s:g} s"),
        ("moves", f"{moves} of {monitoring.moves_max} in {monitoring.move_window_s:g} s"),
        *decision_inputs(turn, instance),
    )
    facts = Facts(part=resource.rid, after=after.value)
    turn.journal(instance.service, kind, text, rule.sentence, rule.id, inputs, facts)


def _because(known: WatchedResource) -> str:
    return f" ({known.detail})" if known.detail else ""


def begin_by(turn: Turn, instance: Instance) -> Optional[float]:
    """Return the lease deadline by which an action must begin; None if the service needs no lease."""
    return lease.deadline(turn.state) if is_shared(turn.seen(), instance.service) else None


def _restart(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    service = turn.config.services[instance.service]
    known = instance.watching.resource(resource.rid)
    assert known.answer is not None, "a row was found for it"
    counted = within(known.restarts, service.monitoring.restart_window_s, turn.now)
    attempt, what = f"{len(counted) + 1}/{resource.restart_count_max}", known.answer.value
    if known.answer is ProbeStatus.STOPPED:
        attempt, known = "1/1", replace(known, answer=None)  # a clean stop uses up no restart
    else:
        known = replace(known, answer=None, restarts=(*counted, turn.now))  # the last probe is stale
    text = f"{resource.rid} is {what}{_because(known)}: restart {attempt}"
    _journal(turn, instance, resource, rule, text, "monitor")
    watching = replace(instance.watching.with_resource(known), paused_until=None)
    instance = replace(instance, watching=watching)
    turn.run(
        instance,
        ActionVerb.RESTART,
        Purpose.MONITOR,
        State.STARTED,
        service.start_limit_s,
        begin_by(turn, instance),
        rid=resource.rid,
        attempt=attempt,
    )


def attempt_ended(turn: Turn, instance: Instance, action: RunningAction, event: ActionFinished) -> None:
    """Record the end of a restart or `pre_monitor_action`; the next probe shows the result."""
    watching = instance.watching
    if event.verb is ActionVerb.PREPARE:
        watching = replace(watching, is_prepared=True)
    else:
        if event.outcome in (ActionResult.NOT_BEGUN, ActionResult.UNSTORED):
            watching = not_restarted(watching, action.since)
        watching = replace(watching, paused_until=turn.now + RESTART_PAUSE_S)
    turn.put(replace(instance, watching=watching))


def _prepare(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    _told(turn, instance, resource, rule, "pre_monitor_action begins")
    by = begin_by(turn, instance)
    turn.run(instance, ActionVerb.PREPARE, Purpose.MONITOR, State.STARTED, PREPARE_LIMIT_S, by)


def _told(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule, what: str) -> None:
    because = _because(instance.watching.resource(resource.rid))
    _journal(turn, instance, resource, rule, f"{resource.rid} is down{because}: {what}", "alarm")


def _freeze_stop(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    _told(turn, instance, resource, rule, "freeze-stop")
    reason = f"{resource.rid} was down here{_because(instance.watching.resource(resource.rid))}"
    instance = pending_stop.then_freeze(_count_move(turn, instance), Freeze(MONITOR, reason, ""))
    begin_stop(turn, instance, Purpose.MONITOR, State.FROZEN_STOP, rule.sentence, rule.id, "alarm")


def _switch(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    _told(turn, instance, resource, rule, "switch")
    instance = handover.direct_to(_count_move(turn, instance), "")
    begin_stop(turn, instance, Purpose.HAND_OVER, State.STOPPED, rule.sentence, rule.id, "alarm")


def _reset(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    """Reset the node. If the reset fails, the resource is checked twice more before the next attempt."""
    crashes = rule.verdict is MonitorVerdict.CRASH
    _told(turn, instance, resource, rule, "crash" if crashes else "reboot")
    known = replace(instance.watching.resource(resource.rid), answer=None, downs_count=0)
    _count_move(turn, replace(instance, watching=instance.watching.with_resource(known)))
    reason = f"{instance.service}: monitored resource {resource.rid} is down"
    turn.effects.append(fx.ResetNode(instance.service, crashes, reason))


_ACTS: Mapping[MonitorVerdict, Callable[[Turn, Instance, Monitored, MonitorRule], None]] = {
    MonitorVerdict.RESTART: _restart,
    MonitorVerdict.PREPARE: _prepare,
    MonitorVerdict.FREEZE_STOP: _freeze_stop,
    MonitorVerdict.SWITCH: _switch,
    MonitorVerdict.REBOOT: _reset,
    MonitorVerdict.CRASH: _reset,
}

"""Restarts a monitored resource that has died while its node lives, or moves the service, or waits.

The agent's background evaluation reports what is up (`ResourcesReported`), and the rows of
`rules/monitor_table` decide. Only a service that is STARTED by an ordinary row is watched: an expired lease,
a double start or a stopping daemon come first, and a frozen service is left alone.

A restart is an action like any other; the end of the service or an operator's command cancels it. A move
works like an operator's freeze-stop or switch: the other node starts the service by its own rules.

A resource that a person has stopped stays stopped, and keeps its service here: a move would start it.

If the service cannot move, the resource is restarted here without a limit, but less often after quick
failures. The restarts of a resource's own manager count like ours.

Each node stores the moves that its own monitor began, and announces their number. `max_moves` limits the sum.
"""

from collections.abc import Callable, Mapping

from opensvc_hb.core.lease import renewal
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.core.model.events import ActionFinished, ActionResult, ResourcesReported
from opensvc_hb.core.model.instance import Freeze, Instance, Purpose, RunningAction
from opensvc_hb.core.model.journal_entry import NO_FACTS, REVIVED, Facts
from opensvc_hb.core.model.monitored_resources import (
    STABLE_S,
    RestartSeries,
    WatchedResource,
    clear_probes,
    forget_restart,
    new_manager_restarts,
    record_change,
    record_link,
    record_manager_gave_up,
    record_move,
    record_probe,
    record_restart,
    record_restart_end,
    record_series,
    within_window,
)
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer, Phase
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import NODE_FAULTS, STORAGE_FAULTS, ActionVerb, Avail, Cause, State, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.queries.relations import unmet
from opensvc_hb.core.queries.summarise import is_shared
from opensvc_hb.core.queries.takeover_candidates import TakeoverReadiness, candidates
from opensvc_hb.core.rules.monitor_table import (
    MONITOR_RULES,
    MonitorRule,
    MonitorSituation,
    MonitorVerdict,
    RestartBudget,
    decide_monitored,
)
from opensvc_hb.core.services import first_minute, link_wait, switchover
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.core.turn import Turn, begin_stop, decision_inputs
from opensvc_hb.core.writers import pending_stop

# The author recorded for the freeze that follows a failed resource; an operator unfreezes after the repair.
FROZEN_BY_MONITOR = "resource monitor"


RESTART_PAUSE_S = 1.0  # the pause between two restarts of a resource, the same as in the OpenSVC agent

_ANSWER_BY_RULE = {rule.id: rule.answer for rule in MONITOR_RULES}
_STAY_RULES = frozenset(rule.id for rule in MONITOR_RULES if rule.verdict is MonitorVerdict.STAY)

PRE_ACTION_LIMIT_S = 60.0  # seconds that `pre_monitor_action` may take

_UNREPAIRABLE = NODE_FAULTS | STORAGE_FAULTS
_LOOP_NOTE = f"it keeps failing: the journal has only its outages until it has run for {STABLE_S:g} s"


def is_monitored(state: NodeState, instance: Instance) -> bool:
    service = state.config.services.get(instance.service)
    runs_here = instance.state is State.STARTED and not instance.health.force_started
    return service is not None and bool(service.monitoring.resources) and runs_here


# -- recording the results of resource probes ---------------------------------------------------


def on_resource_report(turn: Turn, instance: Instance, event: ResourcesReported) -> None:
    if not is_monitored(turn.current(), instance):
        return
    reports = {report.rid: report for report in event.resources}
    records = instance.monitored
    restarted = set()
    previous_at = max(event.previous_at or turn.now - turn.config.policies.monitor_interval_s, instance.since)
    has_storage_fault = any(report.cause in STORAGE_FAULTS for report in event.resources)
    for monitored in turn.config.services[instance.service].monitoring.resources:
        report = reports.get(monitored.rid, ResourceStatus(monitored.rid, Status.UNKNOWN))
        record = records.resource(monitored.rid)
        status = report.status
        if status is Status.STOPPED and has_storage_fault and record.stopped_at is None:
            status = Status.DOWN  # a program may end cleanly if it loses its disk
        if (
            monitored.must_be_seen_up
            and monitored.rid not in records.seen_up
            and _has_been_up(instance, report)
        ):
            records = replace(records, seen_up=records.seen_up | {monitored.rid})
            turn.persist()
        record = record_change(record, status, previous_at)
        record = record_probe(record, status, turn.now, report.detail, report.cause)
        if new_manager_restarts(record, report.manager_restarts):
            restarted.add(monitored.rid)
        record = _count_manager_restarts(
            turn, instance, monitored, record, report.manager_restarts, previous_at
        )
        if monitored.is_address and _was_restored(record):
            record = replace(record, restarts=())  # each restart of the network removes a healthy address
        records = records.with_resource(record_series(record_link(record, turn.now), turn.now))
    if all(resource.status is Status.UP for resource in records.resources):
        records = replace(records, is_prepared=False)
    if records != instance.monitored:
        instance = turn.put(replace(instance, monitored=records))
    first_minute.note_probes(turn, instance, frozenset(restarted))


def is_at_rest(state: NodeState, instance: Instance, event: ResourcesReported) -> bool:
    """Tell whether a report would change no record: all is up as it was, and no time is being counted."""
    records = instance.monitored
    has_died = records.first_minute.died_at is not None or records.first_minute.error is not None
    if has_died or records.is_prepared or not records.is_all_up:
        return False
    found = {(it.rid, it.status, it.detail, it.manager_restarts) for it in event.resources}
    for resource in state.config.services[instance.service].monitoring.resources:
        record = records.resource(resource.rid)
        is_new = resource.must_be_seen_up and resource.rid not in records.seen_up
        is_recovering = record.series != RestartSeries() or (resource.is_address and record.restarts)
        if (
            is_new
            or is_recovering
            or (record.rid, record.status, record.detail, record.manager_restarts) not in found
        ):
            return False
    return True


def _has_been_up(instance: Instance, report: ResourceStatus) -> bool:
    """A start succeeds only if no resource is down, so one that is down at its first probe has died since."""
    is_first_probe = instance.monitored.resource(report.rid).status is None
    follows_start = is_first_probe and instance.monitored.first_minute.follows_start
    if report.status is not Status.UNKNOWN:
        return report.status is Status.UP or follows_start
    # The start's own probe has found the service up only if each needed resource could tell.
    has_lost_answer = any(failed.rid == report.rid for failed in instance.health.failed_resources)
    return follows_start and has_lost_answer and instance.resources is Avail.UP


def _was_restored(record: WatchedResource) -> bool:
    """Except in a loop, a restart that succeeded is enough: the network may restart before the probe."""
    has_come_up = record.series.up_since is not None
    return record.status is Status.UP or (has_come_up and not record.series.is_loop)


def _count_manager_restarts(
    turn: Turn,
    instance: Instance,
    resource: Monitored,
    record: WatchedResource,
    total: int | None,
    previous_at: float,
) -> WatchedResource:
    """Count the restarts that a resource's own manager has made since the last probe."""
    count = new_manager_restarts(record, total)
    record = record if total is None else replace(record, manager_restarts=total)
    if not count:
        return record
    service = turn.config.services[instance.service]
    was_loop = record.series.is_loop
    record = record_restart(record, service.monitoring.restart_window_s, turn.now, count)
    is_down = record.status is Status.DOWN
    if not (was_loop and is_down):
        text = f"{resource.rid} has failed, and its manager has restarted it"
        attempt_text = _attempt_text(resource, len(record.restarts))
        reason = _LOOP_NOTE if record.series.is_loop and not was_loop else ""
        # No probe may have seen it down. It has then failed at some time since the previous probe.
        facts = Facts(part=resource.rid, after=REVIVED, seconds=round(turn.now - previous_at, 3))
        facts = NO_FACTS if is_down else facts
        turn.journal(instance.service, "monitor", f"{text}: restart {attempt_text}", reason, facts=facts)
    if is_down and record.cause is None:
        return record_manager_gave_up(record, turn.now)
    has_restarts_left = len(record.restarts) <= resource.restart_count_max
    if has_restarts_left or not resource.moves or record.stopped_at is not None:
        return record
    # The manager is quicker than our probes, so its count stands for the failure that they have missed.
    _probe(turn, instance)
    detail = "; ".join(filter(None, ("it has failed again, and its manager has restarted it", record.detail)))
    record = record_change(record, Status.DOWN, previous_at)
    return replace(record, status=Status.DOWN, downs_count=2, detail=detail, cause=Cause.RESTARTING)


# -- the inputs of the monitor's rules -----------------------------------------------------------


def best_readiness(state: NodeState, service: str, now: float) -> TakeoverReadiness:
    """Return the best readiness of any other node to take a service over now."""
    # Only a node that has just acknowledged our heartbeat counts as alive. A node that has not timed out yet
    # may be dead, and a service that we stopped and froze for it would run nowhere.
    levels = []
    for candidate in candidates(state, service):
        # The monitor moves this service only, so its relations must hold on the other node already.
        level = TakeoverReadiness.EXCLUDED if unmet(state, service, candidate.node) else candidate.readiness
        levels.append(level if is_ack_recent(state.peers[candidate.node], now) else TakeoverReadiness.UNHEARD)
    return next((level for level in TakeoverReadiness if level in levels), TakeoverReadiness.NOBODY)


def is_ack_recent(peer: Peer, now: float) -> bool:
    return peer.is_openha or now < peer.trusted_until  # OpenHA sends no acknowledgements


def monitor_situation(
    state: NodeState, instance: Instance, resource: Monitored, now: float
) -> MonitorSituation | None:
    """Return the monitor table's inputs for one resource; None if it has not been probed yet."""
    records = instance.monitored
    record = records.resource(resource.rid)
    if record.status is None:
        return None
    monitoring = state.config.services[instance.service].monitoring
    return MonitorSituation(
        answer=record.status,
        tries=_restart_budget(instance, record, resource, monitoring, now),
        confirmed=record.downs_count >= 2,
        taker=best_readiness(state, instance.service, now),
        moved_often=_is_counted(monitoring, record)
        and moves_count(state, instance, now) >= monitoring.moves_max,
        action=monitoring.action if resource.moves else MonitorAction.NONE,
        is_unseen=resource.must_be_seen_up and resource.rid not in records.seen_up,
        is_left_alone=records.is_left_alone,
        unprepared=monitoring.prepares and not records.is_prepared,
        awaits_link=now < link_wait.ends_at(state, instance, resource),
    )


def _is_counted(monitoring: Monitoring, record: WatchedResource) -> bool:
    """`max_moves` ends the loop of a fault that moves with its service. A node's faults stay behind."""
    return record.cause not in NODE_FAULTS or monitoring.is_moves_max_stated


def _restart_budget(
    instance: Instance, record: WatchedResource, resource: Monitored, monitor_config: Monitoring, now: float
) -> RestartBudget:
    if record.cause in NODE_FAULTS or (resource.is_program and _lacks_disk(instance)):
        return RestartBudget.SPENT
    recent_restarts = within_window(record.restarts, monitor_config.restart_window_s, now)
    if record.restarts_spent or len(recent_restarts) >= resource.restart_count_max:
        return RestartBudget.SPENT
    return RestartBudget.PAUSED if _must_pause(instance, record, now) else RestartBudget.LEFT


def _lacks_disk(instance: Instance) -> bool:
    return any(record.cause in NODE_FAULTS & STORAGE_FAULTS for record in instance.monitored.resources)


def _must_pause(instance: Instance, record: WatchedResource, now: float) -> bool:
    paused_until = instance.monitored.paused_until
    return record.cause is Cause.RESTARTING or (paused_until is not None and now < paused_until)


def is_retried(state: NodeState, instance: Instance, resource: Monitored) -> bool:
    """Tell whether a resource whose service stays is restarted. No program is, while its base is down."""
    resources = state.config.services[instance.service].monitoring.resources
    base = [other for other in resources if resource.is_program and not other.is_program]
    for each in (resource, *base):
        record = instance.monitored.resource(each.rid)
        if record.status is Status.STOPPED:
            return False
        if record.status is Status.DOWN and (not each.is_retried or record.cause in _UNREPAIRABLE):
            return False
    return True


def matched_rules(state: NodeState, instance: Instance, now: float) -> list[tuple[Monitored, MonitorRule]]:
    """Return each monitored resource that has been probed, with its matching row."""
    if not is_monitored(state, instance):
        return []
    resources = state.config.services[instance.service].monitoring.resources
    situations = [(resource, monitor_situation(state, instance, resource, now)) for resource in resources]
    return [(resource, decide_monitored(situation)) for resource, situation in situations if situation]


# -- acting on the monitor's verdicts --------------------------------------------------------------


def apply_monitor_rules(turn: Turn, name: str) -> None:
    """Apply the monitor table to the resources of one service."""
    instance = turn.instances[name]
    monitoring = turn.config.services[name].monitoring
    if instance.monitored.moves and has_expired_move(turn.state, instance, turn.now):
        recent_moves = within_window(instance.monitored.moves, monitoring.move_window_s, turn.now)
        instance = turn.announce(replace(instance, monitored=replace(instance.monitored, moves=recent_moves)))
    if not monitoring.resources or not instance.verified:
        return
    if instance.state is not State.STARTED:
        instance = first_minute.follow_state(turn, instance)
        cleared_state = clear_probes(instance.monitored)
        if cleared_state is not instance.monitored:
            turn.put_quiet(replace(instance, monitored=cleared_state))
        return
    instance = link_wait.update(turn, instance)
    if instance.monitored.is_all_up or instance.action is not None or turn.state.phase is not Phase.RUNNING:
        return
    records = instance.monitored.resources
    paused_until = instance.monitored.paused_until
    if paused_until is not None and turn.now >= paused_until:
        instance = turn.put_quiet(replace(instance, monitored=replace(instance.monitored, paused_until=None)))
    if any(turn.state.step_at < (record.series.retry_at or 0.0) <= turn.now for record in records):
        _probe(turn, instance)  # somebody may have started the resource during the pause
    state = turn.current()
    if not matching_rule(state, instance, turn.now).allows_changes:
        return
    matches = matched_rules(state, instance, turn.now)
    if not matches:
        return
    doubted = _doubt_old_probes(instance, matches)
    if doubted is not instance:
        instance = turn.put_quiet(doubted)
        matches = matched_rules(turn.current(), instance, turn.now)
    for resource, rule in matches:
        instance = _journal_new_rule(turn, instance, resource, rule)
    culprit, rule = max(matches, key=lambda match: _precedence(instance, *match))
    if rule.verdict is MonitorVerdict.STAY:
        _retry_here(turn, instance, matches)
    elif rule.verdict in _VERDICT_HANDLERS:
        _VERDICT_HANDLERS[rule.verdict](turn, instance, culprit, rule)


def _doubt_old_probes(instance: Instance, matches: list[tuple[Monitored, MonitorRule]]) -> Instance:
    """If a service may move after it had to stay, probe it first: somebody may have repaired it meanwhile."""
    for resource, rule in matches:
        record = instance.monitored.resource(resource.rid)
        has_stayed = record.rule_id in _STAY_RULES and record.cause not in NODE_FAULTS
        if has_stayed and rule.verdict >= MonitorVerdict.PREPARE:
            monitored = instance.monitored.with_resource(replace(record, downs_count=1))
            instance = replace(instance, monitored=monitored)
    return instance


def _probe(turn: Turn, instance: Instance) -> None:
    turn.effects.append(fx.ProbeService(instance.service, turn.config.services[instance.service].svcname))


def _retry_here(turn: Turn, instance: Instance, matches: list[tuple[Monitored, MonitorRule]]) -> None:
    """Restart the first resource whose service stays, and whose pause is over."""
    for resource, rule in matches:
        record = instance.monitored.resource(resource.rid)
        is_due = record.series.retry_at is None and not _must_pause(instance, record, turn.now)
        if rule.verdict is MonitorVerdict.STAY and is_due and is_retried(turn.state, instance, resource):
            _restart_resource(turn, instance, resource, rule)
            return


def _precedence(instance: Instance, resource: Monitored, rule: MonitorRule) -> tuple[bool, MonitorVerdict]:
    """A move for a fault of the node goes first: other resources may be down only because of that fault."""
    is_node_fault = instance.monitored.resource(resource.rid).cause in NODE_FAULTS
    return is_node_fault and rule.verdict > MonitorVerdict.STAY, rule.verdict


def has_expired_move(state: NodeState, instance: Instance, now: float) -> bool:
    """Tell whether the oldest move no longer counts; the service must have one."""
    window_s = state.config.services[instance.service].monitoring.move_window_s
    return now - instance.monitored.moves[0] >= window_s


def has_regained_restart(turn: Turn, instance: Instance, since: float) -> bool:
    """Tell whether a restart has left its window after `since`."""
    window_s = turn.config.services[instance.service].monitoring.restart_window_s
    return any(
        within_window(record.restarts, window_s, since) != within_window(record.restarts, window_s, turn.now)
        for record in instance.monitored.resources
    )


def count_move(turn: Turn, instance: Instance) -> Instance:
    return turn.announce(replace(instance, monitored=record_move(instance.monitored, turn.now)))


def moves_count(state: NodeState, instance: Instance, now: float) -> int:
    """Return how often the monitors of this node and of its live peers have moved a service lately."""
    # Silent peers are left out, because their counts would never expire.
    name = instance.service
    live = [peer for peer in state.peers.values() if peer.liveness is Liveness.ALIVE and name in peer.table]
    own = within_window(instance.monitored.moves, state.config.services[name].monitoring.move_window_s, now)
    return len(own) + sum(peer.table[name].monitor_moves for peer in live)


def _journal_new_rule(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> Instance:
    """Journal a row when it first matches a resource. In a loop, journal only what the history needs."""
    record = instance.monitored.resource(resource.rid)
    if record.rule_id == rule.id:
        return instance
    watch_state = instance.monitored.with_resource(replace(record, rule_id=rule.id))
    instance = turn.put_quiet(replace(instance, monitored=watch_state))
    assert record.status is not None, "a row was found for it"
    if rule.verdict is MonitorVerdict.LOOK:
        _probe(turn, instance)
    if rule.verdict is MonitorVerdict.REST and not record.rule_id:
        return instance
    state_text = "stopped by hand" if record.status is Status.STOPPED else record.status.text
    message = f"{resource.rid} is {state_text}{_detail_suffix(record)}"
    if record.series.is_loop:
        if rule.answer is not _ANSWER_BY_RULE.get(record.rule_id):
            facts = _change_facts(record, record.status, turn.now)
            turn.journal(instance.service, "monitor", message, rule=rule.id, facts=facts)
    elif rule.awaits_link or rule.verdict <= MonitorVerdict.STAY or rule.verdict is MonitorVerdict.LOOK:
        status = Status.UNKNOWN if rule.is_unseen else record.status  # what has never run has no outage
        _journal(turn, instance, resource, rule, message, "alarm" if rule.alarm else "monitor", status)
    return instance


def _journal(
    turn: Turn,
    instance: Instance,
    resource: Monitored,
    rule: MonitorRule,
    text: str,
    kind: str,
    new_status: Status = Status.DOWN,
) -> None:
    """Journal a monitor decision with its inputs: restarts, moves and the peers' states."""
    monitor_config = turn.config.services[instance.service].monitoring
    resource_state = instance.monitored.resource(resource.rid)
    used = len(within_window(resource_state.restarts, monitor_config.restart_window_s, turn.now))
    move_count = moves_count(turn.current(), instance, turn.now)
    rule_inputs = (
        ("resource", resource.rid),
        ("restarts", f"{used} of {resource.restart_count_max} in {monitor_config.restart_window_s:g} s"),
        ("moves", f"{move_count} of {monitor_config.moves_max} in {monitor_config.move_window_s:g} s"),
        *decision_inputs(turn, instance),
    )
    facts = _change_facts(resource_state, new_status, turn.now)
    turn.journal(instance.service, kind, text, rule.sentence, rule.id, rule_inputs, facts)


def _change_facts(record: WatchedResource, new_status: Status, now: float) -> Facts:
    unseen_s = None if record.changed_after is None else round(now - record.changed_after, 3)
    return Facts(part=record.rid, after=new_status.text, seconds=unseen_s)


def _detail_suffix(resource_state: WatchedResource) -> str:
    return f" ({resource_state.detail})" if resource_state.detail else ""


def begin_by(turn: Turn, instance: Instance) -> float | None:
    """Return the lease deadline by which an action must begin; None if the service needs no lease."""
    return renewal.deadline(turn.state) if is_shared(turn.current(), instance.service) else None


def _attempt_text(resource: Monitored, number: int) -> str:
    return f"{number}/{resource.restart_count_max}" if number <= resource.restart_count_max else str(number)


def _restart_resource(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    service = turn.config.services[instance.service]
    record = instance.monitored.resource(resource.rid)
    state_text = "has ended" if record.status is Status.ENDED else "is down"
    message = f"{resource.rid} {state_text}{_detail_suffix(record)}"
    was_loop = record.series.is_loop
    attempt_text = "1/1"
    if record.status is not Status.ENDED:  # a clean end uses up no restart
        record = record_restart(record, service.monitoring.restart_window_s, turn.now)
        attempt_text = _attempt_text(resource, len(record.restarts))
    if not was_loop:
        note = f"; {_LOOP_NOTE}" if record.series.is_loop else ""
        _journal(turn, instance, resource, rule, f"{message}: restart {attempt_text}{note}", "monitor")
    record = replace(record, status=None)  # the last probe is stale
    watch_state = replace(instance.monitored.with_resource(record), paused_until=None)
    instance = replace(instance, monitored=watch_state)
    limit_s = service.start_limit_s
    deadline = begin_by(turn, instance)
    details = {"rid": resource.rid, "attempt": attempt_text}
    turn.run(instance, ActionVerb.RESTART, Purpose.MONITOR, State.STARTED, limit_s, deadline, **details)


def on_attempt_finished(
    turn: Turn, instance: Instance, action: RunningAction, event: ActionFinished, was_cancelled: bool
) -> None:
    """Record the end of a restart or `pre_monitor_action`; the next probe shows the result."""
    watch_state = instance.monitored
    has_run = not was_cancelled and event.outcome not in (ActionResult.NOT_RUN, ActionResult.UNSTORED)
    if event.verb is ActionVerb.PREPARE:
        watch_state = replace(watch_state, is_prepared=has_run)
    else:
        record = watch_state.resource(action.rid)
        if has_run:
            record = record_restart_end(record, event.outcome is ActionResult.DONE, turn.now)
        else:
            record = forget_restart(record, action.started_at)
        record = replace(record, is_half_restarted=was_cancelled or event.outcome is not ActionResult.DONE)
        watch_state = replace(watch_state.with_resource(record), paused_until=turn.now + RESTART_PAUSE_S)
    turn.put(replace(instance, monitored=watch_state))


def _run_pre_action(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    _log_alarm(turn, instance, resource, rule, "pre_monitor_action begins")
    deadline = begin_by(turn, instance)
    turn.run(instance, ActionVerb.PREPARE, Purpose.MONITOR, State.STARTED, PRE_ACTION_LIMIT_S, deadline)


def _log_alarm(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule, action: str) -> None:
    detail = _detail_suffix(instance.monitored.resource(resource.rid))
    _journal(turn, instance, resource, rule, f"{resource.rid} is down{detail}: {action}", "alarm")


def _begin_recovery(turn: Turn, instance: Instance, resource: Monitored) -> Instance:
    monitoring = turn.config.services[instance.service].monitoring
    if _is_counted(monitoring, instance.monitored.resource(resource.rid)):
        instance = count_move(turn, instance)
    failed_rids = {resource.rid}
    healthy = (None, Status.UP, Status.UNKNOWN)  # an unknown one may be
    failed_rids.update(each.rid for each in instance.health.failed_resources if each.status not in healthy)
    failed_rids.update(each.rid for each in instance.monitored.resources if each.status not in healthy)
    return pending_stop.for_recovery(instance, tuple(sorted(failed_rids)))


def _freeze_stop(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    _log_alarm(turn, instance, resource, rule, "freeze-stop")
    reason = f"{resource.rid} was down here{_detail_suffix(instance.monitored.resource(resource.rid))}"
    instance = first_minute.forget(turn, _begin_recovery(turn, instance, resource))  # the freeze says more
    instance = pending_stop.freeze_after(instance, Freeze(FROZEN_BY_MONITOR, reason, ""))
    begin_stop(turn, instance, Purpose.MONITOR, State.FROZEN_STOP, rule.sentence, rule.id, "alarm")


def _switch_service(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    haste = link_wait.reason_for_haste(turn.current(), instance, resource, turn.now)
    _log_alarm(turn, instance, resource, rule, f"switch, because {haste}" if haste else "switch")
    instance = _begin_recovery(turn, instance, resource)
    switchover.begin_move(turn, instance, "", rule.sentence, rule.id, "alarm", force=True)


def _reset_node(turn: Turn, instance: Instance, resource: Monitored, rule: MonitorRule) -> None:
    """Reset the node. If the reset fails, the resource is checked twice more before the next attempt."""
    must_crash = rule.verdict is MonitorVerdict.CRASH
    _log_alarm(turn, instance, resource, rule, "crash" if must_crash else "reboot")
    resource_state = replace(instance.monitored.resource(resource.rid), status=None, downs_count=0)
    count_move(turn, replace(instance, monitored=instance.monitored.with_resource(resource_state)))
    reason = f"{instance.service}: monitored resource {resource.rid} is down"
    turn.effects.append(fx.ResetNode(instance.service, must_crash, reason))


_VERDICT_HANDLERS: Mapping[MonitorVerdict, Callable[[Turn, Instance, Monitored, MonitorRule], None]] = {
    MonitorVerdict.RESTART: _restart_resource,
    MonitorVerdict.PREPARE: _run_pre_action,
    MonitorVerdict.FREEZE_STOP: _freeze_stop,
    MonitorVerdict.SWITCH: _switch_service,
    MonitorVerdict.REBOOT: _reset_node,
    MonitorVerdict.CRASH: _reset_node,
}

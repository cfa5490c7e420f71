"""Reports services that are failed, slow, frozen for a reason, down though started, or without a file."""

import math
from collections.abc import Iterator

from opensvc_hb.core.model.config import Monitored
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.monitored_resources import SLOW_RETRY_S
from opensvc_hb.core.model.node_state import NodeState, Phase
from opensvc_hb.core.model.relations import NEEDS
from opensvc_hb.core.model.states import NODE_FAULTS, UP, Avail, Cause, State, Status
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.queries.health import (
    CHECK_RESULTS,
    summary,
)
from opensvc_hb.core.queries.newest_data import missed_data
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.core.queries.relations import is_unknown, nodes_in
from opensvc_hb.core.queries.remedy import unfreeze_words
from opensvc_hb.core.queries.takeover_candidates import candidates
from opensvc_hb.core.rules.monitor_table import MonitorRule, MonitorVerdict
from opensvc_hb.core.rules.related import DATA_ARE_OLD
from opensvc_hb.core.rules.retry import failed_lately
from opensvc_hb.core.rules.running import RETRY_LATER_ID
from opensvc_hb.core.rules.situation import Rule
from opensvc_hb.core.services.negotiation import retry_blocker, unmonitored_problems
from opensvc_hb.core.services.resource_monitor import (
    FROZEN_BY_MONITOR,
    is_monitored,
    is_retried,
    matched_rules,
    moves_count,
)
from opensvc_hb.core.services.split_brain import BY_SPLIT_BRAIN
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.daemon.alarms.commands import with_rule_advice
from opensvc_hb.daemon.alarms.copies import COPY_FINDINGS, copy_alarms, with_possible_fix
from opensvc_hb.daemon.alarms.daemon_itself import is_news
from opensvc_hb.daemon.alarms.slow_actions import long_actions
from opensvc_hb.linux.tracking.stale_mounts import RESET_COMMAND
from opensvc_hb.node.finding.edge import failure_cause, split_driver_message
from opensvc_hb.node.finding.file_errors import refused_copies
from opensvc_hb.node.finding.record import ERROR, WARNING, Finding, Fix, Severity, command
from opensvc_hb.parsing.printable import duration_text

ALARM_DELAY_S = 10.0  # an alarm waits this long, so that a repeated probe can answer first
_RESTART_RULE = "M4"  # in the subject of a loop's alarm, which programs read
STOP_ALARM_DELAY_S = 60.0  # most stops by hand are over sooner
_STOPPED_STATES = frozenset({State.STOPPED, State.FROZEN_STOP})
_UP_STATUSES = frozenset({Avail.UP, Avail.MIXED})
_MAY_RUN = frozenset({State.UNKNOWN, State.FROZEN_STOP})


def rule_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report the alarms of each service's rule, its freeze, its checks, and its monitored resources."""
    state = inputs.state
    for name, rule in inputs.rules.items():
        instance = state.instances[name]
        stale = inputs.problems.stale_mounts.get(name)
        if stale is not None and stale.is_writable and instance.state is State.STOP_FAILED:
            continue  # the mount has an alarm of its own, and nobody must "stop what is left"
        if _is_retrying(instance, rule, inputs.now):
            yield _retry_alarm(state, instance, inputs.now)
        elif rule.alarm and instance.state in (State.START_FAILED, State.STOP_FAILED):
            yield _failed_action_alarm(state, instance, rule)
        elif rule.alarm:
            yield _rule_alarm(state, instance, rule)
        yield from _freeze_alarms(instance)
        yield from _placement_alarms(instance)
        yield from _stop_alarms(instance, inputs.now)
        yield from _monitored_resource_alarms(state, instance, inputs.now)
        yield from _spent_move_alarms(inputs, instance)


def _failed_action_alarm(state: NodeState, instance: Instance, rule: Rule) -> Finding:
    # Resources that are down after a failure are its result, so they are not listed.
    name = instance.service
    health = instance.health
    detail = failure_cause(health.cleanup_problem or health.detail, state.config.services[name].svcname)
    if instance.state is State.STOP_FAILED:
        alarm = Finding("stop-failed", ERROR, name, rule.id)
    else:
        alarm = Finding("start-failed", ERROR, name, rule.id)
    return with_rule_advice(alarm, state, rule, detail or f"hbmgr events {name} tells why")


def _rule_alarm(state: NodeState, instance: Instance, rule: Rule) -> Finding:
    name = instance.service
    missed = missed_data(state, name) if rule.id == DATA_ARE_OLD.id else None
    if missed is not None:  # a choice that gives up data has no command to paste
        lost = duration_text(missed.seconds)
        return Finding.of("copy-is-old", ERROR, service=name, subject=rule.id, peer=missed.node, lost=lost)
    problems = summary(unmonitored_problems(state.config.services[name], instance))
    alarm = Finding("service-rule", ERROR, name, rule.id, {"state": problems or instance.state.name})
    return with_rule_advice(alarm, state, rule)


def _freeze_alarms(instance: Instance) -> Iterator[Finding]:
    """Report a freeze after a split brain, or by the resource monitor."""
    name = instance.service
    freeze = instance.freeze
    if freeze is None:
        return
    if freeze.who == BY_SPLIT_BRAIN:
        yield Finding.of("frozen-after-split-brain", ERROR, command("hbmgr", "unfreeze", name), service=name)
    if freeze.who == FROZEN_BY_MONITOR:
        yield Finding.of(
            "frozen-by-monitor", ERROR, command("hbmgr", "unfreeze", name), service=name, reason=freeze.reason
        )


def _placement_alarms(instance: Instance) -> Iterator[Finding]:
    """Report each check that has not passed, and a service that should move but stays."""
    name = instance.service
    for check in instance.health.checks:
        if check.status is not Status.UP:
            may_lack_program = check.status is Status.UNKNOWN and instance.state is State.STOPPED
            yield Finding.of(
                "check-failed",
                ERROR,
                service=name,
                subject=check.rid,
                result=CHECK_RESULTS[check.status],
                detail=check.detail,
                sync=f"hbmgr sync {name}" if may_lack_program else "",
            )
    if instance.move is not None and instance.move.is_alarm:
        yield Finding.of(
            "service-stays", ERROR, service=name, subject=instance.move.rule_id, reason=instance.move.text
        )


def _stop_alarms(instance: Instance, now: float) -> Iterator[Finding]:
    """Report all that a person has stopped of a service as one finding."""
    name = instance.service
    records = instance.monitored.resources
    stopped_at = {record.rid: record.stopped_at for record in records if record.stopped_at is not None}
    if not stopped_at:
        return
    is_alarm = now >= min(stopped_at.values()) + STOP_ALARM_DELAY_S
    detail, *other_details = {record.detail for record in records if record.rid in stopped_at}
    alarm = Finding.of(
        "stopped-by-hand",
        ERROR,
        command("hbmgr", "on", name),
        service=name,
        rids=", ".join(sorted(stopped_at)),
        detail="" if other_details else detail,
    )
    yield alarm if is_alarm else alarm._replace(severity=Severity.CHOSEN)


def _monitored_resource_alarms(state: NodeState, instance: Instance, now: float) -> Iterator[Finding]:
    name = instance.service
    history = command("hbmgr", "events", name)
    for record in instance.monitored.resources:
        if record.status is None and record.downs_count:  # no rule matches until the probe after a restart
            yield Finding.of(
                "resource-failed/restarting",
                ERROR,
                history,
                service=name,
                subject=f"{record.rid} {record.rule_id}",
                rid=record.rid,
                detail=record.detail,
            )
    if instance.monitored.is_all_up and not instance.monitored.has_loop:
        return  # the usual case needs no table
    for resource, rule in matched_rules(state, instance, now):
        record = instance.monitored.resource(resource.rid)
        if rule.verdict is MonitorVerdict.REST:
            if record.series.is_loop:
                subject = f"{resource.rid} {_RESTART_RULE}"
                yield Finding.of(
                    "resource-failed/loop", WARNING, history, service=name, subject=subject, rid=resource.rid
                )
            continue
        follows_from_stop = record.status is Status.UNKNOWN and instance.monitored.is_left_alone
        if record.status is Status.STOPPED or follows_from_stop:
            continue
        if record.cause is Cause.IN_ACTION:
            yield Finding.of("not-checked/in-action", Severity.UNKNOWN, service=name, subject=resource.rid)
            continue
        obstacles = []
        if rule.taker is not None:
            obstacles = [candidate.why for candidate in candidates(state, name) if candidate.why]
        outlook, fix = _outlook(state, instance, resource, rule)
        yield Finding.of(
            "resource-failed",
            ERROR,
            fix,
            service=name,
            subject=f"{resource.rid} {rule.id}",
            rid=resource.rid,
            status=record.status_text,
            detail=record.detail,
            decision=rule.sentence,
            obstacles="; ".join(obstacles),
            outlook=outlook,
            course=_course(rule.verdict, is_retried(state, instance, resource)),
        )


def _spent_move_alarms(inputs: AlarmInput, instance: Instance) -> Iterator[Finding]:
    """Report a running service that its next failure would not move. That failure renews the alarm."""
    name = instance.service
    monitoring = inputs.state.config.services[name].monitoring
    if not is_monitored(inputs.state, instance):
        return
    count = moves_count(inputs.state, instance, inputs.now)
    failed_at = max([instance.since, *inputs.problems.failures.get(name, ())])
    if count >= max(monitoring.moves_max, 1) and is_news(inputs, failed_at, math.inf):
        window = duration_text(monitoring.move_window_s)
        fix = command("hbmgr", "dismiss")
        yield Finding.of(
            "no-move-left", WARNING, fix, service=name, count=monitoring.moves_max, window=window
        ).as_advisory()


def _course(verdict: MonitorVerdict, is_tried_again: bool) -> str:
    """Return in one short sentence what the resource monitor does."""
    if verdict is MonitorVerdict.STAY:
        return f"It cannot move, and {'is restarted' if is_tried_again else 'waits for your repair'}."
    if verdict is MonitorVerdict.HOLD:
        return "The service stays on its node for now."
    return "The cluster restarts or moves the service."


def _outlook(
    state: NodeState, instance: Instance, resource: Monitored, rule: MonitorRule
) -> tuple[str, Fix | None]:
    """Return what happens next to a resource whose service stays, and the command that follows that text."""
    name = instance.service
    if rule.is_unseen:  # as the address of an application that already ran when its file was written
        return "to start what is down:", command("hbmgr", "on", name)
    if rule.verdict is not MonitorVerdict.STAY:
        return "", None
    if is_retried(state, instance, resource):
        text = f"it is tried again, every {SLOW_RETRY_S:g} s if it keeps failing at once; see:"
        return text, command("hbmgr", "events", name)
    if resource.is_retried or instance.monitored.resource(resource.rid).cause in NODE_FAULTS:
        return "no restart helps until the cause is repaired", None
    return "its file allows no further restart; after the repair:", command("hbmgr", "retry", name)


def _is_retrying(instance: Instance, rule: Rule, now: float) -> bool:
    """Tell whether a failed start awaits a retry or is being retried; both show the same alarm."""
    failure = instance.next_start.failure
    if rule.id == RETRY_LATER_ID:
        return True
    if failure is None:
        return False
    if instance.state is State.START_FAILED:
        return failure.has_program_ended and failure.undo_at is not None
    return instance.state in (State.START_READY, State.STARTING) and failed_lately(failure, now)


def _retry_alarm(state: NodeState, instance: Instance, now: float) -> Finding:
    """Return the alarm for a failed start: its cause, the attempts so far, and the next retry."""
    failure = instance.next_start.failure
    name = instance.service
    assert failure is not None, "it is tried again"
    cause_text = failure_cause(instance.health.detail, state.config.services[name].svcname)
    times = "1 time" if failure.count == 1 else f"{failure.count} times"
    if state.in_standby():
        fix = command("hbmgr", "online", state.config.node)
        return Finding.of("start-retried/standby", ERROR, fix, service=name, detail=cause_text, times=times)
    retry_obstacle = retry_blocker(state, instance, now)
    fix = command("hbmgr", "retry", name)
    active = " and ".join(nodes_in(state, name))
    if active:  # a retry then starts nothing, and only a start proves the repair
        return Finding.of(
            "start-retried/runs-elsewhere",
            ERROR,
            fix.then(_trial(state, name, state.config.node)),
            service=name,
            detail=cause_text,
            times=times,
            active=active,
        )
    if retry_obstacle:
        return Finding.of(
            "start-retried/blocked",
            ERROR,
            fix,
            service=name,
            detail=cause_text,
            times=times,
            reason=retry_obstacle,
        )
    left_s = round(max(1.0, (failure.undo_at or failure.retry_at or now) - now))
    return Finding.of(
        "start-retried", ERROR, fix, service=name, detail=cause_text, times=times, left_s=left_s
    )


def earlier_failure_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report the nodes on which the last start of a service failed, until a start succeeds there."""
    state = inputs.state
    for name, instance in state.instances.items():
        service = state.config.services[name]
        error = instance.next_start.last_error
        target_is_off = instance.target is not None and instance.target.state is TargetState.OFF
        if len(service.nodes) < 2 or target_is_off:
            continue
        if error is not None and instance.state in _STOPPED_STATES:
            fix = _trial(state, name, state.config.node)
            detail = failure_cause(error, service.svcname)
            yield Finding.of("start-failed-earlier", ERROR, fix, service=name, detail=detail)
        for peer in listed_peers(state, name):
            peer_entry = peer.table.get(name)
            if peer_entry is not None and peer_entry.start_failed and peer_entry.state in _STOPPED_STATES:
                fix = _trial(state, name, peer.node)
                yield Finding.of("peer-start-failed-earlier", ERROR, fix, service=name, subject=peer.node)


def _trial(state: NodeState, name: str, node: str) -> Fix:
    """Return the command that really starts a service on a node."""
    move = command("hbmgr", "switch", name, "--to", node)
    if len(state.config.services[name].nodes) == 2:
        move = command("hbmgr", "drill", name)
    return command("hbmgr", "online", node).then(move) if state.in_standby(node) else move


def unknown_status_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report services whose status on this node is unknown."""
    for name, instance in inputs.state.instances.items():
        may_run = instance.verified and instance.resources is Avail.UNKNOWN and instance.state in _MAY_RUN
        if may_run and inputs.now >= instance.since + ALARM_DELAY_S:
            svcname = inputs.state.config.services[name].svcname
            fix = command("svcmgr", "-s", svcname, "print", "status")
            yield Finding.of("status-unknown", ERROR, fix, service=name, detail=instance.health.detail)


def stopped_but_up_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report services that were started manually here, because another node will also start them."""
    copies = refused_copies(inputs.problems.services)
    for name, instance in inputs.state.instances.items():
        is_stopped = instance.verified and instance.action is None and instance.state in _STOPPED_STATES
        stray = inputs.problems.strays.get(name)
        stale = inputs.problems.stale_mounts.get(name)
        if stale is not None and stale.is_writable:
            fix = command(*RESET_COMMAND)
            yield Finding.of(
                "up-though-stopped/stale", ERROR, fix, service=name, place=stale.place, owner=stale.node
            )
        elif stray is not None and stray.stopped_at == instance.since:
            svcname = inputs.state.config.services[name].svcname
            fix = command("svcmgr", "-s", svcname, "--cluster", "stop")
            yield Finding.of(
                "up-though-stopped/stray", ERROR, fix, service=name, parts="; ".join(stray.texts)
            )
        elif (
            is_stopped and instance.resources in _UP_STATUSES and inputs.now >= instance.since + ALARM_DELAY_S
        ):
            svcname = inputs.state.config.services[name].svcname
            if svcname in copies:  # its status shows the other service's resources; its strays are its own
                continue
            extent = "all" if instance.resources is Avail.UP else "a part"
            fix = command("svcmgr", "-s", svcname, "--cluster", "stop")
            yield Finding.of("up-though-stopped", ERROR, fix, service=name, extent=extent, svcname=svcname)


def resource_problems(inputs: AlarmInput) -> Iterator[Finding]:
    """Report problems that resources find on this machine, such as a disk that the system mounts."""
    for alarm in inputs.problems.resources:
        instance = inputs.state.instances.get(alarm.service)
        # A running service has its own alarms for resources that are down. After a boot, they need time.
        is_idle = instance is not None and instance.state in _STOPPED_STATES and instance.action is None
        if alarm.id in COPY_FINDINGS and alarm.id != "copy-conflict":
            if instance is not None and instance.state in UP:  # only this node can send
                yield with_possible_fix(alarm, inputs.state)
        elif alarm.id == "optional-down":
            is_started = instance is not None and instance.state is State.STARTED and instance.action is None
            if instance is not None and is_started and inputs.now >= instance.since + ALARM_DELAY_S:
                yield alarm
        elif alarm.id != "standby-down" or (
            is_idle and inputs.now >= inputs.state.started_at + ALARM_DELAY_S
        ):
            yield alarm


def resource_alarms(name: str, svcname: str, status: ServiceStatus) -> Iterator[Finding]:
    """Report the dangers in a service's status, late copies, and what is down without being monitored."""
    for resource in status.resources:
        for danger in resource.dangers:
            yield Finding.of("resource-danger", ERROR, service=name, subject=resource.rid, reason=danger)
    yield from copy_alarms(name, svcname, status)
    down = ", ".join(part.rid for part in status.parts if part.standby and part.is_down)
    if down and not status.is_in_action:
        fix = command("svcmgr", "-s", svcname, "startstandby")
        yield Finding.of("standby-down", ERROR, fix, service=name, subject=down)
    if status.is_idle or status.is_in_action:
        return
    for part in status.parts:
        if part.optional and part.is_down and part.group in ("app", "container") and not part.is_watched:
            fix = command("svcmgr", "-s", svcname, "--cluster", "start", "--rid", part.rid)
            yield Finding.of("optional-down", WARNING, fix, service=name, subject=part.rid)


def prerequisite_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report services that this node could not start, because something is missing here."""
    for name, instance in inputs.state.instances.items():
        if name in inputs.problems.stale_mounts:  # it has an alarm of its own
            continue
        prerequisite = instance.health.missing_prerequisite
        if inputs.state.config.services[name].svcname in inputs.problems.without_systemd:
            yield Finding.of("cannot-start/systemd", ERROR, command("reboot", "-ff"), service=name)
        elif prerequisite and instance.state in _STOPPED_STATES and instance.action is None:
            reason, line = split_driver_message(prerequisite)
            if line:
                yield Finding.of(
                    "cannot-start/status-with-fix", ERROR, command(*line.split()), service=name, reason=reason
                )
            else:
                yield Finding.of("cannot-start/status", ERROR, service=name, reason=reason)


def all_frozen_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report services that are to run, but that operators have frozen on one node after the other."""
    state = inputs.state
    for name, instance in state.instances.items():
        should_run = instance.target is not None and instance.target.state is TargetState.ON
        is_frozen = instance.state is State.FROZEN_STOP and inputs.now >= instance.since + ALARM_DELAY_S
        has_own_alarm = instance.freeze and instance.freeze.who in (BY_SPLIT_BRAIN, FROZEN_BY_MONITOR)
        if should_run and is_frozen and not has_own_alarm:
            peers = [state.peers[node] for node in state.config.services[name].nodes if node in state.peers]
            if all(peer.state_of(name) is State.FROZEN_STOP for peer in peers):
                yield Finding.of(
                    "frozen-everywhere", ERROR, command(*unfreeze_words(state, name)), service=name
                )


def ignored_relation_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report cycles, unknown names, and nodes that obey no relation."""
    yield from sorted(_ignored_relations(inputs.state), key=lambda alarm: alarm.key)


def _ignored_relations(state: NodeState) -> Iterator[Finding]:
    graph = state.config.relations
    for cycle in graph.cycles:
        yield Finding.of(
            "relation-ignored/cycle", ERROR, service=cycle[0], subject=cycle[1], cycle=" -> ".join(cycle)
        )
    for name, relations in graph.of.items():
        unknown = {related for _, related, _ in relations if is_unknown(state, related)}
        for other in unknown:
            if graph.names(name, other, *NEEDS):
                yield Finding.of("relation-ignored/awaited", ERROR, service=name, subject=other)
            else:
                yield Finding.of("relation-ignored/unknown", ERROR, service=name, subject=other)
        for peer in listed_peers(state, name):
            if peer.is_openha:
                yield Finding.of("relation-ignored/openha", ERROR, service=name, subject=peer.node)


def missing_file_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report services that ran here and whose file is now missing or unreadable."""
    state = inputs.state
    for name, last_state in sorted(state.abandoned.items()):
        fix = command("hbmgr", "reload", "--force")
        yield Finding.of("service-unmanaged", ERROR, fix, service=name, state=last_state.name)
    if state.phase is not Phase.RUNNING:
        return
    unreadable_names = [name for name, _svcname in state.inherited if name not in state.instances]
    for name in unreadable_names:
        yield Finding.of("service-file-unreadable", ERROR, service=name)


def slow_action_alarms(inputs: AlarmInput) -> Iterator[Finding]:
    """Report each start or stop that takes unusually long, with its program and the time left."""
    # A start that has succeeded and only waits for a resource to become ready raises no alarm.
    for name, _, action, limit_s in long_actions(inputs.state, inputs.now):
        if action.unready:
            continue
        running_s = inputs.now - action.started_at
        yield Finding.of(
            "action-slow",
            WARNING,
            command("hbmgr", "stop", name, "--force"),
            service=name,
            subject=action.verb.value,
            running_s=round(running_s),
            left_s=round(limit_s - running_s) if running_s < limit_s else "",  # a slow unit has its own limit
            program=inputs.problems.awaited_programs.get(name, ""),
        )

"""Which services need somebody: failed, slow, frozen for a reason, down though started, or without a file?"""

from __future__ import annotations

from typing import Any, Iterator, Mapping

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import NodeState, Phase
from opensvc_hb.core.model.relations import CYCLE_ERROR, NEEDS
from opensvc_hb.core.model.states import Avail, ProbeStatus, State
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.queries.health import AgentStatus, alarms_of, check_result_text, probes_of, summary
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.core.queries.relations import is_unknown
from opensvc_hb.core.queries.takeover_candidates import candidates
from opensvc_hb.core.rules.monitor_table import MonitorVerdict
from opensvc_hb.core.rules.retry import failed_lately
from opensvc_hb.core.rules.running import RETRY_LATER_ID
from opensvc_hb.core.rules.situation import Rule
from opensvc_hb.core.services.negotiation import retry_blocker, unmonitored_problems
from opensvc_hb.core.services.resource_monitor import FROZEN_BY_MONITOR, matched_rules
from opensvc_hb.core.services.split_brain import BY_SPLIT_BRAIN
from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput
from opensvc_hb.daemon.alarms.causes import aside, failure_cause
from opensvc_hb.daemon.alarms.commands import rule_advice
from opensvc_hb.daemon.alarms.slow_actions import long_actions

ALARM_DELAY_S = 10.0  # an alarm waits this long, so that a repeated probe can answer first
_STOPPED_STATES = frozenset({State.STOPPED, State.FROZEN_STOP})
_UP_STATUSES = frozenset({Avail.UP, Avail.MIXED})
_MAY_RUN = frozenset({State.UNKNOWN, State.FROZEN_STOP})


def rule_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report the alarms of each service's rule, its freeze, its checks, and its monitored resources."""
    state = inputs.state
    for name, rule in inputs.rules.items():
        instance = state.instances[name]
        if _is_retrying(instance, rule, inputs.now):
            yield _retry_alarm(state, instance, inputs.now)
        elif rule.alarm and instance.state in (State.START_FAILED, State.STOP_FAILED):
            yield _failed_action_alarm(state, instance, rule)
        elif rule.alarm:
            yield _rule_alarm(state, instance, rule)
        yield from _freeze_alarms(instance)
        yield from _placement_alarms(instance)
        yield from _monitored_resource_alarms(state, instance, inputs.now)


def _failed_action_alarm(state: NodeState, instance: Instance, rule: Rule) -> Alarm:
    # Resources that are down after a failure are its result, so they are not listed.
    name = instance.service
    if instance.health.detail:
        cause_text = failure_cause(instance.health.detail, state.config.services[name].svcname)
    else:
        cause_text = f"hbmgr events {name} tells why"
    text, command = rule_advice(state, name, rule, cause_text)
    if instance.state is State.STOP_FAILED:
        return Alarm("stop-failed", text, command, name, rule.id)
    return Alarm("start-failed", text, command, name, rule.id)


def _rule_alarm(state: NodeState, instance: Instance, rule: Rule) -> Alarm:
    name = instance.service
    problems = summary(unmonitored_problems(state.config.services[name], instance))
    text, command = rule_advice(state, name, rule)
    return Alarm("service-rule", f"{problems or instance.state.name}: {text}", command, name, rule.id)


def _freeze_alarms(instance: Instance) -> Iterator[Alarm]:
    """Report a freeze after a split brain, or by the resource monitor."""
    name = instance.service
    freeze = instance.freeze
    if freeze is None:
        return
    if freeze.who == BY_SPLIT_BRAIN:
        text = "both nodes ran it, and it was stopped here: check its data, then type here:"
        yield Alarm("frozen-after-split-brain", text, f"hbmgr unfreeze {name}", name)
    if freeze.who == FROZEN_BY_MONITOR:
        text = f"{freeze.reason}, so the resource monitor stopped it: repair that, then type here:"
        yield Alarm("frozen-by-monitor", text, f"hbmgr unfreeze {name}", name)


def _placement_alarms(instance: Instance) -> Iterator[Alarm]:
    """Report each check that has not passed, and a service that should move but stays."""
    name = instance.service
    for check in instance.health.checks:
        if check.status is not ProbeStatus.UP:
            yield Alarm("check-failed", check_result_text(check), service=name, subject=check.rid)
    if instance.move is not None and instance.move.is_alarm:
        yield Alarm("service-stays", instance.move.text, service=name, subject=instance.move.rule_id)


def _monitored_resource_alarms(state: NodeState, instance: Instance, now: float) -> Iterator[Alarm]:
    name = instance.service
    for record in instance.monitored.resources:
        if record.status is None and record.downs_count:  # no rule matches until the probe after a restart
            text = f"{record.rid} is down{aside(record.detail)}: it is being restarted here"
            yield Alarm("resource-failed", text, service=name, subject=f"{record.rid} {record.rule_id}")
    for resource, rule in matched_rules(state, instance, now):
        if rule.verdict is MonitorVerdict.REST:
            continue
        record = instance.monitored.resource(resource.rid)
        text = f"{resource.rid} is {record.status_text}{aside(record.detail)}: {rule.sentence}"
        if rule.taker is not None:
            obstacles = [candidate.why for candidate in candidates(state, name) if candidate.why]
            text += aside("; ".join(obstacles))
        yield Alarm("resource-failed", text, service=name, subject=f"{resource.rid} {rule.id}")


def _is_retrying(instance: Instance, rule: Rule, now: float) -> bool:
    """Tell whether a failed start awaits a retry or is being retried; both show the same alarm."""
    failure = instance.next_start.failure
    is_starting = instance.state in (State.START_READY, State.STARTING)
    return rule.id == RETRY_LATER_ID or (is_starting and failure is not None and failed_lately(failure, now))


def _retry_alarm(state: NodeState, instance: Instance, now: float) -> Alarm:
    """Return the alarm for a failed start: its cause, the attempts so far, and the next retry."""
    failure = instance.next_start.failure
    name = instance.service
    assert failure is not None, "it is tried again"
    cause_text = failure_cause(instance.health.detail, state.config.services[name].svcname)
    problem = f"its start failed here{aside(cause_text)}"
    times = "1 time" if failure.count == 1 else f"{failure.count} times"
    if state.in_standby():
        text = f"{problem}, tried {times}; a node in standby does not try again; to end the standby:"
        return Alarm("start-retried", text, f"hbmgr online {state.config.node}", name)
    retry_obstacle = retry_blocker(state, instance, now)
    retry_in_s = max(0.0, (failure.retry_at or now) - now)
    when = f"not now: {retry_obstacle}" if retry_obstacle else f"the next try in {retry_in_s:.0f} s"
    return Alarm("start-retried", f"{problem}, tried {times}; {when}; at once:", f"hbmgr retry {name}", name)


def earlier_failure_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report the nodes on which the last start of a service failed, until a start succeeds there."""
    state = inputs.state
    for name, instance in state.instances.items():
        service = state.config.services[name]
        error = instance.next_start.last_error
        target_is_off = instance.target is not None and instance.target.state is TargetState.OFF
        if len(service.nodes) < 2 or target_is_off:
            continue
        advice_text = "so a takeover may fail; after the repair, test a start with:"
        if error is not None and instance.state in _STOPPED_STATES:
            cause_text = f" ({failure_cause(error, service.svcname)})" if error else ""
            problem = f"its last start here failed{cause_text}, {advice_text}"
            yield Alarm("start-failed-earlier", problem, _trial(service, state.config.node), name)
        for peer in listed_peers(state, name):
            peer_entry = peer.table.get(name)
            if peer_entry is not None and peer_entry.start_failed and peer_entry.state in _STOPPED_STATES:
                problem = f"its last start on {peer.node} failed (see hbmgr status there), {advice_text}"
                yield Alarm("peer-start-failed-earlier", problem, _trial(service, peer.node), name, peer.node)


def _trial(service: Service, node: str) -> str:
    """Return the command that really starts a service on a node."""
    name = service.name
    return f"hbmgr drill {name}" if len(service.nodes) == 2 else f"hbmgr switch {name} --to {node}"


def unknown_status_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services whose status on this node is unknown."""
    for name, instance in inputs.state.instances.items():
        may_run = instance.verified and instance.resources is Avail.UNKNOWN and instance.state in _MAY_RUN
        if may_run and inputs.now >= instance.since + ALARM_DELAY_S:
            reason_text = aside(instance.health.detail)
            svcname = inputs.state.config.services[name].svcname
            problem = f"whether it runs here is unknown{reason_text}, so this node does not take it over:"
            yield Alarm("status-unknown", problem, f"svcmgr -s {svcname} print status", name)


def stopped_but_up_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services that were started manually here, because another node will also start them."""
    for name, instance in inputs.state.instances.items():
        is_stopped = instance.verified and instance.action is None and instance.state in _STOPPED_STATES
        stray = inputs.problems.strays.get(name)
        if stray is not None and stray.stopped_at == instance.since:
            svcname = inputs.state.config.services[name].svcname
            problem = (
                f"it is stopped here, but a part of it is up ({'; '.join(stray.texts)}): if the other node "
                "runs it, both use that part; release it by hand, or stop the service here:"
            )
            yield Alarm("up-though-stopped", problem, f"svcmgr -s {svcname} --cluster stop", name)
        elif (
            is_stopped and instance.resources in _UP_STATUSES and inputs.now >= instance.since + ALARM_DELAY_S
        ):
            svcname = inputs.state.config.services[name].svcname
            extent = "all" if instance.resources is Avail.UP else "a part"
            problem = (
                f"it is stopped here, but {extent} of it is up: if the other node runs it, both write to its "
                f"data; svcmgr -s {svcname} print status shows what is up; to stop it here:"
            )
            yield Alarm("up-though-stopped", problem, f"svcmgr -s {svcname} --cluster stop", name)


def resource_problems(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report problems that resources find on this machine, such as a disk that the system mounts."""
    for alarm in inputs.problems.resources:
        instance = inputs.state.instances.get(alarm.service)
        # A running service has its own alarms for resources that are down. After a boot, they need time.
        is_idle = instance is not None and instance.state in _STOPPED_STATES and instance.action is None
        if alarm.id != "standby-down" or (is_idle and inputs.now >= inputs.state.started_at + ALARM_DELAY_S):
            yield alarm


def resource_alarms(name: str, svcname: str, status_document: Mapping[str, Any]) -> Iterator[Alarm]:
    """Report the dangers in a service's status document, and its `always_on` resources that are down."""
    for rid, alarm_text in alarms_of(status_document):
        yield Alarm("resource-danger", f"{rid}: {alarm_text}", service=name, subject=rid)
    standby_probes = (probe for probe in probes_of(status_document) if probe.standby)
    down = ", ".join(probe.rid for probe in standby_probes if probe.status is AgentStatus.DOWN)
    if down and not status_document.get("in_hand"):
        problem = f"{down}: down, but must stay up on this node without the service (always_on); to start it:"
        yield Alarm("standby-down", problem, f"svcmgr -s {svcname} startstandby", name, down)


def prerequisite_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services that this node could not take over, because something is missing here."""
    for name, instance in inputs.state.instances.items():
        prerequisite = instance.health.missing_prerequisite
        if prerequisite and instance.state in _STOPPED_STATES and instance.action is None:
            yield Alarm("cannot-start", f"it could not start here: {prerequisite}", service=name)


def all_frozen_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services that are to run, but that operators have frozen on one node after the other."""
    state = inputs.state
    for name, instance in state.instances.items():
        should_run = instance.target is not None and instance.target.state is TargetState.ON
        is_frozen = instance.state is State.FROZEN_STOP and inputs.now >= instance.since + ALARM_DELAY_S
        has_own_alarm = instance.freeze and instance.freeze.who in (BY_SPLIT_BRAIN, FROZEN_BY_MONITOR)
        if should_run and is_frozen and not has_own_alarm:
            peers = [state.peers[node] for node in state.config.services[name].nodes if node in state.peers]
            if all(peer.state_of(name) is State.FROZEN_STOP for peer in peers):
                problem = "its target is on, but it is frozen on all its nodes; to start it here:"
                yield Alarm("frozen-everywhere", problem, f"hbmgr unfreeze {name}", name)


def ignored_relation_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report circles, unknown names, and nodes that obey no relation."""
    for name, subject, reason in sorted(_ignored_relations(inputs.state)):
        yield Alarm("relation-ignored", f"a relation is ignored: {reason}", service=name, subject=subject)


def _ignored_relations(state: NodeState) -> Iterator[tuple[str, str, str]]:
    """Yield the service, the other service or node, and the reason."""
    graph = state.config.relations
    for cycle in graph.circles:
        yield cycle[0], cycle[1], CYCLE_ERROR.format(" -> ".join(cycle))
    for name, relations in graph.of.items():
        unknown = {related for _, related, _ in relations if is_unknown(state, related)}
        for other in unknown:
            is_awaited = graph.names(name, other, *NEEDS)
            risk = ", and a takeover would wait for it" if is_awaited else ""
            yield name, other, f"no node has a heartbeat service {other}{risk}: correct the name"
        for peer in listed_peers(state, name):
            if peer.is_openha:
                yield name, peer.node, f"{peer.node} runs OpenHA"


def missing_file_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services that ran here and whose file is now missing or unreadable."""
    state = inputs.state
    for name, last_state in sorted(state.abandoned.items()):
        problem = (
            f"its file is gone, or has no heartbeat section any more, and it was {last_state.name} here: it "
            "is unmanaged now. Put the file back; or, if it has ended or has another name now:"
        )
        yield Alarm("service-unmanaged", problem, "hbmgr reload --force", name)
    if state.phase is not Phase.RUNNING:
        return
    unreadable_names = [name for name, _svcname in state.inherited if name not in state.instances]
    for name in unreadable_names:
        problem = (
            "it ran here when this daemon started, and its file cannot be read: the guardian stops "
            "it when the lease expires. Fix the file, then check the service"
        )
        yield Alarm("service-file-unreadable", problem, service=name)


def slow_action_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report each start or stop that takes unusually long, with its program and the time left."""
    # A start that has succeeded and only waits for a resource to become ready raises no alarm.
    for name, _, action, limit_s in long_actions(inputs.state, inputs.now):
        if action.unready:
            continue
        running_s = inputs.now - action.started_at
        verb = action.verb.value
        program = inputs.problems.awaited_programs.get(name)
        waiting_text = f", and waits for {program}" if program else ""
        text = f"its {verb} has run for {running_s:.0f} s{waiting_text}"
        time_left_text = f"it is ended in {max(0.0, limit_s - running_s):.0f} s ({verb}_timeout)"
        text += f"; {time_left_text}; at once:"
        yield Alarm("action-slow", text, f"hbmgr stop {name} --force", name, subject=verb, severity=WARNING)

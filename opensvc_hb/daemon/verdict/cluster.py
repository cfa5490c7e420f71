"""The one list of findings, and the verdict that follows from it.

Each node joins the same reports in the same order, so all nodes that hear each other agree. Pure.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from opensvc_hb.core.model.node_state import Liveness, NodeState, Phase
from opensvc_hb.core.model.states import UP, State
from opensvc_hb.core.queries.relations import nodes_in
from opensvc_hb.core.queries.remedy import unfreeze_words
from opensvc_hb.core.takeover_forecast import Answer, Readiness, forecast_takeovers, not_ready, unknown
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.daemon.verdict.paths import tied_to_cable, with_path_names
from opensvc_hb.daemon.verdict.protection import ServiceJudge, why_no_report
from opensvc_hb.daemon.verdict.records import (
    Evidence,
    NodeReport,
    Protection,
    ServiceReport,
    ServiceVerdict,
)
from opensvc_hb.node.finding.catalog import ALARMS
from opensvc_hb.node.finding.entries import names_text
from opensvc_hb.node.finding.headline import headline, services_text
from opensvc_hb.node.finding.record import Finding, Severity, command
from opensvc_hb.node.findings import WELL

_QUIET_COUNT_TEXTS = {Protection.OFF: "off", Protection.ACCEPTED: "accepted as unprotected"}
# The alarms that repeat what a peer's heartbeat says, each with the peer's own alarms that say it better.
_ORIGINALS = {key: alarm.screen.repeats for key, alarm in ALARMS.items() if alarm.screen.repeats}
SHOWN_S = 3600.0


@dataclass(frozen=True)
class ClusterVerdict:
    """What each output shows."""

    level: str  # the worst severity of the findings, or `WELL`
    text: str  # the first line
    findings: Sequence[Finding]
    services: Mapping[str, ServiceVerdict]
    own_report: NodeReport
    own_alarms: Sequence[Finding]  # the alarms of which this node sends notifications
    failure_notes: Sequence[str] = ()

    @property
    def lasting_answers(self) -> Mapping[str, Answer] | None:
        """This node's answers if all is well, and if it is ready for each service; otherwise None."""
        answers = {name: service.answer for name, service in self.own_report.services.items()}
        is_ready = all(answer.readiness is Readiness.READY for answer in answers.values())
        return answers if is_ready and not self.findings else None


def judge_cluster(inputs: AlarmInput, evidence: Evidence) -> ClusterVerdict:
    state = inputs.state
    own_report = make_report(inputs, evidence)
    reports = dict(sorted({**evidence.reports, state.config.node: own_report}.items()))
    services: dict[str, ServiceReport] = {}
    for report in (*reports.values(), own_report):
        services.update(report.services)
    judge = ServiceJudge(state, reports, evidence)
    verdicts = {name: judge.verdict(name, service) for name, service in sorted(services.items())}

    found = [finding for report in reports.values() for finding in report.findings]
    found = _with_checks(found, list(_check_findings(state, services, evidence)))
    found = [tied_to_cable(finding, state.config, reports) for finding in found]
    found = [with_path_names(finding, state.config) for finding in found]
    own_alarms = [each for each in found if each.node == state.config.node or each.id == "nodes-differ"]
    findings = [*_without_repetitions(found), *_service_findings(verdicts), *_node_findings(state, reports)]
    severities = {finding.severity for finding in findings}
    failures = failure_counts(reports.values())
    return ClusterVerdict(
        level=next((severity.value for severity in Severity if severity in severities), WELL),
        text=_first_line(findings, verdicts, inputs.problems.self_check, failures),
        findings=findings,
        services=verdicts,
        own_report=own_report,
        own_alarms=[finding for finding in own_alarms if finding.is_alarm],
        failure_notes=failure_notes(failures),
    )


def make_report(inputs: AlarmInput, evidence: Evidence) -> NodeReport:
    """Return what this node sends to the others."""
    state = inputs.state
    node = state.config.node
    can_power_off = {peer: status.can_power_off for peer, status in inputs.problems.fences.items()}
    answers = forecast_takeovers(state, inputs.now, can_power_off, evidence.earlier_answers)
    services = {}
    for name, instance in state.instances.items():
        service = state.config.services[name]
        answer = answers.get(name) or not_ready(f"its file on {node} names no other node")
        if evidence.is_overdue and answer.readiness is Readiness.READY:
            answer = unknown(f"the last check of {node} is too old", "hbmgr check")
        target = instance.target.state if instance.target is not None else None
        is_accepted = not evidence.accepted.isdisjoint((name, service.svcname))
        unfreeze = command(*unfreeze_words(state, name)).line if instance.state is State.FROZEN_START else ""
        compared = inputs.problems.compared_copies.get(service.svcname)
        failure_count = own_failure_count(inputs, name)
        services[name] = ServiceReport(
            service.svcname, service.nodes, target, answer, is_accepted, unfreeze, compared, failure_count
        )
    findings = [alarm._replace(node=node) for alarm in alarms(inputs)]
    if state.phase is not Phase.RUNNING:
        facts = {"phase": state.phase.value}
        findings.append(
            Finding("node-not-reporting", Severity.UNKNOWN, "", node, facts, variant="phase", node=node)
        )
    for name in _unknown_accepted_names(state, evidence):
        fix = command("hbmgr", "reload")
        findings.append(
            Finding(
                "needs-repair", Severity.WARNING, "", name, fix=fix, variant="unknown-accepted", node=node
            )
        )
    return NodeReport(findings, services, inputs.problems.unplugged, inputs.problems.page_url)


def _unknown_accepted_names(state: NodeState, evidence: Evidence) -> list[str]:
    """Return the names in `accept_unprotected` that no node has; none while a node has not reported."""
    if not evidence.accepted or not set(state.peers).issubset(evidence.reports):
        return []
    names = set(evidence.accepted)
    for name, service in state.config.services.items():
        names -= {name, service.svcname}
    for report in evidence.reports.values():
        for name, reported in report.services.items():
            names -= {name, reported.svcname}
    return sorted(names)


def _check_findings(
    state: NodeState, services: Mapping[str, ServiceReport], evidence: Evidence
) -> Iterator[Finding]:
    """Yield what the checks and comparisons of all nodes have found, with the services' hb names."""
    names = {service.svcname: name for name, service in services.items()}
    for (_node, svcname), findings in sorted(evidence.checked.items()):
        if not svcname or svcname in names:
            yield from (finding._replace(service=names.get(svcname, "")) for finding in findings)
    for (node, svcname), findings in sorted(evidence.compared.items()):
        active_nodes = nodes_in(state, names.get(svcname, ""), UP) if findings else []
        if active_nodes and node not in active_nodes:
            yield from (finding._replace(service=names[svcname]) for finding in findings)


def _with_checks(alarm_findings: Sequence[Finding], checked: Sequence[Finding]) -> list[Finding]:
    """Join both lists. A check names the line and the fix, so it replaces the status's shorter alarm."""
    explained = {(each.node, each.service, each.id) for each in checked}
    kept = [each for each in alarm_findings if (each.node, each.service, each.id) not in explained]
    return [*kept, *checked]


def _without_repetitions(findings: Sequence[Finding]) -> Iterator[Finding]:
    present = {(finding.node, finding.service, finding.id) for finding in findings}
    for finding in findings:
        originals = {(finding.subject, finding.service, kind) for kind in _ORIGINALS.get(finding.id, ())}
        if present.isdisjoint(originals):
            yield finding


def _service_findings(verdicts: Mapping[str, ServiceVerdict]) -> Iterator[Finding]:
    for name, verdict in verdicts.items():
        if verdict.finding is not None:
            yield verdict.finding._replace(service=name)


def _node_findings(state: NodeState, reports: Mapping[str, NodeReport]) -> Iterator[Finding]:
    """Yield the nodes that are in standby, and those whose findings are unknown and that have no alarm."""
    for order in state.standby:
        if order.is_standby and order.node in state.config.nodes:
            yield Finding(
                "node-in-standby",
                Severity.CHOSEN,
                subject=order.node,
                facts={
                    "who": order.who,
                    "given_on": order.given_on,
                    "when": order.wall,
                    "reason": order.reason,
                },
                fix=command("hbmgr", "online", order.node),
                variant="reason" if order.reason else "",
            )
    for node, peer in sorted(state.peers.items()):
        if node in reports or state.in_standby(node):
            continue
        if peer.liveness is Liveness.ALIVE:
            yield Finding(
                "node-not-reporting", Severity.UNKNOWN, subject=node, quoted=why_no_report(state, node)
            )
        elif peer.liveness in (Liveness.UNPROVEN, Liveness.RESTARTING, Liveness.LEFT):
            yield Finding("node-not-reporting", Severity.UNKNOWN, subject=node, variant="unheard")


def _first_line(
    findings: Sequence[Finding],
    verdicts: Mapping[str, ServiceVerdict],
    hints: Sequence[Finding],
    failures: Mapping[str, int],
) -> str:
    if findings:
        return headline(findings)
    counts = Counter(verdict.protection for verdict in verdicts.values())
    quiet = [services_text(counts[kind], text) for kind, text in _QUIET_COUNT_TEXTS.items() if counts[kind]]
    text = "all is well now" if failures else "all is well"
    # The risk changes no level and no exit code, but a person may read only this line.
    exposed_count = sum(hint.variant == "disk-unprotected" for hint in hints)
    if exposed_count:
        text += f", except that {services_text(exposed_count, 'on an unprotected shared disk')}"
    if failures:
        text += f"; {failures_text(failures)}"
    return "; ".join([text, *quiet])


def own_failure_count(inputs: AlarmInput, name: str) -> int:
    return sum(inputs.now - at < SHOWN_S for at in inputs.problems.failures.get(name, ()))


def failure_counts(reports: Iterable[NodeReport]) -> Mapping[str, int]:
    """Return the sum of all nodes, for each service that has failed."""
    counts: Counter[str] = Counter()
    for report in reports:
        counts += Counter({name: service.failure_count for name, service in report.services.items()})
    return counts


def failure_notes(counts: Mapping[str, int]) -> list[str]:
    """Return a note for each count, the highest first."""
    notes = []
    for count in sorted(set(counts.values()), reverse=True):
        names = sorted(name for name in counts if counts[name] == count)
        text = f"restarted or moved after a failure {_times(count)} in the last hour"
        notes.append(f"{names_text(names)}: {text}; see: hbmgr events {names[0]}")
    return notes


def failures_text(counts: Mapping[str, int]) -> str:
    """Return the words for the first line."""
    if len(counts) > 1:
        return f"{len(counts)} services have failed in the last hour"
    [(name, count)] = counts.items()
    return f"{name} has failed {_times(count)} in the last hour"


def _times(count: int) -> str:
    return "once" if count == 1 else f"{count} times"

"""Tells whether a service would survive the death of its node. It would if another node is ready.

A node is ready only with three pieces of evidence: its rules would start the service, it has checked what the
start needs, and it does not differ from the running node. Without one of them the answer is unknown. Pure.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from opensvc_hb.core.commands.target_commands import is_new
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import FAILED, PERMISSIVE, TRANSITIONAL, UP, State
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.queries.relations import states_by_node
from opensvc_hb.core.queries.remedy import command_for_peer
from opensvc_hb.core.queries.summarise import resources_up
from opensvc_hb.core.queries.takeover_candidates import may_report
from opensvc_hb.core.takeover_forecast import READY, Answer, Readiness, chosen, not_ready, unknown
from opensvc_hb.daemon.verdict.records import (
    Evidence,
    NodeReport,
    Protection,
    ServiceReport,
    ServiceVerdict,
)
from opensvc_hb.node.finding.causes import SPARES
from opensvc_hb.node.finding.edge import fix_of_line
from opensvc_hb.node.finding.record import Finding, Fix, Severity, command

# The ID and the severity of the finding about a service that is not protected.
_PROTECTION_FINDINGS = {
    Protection.TWICE: ("service-twice", Severity.ERROR),
    Protection.DOWN: ("service-down", Severity.ERROR),
    Protection.UNPROTECTED: ("not-protected", Severity.WARNING),
    Protection.UNKNOWN: ("protection-unknown", Severity.UNKNOWN),
    Protection.CHOSEN: ("unprotected-by-choice", Severity.CHOSEN),
}
_ACCEPTABLE = (Protection.UNPROTECTED, Protection.UNKNOWN, Protection.CHOSEN)


@dataclass(frozen=True)
class ServiceJudge:
    """Judges services by the heartbeats, and by the reports of all nodes, this one included."""

    state: NodeState
    reports: Mapping[str, NodeReport]
    evidence: Evidence

    def verdict(self, name: str, service: ServiceReport) -> ServiceVerdict:
        states = dict(sorted(states_by_node(self.state, name).items()))
        active_nodes = [node for node, state in states.items() if state in UP]
        if not active_nodes:
            return self._not_running(name, service, states)
        if len(active_nodes) > 1:
            return _concluded(Protection.TWICE, "", nodes=" and ".join(active_nodes))
        verdict = self._running(name, service, active_nodes[0], states[active_nodes[0]])
        versions = [report.services[name] for report in self.reports.values() if name in report.services]
        if verdict.protection in _ACCEPTABLE and any(version.is_accepted for version in versions):
            return replace(verdict, protection=Protection.ACCEPTED, finding=None)
        return verdict

    def _not_running(self, name: str, service: ServiceReport, states: Mapping[str, State]) -> ServiceVerdict:
        if service.target is TargetState.OFF:
            for node, state in states.items():
                # A failed stop has an alarm, which may come later than the node's heartbeat.
                if state is State.STOP_FAILED and not self._has_alarm(name, node):
                    return _concluded(Protection.UNKNOWN, "changing", state=state.name, active=node)
            return ServiceVerdict(Protection.OFF)
        for node, state in states.items():
            if state in TRANSITIONAL:
                return _concluded(Protection.UNKNOWN, "changing", state=state.name, active=node)
        unknown_nodes = [node for node in service.nodes if states.get(node, State.UNKNOWN) is State.UNKNOWN]
        if service.target is TargetState.HELD and unknown_nodes:
            return _concluded(Protection.CHOSEN, "held-unseen", nodes=" and ".join(unknown_nodes))
        if service.target is TargetState.HELD:
            return _concluded(Protection.CHOSEN, "held-stopped", command("hbmgr", "on", name))
        may_be_taken_over = self.state.lease.is_expired and bool(unknown_nodes)
        for node, state in states.items():
            if state in FAILED and self._has_parts_up(name, node) and not may_be_taken_over:
                fix = command("hbmgr", "status", name)
                return _concluded(Protection.DOWN, "in-part", fix, state=state.name, active=node)
        if unknown_nodes:
            if any(self._is_about_to_report(name, node) for node in service.nodes):
                return _concluded(Protection.UNKNOWN, "unseen")
            gone_nodes = {node for node, peer in self.state.peers.items() if peer.is_gone}
            variant = "" if gone_nodes.issuperset(unknown_nodes) else "unseen"
            return _concluded(Protection.DOWN, variant, command("hbmgr", "status", name))
        if service.target is None and set(states.values()) == {State.FROZEN_STOP}:
            return _concluded(Protection.CHOSEN, "frozen-everywhere", command("hbmgr", "on", name))
        if self._is_between_nodes(name, states):
            return _concluded(Protection.UNKNOWN, "waiting")
        return _concluded(Protection.DOWN, "", command("hbmgr", "status", name))

    def _has_alarm(self, name: str, node: str) -> bool:
        findings = self.reports[node].findings if node in self.reports else ()
        return any(finding.service == name and finding.is_alarm for finding in findings)

    def _has_parts_up(self, name: str, node: str) -> bool:
        """Tell whether a failed start or stop may have left something that serves clients."""
        peer = self.state.peers.get(node)
        return resources_up(self.state.instances[name]) if peer is None else peer.table[name].resources_up

    def _is_between_nodes(self, name: str, states: Mapping[str, State]) -> bool:
        """Tell whether a stopped service only waits for its turn; a wait that lasts raises an alarm."""
        if State.STOPPED not in states.values() or not states.keys() <= self.reports.keys():
            return False
        for report in self.reports.values():
            for finding in report.findings:
                if finding.severity is Severity.ERROR and finding.service in ("", name):
                    return False
        return set(states.values()) <= PERMISSIVE

    def _is_about_to_report(self, name: str, node: str) -> bool:
        """Tell whether a node's state of a service is missing only because a daemon has just started."""
        peer = self.state.peers.get(node)
        if peer is None:
            return name in self.state.instances and not self.state.instances[name].verified
        if peer.liveness is Liveness.ALIVE:
            return name not in peer.table and may_report(self.state.config, peer, self.state.step_at)
        return peer.liveness in (Liveness.UNPROVEN, Liveness.RESTARTING)

    def _running(self, name: str, service: ServiceReport, active_node: str, state: State) -> ServiceVerdict:
        answers = {node: self._answer(name, service, node) for node in service.nodes if node != active_node}
        if not answers:
            return _concluded(Protection.CHOSEN, "one-node", active=active_node)
        if service.target is TargetState.HELD:
            held = dict.fromkeys(answers, chosen("it is held", f"hbmgr on {name}"))
            instance = self.state.instances.get(name)  # only a peer may have the service
            reason = "" if instance is None or instance.target is None else instance.target.reason
            verdict = _concluded(Protection.CHOSEN, "held", command("hbmgr", "on", name), reason=reason)
            return replace(verdict, answers=held)
        if state is State.FROZEN_START and not self.state.config.policies.takeover_frozen:
            cause = f"it is frozen on {active_node} while it runs, so no node would take it over"
            fix = self._unfreeze_fix(name, active_node)
            verdict = _concluded(Protection.CHOSEN, "frozen", fix, active=active_node)
            return replace(verdict, answers=dict.fromkeys(answers, chosen(cause)))
        for node, answer in answers.items():
            if answer.readiness is Readiness.READY and not self._has_compared(name, active_node, node):
                answers[node] = unknown(f"{active_node} has not compared the data on {node} with its own yet")
        return _verdict_of_answers(answers)

    def _has_compared(self, name: str, active_node: str, node: str) -> bool:
        """Only the running node can tell that a copy is current, and only for the spare's present daemon."""
        reported = self.reports[active_node].services.get(name) if active_node in self.reports else None
        if reported is None:
            return not (name in self.state.instances and self.state.config.services[name].copy_limit_s)
        is_here = node == self.state.config.node
        incarnation = self.state.incarnation if is_here else self.state.peers[node].incarnation
        return reported.compared is None or reported.compared.get(node) == incarnation

    def _unfreeze_fix(self, name: str, node: str) -> Fix | None:
        """Only the node itself knows whether its agent has the service frozen."""
        instance = self.state.instances.get(name)
        if instance is not None and is_new(instance, self.state.peers.values()):
            return command("hbmgr", "on", name)
        reported = self.reports[node].services.get(name) if node in self.reports else None
        if reported is not None and reported.unfreeze:
            return fix_of_line(reported.unfreeze, node)
        return command("hbmgr", "unfreeze", name, node=node)

    def _answer(self, name: str, service: ServiceReport, node: str) -> Answer:
        """Return the first reason against a node, or else the first doubt."""
        doubt = READY
        for answer in self._partial_answers(name, service, node):
            if answer.readiness is Readiness.NOT_READY:
                return answer
            if doubt is READY and answer.readiness is Readiness.UNKNOWN:
                doubt = answer
        return doubt

    def _partial_answers(self, name: str, service: ServiceReport, node: str) -> Iterator[Answer]:
        if self.state.in_standby(node):
            yield chosen(f"{node} is in maintenance mode", f"hbmgr online {node}")
        report = self.reports.get(node)
        reported = report.services.get(name) if report is not None else None
        if reported is not None:
            yield reported.answer
        # A heartbeat may be newer than the report.
        yield self._by_heartbeat(name, node)
        if report is None or reported is None:
            yield unknown(why_no_report(self.state, node))
            return
        yield from self._by_checks(service.svcname, node)
        for needed in reported.answer.needs:
            for answer in self._by_checks(report.services[needed].svcname, node):
                yield replace(answer, cause=f"it needs {needed}, and {answer.cause}")

    def _by_heartbeat(self, name: str, node: str) -> Answer:
        lacks_service = not_ready(f"{node} does not have it, or has it disabled")
        if node == self.state.config.node:
            return READY if name in self.state.instances else lacks_service
        peer = self.state.peers.get(node)
        if peer is None:
            return not_ready(f"{node} is no node of the cluster")
        if self._is_about_to_report(name, node):
            return unknown(f"the daemon of {node} restarts, or was not heard yet")
        if peer.liveness is Liveness.ONE_WAY:
            return not_ready(f"{node} does not hear {self.state.config.node}")
        if peer.liveness is not Liveness.ALIVE:
            return not_ready(f"{node} is not heard")
        entry = peer.table.get(name)
        if entry is None:
            return lacks_service
        if entry.state is State.FROZEN_STOP:
            return chosen(f"it is frozen on {node}", command_for_peer(peer, name))
        if entry.state is State.UNKNOWN or entry.state in TRANSITIONAL:
            return unknown(f"it is {entry.state.name} on {node}")
        if entry.state is not State.STOPPED:
            return not_ready(f"it is {entry.state.name} on {node}", command_for_peer(peer, name))
        if entry.problem and node not in self.reports:
            return not_ready(f"{node} cannot start it: {entry.problem}")
        return unknown(f"{node} reports: {entry.problem}") if entry.problem else READY

    def _by_checks(self, svcname: str, node: str) -> Iterator[Answer]:
        checked = self.evidence.checked.get((node, svcname))
        compared = self.evidence.compared.get((node, svcname))
        if checked is None:
            yield unknown(f"{node} has not checked yet what the start needs", "hbmgr check")
        if compared is None:
            yield unknown(f"{node} was not compared with the running node yet", "hbmgr check")
        yield from _answers_of(node, [*(checked or ()), *(compared or ())])


def why_no_report(state: NodeState, node: str) -> str:
    if state.peers[node].is_openha:
        return f"{node} runs OpenHA, which reports no findings"
    return f"{node} has not reported its findings: its daemon has just started, or its release is older"


def _answers_of(node: str, findings: Sequence[Finding]) -> Iterator[Answer]:
    for finding in findings:
        cause = finding.cause.removesuffix(":")
        if finding.subject != node:  # a difference names its node
            cause = f"on {node}: {cause}"
        if finding.severity is Severity.ERROR:
            yield not_ready(cause, finding.command)
        elif finding.severity is Severity.UNKNOWN:
            yield unknown(cause, finding.command)


def _verdict_of_answers(answers: Mapping[str, Answer]) -> ServiceVerdict:
    readinesses = {answer.readiness for answer in answers.values()}
    if Readiness.READY in readinesses:
        return ServiceVerdict(Protection.PROTECTED, answers=answers)
    if Readiness.UNKNOWN in readinesses:
        protection = Protection.UNKNOWN
    elif all(answer.is_chosen for answer in answers.values()):
        protection = Protection.CHOSEN
    else:
        protection = Protection.UNPROTECTED
    facts = {"reasons": "; ".join(answer.cause for answer in answers.values()), SPARES: " ".join(answers)}
    fixes = (fix_of_line(answer.fix, node) for node, answer in answers.items())
    fix = next(filter(None, fixes), None)
    return replace(
        _concluded(protection, "", fix, fix_node=fix.node if fix else "", **facts), answers=answers
    )


def _concluded(
    protection: Protection, variant: str, fix: Fix | None = None, /, **facts: str
) -> ServiceVerdict:
    finding_id, severity = _PROTECTION_FINDINGS[protection]
    return ServiceVerdict(protection, Finding(finding_id, severity, facts=facts, fix=fix, variant=variant))

"""The records of the verdict, and the form in which a node's report travels. Pure."""

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.takeover_forecast import Answer
from opensvc_hb.node.comparison_records import Remark
from opensvc_hb.node.finding.encoding import decode_reported, encode_reported
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.findings import HealthScope
from opensvc_hb.node.json_records import read_record


@dataclass(frozen=True)
class ServiceReport:
    """What a node says of one of its services. A peer that lacks the service judges it by this."""

    svcname: str
    nodes: tuple[str, ...]
    target: TargetState | None
    answer: Answer  # whether the rules would start the service on that node
    is_accepted: bool = False  # whether `accept_unprotected` names the service
    unfreeze: str = ""  # the command that ends a FROZEN_START on that node
    # The incarnation of each node whose copied data are known to be current; None without such data.
    compared: Mapping[str, int] | None = None
    failure_count: int = 0  # how often that node has restarted or moved it after a failure, in the last hour


@dataclass(frozen=True)
class NodeReport:
    """What a node sends to the others: its alarms, and its answer for each service."""

    findings: Sequence[Finding]
    services: Mapping[str, ServiceReport]
    # For each used interface without a link, the svcnames that have an address on it.
    unplugged: Mapping[str, Sequence[str]] = field(default_factory=dict)
    page_url: str = ""


@dataclass(frozen=True)
class Evidence:
    """What the verdict needs beyond this node's state and alarms."""

    reports: Mapping[str, NodeReport] = field(default_factory=dict)  # the current reports of the peers
    # By node and svcname, what that node's check of the service has found. The svcname "" is the node itself.
    checked: Mapping[tuple[str, str], Sequence[Finding]] = field(default_factory=dict)
    # By node and svcname, how that node differs from the one that runs the service.
    compared: Mapping[tuple[str, str], Sequence[Finding]] = field(default_factory=dict)
    notes: Mapping[str, str] = field(default_factory=dict)  # by svcname, from the node that runs it
    remarks: Sequence[Remark] = ()  # further notes, from any node
    is_overdue: bool = False  # whether this node's checks are too old
    accepted: frozenset[str] = frozenset()  # `accept_unprotected` of hb.conf
    health_warns_of: HealthScope = HealthScope.ALL  # that setting of hb.conf
    # This node's last answers, if the services that run here may keep theirs.
    earlier_answers: Mapping[str, Answer] | None = None


class Protection(enum.Enum):
    """Whether a service would survive the death of its node."""

    TWICE = "twice"
    DOWN = "down"
    UNPROTECTED = "unprotected"
    UNKNOWN = "unknown"
    CHOSEN = "chosen"
    ACCEPTED = "accepted"
    OFF = "off"
    PROTECTED = "protected"


@dataclass(frozen=True)
class ServiceVerdict:
    """A service's protection, with its reason and the answer of each spare node."""

    protection: Protection
    finding: Finding | None = None  # why the service is not protected, unless that is accepted
    answers: Mapping[str, Answer] = field(default_factory=dict)


def encode_report(report: NodeReport) -> dict[str, Any]:
    services = {}
    for name, service in report.services.items():
        services[name] = {
            **vars(service),
            "target": service.target.value if service.target else None,
            "answer": {**vars(service.answer), "readiness": service.answer.readiness.value},
        }
    findings = [encode_reported(finding) for finding in report.findings]
    return {**vars(report), "findings": findings, "services": services, "unplugged": dict(report.unplugged)}


def decode_report(node: str, document: Any) -> NodeReport | None:
    """Return a peer's report; None if this release cannot read it. Unknown keys are ignored."""
    try:
        findings = [decode_reported(fields, node) for fields in document["findings"]]
        report = read_record(NodeReport, {**document, "findings": []})
    except (LookupError, TypeError, ValueError, AttributeError):
        return None
    return replace(report, findings=findings)

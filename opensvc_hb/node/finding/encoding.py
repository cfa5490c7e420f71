"""The JSON forms of a finding: in the status document, and in the report to the peers.

Both carry the values and the words. The reader may be of another release, so it shows the sender's words, and
it needs no key that 0.4.0 did not send. Pure.
"""

from __future__ import annotations

from typing import Any, Mapping, Optional

from opensvc_hb.node.finding.edge import cause_in_old_status, finding_of_error_line, fix_of_line
from opensvc_hb.node.finding.record import Finding, Fix, Severity
from opensvc_hb.node.status_types import AlarmStatus, FindingStatus, FixStatus


def encode_alarm(finding: Finding) -> AlarmStatus:
    return {
        "id": finding.id,
        "service": finding.service,
        "subject": finding.subject,
        "severity": finding.severity.value,
        "text": finding.line,
        "command": finding.command,
    }


def encode_status(finding: Finding) -> FindingStatus:
    return {
        **encode_alarm(finding),
        "node": finding.node,
        "advisory": finding.is_advisory,
        "cause": finding.cause,
        "variant": finding.variant,
        "facts": dict(finding.facts),
        "fix": _encode_fix(finding.fix),
    }


def decode_status(fields: Mapping[str, Any], node: str = "") -> Finding:
    """Return a finding or an alarm of a status document. An alarm names no node, so `node` does."""
    return Finding(
        id=fields.get("id", ""),
        severity=Severity(fields.get("severity", "error")),
        service=fields["service"],
        subject=fields.get("subject", ""),
        facts=fields.get("facts", {}),
        fix=_decode_fix(fields.get("command", ""), fields.get("fix")),
        variant=fields.get("variant", ""),
        node=fields.get("node", node),
        is_advisory=fields.get("advisory", False),
        quoted=fields.get("cause") or cause_in_old_status(fields) or fields.get("id") or "alarm",
    )


def encode_reported(finding: Finding) -> dict[str, object]:
    optional = {
        "is_advisory": finding.is_advisory,
        "variant": finding.variant,
        "facts": dict(finding.facts),
        "fix_values": _encode_fix(finding.fix),
    }
    return {
        "id": finding.id,
        "severity": finding.severity.value,
        "service": finding.service,
        "subject": finding.subject,
        "cause": finding.cause,
        "fix": finding.command,
        **{key: value for key, value in optional.items() if value},  # a heartbeat has little room
    }


def decode_reported(fields: Mapping[str, Any], node: str) -> Finding:
    return Finding(
        id=str(fields["id"]),
        severity=Severity(fields["severity"]),
        service=str(fields["service"]),
        subject=str(fields["subject"]),
        facts={name: str(value) for name, value in fields.get("facts", {}).items()},
        fix=_decode_fix(str(fields["fix"]), fields.get("fix_values")),
        variant=str(fields.get("variant", "")),
        node=node,
        is_advisory=bool(fields.get("is_advisory")),
        quoted=str(fields["cause"] or fields["id"]),
    )


def decode_declared(document: Mapping[str, Any]) -> list[Finding]:
    """Return the findings of a runner's list of services. After a downgrade, the runner sends only lines."""
    if "findings" not in document:
        return [finding_of_error_line(line) for line in document["errors"]]
    return [decode_reported(fields, "") for fields in document["findings"]]


def _encode_fix(fix: Optional[Fix]) -> Optional[FixStatus]:
    return None if fix is None else {"node": fix.node, "words": list(fix.words)}


def _decode_fix(line: str, values: Optional[FixStatus]) -> Optional[Fix]:
    if values is None:
        return fix_of_line(line)
    fix = Fix(tuple(map(str, values["words"])), str(values["node"]))
    return fix if fix.line == line else fix._replace(quoted=line)

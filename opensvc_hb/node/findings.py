"""How the outputs read the verdict and the findings of a status document. None of them judges by itself."""

from __future__ import annotations

import enum
from typing import Iterable

from opensvc_hb.node.finding.encoding import decode_status, encode_status
from opensvc_hb.node.finding.entries import Entry, make_entries
from opensvc_hb.node.status_types import FindingStatus, NodeStatus, VerdictStatus

WELL = "well"
FAULTS = ("error", "warning")
LEVELS = (*FAULTS, "unknown", "chosen", WELL)  # the worst first


class HealthScope(enum.Enum):
    """Which findings make `hbmgr health` warn: `health_warns_of` in hb.conf."""

    ALL = "all"
    FAULTS = "faults"


def findings_of(document: NodeStatus) -> list[FindingStatus]:
    """Return the findings. After an upgrade, the daemon may still be one that sends only its alarms."""
    if "findings" in document:
        return document["findings"]
    return [encode_status(decode_status(alarm, document["node"])) for alarm in document["alarms"]]


def verdict_of(document: NodeStatus) -> VerdictStatus:
    """Return the verdict; that of an older daemon is at best unknown."""
    if "verdict" in document:
        return document["verdict"]
    severities = [finding["severity"] for finding in findings_of(document)]
    alarms_text = "there are alarms, and" if severities else "no alarm, but"
    level = min(severities, key=LEVELS.index, default="unknown")
    return {"level": level, "text": f"{alarms_text} the upgrade is not finished"}


def is_alarm(finding: FindingStatus) -> bool:
    """Tell whether a finding is a node's error or warning, and not a conclusion, a doubt or a choice."""
    return bool(finding["node"]) and finding["severity"] in FAULTS


def is_fault(finding: FindingStatus) -> bool:
    """Tell whether a finding may fail a command. Advice, a doubt and a person's choice never do."""
    return finding["severity"] in FAULTS and not finding.get("advisory")


def entries_of(document: NodeStatus, in_detail: bool = False) -> list[Entry]:
    return make_entries(list(map(decode_status, findings_of(document))), document["node"], in_detail)


def finding_lines(document: NodeStatus, findings: Iterable[FindingStatus]) -> list[str]:
    """Return the lines of the entries of these findings."""
    lines = []
    for entry in make_entries(list(map(decode_status, findings)), document["node"]):
        lines += entry.lines
    return lines


def remarks_of(document: NodeStatus, with_guards: bool = False) -> list[str]:
    """Return the notes that describe settings. An older daemon does not tell them from its doubts."""
    remarks = document.get("remarks", document["notes"])
    return [remark for remark in remarks if with_guards or remark not in document.get("guards", ())]

"""How the outputs read the verdict and the findings of a status document. None of them judges by itself."""

from __future__ import annotations

import enum
import re
from typing import Container, Iterable, NamedTuple

from opensvc_hb.node.finding.encoding import decode_status, encode_status
from opensvc_hb.node.status_types import FindingStatus, NodeStatus, VerdictStatus

WELL = "well"
FAULTS = ("error", "warning")
LEVELS = (*FAULTS, "unknown", "chosen", WELL)  # the worst first

_SERVICE_MARK = "\0"
# Matches a command that accepts several services, as SVC,SVC.
_LIST_COMMAND = re.compile(rf"(?:hbmgr (?!events)\S+|svcmgr -s) {_SERVICE_MARK}")


class HealthScope(enum.Enum):
    """Which findings make `hbmgr health` warn: `health_warns_of` in hb.conf."""

    ALL = "all"
    FAULTS = "faults"


class FindingGroup(NamedTuple):
    """Findings that differ only in their service or their node."""

    nodes: tuple[str, ...]  # the nodes that have found it; () for a conclusion of all nodes
    text: str
    commands: list[str]

    def text_for(self, own_node: str) -> str:
        """Return the text, which may say "here", for a reader on `own_node`."""
        if self.nodes in ((), (own_node,)):
            return self.text
        return f"on {' and '.join(self.nodes)}: {self.text}"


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


def finding_lines(document: NodeStatus, findings: Iterable[FindingStatus]) -> list[str]:
    """Return a line for each group of these findings, with its commands."""
    groups = group_findings(findings, document["services"])
    return [f"{group.text_for(document['node'])} {'; '.join(group.commands)}".rstrip() for group in groups]


def group_findings(findings: Iterable[FindingStatus], services: Container[str]) -> list[FindingGroup]:
    """Return a finding that several nodes or services share only once."""
    nodes_by_finding: dict[tuple[str, str, str], set[str]] = {}
    for finding in findings:
        nodes_by_finding.setdefault(_without_name(finding, services), set()).add(finding["node"])
    names_by_group: dict[tuple[bool, tuple[str, ...], str, str], list[str]] = {}
    for (service, text, command), nodes in nodes_by_finding.items():
        key = (bool(service), tuple(sorted(nodes - {""})), text, command)
        names_by_group.setdefault(key, []).append(service)
    groups = []
    for (is_of_service, group_nodes, text, command), names in names_by_group.items():
        prefix = f"{', '.join(names)}: " if is_of_service else ""
        named_text = text.replace(_SERVICE_MARK, names[0] if len(names) == 1 else "SVC")
        takes_one = _SERVICE_MARK in command and not _LIST_COMMAND.match(command)
        arguments = names if takes_one else [",".join(names)]
        commands = [command.replace(_SERVICE_MARK, argument) for argument in arguments if command]
        groups.append(FindingGroup(group_nodes, prefix + named_text, commands))
    return groups


def _without_name(finding: FindingStatus, services: Container[str]) -> tuple[str, str, str]:
    """Return a finding's service, and its text and command with a mark in place of that service's name."""
    service = finding["service"]
    command = finding["command"]
    text = decode_status(finding).cause
    if finding["id"] == "configuration-error" and finding["subject"] in services:
        service = finding["subject"]
        text = text.removeprefix(f"{service}: ")
    if not service or service not in text + command:
        return service, text, command
    pattern = re.compile(rf"(?<![\w.-]){re.escape(service)}(?![\w-])")
    return service, pattern.sub(_SERVICE_MARK, text), pattern.sub(_SERVICE_MARK, command)

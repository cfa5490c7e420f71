"""The result of a check: one list, with the findings of the daemon and those of the command. Pure."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Collection, Iterable, NamedTuple, Optional, Sequence

from opensvc_hb.daemon.advice.failure_forecast import Forecast
from opensvc_hb.node.finding.causes import TIES, degraded_node
from opensvc_hb.node.finding.checks import CHECK_VARIANTS, HINT, SYNC_VARIANT
from opensvc_hb.node.finding.entries import make_entries
from opensvc_hb.node.finding.record import ERROR, WARNING, Finding, Severity
from opensvc_hb.node.status_types import VerdictStatus

NO_DAEMON = VerdictStatus(level="unknown", text="no daemon answers, so no service is known to be protected")


class Level(enum.IntEnum):
    """What a finding means for the command. The worst is first."""

    INVALID = 0  # a file of this node is wrong
    OBSTACLE = 1  # a takeover would fail
    WARNING = 2
    HINT = 3  # a note that is shown even without --all
    NOTE = 4


class Rated(NamedTuple):
    """A finding with its level."""

    level: Level
    finding: Finding


_SEVERITY_BY_LEVEL = {Level.INVALID: ERROR, Level.OBSTACLE: ERROR, Level.WARNING: WARNING}


@dataclass(frozen=True)
class CheckReport:
    """What a check has found."""

    node: str
    summary: str  # what was checked
    rated: Sequence[Rated]
    forecast: Optional[Forecast] = None  # the guards, and the outcome of each failure; None if unknown
    verdict: Optional[VerdictStatus] = None  # the cluster's verdict; None if only files were checked

    def findings(self, *levels: Level) -> list[Finding]:
        return [finding for level, finding in self.rated if level in levels]

    def lines(self, *levels: Level) -> list[str]:
        """Return a line for each finding of these levels, as programs get them."""
        lines = []
        for level in levels:
            for entry in make_entries(self.findings(level), self.node, in_detail=True):
                lines += entry.lines
        return lines

    @property
    def errors(self) -> tuple[str, ...]:
        """The errors in this node's files."""
        return tuple(self.lines(Level.INVALID))


def rate_lines(level: Level, lines: Iterable[object]) -> list[Rated]:
    """Return findings for the messages of checks that only this command makes."""
    severity = _SEVERITY_BY_LEVEL.get(level, Severity.ADVICE)
    return [Rated(level, Finding("advice", severity, quoted=str(line))) for line in lines]


def rate_own(finding: Finding) -> Rated:
    """Rate a finding of this command. A warning about the node itself endangers all services."""
    if finding.prevents or (finding.severity is WARNING and not finding.service):
        return Rated(Level.OBSTACLE, finding)
    if finding.severity is not Severity.ADVICE:
        return Rated(Level.WARNING, finding)
    return Rated(Level.HINT if finding.id == HINT else Level.NOTE, finding)


def fails_check(finding: Finding) -> bool:
    """Tell whether a daemon's finding is a fault because of which a takeover would fail."""
    return (finding.severity is ERROR and bool(finding.service)) or finding.id == "not-protected"


def with_daemon_findings(
    own: Sequence[Rated], of_daemon: Sequence[Finding], degraded_nodes: Collection[str]
) -> list[Rated]:
    """Join both lists. If both have a finding, the command's stays, because it is the newer one."""
    twins = {finding.key: finding for finding in of_daemon}
    joined = []
    for level, finding in own:
        twin = twins.get(finding.key, finding)
        ties = {name: twin.facts[name] for name in TIES if name in twin.facts}
        # Only the daemon knows whether the running node has what this node lacks.
        is_synced = twin.variant == SYNC_VARIANT and twin.facts.get("reason") == finding.facts.get("reason")
        joined.append(Rated(level, twin if is_synced else finding.with_facts(**ties)))
    own_keys = {finding.key for _, finding in own}
    checked = {(each.node, each.id, each.service) for _, each in own if each.variant in CHECK_VARIANTS}
    for finding in of_daemon:
        is_of_status = finding.variant not in CHECK_VARIANTS and finding.prevents  # it names no keyword
        if is_of_status and (finding.node, finding.id, finding.service) in checked:
            continue
        if finding.key in own_keys:
            continue
        if fails_check(finding) or degraded_node(finding) in degraded_nodes:
            joined.append(Rated(Level.OBSTACLE, finding))
        else:
            joined.append(Rated(Level.WARNING if finding.node else Level.HINT, finding))
    return joined

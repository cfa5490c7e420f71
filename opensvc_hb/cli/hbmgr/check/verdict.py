"""What does a check print? The verdict, a line for each service, and the problems; notes on request.

Pure: findings in, lines out. Called by `hbmgr check` and `hbmgr config check`.
"""

from __future__ import annotations

from pathlib import PurePath
from typing import TYPE_CHECKING, Sequence

from opensvc_hb.agent.config.names import SUFFIXES, is_service_name
from opensvc_hb.node.findings import WELL

if TYPE_CHECKING:
    from opensvc_hb.cli.hbmgr.check.command import CheckFindings

TO_FIX_TEXT = "to be fixed, see below"


def verdict_lines(report: CheckFindings) -> list[str]:
    """Return the summary that precedes the problems: the verdict, then a line for each service."""
    errors = [*report.errors, *report.obstacles]
    verdict = f"{_first_words(report, len(errors))}: {report.summary}"
    verdict_by_name = _service_verdicts(report, errors)
    name_len = max(map(len, verdict_by_name), default=0)
    return [verdict, *(f"  {name:<{name_len}}  {verdict_by_name[name]}" for name in sorted(verdict_by_name))]


def _first_words(report: CheckFindings, error_count: int) -> str:
    """Return the count of what this command reports, and the daemon's verdict."""
    parts = []
    if error_count:
        parts.append("1 thing to fix" if error_count == 1 else f"{error_count} things to fix")
    elif report.warnings:
        parts.append("1 warning" if len(report.warnings) == 1 else f"{len(report.warnings)} warnings")
    if report.verdict is not None and not (parts and report.verdict["level"] == WELL):
        parts.append(report.verdict["text"].removeprefix("no alarm, but " if parts else ""))
    return "; ".join(parts) or "the files are valid"


def detail_lines(report: CheckFindings, command: str, show_all: bool) -> list[str]:
    """Return the notes and the failure forecast if `show_all`, else the hints and how to see the rest."""
    table = [] if report.forecast is None else report.forecast.table()
    warnings = [f"warning: {warning}" for warning in report.warnings]
    if show_all:
        return [*warnings, *(f"note: {note}" for note in report.notes if note not in report.warnings), *table]
    hints = [*warnings, *(f"note: {hint}" for hint in report.hints)]
    note_count = len(report.notes) - len(hints)
    hidden_counts = ["1 note" if note_count == 1 else f"{note_count} notes"] if note_count else []
    hidden_counts += ["what would happen if something broke"] if table else []
    return [*hints, *([f"{', '.join(hidden_counts)}: {command} --all"] if hidden_counts else [])]


def _service_verdicts(findings: CheckFindings, problems: Sequence[str]) -> dict[str, str]:
    """Return for each service the guards that protect it, or a note that it must be fixed."""
    if findings.forecast is None:
        return {}
    verdicts = {}
    for group in findings.forecast.guards:
        for name in group.services:
            verdicts[name] = group.protection
    for line in problems:
        service_name = line.partition(":")[0]
        path = PurePath(service_name)
        name = findings.services.get(service_name, service_name)
        if path.suffix in SUFFIXES and path.parent.name != "hb" and is_service_name(path.stem):
            name = path.stem  # use the file's name: a broken file declares no service
        elif name not in verdicts:
            continue
        verdicts[name] = TO_FIX_TEXT
    return verdicts

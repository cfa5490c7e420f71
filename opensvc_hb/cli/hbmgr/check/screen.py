"""What does a check print? The verdict, and then each cause once, with its label; errors come first. Pure."""

from __future__ import annotations

from typing import Mapping, Sequence

from opensvc_hb.cli.hbmgr.check.report import NO_DAEMON, CheckReport, Level
from opensvc_hb.node.finding.entries import Entry, make_entries
from opensvc_hb.node.finding.headline import count_text, outage_texts, risk_texts

_LABELS = {
    Level.INVALID: "error",
    Level.OBSTACLE: "error",
    Level.WARNING: "warning",
    Level.HINT: "note",
    Level.NOTE: "note",
}


def entries_by_label(report: CheckReport, shows_all: bool) -> dict[str, list[Entry]]:
    """Return the entries in their order. An entry has the label of its worst finding."""
    shown = [rated for rated in report.rated if shows_all or rated.level is not Level.NOTE]
    levels = {id(finding): level for level, finding in shown}  # the facts of a finding have no hash
    entries: dict[str, list[Entry]] = {label: [] for label in _LABELS.values()}
    for entry in make_entries([finding for _, finding in shown], report.node, in_detail=shows_all):
        worst = min(levels[id(finding)] for finding in entry.findings)
        entries[_LABELS[worst]].append(entry)
    return entries


def first_line(report: CheckReport, entries: Mapping[str, Sequence[Entry]]) -> str:
    counts = [count_text(len(entries[label]), label) for label in ("error", "warning") if entries[label]]
    if counts:
        findings = report.findings(*Level)
        text = "; ".join([*outage_texts(findings), ", ".join(counts), *risk_texts(findings)])
    else:
        text = "the files are valid" if report.verdict is None else report.verdict["text"]
    if counts and report.verdict == NO_DAEMON:
        text += f"; {NO_DAEMON['text']}"
    return f"{text}: {report.summary}"


def forecast_lines(report: CheckReport) -> list[str]:
    """Return the guards of the services, and what would happen in each failure."""
    if report.forecast is None:
        return []
    guards = [
        f"{', '.join(group.services)}: {group.protection}"
        for group in report.forecast.guards
        if group.services
    ]
    return [*guards, *report.forecast.table()]


def omission_lines(report: CheckReport, command: str) -> list[str]:
    """Return the line that says what --all would add."""
    note_count = len(report.findings(Level.NOTE))
    omitted = [count_text(note_count, "note")] if note_count else []
    if report.forecast is not None:
        omitted.append("what would happen if something broke")
    return [f"{', '.join(omitted)}: {command} --all"] if omitted else []

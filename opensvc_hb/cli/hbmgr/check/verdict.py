"""What does a check print? The verdict, a line for each service, and the problems; notes on request.

Pure: findings in, lines out. Called by `hbmgr check` and `hbmgr config check`.
"""

from __future__ import annotations

from pathlib import PurePath
from typing import TYPE_CHECKING, Sequence

from opensvc_hb.agent.config.names import SUFFIXES, is_service_name

if TYPE_CHECKING:
    from opensvc_hb.cli.hbmgr.check.command import Findings

TO_FIX = "to be fixed, see below"


def verdict_lines(result: Findings) -> list[str]:
    """Return the summary that precedes the problems: the verdict, then a line for each service."""
    errors = [*result.errors, *result.obstacles]
    counted = "1 thing" if len(errors) == 1 else f"{len(errors)} things"
    warnings = "1 warning" if len(result.warnings) == 1 else f"{len(result.warnings)} warnings"
    well = "no error, but see the notes" if result.caveats else "all is well"
    verdict = f"{f'{counted} to fix' if errors else warnings if result.warnings else well}: {result.summary}"
    services = _service_verdicts(result, errors)
    width = max(map(len, services), default=0)
    return [verdict, *(f"  {name:<{width}}  {services[name]}" for name in sorted(services))]


def detail_lines(result: Findings, command: str, show_all: bool) -> list[str]:
    """Return the notes and the failure forecast if `show_all`, else the hints and how to see the rest."""
    table = [] if result.forecast is None else result.forecast.table()
    warnings = [f"warning: {warning}" for warning in result.warnings]
    if show_all:
        return [*warnings, *(f"note: {note}" for note in result.notes if note not in result.warnings), *table]
    hints = [*warnings, *(f"note: {hint}" for hint in result.hints)]
    count = len(result.notes) - len(hints)
    rest = ["1 note" if count == 1 else f"{count} notes"] if count else []
    rest += ["what would happen if something broke"] if table else []
    return [*hints, *([f"{', '.join(rest)}: {command} --all"] if rest else [])]


def _service_verdicts(findings: Findings, problems: Sequence[str]) -> dict[str, str]:
    """Return for each service the guards that protect it, or a note that it must be fixed."""
    if findings.forecast is None:
        return {}
    services = {name: guarded.protection for guarded in findings.forecast.guards for name in guarded.services}
    for line in problems:
        subject = line.partition(":")[0]
        path = PurePath(subject)
        name = findings.services.get(subject, subject)
        if path.suffix in SUFFIXES and path.parent.name != "hb" and is_service_name(path.stem):
            name = path.stem  # the file may be too broken to declare a service
        elif name not in services:
            continue
        services[name] = TO_FIX
    return services

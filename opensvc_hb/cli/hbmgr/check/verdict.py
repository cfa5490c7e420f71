"""What does a check print? The verdict, a line for each service, and the problems; notes on request.

Pure: findings in, lines out. Called by `hbmgr check` and `hbmgr config check`.
"""

from __future__ import annotations

from pathlib import PurePath
from typing import TYPE_CHECKING, Dict, List, Sequence

from opensvc_hb.agent.service_file.names import SUFFIXES, is_service_name

if TYPE_CHECKING:
    from opensvc_hb.cli.hbmgr.check.command import Findings

TO_MEND = "to be fixed, see below"


def verdict_lines(found: Findings) -> List[str]:
    """Return the summary that precedes the problems: the verdict, then a line for each service."""
    wrong = [*found.errors, *found.obstacles]
    things = "1 thing" if len(wrong) == 1 else f"{len(wrong)} things"
    warnings = "1 warning" if len(found.warnings) == 1 else f"{len(found.warnings)} warnings"
    well = "no error, but see the notes" if found.caveats else "all is well"
    verdict = f"{f'{things} to fix' if wrong else warnings if found.warnings else well}: {found.summary}"
    services = _services(found, wrong)
    width = max(map(len, services), default=0)
    return [verdict, *(f"  {name:<{width}}  {services[name]}" for name in sorted(services))]


def further_lines(found: Findings, command: str, is_all: bool) -> List[str]:
    """Return the notes and the failure forecast if `is_all`, else the hints and how to see the rest."""
    table = [] if found.grade is None else found.grade.table()
    warnings = [f"warning: {warning}" for warning in found.warnings]
    if is_all:
        return [*warnings, *(f"note: {note}" for note in found.notes if note not in found.warnings), *table]
    hints = [*warnings, *(f"note: {hint}" for hint in found.hints)]
    count = len(found.notes) - len(hints)
    rest = ["1 note" if count == 1 else f"{count} notes"] if count else []
    rest += ["what would happen if something broke"] if table else []
    return [*hints, *([f"{', '.join(rest)}: {command} --all"] if rest else [])]


def _services(found: Findings, wrong: Sequence[str]) -> Dict[str, str]:
    """Return for each service the guards that protect it, or a note that it must be fixed."""
    if found.grade is None:
        return {}
    services = {name: guarded.by for guarded in found.grade.guards for name in guarded.services}
    for line in wrong:
        subject = line.partition(":")[0]
        path = PurePath(subject)
        name = found.services.get(subject, subject)
        if path.suffix in SUFFIXES and path.parent.name != "hb" and is_service_name(path.stem):
            name = path.stem  # the file may be too broken to declare a service
        elif name not in services:
            continue
        services[name] = TO_MEND
    return services

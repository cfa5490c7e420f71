"""Recognises a process from a start script that somebody else has run, such as OpenHA before a migration.

Such a process has no tag. Nothing shows that the script's stop would leave it, so no warning may say that.
"""

from __future__ import annotations

import contextlib
import re
from typing import Optional, Sequence

from opensvc_hb.linux import run_file
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.table import read_pid, ticks_now
from opensvc_hb.linux.tracking.process_tags import has_tag
from opensvc_hb.linux.tracking.started_flag import started_at
from opensvc_hb.linux.tracking.undeclared_processes import UndeclaredProcess
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of

# The units from which OpenHA, an agent or a person runs scripts. Any other unit has started its own program.
_SCRIPT_RUNNER = re.compile(r"(opensvc.*|openha|ezha|rc-local|sshd?)\.service")


def note_adoption(runtime: str, svcname: str, holdings: Sequence[Holding]) -> Optional[int]:
    """Return the clock tick at which this run was first observed; None if no script of it is adopted."""
    if all(has_tag(runtime, svcname, rid) for rid in names_of(holdings, HoldingKind.LAUNCHER)):
        return None
    path = f"{runtime}/{svcname}.adopted"
    this_run = str(started_at(runtime, svcname))
    noted_run, _, noted_ticks = text_of(path).partition(" ")
    if noted_run == this_run and noted_ticks.isdigit():
        return int(noted_ticks)
    ticks = ticks_now()
    with contextlib.suppress(OSError):  # the next observation tries again
        run_file.put(path, f"{this_run} {ticks}".encode())
    return ticks


def may_be_adopted(found: UndeclaredProcess, adopted_ticks: Optional[int]) -> bool:
    place = found.place
    has_manager = bool(place.engine or (place.unit and not _SCRIPT_RUNNER.fullmatch(place.unit)))
    if adopted_ticks is None or has_manager or found.is_descendant:
        return False
    process = found.process
    parent = read_pid(process.parent) if process.parent > 1 else None  # a server replaces its workers
    return (parent or process).started_ticks <= adopted_ticks

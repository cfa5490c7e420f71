"""Until when did another node have a service? The journal knows: it outlives the daemon.

A timer that is started here makes up for what was due since then, and for nothing before.

Runs in: the control thread, when such a timer starts.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Optional

from opensvc_hb.core.reporting.history import histories
from opensvc_hb.daemon.journal.reader import read_entries
from opensvc_hb.errors import HbError


def ran_elsewhere(journal: Path, node: str, service: str) -> Optional[float]:
    """Return when the service last ran on another node, in seconds since 1970; None if unknown."""
    pattern = rf'"service":"(?:{re.escape(service)})?"'
    try:
        history = histories([read_entries(journal, pattern=pattern.encode())]).get(service)
    except HbError:
        return None
    runs = () if history is None else history.runs
    return max((run.end.at_s for run in runs if run.node != node and run.end is not None), default=None)

"""Which services stop so slowly that this node would be reset? Reported by `hbmgr check`.

If a launcher starts a program through systemd, docker or another daemon, the guardian can neither see nor
kill that program. When the lease expires, only a stop that succeeds in time proves that the program has
ended; otherwise the node is reset.
"""

from __future__ import annotations

import math
from typing import Dict, List, Set

from opensvc_hb.core.config import Config
from opensvc_hb.core.guardian import CUT_SHARE, STOP_SHARE
from opensvc_hb.daemon.journal import JOURNAL_NAME, read_entries
from opensvc_hb.errors import HbError
from opensvc_hb.linux.holdings import NodeHoldings
from opensvc_hb.linux.lasting_mark import began_by
from opensvc_hb.linux.start_footprint import Brought, read_all
from opensvc_hb.ownership import HoldingKind
from opensvc_hb.paths import Root

_TIME_SHARE = CUT_SHARE - STOP_SHARE  # of the timeout: so long a stop may take behind the end of a lease


def slow_stops(place: Root, config: Config) -> List[str]:
    """Return a line for each running service whose stop is so slow that this node would be reset."""
    # One that was never stopped here is not among them: nobody knows how long that takes.
    records = read_all(str(place.run))
    running = [service for service in config.services.values() if service.svcname in records]
    began = began_by(str(place.run)) if running else {}
    unseen = {each.name: _unseen(records[each.svcname], began.get(each.svcname, set())) for each in running}
    took_s = longest_stops(place) if any(unseen.values()) else {}
    time_s = _TIME_SHARE * config.longest_timeout_s
    return [
        f"{name}: its longest stop took {took_s[name]:.1f} s. If the lease expires, a stop must "
        f"succeed within {time_s:.1f} s, or this node is reset, because nobody sees what systemd "
        f"or docker started for {what}. A timeout of {math.ceil(took_s[name] / _TIME_SHARE)} s "
        "would be enough"
        for name, what in sorted(unseen.items())
        if what and took_s.get(name, 0.0) > time_s
    ]


def _unseen(record: Brought, began: Set[str]) -> str:
    """Return the start scripts whose programs the guardian cannot see; "" for none."""
    launchers = [thing.name for thing in record.declared if thing.kind is HoldingKind.LAUNCHER]
    groups = [thing for thing in record.appeared if thing.kind is HoldingKind.GROUP]
    silent = [name or "its script" for name in launchers if name not in began]
    return ", ".join(silent) or ", ".join(each.name for each in NodeHoldings().still_held(groups))


def longest_stops(place: Root) -> Dict[str, float]:
    """Return the duration of the longest stop of each service here, by the journal."""
    found: Dict[str, float] = {}
    try:
        entries = read_entries(place.log / JOURNAL_NAME, has=b"stop ")
    except HbError:
        return found
    for entry in entries:
        if entry.facts.part == "stop" and entry.facts.seconds is not None:
            found[entry.service] = max(found.get(entry.service, 0.0), entry.facts.seconds)
    return found

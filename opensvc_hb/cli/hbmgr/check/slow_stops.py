"""Which services stop so slowly that this node would be reset? Reported by `hbmgr check`.

If a launcher starts a program through systemd, docker or another daemon, the guardian can neither see nor
kill that program. When the lease expires, only a stop that succeeds in time proves that the program has
ended; otherwise the node is reset.
"""

from __future__ import annotations

import math
from typing import Dict, List, Mapping, Sequence, Set

from opensvc_hb.core.config import Config
from opensvc_hb.core.guardian import CUT_SHARE, STOP_SHARE
from opensvc_hb.daemon.journal import JOURNAL_NAME, read_entries
from opensvc_hb.errors import HbError
from opensvc_hb.linux.lasting_mark import began_by
from opensvc_hb.linux.started_mark import is_marked
from opensvc_hb.ownership import Holding, HoldingKind
from opensvc_hb.paths import Root

_TIME_SHARE = CUT_SHARE - STOP_SHARE  # the share of the timeout that a stop has after the lease has expired


def slow_stops(place: Root, config: Config, holds: Mapping[str, Sequence[Holding]]) -> List[str]:
    """Return a line for each running service whose stop is so slow that this node would be reset."""
    # A service that was never stopped here is omitted, because its stop time is unknown.
    running = [service for service in config.services.values() if is_marked(place, service.svcname)]
    began = began_by(str(place.run)) if running else {}
    unseen = {it.name: _unseen(holds.get(it.svcname, ()), began.get(it.svcname, set())) for it in running}
    took_s = longest_stops(place) if any(unseen.values()) else {}
    time_s = _TIME_SHARE * config.longest_timeout_s
    return [
        f"{name}: its longest stop took {took_s[name]:.1f} s. If the lease expires, a stop must "
        f"succeed within {time_s:.1f} s, or this node is reset, because the guardian cannot see "
        f"the work of {what}. A timeout of {math.ceil(took_s[name] / _TIME_SHARE)} s "
        "would be enough"
        for name, what in sorted(unseen.items())
        if what and took_s.get(name, 0.0) > time_s
    ]


def _unseen(holds: Sequence[Holding], began: Set[str]) -> str:
    """Return the programs and start scripts whose work the guardian cannot see; "" for none."""
    scripts = [
        it
        for it in holds
        if it.kind is HoldingKind.LAUNCHER and not began & ({it.name} if it.name else began)
    ]
    return ", ".join(
        it.name or "its script" for it in holds if it.kind is HoldingKind.UNSEEN or it in scripts
    )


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

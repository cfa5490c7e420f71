"""Where did a service come from, and what happened to it last? Read from this node's journal."""

from __future__ import annotations

import functools
from pathlib import Path
from typing import Mapping, Optional

from opensvc_hb.errors import HbError
from opensvc_hb.node.status_types import NodeStatus, Origin, runs_on

TYPE_CHECKING = False
if TYPE_CHECKING:  # importing it would be most of the import time of a status
    from opensvc_hb.core.reporting.history import History

# Matches the journal entries that tell where services run.
_RELEVANT_KINDS = rb'"kind":"(?!hold|link|action|resources|configuration)'


def local_histories(journal: Path) -> Mapping[str, History]:
    """Return the history of each service from a journal; {} if the journal cannot be read."""
    # Cached, so that a live view rereads the journal only when it has grown.
    try:
        status = journal.stat()
        return _read_histories(journal, status.st_ino, status.st_size)
    except (HbError, OSError):
        return {}


@functools.lru_cache(maxsize=1)
def _read_histories(journal: Path, _inode: int, _size: int) -> Mapping[str, History]:
    from opensvc_hb.core.reporting.history import histories
    from opensvc_hb.daemon.journal.reader import read_entries

    return histories([read_entries(journal, pattern=_RELEVANT_KINDS)])


def add_origins(document: NodeStatus, journal: Path) -> None:
    """Add the key `origin` to each locally running service in a status document; None if unknown."""
    node = document["node"]
    local = {name: it["instances"][node] for name, it in document["services"].items() if node in runs_on(it)}
    by_service = local_histories(journal) if local else {}
    for name, instance in local.items():
        instance["origin"] = _origin(by_service[name], node) if name in by_service else None


def _origin(history: History, node: str) -> Optional[Origin]:
    from opensvc_hb.daemon.journal.format import wall_text

    run = next((run for run in reversed(history.runs) if run.node == node and run.end is None), None)
    if run is None or not run.start.why:
        return None
    source = next((o.source for o in reversed(history.outages) if o.end == run.begin and not o.resource), "")
    return {
        "since": wall_text(run.begin.at_s),
        "source": "" if source == node else source,
        "is_lost": bool(run.start.taken_from),
        "rule": run.start.rule,
        "why": run.start.why,
    }

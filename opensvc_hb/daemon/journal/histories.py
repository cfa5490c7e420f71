"""Reads where the services ran, and why they moved, from the journals that this node has."""

import functools
import json
import re
from collections.abc import Collection, Mapping
from pathlib import Path

from opensvc_hb.core.reporting.history import History, histories
from opensvc_hb.daemon.journal.reader import read_cluster_entries
from opensvc_hb.errors import HbError

# Matches the journal entries that tell where services run.
_RELEVANT_KINDS = rb'"kind":"(?!hold|link|action|outcome|resources(?!.*"after":"up"))'


def local_histories(
    journal: Path, tail_bytes: int | None = None, names: Collection[str] = ()
) -> Mapping[str, History]:
    """Return the history of these services, or of all, from all nodes' journals; {} if one cannot be read."""
    pattern = _RELEVANT_KINDS
    if names:  # an entry about a node names no service
        choices = b"|".join(re.escape(json.dumps(name).encode()) for name in (*names, ""))
        pattern = rb'^(?=.*"service":(?:%b)).*%b' % (choices, pattern)
    try:
        file_sizes = tuple(path.stat().st_size for path in sorted(journal.parent.glob(f"*{journal.suffix}")))
        return _read_histories(journal, pattern, tail_bytes, file_sizes)
    except (HbError, OSError):
        return {}


@functools.lru_cache(maxsize=1)  # cached, so that `status --watch` rereads only after a journal has grown
def _read_histories(
    journal: Path, pattern: bytes, tail_bytes: int | None, _cache_key: object
) -> Mapping[str, History]:
    return histories(read_cluster_entries(journal, pattern, tail_bytes))

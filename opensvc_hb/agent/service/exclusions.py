"""Lists the files that may differ between the nodes. The comparison and `hbmgr sync` both ask here."""

from __future__ import annotations

from fnmatch import fnmatch
from typing import Sequence

from opensvc_hb.linux.tracking.data_paths import is_below


def is_accepted(name: str, accepted: Sequence[str]) -> bool:
    """Tell whether one of the words of `accept_differences` covers a path or a name."""
    return is_below(name, accepted) or any(fnmatch(name, pattern) for pattern in accepted)

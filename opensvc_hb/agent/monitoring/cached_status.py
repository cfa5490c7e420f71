"""Tells svcmon whether a status that the daemon has cached still holds."""

import os
from collections.abc import Mapping
from typing import Any

from opensvc_hb.agent.config.names import service_file
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import Root


def is_usable(root: Root, svcname: str, cached: Mapping[str, Any], age_s: float, ttl_s: float) -> bool:
    """Tell whether a cached status is known, and newer than the service's file and the last action."""
    if age_s > ttl_s or cached.get("unknown"):
        return False
    cached_at = float(cached.get("mtime", 0.0))
    try:
        if service_file(root, svcname).stat().st_mtime > cached_at:
            return False
    except (HbError, OSError):
        return False
    if cached.get("in_hand") or _lock_used_at(root, svcname) > cached_at:
        return _is_cache_valid(root, svcname, cached)
    return True


def _lock_used_at(root: Root, svcname: str) -> float:
    try:
        return os.stat(f"{root.locks}/{svcname}").st_mtime  # noqa: PTH116  # pathlib is too slow here
    except OSError:
        return 0.0


def _is_cache_valid(root: Root, svcname: str, document: Mapping[str, Any]) -> bool:
    """Tell whether a cached status is still valid although the service's lock was used since.

    The imports are local, because svcmon must start fast and rarely gets here.
    """
    from opensvc_hb.agent.monitoring.resource_monitor import is_svc_busy
    from opensvc_hb.agent.support.lock import last_use_was_sync

    return is_svc_busy(root, svcname) or (not document.get("in_hand") and last_use_was_sync(root, svcname))

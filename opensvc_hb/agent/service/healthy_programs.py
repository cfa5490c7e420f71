"""Which programs keep their `stop_timeout` in the stop for a recovery?

The short grace is for what has failed. Only the file is read, so the answer holds for every agent.
"""

from __future__ import annotations

from typing import Collection

from opensvc_hb.agent.config.sections import is_stated
from opensvc_hb.agent.service.model import Service
from opensvc_hb.parsing.ini import DEFAULT


def patient_rids(service: Service, failed_rids: Collection[str]) -> frozenset[str]:
    """Return the healthy programs for which the file states a `stop_timeout`, and no shorter time."""
    config = service.config
    if is_stated(config, DEFAULT, "recovery_stop_timeout"):
        return frozenset()
    rids = set()
    for member in service.of_group("app", "container"):
        # A compose project has failed if one container has. Each container has a grace period of its own.
        has_healthy_parts = member.rid not in failed_rids or member.resource.is_stack
        has_time = any(is_stated(config, section, "stop_timeout") for section in (DEFAULT, member.rid))
        if has_healthy_parts and has_time:
            rids.add(member.rid)
    return frozenset(rids)

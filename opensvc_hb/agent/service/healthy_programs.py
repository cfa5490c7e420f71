"""Finds the programs that keep their `stop_timeout` in the stop for a recovery.

The short grace is for what has failed. Only the file is read, so the answer holds for every agent.
"""

from __future__ import annotations

from typing import Collection

from opensvc_hb.agent.config.sections import is_stated
from opensvc_hb.agent.service.model import Service
from opensvc_hb.parsing.ini import DEFAULT


def patient_rids(service: Service, failed_rids: Collection[str]) -> frozenset[str]:
    """Return the healthy programs, unless the file states a shorter time for all."""
    if is_stated(service.config, DEFAULT, "recovery_stop_timeout"):
        return frozenset()
    programs = service.of_group("app", "container")
    # A compose project has failed if one container has. Each container has a grace period of its own.
    return frozenset(each.rid for each in programs if each.rid not in failed_rids or each.resource.is_stack)

"""An application is down after its start: can it still come up, or has its program ended?

Only a program that runs is worth its `ready_timeout`. If a manager does not answer, the program may run.
Runs in: the process of an action or a query.
"""

from __future__ import annotations

import math

from opensvc_hb.errors import HbError
from opensvc_hb.linux.managers.systemd_unit import Unit
from opensvc_hb.linux.tracking.belongings import Belongings

# The wait for a start script that has left no process. It may have asked a manager that we do not know, so
# the wait is not 0: on the last node, such a start then counts as slow (`core/services/failed_start`).
NO_PROCESS_WAIT_S = 3.0


def unit_wait_limit_s(unit: Unit, belongings: Belongings, svcname: str) -> float:
    """Return 0 if a unit has ended, or a container that it has started has; otherwise infinity."""
    try:
        if unit.has_ended():
            return 0.0
        return math.inf if unit.processes() else _containers_wait_limit_s(belongings, svcname)
    except HbError:
        return math.inf


def script_wait_limit_s(belongings: Belongings, svcname: str) -> float:
    """Return how long after its start a script may still come up, if none of its processes is left."""
    try:
        if belongings.unseen(tuple):
            return math.inf
        if belongings.holdings or belongings.undeclared.hand_offs:
            return _containers_wait_limit_s(belongings, svcname)
    except HbError:
        return math.inf
    return NO_PROCESS_WAIT_S


def _containers_wait_limit_s(belongings: Belongings, svcname: str) -> float:
    crash = belongings.crash_report(svcname, must_run=True, was_just_started=True)
    return 0.0 if crash.reason else math.inf

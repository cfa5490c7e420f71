"""Copies the services' data ahead of the guardian's clean stop, so that little is left for the last copy.

These copies prove nothing, and nothing waits for them: a stop takes the service's lock away from its copy.

Runs in: the guardian process.
"""

import os
from collections.abc import Callable
from dataclasses import replace

from opensvc_hb.core.model.guardian_schedule import GuardianMemory
from opensvc_hb.guardian.stops import StopResult, Stops
from opensvc_hb.guardian.wire import SERVICE_PLACEHOLDER, Know
from opensvc_hb.node.copy_senders import AHEAD_OF_STOP, SENDER_ARGV, receivers_path

_COPY_ARGV = (*SENDER_ARGV, SERVICE_PLACEHOLDER, AHEAD_OF_STOP)
_END_LIMIT_S = 3.0  # a copy ends by itself when the stop begins; so much later it is killed


class FirstCopies:
    """Starts one copy for each service that the daemon has copied, once in each of its absences."""

    def __init__(self, runtime: str, make_stops: Callable[[Callable[[StopResult], None]], Stops]) -> None:
        self._runtime = runtime
        self._jobs = make_stops(lambda _result: None)  # a copy writes its errors to the service's log
        self._served_stop_at: float | None = None

    def advance(self, memory: GuardianMemory, config: Know, has_daemon: bool, now: float) -> float | None:
        """Start the copies if they are due; return when to call this again."""
        due_at = None if has_daemon or memory.clean_stop_at == self._served_stop_at else memory.first_copy_at
        if due_at is not None and now >= due_at:
            self._begin(memory, now)
            due_at = None
        if has_daemon or memory.levels:
            self._jobs.drop_queued_stops()
        if self._jobs.busy:
            self._jobs.advance(replace(config, stop=_COPY_ARGV))
        return min(filter(None, (due_at, self._jobs.next_at())), default=None)

    def _begin(self, memory: GuardianMemory, now: float) -> None:
        ends_at = self._served_stop_at = memory.clean_stop_at
        if memory.order is None or ends_at is None or now >= ends_at:
            return
        for service, svcname in memory.order.services:
            has_receivers = os.access(receivers_path(self._runtime, svcname), os.F_OK)
            if has_receivers and service not in memory.order.ending:
                self._jobs.add(service, svcname, ends_at - now + _END_LIMIT_S, copy_ends_at=ends_at)

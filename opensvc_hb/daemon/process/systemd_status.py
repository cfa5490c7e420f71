"""Reports to systemd that the daemon is ready and alive, and its status.

Called after every turn; the services are counted only when something has changed.

Runs in: event loop.
"""

from __future__ import annotations

import logging

from opensvc_hb.core.model.node_state import NodeState, Phase
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.daemon.process.sd_notify import Notifier
from opensvc_hb.linux.clock import boottime

log = logging.getLogger("daemon")

STATUS_PERIOD_S = 5.0
# The interval of the status line while no instance and no peer changes: making it reads every service.
STATUS_REFRESH_S = 60.0


class SystemdStatus:
    """Reports the daemon's readiness and status to systemd."""

    def __init__(self, notifier: Notifier) -> None:
        self.notifier = notifier
        self.is_ready = False  # READY=1 has been sent
        self._fed_at = 0.0
        self._reported_at = 0.0
        self._reported_state: tuple[object, ...] = ()

    def report(self, state: NodeState) -> None:
        """Report to systemd that the daemon is ready, and its status from time to time."""
        now = boottime()
        if state.phase is Phase.LEAVING:  # `leave_within` may be longer than the unit's TimeoutStopSec
            self.notifier.extend_timeout(STATUS_REFRESH_S)
        if not self.is_ready and state.phase is Phase.RUNNING:
            self.is_ready = True
            self.notifier.ready(_status_line(state, now))
            log.info("ready: %s", _status_line(state, now))
            return
        if now - self._reported_at <= STATUS_PERIOD_S:
            return
        current = (state.instances, *(peer.liveness for peer in state.peers.values()))
        if current != self._reported_state or now - self._reported_at > STATUS_REFRESH_S:
            self._reported_at = now
            self._reported_state = current
            self.notifier.status(_status_line(state, now))

    def feed(self) -> None:
        """Feed systemd's watchdog if that is due."""
        period_s = self.notifier.feed_interval_s
        now = boottime()
        if period_s is not None and now - self._fed_at >= period_s / 2:
            self._fed_at = now
            self.notifier.feed_watchdog()


def _status_line(state: NodeState, now: float) -> str:
    peers = ", ".join(f"{node} {peer.liveness.value}" for node, peer in state.peers.items()) or "no peers"
    running = sum(i.state.name in ("STARTED", "FROZEN_START") for i in state.instances.values())
    alarm_count = len(alarms(AlarmInput(state, now)))
    return f"{running} of {len(state.instances)} services run here; {peers}; {alarm_count} alarms"

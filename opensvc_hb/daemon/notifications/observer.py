"""Watches the status in the background: notifies the findings that begin or end, and makes the metrics.

The thread looks every `POLL_S`, and a moment after something has happened. Takeovers and findings that follow
each other are also sent as one summary. Each status also goes to the sender of the cluster's messages, which
has its own thread because a chat server may hang.

Runs in: observer thread; `check_soon` and `gather` in any.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Optional, Protocol, Sequence

from opensvc_hb.daemon.journal.format import format_wall_time, wall_clock_s
from opensvc_hb.daemon.notifications.changes import NOTHING_INHERITED, FindingChanges, Inherited
from opensvc_hb.daemon.notifications.events import ALARM, ALARM_OVER_EVENT, Event, finding_event, summary_of
from opensvc_hb.daemon.notifications.metrics import metrics_text
from opensvc_hb.daemon.notifications.metrics_file import MetricsFile
from opensvc_hb.daemon.notifications.queue import NotificationQueue
from opensvc_hb.daemon.notifications.selection import OBSERVER_NAME, Sight
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.status_types import NodeStatus

POLL_S = 15.0
CHECK_DELAY_S = 2.0  # the status is checked this long after a change, when its result shows
SUMMARY_QUIET_S = 10.0  # a summary is sent after this long without events, unless a takeover is running
SUMMARY_WITHIN_S = 60.0  # the longest delay of a summary


class StatusReader(Protocol):
    """Gets each status that the observer sees."""

    wants_status: bool

    def offer(self, status: NodeStatus) -> None:
        """Take the newest status. Never blocks."""


@dataclass(eq=False)
class Observer(Worker):
    """Checks the status regularly, for notifications and metrics."""

    node: str
    sight: Callable[[], Optional[Sight]]  # returns None until the daemon has a status
    notifications: NotificationQueue
    metrics: MetricsFile
    inherited: Inherited = NOTHING_INHERITED
    # called with the notify command, and the findings whose ends it still has to get
    save_open: Callable[[Optional[Path], Sequence[Finding]], None] = lambda _command, _findings: None
    settle_s: float = CHECK_DELAY_S  # the delay from a change to the status check
    quiet_s: float = SUMMARY_QUIET_S  # a summary is sent after this long without events
    messenger: Optional[StatusReader] = None

    close_wait_s = 1.0

    def __post_init__(self) -> None:
        super().__init__(OBSERVER_NAME)
        self.changes = FindingChanges(self.node, self.inherited, boottime())
        self._summary_lock = threading.Lock()
        self._summary_buf: dict[tuple[str, ...], Event] = {}  # the last event of each takeover and alarm
        self._first_event_at = self._last_event_at = 0.0  # the times of the summary's first and last events
        self._is_check_requested = False
        self._checked_at = boottime()

    def check_soon(self) -> None:
        """Request an early status check, because something has happened. Never blocks."""
        if not self._is_check_requested and self._has_output():
            self._is_check_requested = True
            self.wake()

    def gather(self, event: Event) -> None:
        """Keep a takeover or an alarm for the next summary. Never blocks."""
        with self._summary_lock:
            self._last_event_at = boottime()
            self._first_event_at = self._first_event_at if self._summary_buf else self._last_event_at
            self._summary_buf[event["service"], event["alarm"], event["subject"]] = dict(event)

    def _send_summary(self) -> None:
        with self._summary_lock:
            now = boottime()
            events = list(self._summary_buf.values())
            has_start = any(event["to"] == "STARTING" for event in events)
            is_quiet = now >= self._last_event_at + self.quiet_s and not has_start
            is_overdue = now >= self._first_event_at + SUMMARY_WITHIN_S
            if not events or not (is_quiet or self.is_closing or is_overdue):
                return
            self._summary_buf.clear()
        self.notifications.put(summary_of(events))

    def close(self, limit_s: Optional[float] = None) -> None:
        super().close(limit_s)
        self._send_summary()

    def work(self) -> Optional[float]:
        if self._is_check_requested:
            self.pause(self.settle_s)
            self._is_check_requested = False
        self.pause(
            self._checked_at + self.settle_s - boottime()
        )  # a second check at once would prove nothing
        self._checked_at = boottime()
        if self.notifications.command is None:  # a later command has heard of nothing
            self.changes = FindingChanges(self.node)
            self.save_open(None, ())
        if self.is_closing or not self._has_output():
            return None
        try:
            self._check_status()
        finally:  # the mail about a takeover needs no status
            self._send_summary()
        if self._summary_buf:
            return self.settle_s
        return min(max(self.settle_s, self.changes.due_in_s(boottime())), POLL_S)

    def _has_output(self) -> bool:
        if self.messenger is not None and self.messenger.wants_status:
            return True
        return self.metrics.directory is not None or self.notifications.command is not None

    def _check_status(self) -> None:
        sight = self.sight()
        if sight is None:
            return
        if self.messenger is not None:
            self.messenger.offer(sight.status)
        if sight.status["phase"] != "running":
            return
        if self.notifications.command is not None:
            changes = self.changes.update(sight, boottime())
            self._notify(ALARM, changes.raised, sight.status)
            self._notify(ALARM_OVER_EVENT, changes.ended, sight.status)
            self.save_open(self.notifications.command, self.changes.counted)
        if self.metrics.directory is not None:
            self.metrics.offer(metrics_text(sight.status, wall_clock_s()))

    def _notify(self, kind: str, findings: Sequence[Finding], status: NodeStatus) -> None:
        for finding in findings:
            event = finding_event(kind, finding, status, boottime(), format_wall_time())
            self.gather(event)
            self.notifications.put(event)

"""Watches the status in the background: sends notifications of alarms, and updates the metrics file.

The thread looks every `POLL_S`, and a moment after something has happened. An alarm is sent only after two
checks show it, so that a brief alarm during a start or a takeover wakes nobody. Takeovers and alarms
that follow each other are also sent as one summary.

Runs in: observer thread; `wake` and `use` in any.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Optional

from opensvc_hb.daemon.journal.format import format_wall_time, wall_clock_s
from opensvc_hb.daemon.notifications.events import AlarmChanges, Event, summary_of
from opensvc_hb.daemon.notifications.metrics import FILE_NAME, metrics_text
from opensvc_hb.daemon.notifications.queue import NotificationQueue
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.atomic_file import WriteError, replace_file
from opensvc_hb.node.findings import findings_of
from opensvc_hb.node.status_types import NodeStatus

log = logging.getLogger("observer")

POLL_S = 15.0
CHECK_DELAY_S = 2.0  # the status is checked this long after a change, when its result shows
SUMMARY_QUIET_S = 10.0  # a summary is sent after this long without events, unless a takeover is running
SUMMARY_WITHIN_S = 60.0  # the longest delay of a summary


@dataclass(eq=False)
class Observer:
    """Checks the status regularly, for notifications and metrics."""

    node: str
    # returns the document of `hbmgr status`; None until the daemon has one
    status: Callable[[], Optional[NodeStatus]]
    notifications: NotificationQueue  # the queue to which new and cleared alarms are sent
    directory: Optional[Path]  # the directory of the metrics file, None for none
    settle_s: float = CHECK_DELAY_S  # the delay from a change to the status check
    quiet_s: float = SUMMARY_QUIET_S  # a summary is sent after this long without events

    def __post_init__(self) -> None:
        self._alarm_changes = AlarmChanges(self.node)
        self._condition = threading.Condition()
        self._obsolete_files: list[Path] = []  # metrics files to delete
        self._summary_buf: dict[tuple[str, ...], Event] = {}  # the last event of each takeover and alarm
        self._first_event_at = self._last_event_at = 0.0  # the times of the summary's first and last events
        self._is_check_requested = False
        self._stopping = False
        self._thread = threading.Thread(target=self._observe_loop, name="observer", daemon=True)
        self.problem = ""  # why the file of metrics is not written, "" when it is, or when there is none

    def start(self) -> None:
        self._thread.start()

    def use(self, directory: Optional[Path]) -> None:
        """Write the metrics file to this directory from now on, and delete the previous file."""
        with self._condition:
            old_directory = self.directory
            self.directory = directory
            if old_directory is not None and old_directory != directory:
                self._obsolete_files.append(old_directory / FILE_NAME)
                self.problem = ""
            self._is_check_requested = True
            self._condition.notify()

    def wake(self) -> None:
        """Request an early status check, because something has happened. Never blocks."""
        if not self._is_check_requested:
            with self._condition:
                self._is_check_requested = True
                self._condition.notify()

    def gather(self, event: Event) -> None:
        """Keep a takeover or an alarm for the next summary. Never blocks."""
        with self._condition:
            self._last_event_at = boottime()
            self._first_event_at = self._first_event_at if self._summary_buf else self._last_event_at
            self._summary_buf[event["service"], event["alarm"], event["subject"]] = dict(event)

    def _send_summary(self) -> None:
        with self._condition:
            now = boottime()
            events = list(self._summary_buf.values())
            has_start = any(event["to"] == "STARTING" for event in events)
            is_quiet = now >= self._last_event_at + self.quiet_s and not has_start
            is_overdue = now >= self._first_event_at + SUMMARY_WITHIN_S
            if not events or not (is_quiet or self._stopping or is_overdue):
                return
            self._summary_buf.clear()
        self.notifications.put(summary_of(events))

    def close(self) -> None:
        """Stop the thread; the metrics file is left in place and becomes stale."""
        with self._condition:
            self._stopping = True
            self._condition.notify()
        if self._thread.ident is not None:
            self._thread.join(1.0)
        self._send_summary()

    def _observe_loop(self) -> None:
        while self._wait_for_check():
            try:
                while self._obsolete_files:
                    with contextlib.suppress(OSError):
                        self._obsolete_files.pop().unlink()
                if self._has_output():
                    self._check_status()
                self._send_summary()
            except Exception:  # an unexpected error must not end this thread
                log.exception("alarms and metrics were not updated; the next check tries again")

    def _has_output(self) -> bool:
        return self.directory is not None or self.notifications.command is not None

    def _wait_for_check(self) -> bool:
        """Wait until the next check is due; return False if the thread is to stop."""
        with self._condition:
            check_in_s = self.settle_s if self._alarm_changes.has_unconfirmed or self._summary_buf else POLL_S
            if not self._has_output():  # sleep until metrics or a notify command are configured
                self._condition.wait_for(lambda: self._stopping or self._obsolete_files or self._has_output())
            self._condition.wait_for(lambda: self._is_check_requested or self._stopping, check_in_s)
            if self._is_check_requested:
                self._condition.wait_for(lambda: self._stopping, self.settle_s)
            self._is_check_requested = False
            return not self._stopping

    def _check_status(self) -> None:
        status = self.status()
        if status is None or status["phase"] != "running":
            return
        alarms = [alarm for alarm in status["alarms"] if alarm["id"] != "notify-fails"]
        alarms += self._alarm_changes.unprotected_services(findings_of(status))
        for event in self._alarm_changes.update(alarms, boottime(), format_wall_time()):
            service = status["services"].get(event["service"])
            if service is not None:  # an alarm has only the service's name in the heartbeat
                event["svcname"] = service["service"]
            self.gather(event)
            self.notifications.put(event)
        try:
            directory = self.directory
            if directory is not None:
                metrics = metrics_text(status, wall_clock_s())
                replace_file(directory / FILE_NAME, metrics.encode("utf-8", "backslashreplace"), mode=0o644)
            self.problem = ""
        except WriteError as error:
            if not self.problem:
                log.warning("metrics: %s", error)
            self.problem = str(error)

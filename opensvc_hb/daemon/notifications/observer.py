"""Watches the status in the background: sends notifications of alarms, and updates the metrics file.

The thread looks every `PERIOD_S`, and a moment after something has happened. An alarm is sent only after two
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

from opensvc_hb.daemon.journal.format import wall_s, wall_text
from opensvc_hb.daemon.notifications.events import AlarmChanges, Event, summary_of
from opensvc_hb.daemon.notifications.metrics import FILE_NAME, metrics_text
from opensvc_hb.daemon.notifications.queue import NotificationQueue
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.atomic_file import WriteError, replace_file
from opensvc_hb.node.status_types import NodeStatus

log = logging.getLogger("observer")

PERIOD_S = 15.0
SETTLE_S = 2.0  # the delay from a change to the check of its result
QUIET_S = 10.0  # a summary is sent after so long without an event, unless a takeover is under way
SUMMARY_WITHIN_S = 60.0  # the longest delay of a summary


@dataclass(eq=False)
class Observer:
    """Checks the status regularly, for notifications and metrics."""

    node: str
    # gives the document of `hbmgr status`, None before there is one
    status: Callable[[], Optional[NodeStatus]]
    notifications: NotificationQueue  # gets the alarms
    directory: Optional[Path]  # the directory of the metrics file, None for none
    settle_s: float = SETTLE_S  # see `SETTLE_S`
    quiet_s: float = QUIET_S  # see `QUIET_S`

    def __post_init__(self) -> None:
        self._alarms = AlarmChanges(self.node)
        self._changed = threading.Condition()
        self._obsolete_files: list[Path] = []  # metrics files to delete
        self._gathered: dict[tuple[str, ...], Event] = {}  # the last event of each takeover and alarm
        self._first_at = self._last_at = 0.0  # when these events began and ended
        self._is_woken = False
        self._stopping = False
        self._thread = threading.Thread(target=self._run, name="observer", daemon=True)
        self.problem = ""  # why the file of metrics is not written, "" when it is, or when there is none

    def start(self) -> None:
        self._thread.start()

    def use(self, directory: Optional[Path]) -> None:
        """Write the metrics file to this directory from now on, and delete the previous file."""
        with self._changed:
            old_directory, self.directory = self.directory, directory
            if old_directory is not None and old_directory != directory:
                self._obsolete_files.append(old_directory / FILE_NAME)
                self.problem = ""
            self._is_woken = True
            self._changed.notify()

    def wake(self) -> None:
        """Request an early status check, because something has happened. Never blocks."""
        if not self._is_woken:
            with self._changed:
                self._is_woken = True
                self._changed.notify()

    def gather(self, event: Event) -> None:
        """Keep a takeover or an alarm for the next summary. Never blocks."""
        with self._changed:
            self._last_at = boottime()
            self._first_at = self._first_at if self._gathered else self._last_at
            self._gathered[event["service"], event["alarm"], event["subject"]] = dict(event)

    def _send_summary(self) -> None:
        with self._changed:
            now, events = boottime(), list(self._gathered.values())
            is_quiet = now >= self._last_at + self.quiet_s and all(e["to"] != "STARTING" for e in events)
            if not events or not (is_quiet or self._stopping or now >= self._first_at + SUMMARY_WITHIN_S):
                return
            self._gathered.clear()
        self.notifications.put(summary_of(events))

    def close(self) -> None:
        """Stop the thread; the metrics file is left in place and becomes stale."""
        with self._changed:
            self._stopping = True
            self._changed.notify()
        if self._thread.ident is not None:
            self._thread.join(1.0)
        self._send_summary()

    def _run(self) -> None:
        try:
            while self._wait():
                while self._obsolete_files:
                    with contextlib.suppress(OSError):
                        self._obsolete_files.pop().unlink()
                if self._is_needed():
                    self._check_status()
                self._send_summary()
        except Exception:  # top of the thread: the status can still be queried
            log.exception("the observer thread ended: alarms are not told, and metrics grow old")

    def _is_needed(self) -> bool:
        return self.directory is not None or self.notifications.command is not None

    def _wait(self) -> bool:
        """Wait until the next check is due; return False if the thread is to stop."""
        with self._changed:
            pause_s = self.settle_s if self._alarms.has_unconfirmed or self._gathered else PERIOD_S
            if not self._is_needed():  # `use` ends this wait
                self._changed.wait_for(lambda: self._stopping or self._obsolete_files or self._is_needed())
            self._changed.wait_for(lambda: self._is_woken or self._stopping, pause_s)
            if self._is_woken:
                self._changed.wait_for(lambda: self._stopping, self.settle_s)
            self._is_woken = False
            return not self._stopping

    def _check_status(self) -> None:
        document = self.status()
        if document is None or document["phase"] != "running":
            return
        alarms = [alarm for alarm in document["alarms"] if alarm["id"] != "notify-fails"]
        for event in self._alarms.update(alarms, boottime(), wall_text()):
            self.gather(event)
            self.notifications.put(event)
        try:
            if (directory := self.directory) is not None:
                text = metrics_text(document, wall_s())
                replace_file(directory / FILE_NAME, text.encode("utf-8", "backslashreplace"), mode=0o644)
            self.problem = ""
        except WriteError as error:
            if not self.problem:
                log.warning("metrics: %s", error)
            self.problem = str(error)

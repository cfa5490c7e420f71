"""The daemon's single interface to all recipients of events other than the event journal.

A journal entry goes to the daemon's log, and to the `notify` command if hb.conf names one. The observer adds
alarms, keeps the metrics file, and feeds the cluster's messages.

Runs in: `dispatch` in the event loop; the rest in any thread.
"""

from __future__ import annotations

from dataclasses import asdict
from typing import Callable, Optional, cast

from opensvc_hb.core.model.journal_entry import JournalRecord
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.daemon.notifications.entry_log import log_entry
from opensvc_hb.daemon.notifications.events import TAKEOVER_EVENT, EventFilter
from opensvc_hb.daemon.notifications.metrics_file import MetricsFile
from opensvc_hb.daemon.notifications.notified_file import NotifiedFile
from opensvc_hb.daemon.notifications.observer import Observer, StatusReader
from opensvc_hb.daemon.notifications.queue import NotificationQueue, RunNotifyCommand
from opensvc_hb.daemon.notifications.selection import Sight
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NotifyStatus


class EventDispatcher:
    """Passes events to the log, the `run_notify` command and the metrics."""

    def __init__(
        self,
        node: str,
        settings: Settings,
        run_notify: RunNotifyCommand,  # runs the notify command through the runner process
        sight: Callable[[], Optional[Sight]],  # returns None until the daemon has a status
        # returns a service's OpenSVC name (svcname), given its heartbeat name
        svcname_of: Callable[[str], str],
        root: Root,
        messenger: StatusReader,
    ) -> None:
        self._notified = NotifiedFile(root)
        self._svcname_of = svcname_of
        self._event_filter = EventFilter()
        self._notifications = NotificationQueue(settings.notify, run_notify, settings.notify_user)
        self._metrics = MetricsFile(settings.metrics_directory)
        inherited = self._notified.take(settings.notify)
        self.observer = Observer(
            node,
            sight,
            self._notifications,
            self._metrics,
            inherited,
            self._notified.offer,
            messenger=messenger,
        )
        self.workers = (self._metrics, self._notified, self.observer)
        self.takeovers = 0  # takeovers begun here since the daemon started; written by the event loop

    def use(self, settings: Settings) -> None:
        """Apply the current settings of hb.conf."""
        self._notifications.use(settings.notify, settings.notify_user)
        self._metrics.use(settings.metrics_directory)
        self.observer.check_soon()

    def dispatch(self, record: JournalRecord) -> None:
        """Log a journal record, and send its notification if it has one. Never blocks."""
        svcname = self._svcname_of(record.service) if record.service else ""
        log_entry(record, svcname)
        event = self._event_filter.event_for(record, svcname)
        if event is not None:
            self.takeovers += event["event"] == TAKEOVER_EVENT and event["to"] == "STARTING"
            if event["event"] == TAKEOVER_EVENT and self._notifications.command is not None:
                self.observer.gather(event)
            self._notifications.put(event)
        self.observer.check_soon()

    def statistics(self) -> Optional[NotifyStatus]:
        """Return statistics of the notifications; None if no `notify` command is configured."""
        command = self._notifications.command
        stats = self._notifications.statistics()
        return None if command is None else cast(NotifyStatus, {"command": str(command), **asdict(stats)})

    @property
    def metrics_problem(self) -> str:
        """Return why the file of metrics is not written, "" when it is."""
        return self._metrics.problem

    def close(self) -> None:
        """Pass the queued notifications to the runner. Close the workers first."""
        self._notifications.close()
        command = self._notifications.command
        stats = self._notifications.statistics()
        if command is not None and not (stats.problem or stats.failed or stats.dropped):
            self._notified.hand_over(command, self.observer.changes.counted)

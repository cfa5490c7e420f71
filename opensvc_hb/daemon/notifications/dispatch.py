"""The daemon's single interface to all recipients of events other than the event journal.

A journal entry goes to the daemon's log, and to the `notify` command if hb.conf names one. The observer adds
alarms, and keeps the metrics file.

Runs in: `dispatch` in the event loop; the rest in any thread.
"""

from __future__ import annotations

from dataclasses import asdict
from typing import Callable, Optional, cast

from opensvc_hb.core.model.journal_entry import JournalRecord
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.daemon.notifications.entry_log import log_entry
from opensvc_hb.daemon.notifications.events import TAKEOVER_EVENT, EventFilter
from opensvc_hb.daemon.notifications.observer import Observer
from opensvc_hb.daemon.notifications.queue import NotificationQueue, RunNotifyCommand
from opensvc_hb.node.status_types import NodeStatus, NotifyStatus


class EventDispatcher:
    """Passes events to the log, the `run_notify` command and the metrics."""

    def __init__(
        self,
        node: str,
        settings: Settings,
        run_notify: RunNotifyCommand,  # runs the notify command through the runner process
        # returns the document of `hbmgr status`; None until the daemon has one
        status: Callable[[], Optional[NodeStatus]],
        # returns a service's OpenSVC name (svcname), given its heartbeat name
        svcname_of: Callable[[str], str],
    ) -> None:
        self._svcname_of = svcname_of
        self._event_filter = EventFilter()
        self._notifications = NotificationQueue(settings.notify, run_notify, settings.notify_user)
        self._observer = Observer(node, status, self._notifications, settings.metrics_directory)
        self.takeovers = 0  # takeovers begun here since the daemon started; written by the event loop

    def start(self) -> None:
        self._observer.start()

    def use(self, settings: Settings) -> None:
        """Apply the current settings of hb.conf."""
        self._notifications.use(settings.notify, settings.notify_user)
        self._observer.use(settings.metrics_directory)

    def dispatch(self, record: JournalRecord) -> None:
        """Log a journal record, and send its notification if it has one. Never blocks."""
        svcname = self._svcname_of(record.service) if record.service else ""
        log_entry(record, svcname)
        event = self._event_filter.event_for(record, svcname)
        if event is not None:
            self.takeovers += event["event"] == TAKEOVER_EVENT and event["to"] == "STARTING"
            if event["event"] == TAKEOVER_EVENT and self._notifications.command is not None:
                self._observer.gather(event)
            self._notifications.put(event)
        self._observer.wake()

    def statistics(self) -> Optional[NotifyStatus]:
        """Return statistics of the notifications; None if no `notify` command is configured."""
        command = self._notifications.command
        stats = self._notifications.statistics()
        return None if command is None else cast(NotifyStatus, {"command": str(command), **asdict(stats)})

    @property
    def metrics_problem(self) -> str:
        """Return why the file of metrics is not written, "" when it is."""
        return self._observer.problem

    def close(self) -> None:
        """Pass the queued notifications to the runner, and stop."""
        self._observer.close()
        self._notifications.close()

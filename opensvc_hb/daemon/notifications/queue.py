"""Sends events to the site's command: `notify` in hb.conf.

`put` adds an event to a bounded queue and returns. The runner gets a few events in advance, and runs the
command for one after the other (`runner/notices`). If the queue is full, the oldest events are dropped and
counted: the next event says how many, and so does `hbmgr status`.

Runs in: any thread; the command's result arrives in the runner thread.
"""

from __future__ import annotations

import logging
import threading
from collections import deque
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Callable, Deque, Optional, Sequence

from opensvc_hb.core.events import ActionResult
from opensvc_hb.core.states import ActionVerb
from opensvc_hb.daemon.notifications.happenings import Event
from opensvc_hb.linux.processes import boottime
from opensvc_hb.runner.wire import Finished, Request

log = logging.getLogger("notify")

QUEUE_MAX = 10_000
AHEAD_MAX = 64  # the most events that the runner has at a time
LIMIT_S = 30.0
PAUSES_S = (10.0, 60.0, 300.0)  # the delay before each retry of a failed command

Notify = Callable[[Request, Callable[[Finished], None]], None]  # `Runner.notify`


@dataclass(frozen=True)
class Told:
    """Statistics of the notifications since the daemon started."""

    told: int = 0  # events that were delivered: the command succeeded
    failed: int = 0  # events that were given up
    dropped: int = 0  # events that did not fit into the queue
    problem: str = ""  # why the last attempt failed, "" if it succeeded


@dataclass(eq=False)
class Teller:
    """The queue of events that the command has not received yet."""

    command: Optional[Path]  # the site's command; with None, no event is queued
    notify: Notify
    user: str = ""  # the user that runs the command, "" for root
    queue_max: int = QUEUE_MAX  # events that may wait
    pauses_s: Sequence[float] = PAUSES_S  # see `RETRY_DELAYS_S`
    limit_s: float = LIMIT_S  # how long the command may take

    def __post_init__(self) -> None:
        self._lock = threading.Lock()
        self._queue: Deque[Event] = deque()
        self._ahead = 0
        self._number = 0
        self._unsaid = 0  # events dropped since the last submitted one
        self._figures = Told()
        self._lost: Optional[Event] = None  # the last event, if it was given up
        self._resend_at = 0.0  # the earliest time to send it again, because reloads can be frequent
        self._stopping = False

    def use(self, command: Optional[Path], user: str = "") -> None:
        """Send events to this command from now on, as this user; try the last lost event once more."""
        with self._lock:
            self.command, self.user = command, user
            if command is None:
                self._queue.clear()
                self._figures = Told()
            elif self._lost is not None:  # only a delivery ends the alarm about the command
                self._ahead += 1
                self._try(self._lost, len(self.pauses_s) + 2, self._resend_at)
                self._resend_at = max(boottime(), self._resend_at) + PAUSES_S[-1]
            self._lost = None

    def tell(self, event: Event) -> None:
        """Queue an event. Never waits, never fails."""
        with self._lock:
            if self.command is None or self._stopping:
                return
            self._queue.append(event)
            self._hand_over()
            if len(self._queue) > self.queue_max:
                self._queue.popleft()
                self._unsaid += 1
                self._count(dropped=1)
                if self._unsaid == 1:
                    log.warning("events are dropped: %s does not keep up", self.command)

    def figures(self) -> Told:
        """Return statistics of the notifications."""
        return self._figures

    def close(self) -> None:
        """Pass all queued events to the runner, which delivers them even after the daemon has exited."""
        with self._lock:
            self._stopping = True
            self._hand_over()

    def _hand_over(self) -> None:
        while self._queue and (self._stopping or self._ahead < AHEAD_MAX):
            event = self._queue.popleft()
            self._ahead += 1
            self._number += 1
            event.update(id=f"{event['node']}-{event['at']}-{self._number}", dropped=self._unsaid)
            if self._unsaid:
                event["text"] += f" ({self._unsaid} events before it are lost)"
            self._unsaid = 0
            self._try(event, 1)

    def _try(self, event: Event, attempt: int, due_at: float = 0.0) -> None:
        notice = Request("", "", 0, ActionVerb.NOTIFY, self.limit_s, due_at=due_at, user=self.user)
        notice = replace(notice, command=str(self.command), event={**event, "attempt": attempt})
        self.notify(notice, partial(self._ended, event, attempt))

    def _ended(self, event: Event, attempt: int, finished: Finished) -> None:
        """Count the result of a delivery attempt, and retry a failed one. Runs in: the runner thread."""
        is_told = finished.outcome is ActionResult.DONE
        with self._lock:
            is_over = is_told or attempt > len(self.pauses_s) or self._stopping or self.command is None
            if is_over:
                self._lost = None if is_told else event
                self._ahead -= 1
                self._hand_over()
            else:
                self._try(event, attempt + 1, boottime() + self.pauses_s[attempt - 1])
            is_lost = is_over and not is_told and attempt <= len(self.pauses_s) + 1  # counted only once
            self._count("" if is_told else finished.detail, told=is_told, failed=is_lost)
        if not is_told:
            what = "given up" if is_over else "tried again"
            log.warning("%s: %s: %s (%s)", self.command, finished.detail, event["text"], what)

    def _count(self, problem: Optional[str] = None, **more: int) -> None:
        known = self._figures
        counts = {name: getattr(known, name) + count for name, count in more.items()}
        self._figures = replace(known, problem=known.problem if problem is None else problem, **counts)

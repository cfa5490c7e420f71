"""Every service's status document, kept fresh in the background for svcmon.

Each service is evaluated once per interval, together with others (`status_schedule`), and right after an
action. A result that overlaps with an action is discarded. The event loop gets each result.

Runs in: statuses thread, which runs the tasks that others queue, and replaces the snapshot that they read.
"""

from __future__ import annotations

import contextlib
import logging
import queue
import threading
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Any, Callable, Dict, Iterable, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb.core.config import Service
from opensvc_hb.core.events import ResourcesReported
from opensvc_hb.core.states import Avail
from opensvc_hb.daemon.alarms.alarm_input import Alarm
from opensvc_hb.daemon.alarms.services import resource_alarms
from opensvc_hb.daemon.status_schedule import MONITOR_INTERVAL_S, PARALLEL, StatusSchedule
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.wakeup import TimedQueue
from opensvc_hb.runner.client import STATUS_LIMIT_S, NotEvaluated, StatusAnswer
from opensvc_hb.runner.monitoring_wire import read_status, report_of

DEFAULT_INTERVAL_S = 55.0

# `Runner.status`: svcnames, callback (called for each), limit_s.
AskStatus = Callable[[Sequence[str], Callable[[StatusAnswer], None], float], None]


@dataclass(frozen=True)
class FreshStatus:
    """A status document and its age: seconds since its evaluation began."""

    document: Mapping[str, Any]
    age_s: float


OnReport = Callable[[ResourcesReported], None]  # gets the result of each evaluation


@dataclass(frozen=True)
class _Document:
    """The result of a service's last evaluation, and when that began."""

    # the two lines of `monitoring_wire.status_text`: as text they take a fifth of the decoded size
    says: str
    made: str
    began_at: float
    report: ResourcesReported  # the summary for the event loop
    alarms: Tuple[Alarm, ...] = ()  # problems that the service's resources report
    holds: Optional[List[str]] = None  # the service's current holdings; None if unknown

    def unpacked(self) -> Mapping[str, Any]:
        return read_status(f"{self.says}\n{self.made}")


@dataclass(eq=False)
class Statuses:
    """The status documents of this node's services."""

    # `parallel`, `limit_s`: evaluations at once, and the time limit of each.
    ask: AskStatus  # `Runner.status`; must not block
    on_report: OnReport  # gets the result of each evaluation, on the statuses thread
    # gets one line when a service's evaluation begins to fail, and one when it works again
    log: logging.Logger
    interval_s: float = DEFAULT_INTERVAL_S  # `status_interval`
    parallel: int = PARALLEL
    limit_s: float = STATUS_LIMIT_S
    clock: Callable[[], float] = boottime  # seconds, advancing also in suspend
    watch_interval_s: float = MONITOR_INTERVAL_S  # `monitor_interval`
    on_holdings: Callable[[str, List[str]], None] = lambda _svcname, _found: None

    def __post_init__(self) -> None:
        self.blind = ""  # if no service at all can be evaluated, the first one's error
        self._schedule = StatusSchedule(
            self.interval_s, self.parallel, watch_interval_s=self.watch_interval_s
        )
        self._names: Mapping[str, str] = {}
        self._failing: Dict[str, str] = {}  # why a service could not be evaluated, by svcname
        self._documents: Dict[str, _Document] = {}
        # The copy that other threads read: replaced once for each batch of answers, before their reports go
        # out.
        self._snapshot: Mapping[str, _Document] = MappingProxyType({})
        self._to_publish = False
        self._to_tell: List[ResourcesReported] = []
        self._deeds: TimedQueue[Optional[Callable[[], None]]] = TimedQueue()  # None: the thread ends
        self._thread = threading.Thread(target=self._run, name="statuses", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def set_services(self, services: Iterable[Service]) -> None:
        names = {service.svcname: service.name for service in services}
        self._deeds.put(lambda: self._use(names))

    def action_began(self, svcname: str) -> None:
        """Record that an action was requested for the service."""
        self._deeds.put(lambda: self._schedule.action_began(svcname))

    def watch(self, svcnames: Iterable[str]) -> None:
        """Check exactly these services at the resource monitoring interval from now on."""
        watched = tuple(svcnames)
        self._deeds.put(lambda: self._schedule.set_watched(watched, self.clock()))

    def look_again(self, svcname: str) -> None:
        self._deeds.put(lambda: self._schedule.look_again(svcname, self.clock()))

    def action_ended(self, svcname: str) -> None:
        """Record that an action has ended, and check its service next."""
        self._deeds.put(lambda: self._schedule.action_ended(svcname, self.clock()))

    def fresh(self) -> Mapping[str, FreshStatus]:
        """Return the latest status documents by svcname; services without a document are omitted."""
        documents, now = self._snapshot.items(), self.clock()
        return {name: FreshStatus(it.unpacked(), max(0.0, now - it.began_at)) for name, it in documents}

    def alarms(self) -> List[Alarm]:
        """Return the problems that the resources of all services report."""
        return [alarm for _svcname, known in sorted(self._snapshot.items()) for alarm in known.alarms]

    def close(self) -> None:
        """Stop the thread; running checks continue until their timeout, and their results are ignored."""
        self._deeds.put(None)
        if self._thread.is_alive():
            self._thread.join()

    def _run(self) -> None:
        while True:
            try:
                if not self._turn():
                    return
            except Exception:  # the top of the thread
                self.log.exception("the statuses thread failed on one event; it goes on with the next")

    def _turn(self) -> bool:
        """Start the due checks, then wait for results and process them; return False to stop."""
        at = self._schedule.next_at()
        while at is not None and at <= self.clock():
            self.ask(self._schedule.take_due(self.clock()), self._answered, self.limit_s)
            at = self._schedule.next_at()
        with contextlib.suppress(queue.Empty):
            deed = self._deeds.get(timeout=None if at is None else max(0.0, at - self.clock()))
            while deed is not None:
                deed()
                deed = self._deeds.get_nowait()
            return False
        self._publish()
        return True

    def _use(self, names: Mapping[str, str]) -> None:
        self._names = names
        self._schedule.set_services(names, self.clock())
        self._documents = {n: known for n, known in self._documents.items() if n in names}
        self._failing = {n: reason for n, reason in self._failing.items() if n in names}
        self._see_whether_blind()
        self._to_publish = True

    def _answered(self, answer: StatusAnswer) -> None:
        self._deeds.put(lambda: self._take(answer))

    def _take(self, answer: StatusAnswer) -> None:
        again = isinstance(answer, NotEvaluated) and answer.among_others
        began = self._schedule.ended(answer.svcname, self.clock(), again)
        if began is None:
            return
        name = self._names[answer.svcname]
        if isinstance(answer, NotEvaluated):
            if answer.svcname not in self._failing:
                self.log.warning("%s could not be evaluated: %s", answer.svcname, answer.reason)
            self._failing[answer.svcname] = answer.reason
            self._see_whether_blind()
            self._to_tell.append(ResourcesReported(name, Avail.UNKNOWN))
            return
        if answer.svcname in self._failing:
            del self._failing[answer.svcname]
            self._see_whether_blind()
            self.log.info("%s is evaluated again", answer.svcname)
        before, (says, _, made) = self._documents.get(answer.svcname), answer.text.partition("\n")
        if before is not None and (before.says, before.report.service) == (says, name):  # the common case
            known = replace(before, made=made, began_at=began - answer.age_s)
        else:
            document = read_status(answer.text)
            known = _Document(
                *(says, made, began - answer.age_s, report_of(name, document)),
                alarms=tuple(resource_alarms(name, answer.svcname, document)),
                holds=document.get("holds"),
            )
        self._documents[answer.svcname] = known
        if known.holds is not None:
            self.on_holdings(answer.svcname, known.holds)
        self._to_publish = True
        self._to_tell.append(known.report)

    def _see_whether_blind(self) -> None:
        reasons = [self._failing.get(svcname, "") for svcname in self._names]
        self.blind = reasons[0] if reasons and all(reasons) else ""

    def _publish(self) -> None:
        if self._to_publish:
            self._to_publish = False
            self._snapshot = MappingProxyType(dict(self._documents))
        told, self._to_tell = self._to_tell, []
        for report in told:
            self.on_report(report)

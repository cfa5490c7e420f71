"""Every service's status, kept fresh in the background for the monitor and svcmon.

Each service is evaluated once per interval, together with others (`status_schedule`), and right after an
action. A result that overlaps with an action is discarded. The event loop gets each result.

Runs in: statuses thread, which runs the tasks that others queue, and replaces the snapshot that they read.
"""

import logging
import math
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from types import MappingProxyType
from typing import NamedTuple

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.core.queries.health import service_report
from opensvc_hb.daemon.alarms.services import resource_alarms
from opensvc_hb.daemon.watchers.status_schedule import (
    BATCH_MAX,
    MONITOR_INTERVAL_S,
    PARALLEL,
    ProbeGroup,
    StatusSchedule,
)
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.json_records import from_json
from opensvc_hb.runner.client.api import STATUS_LIMIT_S, QueryFailed, StatusAnswer

STATUS_INTERVAL_S = 55.0
RENEWAL_LIMIT_S = 10.0  # a round may wait twice, and `hbmgr check` waits 30 s for it
RENEWAL_POLL_S = 0.05

# The type of `Runner.status`. Arguments: svcnames, a callback that gets each answer, a time limit in seconds,
# and whether the check is urgent.
RequestStatus = Callable[[Sequence[str], Callable[[StatusAnswer], None], float, bool], None]


class CachedStatus(NamedTuple):
    """The result of a service's last evaluation, and when that began."""

    status: ServiceStatus
    began_at: float
    text: str  # the status as the runner has sent it
    report: ResourcesReported  # the event for the core
    alarms: tuple[Finding, ...]  # problems that the service's resources report


@dataclass(eq=False)
class StatusCache(Worker):
    """The statuses of this node's services."""

    # Several groups of services may be evaluated in parallel; `limit_s` is the time limit of each evaluation.
    request_status: RequestStatus  # `Runner.status`; must not block
    on_report: Callable[[ResourcesReported], None]  # gets each evaluation's result, on the statuses thread
    # gets one line when a service's evaluation begins to fail, and one when it works again
    log: logging.Logger
    interval_s: float = STATUS_INTERVAL_S  # `status_interval` of hb.conf
    parallel: int = PARALLEL
    limit_s: float = STATUS_LIMIT_S
    clock: Callable[[], float] = boottime  # seconds, advancing also in suspend
    watch_interval_s: float = MONITOR_INTERVAL_S  # `monitor_interval` of hb.conf
    on_holdings: Callable[[str, tuple[str, ...]], None] = lambda _svcname, _held_rids: None
    on_action: Callable[[str], None] = lambda _svcname: None  # gets each service that an action changes
    on_up: Callable[[str], None] = lambda _svcname: None  # gets each service that an action has left up

    close_wait_s = 2.0

    def __post_init__(self) -> None:
        self.common_error = ""  # the first service's error if no service can be evaluated, else ""
        self._schedule = StatusSchedule(self.interval_s, self.parallel, BATCH_MAX, self.watch_interval_s)
        self._name_by_svcname: Mapping[str, str] = {}
        self._probe_errors: dict[str, str] = {}  # why a service could not be evaluated, by svcname
        self._crashed_at: dict[str, float] = {}  # the first crash since the last check, by svcname
        self._statuses: dict[str, CachedStatus] = {}
        # The copy of the statuses that other threads read. It is replaced once for each batch of answers,
        # before the event loop gets their reports.
        self._snapshot: Mapping[str, CachedStatus] = MappingProxyType({})
        self._is_snapshot_stale = False
        self._pending_reports: list[ResourcesReported] = []
        super().__init__("statuses")

    def set_services(self, services: Iterable[Service]) -> None:
        name_by_svcname = {service.svcname: service.name for service in services}
        self.submit(lambda: self._set_service_names(name_by_svcname))

    def action_began(self, svcname: str) -> None:
        """Record that an action was requested for the service."""
        self.submit(lambda: self._schedule.action_began(svcname))
        self.on_action(svcname)

    def watch(self, svcnames: Iterable[str]) -> None:
        """Check exactly these services at the resource monitoring interval from now on."""
        watched_names = tuple(svcnames)
        self.submit(lambda: self._schedule.set_watched(watched_names, self.clock()))

    def probe_next(self, svcname: str, invalidate: bool = True) -> None:
        self.submit(lambda: self._schedule.probe_next(svcname, self.clock(), invalidate))

    def report_unknown(self, svcname: str) -> None:
        """Report at once that the last status may no longer hold, and check the service next."""
        self.submit(lambda: self._report_unknown(svcname))
        self.probe_next(svcname, invalidate=False)

    def _report_unknown(self, svcname: str) -> None:
        if svcname in self._name_by_svcname:
            self._pending_reports.append(ResourcesReported(self._name_by_svcname[svcname], Avail.UNKNOWN))

    def renew(self, svcnames: Sequence[str]) -> None:
        """Evaluate these services again, and wait a few seconds for that. Runs in: any other thread."""
        former = self._snapshot
        deadline = boottime() + RENEWAL_LIMIT_S
        for svcname in svcnames:
            self.probe_next(svcname)
        for svcname in svcnames:
            while self._snapshot.get(svcname) is former.get(svcname) and boottime() < deadline:
                time.sleep(RENEWAL_POLL_S)

    def action_ended(self, svcname: str, is_up: bool = False) -> None:
        """Record that an action has ended, and check its service next."""
        self.submit(lambda: self._schedule.action_ended(svcname, self.clock()))
        if is_up:
            self.on_up(svcname)

    def latest(self) -> Mapping[str, CachedStatus]:
        """Return the latest statuses by svcname; a service may have none. Runs in: any thread."""
        return self._snapshot

    def note_crash(self, svcname: str, at: float) -> None:
        """Record when a main process of a service has ended without an order. Runs in: any thread."""

        def note() -> None:
            self._crashed_at.setdefault(svcname, at)

        self.submit(note)

    def alarms(self) -> list[Finding]:
        """Return the problems that the resources of all services report."""
        alarms: list[Finding] = []
        for _svcname, cached in sorted(self._snapshot.items()):
            alarms += cached.alarms
        return alarms

    def work(self) -> float | None:
        """Publish the results that have arrived, and start the due checks."""
        self._publish_snapshot()
        while True:
            due_at = self._schedule.next_at()
            if due_at is None:
                return None
            if due_at > self.clock():
                return due_at - self.clock()
            svcnames = self._schedule.take_due(self.clock())
            group = self._schedule.running_group(svcnames[0])
            assert group is not None, "it has just begun"
            self.request_status(svcnames, partial(self._on_answer, group), self.limit_s, group.is_awaited)

    def _set_service_names(self, names: Mapping[str, str]) -> None:
        self._name_by_svcname = names
        self._schedule.set_services(names, self.clock())
        self._statuses = {name: cached for name, cached in self._statuses.items() if name in names}
        self._probe_errors = {name: reason for name, reason in self._probe_errors.items() if name in names}
        self._update_common_error()
        self._is_snapshot_stale = True

    def _on_answer(self, group: ProbeGroup, answer: StatusAnswer) -> None:
        self.submit(lambda: self._handle_answer(group, answer))

    def _handle_answer(self, group: ProbeGroup, answer: StatusAnswer) -> None:
        if self._schedule.running_group(answer.svcname) is not group:  # a later check has overtaken this one
            return
        retry_alone = isinstance(answer, QueryFailed) and answer.was_in_batch
        began_at = self._schedule.on_result(answer.svcname, self.clock(), retry_alone)
        if began_at is None:
            return
        if isinstance(answer, QueryFailed):
            self._report_failure(answer.svcname, answer.reason)
            return
        try:
            cached = self._read_answer(answer.svcname, answer.text, began_at)
        except ValueError as error:
            self._report_failure(answer.svcname, f"its status cannot be read: {error}")
            return
        if self._probe_errors.pop(answer.svcname, None) is not None:
            self._update_common_error()
            self.log.info("%s is evaluated again", answer.svcname)
        previous = self._statuses.get(answer.svcname)
        self._statuses[answer.svcname] = cached
        if cached.status.holds is not None:
            self.on_holdings(answer.svcname, cached.status.holds)
        self._is_snapshot_stale = True
        previous_at = None
        if previous is not None:
            previous_at = self._last_sign_of_life(answer.svcname, previous.began_at, began_at)
        self._pending_reports.append(replace(cached.report, previous_at=previous_at))

    def _last_sign_of_life(self, svcname: str, previous_at: float, began_at: float) -> float:
        """A crash is dated by the end of its process, or each outage would seem a whole interval longer."""
        if self._crashed_at.get(svcname, math.inf) > began_at:
            return previous_at
        return max(previous_at, self._crashed_at.pop(svcname))

    def _read_answer(self, svcname: str, text: str, began_at: float) -> CachedStatus:
        name = self._name_by_svcname[svcname]
        old = self._statuses.get(svcname)
        if old is not None and (old.text, old.report.service) == (text, name):  # nothing changed
            return old._replace(began_at=began_at)
        status = from_json(ServiceStatus, text)
        alarms = tuple(resource_alarms(name, svcname, status))
        return CachedStatus(status, began_at, text, service_report(name, status), alarms)

    def _report_failure(self, svcname: str, reason: str) -> None:
        if svcname not in self._probe_errors:
            self.log.warning("%s could not be evaluated: %s", svcname, reason)
        self._probe_errors[svcname] = reason
        self._update_common_error()
        self._report_unknown(svcname)

    def _update_common_error(self) -> None:
        failure_reasons = [self._probe_errors.get(svcname, "") for svcname in self._name_by_svcname]
        self.common_error = failure_reasons[0] if failure_reasons and all(failure_reasons) else ""

    def _publish_snapshot(self) -> None:
        if self._is_snapshot_stale:
            self._is_snapshot_stale = False
            self._snapshot = MappingProxyType(dict(self._statuses))
        while self._pending_reports:
            self.on_report(self._pending_reports.pop(0))

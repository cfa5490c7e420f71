"""The guardian's loop: receives one daemon's orders, and acts when their deadlines pass.

When something is due, and what counts as gone, is decided by `guardian_schedule`. This loop never waits
for a file system or the daemon. All that the daemon has said is read before anything is done, so that a
paused guardian acts on the newest order.

On a node with one processor the guardian preempts all other processes, but a killed process needs CPU time to
exit. So from the first deadline on, the guardian sleeps after each turn for as long as the turn took. Its own
stop actions and releases need more CPU time, so it scans less often while one runs. If no deadline is left,
it leaves most of the time to the daemon, which must probe the services.

Runs in: the guardian process, whose only thread it is.
"""

import os
import selectors
import socket
import time
from collections.abc import Callable, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import partial
from typing import assert_never

from opensvc_hb.core.model import guardian_schedule as schedule
from opensvc_hb.core.model.guardian_schedule import KILL_SHARE, STOP_SHARE, GuardOrder, Level, proven_stopped
from opensvc_hb.core.model.reset_kind import ResetKind
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.crash import CrashAnnouncer
from opensvc_hb.guardian.devices import DeviceProofs
from opensvc_hb.guardian.first_copy import FirstCopies
from opensvc_hb.guardian.freezer import Freezer
from opensvc_hb.guardian.log import Log
from opensvc_hb.guardian.measures import KILL_RETRY_S, Measures
from opensvc_hb.guardian.notice import ResetNotice, reset_reason
from opensvc_hb.guardian.observer import Observer
from opensvc_hb.guardian.queries import ChildQuery, find_containers, find_device_uses, read_containers
from opensvc_hb.guardian.release import Release
from opensvc_hb.guardian.reset import Resetter
from opensvc_hb.guardian.reset_if_hung import HungGuardianReset
from opensvc_hb.guardian.server import DaemonConnection, GuardianServer
from opensvc_hb.guardian.service_remains import LeftoverScanner
from opensvc_hb.guardian.stops import StopResult, Stops
from opensvc_hb.guardian.suspended_replicas import SuspendedReplicas
from opensvc_hb.linux.tracking.service_processes import ServiceProcesses
from opensvc_hb.linux.tracking.still_held import NodeHoldings, describe

FIRST_DAEMON_WITHIN_S = 10.0  # the guardian exits if no daemon connects within this time
_SCAN_CPU_SHARE = 0.1  # of the time in which a stop, a release or a device's query runs, or a replica waits
_LATE_REST_FACTOR = 3  # after the last deadline, a rest is this many times as long as the turn before it
_LATE_REST_MAX_S = 0.4  # a new daemon waits only a second for an answer, and the watchdog must be fed
_LEFTOVER_POLL_S = 1.0  # how often leftovers are scanned and killed after the last escalation step
_WAIT_POLL_S = 0.5  # how often a suspended replica is checked after the timeout
_WAIT_SCAN_MAX_S = 5.0  # the longest time between two scans of the processes in that wait
_END_OF_WAIT_LOG_S = 0.8  # how long the end of that wait is delayed for its line in the log


@dataclass(frozen=True)
class GuardianDependencies:
    """What the loop works with."""

    processes: ServiceProcesses
    holdings: NodeHoldings
    resetter: Resetter
    log: Log
    make_stops: Callable[[Callable[[StopResult], None]], Stops]
    release: str  # identifies the installed package that this process runs from
    is_started: Callable[[str], bool]  # given a svcname, tells whether the service was started here
    # records for the daemon that a service is gone; gets the svcname, and whether its stop succeeded
    record_stopped: Callable[[str, bool], None]
    was_proven_stopped: Callable[[str], bool]  # tells whether an earlier guardian recorded a clean stop
    runtime: str  # the directory of the files that do not outlive a boot
    release_holdings: Callable[[Release], bool]  # runs in a child; returns True if nothing is left
    remove_addresses: Callable[[Set[str]], Sequence[str]]  # returns the errors
    replicas: SuspendedReplicas = field(default_factory=SuspendedReplicas)


class GuardianLoop:
    """Guards the instances of one root; the keys of its selector have functions as data."""

    def __init__(
        self,
        listener: socket.socket,
        selector: selectors.BaseSelector,
        dependencies: GuardianDependencies,
        clock: Callable[[], float],
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._selector = selector
        self._processes = dependencies.processes
        containers = ChildQuery(selector, clock, find_containers, read_reply=read_containers)
        device_query = ChildQuery(
            selector, clock, partial(find_device_uses, dependencies.runtime), interval_s=0.0, is_urgent=True
        )
        devices = DeviceProofs(device_query, clock)
        self._scanner = LeftoverScanner(
            dependencies.processes,
            dependencies.holdings,
            containers,
            devices,
            dependencies.is_started,
            clock,
            dependencies.replicas,
        )
        self._resetter = dependencies.resetter
        self._hang_reset_timer = HungGuardianReset(
            dependencies.resetter, clock, dependencies.log.append_in_thread
        )
        self._log = dependencies.log
        self._measures = Measures(
            self._scanner,
            dependencies.make_stops,
            dependencies.release_holdings,
            dependencies.remove_addresses,
            lambda: self._memory,
            self._report,
        )
        self._first_copies = FirstCopies(dependencies.runtime, dependencies.make_stops)
        self._observer = Observer(self._scanner, self._measures, lambda: self._memory, sleep)
        self._freezer = Freezer(self._scanner.pause)
        self._server = GuardianServer(listener, selector, self._on_line, self._on_connection_closed, clock)
        self._crashes = CrashAnnouncer(selector, clock, partial(self._report, ()))
        self._install_id = dependencies.release
        self._record_stopped = dependencies.record_stopped
        self._was_proven_stopped = dependencies.was_proven_stopped
        self._clock = clock
        self._sleep = sleep
        self._memory = schedule.GuardianMemory()
        self._config: wire.Know | None = None
        self._daemon_connection: DaemonConnection | None = None
        self._owes_idle_message = False
        # The services of the first order, until that is renewed. They may already be stopped, because a new
        # daemon guards all stored services before it probes them.
        self._adopted: dict[str, str] = {}
        self._await_daemon_until = clock() + FIRST_DAEMON_WITHIN_S
        self._unstopped: frozenset[str] = frozenset()  # services not proven stopped at the last scan
        # The services that the last scan, or an earlier guardian, has proven stopped.
        # If a later scan is slow, they need no reset.
        self._stopped: frozenset[str] = frozenset()
        self._has_only_waited = False  # as of the last turn
        self._wait_scan_at = 0.0  # when the services that wait for their replicas are next scanned
        self._release_scan_at = 0.0  # before this time, no scan interrupts a release
        self._notice = ResetNotice(
            dependencies.log.write, partial(self._report, alarm=True), dependencies.resetter.refusal
        )

    def run(self) -> None:
        while True:
            try:
                began_at = self._clock()
                if self._should_exit():
                    return
                self._run_once(began_at)
            except Exception as error:  # the guardian must survive any error, or it would miss a deadline
                self._log.write(f"a turn of the guardian failed: {_format_error(error)}")
                self._log.flush()
                self._selector.select(KILL_RETRY_S)

    def _run_once(self, began_at: float) -> None:
        self._server.read_all_connections()
        extended_order = self._crashes.extended_order(self._memory.order)
        if extended_order is not None:
            self._apply_order(extended_order)
        wake_at = self._act_on_deadlines(self._clock())
        if self._owes_idle_message and not self._measures.is_busy and self._daemon_connection is not None:
            self._owes_idle_message = False
            self._server.answer(self._daemon_connection, wire.Rested())
        self._log.flush()
        order = self._memory.order
        if order is not None and order.services and began_at >= order.at(STOP_SHARE):
            self._rest(order, self._clock() - began_at)
        wake_at = _earliest([wake_at, self._log.next_at()])
        wait_s = None if wake_at is None else max(0.0, wake_at - self._clock())
        for selector_key, _mask in self._selector.select(wait_s):
            selector_key.data()

    def _rest(self, order: GuardOrder, turn_s: float) -> None:
        """Leave the processor to others. Each message of the daemon or a child causes another turn."""
        is_decided = not self._unstopped or self._has_reset_failed()
        if is_decided and self._clock() >= order.at(1.0) and not self._freezer.is_frozen:
            self._sleep(min(_LATE_REST_FACTOR * turn_s, _LATE_REST_MAX_S))
        else:
            self._sleep(min(turn_s, order.poll_s))

    def _should_exit(self) -> bool:
        order = self._memory.order
        now = self._clock()
        awaits_daemon = now < self._await_daemon_until
        if awaits_daemon or self._server.has_connections or self._measures.is_busy or self._freezer.is_frozen:
            return False
        if self._resetter.has_unstoppable_watchdog:
            return False
        if order is not None and order.services:
            if now < order.at(STOP_SHARE):
                return False
            if len(proven_stopped(self._memory, self._observer.observe(order, now))) < len(order.services):
                return False
            self._report_gone(order.among(self._unstopped))
        self._hang_reset_timer.schedule(None)  # on a busy node, the exit may take longer than the timer
        self._resetter.guard(None, now)
        self._notice.cancel("nothing is held here any more")
        return not self._resetter.has_unstoppable_watchdog

    # -- deadlines ----------------------------------------------------------------------------------

    def _act_on_deadlines(self, now: float) -> float | None:
        """Do all that is due; return when the loop must wake next."""
        order = self._memory.order
        due_times: list[float | None] = []
        timeout_s: float | None = None
        takeover_at: float | None = None
        if order is not None and now >= order.at(STOP_SHARE):
            self._accept_earlier_stops()
        if not self._only_waits():
            if self._has_only_waited and order is not None:
                self._announce_end_of_wait(order, now)
            self._hang_reset_timer.schedule(schedule.hung_reset_at(self._memory, self._stopped, now))
        if order is not None and order.services:
            due_times.append(self._prepare_scans(order, now))
            if self._measures.kill_queue and now >= order.at(schedule.RESET_SHARE):
                self._measures.advance(self._config, now)  # after a stall the release has not begun yet
            due_times.append(self._enforce_order(order, now))
            timeout_s = order.timeout_s
            if self._unstopped and not self._only_waits():
                takeover_at = order.at(1.0)
        self._has_only_waited = self._only_waits()
        due_times += self._measures.advance(self._config, now)
        if self._config is not None:
            has_daemon = self._daemon_connection is not None
            due_times.append(self._first_copies.advance(self._memory, self._config, has_daemon, now))
        self._freeze_or_thaw(now)
        self._serve_watchdog(timeout_s, takeover_at, now)
        self._server.resume_accepting(now)
        due_times += [self._resetter.next_feed_at, self._server.next_at, self._freezer.next_at]
        if not self._server.has_connections and now < self._await_daemon_until:
            due_times.append(self._await_daemon_until)
        return _earliest(due_times)

    def _only_waits(self) -> bool:
        """Tell whether services wait for their replicas, and all others have ended."""
        return bool(self._memory.waiting) and self._unstopped <= self._memory.waiting.keys()

    def _announce_end_of_wait(self, order: GuardOrder, now: float) -> None:
        """The reset follows at once, so its reason is written first. The disks are as harmless as before."""
        if now >= order.at(schedule.RESET_SHARE) and order.among(self._unstopped):
            self._update_notice(order, frozenset(), now)
            self._log.write_through(until=now + _END_OF_WAIT_LOG_S)

    def _may_skip_scan(self, order: GuardOrder, now: float) -> bool:
        """Tell whether a wait goes on unchanged. Its scans would take the processor from the daemon."""
        if not self._only_waits() or now >= self._wait_scan_at:
            return False
        return all(
            self._measures.releases.is_stopping(service) or self._scanner.has_suspended_storage(svcname)
            for service, svcname in order.among(self._unstopped)
        )

    def _prepare_scans(self, order: GuardOrder, now: float) -> float | None:
        """Look up what belongs to the services; return when that is due again, at the latest."""
        scan_at = order.at(schedule.SCAN_SHARE)
        clean_stop_at = self._memory.clean_stop_at
        if clean_stop_at is not None and (self._memory.levels or self._daemon_connection is None):
            scan_at = min(scan_at, clean_stop_at)
        if now < scan_at and not order.ending:
            self._scanner.forget_others(frozenset())  # programs may be restarted until the next scan
            return scan_at
        svcnames = frozenset(svcname for _, svcname in order.services)
        holdings = self._config.held if self._config is not None else {}
        is_before_kill = now < order.at(KILL_SHARE)
        query_engines = bool(self._unstopped) or is_before_kill or not self._memory.levels
        self._scanner.containers.is_urgent = now >= order.at(STOP_SHARE)
        self._scanner.select(svcnames, holdings, query_engines)
        if is_before_kill:  # from the kill deadline on, the kill does its own search
            self._scanner.record_new_services(svcnames)
        # Without a turn at that time, the schedule would take this guardian for stalled.
        return order.at(schedule.SCAN_SHARE) if now < order.at(schedule.SCAN_SHARE) else None

    def _enforce_order(self, order: GuardOrder, now: float) -> float | None:
        """Scan, then stop, kill or reset as the schedule decides; return when the next scan is due."""
        if self._may_skip_scan(order, now):
            return now + _WAIT_POLL_S
        is_releasing = self._measures.releases.busy and order.at(KILL_SHARE) <= now < order.at(
            schedule.ABORT_SHARE
        )
        if is_releasing and now < self._release_scan_at:  # each line of the log wakes the loop, too
            return self._release_scan_at
        observations: dict[str, schedule.Observation] = {}
        if now >= order.at(STOP_SHARE):
            observations = self._observer.observe_patiently(order, now)
            self._measures.kill_newcomers(order, observations)
        stopped_names = proven_stopped(self._memory, observations)

        has_daemon = self._daemon_connection is not None
        waited_before = self._memory.waiting
        self._memory, actions, next_at = schedule.next_actions(self._memory, observations, now, has_daemon)
        self._measures.begin(order, actions, now)
        self._measures.attend_waiting(order, observations, now)
        self._report_waits(order.among(self._memory.waiting.keys() - waited_before.keys()))
        self._update_notice(order, stopped_names, now)
        for action in actions:
            if isinstance(action, schedule.ResetNode):
                self._log.flush()  # that scan may use up the time for the last line
                stopped_names = self._observer.scan_before_reset(action, order, now)
                self._reset_node(action, order, stopped_names, now)
        self._hang_reset_timer.schedule(schedule.hung_reset_at(self._memory, stopped_names, now))

        self._report_gone(order.among(self._unstopped & stopped_names))
        self._stopped = stopped_names
        self._unstopped = frozenset(service for service, _ in order.services) - stopped_names

        if self._has_reset_failed():
            self._measures.retry_stops(order.among(self._unstopped.difference(self._memory.waiting)), now)
            return now + _LEFTOVER_POLL_S
        if self._only_waits() and now >= order.at(1.0):
            self._wait_scan_at = now + min((self._clock() - now) / _SCAN_CPU_SHARE, _WAIT_SCAN_MAX_S)
            return now + _WAIT_POLL_S
        if self._observer.has_excused_newcomers:  # the next scan shows whether more of them come
            return now + order.poll_s
        children = (self._measures.stops, self._measures.releases, self._scanner.devices.query)
        has_children = any(each.busy for each in children)
        if next_at is not None and has_children:  # the end of each one wakes the loop
            rested_at = now + (self._clock() - now) / _SCAN_CPU_SHARE
            self._release_scan_at = min(rested_at, order.next_deadline(now))
            return max(next_at, self._release_scan_at)
        return next_at

    def _report_waits(self, services: Sequence[tuple[str, str]]) -> None:
        reserved = tuple(name for name, svcname in services if self._scanner.has_reserved_storage(svcname))
        if reserved:
            cause = f"only the reserved disks of {describe(reserved)} are still in use"
            self._report(reserved, f"{cause}: the guardian waits until it can release them", alarm=True)
        names = tuple(name for name, _ in services if name not in reserved)
        if names:
            cause = f"DRBD has suspended the writes of {describe(names)}, and nothing else of it is active"
            self._report(names, f"{cause}: the guardian waits for the other node", alarm=True)

    def _update_notice(self, order: GuardOrder, stopped_names: frozenset[str], now: float) -> None:
        waiting = self._memory.waiting
        if waiting and len(stopped_names.union(waiting)) == len(order.services):
            self._notice.cancel("only replicated or reserved disks are left")
        leftovers = {name: left for name, left in self._observer.leftovers.items() if name not in waiting}
        self._notice.update(order, leftovers, len(stopped_names) == len(order.services), now)

    def _freeze_or_thaw(self, now: float) -> None:
        """Keep the services frozen during a recheck. After a failed one, the kill precedes the thaw."""
        order = self._memory.order
        if order is None or self._memory.frozen_at is None:
            self._freezer.thaw(now)
            return
        is_news = not self._freezer.is_frozen
        self._freezer.freeze(frozenset(svcname for _, svcname in order.services))
        if is_news:
            names = describe(tuple(name for name, _ in order.services))
            text = f"this node was stalled, and its lease is {now - order.at(0.0):.1f} s old"
            self._report((), f"{text}: the guardian freezes {names} while the daemon looks for a takeover")

    def _accept_earlier_stops(self) -> None:
        """Count the clean stops that an earlier guardian has recorded for the services of the first order."""
        for service, svcname in self._adopted.items():
            if self._was_proven_stopped(svcname):
                self._measures.clean_stops.add(service)
                self._observer.proven_earlier.add(service)
                self._stopped |= {service}
        self._adopted = {}

    def _has_reset_failed(self) -> bool:
        """Tell whether services remain, although the last step of the escalation is past for each of them."""
        remaining = self._unstopped.difference(self._memory.waiting)
        if not remaining or self._measures.kill_queue:
            return False
        return all(self._memory.level_of(service) is Level.RESET for service in remaining)

    def _serve_watchdog(self, timeout_s: float | None, takeover_at: float | None, now: float) -> None:
        """Arm and feed the watchdog; `timeout_s` is None if no service is guarded."""
        note = self._resetter.guard(timeout_s, now)
        if note is not None and note.alarm:
            self._report((), note.text, alarm=True)
        elif note is not None:
            self._log.write(note.text)
        self._resetter.feed(now, takeover_at)

    def _report_gone(self, services: Sequence[tuple[str, str]]) -> None:
        """Report services that ended without a successful stop, since the daemon distrusts a failed stop."""
        # The record of an earlier run or guardian still holds. It may say that the service was killed.
        recorded = self._measures.revoked_starts | self._observer.proven_earlier
        for service, svcname in services:  # the daemon's own status check may be stale or missing
            if service not in recorded:
                self._record_stopped(svcname, service in self._measures.clean_stops)
        names = tuple(service for service, _ in services if service not in self._measures.clean_stops)
        if names:
            self._report(names, f"the guardian finds nothing left of {describe(names)}")

    def _reset_node(
        self, action: schedule.ResetNode, order: GuardOrder, stopped_names: frozenset[str], now: float
    ) -> None:
        live_names = (service for service in action.services if service not in stopped_names)
        active_holdings = {service: self._observer.leftovers.get(service, ()) for service in live_names}
        if not active_holdings:
            return  # everything has stopped since the last scan
        reason_text = reset_reason(order, active_holdings, now)
        self._notice.log_final(reason_text)
        self._log.write_through(until=order.at(schedule.DEVICE_ANSWER_SHARE))
        reset_outcome = self._resetter.reset(f"{reason_text}: reset")
        self._report(action.services, f"{reason_text}: {reset_outcome}", alarm=True)

    # -- requests of the daemon -----------------------------------------------------------------------

    def _on_line(self, connection: DaemonConnection, line: bytes) -> None:
        try:
            request = wire.read_request(line)
            answer = self._handle_request(connection, request)
        except wire.WireError as error:
            self._log.write(f"a line of process {connection.pid} was refused: {error}")
            answer = wire.Refusal(error.number, str(error))
        self._server.answer(connection, answer)

    def _handle_request(self, connection: DaemonConnection, request: wire.Request) -> wire.Answer:
        """Process a request; an invalid one raises WireError, and changes nothing."""
        if isinstance(request, wire.Hello):
            return self._greet_daemon(connection)
        if connection is not self._daemon_connection:
            raise wire.WireError("no hello yet", request.number)
        self._log.forget_reports()  # a request after the hello proves that the daemon has read the reports
        match request:
            case wire.Know():
                self._apply_config(request)
            case wire.Noticed():
                self._crashes.notice = request.notice
            case wire.Ordered():
                self._apply_order(request.order)
            case wire.Renewed():
                self._apply_order(self._renewed_order(request))
            case _:
                assert_never(request)
        return wire.Done(request.number)

    def _greet_daemon(self, connection: DaemonConnection) -> wire.Greeting:
        """Accept a daemon's hello and disconnect the previous daemon; only the newest is obeyed."""
        old_connection = self._daemon_connection
        self._daemon_connection = connection
        self._await_daemon_until = 0.0
        self._crashes.on_new_daemon()
        if old_connection is not None and old_connection is not connection:
            self._server.close(old_connection)
        self._processes.spare(connection.pid)
        self._log.write(f"the daemon, process {connection.pid}, is connected")
        self._owes_idle_message = self._measures.is_busy
        reports = self._log.unread_reports
        order = self._memory.order
        return wire.Greeting(os.getpid(), self._install_id, order, reports, self._owes_idle_message)

    def _apply_config(self, config: wire.Know) -> None:
        if config.reset not in {kind.value for kind in ResetKind}:
            raise wire.WireError(f"reset: '{config.reset}' is no way to reset a node", config.number)
        if not config.stop:
            raise wire.WireError("stop: no command", config.number)
        self._config = config
        self._resetter.configure(ResetKind(config.reset), config.watchdog)

    def _renewed_order(self, request: wire.Renewed) -> GuardOrder:
        order = self._memory.order
        if order is None:
            raise wire.WireError("there is no order to renew", request.number)
        return replace(order, until=request.until)

    def _apply_order(self, order: GuardOrder) -> None:
        previous = self._memory.order
        was_stopping = bool(self._memory.levels) or self._freezer.is_frozen
        now = self._clock()
        self._memory = schedule.apply_order(self._memory, order, now)
        has_new_deadline = previous is None or order.until > max(previous.until, now)
        is_renewal = has_new_deadline and previous is not None and previous.services is order.services
        if is_renewal and not (
            was_stopping or self._measures.clean_stops or self._adopted or self._measures.is_busy
        ):
            return  # the common case: a plain renewal, sent with each heartbeat

        still_due: set[str] = set()  # the services for which the previous deadline holds
        if has_new_deadline:
            if self._freezer.is_frozen:
                self._log.write("the daemon has renewed its order: the services are thawed")
            elif was_stopping:
                self._log.write("the daemon has renewed its order: nothing more is ended")
            self._notice.cancel("the daemon has renewed its order")
            self._scanner.forget_kills()
        else:
            still_due = {name for name, _ in order.services}
        if not order.services:
            self._notice.cancel("the daemon has ended it")
        if previous is None:
            self._adopted = dict(order.services)
        elif not still_due:
            self._adopted = {}
        self._measures.forget_others(still_due)
        self._observer.proven_earlier &= still_due
        self._stopped = self._stopped.intersection(still_due if now >= order.until else ())
        if now < order.until:  # the daemon may start what the guardian has stopped ahead of the deadline
            self._measures.clean_stops.clear()
            self._measures.revoked_starts.clear()
        # A release knows its deadline, and the report of a takeover moves that deadline into the past.
        self._measures.releases.keep_only(
            still_due if previous is not None and previous.until <= order.until else set()
        )
        if previous is not None and not self._owes_idle_message:  # a new daemon has not stopped anything yet
            self._measures.stops.cancel(schedule.stopped_by_daemon(previous, order))

        if previous is None or previous.services != order.services:
            self._scanner.forget_others(frozenset(svcname for _, svcname in order.services))
            names = tuple(name for name, _ in order.services)
            self._log.write(f"guards {describe(names) or 'nothing'}, T = {order.timeout_s:g} s", urgent=False)

    # -- reports to the daemon ------------------------------------------------------------------------

    def _report(self, services: tuple[str, ...], text: str, alarm: bool = False) -> None:
        action_report = wire.Acted(services, text, alarm)
        self._log.write_report(action_report)
        if self._daemon_connection is not None:
            self._server.answer(self._daemon_connection, action_report)

    def _on_connection_closed(self, connection: DaemonConnection) -> None:
        if connection is self._daemon_connection:
            self._daemon_connection = None
            self._log.write(f"the daemon, process {connection.pid}, is gone")
            self._crashes.on_daemon_gone(connection.pid, self._memory.order)


def _earliest(times: Sequence[float | None]) -> float | None:
    return min((due_at for due_at in times if due_at is not None), default=None)


def _format_error(error: BaseException) -> str:
    """Format an exception and its traceback without reading source files from disk."""
    frame_texts = []
    traceback = error.__traceback__
    while traceback is not None:
        code = traceback.tb_frame.f_code
        frame_texts.append(f"{code.co_filename.rpartition('/')[2]}:{traceback.tb_lineno} {code.co_name}")
        traceback = traceback.tb_next
    return f"{type(error).__name__}: {error} at {' < '.join(reversed(frame_texts))}"

"""The guardian's loop: receives one daemon's orders, and acts when their deadlines pass.

When something is due, and what counts as gone, is decided by `guardian_schedule`. This loop never waits
for a file system or the daemon. It waits for a child's answer only just before a reset, with a deadline. All
that the daemon has said is read before anything is done, so that a paused guardian acts on the newest order.

On a node with one processor the guardian preempts all other processes, but a killed process needs CPU time to
exit. So from the first deadline on, the guardian sleeps after each turn for as long as the turn took. Its own
stop actions need more CPU time, so it scans less often while one of them runs.

Runs in: the guardian process, whose only thread it is.
"""

from __future__ import annotations

import os
import selectors
import socket
import time
from collections import deque
from dataclasses import dataclass
from functools import partial
from typing import Callable, Mapping, Optional, Sequence

from opensvc_hb.core.model import guardian_schedule as schedule
from opensvc_hb.core.model.config import ResetKind
from opensvc_hb.core.model.guardian_schedule import KILL_SHARE, STOP_SHARE, GuardOrder, Level, proven_stopped
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.crash import CrashAnnouncer
from opensvc_hb.guardian.devices import DeviceProofs
from opensvc_hb.guardian.log import Log
from opensvc_hb.guardian.notice import ResetNotice, reset_reason
from opensvc_hb.guardian.queries import ChildQuery, find_containers, find_device_uses
from opensvc_hb.guardian.release import Release, worth_releasing
from opensvc_hb.guardian.reset import Resetter
from opensvc_hb.guardian.reset_if_hung import HungGuardianReset
from opensvc_hb.guardian.server import DaemonConnection, GuardianServer
from opensvc_hb.guardian.service_remains import Leftovers, LeftoverScanner
from opensvc_hb.guardian.stops import StopResult, Stops
from opensvc_hb.linux.tracking.holdings import NodeHoldings, describe
from opensvc_hb.linux.tracking.service_processes import ServiceProcesses
from opensvc_hb.node.ownership import Holding, HoldingKind

FIRST_DAEMON_WITHIN_S = 10.0  # the guardian exits if no daemon connects within this time
UNSENT_REPORTS_MAX = 200  # reports of the guardian's actions that are kept until a daemon has read them
_KILL_RETRY_S = 0.005
_SCAN_CPU_SHARE = 0.1  # of the time in which a stop action runs
_LEFTOVER_POLL_S = 1.0  # how often leftovers are scanned and killed after the last escalation step
# How often a stop is retried for such leftovers. A stop action ends sooner only if its service is killed.
_STOP_RETRY_S = 15.0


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
        containers = ChildQuery(selector, clock, find_containers)
        device_query = ChildQuery(
            selector, clock, partial(find_device_uses, dependencies.runtime), interval_s=0.0, is_urgent=True
        )
        devices = DeviceProofs(device_query, clock)
        self._awaiting_answers: set[str] = set()  # services whose last scan lacked only a device's answer
        self._fading: set[str] = set()  # services whose last scan found only harmless remains
        self._scanner = LeftoverScanner(
            dependencies.processes, dependencies.holdings, containers, devices, dependencies.is_started, clock
        )
        self._resetter = dependencies.resetter
        self._hang_reset_timer = HungGuardianReset(dependencies.resetter, clock)
        self._log = dependencies.log
        self._stop_actions = dependencies.make_stops(self._on_stop_finished)
        self._releases = dependencies.make_stops(self._on_release_finished)
        self._release_holdings = dependencies.release_holdings
        self._released: set[str] = set()  # services whose release has succeeded
        self._late_releases: set[str] = set()  # services whose last release may only remove addresses
        self._server = GuardianServer(listener, selector, self._on_line, self._on_connection_closed, clock)
        self._crashes = CrashAnnouncer(selector, clock, partial(self._report, ()))
        self._install_id = dependencies.release
        self._record_stopped = dependencies.record_stopped
        self._was_proven_stopped = dependencies.was_proven_stopped
        self._clock = clock
        self._sleep = sleep
        self._memory = schedule.GuardianMemory()
        self._config: Optional[wire.Know] = None
        self._daemon_connection: Optional[DaemonConnection] = None
        self._owes_idle_message = False
        self._unsent_reports: deque[wire.Acted] = deque(maxlen=UNSENT_REPORTS_MAX)
        self._clean_stops: set[str] = set()
        # The services of the first order, until that is renewed. They may already be stopped, because a new
        # daemon guards all stored services before it probes them.
        self._adopted: dict[str, str] = {}
        self._proven_earlier: set[str] = set()  # those of them whose end an earlier guardian has proven
        self._kill_queue: dict[str, schedule.KillInstance] = {}
        self._kill_deadline = 0.0
        self._await_daemon_until = clock() + FIRST_DAEMON_WITHIN_S
        self._stop_retry_at = 0.0
        self._active_leftovers: dict[str, tuple[object, ...]] = {}
        self._unstopped: frozenset[str] = frozenset()  # services not proven stopped at the last scan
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
                self._selector.select(_KILL_RETRY_S)

    def _run_once(self, began_at: float) -> None:
        self._server.read_all_connections()
        extended_order = self._crashes.extended_order(self._memory.order)
        if extended_order is not None:
            self._apply_order(extended_order)
        wake_at = self._act_on_deadlines(self._clock())
        if self._owes_idle_message and not self._is_stopping and self._daemon_connection is not None:
            self._owes_idle_message = False
            self._server.answer(self._daemon_connection, wire.Rested())
        self._log.flush()
        order = self._memory.order
        if order is not None and order.services and began_at >= order.at(STOP_SHARE):
            poll_s = min(schedule.POLL_MAX_S, order.timeout_s / schedule.POLLS_PER_TIMEOUT)
            self._sleep(min(self._clock() - began_at, poll_s))
        wake_at = _earliest([wake_at, self._log.next_at()])
        wait_s = None if wake_at is None else max(0.0, wake_at - self._clock())
        for selector_key, _mask in self._selector.select(wait_s):
            selector_key.data()

    def _should_exit(self) -> bool:
        order = self._memory.order
        now = self._clock()
        awaits_daemon = now < self._await_daemon_until
        if awaits_daemon or self._server.has_connections or self._is_stopping:
            return False
        if order is not None and order.services:
            if now < order.at(STOP_SHARE):
                return False
            if len(proven_stopped(self._memory, self._observe_services(order, now))) < len(order.services):
                return False
            self._report_gone(_services_among(order, self._unstopped))
        self._hang_reset_timer.schedule(None)  # on a busy node, the exit may take longer than the timer
        self._resetter.guard(None, now)
        self._notice.cancel("nothing is held here any more")
        return True

    @property
    def _is_stopping(self) -> bool:
        return self._stop_actions.busy or self._releases.busy or bool(self._kill_queue)

    # -- deadlines ----------------------------------------------------------------------------------

    def _act_on_deadlines(self, now: float) -> Optional[float]:
        """Do all that is due; return when the loop must wake next."""
        order = self._memory.order
        due_times: list[Optional[float]] = []
        timeout_s: Optional[float] = None
        takeover_at: Optional[float] = None
        self._hang_reset_timer.schedule(schedule.hung_reset_at(self._memory, frozenset(), now))
        if order is not None and order.services:
            due_times.append(self._prepare_scans(order, now))
            due_times.append(self._enforce_order(order, now))
            timeout_s = order.timeout_s
            if self._unstopped:
                takeover_at = order.at(1.0)
        if self._kill_queue and order is not None:
            self._kill_services(order, now)
        if self._kill_queue:  # some processes have survived
            due_times.append(now + _KILL_RETRY_S)
        if self._config is not None:
            self._releases.advance(self._config)
            self._stop_actions.advance(self._config)
        self._serve_watchdog(timeout_s, takeover_at, now)
        self._server.resume_accepting(now)
        due_times += [self._stop_actions.next_at(), self._releases.next_at()]
        due_times += [self._resetter.next_feed_at, self._server.next_at]
        if not self._server.has_connections and now < self._await_daemon_until:
            due_times.append(self._await_daemon_until)
        return _earliest(due_times)

    def _prepare_scans(self, order: GuardOrder, now: float) -> Optional[float]:
        """Look up what belongs to the services; if it is too early for that, return when it is due."""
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
        return None

    def _enforce_order(self, order: GuardOrder, now: float) -> Optional[float]:
        """Scan, then stop, kill or reset as the schedule decides; return when the next scan is due."""
        observations: dict[str, schedule.Observation] = {}
        if now >= order.at(STOP_SHARE):
            self._accept_earlier_stops()
            observations = self._observe_patiently(order, now)
            self._kill_newcomers(order, observations)
        stopped_names = proven_stopped(self._memory, observations)

        has_daemon = self._daemon_connection is not None
        self._memory, actions, next_at = schedule.next_actions(self._memory, observations, now, has_daemon)
        self._begin_actions(order, actions, now)
        are_all_stopped = len(stopped_names) == len(order.services)
        self._notice.update(order, self._active_leftovers, are_all_stopped, now)
        for action in actions:
            if isinstance(action, schedule.ResetNode):
                stopped_names = self._scan_before_reset(action, order, now)
                self._reset_node(action, order, stopped_names, now)
        self._hang_reset_timer.schedule(schedule.hung_reset_at(self._memory, stopped_names, now))

        self._report_gone(_services_among(order, self._unstopped & stopped_names))
        self._unstopped = frozenset(service for service, _ in order.services) - stopped_names

        if self._has_reset_failed():
            self._retry_stops(_services_among(order, self._unstopped), now)
            return now + _LEFTOVER_POLL_S
        if next_at is not None and self._stop_actions.busy:  # the end of a stop action wakes the loop
            rested_at = now + (self._clock() - now) / _SCAN_CPU_SHARE
            return max(next_at, min(rested_at, order.next_deadline(now)))
        return next_at

    def _accept_earlier_stops(self) -> None:
        """Count the clean stops that an earlier guardian has recorded for the services of the first order."""
        for service, svcname in self._adopted.items():
            if self._was_proven_stopped(svcname):
                self._clean_stops.add(service)
                self._proven_earlier.add(service)
        self._adopted = {}

    def _level_of(self, service: str) -> Level:
        return self._memory.levels.get(service, Level.NOTHING)

    def _has_reset_failed(self) -> bool:
        """Tell whether services remain, although the last step of the escalation is past for each of them."""
        if not self._unstopped or self._kill_queue:
            return False
        return all(self._level_of(service) is Level.RESET for service in self._unstopped)

    def _serve_watchdog(self, timeout_s: Optional[float], takeover_at: Optional[float], now: float) -> None:
        """Arm and feed the watchdog; `timeout_s` is None if no service is guarded."""
        note = self._resetter.guard(timeout_s, now)
        if note is not None and note.alarm:
            self._report((), note.text, alarm=True)
        elif note is not None:
            self._log.write(note.text)
        self._resetter.feed(now, takeover_at)

    def _report_gone(self, services: Sequence[tuple[str, str]]) -> None:
        """Report services that ended without a successful stop, since the daemon distrusts a failed stop."""
        for service, svcname in services:  # the daemon's own status check may be stale or missing
            self._record_stopped(svcname, service in self._clean_stops)
        names = tuple(service for service, _ in services if service not in self._clean_stops)
        if names:
            self._report(names, f"the guardian finds nothing left of {describe(names)}")

    def _begin_actions(self, order: GuardOrder, actions: Sequence[object], now: float) -> None:
        stop_actions = [action for action in actions if isinstance(action, schedule.StopInstance)]
        to_kill = {action.service: action for action in actions if isinstance(action, schedule.KillInstance)}
        age_s = now - order.at(0.0)
        if stop_actions:
            services = tuple(action.service for action in stop_actions)
            text = f"not renewed for {age_s:.1f} s of {order.timeout_s:g} s: the guardian stops "
            if now < order.at(STOP_SHARE):
                left_s = order.at(KILL_SHARE) - now
                text = f"the daemon has not come back: within {left_s:.0f} s the guardian stops "
            self._report(services, f"{text}{describe(services)}", alarm=True)
            for action in stop_actions:
                limit_s = _STOP_RETRY_S + max(0.0, order.at(STOP_SHARE) - now)
                self._stop_actions.add(action.service, action.svcname, limit_s, action.grace_s)
        if to_kill:
            text = f"not ended {age_s:.1f} s of {order.timeout_s:g} s after the last renewal: the guardian "
            self._report(tuple(to_kill), f"{text}kills the processes of {describe(to_kill)}", alarm=True)
            self._stop_actions.drop_queued_stops({name for name, _ in order.services} - to_kill.keys())
            self._kill_queue.update(to_kill)
            self._kill_deadline = now + (schedule.RESET_SHARE - KILL_SHARE) * order.timeout_s / 3

    def _kill_services(self, order: GuardOrder, now: float) -> None:
        """Kill the services' processes until none is left, then end their other resources."""
        survivors = self._scanner.kill(frozenset(action.svcname for action in self._kill_queue.values()))
        for service, action in list(self._kill_queue.items()):
            left = survivors.get(action.svcname, ())
            if left and now < self._kill_deadline:
                continue
            if left:
                self._report((service,), f"{describe(left)} of {service} survived SIGKILL so far", alarm=True)
            del self._kill_queue[service]
            is_visible = not self._scanner.invisible_parts(action.svcname)
            remains = schedule.Observation(was_stopped=service in self._clean_stops, is_tracked=is_visible)
            if schedule.can_release(remains):
                self._begin_release(service, action.svcname, order.at(schedule.RESET_SHARE))
            elif action.then_stops:
                self._stop_actions.add(service, action.svcname, _STOP_RETRY_S)

    def _kill_newcomers(self, order: GuardOrder, observations: Mapping[str, schedule.Observation]) -> None:
        """Kill what has appeared since the kill, such as the ExecStop= that systemd runs for a dead unit."""
        svcnames = set()
        for service, svcname in order.services:
            remains = observations.get(service)
            if remains is None or not remains.has_processes or self._level_of(service) < Level.KILLED:
                continue
            if schedule.can_release(remains) and not self._stop_actions.is_stopping(service):
                svcnames.add(svcname)
        if svcnames:
            self._scanner.kill(frozenset(svcnames), with_stops=False)

    def _begin_release(self, service: str, svcname: str, deadline: float) -> None:
        if service in self._released or self._releases.is_stopping(service):
            return
        left_s = deadline - self._clock()
        holdings = worth_releasing(self._scanner.holdings_of(svcname), may_write=left_s > 0)
        self._late_releases.discard(service)
        if left_s <= 0:
            self._late_releases.add(service)
            holdings = self._scanner.holdings.still_held(holdings)
        if holdings:
            release = partial(self._release_holdings, Release(svcname, holdings, deadline))
            self._releases.add_release(service, svcname, _STOP_RETRY_S + max(0.0, left_s), release)

    def _on_release_finished(self, job: StopResult) -> None:
        """After a failed release, the service's own stop gets the remaining time: its drivers know more."""
        details = f": {job.last_line}" if job.last_line else ""
        if job.status == 0:
            self._released.add(job.service)
            text = f"the guardian has released the resources of {job.service} in {job.took_s:.2f} s"
            self._report((job.service,), f"{text}{details}")
            return
        text = f"the guardian could not release the resources of {job.service} in {job.took_s:.1f} s"
        self._report((job.service,), f"{text}{details}", alarm=True)
        order = self._memory.order
        if order is not None and self._clock() < order.at(schedule.ABORT_SHARE):
            self._stop_actions.add(job.service, job.svcname, _STOP_RETRY_S)

    def _retry_stops(self, still_running: Sequence[tuple[str, str]], now: float) -> None:
        """Keep stopping services after a reset has failed to happen."""
        self._scanner.kill(frozenset(svcname for _, svcname in still_running), with_stops=False)
        if now < self._stop_retry_at or self._stop_actions.busy:
            return
        self._stop_retry_at = now + _STOP_RETRY_S
        for service, svcname in still_running:
            self._stop_actions.add(service, svcname, _STOP_RETRY_S)

    def _on_stop_finished(self, job: StopResult) -> None:
        order = self._memory.order
        if job.status == 0:
            is_due = order is not None and self._clock() >= order.at(STOP_SHARE)
            if is_due or self._level_of(job.service) >= Level.STOPPED:
                self._clean_stops.add(job.service)  # otherwise the daemon may have restarted it
            self._report((job.service,), f"the guardian has stopped {job.service} in {job.took_s:.1f} s")
            return
        cause = f"was killed by signal {-job.status}" if job.status < 0 else f"ended with status {job.status}"
        output_text = f": {job.last_line}" if job.last_line else ""
        message = f"the guardian's stop action of {job.service} {cause} after {job.took_s:.1f} s{output_text}"
        self._report((job.service,), message, alarm=True)

    def _scan_before_reset(self, action: schedule.ResetNode, order: GuardOrder, now: float) -> frozenset[str]:
        """Return the services that one more scan proves stopped."""
        stopped_names = proven_stopped(self._memory, self._observe_services(order, now))
        # After a poison pill the reset is due at once, and the kernel has only just been asked.
        while self._lacks_only_answers(set(action.services) - stopped_names):
            if not self._scanner.devices.query.wait(order.at(schedule.DEVICE_ANSWER_SHARE)):
                break
            stopped_names = proven_stopped(self._memory, self._observe_services(order, now))
        return stopped_names

    def _reset_node(
        self, action: schedule.ResetNode, order: GuardOrder, stopped_names: frozenset[str], now: float
    ) -> None:
        live_names = (service for service in action.services if service not in stopped_names)
        active_holdings = {service: self._active_leftovers.get(service, ()) for service in live_names}
        if not active_holdings:
            return  # everything has stopped since the last scan
        reason_text = reset_reason(order, active_holdings, now)
        reset_outcome = self._resetter.reset(f"{reason_text}: reset")
        self._report(action.services, f"{reason_text}: {reset_outcome}", alarm=True)

    def _lacks_only_answers(self, services: set[str]) -> bool:
        """Tell whether all these services would count as ended if the kernel showed their devices free."""
        return bool(services) and services <= self._awaiting_answers

    # -- scanning for leftovers -----------------------------------------------------------------------

    def _observe_services(self, order: GuardOrder, now: float) -> dict[str, schedule.Observation]:
        """Scan the services that may have ended, and note what is left of them."""
        to_scan = {}
        for service, svcname in order.services:
            if self._is_scan_due(service, order, now):
                to_scan[service] = svcname
        scans = self._scanner.scan(frozenset(to_scan.values()), order.at(KILL_SHARE)) if to_scan else {}
        # A service that is being killed is not scanned, so its last leftovers remain the reason for a reset.
        self._active_leftovers = {
            service: left for service, left in self._active_leftovers.items() if service in self._kill_queue
        }
        self._awaiting_answers.clear()
        self._fading.clear()
        observations = {}
        for service, svcname in to_scan.items():
            observations[service] = self._note_scan(service, scans[svcname], order, now)
        return observations

    def _observe_patiently(self, order: GuardOrder, now: float) -> dict[str, schedule.Observation]:
        """Scan the services, and wait a moment for those of which only harmless remains are left."""
        give_up_at = now + schedule.POLL_MAX_S
        if now < order.at(schedule.DEVICE_ANSWER_SHARE):  # otherwise the node was paused past all deadlines
            give_up_at = min(give_up_at, order.at(schedule.DEVICE_ANSWER_SHARE))
        observations = self._observe_services(order, now)
        # The wait must not delay the reset for another service.
        while (
            self._fading
            and self._fading == self._unproven(order, observations)
            and self._clock() < give_up_at
        ):
            self._scanner.kill(
                frozenset(svcname for _, svcname in _services_among(order, frozenset(self._fading)))
            )
            self._sleep(_KILL_RETRY_S)
            observations = self._observe_services(order, now)
        return observations

    def _unproven(self, order: GuardOrder, observations: Mapping[str, schedule.Observation]) -> set[str]:
        return {service for service, _ in order.services} - proven_stopped(self._memory, observations)

    def _is_fading(self, service: str, scan: Leftovers) -> bool:
        """Tell whether all that is left is a resumed daemon's late stop, or addresses that are going."""
        if self._level_of(service) is not Level.ABORTED or self._has_job(service):
            return False
        if not scan.active:
            return scan.has_stop_action
        are_addresses = all(
            isinstance(item, Holding) and item.kind is HoldingKind.ADDRESS for item in scan.active
        )
        return are_addresses and self._releases.is_stopping(service)

    def _has_job(self, service: str) -> bool:
        """Tell whether a child of the guardian may still change what the nodes share."""
        is_releasing = self._releases.is_stopping(service) and service not in self._late_releases
        return is_releasing or self._stop_actions.is_stopping(service)

    def _is_scan_due(self, service: str, order: GuardOrder, now: float) -> bool:
        if service in self._kill_queue:
            return now >= order.at(schedule.RESET_SHARE)
        if self._level_of(service) >= Level.KILLED or service in self._clean_stops:
            return True
        return self._stop_actions.is_stopping(service) and now >= order.at(KILL_SHARE)

    def _note_scan(
        self, service: str, scan: Leftovers, order: GuardOrder, now: float
    ) -> schedule.Observation:
        """Note what is left of one service, and return that in the terms of the schedule."""
        was_stopped = service in self._clean_stops
        if service in self._proven_earlier:  # that proof covered the devices, so only a "yes" counts now
            scan = scan._replace(unanswered=())
        is_busy = scan.has_stop_action or self._has_job(service)
        unlisted = () if was_stopped else scan.unlisted
        is_active = bool(scan.active or scan.unanswered or unlisted)
        is_visible = not scan.unknown
        if scan.unanswered and not (scan.active or unlisted or is_busy) and (was_stopped or is_visible):
            self._awaiting_answers.add(service)
        if self._is_fading(service, scan):
            self._fading.add(service)
        leftovers = list(scan.active)
        if now >= order.at(schedule.ABORT_SHARE):
            leftovers += scan.unanswered + unlisted
            if self._releases.is_stopping(service) and service not in self._late_releases:
                leftovers.append("an unfinished release")
            elif is_busy and not leftovers:
                leftovers.append("an unfinished stop")
            if not was_stopped:
                leftovers += scan.unknown
        if leftovers:
            self._active_leftovers[service] = tuple(leftovers)
        return schedule.Observation(scan.alive, is_active, is_busy, was_stopped, is_visible)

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
        self._unsent_reports.clear()  # a request after the hello proves that the daemon has read the reports
        if isinstance(request, wire.Know):
            self._apply_config(request)
        elif isinstance(request, wire.Noticed):
            self._crashes.notice = request.notice
        elif isinstance(request, wire.Ordered):
            self._apply_order(request.order)
        else:
            self._apply_order(self._renewed_order(request))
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
        self._owes_idle_message = self._is_stopping
        reports = tuple(self._unsent_reports)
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
        return GuardOrder(request.until, order.timeout_s, order.services, order.ending)

    def _apply_order(self, order: GuardOrder) -> None:
        previous = self._memory.order
        was_stopping = bool(self._memory.levels)
        now = self._clock()
        self._memory = schedule.apply_order(self._memory, order, now)
        has_new_deadline = previous is None or order.until > max(previous.until, now)
        is_renewal = has_new_deadline and previous is not None and previous.services is order.services
        if is_renewal and not (was_stopping or self._clean_stops or self._adopted or self._is_stopping):
            return  # the common case: a plain renewal, sent with each heartbeat

        still_due: set[str] = set()  # the services for which the previous deadline holds
        if has_new_deadline:
            if was_stopping:
                self._log.write("the daemon has renewed its order: nothing more is ended")
            self._notice.cancel("the daemon has renewed its order")
            self._scanner.devices.forget_others(frozenset())
        else:
            still_due = {name for name, _ in order.services}
        if not order.services:
            self._notice.cancel("the daemon has ended it")
        if previous is None:
            self._adopted = dict(order.services)
        elif not still_due:
            self._adopted = {}
        self._forget_stops_except(still_due)
        if now < order.until:  # the daemon may start what the guardian has stopped ahead of the deadline
            self._clean_stops.clear()
        # A release knows its deadline, and the report of a takeover moves that deadline into the past.
        self._releases.keep_only(
            still_due if previous is not None and previous.until <= order.until else set()
        )
        if previous is not None and not self._owes_idle_message:  # a new daemon has not stopped anything yet
            self._stop_actions.cancel(_services_stopped_by_daemon(previous, order))

        if previous is None or previous.services != order.services:
            self._scanner.forget_others(frozenset(svcname for _, svcname in order.services))
            names = tuple(name for name, _ in order.services)
            self._log.write(f"guards {describe(names) or 'nothing'}, T = {order.timeout_s:g} s", urgent=False)

    def _forget_stops_except(self, services: set[str]) -> None:
        """Forget the clean stops, the kills and the queued stops of all other services."""
        self._clean_stops &= services
        self._released &= services
        self._proven_earlier &= services
        for service in self._kill_queue.keys() - services:
            del self._kill_queue[service]
        self._stop_actions.drop_queued_stops(services)

    # -- reports to the daemon ------------------------------------------------------------------------

    def _report(self, services: tuple[str, ...], text: str, alarm: bool = False) -> None:
        self._log.write(text)
        action_report = wire.Acted(services, text, alarm)
        self._unsent_reports.append(action_report)
        if self._daemon_connection is not None:
            self._server.answer(self._daemon_connection, action_report)

    def _on_connection_closed(self, connection: DaemonConnection) -> None:
        if connection is self._daemon_connection:
            self._daemon_connection = None
            self._log.write(f"the daemon, process {connection.pid}, is gone")
            self._crashes.on_daemon_gone(connection.pid, self._memory.order)


def _earliest(times: Sequence[Optional[float]]) -> Optional[float]:
    return min((due_at for due_at in times if due_at is not None), default=None)


def _services_among(order: GuardOrder, names: frozenset[str]) -> list[tuple[str, str]]:
    """Return the name and the svcname of each of the order's services that is in `names`."""
    return [(service, svcname) for service, svcname in order.services if service in names]


def _format_error(error: BaseException) -> str:
    """Format an exception and its traceback without reading source files from disk."""
    frame_texts = []
    traceback = error.__traceback__
    while traceback is not None:
        code = traceback.tb_frame.f_code
        frame_texts.append(f"{code.co_filename.rpartition('/')[2]}:{traceback.tb_lineno} {code.co_name}")
        traceback = traceback.tb_next
    return f"{type(error).__name__}: {error} at {' < '.join(reversed(frame_texts))}"


def _services_stopped_by_daemon(old_order: GuardOrder, order: GuardOrder) -> frozenset[str]:
    """Return the services that the daemon has stopped itself, judging by its new order."""
    guarded_names = {name for name, _ in order.services}
    ended_names = {name for name, _ in old_order.services if name not in guarded_names}
    if order.until > old_order.until:
        ended_names |= set(old_order.ending) - set(order.ending)
    return frozenset(ended_names)

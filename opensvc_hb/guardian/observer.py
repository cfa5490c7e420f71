"""Turns the scans for a service's remains into observations for `guardian_schedule`.

It waits only just before a reset, with a deadline: for a child's answer, or for harmless remains to go.

Runs in: the guardian process.
"""

from collections.abc import Callable, Mapping

from opensvc_hb.core.model import guardian_schedule as schedule
from opensvc_hb.core.model.guardian_schedule import KILL_SHARE, GuardOrder, Level, proven_stopped
from opensvc_hb.guardian.devices import HELD_RETRY_S
from opensvc_hb.guardian.measures import KILL_RETRY_S, Measures
from opensvc_hb.guardian.service_remains import Leftovers, LeftoverScanner

# A kill and the release of a replica take up to this many times as long as one search of the processes.
_SEARCHES_PER_RELEASE = 100


class Observer:
    """Scans the services that may have ended, and keeps the result of the last scan."""

    def __init__(
        self,
        scanner: LeftoverScanner,
        measures: Measures,
        memory: Callable[[], schedule.GuardianMemory],
        sleep: Callable[[float], None],
    ) -> None:
        self._scanner = scanner
        self._clock = scanner.clock
        self._measures = measures
        self._memory = memory
        self._sleep = sleep
        self.leftovers: dict[str, tuple[object, ...]] = {}  # by service, the reasons for a reset
        self.proven_earlier: set[str] = set()  # services whose end an earlier guardian has proven
        self.has_excused_newcomers = False  # in the last scan
        self._awaiting_answers: set[str] = set()  # services whose last scan lacked only a device's answer
        self._fading: set[str] = set()  # services whose last scan found only harmless remains

    def scan_before_reset(self, action: schedule.ResetNode, order: GuardOrder, now: float) -> frozenset[str]:
        """Return the services that one more scan proves stopped."""
        deadline = order.at(schedule.DEVICE_ANSWER_SHARE)
        if self._lacks_only_answers(set(action.services)):  # a scan would take the processor from the query
            self._scanner.devices.query.wait(deadline)
        stopped_names = proven_stopped(self._memory(), self.observe(order, now))
        # After a poison pill the reset is due at once, and the kernel has only just been asked.
        while self._lacks_only_answers(set(action.services) - stopped_names):
            if not self._scanner.devices.query.wait(deadline):
                if self._clock() + HELD_RETRY_S >= deadline:
                    break
                self._sleep(HELD_RETRY_S)  # the last query has failed; the next one follows this pause
            stopped_names = proven_stopped(self._memory(), self.observe(order, now))
        return stopped_names

    def _lacks_only_answers(self, services: set[str]) -> bool:
        """Tell whether all these services would count as ended if the kernel showed their devices free."""
        return bool(services) and services <= self._awaiting_answers

    def observe(self, order: GuardOrder, now: float) -> dict[str, schedule.Observation]:
        """Scan the services that may have ended, and note what is left of them."""
        to_scan = {}
        for service, svcname in order.services:
            if self._is_scan_due(service, order, now):
                to_scan[service] = svcname
        scans = self._scanner.scan(frozenset(to_scan.values()), order.at(KILL_SHARE)) if to_scan else {}
        # A service that is being killed is not scanned, so its last leftovers remain the reason for a reset.
        self.leftovers = {
            service: left for service, left in self.leftovers.items() if service in self._measures.kill_queue
        }
        self._awaiting_answers.clear()
        self._fading.clear()
        self.has_excused_newcomers = False
        observations = self._observe_before_kill(order)
        for service, svcname in to_scan.items():
            scan = scans[svcname]
            if now >= order.at(schedule.ABORT_SHARE) and self._may_excuse(service, svcname, scan):
                self._scanner.kill(frozenset({svcname}), with_stops=False)
                self.has_excused_newcomers = True
                scan = scan._replace(active=(), alive=False)
            observations[service] = self._note_scan(service, scan, order, now)
        return observations

    def _may_excuse(self, service: str, svcname: str, scan: Leftovers) -> bool:
        """Tell whether a kill ends what is active (`Newcomers`). A stop may still need those processes."""
        if not scan.newcomers or scan.unknown or self._measures.stops.is_stopping(service):
            return False
        return self._scanner.newcomers.excuse(svcname, scan.newcomers)

    def observe_patiently(self, order: GuardOrder, now: float) -> dict[str, schedule.Observation]:
        """Scan the services, and wait a moment for those of which only harmless remains are left."""
        give_up_at = order.patience_ends_at(now)
        observations = self.observe(order, now)
        # The wait must not delay the reset for another service.
        while (
            self._fading
            and self._fading == self._unproven(order, observations)
            and self._clock() < give_up_at
        ):
            self._scanner.kill(frozenset(svcname for _, svcname in order.among(self._fading)))
            self._sleep(KILL_RETRY_S)
            observations = self.observe(order, now)
        return observations

    def _unproven(self, order: GuardOrder, observations: Mapping[str, schedule.Observation]) -> set[str]:
        memory = self._memory()
        harmless_names = proven_stopped(memory, observations).union(memory.waiting)
        return {service for service, _ in order.services} - harmless_names

    def _observe_before_kill(self, order: GuardOrder) -> dict[str, schedule.Observation]:
        """Return the facts that may bring a kill forward; a scan would only delay that kill."""
        memory = self._memory()
        visible = {
            service: svcname
            for service, svcname in order.among(set(order.may_wait))
            if memory.level_of(service) < Level.KILLED and not self._scanner.invisible_parts(svcname)
        }
        is_slow = self._scanner.first_search_s * _SEARCHES_PER_RELEASE > order.release_s
        return {
            service: schedule.Observation(
                has_holdings=True,
                is_tracked=True,
                cannot_write=self._scanner.has_suspended_storage(svcname),
                is_slow=is_slow,
            )
            for service, svcname in visible.items()
        }

    def _is_fading(self, service: str, scan: Leftovers) -> bool:
        """Tell whether all that is left is a resumed daemon's late stop."""
        if self._memory().level_of(service) is not Level.ABORTED or self._measures.has_job(service):
            return False
        return scan.has_stop_action and not scan.active

    def _is_scan_due(self, service: str, order: GuardOrder, now: float) -> bool:
        if service in self._measures.kill_queue:
            return now >= order.at(schedule.RESET_SHARE)
        if self._memory().level_of(service) >= Level.KILLED or service in self._measures.clean_stops:
            return True
        return self._measures.stops.is_stopping(service) and now >= order.at(KILL_SHARE)

    def _note_scan(
        self, service: str, scan: Leftovers, order: GuardOrder, now: float
    ) -> schedule.Observation:
        """Note what is left of one service, and return that in the terms of the schedule."""
        was_stopped = service in self._measures.clean_stops
        if service in self.proven_earlier:  # that proof covered the devices, so only a "yes" counts now
            scan = scan._replace(unanswered=())
        is_busy = scan.has_stop_action or self._measures.has_job(service)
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
            if self._measures.releases.is_stopping(service):
                leftovers.append("an unfinished release")
            elif is_busy and not leftovers:
                leftovers.append("an unfinished stop")
            if not was_stopped:
                leftovers += scan.unknown
        if leftovers:
            self.leftovers[service] = tuple(leftovers)
        return schedule.Observation(
            scan.alive, is_active, is_busy, was_stopped, is_visible, scan.is_suspended
        )

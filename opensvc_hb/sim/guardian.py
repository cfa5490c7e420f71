"""The guardian of one machine: the process that outlives the daemon, around the pure deadlines.

Carries out `core.guardian.next_deeds`: runs stop actions, kills, resets the machine. It has the
machine's clock, is paused only with the whole machine, and is new after a boot.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Callable, List, Optional, Tuple

from opensvc_hb.core.effects import ArmGuardian, RunAction
from opensvc_hb.core.guardian import (
    GuardianMemory,
    GuardOrder,
    KillInstance,
    StopInstance,
    next_deeds,
    ordered,
)
from opensvc_hb.core.states import ActionVerb
from opensvc_hb.sim.actions import Runner
from opensvc_hb.sim.timeline import Timeline

GUARDIAN_ACTION = 0  # the id of its actions, which no daemon uses

STOP_S = 15.0  # the limit of its stop actions; a kill usually comes first
ROUNDING_S = 1e-9  # converting a reading to true time and back may give slightly less


@dataclass(eq=False)
class Guardian:
    """Holds the daemon's last order."""

    timeline: Timeline
    runner: Runner
    clock: Callable[[], float]  # reads the machine's clock
    true: Callable[[float], float]  # converts a reading to true time
    acted: Callable[[str, str], None]  # called with the service's name and a text about the action
    reset: Callable[[], None]  # resets the machine
    kill_s: float  # true seconds from a kill to the death of the processes
    holds_more: bool  # a killed service still holds something that only a stop releases
    watchdog_s: float  # a watchdog resets the machine if it is not fed for this long; 0: none

    def __post_init__(self) -> None:
        self.watch = GuardianMemory()
        self.is_unreachable = False
        self._looks = 0
        self._asleep = False
        self._sleeps = 0
        self._is_off = False
        self._untold: Optional[ArmGuardian] = None
        self._late: List[Callable[[], None]] = []

    def order(self, guard: ArmGuardian) -> bool:
        """Accept the daemon's order; return False if the guardian is unreachable."""
        if self.is_unreachable:
            self._untold = guard
            return False
        self._untold = None
        self.watch = ordered(
            self.watch, GuardOrder(guard.until, guard.timeout_s, guard.services, guard.ending)
        )
        self._look()
        return True

    def reach(self) -> None:
        """Make the guardian reachable again, and deliver the newest order that it missed."""
        self.is_unreachable = False
        if self._untold is not None:
            self.order(self._untold)

    def forget(self) -> None:
        """Simulate a restart of the guardian, which then gets the last order again."""
        self.watch = GuardianMemory(self.watch.order)
        self._look()

    def lease(self) -> Tuple[Optional[float], float, Tuple[Tuple[str, str], ...]]:
        """Return the deadline, T and services for a new daemon; no deadline if nothing is guarded."""
        order = self.watch.order
        return (order.until, order.timeout_s, order.services) if order and order.services else (None, 0.0, ())

    def guards(self, service: str) -> bool:
        """Tell whether the guardian has an unexpired order that includes a service."""
        order = self.watch.order
        if order is None or self.clock() >= order.until:
            return False
        return any(name == service for name, _ in order.services)

    def power_off(self) -> None:
        self._is_off = True

    def sleep(self) -> None:
        self._asleep = True
        self._sleeps += 1
        if self.watchdog_s and self.watch.order is not None and self.watch.order.services:
            self.timeline.after(self.watchdog_s, self._unfed, self._sleeps)

    def _unfed(self, sleep: int) -> None:
        if self._asleep and not self._is_off and sleep == self._sleeps:
            self.acted("", "the watchdog resets the node")
            self.reset()

    def wake(self) -> None:
        """Resume after a pause: run the delayed stops and kills, then check the deadlines."""
        self._asleep = False
        late, self._late = self._late, []
        for do in late:
            do()
        self._look()

    def _due(self, number: int) -> None:
        if number == self._looks:
            self._look()

    def _look(self) -> None:
        if self._asleep or self._is_off or self.watch.order is None:
            return
        self._looks += 1
        seen = {name: self.runner.seen(name) for name, _ in self.watch.order.services}
        self.watch, deeds, next_at = next_deeds(self.watch, seen, self.clock())
        for deed in deeds:
            if isinstance(deed, StopInstance):
                self.acted(deed.service, f"the guardian stops {deed.service}")
                self.timeline.after(self.kill_s, self._stop, deed.service, deed.svcname)
            elif isinstance(deed, KillInstance):
                self.acted(deed.service, f"the guardian kills {deed.service}")
                self.timeline.after(self.kill_s, self._kill, deed.service)
                if deed.then_stops:
                    self.timeline.after(self.kill_s, self._stop, deed.service, deed.svcname)
            else:
                self.acted("", f"the guardian resets the node: {', '.join(deed.services)} held")
                self.reset()
                if self._is_off:
                    return
        if next_at is not None:
            at = max(self.true(next_at), self.timeline.now) + ROUNDING_S
            self.timeline.timer(at, self._due, self._looks)

    def _stop(self, service: str, svcname: str) -> None:
        if self._asleep:
            self._late.append(lambda: self._stop(service, svcname))
        elif not self._is_off:
            self.runner.run(RunAction(service, svcname, GUARDIAN_ACTION, ActionVerb.STOP, STOP_S), None)

    def _kill(self, service: str) -> None:
        if self._asleep:
            self._late.append(lambda: self._kill(service))
        elif not self._is_off:
            self.runner.kill_service(service, is_last=not self.holds_more)

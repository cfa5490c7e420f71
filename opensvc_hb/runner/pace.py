"""Limits how many actions begin at once.

A hundred processes on two processors finish no sooner than four at a time, and none has started its service
meanwhile. But an action that waits for a disk or a program uses no processor, and must delay no other.

So an action counts as busy for a moment after it began. Another begins only while few are busy, or while a
processor is idle, which is polled every few milliseconds. 600 starts cost 3.4 to 4.1 s of processor time this
way, and 5.2 to 7.1 s if all begin at once.

Runs in: the runner process.
"""

from __future__ import annotations

import os
from typing import Callable, Dict

BUSY_S = 0.05  # an action counts as busy for this long after it began
# Slower polling costs time: waiting start scripts leave processors idle, and no event reports that.
LOOK_EVERY_S = 0.005
# The interval while every poll finds all processors busy: polling takes processor time from the starts.
LOOK_SELDOM_S = 0.02
_FEWEST = 4
_PER_PROCESSOR = 2


def running_now() -> int:
    """Return the number of runnable threads on the machine, including this one (/proc/loadavg)."""
    descriptor = os.open("/proc/loadavg", os.O_RDONLY | os.O_CLOEXEC)
    try:
        return int(os.read(descriptor, 128).split()[3].partition(b"/")[0])
    finally:
        os.close(descriptor)


class Pace:
    """Counts the busy actions; while no processor is idle, at most `most` are allowed."""

    def __init__(
        self, clock: Callable[[], float], processors: int = 0, running: Callable[[], int] = running_now
    ) -> None:
        self._clock = clock
        self._processors = processors or len(os.sched_getaffinity(0))
        self._running = running
        self._begun: Dict[int, float] = {}
        self._look_at = 0.0
        self.pause_s = LOOK_EVERY_S
        self._idle = 0
        self.most = max(_FEWEST, _PER_PROCESSOR * self._processors)

    def began(self, number: int) -> None:
        if len(self._begun) >= self.most:
            self._idle -= 1
        self._begun[number] = self._clock()

    def ended(self, number: int) -> None:
        self._begun.pop(number, None)

    @property
    def is_busy(self) -> bool:
        """Tell whether an action was begun a moment ago, and has not ended."""
        self._forget(self._clock())
        return bool(self._begun)

    def has_room(self) -> bool:
        now = self._clock()
        self._forget(now)
        if len(self._begun) < self.most:
            return True
        if now >= self._look_at:
            self._idle = self._processors - (self._running() - 1)
            self.pause_s = LOOK_EVERY_S if self._idle > 0 else min(2 * self.pause_s, LOOK_SELDOM_S)
            self._look_at = now + self.pause_s
        return self._idle > 0

    def changes_at(self) -> float:
        return min(next(iter(self._begun.values()), 0.0) + BUSY_S, self._look_at)

    def _forget(self, now: float) -> None:
        """Stop counting the actions that began more than BUSY_S ago."""
        while self._begun:
            first = next(iter(self._begun))
            if now < self._begun[first] + BUSY_S:
                return
            del self._begun[first]

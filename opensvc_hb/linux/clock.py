"""The clock of every decision: CLOCK_BOOTTIME, which also counts while the machine is suspended."""

from __future__ import annotations

import time


def boottime() -> float:
    """Return the seconds of CLOCK_BOOTTIME, which counts while the node is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)

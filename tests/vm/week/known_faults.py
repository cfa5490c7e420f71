"""The events that a cluster of the README does not pass. Each is a strict expected failure."""

from __future__ import annotations

from typing import NamedTuple

from tests.lab.week import machine_events
from tests.lab.week.week_judge import Fault
from tests.vm.week import kernel_events
from tests.vm.week.kernel_week import SharedDiskWeek


class KnownFault(NamedTuple):
    reason: str
    faults: set[Fault]  # any other fault still fails the test


_HUNG_DISK = KnownFault(
    "only a reset discards the writes that wait for the NAS; they could arrive after a takeover",
    {Fault.RESET, Fault.MOVED},
)
KNOWN_FAULTS = {
    (SharedDiskWeek, machine_events.reboot_switch): _HUNG_DISK,
    (SharedDiskWeek, kernel_events.lose_network): _HUNG_DISK,
}

"""A node that wakes or returns after its takeover changes no block of a disk that `add` has reserved.

A softdog that counts the pause would reset the node before its first write, and the test would prove nothing
about the disk. So the first test has no watchdog, and in the second one the clock stops.
"""

import pytest

from tests.lab.watch import Outcome
from tests.lab.week.week_judge import Event, play
from tests.vm.readme_beds import SharedDiskBed
from tests.vm.week.kernel_events import isolate_beyond_takeover_and_stop
from tests.vm.week.kernel_week import SharedDiskWeek

PAUSES = 10


class BedWithoutWatchdog(SharedDiskBed):
    """With `--disk`, setup asks nothing."""

    setup_command = f"hbmgr setup n2 --disk {SharedDiskBed.heartbeat_disk} --timeout 10"


@pytest.mark.parametrize(
    "pause", [SharedDiskWeek.pause_beyond_takeover, SharedDiskWeek.pause_beyond_takeover_and_stop]
)
def test_paused_node_without_a_watchdog_changes_no_block(make_bed, pause):
    bed = make_bed(BedWithoutWatchdog)
    bed.make_cluster()
    with SharedDiskWeek(bed) as week:
        week.begin()
        for _ in range(PAUSES):
            assert play(week, Event("a pause", pause, Outcome.MAY_RESET)) == {}


@pytest.mark.qemu  # the clock stops
def test_node_whose_clock_has_stopped_changes_no_block(make_bed, restore_cluster):
    bed = make_bed(SharedDiskBed)
    restore_cluster(bed)
    bed.boot()
    event = Event("a pause", lambda week: week.pause_beyond_takeover(stops_clock=True), Outcome.MAY_RESET)
    with SharedDiskWeek(bed) as week:
        week.begin()
        assert play(week, event) == {}


def test_isolated_node_that_has_waited_for_its_disk_changes_no_block(make_bed, restore_cluster):
    bed = make_bed(SharedDiskBed)
    restore_cluster(bed)
    bed.boot()
    with SharedDiskWeek(bed) as week:
        week.begin()
        assert play(week, Event("an isolation", isolate_beyond_takeover_and_stop, Outcome.MAY_RESET)) == {}

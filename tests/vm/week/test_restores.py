"""The events in which a machine or its data go back in time, with DRBD and with a shared disk."""

from tests.lab.week.week_events import RESTORE_EVENTS
from tests.vm.week.kernel_week import ReplicatedWeek, SharedDiskWeek
from tests.vm.week.player import each_event


@each_event(ReplicatedWeek, RESTORE_EVENTS)
def test_restore_of_a_replica_loses_nothing(player, event):
    player.play(ReplicatedWeek, event)


@each_event(SharedDiskWeek, RESTORE_EVENTS)
def test_restore_beside_a_shared_disk_loses_nothing(player, event):
    player.play(SharedDiskWeek, event)

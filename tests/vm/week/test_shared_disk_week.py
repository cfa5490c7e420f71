"""The week of the README's cluster with a shared disk."""

from tests.vm.week.kernel_week import SharedDiskWeek
from tests.vm.week.player import each_event


@each_event(SharedDiskWeek)
def test_event_loses_nothing_and_needs_no_operator(player, event):
    player.play(SharedDiskWeek, event)

"""The week of the README's cluster with a witness and DRBD."""

from tests.vm.week.kernel_week import ReplicatedWeek
from tests.vm.week.player import each_event


@each_event(ReplicatedWeek)
def test_event_loses_nothing_and_needs_no_operator(player, event):
    player.play(ReplicatedWeek, event)

"""The clusters with a witness meet the events of the lease beside two busy processes."""

from tests.lab.week.week_events import LEASE_EVENTS
from tests.vm.week.copies_week import CopiesWeek
from tests.vm.week.kernel_week import ReplicatedWeek
from tests.vm.week.player import each_event


@each_event(ReplicatedWeek, LEASE_EVENTS)
def test_busy_node_with_a_replica_is_not_reset(player, event):
    player.play(ReplicatedWeek, event, busy_processes=2)


@each_event(CopiesWeek, LEASE_EVENTS)
def test_busy_node_with_copies_is_not_reset(player, event):
    player.play(CopiesWeek, event, busy_processes=2)

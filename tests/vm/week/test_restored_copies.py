"""The events in which a machine or its data go back in time, in the README's cluster with copies."""

from tests.lab.week.week_events import RESTORE_EVENTS
from tests.vm.week.copies_week import CopiesWeek
from tests.vm.week.player import each_event


@each_event(CopiesWeek, RESTORE_EVENTS)
def test_restore_of_a_copy_loses_nothing(player, event):
    player.play(CopiesWeek, event)

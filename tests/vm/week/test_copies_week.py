"""The week of the README's cluster with a witness and copies."""

from tests.vm.week.copies_week import CopiesWeek
from tests.vm.week.player import each_event


@each_event(CopiesWeek)
def test_event_loses_nothing_and_needs_no_operator(player, event):
    player.play(CopiesWeek, event)

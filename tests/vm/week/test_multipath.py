"""Reservations on real multipath: the cluster of the SAN recipe loses paths, its power, and its time.

That cluster has no watchdog, so only the disk keeps a woken node from writing.
"""

import pytest

from tests.lab.watch import Outcome
from tests.lab.week.machine_events import cut_power, pause_active_node
from tests.lab.week.week_judge import Event
from tests.vm.week import multipath_week as paths
from tests.vm.week.kernel_events import isolate_beyond_takeover_and_stop
from tests.vm.week.multipath_week import MultipathWeek

DISK_TIMEOUT_S = 30.0
PATH_TIMEOUT_S = 15.0  # until open-iscsi and multipathd give a path up
EVENTS = (
    Event("statuses", paths.ask_for_statuses, Outcome.UNTOUCHED),
    Event("a power cut", cut_power, Outcome.MAY_MOVE),
    Event("each path fails in turn", paths.lose_each_path, Outcome.UNTOUCHED),
    Event("a switch without a path", paths.switch_without_a_path, Outcome.MAY_MOVE),
    Event("a switch as a path fails", paths.switch_as_a_path_fails, Outcome.MAY_MOVE),
    Event("a switch with a standby path", paths.switch_with_a_standby_path, Outcome.MAY_MOVE),
    Event("multipathd is not reloaded", paths.forget_to_reload_multipathd, Outcome.MAY_MOVE),
    Event(
        "all paths fail",
        paths.lose_all_paths,
        Outcome.MAY_MOVE,
        extra_wait_s=PATH_TIMEOUT_S + DISK_TIMEOUT_S,
    ),
    Event("a pause beyond the takeover", pause_active_node, Outcome.MAY_RESET),
    Event("a pause, and a stop", MultipathWeek.pause_beyond_takeover_and_stop, Outcome.MAY_RESET),
    Event("an isolation, and a stop", isolate_beyond_takeover_and_stop, Outcome.MAY_RESET),
)


@pytest.mark.parametrize("event", EVENTS, ids=lambda event: event.act.__name__)
def test_event_loses_nothing_and_leaves_only_the_owners_paths_registered(player, event):
    player.play(MultipathWeek, event)

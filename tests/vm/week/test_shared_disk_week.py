"""The week of the README's cluster with a shared disk."""

from tests.lab.watch import Outcome
from tests.lab.week.week_base import type_on
from tests.lab.week.week_judge import Event
from tests.vm.week.kernel_week import SharedDiskWeek
from tests.vm.week.player import each_event

WATCHDOG_USERS = "find /proc/[0-9]*/fd -lname /dev/watchdog"
SET_WATCHDOG = """
mkdir -p /etc/systemd/system.conf.d
printf '[Manager]\\nRuntimeWatchdogSec={}\\n' >/etc/systemd/system.conf.d/watchdog.conf
systemctl daemon-reexec
"""
HOLDER = "systemd (process 1) has /dev/watchdog"


@each_event(SharedDiskWeek)
def test_event_loses_nothing_and_needs_no_operator(player, event):
    week = player.play(SharedDiskWeek, event)
    assert week.owner().status(WATCHDOG_USERS)


def _screen(node, command):
    return " ".join(node.run(f"{command} 2>&1").out.split())


def let_systemd_take_watchdog_of_spare(week):
    active, spare = week.pair
    active.wait_for(lambda: _screen(active, "hbmgr status").startswith("all is well"), "all is well")

    type_on([spare], SET_WATCHDOG.format(600))
    active.wait_for(lambda: HOLDER in _screen(active, "hbmgr status"), "the status names the holder")
    assert not _screen(active, "hbmgr status").startswith("all is well")
    assert HOLDER in _screen(spare, "hbmgr check")
    assert HOLDER in _screen(spare, "hbmgr guard test")
    assert HOLDER in _screen(active, f"hbmgr setup {spare.name} --watchdog --dry-run")

    type_on([spare], SET_WATCHDOG.format("off"))
    active.wait_for(lambda: _screen(active, "hbmgr status").startswith("all is well"), "all is well again")


def test_status_check_guard_test_and_setup_name_the_holder_of_a_watchdog(player):
    event = Event("systemd takes the spare's watchdog", let_systemd_take_watchdog_of_spare, Outcome.UNTOUCHED)
    player.play(SharedDiskWeek, event)

"""The one case on real kernels that CI runs: the README's commands, a watchdog, and a power cut."""

from tests.vm.readme_beds import SharedDiskBed
from tests.vm.week.kernel_week import SharedDiskWeek

WATCHDOG_USERS = "find /proc/[0-9]*/fd -lname /dev/watchdog"


def test_two_commands_and_enter_protect_postgresql_against_a_power_cut(make_bed):
    bed = make_bed(SharedDiskBed)
    bed.make_cluster()
    with SharedDiskWeek(bed) as week:
        week.begin()
        week.gather()
        assert week.active.status(WATCHDOG_USERS)
        week.active.kill()
        week.wait_until_moved()
        week.wait_until_served(3.0)
        assert week.spare.status(WATCHDOG_USERS)
        assert week.lost_rows() == []
        assert week.damage() == []
        assert week.take_resets() == []

"""systemd takes the watchdog of the spare node, after the cluster was given it."""

from tests.vm.readme_beds import SharedDiskBed
from tests.vm.week.kernel_week import SharedDiskWeek

SET_WATCHDOG = """
mkdir -p /etc/systemd/system.conf.d
printf '[Manager]\\nRuntimeWatchdogSec={}\\n' >/etc/systemd/system.conf.d/watchdog.conf
systemctl daemon-reexec
"""
HOLDER = "systemd (process 1) has /dev/watchdog"


def _screen(node, command):
    return " ".join(node.run(f"{command} 2>&1").out.split())


def test_status_check_guard_test_and_setup_name_the_holder_before_a_takeover(make_bed, restore_cluster):
    bed = make_bed(SharedDiskBed)
    restore_cluster(bed)
    bed.boot()
    with SharedDiskWeek(bed) as week:
        week.begin()
    active, spare = sorted(bed.nodes, key=lambda node: node.run("hbmgr status postgresql --here").status)
    active.wait_for(lambda: _screen(active, "hbmgr status").startswith("all is well"), "all is well")

    spare.shell(SET_WATCHDOG.format(600)).check()
    active.wait_for(lambda: HOLDER in _screen(active, "hbmgr status"), "the status names the holder")
    assert not _screen(active, "hbmgr status").startswith("all is well")
    assert HOLDER in _screen(spare, "hbmgr check")
    assert HOLDER in _screen(spare, "hbmgr guard test")
    assert HOLDER in _screen(active, f"hbmgr setup {spare.name} --watchdog --dry-run")

    spare.shell(SET_WATCHDOG.format("off")).check()
    active.wait_for(lambda: _screen(active, "hbmgr status").startswith("all is well"), "all is well again")
    assert [node.boots for node in bed.nodes] == [1, 1]

"""The last release makes each cluster of the README. An upgrade and a power cut follow, beside a client."""

import pytest

from opensvc_hb import __version__
from tests import released
from tests.lab.week import machine_events
from tests.lab.week.week_judge import Event, Outcome, play
from tests.vm.packages import install_packages
from tests.vm.week.copies_week import CopiesWeek
from tests.vm.week.kernel_week import ReplicatedWeek, SharedDiskWeek


def _version_on(node):
    return (node.daemon_status() or {}).get("version")


@pytest.mark.parametrize("kind", [SharedDiskWeek, ReplicatedWeek, CopiesWeek])
def test_upgrade_restarts_no_service_and_the_cluster_survives_a_power_cut(
    make_bed, released_disk, packages, kind
):
    def upgrade(week):
        for node in week.pair:
            assert _version_on(node) == released.shown_version(released.LAST)
            install_packages(node, packages)
            node.wait_for(lambda node=node: _version_on(node) == __version__, "the new daemon")

    bed = make_bed(kind.bed_kind, released_disk)
    bed.make_cluster()
    with kind(bed) as week:
        week.begin()
        assert play(week, Event("an upgrade", upgrade, Outcome.UNTOUCHED)) == {}
        assert play(week, Event("a power cut", machine_events.cut_power, Outcome.MAY_MOVE)) == {}

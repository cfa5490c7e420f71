"""The last release makes each cluster of the README. An upgrade and a power cut follow, beside a client."""

import pytest

from opensvc_hb import __version__
from tests import released
from tests.lab.week import machine_events
from tests.lab.week.advice import advice_of, follow_advice
from tests.lab.week.week_judge import Event, Outcome, play
from tests.vm.packages import install_packages
from tests.vm.week.kernel_week import CopiesWeek, ReplicatedWeek, SharedDiskWeek


class UnreservedDiskWeek(SharedDiskWeek):
    """The `add` of 0.6.0 reserves no disk, and an upgrade changes no service's file."""

    is_reserved = False


class UnmergedCopiesWeek(CopiesWeek):
    """The `add` of 0.6.0 writes no `merge = true`, so the last uploads come back by the status's advice."""

    def power_on(self, node):
        super().power_on(node)
        self.spare.wait_for(
            lambda: any(advice.finding == "data-not-copied" for advice in advice_of(self.spare)),
            "the status names the files that were not copied",
        )
        assert follow_advice(self) == []


def _version_on(node):
    return (node.daemon_status() or {}).get("version")


@pytest.mark.parametrize("kind", [UnreservedDiskWeek, ReplicatedWeek, UnmergedCopiesWeek])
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

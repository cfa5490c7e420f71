"""The last release makes each cluster of the README. An upgrade and a power cut follow, beside a client."""

import pytest

from opensvc_hb import __version__
from tests import released
from tests.lab.watch import Outcome
from tests.lab.week import machine_events
from tests.lab.week.week_base import type_on
from tests.lab.week.week_judge import Event, observe, play
from tests.vm.packages import install_packages
from tests.vm.week.copies_week import CopiesWeek
from tests.vm.week.kernel_week import KernelWeek, ReplicatedWeek, SharedDiskWeek

REMOVE_PROTECTIONS = """
sed -i -E '/^(scsireserv|no_preempt_abort|monitor|restart|guard_jobs|find_settings|patient_check|tags)/d' \\
    /etc/opensvc/{}.env
hbmgr reload
"""
CLEAR_RESERVATION = """
sg_persist --out --register-ignore --param-sark 1 {0}
sg_persist --out --clear --param-rk 1 {0}
"""


class UnreservedWeek(SharedDiskWeek):
    """Waits for no reservation."""

    wait_until_protected = KernelWeek.wait_until_protected


def _version_on(node):
    return (node.daemon_status() or {}).get("version")


def _upgrade(node, packages):
    assert _version_on(node) == released.shown_version(released.LAST)
    install_packages(node, packages)
    node.wait_for(lambda: _version_on(node) == __version__, "the new daemon")


@pytest.mark.parametrize("kind", [SharedDiskWeek, ReplicatedWeek, CopiesWeek])
def test_upgrade_restarts_no_service_and_the_cluster_survives_a_power_cut(
    make_bed, released_disk, packages, kind
):
    def upgrade(week):
        for node in week.pair:
            _upgrade(node, packages)

    bed = make_bed(kind.bed_kind, released_disk)
    bed.make_cluster()
    with kind(bed) as week:
        week.begin()
        assert play(week, Event("an upgrade", upgrade, Outcome.UNTOUCHED)) == {}
        assert play(week, Event("a power cut", machine_events.cut_power, Outcome.MAY_MOVE)) == {}


def test_disk_of_a_file_written_by_hand_is_reserved_once_both_nodes_are_upgraded(
    make_bed, released_disk, packages
):
    """A node of the last release would not preempt a reservation that the file does not ask for."""
    bed = make_bed(SharedDiskWeek.bed_kind, released_disk)
    bed.make_cluster()
    first = bed.nodes[0]
    first.run(f"hbmgr off {bed.service}").check()
    type_on(bed.nodes, REMOVE_PROTECTIONS.format(bed.service))
    type_on([first], CLEAR_RESERVATION.format(bed.data_disk))
    first.run(f"hbmgr on {bed.service}").check()

    def is_reserved():
        """After a preemption, the disk answers the first command only with a unit attention."""
        question = f"sg_persist --read-reservation {bed.data_disk}"
        return "Key=" in first.run(f"{question} || {question} || {question}").check().out

    def upgrade_active_node(week):
        _upgrade(week.active, packages)
        journal = "journalctl --unit opensvc-hb --grep 'hbmgr protect'"
        week.active.wait_for(lambda: week.active.run(journal).status == 0, "the trial was considered")

    def upgrade_last_node(week):
        [old] = (node for node in week.pair if _version_on(node) != __version__)
        _upgrade(old, packages)
        first.wait_for(is_reserved, "the disk is reserved")

    with UnreservedWeek(bed) as week:
        week.begin()
        for event, is_disk_reserved in (
            (Event("one upgrade", upgrade_active_node, Outcome.UNTOUCHED), False),
            (Event("a power cut", machine_events.cut_power, Outcome.MAY_MOVE), False),
            (Event("the other upgrade", upgrade_last_node, Outcome.UNTOUCHED), True),
        ):
            print(f"==== {event.name}")
            seen = observe(week, event).seen
            assert seen.harms(event.outcome) == {}
            assert bool(seen.stops) is event.outcome.may_move
            assert is_reserved() is is_disk_reserved

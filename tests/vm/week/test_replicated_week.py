"""The week of the README's cluster with a witness and DRBD."""

import subprocess

import pytest

from tests.lab.watch import Outcome
from tests.lab.week.week_base import type_on
from tests.lab.week.week_judge import Event
from tests.vm.readme_beds import ReplicatedBed
from tests.vm.replicas import ReplicatedService
from tests.vm.week.disk_check import damage_of
from tests.vm.week.kernel_week import ReplicatedWeek
from tests.vm.week.player import each_event


@each_event(ReplicatedWeek)
def test_event_loses_nothing_and_needs_no_operator(player, event):
    player.play(ReplicatedWeek, event)


def replace_disk_and_move_there(week):
    bed = week.bed
    type_on([week.spare], f"drbdadm detach {bed.service}; blkdiscard --force --zeroout {bed.data_disk}")
    ReplicatedService(bed, bed.service).wait_unfit(week.spare, "detached")
    bed.type(f"sudo hbmgr add {bed.service}")
    week.wait_until_protected()
    type_on([week.active], f"hbmgr switch {bed.service}")
    week.wait_until_moved()


def test_one_command_gives_a_replaced_disk_all_rows(player):
    player.play(ReplicatedWeek, Event("a disk is replaced", replace_disk_and_move_there, Outcome.MAY_MOVE))


@pytest.mark.parametrize(
    ("spoiling", "finding"),
    [
        ("freeb 1 64", "Block bitmap differences"),
        ("zap_block -f 15/main/global/pg_control 0", "PG_CONTROL_VERSION"),
    ],
)
def test_judge_finds_a_damaged_file_system_and_a_damaged_database(
    new_bed, restore_cluster, spoiling, finding
):
    with new_bed(ReplicatedBed) as bed:
        restore_cluster(bed)
        [disk] = bed.nodes[0].disks
        assert damage_of(bed.image, disk) == []
        subprocess.run(["debugfs", "-w", "-R", spoiling, disk], check=True)
        [output] = damage_of(bed.image, disk)
        assert finding in output

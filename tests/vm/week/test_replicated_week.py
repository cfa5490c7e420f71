"""The week of the README's cluster with a witness and DRBD."""

from tests.lab.week.week_base import type_on
from tests.lab.week.week_judge import Event, Outcome
from tests.vm.replicas import ReplicatedService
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

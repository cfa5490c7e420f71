"""The watch of reserved disks: what a disk shows, and whether another node has taken it."""

import ctypes
import struct

import pytest

from tests.unit.disk_of_two_nodes import Node, SharedDisk, start, stop
from tests.unit.driver_loader import module

sg_io = module("disk._sg_io")
KEYS = 0


def reply_to(disk, question):
    """What the disk of two nodes answers, as bytes."""
    kept = disk.registrations
    if question == KEYS:
        return struct.pack(f">II{len(kept.keys)}Q", kept.generation, 8 * len(kept.keys), *kept.keys)
    if kept.holder is None:
        return struct.pack(">II", kept.generation, 0)
    return struct.pack(">IIQ4xxBxx", kept.generation, 16, kept.holder, kept.type)


class Watcher:
    """A node's watch of the disk; `fails` lists paths that do not answer."""

    def __init__(self, disk, node, was_had=True):
        self.disk = disk
        self.fails = set()
        self.reservation = node.resources()[0]
        self.reservation.read_disk = self._ask
        self.look = self.reservation.watch(was_had)

    def _ask(self, path):
        if path in self.fails:
            raise OSError(5, "Input/output error")
        return sg_io.read_reservation(path, lambda _path, question: reply_to(self.disk, question))


@pytest.fixture(params=[("sda",), ("sda", "sdb")], ids=["one path", "two paths"])
def disk(request, tmp_path):
    return SharedDisk(tmp_path, request.param)


@pytest.fixture
def watcher(disk):
    """The watch of deb1, which has the disk."""
    start(Node(disk, "deb1"))
    made = Watcher(disk, disk.nodes["deb1"])
    assert made.look() == (False, "")
    return made


@pytest.mark.parametrize(
    ("is_released", "text"), [(False, "is reserved by deb2 (key 0x"), (True, "was another node's meanwhile")]
)
def test_reservation_taken_by_another_node_is_detected(disk, watcher, is_released, text):
    deb2 = Node(disk, "deb2")
    start(deb2, cluster=True)
    if is_released:
        stop(deb2)
    is_taken, what = watcher.look()
    assert is_taken
    device = "/dev/sda" if len(disk.paths) == 1 else "/dev/mapper/mpatha"
    assert what.startswith(f"{device} {text}")


def test_own_actions_are_not_reported_as_lost_reservation(disk, watcher):
    disk.nodes["deb1"].resources()[0].status()
    disk.nodes["deb1"].resources()[0].stop()
    is_taken, what = watcher.look()
    assert not is_taken
    assert "no reservation of this node any more" in what


def test_storage_array_power_loss_does_not_count_as_taken_reservation(disk, watcher):
    disk.registrations.forget()
    is_taken, what = watcher.look()
    assert (is_taken, bool(what)) == (False, True)


def test_release_of_disk_reservation_by_peer_is_detected(disk):
    deb1, deb2 = Node(disk, "deb1"), Node(disk, "deb2")
    watcher = Watcher(disk, deb1)
    look = watcher.reservation.watch_others()
    start(deb1)
    assert look() == (False, "")
    start(deb2, cluster=True)
    assert look()[0]
    watcher.fails = {f"/dev/{path}" for path in disk.paths}
    assert look()[1]
    watcher.fails = set()
    stop(deb2)
    assert look() == (False, "")


def test_unresponsive_disk_does_not_count_as_taken_reservation(disk, watcher):
    watcher.fails = {"/dev/sda"}
    problem = "/dev/sda does not answer: Input/output error" if len(disk.paths) == 1 else ""
    assert watcher.look() == (False, problem)
    watcher.fails = {f"/dev/{path}" for path in disk.paths}
    assert not watcher.look()[0]
    assert watcher.look()[1].count("does not answer") == len(disk.paths)


def test_key_of_previous_holder_seen_during_start_does_not_count_as_lost_reservation(disk):
    deb1, deb2 = Node(disk, "deb1"), Node(disk, "deb2")
    start(deb1)
    watcher = Watcher(disk, deb2, was_had=False)
    assert watcher.look() == (False, "")
    start(deb2, cluster=True)
    assert watcher.look() == (False, "")
    start(deb1, cluster=True)
    assert watcher.look()[0]


def test_vanished_disks_are_searched_for_again(tmp_path, monkeypatch):
    disk = SharedDisk(tmp_path)
    deb1 = Node(disk, "deb1")
    start(deb1)
    watcher = Watcher(disk, deb1)
    assert watcher.look() == (False, "")
    (disk.sys / "class/block/sda").unlink()
    (disk.sys / "class/block/sda").symlink_to(disk.sys / "bus/scsi")  # somebody else's disk by now
    asked = len(deb1.ran)
    assert watcher.look() == (False, "no disk of vg#1 is found")
    assert len(deb1.ran) == asked
    monkeypatch.setattr(type(deb1.resources()[0]), "find_again_s", 0.0)
    assert watcher.look() == (False, "no disk of vg#1 is found")
    assert len(deb1.ran) > asked


@pytest.mark.parametrize(("is_started", "problem"), [(False, ""), (True, "no disk of vg#1 is found")])
def test_missing_disk_is_no_problem_until_the_start_is_over(tmp_path, is_started, problem):
    disk = SharedDisk(tmp_path)
    (disk.sys / "class/block/sda").unlink()
    assert Watcher(disk, Node(disk, "deb1"), is_started).look() == (False, problem)


def test_unknown_key_that_may_be_ours_raises_alarm_but_does_not_count_as_lost_reservation(disk):
    deb1 = Node(disk, "deb1")
    start(deb1)
    deb1.context_changes["reservation_key"] = 0x99
    is_taken, what = Watcher(disk, deb1).look()
    assert (is_taken, "is reserved by" in what) == (False, True)
    deb2 = Node(disk, "deb2")
    start(deb2, cluster=True)
    assert Watcher(disk, deb1).look()[0]


def test_disk_is_queried_again_when_its_reservation_replies_are_inconsistent():
    answers = (struct.pack(">II", generation, 0) for generation in (1, 2, 2, 2))
    shown = sg_io.read_reservation("/dev/sda", lambda _device, _question: next(answers))
    assert (shown.generation, shown.keys, shown.holder) == (2, (), None)


def test_scsi_ioctl_request_struct_has_size_that_kernel_expects():
    assert ctypes.sizeof(sg_io.SgIo) == 88

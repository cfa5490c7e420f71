"""Which tools does the guardian run for the disks of a killed service?"""

from opensvc_hb.guardian import release
from opensvc_hb.guardian.release import Release, Releaser, storage_among
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.node.ownership import WHOLE_SCRIPT, Holding, HoldingKind
from tests.unit.recorded_sysfs import RecordedSysfs

GROUP = Holding(HoldingKind.VOLUME_GROUP, "data")
REPLICA = Holding(HoldingKind.REPLICATED_DISK, "web")
ARRAY = Holding(HoldingKind.ARRAY, "1:2:3:4")
POOL = Holding(HoldingKind.POOL, "tank")
HOLDING_BY_TOOL = {"dmsetup": GROUP, "drbdadm": REPLICA, "mdadm": ARRAY, "zpool": POOL}


class Node:
    """Its disks lie on one another, the top one first. Only the top one can be released."""

    def __init__(self, folder, monkeypatch, *layers):
        self.folder = folder
        self.sysfs = RecordedSysfs(folder, monkeypatch)
        self.layers = list(layers)
        self.commands = []
        (folder / "disk/by-id").mkdir(parents=True)
        (folder / f"disk/by-id/md-uuid-{ARRAY.name}").symlink_to("../../md127")

    def still_held(self, holdings):
        return [holding for holding in holdings if holding in self.layers]

    def run(self, argv, _limit_s):
        self.commands.append(" ".join(argv))
        if self.layers[:1] != [HOLDING_BY_TOOL[argv[0]]]:
            return CommandResult(tuple(argv), 1, "", "it is busy")
        del self.layers[0]
        return CommandResult(tuple(argv), 0, "", "")

    def release(self, *holdings, left_s=600.0):
        order = Release("web", holdings, boottime() + left_s)
        paths = (self.sysfs.top, self.folder, self.folder / "threads")
        return Releaser(order, str(self.folder), self, self.run, *paths).release_all()


def test_nfs_server_is_stopped_only_for_an_export_and_only_before_the_deadline(tmp_path, monkeypatch):
    node = Node(tmp_path, monkeypatch)
    export = Holding(HoldingKind.EXPORT, "/srv/web")
    threads = tmp_path / "threads"
    threads.write_text("8\n")
    node.release(POOL)
    node.release(export, left_s=-1.0)
    assert threads.read_text() == "8\n"
    assert node.release(*storage_among([export])) == []
    assert threads.read_text() == "0\n"


def test_disks_are_released_in_whatever_order_they_lie_on_one_another(tmp_path, monkeypatch):
    node = Node(tmp_path, monkeypatch, REPLICA, POOL, ARRAY)
    assert node.release(ARRAY, POOL, REPLICA) == []
    assert node.commands[-2:] == ["zpool export tank", f"mdadm --stop {tmp_path}/md127"]
    assert node.commands.count("drbdadm secondary web") == 1


def test_volumes_are_removed_before_their_hidden_parts_and_without_lvm(tmp_path, monkeypatch):
    node = Node(tmp_path, monkeypatch, GROUP)
    assert node.release(GROUP) == []
    names = [command.removeprefix("dmsetup remove data-") for command in node.commands]
    assert sorted(names) == ["a", "b", "backup", "backup-cow", "web--root", "web--root-real"]
    assert names[:2] == ["backup", "web--root"]


def test_disk_that_stays_busy_is_reported_with_the_error_of_its_tool(tmp_path, monkeypatch):
    monkeypatch.setattr(release, "RELEASE_WAIT_S", 0.0)
    node = Node(tmp_path, monkeypatch, GROUP, REPLICA)
    assert node.release(REPLICA) == ["replicated disk web", "drbdadm: it is busy"]


def test_no_tool_runs_after_the_deadline(tmp_path, monkeypatch):
    node = Node(tmp_path, monkeypatch, POOL)
    assert (node.release(POOL, left_s=0.0), node.commands) == (["pool tank"], [])


def test_late_release_does_not_succeed_without_the_proof_for_its_device(tmp_path, monkeypatch):
    monkeypatch.setattr(release.DeviceProbe, "claimed", lambda _probe, path: {"147:0": path})
    node = Node(tmp_path, monkeypatch)
    assert node.release(Holding(HoldingKind.DEVICE, "/dev/drbd0"), left_s=0.0) == ["device /dev/drbd0"]


def test_release_gets_only_the_storage():
    assert storage_among([WHOLE_SCRIPT, Holding(HoldingKind.ADDRESS, "192.0.2.10"), POOL]) == (POOL,)

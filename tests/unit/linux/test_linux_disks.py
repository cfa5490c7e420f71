"""The resolver of disks, on what a real server with multipath and LVM has shown."""

import threading

import pytest

from opensvc_hb.errors import ActionError, TimedOutError
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.storage import disk_names, lvm
from opensvc_hb.linux.storage.disk_names import DiskName, disks_with, distinct_disks
from opensvc_hb.linux.storage.disks import (
    DiskKind,
    activated_layer,
    active_volumes,
    disk_in,
    is_friendly_name,
    multipath_devices,
    volume_id,
)
from opensvc_hb.linux.storage.queueing import Queues, maps_of
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.unit.recorded_sysfs import DATA_WWID, OTHER_WWID, RecordedSysfs
from tests.waiting import wait_for

VOLUME = "/dev/mapper/data-web--root"
SNAPSHOT = "/dev/mapper/data-backup"
MAP = "/dev/mapper/mpathb"
GROUP_UUID = "TMp9TC-ml1B-EhyP-9U9N-CpX0-RvOG-1VVTvK"  # as vgs printed it


@pytest.fixture
def sysfs(tmp_path, monkeypatch):
    return RecordedSysfs(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("path", "kind", "lasting_id"),
    [
        ("/dev/sdc", DiskKind.PLAIN, DATA_WWID),
        (MAP, DiskKind.MULTIPATH, DATA_WWID),
        ("/dev/mapper/mpathc-part1", DiskKind.PARTITION, f"{OTHER_WWID}-part1"),
        (VOLUME, DiskKind.VOLUME, volume_id(GROUP_UUID, "web-root")),
        (SNAPSHOT, DiskKind.VOLUME, volume_id(GROUP_UUID, "backup")),
        ("/dev/md127", DiskKind.ARRAY, ""),
        ("/dev/vda", DiskKind.PLAIN, ""),
    ],
)
def test_device_has_its_kind_and_an_id_that_other_nodes_share(sysfs, path, kind, lasting_id):
    disk = sysfs.disk(path)
    assert (disk.path, disk.kind, disk.lasting_id) == (path, kind, lasting_id)


def test_vendors_text_is_no_lasting_id(sysfs):
    """The first disks of two virtual machines often have the same one."""
    (sysfs.folder("sda") / "device/wwid").write_text("t10.ATA QEMU HARDDISK QM00001\n")
    assert sysfs.disk("/dev/sda").lasting_id == ""


def test_layers_lead_down_to_the_paths(sysfs):
    assert [layer.name for layer in sysfs.disk(VOLUME).layers()] == ["dm-3", "dm-4", "dm-1", "sdc", "sdd"]
    assert [disk.mapper_name for disk in multipath_devices(sysfs.top)] == ["mpatha", "mpathb", "mpathc"]
    assert (len(active_volumes("data", sysfs.top)), active_volumes("dat", sysfs.top)) == (6, [])


def test_only_volumes_and_arrays_need_an_activation(sysfs):
    sysfs.add("drbd0", "devices/virtual/block/drbd0", {"dev": "147:0"})
    (sysfs.folder("drbd0") / "slaves/dm-3").symlink_to(sysfs.folder("dm-3"))
    paths = (VOLUME, "/dev/md127", "/dev/mapper/mpathc-part1", "/dev/drbd0")
    layers = [activated_layer(sysfs.disk(path)) for path in paths]
    assert [layer and layer.path for layer in layers] == [VOLUME, "/dev/md127", None, None]


@pytest.mark.parametrize(
    ("files", "is_lost"),
    [
        ({}, False),
        ({"size": "0"}, True),
        ({"device/state": "blocked"}, False),
        ({"dm/uuid": "LVM-1", "slaves/a/device/state": "transport-offline"}, True),
        ({"dm/uuid": "LVM-1", "slaves/a/size": "0", "slaves/b/size": "8"}, False),
        ({"dm/uuid": "mpath-1", "slaves/a/device/state": "offline"}, False),
    ],
)
def test_disk_is_lost_only_if_the_kernel_says_so(tmp_path, files, is_lost):
    """An application that only reads never makes its file system fail."""
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert disk_in(tmp_path).is_lost is is_lost


@pytest.mark.parametrize(
    ("state", "dead_paths", "flags", "has_path"),
    [
        ("transport-offline", ("sdc",), "AF", True),
        ("blocked", ("sdc", "sdd"), "AA", False),
        ("transport-offline", ("sdc", "sdd"), "FF", False),
        ("running", (), "FF", False),  # the array no longer shows the LUN to this node
        ("transport-offline", ("sdc",), "FA", False),
    ],
)
def test_volume_has_no_path_if_the_kernel_or_multipathd_has_given_up_each(
    sysfs, state, dead_paths, flags, has_path
):
    sysfs.set_paths(state, dead_paths)
    sysfs.path_flags = flags
    assert [disk.path for disk in sysfs.disk(VOLUME).pathless_maps()] == ([] if has_path else [MAP])


@pytest.mark.parametrize(("features", "maps"), [("1 queue_if_no_path", [MAP]), ("0", [])])
def test_mirror_goes_on_without_one_disk_unless_that_disk_queues(sysfs, features, maps):
    (sysfs.folder("md127") / "slaves/dm-9").unlink()
    (sysfs.folder("md127") / "slaves/dm-0").symlink_to(sysfs.folder("dm-0"))
    sysfs.set_paths("transport-offline")
    sysfs.features = features
    assert [disk.path for disk in sysfs.disk("/dev/md127").pathless_maps()] == maps


@pytest.mark.parametrize(
    ("shown", "meant"),
    [
        (["/dev/sde", "/dev/sdf", "/dev/mapper/mpatha"], ["/dev/mapper/mpatha"]),
        (["/dev/sde", "/dev/sdf"], ["/dev/mapper/mpatha"]),
        (["/dev/sda1", "/dev/mapper/mpathc-part1"], ["/dev/mapper/mpathc-part1"]),
        ([SNAPSHOT, VOLUME, f"{VOLUME}-real"], [VOLUME]),
        ([SNAPSHOT], [SNAPSHOT]),
        ([VOLUME, "/dev/mapper/mpatha"], [VOLUME, "/dev/mapper/mpatha"]),
    ],
)
def test_paths_and_snapshots_leave_no_doubt_about_a_label(sysfs, shown, meant):
    """Two different disks do."""
    place = (sysfs.folder("sda") / "sda1").relative_to(sysfs.top)
    sysfs.add("sda1", place, {"dev": "8:1", "partition": "1"})
    assert list(distinct_disks(shown, sysfs.top)) == meant


def test_label_that_udev_does_not_know_is_sought_on_the_disks(sysfs, monkeypatch, tmp_path):
    """Another node has made the file system. If a disk hangs, the answer is unknown."""
    (tmp_path / r"links/disk\x2fby-label\x2fother").mkdir(parents=True)
    monkeypatch.setattr(disk_names, "UDEV_CLAIMS", tmp_path / "links")

    def scan(argv, _limit_s):
        return CommandResult(tuple(argv), 0, f"{SNAPSHOT}\n{VOLUME}\n", "")

    assert disks_with(scan, DiskName("LABEL", "web"), sysfs.top) == (VOLUME,)


def test_search_for_a_label_reads_no_device_without_a_path(sysfs, monkeypatch, tmp_path):
    """If such a device is in use, only udev can know that it has another label."""
    monkeypatch.setattr(disk_names, "UDEV_CLAIMS", tmp_path / "links")
    monkeypatch.setattr(disk_names, "UDEV_DATA", tmp_path)
    sysfs.set_paths("transport-offline")
    scanned = []

    def scan(argv, _limit_s):
        scanned.extend(argv)
        return CommandResult(tuple(argv), 2, "", "")

    (sysfs.top / "fs/ext4/dm-3").mkdir(parents=True)
    with pytest.raises(ActionError, match=f"the names of {VOLUME} cannot be read"):
        disks_with(scan, DiskName("LABEL", "db"), sysfs.top)
    (tmp_path / "b253:3").write_text("E:ID_FS_UUID=2ef40c0e\nE:ID_FS_LABEL=web\n")
    assert disks_with(scan, DiskName("LABEL", "db"), sysfs.top) == ()
    assert "/dev/mapper/mpatha" in scanned
    assert {MAP, VOLUME, "/dev/sdc", "/dev/md127"}.isdisjoint(scanned)


@pytest.mark.parametrize(
    ("path", "is_friendly"),
    [(MAP, True), ("/dev/disk/by-id/dm-name-mpathab-part1", True), ("/dev/mapper/mpath_web", False)],
)
def test_only_the_names_that_multipath_counts_up_are_friendly(path, is_friendly):
    assert is_friendly_name(path) is is_friendly


def test_no_further_report_is_started_while_one_hangs_on_a_disk_without_paths(sysfs, monkeypatch):
    monkeypatch.setattr(lvm, "multipath_devices", lambda: multipath_devices(sysfs.top))
    monkeypatch.setattr(lvm, "list_processes", lambda: {7: Process(7, 7, -10_000, True, name="vgs")})

    def run(argv, _limit_s):
        return CommandResult(tuple(argv), 0, '{"report": []}', "")

    assert lvm.volume_group(run, "data") is None
    sysfs.set_paths("transport-offline")
    with pytest.raises(TimedOutError, match=f"vgs still waits, and this node has no path to {MAP}"):
        lvm.volume_group(run, "data")


class Tools:
    """multipathd and dmsetup."""

    def __init__(self, sysfs, folder, has_daemon=True):
        self.calls = []
        self.has_daemon = has_daemon
        self.queues = Queues(str(folder), self._run, lambda _text: None, sysfs.top)

    def _run(self, argv, _limit_s):
        if argv[0] == "multipathd" and not self.has_daemon:
            raise ActionError("multipathd did not end within 10 s, killed")
        self.calls.append(" ".join(argv))
        return CommandResult(tuple(argv), 0, "ok\n", "")


def test_queue_of_a_disk_without_paths_is_off_from_the_stop_until_a_path_is_back(sysfs, tmp_path):
    """The node's other disks keep their queues."""
    tools = Tools(sysfs, tmp_path)
    sysfs.set_paths("transport-offline", ("sda", "sdb", "sdc", "sdd"))
    with tools.queues.failing_after(0.0, maps_of([Holding(HoldingKind.VOLUME_GROUP, "data")], sysfs.top)):
        assert tools.calls == ["multipathd disablequeueing map mpathb"]
    tools.queues.restore()
    assert len(tools.calls) == 1
    sysfs.set_paths("running", ("sdc",))
    for _ in range(2):
        tools.queues.restore()
    assert tools.calls[1:] == ["multipathd restorequeueing map mpathb"]


def test_queue_stays_while_a_disk_has_a_path_or_the_wait_is_not_over(sysfs, tmp_path):
    tools = Tools(sysfs, tmp_path)
    maps = maps_of([Holding(HoldingKind.DEVICE, VOLUME)], sysfs.top)
    threads = threading.active_count()
    with tools.queues.failing_after(0.0, maps):
        assert tools.calls == []
    sysfs.set_paths("blocked")
    with tools.queues.failing_after(30.0, maps):
        assert tools.calls == []
    assert threading.active_count() <= threads


def test_paths_that_are_lost_during_a_stop_fail_its_requests_also_without_multipathd(sysfs, tmp_path):
    tools = Tools(sysfs, tmp_path, has_daemon=False)
    with tools.queues.failing_after(0.0, [sysfs.disk(MAP)]):
        sysfs.set_paths("transport-offline")
        wait_for(lambda: tools.calls, "the requests fail")
    assert tools.calls == ["dmsetup message mpathb 0 fail_if_no_path"]

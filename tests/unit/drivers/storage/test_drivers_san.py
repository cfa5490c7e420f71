"""File systems and groups on a SAN: the right disk, a disk without paths, and a volume on two nodes."""

import errno
import sys
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.resource import (
    ActionError,
    Cause,
    CommandResult,
    Occasion,
    Severity,
    Status,
    TimedOutError,
)
from opensvc_hb.node.comparison_records import Description, NodeDocument, decode_document, encode_document
from opensvc_hb.node.ownership import UsedDisk
from tests.unit.driver_loader import Recorder, context, converted, driver, module
from tests.unit.recorded_sysfs import DATA_WWID, OTHER_WWID, RecordedSysfs

VOLUME = "/dev/mapper/data-web--root"
SNAPSHOT = "/dev/mapper/data-backup"
MAP = "/dev/mapper/mpatha"
MAP_WWID = "360014051000000000000000000000000"
ROOT_MOUNT = "22 1 254:0 / / rw - ext4 /dev/vda rw\n"


class Node:
    """Its tools answer with `fs_uuid` for each disk, unless they are in `hanging`."""

    def __init__(self, folder, monkeypatch):
        self.sysfs = RecordedSysfs(folder, monkeypatch)
        self.folder = folder
        self.fs_uuid = "aaaa"
        self.hanging = set()
        self.calls = []
        self.defaults = {}
        self.resources = []
        (folder / "proc/self").mkdir(parents=True)
        (folder / "proc/self/mountinfo").write_text(ROOT_MOUNT)
        monkeypatch.setattr(module("fs._device"), "device_number", self.sysfs.device_number)

    def run(self, argv, _limit_s):
        self.calls.append(argv[0])
        if argv[0] in self.hanging:
            raise TimedOutError(f"{argv[0]} did not end within 5 s, killed")
        return CommandResult(tuple(argv), 0, f"{self.fs_uuid}\n" * (argv[0] == "blkid"), "")

    def resource(self, kind, rid, **written):
        resource_context = context(
            self.folder,
            Recorder(),
            run=self.run,
            default=self.defaults.get,
            service_resources=lambda: self.resources,
        )
        made = driver(kind)(rid, converted(driver(kind), **written), resource_context)
        made.sys_path = self.sysfs.top
        made.proc_path = self.folder / "proc"
        made.machine_path = self.folder
        return made

    def file_system(self, dev=MAP):
        return self.resource("fs.ext4", "fs#1", type="ext4", dev=dev, mnt=str(self.folder / "mnt"))

    def mount(self, dev):
        line = f"40 22 {self.sysfs.numbers[dev]} / {self.folder}/mnt rw - ext4 {dev} rw\n"
        (self.folder / "proc/self/mountinfo").write_text(ROOT_MOUNT + line)


@pytest.fixture
def node(tmp_path, monkeypatch):
    return Node(tmp_path, monkeypatch)


def causes(resource, occasion, severity=Severity.ERROR):
    return [finding.cause for finding in resource.findings(occasion) if finding.severity is severity]


@pytest.mark.parametrize(
    ("last_id", "last_uuid", "reason"),
    [
        (MAP_WWID, "aaaa", None),
        (MAP_WWID, "bbbb", None),  # somebody has restored the disk
        ("3600replica", "aaaa", None),
        ("3600gone", "", None),
        ("3600gone", "bbbb", "that one has the file system bbbb"),
        ("", "bbbb", "that one has the file system bbbb"),
        (OTHER_WWID, "bbbb", "that one is /dev/mapper/mpathc here"),
        (OTHER_WWID, "aaaa", "that one is /dev/mapper/mpathc here"),  # the name leads to a clone
    ],
)
def test_start_refuses_only_a_disk_that_is_known_to_be_another(node, last_id, last_uuid, reason):
    node.file_system().note_used_disk(UsedDisk(MAP, last_id, last_uuid, ""))
    refusal = node.file_system().may_start()
    assert refusal is None if reason is None else reason in refusal
    assert causes(node.file_system(), Occasion.CHECK) == ([refusal] if refusal else [])


def test_device_that_appears_during_the_start_is_refused_before_its_check_and_its_mount(node):
    node.file_system().note_used_disk(UsedDisk(MAP, OTHER_WWID, "bbbb", ""))
    with pytest.raises(ActionError, match=r"run svcmgr -s \S+ set --param fs#1.dev --value UUID=aaaa, then"):
        node.file_system().start()
    assert node.calls == ["blkid"]


def test_disk_whose_content_cannot_be_read_is_not_known_to_be_another(node):
    node.file_system().note_used_disk(UsedDisk(MAP, "3600gone", "bbbb", ""))
    node.hanging.add("blkid")
    assert node.file_system().may_start() is None


def test_new_dev_names_another_disk_on_purpose_even_while_the_old_one_is_in_use(node):
    old = UsedDisk(MAP, MAP_WWID, "bbbb", "")
    node.file_system().note_used_disk(old)
    node.file_system("/dev/mapper/mpathc-part1").note_used_disk(old)
    assert node.file_system("/dev/mapper/mpathc-part1").may_start() is None


def test_uuid_in_the_file_is_obeyed(node):
    node.file_system("UUID=aaaa").note_used_disk(UsedDisk("UUID=bbbb", OTHER_WWID, "bbbb", ""))
    assert node.file_system("UUID=aaaa").may_start() is None
    assert node.calls == []


def test_disk_without_an_id_may_get_a_new_file_system_while_it_stays_attached(node):
    (node.folder / "proc/self/mountinfo").write_text("")
    node.mount("/dev/md127")
    used = node.file_system("/dev/md127").used_disk()
    node.file_system("/dev/md127").note_used_disk(used)
    (node.folder / "proc/self/mountinfo").write_text(ROOT_MOUNT)
    node.fs_uuid = "cccc"
    assert node.file_system("/dev/md127").may_start() is None
    (node.sysfs.folder("md127") / "diskseq").write_text("99\n")
    assert "is not the disk" in node.file_system("/dev/md127").may_start()


def test_used_disk_reaches_the_other_nodes(node):
    assert node.file_system().used_disk() is None
    node.mount(MAP)
    used = node.file_system().used_disk()
    assert used[:3] == (MAP, MAP_WWID, "aaaa")
    document = NodeDocument("1", key=1, descriptions={"web": Description(disks={"fs#1": used})})
    assert decode_document(encode_document(document)).descriptions["web"].disks == {"fs#1": used}


def test_file_system_and_group_without_a_path_wait_and_run_no_tool(node):
    node.mount(VOLUME)
    node.sysfs.set_paths("transport-offline")
    for resource in (node.file_system(VOLUME), node.resource("disk.vg", "vg#1", vgname="data")):
        assert (resource.status(), resource.cause) == (Status.DOWN, Cause.DISK_WAITS)
        assert resource.messages == ["this node has no path to /dev/mapper/mpathb: see multipath -ll"]
    with pytest.raises(ActionError, match="has no path"):
        node.file_system(VOLUME).start()
    assert node.calls == []


def test_group_without_a_path_is_stopped_without_lvm(node):
    """LVM would hang on the node's other disks."""
    node.sysfs.set_paths("transport-offline")
    with pytest.raises(ActionError):  # the volumes of the recording stay
        node.resource("disk.vg", "vg#1", vgname="data").stop()
    assert set(node.calls) == {"dmsetup"}


def test_volumes_without_a_path_are_removed_from_the_top(node):
    removed = []

    def dmsetup(argv, _limit_s):
        volume = node.sysfs.disk(f"/dev/mapper/{argv[-1]}")
        assert {upper.mapper_name for upper in volume.above() if upper.group} <= set(removed)
        removed.append(volume.mapper_name)
        (node.sysfs.top / "block" / volume.name).unlink()
        return CommandResult(tuple(argv), 0, "", "")

    node.run = dmsetup
    node.sysfs.set_paths("transport-offline")
    group = node.resource("disk.vg", "vg#1", vgname="data")
    group.stop()
    assert "data-web--root-real" in removed
    assert group.held() == ()


@pytest.mark.parametrize(
    ("mounted", "unmounts_count"),
    [([SNAPSHOT], 1), ([SNAPSHOT, MAP], 1), ([SNAPSHOT, VOLUME], 0), ([MAP], 0)],
)
def test_stop_unmounts_a_snapshot_if_nothing_else_keeps_the_group_busy(node, mounted, unmounts_count):
    lines = [
        f"4{number} 22 {node.sysfs.numbers[dev]} / /mnt/{number} ro - ext4 {dev} ro\n"
        for number, dev in enumerate(mounted)
    ]
    (node.folder / "proc/self/mountinfo").write_text(ROOT_MOUNT + "".join(lines))
    node.sysfs.set_paths("transport-offline")
    with pytest.raises(ActionError, match="is active"):  # the volumes of the recording stay
        node.resource("disk.vg", "vg#1", vgname="data").stop()
    assert node.calls.count("umount") == unmounts_count


@pytest.mark.parametrize(("action", "status"), [("freezestop", Status.WARN), ("crash", Status.DOWN)])
def test_request_that_hangs_is_a_failure_only_if_the_file_asks_for_a_reset(node, action, status):
    node.mount(MAP)
    node.defaults["monitor_action"] = action
    (node.sysfs.folder("dm-0") / "stat").write_text("9 0 9 9 9 0 9 9 4 9 9\n")
    resource = node.file_system()
    resource.hung_s = 0.0
    assert resource.status() is status
    assert resource.cause is (Cause.DISK_WAITS if status is Status.DOWN else None)


def test_spare_node_is_ready_only_if_it_has_read_the_disk(node):
    assert (causes(node.file_system(), Occasion.STANDBY), node.calls) == ([], [sys.executable])
    node.hanging.add(sys.executable)
    assert causes(node.file_system(), Occasion.STANDBY) == [
        f"this node cannot read {MAP}: see the kernel's log"
    ]
    node.sysfs.set_paths("transport-offline", ("sde", "sdf"))
    assert "has no path" in causes(node.file_system(), Occasion.STANDBY)[0]


@pytest.mark.parametrize(
    ("number", "is_unreadable"),
    [(errno.EIO, True), (errno.ENOLINK, True), (errno.EBADE, False), (errno.EACCES, False)],
)
def test_only_an_error_of_the_disk_makes_it_unreadable(number, is_unreadable):
    tools = SimpleNamespace(run=lambda argv, _limit_s: CommandResult(tuple(argv), 0, f"{number}\n", ""))
    assert module("fs._answers").is_unreadable(tools, SimpleNamespace(path=MAP)) is is_unreadable


@pytest.mark.parametrize(("vgname", "status"), [("inactive", Status.DOWN), ("data", Status.WARN)])
def test_spare_node_on_which_lvm_hangs_cannot_start(node, vgname, status):
    node.hanging.add("vgs")
    group = node.resource("disk.vg", "vg#1", vgname=vgname)
    assert causes(group, Occasion.STANDBY) == [
        "LVM cannot read the disks: vgs did not end within 5 s, killed"
    ]
    assert group.status() is status


@pytest.mark.parametrize(
    ("dev", "words"), [(VOLUME, "[vg#N] with vgname = data"), ("/dev/md127", "type = md")]
)
def test_volume_or_array_that_no_section_moves_is_reported_on_the_spare_node(node, dev, words):
    (warning,) = causes(node.file_system(dev), Occasion.ROUND, Severity.WARNING)
    assert words in warning
    node.resources.append(node.resource("disk.vg", "vg#1", vgname="data"))
    node.resources.append(node.resource("disk.md", "disk#1", type="md", uuid=":".join(["0" * 8] * 4)))
    assert causes(node.file_system(dev), Occasion.ROUND, Severity.WARNING) == []


def test_label_is_not_released_while_the_search_for_it_hangs(node):
    node.hanging.add("blkid")
    with pytest.raises(ActionError, match="it is unknown which disk has LABEL=nowhere"):
        node.file_system("LABEL=nowhere").held()


def test_label_is_mounted_by_its_volume_although_a_snapshot_has_it_too(node):
    node.fs_uuid = f"/dev/mapper/data-backup\n{VOLUME}"
    resource = node.file_system("LABEL=nowhere")
    assert (resource.device_exists(), resource.source_to_mount()) == (True, VOLUME)


def test_pool_has_each_of_its_disks_once(node):
    node.fs_uuid = f"/dev/sde\n/dev/sdf\n{MAP}"
    assert node.resource("disk.zpool", "disk#1", name="tank").reservable_disks() == (MAP,)


MULTIPATH_CONF = f"""\
defaults {{
\tlog_checker_err "always"
\treservation_key 0x123
}}
multipaths {{
\tmultipath {{
\t\twwid "{OTHER_WWID}"
\t\treservation_key "file"
\t}}
}}
"""


@pytest.mark.parametrize(
    ("wwid", "own_key", "is_refused"),
    [(DATA_WWID, 0x99, True), (DATA_WWID, 0x123, False), (OTHER_WWID, 0x99, False)],
)
def test_fixed_key_of_multipath_is_reported_unless_it_is_the_nodes_own(wwid, own_key, is_refused):
    keys = module("disk._multipath_keys")
    problem = keys.key_problem(keys.configured_key(MULTIPATH_CONF, wwid), own_key)
    assert problem.startswith("multipath has the fixed key 0x123") if is_refused else problem == ""

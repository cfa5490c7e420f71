"""SCSI reservations: what sg_persist printed, which disks are below a device, taking and giving back."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from opensvc_hb.agent.resource import ActionError, Status
from tests.unit.disk_of_two_nodes import DATA, Node, SharedDisk, start, stop
from tests.unit.driver_loader import Recorder, checked, context, driver, module

ONE, TWO = 0x6F68AAAAAAAAAAAA, 0x6F68BBBBBBBBBBBB


def recorded():
    """The recording as (command, text, exit status), in order."""
    text = (DATA / "sg_persist/takeover.txt").read_text()
    found = re.findall(r"^\$ sg_persist (.*?)\n(.*?)^\[(\d+)\]$", text, re.MULTILINE | re.DOTALL)
    return [(command, printed, int(status)) for command, printed, status in found]


def test_recorded_sg_persist_keys_and_reservations_are_parsed():
    reservations = module("disk._scsi_commands")
    keys = [
        reservations.parse_keys(text)
        for line, text, status in recorded()
        if "read-keys" in line and not status
    ]
    assert keys == [(), (ONE,), (ONE,), (ONE,), (ONE, TWO), (TWO,), (TWO,), ()]
    held = [
        reservations.parse_reservation(text)
        for line, text, status in recorded()
        if "read-reservation" in line and not status
    ]
    assert held == [(None, False), (ONE, True), (ONE, True), (TWO, True), (TWO, True), (None, False)]
    assert {status for line, _, status in recorded() if "--in" in line.split()} == {
        0,
        reservations.UNIT_ATTENTION,
    }


@pytest.mark.slow
@given(st.text())
def test_any_sg_persist_output_is_parsed_without_crash(text):
    reservations = module("disk._scsi_commands")
    assert all(isinstance(key, int) for key in reservations.parse_keys(text))
    assert len(reservations.parse_reservation(text)) == 2


def test_appended_words_hide_no_key_and_a_key_of_unknown_form_is_an_error():
    parse_keys = module("disk._scsi_commands").parse_keys
    head = "  PR generation=0x4, 2 registered reservation keys follow:\n"
    assert parse_keys(f"{head}    0x1a (this host)\n    0x2b\nmore\n") == (0x1A, 0x2B)
    with pytest.raises(ActionError, match="sg_persist is not understood"):
        parse_keys(f"{head}    key 1a\n    0x2b\n")


def test_reservation_key_is_derived_from_node_name_and_never_changes():
    key_of_node = module("disk._reservations").key_of_node
    assert key_of_node("deb1") == key_of_node("DEB1") == 0x6F68407FDD643BCB
    assert key_of_node("deb1") != key_of_node("deb2")


class Sysfs:
    """A sysfs of files."""

    def __init__(self, top):
        self.top = top
        (top / "class/block").mkdir(parents=True)

    def device(self, name, bus="", slaves=(), holders=(), uuid="", dm_name="", partition_of=""):
        folder = self.top / "devices" / partition_of / name if partition_of else self.top / "devices" / name
        (folder / "slaves").mkdir(parents=True)
        (folder / "holders").mkdir()
        (self.top / "class/block" / name).symlink_to(folder)
        for kind, names in (("slaves", slaves), ("holders", holders)):
            for other in names:
                (folder / kind / other).symlink_to(self.top / "devices" / other)
        if bus:
            (folder / "device").mkdir()
            (self.top / "bus" / bus).mkdir(parents=True, exist_ok=True)
            (folder / "device/subsystem").symlink_to(self.top / "bus" / bus)
        if uuid:
            (folder / "dm").mkdir()
            (folder / "dm/uuid").write_text(f"{uuid}\n")
            (folder / "dm/name").write_text(f"{dm_name}\n")
        if partition_of:
            (folder / "partition").write_text("1\n")


@pytest.fixture
def sysfs(tmp_path):
    made = Sysfs(tmp_path / "sys")
    made.device("sda", "scsi", holders=("dm-1",))
    made.device("sda1", partition_of="sda")
    made.device("sdb", "scsi", holders=("dm-0",))
    made.device("sdc", "scsi", holders=("dm-0",))
    made.device("dm-0", slaves=("sdb", "sdc"), uuid="mpath-36001", dm_name="mpatha", holders=("dm-1",))
    made.device("dm-1", slaves=("sda", "dm-0"), uuid="LVM-abc", dm_name="vg-lv")
    made.device("vda", "virtio")
    made.device("loop0")
    return made


@pytest.mark.parametrize(
    ("devices", "disks", "others"),
    [
        (["/x/sda"], ["/dev/sda"], []),
        (["/x/sda1", "/x/sda"], ["/dev/sda"], []),
        (["/x/dm-1"], ["/dev/mapper/mpatha", "/dev/sda"], []),
        (["/x/vda", "/x/loop0"], [], ["/dev/loop0", "/dev/vda (virtio)"]),
        (["/x/nosuch"], [], []),
    ],
)
def test_device_is_resolved_to_underlying_disks(sysfs, devices, disks, others):
    found = module("disk._reservable_disks").disks_below(devices, sysfs.top)
    assert ([disk.device for disk in found.disks], list(found.unsupported)) == (disks, others)


def test_multipath_device_is_resolved_with_its_paths(sysfs):
    (disk,) = module("disk._reservable_disks").disks_below(["/x/dm-0"], sysfs.top).disks
    assert (disk.paths, disk.is_multipath) == (("/dev/sdb", "/dev/sdc"), True)


def test_disk_counts_as_in_use_only_if_topmost_device_stacked_on_it_is_in_use(sysfs):
    finder = module("disk._reservable_disks")
    (disk,) = finder.disks_below(["/x/dm-0"], sysfs.top).disks
    assert finder.claimed_above(disk, sysfs.top, lambda device: device == "/dev/dm-1") == ("vg-lv",)
    assert finder.claimed_above(disk, sysfs.top, lambda device: device == "/dev/dm-0") == ()


def reserving(tmp_path, devices, recorder=None, **changes):
    """A reservation of the disks of a resource with these devices."""
    driver_context = context(tmp_path, recorder or Recorder(), **changes)
    kind = driver("disk.loop")
    protected = kind("loop#1", {"file": "/nowhere"}, driver_context)
    protected.reservable_disks = lambda: tuple(devices)
    made = driver("disk.scsireserv")(
        "loop#1pr", {"protects": protected, "no_preempt_abort": False}, driver_context
    )
    made.sys_path = tmp_path / "sys"
    (tmp_path / "tools").mkdir()
    (tmp_path / "tools/sg_persist").write_text("#!/bin/sh\n")
    (tmp_path / "tools/sg_persist").chmod(0o755)
    made.tools_path = str(tmp_path / "tools")
    return made


def test_reservation_status_is_not_applicable_when_there_is_no_disk(tmp_path):
    made = reserving(tmp_path, ())
    assert made.label == "disks of loop#1"
    assert (made.status(), made.messages, made.label) == (Status.NA, [], "preserv 0 scsi disk")
    made.start()
    made.stop()


def test_disk_without_reservation_support_warns_and_fails_start(tmp_path, sysfs):
    made = reserving(tmp_path, ["/x/vda"])
    assert (made.status(), made.messages) == (Status.WARN, ["/dev/vda (virtio) takes no reservations"])
    assert checked(made) == ("/dev/vda (virtio) takes no reservations: set scsireserv = false",)
    with pytest.raises(ActionError, match=r"/dev/vda \(virtio\): no disk that takes reservations"):
        made.start()


def test_start_is_refused_when_sg_persist_tool_is_missing(tmp_path, sysfs):
    made = reserving(tmp_path, ["/x/sda"])
    made.tools_path = ""
    assert (made.status(), made.messages) == (
        Status.NA,
        ["sg_persist is not installed: apt install sg3-utils"],
    )
    assert checked(made) == ("sg_persist is not installed: apt install sg3-utils",)
    with pytest.raises(ActionError, match="sg_persist is not installed"):
        made.start()


@pytest.fixture
def disk(tmp_path):
    return SharedDisk(tmp_path)


def test_start_reserves_and_stop_releases_disk(disk):
    node = Node(disk, "deb1")
    start(node)
    assert (disk.keys, disk.holder) == ([node.key], node.key)
    reservation = node.resources()[0]
    assert (reservation.status(), reservation.label) == (Status.UP, "/dev/sda")
    assert reservation.messages == [f"/dev/sda is reserved by deb1 (key 0x{node.key:x})"]
    start(node)
    stop(node)
    assert (disk.keys, disk.holder, disk.tags) == ([], None, [])
    reservation = node.resources()[0]
    assert (reservation.status(), reservation.messages) == (Status.DOWN, [])
    stop(node)
    key = f"0x{node.key:x}"
    assert [line for line in node.ran if "--out" in line and "--readonly" not in line] == [
        f"sg_persist --no-inquiry --out --register-ignore --param-sark={key} --param-aptpl /dev/sda",
        f"sg_persist --no-inquiry --out --reserve --param-rk={key} --prout-type=5 /dev/sda",
        f"sg_persist --no-inquiry --out --release --param-rk={key} --prout-type=5 /dev/sda",
        f"sg_persist --no-inquiry --out --register --param-rk={key} --param-sark=0 --param-aptpl /dev/sda",
    ]


def test_manual_start_is_refused_when_another_node_holds_reservation(disk):
    one, two = Node(disk, "deb1"), Node(disk, "deb2")
    start(one)
    sentence = "^/dev/sda is already reserved. use --force to override this safety net$"
    with pytest.raises(ActionError, match=sentence):
        start(two)
    assert two.texts("ERROR") == [f"/dev/sda belongs to deb1 (key 0x{one.key:x})"]
    assert disk.keys == [one.key]


def test_takeover_preempts_reservation_and_old_holder_sees_it_down(disk):
    one, two = Node(disk, "deb1"), Node(disk, "deb2")
    start(one)
    one.in_use = True
    start(two, cluster=True)
    assert two.texts("WARNING")[0] == f"/dev/sda is taken from deb1 (key 0x{one.key:x})"
    assert (disk.keys, disk.holder, disk.tags) == ([two.key], two.key, ["deb2"])
    assert not one.may_write
    reservation = one.resources()[0]
    assert reservation.status() is Status.DOWN
    assert reservation.messages == [f"/dev/sda is reserved by deb2 (key 0x{two.key:x})"]
    with pytest.raises(
        ActionError, match=r"in use on this node .* without its reservation: stop the service"
    ):
        start(one, cluster=True)
    one.in_use = False
    stop(one)
    assert (disk.keys, disk.tags) == ([two.key], ["deb2"])


def test_preempted_node_does_not_reregister_even_after_other_node_has_left(disk):
    """A late write of that node would destroy the data of the other node."""
    one, two = Node(disk, "deb1"), Node(disk, "deb2")
    start(one)
    one.in_use = True
    start(two, cluster=True)
    stop(two)
    for chosen in ({}, {"cluster": True}):
        with pytest.raises(ActionError, match="in use on this node"):
            start(one, **chosen)
    assert disk.keys == []


def test_volume_group_is_not_activated_without_its_reservation(disk):
    node = Node(disk, "deb1")
    group = node.resources(force=True)[1]
    with pytest.raises(ActionError, match=r"^not started without its reservation: vg#1pr is down$"):
        group.start()
    assert not any(line.startswith("vgchange") for line in node.ran)


def test_failed_volume_group_start_releases_reservation(disk):
    disk.tags = ["deb3"]
    node = Node(disk, "deb1")
    with pytest.raises(ActionError, match="has the tag of deb3"):
        start(node)
    assert (disk.keys, disk.holder) == ([], None)


def test_endlessly_repeated_scsi_unit_attention_gives_warning_status(disk):
    def again(_argv):
        disk.attention.update(node.nexuses)

    node = Node(disk, "deb1", gate=again)
    reservation = node.resources()[0]
    assert reservation.status() is Status.WARN
    assert reservation.messages == ["/dev/sda keeps answering Unit Attention"]


def test_unreachable_disk_does_not_block_service_move(disk):
    node = Node(disk, "deb1")
    start(node)

    def hangs(argv):
        if argv[0] == "sg_persist":
            raise ActionError("'sg_persist' did not end within 10 s, killed")

    cut_off = Node(disk, "deb1", gate=hangs)
    reservation = cut_off.resources()[0]
    reservation.stop()
    assert reservation.held() == ()
    assert disk.holder is not None, "it stays"
    other = Node(disk, "deb2")
    start(other, cluster=True)
    assert other.resources()[0].status() is Status.UP

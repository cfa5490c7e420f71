"""The volume group driver: LVM's reports as they were recorded, and a group that two nodes want."""

import contextlib
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from opensvc_hb.agent.resource import ActionError, CommandResult, HoldingKind, Status, ToolMissingError
from opensvc_hb.linux.storage import lvm
from tests.unit.disk_of_two_nodes import Node, SharedDisk, recording, start, stop, without_settings
from tests.unit.driver_loader import Recorder, checked, context, converted, driver

GROUP = "vg-data"


def answering(name):
    """A `run` that answers reports from a recording, settings from that of the machine."""
    answers = {**recording("settings"), **recording(name)}
    return lambda argv, _timeout_s: CommandResult(tuple(argv), *answers[without_settings(argv)])


def vg(tmp_path, run, recorder=None, node="deb1.opensvc.com", **changes):
    kind = driver("disk.vg")
    driver_context = context(tmp_path, recorder or Recorder(), node=node, run=run, **changes)
    made = kind("vg#1", converted(kind, vgname=GROUP), driver_context)
    made.sys_path = tmp_path / "sys"
    made.tools_path = ""
    return made


@pytest.mark.parametrize(
    ("name", "status", "messages"),
    [
        ("absent", Status.DOWN, ["volume group vg-data not found"]),
        ("no_volumes", Status.UP, []),
        ("inactive", Status.DOWN, []),
        ("active", Status.UP, []),
        ("not_by_itself", Status.DOWN, []),
        ("exported", Status.DOWN, []),
        ("disk_missing", Status.DOWN, ["1 physical volume of vg-data missing"]),
    ],
)
def test_status_matches_recorded_lvm_reports(tmp_path, name, status, messages):
    made = vg(tmp_path, answering(name))
    assert (made.status(), made.messages) == (status, messages)


def test_volume_group_with_the_system_id_or_the_tag_of_another_node_gives_warning(tmp_path):
    made = vg(tmp_path, answering("foreign_system"))
    assert made.status() is Status.WARN
    assert made.messages == [
        "vgs: Cannot access VG vg-data with system ID other with unknown local system ID. "
        "Run vgchange --systemid '' on the host that owns it."
    ]
    made = vg(tmp_path, answering("active"), node="deb2.opensvc.com")
    assert made.status() is Status.WARN
    assert made.messages == ["active here, though it has the tag of deb1.opensvc.com"]


def test_missing_lvm_tools_give_one_line_error(tmp_path):
    def absent(argv, _timeout_s):
        raise ToolMissingError(argv[0])

    made = vg(tmp_path, absent)
    assert (made.status(), made.messages) == (Status.WARN, ["vgs: command not found"])
    assert checked(made) == ("vgs: command not found: apt install lvm2",)
    with pytest.raises(ActionError, match=r"^vgs: command not found$"):
        made.start()


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("absent", "volume group vg-data not found"),
        ("disk_missing", "1 physical volume of vg-data missing: bring the disk back"),
        ("exported", "vg-data is exported: run vgimport vg-data"),
    ],
)
def test_absent_incomplete_or_exported_group_is_refused(tmp_path, name, reason):
    with pytest.raises(ActionError, match=reason):
        vg(tmp_path, answering(name), cluster=True, force=True).start()


def test_disks_to_reserve_are_physical_volumes_of_group(tmp_path):
    assert vg(tmp_path, answering("inactive")).reservable_disks() == ("/dev/loop0", "/dev/vmlab-shared0")
    assert vg(tmp_path, answering("disk_missing")).reservable_disks() == ("/dev/vmlab-shared0",)
    assert vg(tmp_path, answering("absent")).reservable_disks() == ()


LIST = {"event_activation": "1"}


@pytest.mark.parametrize(
    ("settings", "tags", "by_itself"),
    [
        (LIST, "", True),
        ({"event_activation": "0"}, "", False),
        ({}, "", True),
        ({**LIST, "auto_activation_volume_list": "[]"}, "", False),
        ({**LIST, "auto_activation_volume_list": '["root","vg-data"]'}, "", True),
        ({**LIST, "auto_activation_volume_list": '["vg-data/lv-one"]'}, "", True),
        ({**LIST, "volume_list": '["root","@*"]'}, "n1", False),
        ({**LIST, "volume_list": '["@n1"]'}, "n1", False),
        ({**LIST, "volume_list": '["@prod"]'}, "prod", True),
        ({**LIST, "volume_list": '["vg-data"]', "auto_activation_volume_list": "[]"}, "", False),
    ],
)
def test_volume_group_that_boot_would_activate_gives_warning(settings, tags, by_itself):
    group = lvm.parse_group({"vg_name": GROUP, "vg_tags": tags, "vg_autoactivation": "enabled"}, ())
    assert bool(lvm.boot_warning(group, settings, "n1", has_generator=False)) is by_itself
    own = lvm.parse_group({"vg_name": GROUP, "vg_tags": tags, "vg_autoactivation": ""}, ())
    assert lvm.boot_warning(own, settings, "n1", has_generator=True) == ""


def test_activation_by_lvm_systemd_generator_at_boot_is_reported():
    group = lvm.parse_group({"vg_name": GROUP}, ())
    settings = {"event_activation": "0"}
    assert lvm.boot_warning(group, settings, "n1", has_generator=False) == ""
    assert lvm.boot_warning(group, settings, "n1", has_generator=True) == (
        "the system would activate vg-data by itself: leave it out of auto_activation_volume_list in lvm.conf"
    )


@pytest.mark.parametrize(
    ("listed", "is_refused"),
    [
        (None, False),
        ('["rootvg"]', True),
        ('["rootvg","vg-data"]', False),
        ('["@*"]', False),
        ('["@n1"]', False),
    ],
)
def test_lvm_volume_list_setting_that_forbids_activation_is_reported(listed, is_refused):
    """A takeover would replace the tag, and then find no volume active."""
    group = lvm.parse_group({"vg_name": GROUP}, ())
    settings = {} if listed is None else {"volume_list": listed}
    assert bool(lvm.volume_list_warning(group, settings, "n1")) is is_refused


LOCAL_SETTINGS = {
    "binary_values_as_numeric=0": lambda text: text.replace('"vg_exported":""', '"vg_exported":"0"'),
    "compact_output=0": lambda text: re.sub(r', "vg_autoactivation":""', "", text),
    'list_item_separator=","': lambda text: text.replace('"vg_tags":"a,b"', '"vg_tags":"a;b"'),
    "prefixes=0": lambda text: text.replace('", "', ',", "'),
    "command_names=0": lambda text: re.sub("(?m)^", "vgs", text),
}
"""What LVM 2.03.16 makes of a report when lvm.conf has another value than these, which a command may give."""


@pytest.mark.parametrize("name", ["inactive", "active", "not_by_itself"])
def test_local_lvm_conf_settings_do_not_affect_status(tmp_path, name):
    answer = answering(name)

    def run(argv, timeout_s):
        result = answer(argv, timeout_s)
        given = argv[argv.index("--config") + 1]
        text = result.stdout
        for setting, change in LOCAL_SETTINGS.items():
            text = text if setting in given.split() else change(text)
        return result._replace(stdout=text)

    usual, changed = vg(tmp_path, answer), vg(tmp_path, run)
    assert (changed.status(), changed.messages) == (usual.status(), usual.messages)


def test_disks_excluded_by_lvm_devices_file_are_reported(tmp_path):
    absent, there = answering("absent"), answering("inactive")

    def run(argv, timeout_s):
        sees_all = "use_devicesfile=0" in argv[argv.index("--config") + 1]
        return (there if sees_all else absent)(argv, timeout_s)

    made = vg(tmp_path, run)
    text = (
        "volume group vg-data not found: its disks are not in LVM's devices file: "
        "run lvmdevices --adddev /dev/loop0; lvmdevices --adddev /dev/vmlab-shared0"
    )
    assert (made.status(), made.messages) == (Status.DOWN, [text])
    assert checked(made) == (text,)
    with pytest.raises(ActionError, match="lvmdevices --adddev"):
        made.start()


def test_group_on_a_replicated_disk_is_not_missed_on_the_spare(tmp_path):
    replica = driver("disk.drbd")
    assert checked(vg(tmp_path, answering("absent"), service_resources=lambda: [replica])) == ()


def test_other_lvm_errors_are_not_mistaken_for_absent_group(tmp_path):
    """With `verbose` in lvm.conf every setting that is "not found" is a line, whatever the error is."""

    def run(argv, _timeout_s):
        text = "global/umask not found in config: defaulting to 63\nCannot access VG vg-data.\n"
        return CommandResult(tuple(argv), 5, '{"report": [{"vg": []}]}', text)

    assert vg(tmp_path, run).status() is Status.WARN


DEB1 = ["deb1.opensvc.com"]


@pytest.mark.parametrize(
    ("name", "nodes", "concerns"),
    [
        ("inactive", DEB1, []),
        ("exported", [*DEB1, "deb2.opensvc.com", "x"], ["vg-data is exported: run vgimport vg-data"]),
        ("disk_missing", [*DEB1, "x"], ["1 physical volume of vg-data missing"]),
        (
            "active",
            ["deb2.opensvc.com"],
            [
                "active here, though it has the tag of deb1.opensvc.com: vgchange -a n vg-data",
                "vg-data has the tag deb1.opensvc.com, which is no node of the service, and hinders a start "
                "by hand: run vgchange --deltag @deb1.opensvc.com vg-data",
            ],
        ),
    ],
)
def test_check_reports_volume_group_problems_that_would_fail_takeover(tmp_path, name, nodes, concerns):
    made = vg(tmp_path, answering(name), node=nodes[0], nodes=tuple(nodes))
    assert list(checked(made)) == concerns


def test_recorded_lvmconfig_output_is_parsed():
    settings = lvm.parse_settings(recording("settings")["lvmconfig --type full activation global"][1])
    assert settings["event_activation"] == "0"
    assert settings["udev_sync"] == "1"
    assert "volume_list" not in settings


@pytest.mark.slow
@given(st.text() | st.recursive(st.none() | st.text(), st.lists, max_leaves=5).map(str))
def test_any_text_is_parsed_as_lvm_report_or_refused(text):
    with contextlib.suppress(ValueError):
        assert isinstance(lvm.parse_report(text, "vg"), tuple)


@pytest.mark.parametrize("text", ["", "-vg", "a/b", "a b", "..", "v" * 128, "vg\n"])
def test_names_that_lvm_forbids_are_refused(text):
    with pytest.raises(ValueError, match="is not the name of a volume group"):
        converted(driver("disk.vg"), vgname=text)


@pytest.fixture
def disk(tmp_path):
    return SharedDisk(tmp_path)


@pytest.fixture
def node(disk):
    return Node(disk, "deb1", reserve=False)


def changes_of(node):
    return [line for line in node.ran if line.startswith("vgchange")]


def test_volume_group_start_and_stop_log_same_lines_as_opensvc(disk, node):
    start(node)
    assert (disk.tags, node.active) == (["deb1"], True)
    start(node)
    stop(node)
    assert (disk.tags, node.active) == ([], False)
    stop(node)
    assert node.texts("INFO") == [
        "vgchange --addtag @deb1 vg1",
        'output:\n  Volume group "vg1" successfully changed\n',
        "vgchange -a y vg1",
        'output:\n  1 logical volume(s) in volume group "vg1" now active\n',
        "vg1 is already up",
        "vgchange -a n vg1",
        'output:\n  0 logical volume(s) in volume group "vg1" now active\n',
        "vgchange --deltag @deb1 vg1",
        'output:\n  Volume group "vg1" successfully changed\n',
        "vg1 is already down",
    ]


def test_lvm_tag_of_other_node_blocks_manual_start_and_is_replaced_in_takeover(disk, node):
    disk.tags = ["deb2"]
    with pytest.raises(ActionError, match=r"vg1 has the tag of deb2: it may be active there\. use --force"):
        start(node)
    assert changes_of(node) == []
    start(node, cluster=True)
    assert node.texts("WARNING") == ["vg1 had the tag of deb2: replaced"]
    assert "vgchange --deltag @deb2 --addtag @deb1 vg1" in node.ran
    assert (disk.tags, node.active) == (["deb1"], True)


def test_returning_node_cannot_activate_volume_group_after_takeover(disk):
    one, two = Node(disk, "deb1", reserve=False), Node(disk, "deb2", reserve=False)
    start(one)
    one.power_cut()
    with pytest.raises(ActionError, match="has the tag of deb1"):
        start(two)
    start(two, force=True)
    with pytest.raises(ActionError, match="has the tag of deb2"):
        start(one)
    assert (one.active, two.active) == (False, True)


@pytest.mark.parametrize("before", ["vgchange --addtag", "vgchange -a y"])
def test_lvm_tag_that_the_other_node_writes_during_the_start_aborts_it(disk, node, before):
    def other_node_writes(argv):
        if " ".join(argv).startswith(before):
            disk.tags[:] = ["deb2"]

    node.gate = other_node_writes
    with pytest.raises(ActionError, match="vg1 now has the tag of deb2: another node is taking it"):
        start(node)
    assert (disk.tags, node.active) == (["deb2"], False)


@pytest.mark.parametrize(
    ("tags", "in_use", "first", "second"),
    [
        (["deb2"], False, "-a n", "--deltag @deb2 --addtag @deb1"),
        ([], False, "-a n", "--addtag @deb1"),
        ([], True, "--refresh", "--addtag @deb1"),
    ],
)
def test_start_reads_the_layout_of_an_active_group_again(node, tags, in_use, first, second):
    """The other node may have changed the volumes since the boot activated them here."""
    node.disk.tags, node.active, node.in_use = tags, True, in_use
    start(node, cluster=True)
    assert changes_of(node) == [f"vgchange {words} vg1" for words in (first, second, "-a y")]


@pytest.mark.parametrize(("tags", "changes"), [([], ["vgchange -a n vg1"]), (["deb1"], [])])
def test_active_group_is_deactivated_for_an_installed_agent_unless_it_is_this_nodes(
    disk, node, tags, changes
):
    disk.tags = tags
    node.active = True
    node.resources()[0].forget_layout()
    assert changes_of(node) == changes


def test_stop_of_volume_group_in_use_fails_after_three_tries(disk, node):
    start(node)
    node.in_use = True
    with pytest.raises(ActionError, match=r"vg1 cannot be deactivated: .*contains a filesystem in use"):
        stop(node)
    assert node.ran.count("vgchange -a n vg1") == 3
    assert disk.tags == ["deb1"]


def kernel_with_volumes(tmp_path, in_use=()):
    """Return a `run` that finds no group, and removes volumes of the kernel's, the upper one first."""
    names = ["vg--data-lv--one-real", "vg--data-lv--one"]
    places = {name: tmp_path / f"sys/block/dm-{number}/dm" for number, name in enumerate(names)}
    for name, place in places.items():
        place.mkdir(parents=True)
        (place / "name").write_text(f"{name}\n")
        (place / "uuid").write_text("LVM-wJ3DiENoBbGQXq0uMcaekK6mU71WqtXYf4Cz47rjW2lJwbwlqrVytVyZg4hv6cEV\n")
    (tmp_path / "sys/block/dm-1/slaves").mkdir()
    (tmp_path / "sys/block/dm-1/slaves/dm-0").symlink_to(tmp_path / "sys/block/dm-0")
    report = answering("absent")

    def run(argv, timeout_s):
        if argv[0] != "dmsetup":
            return report(argv, timeout_s)
        assert argv[1:3] == ["remove", "--retry"]
        name = argv[3]
        if name in in_use or (name == names[0] and (places[names[1]] / "uuid").exists()):
            return CommandResult(tuple(argv), 1, "", f"{name}: Device or resource busy\n")
        (places[name] / "uuid").unlink()
        return CommandResult(tuple(argv), 0, "", "")

    return run


def test_stop_succeeds_when_volume_group_vanished_with_its_disks(tmp_path):
    made = vg(tmp_path, answering("absent"))
    made.stop()
    made = vg(tmp_path, kernel_with_volumes(tmp_path))
    assert made.held() == ("logical volume vg-data/lv-one",)
    made.stop()
    assert made.held() == ()


def test_stop_fails_when_vanished_volume_group_has_open_volume(tmp_path):
    made = vg(tmp_path, kernel_with_volumes(tmp_path, in_use=["vg--data-lv--one"]))
    reason = "vg-data cannot be found on any disk, and is active: vg--data-lv--one.*: Device or resource busy"
    with pytest.raises(ActionError, match=reason):
        made.stop()


def test_stop_removes_volumes_that_another_node_has_deleted(tmp_path, node):
    kernel = kernel_with_volumes(tmp_path)
    made = vg(tmp_path, lambda argv, limit_s: (kernel if argv[0] == "dmsetup" else node.run)(argv, limit_s))
    assert made.held()
    made.stop()
    assert made.held() == ()


def test_failed_stop_names_the_mount_that_keeps_the_group_busy(tmp_path):
    made = vg(tmp_path, kernel_with_volumes(tmp_path, in_use=["vg--data-lv--one"]))
    made.proc_path = tmp_path / "proc"
    (made.proc_path / "self").mkdir(parents=True)
    mount = "40 22 253:1 / /mnt rw - ext4 /dev/mapper/vg--data-lv--one rw\n"
    (made.proc_path / "self/mountinfo").write_text(mount)
    with pytest.raises(ActionError, match=r"is mounted outside the service: umount /mnt$"):
        made.stop()


def test_active_logical_volumes_count_as_still_in_use(tmp_path):
    made = vg(tmp_path, answering("absent"))
    assert [(holding.kind, holding.name) for holding in made.holds()] == [(HoldingKind.VOLUME_GROUP, GROUP)]
    assert made.held() == ()
    for number, name in enumerate(["vg--data-lv--one", "vg--data-lv--one-real", "vg-data"]):
        volume = tmp_path / f"sys/block/dm-{number}/dm"
        volume.mkdir(parents=True)
        (volume / "name").write_text(f"{name}\n")
        (volume / "uuid").write_text(f"LVM-{number}\n")
    assert made.held() == ("logical volume vg-data/lv-one",)

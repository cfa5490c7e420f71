"""systemd neither mounts nor checks a service's disk, and the node's own mounts stay as they are."""

import pytest

from opensvc_hb.linux.managers.unit_drop_ins import DiskBlock, DropIns
from opensvc_hb.linux.managers.unit_quoting import path_as_name
from opensvc_hb.linux.storage.system_mounts import system_mounts
from opensvc_hb.linux.tracking.mount_blocks import NEVER, blocking_conditions
from tests.unit.fake_systemd import FakeSystemd

MOUNT_ONLY = {"db.mount": NEVER}
WITH_LINE = {"db.mount": NEVER, "db.automount": NEVER}
CHECK = {"systemd-fsck@dev-data-db.service": NEVER}
ELSEWHERE = dict.fromkeys(("look.mount", "look.automount"), "ConditionPathIsMountPoint=/db")


def conditions(top, name, text, mnt="/db"):
    (top / name).parent.mkdir(parents=True)
    (top / name).write_text(text)
    return blocking_conditions("/dev/data/db", mnt, list(system_mounts(top)), frozenset({"/", "/dev"}))


@pytest.mark.parametrize(
    ("fstab", "expected"),
    [
        ("", MOUNT_ONLY),
        ("/dev/data/backup /backup ext4 noauto", MOUNT_ONLY),
        ("/dev/data/db /db/ ext4 noauto 0 2", WITH_LINE | CHECK),
        ("/dev/data/db /db", WITH_LINE | CHECK),
        ("UUID=a1 /db xfs", WITH_LINE | {r"systemd-fsck@dev-disk-by\x2duuid-a1.service": NEVER}),
        ("/dev/data/db /look ext4 x-systemd.automount", MOUNT_ONLY | ELSEWHERE | CHECK),
        ("nas:/db /db nfs", {}),
        ("/dev/mapper/data-db /var ext4", {}),
    ],
)
def test_units_of_fstab_are_blocked_unless_they_are_the_nodes_own(tmp_path, fstab, expected):
    assert conditions(tmp_path, "etc/fstab", fstab) == expected


def test_mount_unit_is_blocked_even_if_it_is_not_enabled(tmp_path):
    unit = "[Mount]\nWhat=/dev/data/db\nWhere=/look\n"
    assert conditions(tmp_path, "etc/systemd/system/look.mount", unit) == MOUNT_ONLY | ELSEWHERE | CHECK


@pytest.mark.parametrize("mnt", ["/var", "/long" * 60])
def test_folder_of_the_node_and_path_without_a_unit_are_not_blocked(tmp_path, mnt):
    assert conditions(tmp_path, "etc/fstab", "", mnt) == {}


def test_path_is_escaped_as_by_systemd():
    assert path_as_name("/.a-b//c d/é.x/") == r"\x2ea\x2db-c\x20d-\xc3\xa9.x"


def test_block_outlasts_a_broken_file_and_goes_with_its_service(tmp_path):
    drop_ins = DropIns("/run/opensvc", FakeSystemd(tmp_path, {}).run, tmp_path)
    drop_ins.sync({}, bool, blocks=[DiskBlock("db.mount", "pg", NEVER)])
    assert drop_ins.installed() == {}, "it is no unit of the application"
    drop_ins.sync({}, lambda svcname: svcname != "pg")
    assert drop_ins.path_of("db.mount").read_text().endswith(f"[Unit]\n{NEVER}\n")
    drop_ins.sync({}, bool)
    assert not drop_ins.path_of("db.mount").parent.exists()

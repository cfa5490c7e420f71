"""`hbmgr add` on a SAN: a logical volume moves with its group, and a LUN has one name on all nodes."""

import json

import pytest

from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.kinds import disk as disk_kind
from opensvc_hb.admin.kinds import volume_group
from opensvc_hb.admin.kinds.base import DiskFacts, GroupFacts
from opensvc_hb.admin.kinds.disk import common_disks
from opensvc_hb.admin.kinds.table import disk_facts
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.node.paths import Root
from tests.unit.admin.add_cluster import EXT4, NODES
from tests.unit.admin.data_cluster import cluster
from tests.unit.admin.fake_nodes import reply_of
from tests.unit.recorded_sysfs import RecordedSysfs

__all__ = ["cluster"]

GROUP = {"name": "data", "is_active": True, "activates_at_boot": True}
VOLUME = {**EXT4, "lasting_id": "LVM-1/web", "group": GROUP}
INACTIVE = {"lasting_id": "LVM-1/web", "group": {**GROUP, "is_active": False}, "is_inactive": True}


@pytest.fixture
def with_volume(cluster):
    """The cluster, whose nodes only note the commands of LVM."""
    cluster.commands = []
    for name in NODES:

        def note(request, name=name):
            cluster.commands += [f"{name}# {' '.join(argv)}" for argv in request["commands"]]
            return {}

        judged = {**cluster.seen[name].get("judged", {}), "errors": []}
        cluster.seen[name].update(
            {"disk": VOLUME, "service run": note, "service restart": {}, "judged": judged}
        )
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize(("on_n2", "deactivations"), [(VOLUME, ["n2", "n1"]), (INACTIVE, ["n1"])])
def test_add_writes_the_group_and_leaves_its_activation_to_the_service(with_volume, on_n2, deactivations):
    with_volume.seen["n2"]["disk"] = on_n2
    with_volume.add_all()
    assert "[vg#1]\nvgname = data\n" in (with_volume.roots["n2"].etc / "web.env").read_text()
    expected = [f"{node}# vgchange --activate n data" for node in deactivations]
    assert with_volume.commands == ["n1# vgchange --setautoactivation n data", *expected]


def test_volume_without_a_device_on_a_node_is_not_in_use_there(tmp_path):
    request = {"do": "service data", "service": "web", "disk": "/dev/no-such-group/web"}
    assert reply_of(Root(tmp_path), "n2", request)["in_use_by"] == ""


def test_name_of_two_luns_is_refused_with_the_lasting_name_whatever_the_other_lun_holds(with_volume):
    with_volume.seen["n1"]["disk"] = {"is_multipath": True, "lasting_id": "36a", "names": ["/by-id/36a"]}
    with_volume.seen["n2"]["disk"] = {"is_multipath": True, "lasting_id": "36b", "problem": "is in use"}
    with pytest.raises(Refused, match=r"another disk on n2: its ID .*; name it /by-id/36a$"):
        with_volume.add_all()


@pytest.mark.parametrize(
    ("content", "usage", "is_erasable"),
    [("swap", "other", True), ("LVM2_member", "raid", False), ("linux_raid_member", "raid", False)],
)
def test_member_of_an_inactive_group_is_not_erasable(tmp_path, monkeypatch, content, usage, is_erasable):
    disk = tmp_path / "disk"
    disk.touch()
    monkeypatch.setattr(disk_kind, "stdout_of", lambda *_argv: f"TYPE={content}\nUSAGE={usage}\n")
    facts = disk_facts(Root(tmp_path), "n1", str(disk), "web")
    assert (facts.problem, facts.is_erasable) == (f"has no file system, but {content}", is_erasable)


@pytest.mark.parametrize("is_erasable_on_n2", [True, False])
def test_erasure_is_only_suggested_for_a_disk_that_no_node_uses(with_volume, is_erasable_on_n2):
    with_volume.seen["n1"]["disk"] = {"problem": "has swap", "is_erasable": True}
    with_volume.seen["n2"]["disk"] = {"problem": "has swap", "is_erasable": is_erasable_on_n2}
    with pytest.raises(Refused) as refusal:
        with_volume.add_all()
    assert ("to erase" in str(refusal.value)) == is_erasable_on_n2


@pytest.mark.slow
def test_failed_add_gives_the_group_back(with_volume):
    with_volume.seen["n2"]["service write"] = True
    with pytest.raises(StepsFailed, match="all steps were undone"):
        with_volume.add_all()
    assert [command for command in with_volume.commands if " y " in command] == [
        "n1# vgchange --activate y data",
        "n2# vgchange --activate y data",
        "n1# vgchange --setautoactivation y data",
    ]


@pytest.mark.parametrize(
    ("node", "disk", "reason"),
    [
        ("n1", INACTIVE, "n1: /d is not active: first run vgchange -a y data"),
        ("n2", {**VOLUME, "lasting_id": "LVM-2/web"}, "is another disk on n2: its ID there is LVM-2/web"),
        ("n2", EXT4, "only one of them is a volume"),
        ("n2", {**VOLUME, "group": {"obstacle": "needs the RAID array"}}, "n2: /d needs the RAID array"),
    ],
)
def test_volume_that_cannot_move_is_refused_before_any_change(with_volume, node, disk, reason):
    with_volume.seen[node]["disk"] = disk
    with pytest.raises(Refused, match=reason):
        with_volume.add_all()
    assert with_volume.is_as_before()
    assert with_volume.commands == []


@pytest.fixture
def lvm(tmp_path, monkeypatch):
    """The recorded server; the tests change what its LVM reports."""
    sysfs = RecordedSysfs(tmp_path, monkeypatch)
    uuid = "TMp9TC-ml1B-EhyP-9U9N-CpX0-RvOG-1VVTvK"
    sysfs.rows = {
        "vg": [{"vg_name": "data", "vg_uuid": uuid, "vg_autoactivation": "enabled"}],
        "lv": [{"lv_name": "web-root", "lv_path": "/dev/data/web-root", "lv_attr": "-wi-ao----"}],
    }

    def run(argv, _limit_s):
        return CommandResult(tuple(argv), 0, json.dumps({"report": [sysfs.rows]}), "")

    monkeypatch.setattr(volume_group, "run", run)
    return sysfs


def test_volume_has_the_same_id_on_a_node_on_which_it_is_not_active(lvm):
    disk = lvm.disk("/dev/mapper/data-web--root")
    assert volume_group.group_of_disk(disk, "n1", {}) == GroupFacts("data", True, True)
    for name in ("/dev/data/web-root", disk.path):
        assert volume_group.inactive_volume(name, "n2", {}).lasting_id == disk.lasting_id
    assert volume_group.inactive_volume("/dev/data/typo", "n2", {}) is None


def test_group_that_others_use_cannot_move(lvm):
    disk = lvm.disk("/dev/mapper/data-web--root")
    assert "and shop uses it" in volume_group.group_of_disk(disk, "n1", {"data": "shop"}).obstacle
    lvm.rows["lv"].append({"lv_name": "root", "lv_path": "/dev/data/root", "lv_attr": "-wi-ao----"})
    assert "/dev/data/root is in use" in volume_group.group_of_disk(disk, "n1", {}).obstacle


def test_array_and_group_of_an_old_lvm_are_left_to_the_operator(lvm):
    assert (
        "needs the RAID array /dev/md127"
        in volume_group.group_of_disk(lvm.disk("/dev/md127"), "n1", {}).obstacle
    )
    del lvm.rows["vg"][0]["vg_autoactivation"]
    facts = volume_group.group_of_disk(lvm.disk("/dev/mapper/data-web--root"), "n1", {})
    assert "auto_activation_volume_list" in facts.obstacle


def test_luns_of_equal_size_are_offered_by_names_that_mean_the_same_on_all_nodes():
    def lun(wwid, name):
        return {name: DiskFacts(size_bytes=1, lasting_id=wwid, is_multipath=True, names=(f"id-{wwid}", name))}

    on_n1 = {**lun("a", "mpatha"), **lun("b", "mpathb"), **lun("c", "mpathc")}
    on_n2 = {**lun("b", "mpatha"), **lun("a", "mpathb"), **lun("d", "mpathc")}
    assert list(common_disks([on_n1, on_n2])) == ["id-a", "id-b"]

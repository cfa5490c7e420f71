"""`hbmgr add` makes a replicated disk only of blank devices, and copies only from the node with the data."""

import contextlib
import itertools
import os
import subprocess
import sys
import tempfile

import pytest

from opensvc_hb.admin import plan
from opensvc_hb.admin.data.directories import DirStats
from opensvc_hb.admin.errors import Refused, StepFailed
from opensvc_hb.admin.host import blank_devices, replicas
from opensvc_hb.admin.host.blank_devices import MIB
from opensvc_hb.admin.host.replicas import begin_first_copy, discard_replica
from opensvc_hb.admin.host.resource_file import with_device
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.admin.services import add
from opensvc_hb.errors import HbError
from opensvc_hb.linux.storage import lvm
from tests.unit.admin.add_cluster import NODES, Keyboard
from tests.unit.admin.data_cluster import ROWS, Killed, files_in
from tests.unit.admin.fake_drbd import BLANK, GIB, METADATA
from tests.unit.admin.replicated_cluster import (
    NETWORK,
    PRIVATE,
    WITNESS,
    contents,
    made_cluster,
    replicate,
    resource_files,
    write_monitor,
)
from tests.unit.driver_loader import module

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return made_cluster(tmp_path, monkeypatch)


def test_data_move_to_a_replicated_disk_whose_settings_the_driver_accepts(cluster):
    output = replicate(cluster)
    assert (files_in(cluster.disk), files_in(cluster.data), cluster.is_started) == (ROWS, {}, True)
    text = (cluster.roots["n1"].etc / "web.env").read_text()
    assert "[disk#1]\ntype = drbd\nres = web\n\n[fs#1]\ntype = ext4\ndev = /dev/drbd0\n" in text
    assert [line for line in cluster.drbd.ran if "--force" in line] == []
    assert cluster.drbd.machines["n1"].role == "Secondary"
    text, other = resource_files(cluster)
    assert text == other
    assert 'on "n2" { disk "/dev/sdb"; address 10.0.0.2:7789; }' in text
    as_dumped = text.replace("; ", ";\n").replace("{ ", "{\n")
    assert list(module("disk.drbd").config_problems("web", as_dumped, tuple(NODES))) == []
    assert text.split('shared-secret "')[1][:32] not in output
    assert "nothing to do" in replicate(cluster)


def test_blank_room_of_a_new_disk_is_not_copied(cluster):
    output = replicate(cluster)
    assert output.endswith("Both nodes have all data")
    assert "are copied" not in output


def test_add_goes_on_if_the_kernel_clears_a_large_bitmap_after_drbdadm_has_given_up(cluster, monkeypatch):
    run_ok = replicas.run_ok
    late_calls = []

    def give_up_early(*argv):
        run_ok(*argv)
        if "--clear-bitmap" in argv:
            late_calls.append(argv)
            raise StepFailed("did not terminate within 5 seconds")

    monkeypatch.setattr(replicas, "run_ok", give_up_early)
    replicate(cluster)
    assert len(late_calls) == 1
    assert ["resource-and-stonith" in text for text in resource_files(cluster)] == [True, True]


def test_enter_takes_the_blank_disk_of_one_node_and_the_volume_group_of_the_other(cluster, monkeypatch):
    n2 = cluster.drbd.machines["n2"]
    n2.devices = {"/dev/sdb": "ext4"}
    n2.groups = {"vg0": 50 * GIB}
    cluster.seen["n1"]["service places"] = {"places": [], "homes": [str(cluster.data)]}
    monkeypatch.setattr(sys, "stdin", Keyboard("\n" * 9))
    monkeypatch.setattr("opensvc_hb.admin.sync.first.FirstSync.steps", lambda *_: [])
    cluster.add("--script", cluster.script, form="text")
    assert contents(cluster) == [{"/dev/sdb": METADATA}, {"/dev/sdb": "ext4", "/dev/vg0/web": METADATA}]
    assert any(line.startswith("n2: lvcreate --yes --size 1024m") for line in cluster.drbd.ran)
    assert files_in(cluster.disk) == ROWS


def test_dry_run_changes_no_device(cluster):
    replicate(cluster, "--replicate", "/dev/sdb", "--dry-run")
    assert (contents(cluster), resource_files(cluster)) == ([{"/dev/sdb": BLANK}] * 2, [])


@pytest.mark.parametrize(
    ("spoil", "reason"),
    [
        (lambda it: it.drbd.machines["n2"].devices.update({"/dev/sdb": "xfs"}), "n2: /dev/sdb holds xfs"),
        (lambda it: it.drbd.machines["n2"].devices.clear(), "n2: /dev/sdb does not exist"),
        (lambda it: it.drbd.machines["n2"].sizes.update({"/dev/sdb": MIB}), "n2: /dev/sdb is smaller"),
        (lambda it: setattr(it.drbd.machines["n2"], "obstacle", "no module"), "n2: no module"),
        (lambda it: setattr(it.drbd.machines["n2"], "disk", "UpToDate"), "may hold data"),
        (lambda it: write_monitor(it, PRIVATE), "--witness"),
    ],
)
def test_what_is_missing_or_not_blank_is_refused_first(cluster, spoil, reason):
    spoil(cluster)
    with pytest.raises(Refused, match=reason):
        replicate(cluster)
    assert cluster.is_as_before()
    assert contents(cluster)[0] == {"/dev/sdb": BLANK}


def test_public_network_needs_consent_which_yes_does_not_give(cluster, monkeypatch):
    public = ("37.59.71.1", "37.59.71.2")
    for node, address in zip(list(NODES), public):
        monkeypatch.setitem(NODES, node, [*NODES[node], ("eth9", address, 32, False)])
    write_monitor(cluster, NETWORK.format(*public) + WITNESS)
    with pytest.raises(Refused, match="--unencrypted"):
        replicate(cluster, "--replicate", "/dev/sdb", "--yes")
    assert public[1] in replicate(cluster, "--replicate", "/dev/sdb", "--unencrypted", "--dry-run")
    write_monitor(cluster, NETWORK.format(*public) + PRIVATE + WITNESS)
    assert "10.0.0.2, TCP port 7789" in replicate(cluster, "--replicate", "/dev/sdb", "--dry-run")


@pytest.mark.parametrize("failing", ["firewall", "service write", "service set aside"])
def test_failure_leaves_both_devices_blank_and_the_application_running(cluster, failing):
    cluster.drbd.is_blocked = failing == "firewall"
    cluster.seen["n2"][failing] = True
    cluster.on_n2 = DirStats(1, 5, 4096, 0.0, "other")
    with pytest.raises(StepsFailed, match="all steps were undone"):
        replicate(cluster, "--replicate", "/dev/sdb", "--data-from", "n1")
    assert cluster.is_as_before()
    assert (contents(cluster), resource_files(cluster)) == ([{"/dev/sdb": BLANK}] * 2, [])


def test_device_that_gets_data_after_the_plan_is_neither_used_nor_erased(cluster, monkeypatch):
    def approve(*_arguments):
        cluster.drbd.machines["n2"].devices["/dev/sdb"] = "xfs"
        return True

    monkeypatch.setattr(add, "approve", approve)
    with pytest.raises(StepsFailed, match="holds xfs"):
        replicate(cluster)
    assert contents(cluster) == [{"/dev/sdb": BLANK}, {"/dev/sdb": "xfs"}]


def test_no_request_erases_or_forces_the_replica_of_a_service_that_was_written(cluster):
    replicate(cluster)
    root = cluster.roots["n1"]
    (root.etc / "web.env").unlink()
    cluster.drbd.node = "n1"
    discard_replica("web").answer(root, "n1")
    with pytest.raises(HbError, match="has made no replica"):
        begin_first_copy("web", 7789).answer(root, "n1")
    assert contents(cluster) == [{"/dev/sdb": METADATA}] * 2


def test_command_that_is_killed_after_any_step_is_finished_by_the_next_one(tmp_path, monkeypatch):
    run_steps = plan.run_steps
    for count in itertools.count(1):

        def run_some(session, steps, count=count):
            run_steps(session, steps[:count])
            raise Killed(count == len(steps))

        with monkeypatch.context() as patch:
            (tmp_path / str(count)).mkdir()
            cluster = made_cluster(tmp_path / str(count), patch)
            patch.setattr(plan, "run_steps", run_some)
            with pytest.raises(Killed) as killed:
                replicate(cluster)
            patch.setattr(plan, "run_steps", run_steps)
            cluster.add("--start")
            assert (files_in(cluster.disk), files_in(cluster.data), cluster.is_started) == (ROWS, {}, True)
        if killed.value.args[0]:
            return


@pytest.mark.parametrize("state", [None, "Diskless"])
def test_replaced_node_gets_its_copy_without_any_force(cluster, state):
    replicate(cluster)
    n2 = cluster.drbd.machines["n2"]
    n2.devices = {"/dev/sdb": "ext4", "/dev/sdc": BLANK}
    n2.disk = state
    cluster.drbd.ran.clear()
    with pytest.raises(Refused, match=r"--replicate n2=/dev/sdc$"):
        cluster.add()
    with pytest.raises(Refused, match="holds ext4"):
        cluster.add("--replicate", "/dev/sdb")
    output = cluster.add("--replicate", "n2=/dev/sdc")[1]
    assert output.endswith("  50 % are copied\nBoth nodes have all data")
    assert n2.devices == {"/dev/sdb": "ext4", "/dev/sdc": METADATA}
    assert not [line for line in cluster.drbd.ran if "primary" in line or "mkfs" in line]
    text, other = resource_files(cluster)
    assert text == other


def test_no_replica_is_made_from_one_that_may_be_old(cluster):
    replicate(cluster)
    cluster.drbd.machines["n1"].disk = "Consistent"
    cluster.drbd.machines["n2"].disk = None
    with pytest.raises(Refused, match="known to be up to date"):
        cluster.add("--replicate", "n2=/dev/sdb")


def test_device_of_one_node_is_set_in_a_file_that_was_written_by_hand():
    text = "resource web { disk /dev/sdb; on n1 { address 1; } on n2 { meta-disk internal; address 2; } }"
    assert with_device(text, "n2", "/dev/sdc") == text.replace("n2 {", 'n2 { disk "/dev/sdc";')
    assert with_device(text, "n3", "/dev/sdc") is None


@contextlib.contextmanager
def loop_device(size_bytes):
    with tempfile.NamedTemporaryFile(dir="/var/tmp") as image:
        image.truncate(size_bytes)
        device = subprocess.check_output(["losetup", "--find", "--show", image.name], text=True).strip()
        try:
            yield device
        finally:
            subprocess.run(["losetup", "--detach", device], check=True)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a loop device")
def test_real_device_is_blank_only_without_a_signature_a_user_or_a_byte_at_its_ends():
    size_bytes = 80 * MIB + 512
    with loop_device(size_bytes) as device:
        assert blank_devices.why_not_blank(device, ()) is None
        assert "named by" in blank_devices.why_not_blank(device, [device])
        holder = os.open(device, os.O_RDONLY | os.O_EXCL)
        assert blank_devices.why_not_blank(device, ()) == "is in use"
        os.close(holder)
        for offset in (0, MIB + 1080, size_bytes - 1):
            with open(device, "r+b") as file:
                file.seek(offset)
                file.write(b"x")
            assert blank_devices.why_not_blank(device, ()) == "holds data of an unknown kind"
            blank_devices.erase_ends(device)
        assert blank_devices.why_not_blank(device, ()) is None
        subprocess.run(["mkfs.ext4", "-q", device], check=True)
        assert blank_devices.why_not_blank(device, ()) == "holds ext4"


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a loop device")
def test_loop_device_is_refused_as_a_replica(cluster):
    with loop_device(80 * MIB) as device:
        for machine in cluster.drbd.machines.values():
            machine.devices = {device: BLANK}
        with pytest.raises(Refused, match=f"{device} is gone after a boot"):
            replicate(cluster, "--replicate", device)
    assert contents(cluster) == [{device: BLANK}] * 2


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can make a loop device")
def test_volume_group_on_a_loop_device_is_not_offered(monkeypatch):
    groups = [lvm.FreeSpace(name, name, GIB) for name in ("in-file", "vg0")]
    monkeypatch.setattr(blank_devices.shutil, "which", lambda name, **_: name)
    monkeypatch.setattr(lvm, "free_space", lambda _run: groups)
    with loop_device(80 * MIB) as device:
        disks = {"in-file": ("/dev/sdy", device), "vg0": ("/dev/sdz",)}
        monkeypatch.setattr(lvm, "disks_of_group", lambda _run, name: disks[name])
        assert [room.group for room in blank_devices.free_groups("web", ())] == ["vg0"]

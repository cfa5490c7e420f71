"""The name, the times and the network of a replicated disk, and its life after `hbmgr add`."""

from types import SimpleNamespace

import pytest

from opensvc_hb.admin.cluster.timeout import NETWORK_TIMEOUT_S
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host import blank_devices, replicas
from opensvc_hb.admin.host.resource_file import resource_name, times_text, with_times
from opensvc_hb.admin.kinds.replica_settings import retiming_steps
from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.admin.services import remove, replica_choice
from opensvc_hb.node.stored_plans import plans_folder
from tests.documented import excerpt
from tests.unit.admin.add_cluster import NODES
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

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return made_cluster(tmp_path, monkeypatch)


@pytest.mark.parametrize("service", ["proxy", "all", "net", "common", "2048", "5G", "snapshots"])
def test_resource_gets_no_name_that_has_a_meaning_for_drbd_or_lvm(service):
    assert resource_name(service) == f"hb_{service}"
    assert resource_name(f"my-{service}") == f"my_{service}"


@pytest.mark.parametrize(("timeout_s", "tenths", "count"), [(1, 5, 7), (15, 45, 17), (3600, 300, 200)])
def test_times_follow_the_timeout_within_the_limits_of_drbd(timeout_s, tenths, count):
    assert f"ping-timeout {tenths}; ko-count {count};" in times_text(timeout_s)


def test_recipe_by_hand_has_the_times_of_add_for_the_timeout_of_its_setup():
    assert times_text(NETWORK_TIMEOUT_S) in excerpt("3-run/drbd.md#set-it-up-by-hand")


def test_only_times_in_the_layout_of_add_are_replaced():
    released = "protocol C; ping-int 1; timeout 9; verify-alg crc32c;"
    assert times_text(15) in with_times(released, 15)
    for text in (f"{released} ping-timeout 20;", "ping-int 5; timeout 40;"):
        assert with_times(text, 15) == text


def test_times_are_those_of_the_cluster_and_follow_its_change(cluster):
    write_monitor(cluster, (PRIVATE + WITNESS).replace(" 5\n", " 15\n"))
    replicate(cluster)
    nodes = Nodes({name: cluster.ask(name) for name in NODES}, cluster.ask)
    session = SimpleNamespace(root=cluster.roots["n1"], nodes=nodes)
    assert retiming_steps(session, 15) == []
    for step in retiming_steps(session, 60):
        step.do(session)
    assert [times_text(60) in text for text in resource_files(cluster)] == [True, True]
    assert cluster.drbd.ran[-2:] == ["n2: drbdadm adjust web", "n1: drbdadm adjust web"]


@pytest.mark.parametrize(
    ("address", "chosen"), [("10.0.0.9", "10.1.0.2"), ("10.1.0.9", "10.0.0.2"), (None, "10.1.0.2")]
)
def test_replication_avoids_the_network_of_the_clients(cluster, monkeypatch, address, chosen):
    direct = ("10.1.0.1", "10.1.0.2")
    for node, own in zip(list(NODES), direct):
        monkeypatch.setitem(NODES, node, [*NODES[node], ("eth9", own, 24, False)])
    monkeypatch.setattr(replica_choice, "gateways_on", lambda name: ["10.0.0.254"] * (name == "eth0"))
    write_monitor(cluster, PRIVATE + NETWORK.format(*direct) + WITNESS)
    options = ("--ip", address) if address else ()
    assert f"({chosen}, TCP" in replicate(cluster, "--replicate", "/dev/sdb", "--dry-run", *options)


def test_groups_of_cloned_machines_are_used_and_a_shared_group_is_left_as_it_was(cluster):
    n1, n2 = cluster.drbd.machines.values()
    n1.groups = n2.groups = {"vg0": 50 * GIB}
    n2.devices = n1.devices
    with pytest.raises(StepsFailed, match="share its group"):
        replicate(cluster, "--replicate", "vg0:1G")
    assert n1.devices == {"/dev/sdb": BLANK}
    n2.devices = dict(n1.devices)
    replicate(cluster, "--replicate", "vg0:1G")
    assert [devices["/dev/vg0/web"] for devices in contents(cluster)] == [METADATA] * 2


def test_disk_with_one_hardware_id_on_both_nodes_is_refused(cluster, monkeypatch):
    monkeypatch.setattr(
        blank_devices, "backing_of", lambda path: blank_devices.Backing(path, GIB, None, "36")
    )
    with pytest.raises(Refused, match="may be shared"):
        replicate(cluster)


def test_drbd_9_gets_its_own_syntax_and_a_note(cluster):
    (replicas._MODULE / "version").write_text("9.2.12\n")
    assert "fewer failures were tested with DRBD 9" in replicate(cluster)
    text = resource_files(cluster)[0]
    assert text.index("net {") < text.rindex("fencing") < text.index("disk {")


def test_resource_counts_as_being_made_only_until_its_service_exists(cluster):
    root = cluster.roots["n1"]
    seen = []
    cluster.drbd.on_mkfs = lambda: seen.extend(replicas.is_being_made(root, name) for name in ("web", "db"))
    replicate(cluster)
    assert seen == [True, False]
    assert not replicas.is_being_made(root, "web")


def remove_service(cluster, monkeypatch):
    """Return the warnings."""
    status = {"services": {"web": {"service": "web"}}}
    monkeypatch.setattr("opensvc_hb.admin.data.parts.query_status", lambda _root: status)
    monkeypatch.setattr(remove, "give_order", lambda *_: "")
    cluster.drbd.ran.clear()
    return [line for line in cluster.type("remove").output if line.startswith("warning")]


@pytest.mark.parametrize(
    ("disks", "is_blocked", "warnings"),
    [
        (("UpToDate", "Inconsistent"), False, ["on n2 is Inconsistent: only n1 has a good replica"]),
        (("Diskless", "UpToDate"), False, ["on n1 is Diskless: only n2 has a good replica"]),
        (("UpToDate", "Outdated"), True, ["on n2 is Outdated: only n1 has a good replica"]),
        (("Consistent", None), False, ["on n1 is Consistent, and no node", "on n2 is down, and no node"]),
        (("UpToDate", "UpToDate"), True, ["on n1 is not connected", "on n2 is not connected"]),
    ],
)
def test_remove_says_which_node_has_the_good_copy(cluster, monkeypatch, disks, is_blocked, warnings):
    replicate(cluster)
    cluster.drbd.is_blocked = is_blocked
    for machine, disk in zip(cluster.drbd.machines.values(), disks):
        machine.disk = disk
    lines = remove_service(cluster, monkeypatch)
    assert len(lines) == len(warnings)
    assert all(warning in line for warning, line in zip(warnings, lines))


def test_removed_service_leaves_a_disk_that_asks_no_handler(cluster, monkeypatch):
    replicate(cluster)
    assert remove_service(cluster, monkeypatch) == []
    text, other = resource_files(cluster)
    assert text == other
    assert "fencing dont-care;" in text
    assert "hbmgr replica" not in text
    assert {"n1: drbdadm adjust web", "n2: drbdadm adjust web"} <= set(cluster.drbd.ran)
    assert contents(cluster) == [{"/dev/sdb": METADATA}] * 2


def with_detached_volume(cluster, state="Diskless"):
    n1, n2 = cluster.drbd.machines.values()
    n1.groups = n2.groups = {"vg0": 50 * GIB}
    replicate(cluster, "--replicate", "vg0:1G")
    n2.disk = state
    return n2


@pytest.mark.parametrize("state", ["Diskless", None])
def test_add_names_the_command_for_a_replica_that_is_only_detached(cluster, state):
    n2 = with_detached_volume(cluster, state)
    with pytest.raises(Refused, match=r"^n2 still has its replica on /dev/vg0/web.* drbdadm adjust web;"):
        cluster.add()
    assert list(plans_folder(cluster.roots["n1"]).glob("*")) == []
    cluster.add("--replicate", "n2=/dev/sdb")
    assert n2.devices == {"/dev/sdb": METADATA, "/dev/vg0/web": METADATA}


def test_add_plans_no_volume_that_exists(cluster):
    n2 = with_detached_volume(cluster)
    n2.devices["/dev/vg0/web"] = "unreadable"
    with pytest.raises(Refused, match=r"replica of n2: --replicate n2=/dev/sdb$"):
        cluster.add()
    with pytest.raises(Refused, match=r"^n2 has /dev/vg0/web already"):
        cluster.add("--replicate", "vg0")
    assert list(plans_folder(cluster.roots["n1"]).glob("*")) == []
    del n2.devices["/dev/vg0/web"]
    cluster.add("--replicate", "vg0")
    assert n2.devices["/dev/vg0/web"] == METADATA

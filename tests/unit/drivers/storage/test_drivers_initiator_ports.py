"""SCSI reservations belong to initiator ports: other logins, several paths, and what former ports left."""

import contextlib
import errno

import pytest

from opensvc_hb.agent.resource import ActionError, Status
from tests.unit.disk_of_two_nodes import Node, SharedDisk, start, stop
from tests.unit.driver_loader import checked


@pytest.fixture
def disk(tmp_path):
    return SharedDisk(tmp_path)


@pytest.fixture
def multipath(tmp_path):
    return SharedDisk(tmp_path, paths=("sda", "sdb"))


def test_multipath_reservation_is_changed_on_all_paths_and_queried_on_each(multipath):
    node = Node(multipath, "deb1")
    start(node)
    key = f"0x{node.key:x}"
    assert [line for line in node.ran if line.startswith("mpathpersist")] == [
        f"mpathpersist --out --register-ignore --param-sark={key} --param-aptpl /dev/mapper/mpatha",
        f"mpathpersist --out --reserve --param-rk={key} --prout-type=5 /dev/mapper/mpatha",
    ]
    assert node.writes_on_all_paths
    reservation = node.resources()[0]
    assert reservation.status() is Status.UP
    assert reservation.messages == [
        f"/dev/mapper/mpatha is reserved by deb1 (key {key}) on /dev/sda, /dev/sdb"
    ]
    stop(node)
    assert multipath.keys == []


def test_unresponsive_path_is_reported_in_status_message(multipath):
    node = Node(multipath, "deb1")
    start(node)

    def fails(argv):
        if argv[-1] == "/dev/sdb":
            raise ActionError("'sg_persist' did not end within 10 s, killed")

    node.gate = fails
    reservation = node.resources()[0]
    assert reservation.status() is Status.UP
    assert reservation.messages[0] == "'sg_persist' did not end within 10 s, killed"


@pytest.mark.parametrize("paths", [("sda",), ("sda", "sdb")])
def test_start_replaces_and_stop_clears_the_key_of_a_former_initiator_port(tmp_path, paths):
    disk = SharedDisk(tmp_path, paths)
    node = Node(disk, "deb1")
    start(node)
    node.power_cut()
    node.log_in_anew()
    reservation = node.resources()[0]
    assert (reservation.status(), reservation.held()) == (Status.DOWN, ())
    assert reservation.messages[-1].endswith(
        "may refuse this node's writes: it is reserved for a former connection of this node (initiator port)"
    )
    start(node)
    assert node.writes_on_all_paths
    assert set(disk.registrations.by_nexus) == set(node.nexuses)
    assert disk.registrations.owner in node.nexuses
    reservation = node.resources()[0]
    assert reservation.status() is Status.UP
    assert len(reservation.held()) == 1
    stop(node)
    assert (disk.keys, disk.holder, disk.tags) == ([], None, [])
    start(node)
    node.power_cut()
    node.log_in_anew()
    stop(node)
    assert (disk.keys, disk.holder) == ([], None)


def test_key_of_previous_initiator_port_stays_registered_while_disk_is_in_use(disk):
    node = Node(disk, "deb1")
    start(node)
    node.log_in_anew()
    node.in_use = True
    reservation = node.resources()[0]
    reservation.stop()
    assert disk.holder == node.key
    assert not node.may_write
    assert node.texts("WARNING")[-1].endswith("sda is in use on this node")


def test_path_returning_through_new_initiator_port_gives_warning(multipath):
    node = Node(multipath, "deb1")
    start(node)
    node.log_in_anew("sdb")
    reservation = node.resources()[0]
    assert reservation.status() is Status.WARN
    assert reservation.messages[-1] == (
        "/dev/sdb may refuse this node's writes: it is not registered on this path"
    )
    node.in_use = True
    with pytest.raises(ActionError, match="in use on this node"):
        start(node)
    node.in_use = False
    start(node)
    assert node.writes_on_all_paths
    stop(node)
    assert multipath.keys == []


def test_two_iscsi_sessions_that_swapped_initiator_ports_are_detected(multipath):
    node = Node(multipath, "deb1")
    node.ports = {"sda": 1, "sdb": 2}
    start(node)
    node.ports = {"sda": 2, "sdb": 1}
    assert not node.may_write
    start(node)
    assert node.writes_on_all_paths


def test_reservation_resource_is_down_when_disk_has_lost_its_reservation(disk):
    node = Node(disk, "deb1")
    start(node)
    disk.registrations.forget()
    assert node.resources()[0].status() is Status.DOWN
    stop(node)
    start(node)
    assert disk.holder == node.key


def test_reservation_of_another_type_is_replaced_at_start(disk):
    node = Node(disk, "deb1")
    kept = disk.registrations
    kept.register(node.nexuses[0], 0, node.key)
    kept.reserve(node.nexuses[0], node.key, 6)
    reservation = node.resources()[0]
    assert reservation.status() is Status.DOWN
    assert "of another kind than write exclusive, registrants only" in reservation.messages[-1]
    start(node)
    assert (kept.owner, kept.type) == (node.nexuses[0], 5)
    stop(node)
    assert disk.keys == []


def test_extra_registered_key_of_another_node_gives_warning(disk):
    one, two = Node(disk, "deb1"), Node(disk, "deb2")
    start(one)
    disk.registrations.register(two.nexuses[0], 0, two.key)
    reservation = one.resources()[0]
    assert reservation.status() is Status.WARN
    assert reservation.messages[-1] == (
        f"/dev/sda: deb2 (key 0x{two.key:x}) is registered, too, and can write"
    )
    start(one, cluster=True)
    assert disk.keys == [one.key]


def test_manual_start_on_node_with_duplicate_key_does_not_take_reservation_from_live_holder(disk):
    one, two = Node(disk, "deb1"), Node(disk, "deb2")
    one.context_changes = two.context_changes = {"reservation_key": 0x99}
    start(one)
    assert two.resources()[0].status() is Status.DOWN
    with pytest.raises(ActionError, match="already reserved"):
        start(two)
    assert "a node with the prkey of this one (0x99)" in two.texts("ERROR")[0]
    stop(two)
    assert one.may_write
    assert two.texts("WARNING")[-1].endswith("--force removes it anyway")
    start(two, cluster=True)
    assert (one.may_write, two.may_write) == (False, True)
    for resource in reversed(one.resources(force=True)):
        resource.stop()
    assert disk.keys == []


def test_check_predicts_reservation_failures_before_start(tmp_path, multipath):
    node = Node(multipath, "deb1")
    assert checked(node.resources()[0]) == ()
    node.multipath_settings = ""
    multipath.knows_our_type = False
    assert checked(node.resources()[0]) == (
        "mpathpersist needs a key: write reservation_key file into the defaults of multipath.conf, "
        "and run: multipathd reconfigure",
        "/dev/mapper/mpatha does not know reservations of the kind write exclusive, registrants only",
    )


@pytest.mark.parametrize(
    ("loaded_settings", "remedy"), [("", "multipathd reconfigure"), (None, "systemctl restart multipathd")]
)
def test_key_line_counts_only_if_multipathd_has_read_it(multipath, loaded_settings, remedy):
    node = Node(multipath, "deb1")
    node.loaded_settings = loaded_settings
    with pytest.raises(ActionError, match=remedy):
        node.resources()[0].survey([multipath.device])


def test_path_that_fails_during_a_registration_does_not_turn_aptpl_off(multipath):
    node = Node(multipath, "deb1")
    tool = node._mpathpersist
    failures = [(15, "", "PR out: command failed")]
    node._mpathpersist = lambda words: failures.pop() if failures else tool(words)
    start(node)
    registrations = [line for line in node.ran if "--register-ignore" in line]
    assert ["--param-aptpl" in line for line in registrations] == [True, True]


@pytest.mark.parametrize(
    ("answers", "problem"),
    [
        (("standby", True), ""),
        (("standby", "standby"), "cannot be tried"),
        (("standby", False), "accepts a write"),
    ],
)
def test_trial_passes_over_a_standby_path_if_another_path_refuses_the_write(multipath, answers, problem):
    def refuses_write(path):
        answer = answers[multipath.paths.index(path.removeprefix("/dev/"))]
        if answer == "standby":
            raise OSError(errno.EIO, "Input/output error")
        return answer

    reservation = Node(multipath, "deb1").resources()[0]
    reservation.refuses_write = refuses_write
    trial = reservation.trial([multipath.device], [])
    with pytest.raises(ActionError, match=problem) if problem else contextlib.nullcontext():
        trial.require_refused_write()

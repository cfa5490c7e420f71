"""An array reboots, or forgets a login, while a service runs on its disk."""

from types import SimpleNamespace

import pytest

from opensvc_hb.agent.monitoring.lapsed_reservations import restore_reservations
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.linux.storage import device_mapper
from opensvc_hb.linux.storage.lockouts import PersistentlyReservedDisks
from opensvc_hb.node.paths import Root
from tests.unit.disk_of_two_nodes import Node, SharedDisk, start, stop


class Owner(Node):
    """The node that runs the service. It stands in for its loader and its daemon too."""

    def __init__(self, disk):
        super().__init__(disk, "deb1")
        self.root = Root(disk.folder)
        self.may_reserve = True
        self.history = []
        self.started_service = None
        start(self)
        self.in_use = True
        self.context_changes["ask_daemon"] = self.ask_daemon

    def ask_daemon(self, request):
        if request["request"] == "reserved":
            self.history.append(request["reason"])
        return {"ok": True, "runs_here": True, "may_reserve": self.may_reserve}

    def monitor(self):
        """Run a status as the daemon does; return what the resource monitor sees of the reservation."""
        reservation, group = self.resources()
        status = ServiceStatus(
            tuple(ResourceStatus(each.rid, each.status()) for each in (reservation, group))
        )
        member = SimpleNamespace(rid=reservation.rid, resource=reservation)
        loader = SimpleNamespace(
            root=self.root,
            ask_daemon=self.ask_daemon,
            started_version=lambda _name: self.started_service,
            log=lambda _name: reservation.context,
        )
        service = SimpleNamespace(name="web", reservations=[member])
        restore_reservations(loader, service, status)
        return reservation.status()


@pytest.fixture(params=[("sda",), ("sda", "sdb")], ids=["one path", "two paths"])
def disk(request, tmp_path):
    return SharedDisk(tmp_path, request.param)


def test_reservation_outlives_reboot_of_array_also_after_a_status(disk):
    owner = Owner(disk)
    assert owner.monitor() is Status.UP
    disk.registrations.reboot()
    assert disk.holder == owner.key


def test_array_that_refuses_to_keep_reservations_is_reserved_again_after_its_reboot(disk):
    disk.refused_options = {"--param-aptpl"}
    owner = Owner(disk)
    disk.registrations.reboot()
    assert disk.holder is None
    assert [owner.monitor(), owner.monitor()] == [Status.UP, Status.UP]
    assert not Node(disk, "deb2").may_write
    assert len(owner.history) == 1


def test_new_login_is_registered_in_place_and_a_stop_leaves_no_key(disk):
    owner = Owner(disk)
    owner.log_in_anew()
    assert owner.monitor() is Status.UP
    assert owner.writes_on_all_paths
    owner.in_use = False
    stop(owner)
    assert disk.keys == []


def test_healthy_path_accepts_writes_while_another_is_registered_again(tmp_path):
    owner = Owner(SharedDisk(tmp_path, ("sda", "sdb")))
    owner.log_in_anew("sda")
    accepted = set()
    owner.gate = lambda _words: accepted.add(owner.disk.registrations.lets_write(owner.nexuses[1]))
    assert owner.monitor() is Status.UP
    assert accepted == {True}


def test_node_without_valid_lease_does_not_reserve_again(disk):
    owner = Owner(disk)
    disk.registrations.forget()
    owner.may_reserve = False
    assert (owner.monitor(), disk.keys, owner.history) == (Status.WARN, [], [])


def test_node_whose_clock_missed_the_pause_does_not_take_the_disk_back(disk):
    owner = Owner(disk)
    start(Node(disk, "deb2"), cluster=True)
    assert (owner.monitor(), owner.may_write) == (Status.DOWN, False)


def test_takeover_just_before_the_registration_keeps_the_disk(disk):
    owner = Owner(disk)
    spare = Node(disk, "deb2")
    disk.registrations.forget()
    owner.gate = lambda words: "--register-ignore" in words and start(spare, cluster=True)
    assert (owner.monitor(), owner.may_write, disk.holder) == (Status.DOWN, False, spare.key)


def test_disk_that_a_person_has_stopped_is_not_reserved_again(disk):
    owner = Owner(disk)
    owner.in_use = False
    stop(owner)
    owner.monitor()
    assert disk.keys == []


def test_nothing_is_reserved_during_another_action(disk):
    owner = Owner(disk)
    disk.registrations.forget()
    with service_lock(owner.root, "web", 0.0, "stop"):
        assert (owner.monitor(), disk.keys) == (Status.WARN, [])


def test_line_that_was_added_after_the_start_neither_reserves_nor_moves(disk):
    owner = Owner(disk)
    disk.registrations.forget()
    owner.started_service = SimpleNamespace(reservations=[])
    assert (owner.monitor(), disk.keys) == (Status.WARN, [])


def test_status_only_reads_except_once_after_a_new_login(disk):
    owner = Owner(disk)
    for _ in range(2):
        generation = disk.registrations.generation
        assert owner.monitor() is Status.UP
        assert len(owner.resources()[0].held()) == 1
        assert disk.registrations.generation == generation
        owner.log_in_anew()
        assert owner.monitor() is Status.UP
        assert disk.registrations.generation > generation


def lasting_disks(node):
    context = node.resources()[0].context
    return PersistentlyReservedDisks(context.runtime, context.svcname).read()


def test_guardian_learns_of_a_reservation_that_outlasts_a_power_cut_until_the_stop(disk):
    owner = Owner(disk)
    assert lasting_disks(owner) == {disk.device.removeprefix("/dev/")}
    owner.in_use = False
    stop(owner)
    assert lasting_disks(owner) == set()


def test_guardian_learns_nothing_of_an_array_that_refuses_to_keep_reservations(disk):
    disk.refused_options = {"--param-aptpl"}
    assert lasting_disks(Owner(disk)) == set()


def test_guardian_may_not_wait_from_the_moment_at_which_a_disk_is_registered_in_place(disk):
    """That registration could hang, and arrive with the queued writes after a takeover."""
    owner = Owner(disk)
    disk.registrations.forget()
    seen = []
    owner.gate = lambda words: "--register-ignore" in words and seen.append(lasting_disks(owner))
    assert owner.monitor() is Status.UP
    assert (seen, lasting_disks(owner)) == ([set()], set())


def test_registration_in_place_also_ends_the_wait_that_another_reservation_has_recorded(disk):
    """A file system's reservation finds the disks of its volume group, once that is active."""
    owner = Owner(disk)
    disk.registrations.forget()
    reservation, group = owner.resources()
    second = type(reservation)("fs#1pr", {"protects": group, "no_preempt_abort": False}, reservation.context)
    second.sys_path, second.tools_path = disk.sys, disk.tools
    assert second.restore()
    assert lasting_disks(owner) == set()


def test_status_leaves_a_returned_path_to_multipathd_until_the_map_uses_it(tmp_path, monkeypatch):
    disk = SharedDisk(tmp_path, ("sda", "sdb"))
    (disk.sys / "devices/sdb/dev").write_text("8:16\n")
    owner = Owner(disk)
    owner.log_in_anew("sdb")
    monkeypatch.setattr(device_mapper, "target_text", lambda _name, is_table: "8:0 A 0 8:16 F 1 ")
    assert (owner.monitor(), owner.history, lasting_disks(owner)) == (Status.UP, [], {"dm-0"})
    monkeypatch.undo()
    assert (owner.monitor(), len(owner.history), owner.writes_on_all_paths) == (Status.UP, 1, True)

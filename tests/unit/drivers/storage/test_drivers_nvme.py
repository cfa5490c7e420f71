"""An NVMe disk is reserved without a tool. `tests/vm/test_vm_nvme.py` has the real kernels."""

import struct

import pytest

from opensvc_hb.agent.resource import ActionError, Status
from tests.unit.disk_of_two_nodes import Node, SharedDisk, start, stop
from tests.unit.driver_loader import module
from tests.unit.persistent_reservations import Answer

OUR_TYPE = 5  # as `Registrations` numbers it


class NvmeDisk(SharedDisk):
    """It answers the kernel's requests for the node that has last made its resources."""

    def __init__(self, folder, monkeypatch):
        super().__init__(folder, ["sda"])
        (self.sys / "bus/nvme-subsystem").mkdir()
        (self.sys / "devices/sda/device/subsystem").unlink()
        (self.sys / "devices/sda/device/subsystem").symlink_to(self.sys / "bus/nvme-subsystem")
        self.tools = ""
        self.host = None
        self.has_long_ids = True
        self.has_reservations = True
        self._nvme = module("disk._nvme_commands")
        monkeypatch.setattr(self._nvme, "request", self._request)
        monkeypatch.setattr(self._nvme, "_send", self._send)

    def _request(self, _device, number, argument):
        nvme, kept = self._nvme, self.registrations
        key, other = struct.unpack_from("=QQ", argument)
        if number == nvme.IOC_PR_REGISTER:
            answer = kept.register(self.host, key or (other if self.host in kept.by_nexus else 0), other)
        elif number == nvme.IOC_PR_RESERVE:
            answer = kept.reserve(self.host, key, OUR_TYPE)
        elif number == nvme.IOC_PR_RELEASE:
            answer = kept.release(self.host, key, OUR_TYPE)
        else:  # Linux's target removes no key for the holder
            answer = Answer.GOOD if kept.owner == self.host else kept.preempt(self.host, key, other, OUR_TYPE)
        return 0 if answer is Answer.GOOD else 0x83

    def _send(self, _device, opcode, words, data):
        kept = self.registrations
        if not self.has_reservations:
            return 0x01
        if opcode == self._nvme.REGISTER_OPCODE:
            return (
                0 if kept.register(self.host, struct.unpack_from("<Q", data)[0], 0) is Answer.GOOD else 0x83
            )
        if words[1] != self.has_long_ids:
            return 0x18
        size, key_at = (64, 8) if self.has_long_ids else (24, 16)
        struct.pack_into("<IBH", data, 0, kept.generation, 3 if kept.owner else 0, len(kept.keys))
        for number, (host, key) in enumerate(kept.by_nexus.items(), 1):
            struct.pack_into("<B", data, number * size + 2, host == kept.owner)
            struct.pack_into("<Q", data, number * size + key_at, key)
        return 0


class Host(Node):
    """A node whose one nexus is its host ID."""

    def resources(self, cluster=False, force=False):
        [self.disk.host] = self.nexuses
        return super().resources(cluster, force)


@pytest.fixture
def disk(tmp_path, monkeypatch):
    return NvmeDisk(tmp_path, monkeypatch)


@pytest.mark.parametrize("has_long_ids", [True, False])
def test_takeover_locks_the_old_owner_out_and_a_stop_leaves_no_key(disk, has_long_ids):
    disk.has_long_ids = has_long_ids
    old, new = Host(disk, "deb1"), Host(disk, "deb2")
    start(old)
    watch = old.resources()[0].watch(was_reserved=True)
    assert not watch().is_taken
    start(new, cluster=True)
    assert (new.resources()[0].status(), old.resources()[0].status()) == (Status.UP, Status.DOWN)
    assert (old.may_write, watch().is_taken) == (False, True)
    stop(new)
    assert disk.keys == []


@pytest.mark.parametrize("is_held", [True, False])
def test_start_removes_a_key_that_holds_nothing(disk, is_held):
    if is_held:
        start(Host(disk, "deb1"))
    disk.registrations.register("a node that died in its start", 0, 0x99)
    node = Host(disk, "deb2")
    start(node, cluster=True)
    assert (disk.keys, disk.holder) == ([node.key], node.key)


def test_start_after_a_boot_with_another_host_id_takes_the_disk(disk):
    node = Host(disk, "deb1")
    start(node)
    node.power_cut()
    node.log_in_anew()
    start(node)
    assert list(disk.registrations.by_nexus) == node.nexuses


def test_clone_with_the_same_host_id_does_not_start(disk):
    original, clone = Host(disk, "deb1"), Host(disk, "deb2")
    start(original)
    reservation = clone.resources(cluster=True)[0]
    [disk.host] = original.nexuses
    with pytest.raises(ActionError, match="each node needs its own /etc/nvme/hostid"):
        reservation.start()
    assert disk.keys == [original.key]


def test_disk_without_reservations_is_refused_before_the_trial(disk):
    disk.has_reservations = False
    with pytest.raises(ActionError, match="does not report its reservations: it takes none"):
        Host(disk, "deb1").resources()[0].survey([disk.device])


@pytest.mark.parametrize("status", [0x10000, 0xE0000, 0xF0000])  # PR_STS_PATH_FAILED and its like
def test_failed_path_is_no_success(monkeypatch, status):
    nvme = module("disk._nvme_commands")
    monkeypatch.setattr(nvme.fcntl, "ioctl", lambda *_arguments: status)
    with pytest.raises(ActionError, match=f"does not answer: status {status:#x}"):
        nvme.NvmeCommands(None, key=1).is_registered("/dev/null")

"""The events of a week that only the README's clusters play. A sleep here is the duration of a fault."""

import contextlib
import time
from collections.abc import Iterator

from tests.lab.week.machine_events import cut_all_cables
from tests.lab.week.week_base import LIMIT_S, WAKING_LIMIT_S, type_on
from tests.nodes import on_each
from tests.vm.vm import Vm
from tests.vm.week.disk_check import block_sums
from tests.vm.week.kernel_week import KernelWeek, SharedDiskWeek
from tests.waiting import poll

NAS_BOOT_S = 20.0  # ours would be back in a few seconds


def lose_network_briefly(week: KernelWeek) -> None:
    cut_all_cables(week, 4.0)


def lose_network(week: KernelWeek) -> None:
    cut_all_cables(week, 20.0)


def lose_some_packets(week: KernelWeek) -> None:
    """Each node loses 3 % of what it sends, for half a minute. The spare stays fit all the time."""
    type_on(week.pair, "tc qdisc add dev eth0 root netem loss 3%")

    def obstacle() -> str:
        return week.active.daemon_status()["services"][week.bed.service]["cannot_start"][week.spare.name]

    found = poll(obstacle, 30.0, pause_s=1.0)
    type_on(week.pair, "tc qdisc delete dev eth0 root")
    assert not found


def isolate_active_node(week: KernelWeek) -> None:
    """With its only cable the node also loses its data disk, or the disk's other copy."""
    new_owner = week.spare
    with isolated(week):
        week.wait_until_moved()
        week.wait_until_served(3.0)
    status = new_owner.run("hbmgr status --format json").out
    assert week.bed.service in status
    assert "takeover-unnoticed" not in status, "nothing has run on both nodes"


@contextlib.contextmanager
def isolated(week: KernelWeek) -> Iterator[None]:
    """Pull the active node's cable. Its mount may stay until it is back, but no address and no program."""
    node = week.active
    boots = node.boots

    def has_given_up() -> bool:
        state = node.known_states(week.bed.service).get(node.name)
        return node.boots > boots or state in ("STOPPED", "FROZEN_STOP")

    with week.watch.excusing_mounts(node.name):
        week.set_cable(node, is_connected=False)
        yield
        week.set_cable(node, is_connected=True)
        node.wait_for(has_given_up, "it is reset, or has stopped the service", WAKING_LIMIT_S)


def isolate_beyond_takeover_and_stop(week: SharedDiskWeek) -> None:
    """The node waits with its queued writes, and is back when the service is off."""
    node, new_owner, service = week.active, week.spare, week.bed.service
    _heartbeat_disk, disk = week.third_machine.disks
    boots = node.boots
    with isolated(week):
        week.wait_until_moved()
        week.wait_until_served(1.0)
        new_owner.run(f"hbmgr off {service}")
        assert new_owner.known_states(service)[new_owner.name] == "FROZEN_STOP"
        assert "the guardian waits until it can release" in node.read("/var/log/opensvc/guardian.log")
        assert node.boots == boots
        before = block_sums(disk, disk.stat().st_size)
    question = f"sg_persist --read-reservation {week.bed.data_disk}"
    new_owner.wait_for(lambda: "NO reservation" in new_owner.status(question), "a release", LIMIT_S)
    changed = sum(old != new for old, new in zip(before, block_sums(disk, disk.stat().st_size)))
    print(f"MEASURED the isolated {node.name} has changed {changed} blocks, {node.boots - boots} boots")
    assert changed == 0
    type_on([new_owner], f"hbmgr on {service}")
    week.end_outage()


def take_spare_address(week: KernelWeek) -> None:
    type_on([week.spare], "networkctl down eth0; ip address flush dev eth0; sleep 15; networkctl up eth0")


def pause_unevenly(week: KernelWeek) -> None:
    """As for a snapshot of both machines, which lasts 8 s."""

    def pause(node: Vm) -> None:
        time.sleep(0.6 if node is week.spare else 0.0)
        week.pause(node, 8.0)

    on_each(week.pair, pause)
    week.end_outage()


def reboot_active_node(week: KernelWeek) -> None:
    week.shut_down(week.active)
    week.power_on(week.active)


def reboot_spare_without_witness(week: KernelWeek) -> None:
    week.set_lease_storage(is_connected=False)
    time.sleep(week.timeout_s)
    week.shut_down(week.spare)
    week.power_on(week.spare)
    week.wait_until_served()
    week.set_lease_storage(is_connected=True)


def boot_owner_alone(week: KernelWeek) -> None:
    on_each(week.pair, Vm.kill)
    week.power_on(week.active)
    week.end_outage()
    week.wait_until_served(3.0)
    week.power_on(week.spare)


def reboot_nas(week: SharedDiskWeek) -> None:
    week.third_machine.kill()
    time.sleep(NAS_BOOT_S)
    week.power_on(week.third_machine)
    week.end_outage()


def reboot_forgetful_nas(week: SharedDiskWeek) -> None:
    nas = week.third_machine
    usual_settings = nas.settings
    nas.settings = (*usual_settings, "vm.forget=yes")
    reboot_nas(week)
    nas.settings = usual_settings


def boot_nas_last(week: SharedDiskWeek) -> None:
    def power_on(machine: Vm) -> None:
        time.sleep(3 * NAS_BOOT_S if machine is week.third_machine else 0.0)
        week.power_on(machine)

    on_each(week.nodes, Vm.kill)
    on_each(week.nodes, power_on)
    week.end_outage()

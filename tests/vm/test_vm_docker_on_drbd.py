"""`hbmgr add --docker` protects three compose stacks by DRBD. A sleep is the duration of a fault.

The links of User-mode Linux keep their carrier, so a pulled cable also sets its interfaces down.
"""

import re
import time

import pytest

from tests.documented import excerpt
from tests.evidence import on_failure
from tests.lab.watch import Outcome, now_s
from tests.lab.week.machine_events import cut_power
from tests.lab.week.week_base import type_on
from tests.lab.week.week_judge import Event
from tests.nodes import on_each
from tests.vm.docker_host_bed import CLIENTS_LINK, DIRECT_LINK, DIRECT_NETWORK, GROUP, STACKS_DIR
from tests.vm.docker_host_week import DockerHostWeek
from tests.vm.replicas import recorded_size
from tests.vm.vm import File
from tests.vm.week.kernel_events import isolated
from tests.vm.week.player import Player

LARGE_DISK_LIMIT_S = 600.0
DOCKER_START_S = 35.0  # of the engine and its four containers, on these machines
ARCHIVE_UNIT = "[Service]\nType=exec\nStateDirectory=archive\nExecStart=/bin/sleep infinity\n"
DROP_ARCHIVE_PORT = """
tc qdisc add dev {link} ingress
tc filter add dev {link} ingress protocol ip u32 match ip sport 7790 0xffff action drop
tc filter add dev {link} ingress protocol ip u32 match ip dport 7790 0xffff action drop
"""
RESOURCE_FILE = "/etc/drbd.d/stacks.res"
RELEASED_RESOURCE = """\
# Written by hbmgr add, the same on both nodes: docs/replicated-disk.md
resource stacks {
    device /dev/drbd0;
    meta-disk internal;
    net {
        protocol C; ping-int 1; timeout 9; verify-alg crc32c;
        cram-hmac-alg sha256; shared-secret "of 0.6.0";
    }
    disk { fencing resource-and-stonith; c-min-rate 10M; }
    handlers {
        fence-peer "/usr/bin/hbmgr replica fence-peer";
        split-brain "/usr/bin/hbmgr replica split-brain";
    }
    on n1 { disk "/dev/vg0/stacks"; address 10.42.1.1:7789; }
    on n2 { disk "/dev/vg0/stacks"; address 10.42.1.2:7789; }
}
"""


@pytest.fixture(scope="module")
def shared_player(new_bed, restore_cluster):
    with Player(new_bed, restore_cluster) as player:
        yield player


def set_links(nodes, link, state):
    type_on(nodes, f"networkctl {state} {link}")


def isolate(week):
    with isolated(week):
        week.wait_until_moved()
        assert week.active.status("pgrep --list-name 'dockerd|httpd'") == ""
        week.wait_until_served(3.0)


def pull_cable_of_clients(week):
    set_links([week.active], CLIENTS_LINK, "down")
    week.wait_until_moved()
    week.wait_until_served(3.0)
    set_links([week.active], CLIENTS_LINK, "up")


def pull_cable_of_drbd(week):
    set_links(week.pair, DIRECT_LINK, "down")
    week.wait_until_served()
    assert week.spare.status("drbdadm dstate stacks") == "Outdated/DUnknown"
    set_links(week.pair, DIRECT_LINK, "up")


def cut_power_with_carrier(week):
    """A direct cable loses its carrier when the other machine goes off, and networkd removes the address."""
    week.active.kill()
    set_links([week.spare], DIRECT_LINK, "down")
    week.wait_until_moved()
    week.wait_until_served(3.0)
    assert DIRECT_NETWORK not in week.spare.status("ip -brief address")
    set_links([week.spare], DIRECT_LINK, "up")
    week.power_on(week.active)


def assert_sizes_recorded(week):
    """After a further growth, a boot looks for DRBD's own data by this record."""
    for node in week.pair:
        size = node.status(f"blockdev --getsize64 /dev/{GROUP}/stacks")
        node.wait_for(lambda node=node, size=size: recorded_size(node) == size, "the size is recorded")


def grow_and_cut_power(week):
    def size_bytes(node):
        return int(node.status(f"findmnt --noheadings --bytes --output SIZE --target {STACKS_DIR}"))

    old_bytes = size_bytes(week.active)
    recipe = excerpt("3-run/drbd.md#grow-the-disk").replace("web", week.bed.service)
    nodes_by_prompt = {"both": week.pair, "n1": [week.active], "n2": [week.spare]}
    for prompt, line in re.findall(r"(?m)^    (both|n1|n2)# +(.+)", recipe):
        type_on(nodes_by_prompt[prompt], line)
    assert_sizes_recorded(week)
    week.wait_until_protected()
    cut_power_with_carrier(week)
    assert size_bytes(week.spare) > old_bytes + (9 << 30)


def use_released_resource(week):
    """Nothing but the daemon connects this resource after the spare's address was away."""
    texts = {node: node.read(RESOURCE_FILE) for node in week.pair}

    def write(node, text):
        node.run(f"cat >{RESOURCE_FILE} && sync && drbdadm adjust stacks", data=text.encode()).check()

    on_each(week.pair, lambda node: write(node, RELEASED_RESOURCE))
    week.wait_until_protected()
    assert "ping-timeout" not in week.spare.status("drbdsetup show stacks")
    set_links([week.spare], DIRECT_LINK, "down")
    time.sleep(15.0)
    set_links([week.spare], DIRECT_LINK, "up")
    week.wait_until_protected()
    on_each(week.pair, lambda node: write(node, texts[node]))


def add_and_remove_large_disk(week):
    """The second service gets 1 TiB. After `remove`, its disk takes a write without the other node."""
    first = week.bed.nodes[0]
    for node in week.pair:
        node.write(File.of("/etc/systemd/system/archive.service", ARCHIVE_UNIT))
    type_on([first], "systemctl start archive; echo old >/var/lib/archive/file")
    began_at = now_s()
    assert "Both nodes have all data" in week.bed.type(f"sudo hbmgr add archive --replicate {GROUP}:1T")
    first.wait_for(
        lambda: first.daemon_status()["services"]["archive"]["protection"] == "protected", "it is protected"
    )
    took_s = now_s() - began_at
    print(f"MEASURED 1 TiB is protected after {took_s:.0f} s")
    assert took_s < LARGE_DISK_LIMIT_S
    assert int(first.status("blockdev --getsize64 /dev/drbd1")) > 10**12

    screen = week.bed.type("sudo hbmgr remove archive --yes")
    type_on([first], re.search(r"drbdadm primary archive && mount .+", screen)[0])
    folder = first.status("findmnt --noheadings --first-only --output TARGET /dev/drbd1")
    for link in (CLIENTS_LINK, DIRECT_LINK):
        type_on(week.pair, DROP_ARCHIVE_PORT.format(link=link))
    first.wait_for(lambda: first.status("drbdadm dstate archive") == "UpToDate/DUnknown", "it is cut off")
    type_on([first], f"echo new | dd of={folder}/new conv=fsync; umount {folder}; drbdadm secondary archive")


EVENTS = (
    Event("a power cut", cut_power, Outcome.MAY_MOVE, is_reported=True),
    Event("the active node is isolated", isolate, Outcome.MAY_RESET, is_reported=True),
    Event("the clients' cable is pulled", pull_cable_of_clients, Outcome.MAY_MOVE, is_reported=True),
    Event("DRBD's cable is pulled", pull_cable_of_drbd, Outcome.UNTOUCHED),
    Event("growth, and a power cut with the carrier", grow_and_cut_power, Outcome.MAY_MOVE, is_reported=True),
    Event("a resource of 0.6.0 loses its address", use_released_resource, Outcome.UNTOUCHED),
    Event("a large disk comes and goes", add_and_remove_large_disk, Outcome.UNTOUCHED),
)


@pytest.mark.parametrize("event", EVENTS, ids=lambda event: event.act.__name__)
def test_event_loses_no_write_of_any_stack(shared_player, request, event):
    on_failure(request.node, shared_player.save_evidence)
    extra_wait_s = DOCKER_START_S if event.outcome.may_move else 0.0
    shared_player.play(DockerHostWeek, event._replace(extra_wait_s=extra_wait_s))

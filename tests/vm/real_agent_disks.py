"""Reservations and DRBD beside a real OpenSVC agent, on nodes with kernels of their own.

AGENT=DIRECTORY .venv/bin/pytest -s tests/vm/real_agent_disks.py
"""

import pytest

from tests.vm.cluster import ETC, Cluster
from tests.vm.real_agent import agent_command, boot_with_agent
from tests.vm.services import APP_ONLY, MAKE_STACK_DISK, MOUNT_POINT, STACK, STACK_DISK, WEB
from tests.vm.vm import STATE_LIMIT_S, File
from tests.vm.week.disk_check import block_sums

WRITE_ON = f"setsid sh -c 'while echo more >>{MOUNT_POINT}/log; do sleep 0.05; done' >/dev/null 2>&1 &"
REPLICA = """\
resource web { device /dev/drbd0; disk /dev/own-disk; meta-disk internal;
  net { protocol C; ping-int 1; timeout 9; }
  disk { fencing resource-and-stonith; }
  handlers { fence-peer "/usr/bin/hbmgr replica fence-peer";
             split-brain "/usr/bin/hbmgr replica split-brain"; }
  on deb1.opensvc.com { address 10.42.1.1:7789; }  on deb2.opensvc.com { address 10.42.1.2:7789; } }
"""
ON_REPLICA = f"[disk#1]\ntype = drbd\nres = web\n[fs#1]\ntype = ext4\ndev = /dev/drbd0\nmnt = {MOUNT_POINT}\n"


@pytest.fixture
def bed(make_bed, vm_image, packages):
    made = make_bed(root_disk=vm_image.disk)
    boot_with_agent(made, packages)
    return made


def configure(bed, text, *files):
    cluster = Cluster(bed, 20)  # these kernels start a program slowly
    cluster.configure(WEB, text.replace("service_type = ", "env = "), *files)
    for node in bed.nodes:
        node.run(f"mv {ETC}/{WEB}.env {ETC}/{WEB}.conf && sync").check()
    return cluster


def agents_status(node):
    return node.run(f"{agent_command(WEB)} print status --refresh", 120).out


def test_paused_node_changes_no_block_of_a_reserved_disk(bed, tell):
    text = STACK.replace("[vg#1]\nvgname", "[disk#1]\ntype = vg\nname").replace("scsireserv", "scsi_reserve")
    cluster = configure(bed, text)
    deb1, deb2 = bed.nodes
    deb1.shell(MAKE_STACK_DISK).check()
    cluster.start_daemons()
    cluster.hand_over(WEB)
    assert "Key=" in deb2.run(f"sg_persist -r {STACK_DISK}").out
    tell(f"deb1 has reserved the disk:\n{agents_status(deb1)}")

    deb1.run(WRITE_ON).check()
    deb1.pause()
    deb2.wait_state(WEB, "STARTED")
    deb2.run(f"hbmgr off {WEB}", STATE_LIMIT_S)
    deb2.wait_state(WEB, "FROZEN_STOP")
    assert "Key=" in deb2.run(f"sg_persist -r {STACK_DISK}").out, "the reservation outlasts the stop"
    before = block_sums(bed.workdir / "registry.img", 96 << 20)
    deb1.resume()
    deb2.wait_for(lambda: deb2.known_states(WEB)[deb1.name].endswith(("STOP", "STOPPED")), "deb1 is back")
    assert block_sums(bed.workdir / "registry.img", 96 << 20) == before
    tell("deb1 has woken, and has written nothing")


def test_replicated_disk_is_watched_moved_and_taken_over(bed, tell):
    cluster = configure(bed, APP_ONLY + ON_REPLICA, File.of("/etc/drbd.d/web.res", REPLICA))
    deb1, deb2 = bed.nodes
    for node in bed.nodes:
        node.run("drbdadm create-md web && systemctl enable --now drbd@web.target", 120).check()
    deb1.wait_for(lambda: "Connected" in deb1.run("drbdadm cstate web").out, "the replicas are connected")
    deb1.run("drbdadm new-current-uuid --clear-bitmap web/0 && drbdadm primary web", 60).check()
    deb1.run("mkfs.ext4 -q -E nodiscard /dev/drbd0 && drbdadm secondary web", 120).check()
    cluster.start_daemons()
    cluster.hand_over(WEB)
    tell(f"it runs on deb1:\n{agents_status(deb1)}{deb1.run('hbmgr status').out}")

    deb1.run(f"hbmgr switch {WEB}", STATE_LIMIT_S).check()
    assert "Connected" in deb1.run("drbdadm cstate web").out, "the agent's own stop would disconnect it"
    deb2.run(f"echo kept >{MOUNT_POINT}/log && sync").check()
    deb2.kill()
    deb1.wait_state(WEB, "STARTED")
    assert deb1.read(f"{MOUNT_POINT}/log") == "kept\n"

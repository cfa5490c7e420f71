"""Two nodes without shared data: a disk that DRBD replicates, and what is left of it whatever fails.

The service's application writes lines, and says on the console which of them the file system has confirmed:
each of these must be there wherever the service runs next. It goes on from the last one.
"""

from __future__ import annotations

import re

import pytest

from tests.vm.cluster import Cluster
from tests.vm.replicas import TIMEOUT_S, ReplicatedService
from tests.vm.services import APP_ONLY, LAUNCHER_PLACE, MOUNT_POINT, WEB
from tests.vm.vm import STATE_LIMIT_S, File, wait

RESOURCE = """\
resource web { device /dev/drbd0; disk /dev/own-disk; meta-disk internal;
  net { protocol C; ping-int 1; timeout 9; }  disk { fencing resource-and-stonith; c-min-rate 10M; }
  handlers { fence-peer "/usr/bin/hbmgr replica fence-peer";
             split-brain "/usr/bin/hbmgr replica split-brain"; }
  on deb1.opensvc.com { address 10.42.1.1:7789; }  on deb2.opensvc.com { address 10.42.1.2:7789; } }
"""
SERVICE = f"""\
{APP_ONLY}
[disk#1]
type = drbd
res = web

[fs#1]
type = ext4
dev = /dev/drbd0
mnt = {MOUNT_POINT}
"""
LOG = f"{MOUNT_POINT}/log"
WRITER = f"""\
#!/bin/sh
pid=/run/writer.pid
case $1 in
start)
    setsid $0 write </dev/null >/dev/null 2>&1 &
    echo $! >$pid
    ;;
write)
    n=$(tail -n 1 {LOG})
    while n=$((n + 1)); do
        echo $n >>{LOG} && sync {LOG} && echo "confirmed $n" >/dev/console || exit 1
        sleep 0.2
    done
    ;;
stop)
    kill $(cat $pid)
    rm -f $pid
    ;;
status)
    [ -e $pid ] && kill -0 $(cat $pid) || exit 1
    ;;
esac 2>/dev/null
"""
LINK = "eth1"
"""The copies are connected by it; beats have another network, and the disk."""
ALL_LINKS = ("eth0", "eth1", "eth2", "san")


class Replicated(ReplicatedService):
    """A cluster with a service on a replicated disk, which was made by hand, as in docs/3-run/drbd.md."""

    def __init__(self, bed):
        super().__init__(bed, WEB)
        cluster = Cluster(bed, TIMEOUT_S)
        cluster.configure(
            WEB, SERVICE, File.of("/etc/drbd.d/web.res", RESOURCE), File.of(LAUNCHER_PLACE, WRITER, 0o755)
        )
        deb1 = bed.deb1
        for node in bed.nodes:
            node.run("drbdadm create-md web").check()
        for node in bed.nodes:
            node.run("systemctl enable --now drbd@web.target", 120).check()
        wait(lambda: "cstate:Connected" in self.drbd(deb1), 60, "the copies are connected", bed.report)
        deb1.run("drbdadm new-current-uuid --clear-bitmap web/0", 60).check()
        deb1.run("drbdadm primary web && mkfs.ext4 -q /dev/drbd0 && drbdadm secondary web", 120).check()
        cluster.start_daemons()
        cluster.hand_over(WEB)

    def drbd(self, node):
        """What the kernel of a node says of the copies."""
        return node.run("drbdsetup events2 --now web").out.replace("connection:", "cstate:")

    def has_all(self, node, last):
        """The service runs on a node, with every line that was confirmed."""
        node.wait_state(WEB, "STARTED")
        lines = node.read(LOG).split()
        assert int(lines[-1]) >= last, f"{last} was confirmed, {lines[-1]} is the last line"
        assert lines == [str(number) for number in range(1, len(lines) + 1)]


@pytest.fixture
def cluster(bed):
    """The service runs on deb1, which has written something."""
    made = Replicated(bed)
    made.writes(bed.deb1)
    return made


def test_no_confirmed_drbd_write_is_lost_on_power_or_link_failure(cluster, bed, tell):
    deb1, deb2 = bed.nodes
    tell("deb1 has the service")
    deb1.kill()
    cluster.has_all(deb2, cluster.confirmed(deb1))
    tell("deb2 has it, and every line")
    deb1.power_on()
    deb1.wait_booted()
    cluster.wait_fit(deb1)
    tell("deb1 is back, with a whole copy")

    bed.cut(deb2, LINK)
    cluster.wait_unfit(deb1, "old, since 20", seen_by=deb2)
    cluster.writes(deb2)
    refused = deb2.run(f"hbmgr switch {WEB}")
    tell(f"the copies are apart, deb2 goes on alone, and a switch is refused: {refused.err}")
    assert refused.status != 0
    assert "its data here are old, since 20" in refused.err
    assert deb2.state(WEB) == "STARTED"
    bed.heal(deb2, LINK)
    cluster.wait_fit(deb1)
    tell("and together again")

    for link in ALL_LINKS:
        bed.cut(deb2, link)
    cluster.has_all(deb1, cluster.confirmed(deb2))
    tell("deb2 was cut off while it wrote: deb1 has it, and every line")
    for link in ALL_LINKS:
        bed.heal(deb2, link)
    deb2.wait_state(WEB, "STOPPED", 2 * STATE_LIMIT_S)
    cluster.wait_fit(deb2)
    assert "StandAlone" not in cluster.drbd(deb1)
    tell("deb2 is back, and no split brain followed")


def test_only_node_with_newest_replica_starts_alone_after_both_lose_power(cluster, bed, tell):
    deb1, deb2 = bed.nodes
    deb1.run("systemctl poweroff")
    deb1.wait_off(2 * STATE_LIMIT_S)
    cluster.has_all(deb2, cluster.confirmed(deb1))
    tell("deb1 was halted, and deb2 has the service")
    cluster.writes(deb2)
    deb1.power_on()
    deb1.wait_booted()
    cluster.wait_fit(deb1)

    deb1.kill()
    cluster.writes(deb2, 50)
    deb2.kill()
    tell("the standby has lost its power, deb2 has written on alone, and lost its own")
    deb1.power_on()
    deb1.wait_booted()
    cluster.wait_unfit(deb1, "data here")
    tell(f"deb1 is back alone: {cluster.why_not(deb1)}")
    wait(lambda: deb1.daemon_status()["services"][WEB]["rule"]["id"] == "F2", STATE_LIMIT_S, "F2")
    assert deb1.state(WEB) == "STOPPED"
    deb1.kill()
    deb2.power_on()
    deb2.wait_booted()
    cluster.has_all(deb2, cluster.confirmed(deb2))
    tell("deb2 is back alone, and has every line")
    deb1.power_on()
    deb1.wait_booted()
    cluster.wait_fit(deb1)
    tell("deb1 has a whole copy again")


def test_passive_drbd_replica_resyncs_and_printed_commands_repair_split_brain(cluster, bed, tell):
    deb1, deb2 = bed.nodes
    deb2.kill()
    deb1.run(f"dd if=/dev/urandom of={MOUNT_POINT}/much bs=1M count=20 conv=fsync", 300).check()
    deb1.run("drbdadm pause-sync web").check()
    deb2.power_on()
    deb2.wait_booted()
    cluster.wait_unfit(deb2, "% are copied", seen_by=deb1)
    refused = deb1.run(f"hbmgr switch {WEB}")
    tell(f"deb2 gets what it lacks, and a switch is refused: {refused.err}")
    assert refused.status != 0
    assert "not whole yet" in refused.err
    cluster.writes(deb1)
    deb1.run("drbdadm resume-sync web").check()
    cluster.wait_fit(deb2)
    assert deb1.state(WEB) == "STARTED"
    tell("deb2 has all, and the service ran on")

    deb2.run(f"hbmgr hold {WEB}").check()  # otherwise the daemons reconnect the copies
    deb2.run("drbdadm disconnect web").check()
    cluster.wait_unfit(deb2, "its data here are old", seen_by=deb1)
    cluster.writes(deb1)
    forced = "drbdadm primary --force web && mount /dev/drbd0 /mnt && echo precious >/mnt/mine && umount /mnt"
    deb2.run(f"{forced} && drbdadm secondary web && drbdadm connect web").check()
    for node in bed.nodes:
        what = f"{node.name} tells of a split brain"
        wait(lambda node=node: "split brain" in node.run("hbmgr status").out, 120, what, bed.report)
    shown = deb2.run("hbmgr replica split-brain").check().out
    tell(f"both copies were written to:\n{shown}")
    save, *others = re.findall(r"^ +(\S+)# (.+)$", shown, re.MULTILINE)
    nodes = {node.name: node for node in bed.nodes}
    assert save[0] == deb2.name
    deb2.run(save[1], 120).check()
    assert deb2.read("/mnt/mine") == "precious\n"
    for name, command in others:
        nodes[name].run(command, 120).check()
    cluster.wait_fit(deb2)
    assert deb1.state(WEB) == "FROZEN_START"
    deb1.run(f"hbmgr on {WEB}").check()  # ends the hold
    cluster.writes(deb1)
    assert deb1.state(WEB) == "STARTED"
    assert "split brain" not in deb1.run("hbmgr status").out
    tell("deb2 has deb1's copy again")

"""Two nodes without shared data: a disk that DRBD replicates, and what is left of it whatever fails.

The service's application writes lines, and says on the console which of them the file system has confirmed:
each of these must be there wherever the service runs next. It goes on from the last one.
"""

from __future__ import annotations

import re
import subprocess

import pytest

from tests.documented import excerpt
from tests.vm.bed import Bed
from tests.vm.cluster import Cluster
from tests.vm.image import copy_disk
from tests.vm.packages import install_packages, stock_packages
from tests.vm.replicas import TIMEOUT_S, ReplicatedService, recorded_size
from tests.vm.services import APP_ONLY, LAUNCHER_PLACE, MOUNT_POINT, WEB
from tests.vm.vm import STATE_LIMIT_S, File, wait
from tests.vm.week.disk_check import block_sums

RESOURCE = """\
resource web { device /dev/drbd0; disk /dev/own-disk; meta-disk internal;
  net { protocol C; ping-int 1; timeout 9; max-buffers 8000; }
  disk { fencing resource-and-stonith; c-min-rate 10M; c-max-rate 1G; c-fill-target 1M; }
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

    def __init__(
        self, bed, service=SERVICE, making="mkfs.ext4 -q -E nodiscard /dev/drbd0", disk="/dev/own-disk"
    ):
        super().__init__(bed, WEB)
        cluster = Cluster(bed, TIMEOUT_S)
        cluster.configure(
            WEB,
            service,
            File.of("/etc/drbd.d/web.res", RESOURCE.replace("/dev/own-disk", disk)),
            File.of(LAUNCHER_PLACE, WRITER, 0o755),
        )
        deb1 = bed.deb1
        for node in bed.nodes:
            node.run("drbdadm create-md web").check()
        for node in bed.nodes:
            node.run("systemctl enable --now drbd@web.target", 120).check()
        wait(lambda: "cstate:Connected" in self.drbd(deb1), 60, "the copies are connected", bed.report)
        deb1.run("drbdadm new-current-uuid --clear-bitmap web/0", 60).check()
        deb1.run(f"drbdadm primary web && {making} && drbdadm secondary web", 120).check()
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

    def first_confirmed_after_boot(self, node):
        """The application goes on from the last line that it finds."""

        def numbers():
            console = node.console.read_text(errors="replace")
            return re.findall(r"confirmed (\d+)", console[self._console_length[node] :])

        return int(wait(numbers, STATE_LIMIT_S, f"{node.name} writes")[0])

    def boot_both(self):
        self._console_length = {
            node: len(node.console.read_text(errors="replace")) for node in self.bed.nodes
        }
        for node in self.bed.nodes:
            node.power_on()
        for node in self.bed.nodes:
            node.wait_booted()

    def active(self):
        nodes = self.bed.nodes
        return wait(
            lambda: [each for each in nodes if each.state(WEB) == "STARTED"], STATE_LIMIT_S, "it runs"
        )[0]

    def snapshot(self, node, disk=None):
        """Copy a node's disk, by default its data volume, as a provider does while the machine runs."""
        path = self.bed.workdir / f"snapshot-{len(list(self.bed.workdir.glob('snapshot-*')))}"
        node.pause()
        copy_disk(disk or node.disks[0], path)
        node.resume()
        return path

    def write_file(self, node, name):
        node.run(f"dd if=/dev/urandom of={MOUNT_POINT}/{name} bs=1M count=8 conv=fsync", 120).check()
        self.writes(node)

    def turn(self, word, node):
        """Turn the service on or off, and return the node that then runs it."""
        node.run(f"hbmgr {word} {WEB}", STATE_LIMIT_S).check()
        return next((each for each in self.bed.nodes if each.state(WEB) == "STARTED"), None)

    def differing_blocks(self, active):
        """Wait until both nodes are fit, and compare their disks from outside."""
        for node in self.bed.nodes:
            node.wait_for(
                lambda node=node: self.drbd(node).count("disk:UpToDate") == 2, "both are up to date"
            )
            self.wait_fit(node)
        size_bytes = int(active.run("blockdev --getsize64 /dev/drbd0").check().out)
        active.run(f"fsfreeze --freeze {MOUNT_POINT}").check()
        first, second = (block_sums(node.disks[0], size_bytes) for node in self.bed.nodes)
        active.run(f"fsfreeze --unfreeze {MOUNT_POINT}").check()
        return sum(one != other for one, other in zip(first, second))

    def type_lines(self, lines, other_words=None):
        """Type the lines of a recipe. An administrator waits where the manual says so."""
        nodes_by_prompt = {"both": self.bed.nodes, "n1": [self.bed.deb1], "n2": [self.bed.deb2]}
        for prompt, line in lines:
            for node in nodes_by_prompt[prompt]:
                if line.startswith("hbmgr on"):
                    self.wait_fit(node)
                if line.startswith("hbmgr rejoin n2"):
                    node.wait_state(WEB, "STARTED")
                line = re.sub(r"(hbmgr (on|off)) web", rf"\1 {WEB}", line)
                line = re.sub(r"\bn([12])\b", r"deb\1.opensvc.com", line.replace("rejoin", "rejoin --yes"))
                for word, other_word in (other_words or {}).items():
                    line = line.replace(word, other_word)
                node.run(line, STATE_LIMIT_S).check()

    def full_comparisons(self, node):
        """Count the resyncs of the whole disk since the last call."""
        sizes_kib = re.findall(r"will sync (\d+) KB", node.run("dmesg --read-clear").check().out)
        return sum(int(size) > 0.9 * 1024 * self.bed.own_disk_mib for size in sizes_kib)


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


STOP_DRBD = "systemctl stop drbd@web.target drbd@web.service"
START_DRBD = "systemctl start drbd@web.target"


def test_restored_volume_is_compared_and_never_overwrites_the_good_replica(cluster, bed, tell):
    """The resource has no csums-alg, like those of earlier releases."""
    deb1, deb2 = bed.nodes
    deb2.run(f"{STOP_DRBD}; {START_DRBD}", 120).check()
    assert (cluster.differing_blocks(deb1), cluster.full_comparisons(deb2)) == (0, 0)
    tell("a clean stop has cost no comparison")

    snapshot = cluster.snapshot(deb2)
    cluster.write_file(deb1, "after-running-snapshot")
    deb2.kill()
    cluster.writes(deb1, 20)
    copy_disk(snapshot, deb2.disks[0])
    deb1.run("drbdadm pause-sync web").check()
    deb2.power_on()
    deb2.wait_booted()
    cluster.wait_unfit(deb2, "and it is paused", seen_by=deb1)
    tell(deb1.run("hbmgr status").out)
    deb2.kill()
    deb1.run("drbdadm resume-sync web").check()
    deb2.power_on()
    deb2.wait_booted()
    assert cluster.differing_blocks(deb1) == 0
    tell("the spare's volume was restored, and a power cut has interrupted the comparison")

    snapshot = cluster.snapshot(deb2)
    cluster.write_file(deb1, "before-attachment-by-hand")
    deb2.run("drbdadm down web").check()
    copy_disk(snapshot, deb2.disks[0])
    deb2.run("drbdadm up web").check()
    assert cluster.differing_blocks(deb1) == 0
    tell("the same with drbdadm")

    snapshot = cluster.snapshot(deb1)
    cluster.write_file(deb1, "after-snapshot-of-primary")
    cluster.turn("off", deb1)
    last = cluster.confirmed(deb1)
    deb1.run(STOP_DRBD).check()
    copy_disk(snapshot, deb1.disks[0])
    deb1.run(START_DRBD, 120).check()
    cluster.wait_unfit(deb1, "compared")
    active = cluster.turn("on", deb1) or wait(lambda: cluster.turn("on", deb1), STATE_LIMIT_S, "it runs")
    cluster.has_all(active, last)
    active.run(f"test -e {MOUNT_POINT}/after-snapshot-of-primary").check()
    assert cluster.differing_blocks(active) == 0
    tell("a snapshot of the primary came back while the service was off")


def test_clean_snapshot_is_compared_and_service_returns_after_both_lose_power(cluster, bed, tell):
    deb1 = bed.deb1
    cluster.turn("off", deb1)
    cluster.full_comparisons(deb1)
    for node in bed.nodes:
        node.run(STOP_DRBD).check()
    snapshots = {node: cluster.snapshot(node) for node in bed.nodes}
    for node in bed.nodes:
        node.run(START_DRBD, 120).check()
    for node in bed.nodes:
        cluster.wait_fit(node)
    active = cluster.turn("on", deb1)
    [spare] = set(bed.nodes) - {active}
    cluster.write_file(active, "after-clean-snapshot")
    assert (cluster.differing_blocks(active), cluster.full_comparisons(deb1)) == (0, 0)
    spare.run(STOP_DRBD).check()
    copy_disk(snapshots[spare], spare.disks[0])
    spare.run(START_DRBD, 120).check()
    assert cluster.differing_blocks(active) == 0
    tell("a snapshot of a cleanly stopped replica came back")

    for node in bed.nodes:
        node.kill()
    last = cluster.confirmed(active)
    cluster.boot_both()
    active = cluster.active()
    assert cluster.first_confirmed_after_boot(active) > last
    assert cluster.differing_blocks(active) == 0
    tell("both have lost power, and the service is back")


def test_last_owners_restored_volume_loses_after_both_lose_power(cluster, bed, tell):
    deb1 = bed.deb1
    snapshot = cluster.snapshot(deb1)
    cluster.writes(deb1, 60)
    for node in bed.nodes:
        node.kill()
    last = cluster.confirmed(deb1)
    copy_disk(snapshot, deb1.disks[0])
    cluster.boot_both()
    active = cluster.active()
    assert cluster.first_confirmed_after_boot(active) > last
    assert cluster.differing_blocks(active) == 0
    tell(f"{active.name} goes on after line {last}")


def cut_and_boot(cluster, node, is_back_at_once=False):
    """Return the seconds from the start of the node's daemon until it could take over, or ran the service."""
    [other] = set(cluster.bed.nodes) - {node}
    node.kill()
    if not is_back_at_once:
        cluster.has_all(other, cluster.confirmed(node))
        cluster.writes(other)
    node.power_on()
    cluster.wait_fit(node)
    seconds = node.daemon_status()["running_for_s"]
    cluster.writes(cluster.active())
    for each in cluster.bed.nodes:
        each.wait_for(lambda each=each: cluster.drbd(each).count("disk:UpToDate") == 2, "both are up to date")
        cluster.wait_fit(each)
    return seconds


@pytest.mark.parametrize(("gib", "cuts"), [(10, 10), (100, 2)])
def test_spare_is_ready_in_seconds_after_each_power_cut(make_bed, tell, gib, cuts):
    bed = make_bed(type("LargeBed", (Bed,), {"own_disk_mib": gib << 10}))
    bed.boot()
    cluster = Replicated(bed, making="mkfs.ext4 -q -E nodiscard,assume_storage_prezeroed=1 /dev/drbd0")
    cluster.writes(bed.deb1)
    for number, node in enumerate([bed.deb2, bed.deb1] * (cuts // 2)):  # first the spare, then the owner
        seconds = cut_and_boot(cluster, node, is_back_at_once=number > 1)
        resyncs = node.run("dmesg | grep -E 'Resync done|Began resync|Starting worker'").out
        tell(f"{node.name} could take over {seconds:.1f} s after its daemon's start\n{resyncs}")
        assert seconds < 30
        assert cluster.full_comparisons(node) == 0
    for node in bed.nodes:
        node.kill()
    cluster.boot_both()
    active = cluster.active()
    cluster.writes(active)
    for node in bed.nodes:
        cluster.wait_fit(node)
        assert cluster.full_comparisons(node) == 0
    tell(f"both have lost power, and {active.name} runs it with a spare")
    size_bytes = active.run("blockdev --getsize64 /dev/drbd0").check().out.strip()
    cluster.turn("off", active)
    for node in bed.nodes:
        node.kill()
    consoles = "".join(node.console.read_text(errors="replace") for node in bed.nodes)
    numbers = re.findall(r"confirmed (\d+)\r?\n", consoles)
    assert len(numbers) == len(set(numbers)), "a lost line is written again"
    if gib <= 10:
        subprocess.run(["cmp", "--bytes", size_bytes, *(node.disks[0] for node in bed.nodes)], check=True)


def test_snapshot_of_a_node_that_ran_alone_and_an_attachment_by_hand_lose_nothing(cluster, bed, tell):
    deb1, deb2 = bed.nodes
    deb2.run(STOP_DRBD).check()
    cluster.writes(deb1)
    snapshots = [cluster.snapshot(deb1), cluster.snapshot(deb1)]
    deb2.run(START_DRBD, 120).check()
    cluster.wait_fit(deb2)
    deb1.run(f"hbmgr switch {WEB}", STATE_LIMIT_S).check()
    cluster.write_file(deb2, "after-solo")
    cluster.turn("off", deb2)
    deb1.run("drbdadm down web; rm -r /var/lib/opensvc/hb/replicas/web/*").check()  # as if restored too
    copy_disk(snapshots[0], deb1.disks[0])
    deb1.run("hbmgr replica attach web").check()
    for node in bed.nodes:
        node.wait_for(lambda node=node: cluster.drbd(node).count("disk:UpToDate") == 2, "both are up to date")
        cluster.wait_fit(node)
    active = cluster.turn("on", deb1)
    active.run(f"test -e {MOUNT_POINT}/after-solo").check()
    assert cluster.differing_blocks(active) == 0
    tell("a snapshot from a time alone has lost")

    [spare] = set(bed.nodes) - {active}
    snapshot = cluster.snapshot(active)
    cluster.write_file(active, "before-drbdadm")
    cluster.turn("off", active)
    active.run("drbdadm down web").check()
    spare.wait_for(lambda: "cstate:Connecting" not in cluster.drbd(spare), "the good replica stays apart")
    copy_disk(snapshot, active.disks[0])
    active.run("drbdadm up web").check()
    for node in bed.nodes:
        node.wait_for(lambda node=node: cluster.drbd(node).count("disk:UpToDate") == 2, "both are up to date")
        cluster.wait_fit(node)
    active = cluster.turn("on", active)
    active.run(f"test -e {MOUNT_POINT}/before-drbdadm").check()
    assert cluster.differing_blocks(active) == 0
    tell("the snapshot of a primary was attached by drbdadm, and has lost")

    [spare] = set(bed.nodes) - {active}
    spare.run("drbdadm down web").check()
    copy_disk(snapshots[1], spare.disks[0])
    spare.run("hbmgr replica attach web").check()
    spare.wait_for(lambda: "Unrelated data" in spare.run("dmesg").out, "DRBD refuses the old snapshot")
    assert "in use here" in active.run(f"hbmgr replica discard {WEB} --yes").err
    spare.run(f"hbmgr replica discard {WEB} --yes").check()
    assert cluster.differing_blocks(active) == 0
    tell("one command has cured unrelated data")


GROUP_SERVICE = SERVICE.replace("[fs#1]", "[disk#2]\ntype = lvm\nvgname = data\n\n[fs#1]").replace(
    "ext4\ndev = /dev/drbd0", "xfs\ndev = /dev/data/xfs"
)
MAKE_GROUP = (
    "vgcreate data /dev/drbd0 && lvcreate -n ext4 -L 16m data && lvcreate -n xfs -L 300m data && "
    "mkfs.ext4 -q /dev/data/ext4 && mkfs.xfs -qK /dev/data/xfs && vgchange -an data"
)
ONLY_DRBD = """\
devices { global_filter = [ "a|^/dev/drbd|", "r|.*|" ] }
activation { auto_activation_volume_list = [] }
"""


def test_fresh_snapshot_with_xfs_in_a_volume_group_loses_after_both_lose_power(make_bed, vm_workdir, tell):
    bed = make_bed(type("GroupBed", (Bed,), {"own_disk_mib": 340}))
    xfs_tools = stock_packages(vm_workdir, ["xfsprogs", "libinih1", "liburcu8"])
    bed.boot()
    deb1, deb2 = bed.nodes
    for node in bed.nodes:
        install_packages(node, xfs_tools)
        node.write(File.of("/etc/lvm/lvmlocal.conf", ONLY_DRBD))
    cluster = Replicated(bed, GROUP_SERVICE, MAKE_GROUP)
    cluster.writes(deb1)
    assert cut_and_boot(cluster, deb2) < 30
    assert cluster.full_comparisons(deb2) == 0
    tell("a power cut has cost no comparison")

    snapshot = cluster.snapshot(deb1)
    cluster.writes(deb1, 10)
    for node in bed.nodes:
        node.kill()
    last = cluster.confirmed(deb1)
    copy_disk(snapshot, deb1.disks[0])
    cluster.boot_both()
    assert cluster.active() is deb2
    assert cluster.first_confirmed_after_boot(deb2) > last
    assert cluster.differing_blocks(deb2) == 0
    tell(f"deb2 goes on after line {last}")


MAKE_THIN = (
    "vgcreate vg0 /dev/own-disk && lvcreate --config 'global { thin_check_executable = \"\" }' "
    "--thinpool pool --size 160m --chunksize 256k --virtualsize 100m --name web vg0"
)


def test_thin_replicas_stay_equal_after_fstrim_and_their_growth_is_recorded(bed, tell):
    deb1, deb2 = bed.nodes
    for node in bed.nodes:
        node.run(MAKE_THIN).check()
    cluster = Replicated(bed, disk="/dev/vg0/web")
    cluster.writes(deb1)

    def used_percent():
        return [float(node.run("lvs --noheadings -o data_percent vg0/web").check().out) for node in bed.nodes]

    cluster.write_file(deb1, "trimmed")
    before = used_percent()
    deb1.run(f"rm {MOUNT_POINT}/trimmed; sync; fstrim {MOUNT_POINT}").check()
    assert "differed" not in deb1.run(f"hbmgr replica verify {WEB}", 300).check().out
    tell(f"fstrim has changed the volumes' use from {before} to {used_percent()} %, and no block differs")
    assert max(used_percent()) < min(before) - 5

    cluster.type_lines(recipe("grow-the-disk")[0], {"+10G": "+20M"})
    deb2.wait_for(lambda: recorded_size(deb2) == str(120 << 20), "the new size is recorded")
    tell("the spare has recorded its growth")


def recipe(heading):
    """Return the blocks of commands below a heading of the manual, each as pairs of prompt and line."""
    blocks = excerpt(f"3-run/drbd.md#{heading}").split("\n\n")
    return list(filter(None, (re.findall(r"(?m)^    (both|n1|n2)# +(.+)", block) for block in blocks)))


def test_verification_repairs_a_block_and_runs_by_itself(cluster, bed, tell):
    deb1, deb2 = bed.nodes
    add_checksums = recipe("the-comparison-after-a-power-cut-or-a-restore")[0]
    cluster.type_lines(add_checksums)
    with deb2.disks[0].open("r+b") as disk:
        disk.seek(150 << 20)
        disk.write(b"rotten")
    assert "4 KiB differed" in deb2.run(f"hbmgr replica verify {WEB}", 300).check().out
    assert cluster.differing_blocks(deb1) == 0
    assert "4 KiB differed" in deb1.run("hbmgr check", 120).out
    assert "differed" not in deb1.run(f"hbmgr replica verify {WEB}", 300).check().out
    tell("a block was repaired, and reported")

    verified = "/var/lib/opensvc/hb/replicas/web/verified"
    long_ago = '{"at": 1, "repaired_kib": 0}'
    deb1.write(File.of(verified, long_ago))
    deb1.wait_for(lambda: "20480k" in deb1.run("drbdsetup show web").out, "a slow verification runs")
    assert re.search(r"verify-alg\s+\"?sha256", deb2.run("drbdsetup show web").out)
    assert cluster.why_not(deb2) == ""
    for node in bed.nodes:
        node.wait_for(lambda node=node: "20480k" not in node.run("drbdsetup show web").out, "it has ended")
        assert "verify-alg" not in node.run("drbdsetup show web").out
    deb1.wait_for(lambda: deb1.read(verified) != long_ago, "its end is noted")
    tell("the monthly verification has run")


def test_recipes_bring_the_data_of_one_backup_back(cluster, bed, tell):
    deb1, deb2 = bed.nodes
    cluster.write_file(deb1, "yesterday")
    snapshot = cluster.snapshot(deb1)
    cluster.write_file(deb1, "today")
    cluster.writes(deb1, 40)  # the root disk has noted a later transaction by then
    before, after = recipe("bring-yesterdays-data-back")
    cluster.type_lines(before)
    copy_disk(snapshot, deb1.disks[0])
    cluster.type_lines(after)
    deb1.wait_state(WEB, "STARTED")
    assert deb1.run(f"ls {MOUNT_POINT}").out.split() == ["log", "lost+found", "yesterday"]
    assert cluster.differing_blocks(deb1) == 0
    tell("yesterday's data are back")

    backups = {}
    for node in bed.nodes:
        cluster.write_file(deb1, f"before-backup-of-{node.name}")
        node.run("sync").check()
        backups.update({disk: cluster.snapshot(node, disk) for disk in (node.root_disk, node.disks[0])})
    cluster.writes(deb1, 150)  # the cluster notices a restore of a backup that is 20 s old
    for node in bed.nodes:
        node.kill()
    for disk, backup in backups.items():
        copy_disk(backup, disk)
    for node, lines in zip((deb2, deb1), recipe("both-machines-were-restored")):
        node.power_on()
        node.wait_booted()
        node.wait_for(
            lambda node=node: f"{node.name} was restored" in node.run("hbmgr status").out,
            "it knows that it was restored",
        )
        cluster.type_lines(lines)
    deb1.wait_state(WEB, "STARTED")
    assert deb1.run(f"ls -d {MOUNT_POINT}/before*").out.split() == [
        f"{MOUNT_POINT}/before-backup-of-{deb1.name}"
    ]
    assert cluster.differing_blocks(deb1) == 0
    tell("both machines were restored, and the older backup has won as chosen")

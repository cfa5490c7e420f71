"""What is left of a replicated disk after power cuts, a split brain and restores."""

import re

import pytest

from tests.vm.image import copy_disk
from tests.vm.replicated_by_hand import (
    START_DRBD,
    STOP_DRBD,
    Replicated,
    recipe,
)
from tests.vm.services import MOUNT_POINT, WEB
from tests.vm.vm import STATE_LIMIT_S, File, wait


@pytest.fixture
def cluster(bed):
    """The service runs on deb1, which has written something."""
    made = Replicated(bed)
    made.writes(bed.deb1)
    return made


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

"""Two nodes without shared data: a disk that DRBD replicates, and what is left of it whatever fails.

The service's application writes lines, and says on the console which of them the file system has confirmed:
each of these must be there wherever the service runs next. It goes on from the last one.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.lab.programs import terminal_typist
from tests.vm.bed import ARRAY_NUMBER, NETWORKS, NODES, Bed
from tests.vm.services import LAUNCHER_PLACE, MOUNT_POINT
from tests.vm.vm import STATE_LIMIT_S, File, Vm, wait

WEB = "web"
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
TIMEOUT_S = 20
"""A machine that writes to two disks, and asks DRBD, stands still for longer than others."""
LINK = "eth1"
"""The copies are connected by it; beats have another network, and the disk."""
ALL_LINKS = ("eth0", "eth1", "eth2", "san")
COMMAND_LIMIT_S = 1200.0
WITNESS_MIB = 384
ADMIN = """
useradd --create-home --password '*' admin; cp -r /root/.ssh ~admin; chown -R admin: ~admin/.ssh
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin; rm /root/.ssh/id_ed25519
"""
DATABASE = "postgresql"
PSQL = "runuser -u postgres -- psql -qAt"
INSERTS = f"""\
#!/bin/sh
cd /; n=$({PSQL} -c 'select max(n) from rows')
while n=$((n + 1)); do
    echo "insert into rows values ($n) returning 'confirmed ' || n;"
    printf '%s\\n' '\\! sleep 0.2'
done | {PSQL} -v ON_ERROR_STOP=1 >/dev/console
"""


class WitnessBed(Bed):
    """Two nodes without a shared disk. The third machine is an ordinary one, at the link `san`."""

    node_settings = ()

    def _make_array(self):
        links = self.array_links
        return Vm(
            "witness",
            self.image,
            self.network.words,
            self._ports("witness", ARRAY_NUMBER, links),
            f"{NETWORKS['mgmt']}.{ARRAY_NUMBER}",
            self.workdir,
            WITNESS_MIB,
            settings=(self._links_setting(links, ARRAY_NUMBER), f"systemd.machine_id={ARRAY_NUMBER:032x}"),
        )


class Replicated:
    """A cluster that a user with sudo makes by docs/replicated-disk.md, with Enter at each question."""

    def __init__(self, bed, service):
        self.bed = bed
        self.service = service
        bed.array.wait_booted()
        for machine in (*bed.nodes, bed.array):
            machine.run(ADMIN).check()
        bed.deb1.write(File("/usr/local/lib/typist.py", Path(terminal_typist.__file__).read_bytes()))
        witness = f"admin@{NETWORKS['san']}.{ARRAY_NUMBER}"
        options = f"--witness {witness} --networks eth1,eth2 --timeout {TIMEOUT_S}"
        self.type(f"sudo hbmgr setup admin@{NETWORKS['eth2']}.2 {options}")

    def type(self, line):
        typed = f"runuser -u admin -- python3 /usr/local/lib/typist.py none {line}"
        screen = self.bed.deb1.run(f"cd /; {typed}", COMMAND_LIMIT_S).check().out
        print(f"admin@deb1$ {line}\n{screen}", flush=True)
        return screen

    def add(self, options=""):
        assert "Both nodes have all data" in self.type(f"sudo hbmgr add {self.service} {options}")
        self.wait_fit(self.bed.deb2)
        for machine in (*self.bed.nodes, self.bed.array):
            machine.run("sync").check()

    def drbd(self, node):
        """What the kernel of a node says of the copies."""
        return node.run("drbdsetup events2 --now web").out.replace("connection:", "cstate:")

    def confirmed(self, node):
        """The last line whose write was confirmed to the application on a node."""
        text = node.console.read_text(errors="replace")
        return max(map(int, re.findall(r"confirmed (\d+)", text)), default=0)

    def writes(self, node, more=5):
        """Return when so many more lines were confirmed on a node."""
        until = self.confirmed(node) + more
        wait(lambda: self.confirmed(node) >= until, STATE_LIMIT_S, f"{node.name} writes", self.bed.report)

    def has_all(self, node, last):
        """The service runs on a node, with every line that was confirmed."""
        node.wait_state(WEB, "STARTED")
        lines = node.read(LOG).split()
        assert int(lines[-1]) >= last, f"{last} was confirmed, {lines[-1]} is the last line"
        assert lines == [str(number) for number in range(1, len(lines) + 1)]

    def why_not(self, node, seen_by=None):
        """Why a node could not start the service, as it says itself, or as another one has it."""
        status = (seen_by or node).daemon_status()
        return status["services"][self.service]["cannot_start"][node.name] if status else None

    def wait_fit(self, node):
        """Return when a node could take the service over again."""
        wait(lambda: self.why_not(node) == "", STATE_LIMIT_S, f"{node.name} is fit", self.bed.report)

    def wait_unfit(self, node, word, seen_by=None):
        """Return when it is reported that a node cannot start the service, for a reason with this word."""
        what = f"{node.name} cannot start it: {word}"
        wait(lambda: word in (self.why_not(node, seen_by) or ""), STATE_LIMIT_S, what, self.bed.report)


@pytest.fixture
def unbooted_bed(make_bed, installed_disk):
    return make_bed(dict.fromkeys(NODES, installed_disk), WitnessBed)


@pytest.fixture
def cluster(bed):
    """The service runs on deb1, which has written something."""
    made = Replicated(bed, WEB)
    for node in bed.nodes:
        node.write(File.of(LAUNCHER_PLACE, WRITER, 0o755))
    bed.deb1.write(File.of(LOG, "1\n"))
    made.add(f"--script {LAUNCHER_PLACE} --mount {MOUNT_POINT}")
    made.writes(bed.deb1)
    return made


def test_two_commands_protect_postgresql_and_a_replaced_disk_gets_its_copy(bed, tell):
    deb1, deb2 = bed.nodes
    cluster = Replicated(bed, DATABASE)
    tell("the cluster has its witness")
    for node in bed.nodes:
        node.write(File.of("/root/inserts", INSERTS, 0o755))
    deb1.run("systemctl start postgresql@15-main").check()
    deb1.run(f"cd /; {PSQL} -c 'create table rows as select generate_series(1, 50000) as n'").check()
    cluster.add()
    tell("deb1 has the database, and deb2 a whole copy")

    def has_all_rows(node, last):
        node.wait_state(DATABASE, "STARTED")
        query = f"cd /; {PSQL} -c 'select count(*), max(n) from rows'"
        count, highest = map(int, wait(lambda: node.run(query).out, STATE_LIMIT_S, "it answers").split("|"))
        assert count == highest >= last > 50000

    deb1.run("systemd-run /root/inserts").check()
    wait(lambda: cluster.confirmed(deb1), STATE_LIMIT_S, "a row is confirmed", bed.report)
    cluster.writes(deb1)
    deb1.kill()
    has_all_rows(deb2, cluster.confirmed(deb1))
    tell("deb2 has every row")
    deb2.run("systemd-run --unit inserts /root/inserts").check()
    deb1.power_on()
    deb1.wait_booted()
    cluster.wait_fit(deb1)
    deb2.run("systemctl stop inserts").check()
    tell("deb1 is back")

    deb1.run(f"drbdadm detach {DATABASE} && blkdiscard --force --zeroout /dev/vdb").check()
    cluster.wait_unfit(deb1, "detached")
    cluster.add()
    cluster.wait_fit(deb1)
    deb2.run(f"hbmgr switch {DATABASE}").check()
    has_all_rows(deb1, cluster.confirmed(deb2))
    tell("deb1 has got a new disk, and has every row")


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
    cluster.writes(deb1)
    assert deb1.state(WEB) == "STARTED"
    assert "split brain" not in deb1.run("hbmgr status").out
    tell("deb2 has deb1's copy again")

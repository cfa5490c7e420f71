"""Two servers without a shared disk protect PostgreSQL by the two commands of docs/3-run/drbd.md."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.lab.programs import terminal_typist
from tests.vm.bed import ARRAY_NUMBER, NETWORKS, Bed
from tests.vm.replicas import TIMEOUT_S, ReplicatedService
from tests.vm.vm import STATE_LIMIT_S, File, wait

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
        return self._make_machine("witness", ARRAY_NUMBER, self.array_links, WITNESS_MIB)


class Replicated(ReplicatedService):
    """A cluster that a user with sudo makes by docs/3-run/drbd.md, with Enter at each question."""

    def __init__(self, bed):
        super().__init__(bed, DATABASE)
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

    def add(self):
        assert "Both nodes have all data" in self.type(f"sudo hbmgr add {self.service}")
        self.wait_fit(self.bed.deb2)
        for machine in (*self.bed.nodes, self.bed.array):
            machine.run("sync").check()


@pytest.fixture
def unbooted_bed(make_bed):
    return make_bed(WitnessBed)


def test_two_commands_protect_postgresql_and_a_replaced_disk_gets_its_copy(bed, tell):
    deb1, deb2 = bed.nodes
    cluster = Replicated(bed)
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

    deb1.run(f"drbdadm detach {DATABASE} && blkdiscard --force --zeroout /dev/own-disk").check()
    cluster.wait_unfit(deb1, "detached")
    cluster.add()
    cluster.wait_fit(deb1)
    deb2.run(f"hbmgr switch {DATABASE}").check()
    has_all_rows(deb1, cluster.confirmed(deb2))
    tell("deb1 has got a new disk, and has every row")

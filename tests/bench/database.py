"""How long is a PostgreSQL away, and is every row there that it has confirmed?

Two Debian nodes with systemd. The database is a unit, its data are on a disk that both nodes reach, and a
client on n2 writes rows all the time. Pacemaker runs the same: Filesystem, IPaddr2 and `systemd:`. A plain
script does the same work without a cluster.
"""

from __future__ import annotations

import contextlib
import json
import os
import random
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import IO, Callable, Iterator
from xml.etree import ElementTree

from tests.bench.clusters import now_s
from tests.bench.figures import NO_CLUSTER
from tests.bench.outage import DataDisk
from tests.bench.pacemaker import CIB, COROSYNC, MEMBER, OPTION, Pacemaker, corosync_timeouts_ms
from tests.bench.wire import Wire
from tests.built_packages import put_debs
from tests.lab.installed_lab import PATH, SUITE, CleanSystem, stock_system
from tests.lab.shared_disk import SharedDisk
from tests.lab.systemd_node import SystemdNode
from tests.nodes import LabError
from tests.waiting import poll

ADDRESS = "10.9.0.50"
UNIT = "postgresql@15-main"
DATA = "/var/lib/postgresql"
READY_LIMIT_S = 120.0
LOG_END_BYTES = 256
WRITING_S = 1.0
"""For so long the client writes between a checkpoint and an outage: each recovery has the same work."""
CABLE = "eth1-1-0"
"""The name by which `Wire` knows the frames of n1."""
PACKAGES = (
    "systemd-sysv dbus iproute2 e2fsprogs postgresql python3-psycopg2 python3-cryptography python3-psutil "
    "corosync pacemaker pacemaker-cli-utils resource-agents psmisc kmod busybox"
)
OPEN_TO_ALL = """
pg_conftool 15 main set listen_addresses '*'
pg_conftool 15 main set port 5432
echo 'host all all 10.9.0.0/24 trust' >>/etc/postgresql/15/main/pg_hba.conf
systemctl disable postgresql corosync pacemaker
pg_ctlcluster 15 main start && su postgres -c "psql -c 'create table rows (number int)'"
pg_ctlcluster 15 main stop
"""
_NETWORK = """
ip link set lo up; ip link add eth1 type bridge; ip address add 10.9.0.{number}/24 dev eth1
ip link add switch type veth peer name wall; ip link set wall up
ip link set switch up master eth1; ip link set eth1 address 02:00:00:00:09:0{number} up
"""
"""The cable ends with a node; the other one's interface stays, as on a switch, with its hardware address."""
_PLAIN_START = f"""
ip address add {ADDRESS}/24 dev eth1
busybox arping -U -c 1 -I eth1 {ADDRESS} >/dev/null 2>&1 &
mount -t ext4 /dev/data {DATA}
systemctl start {UNIT}
"""
_PLAIN_STOP = f"systemctl stop {UNIT}; umount {DATA}; ip address delete {ADDRESS}/24 dev eth1; echo"


class Database:
    """Both nodes, and a client from `begin` on; n1 has the database.

    Args:
        timeout_s: silence after which the other node is to be called dead.
    """

    name = ""

    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = timeout_s
        self._folder = Path(tempfile.mkdtemp(prefix="bench-database-", dir="/var/tmp"))
        self._folder.chmod(0o755)
        self._open = contextlib.ExitStack()
        self._open.callback(shutil.rmtree, self._folder, ignore_errors=True)

    def __enter__(self) -> Database:
        return self

    def __exit__(self, *_exception: object) -> None:
        self._open.close()

    def begin(self) -> None:
        """Install and configure both nodes; returns when n1 has the database and n2 could take it."""
        system = self._mount_root("n1")
        self.install(system)
        self._slots = SharedDisk(self._folder / "slots.img", self._folder / "slots")
        self._open.callback(self._slots.detach)
        self._data = DataDisk(self._folder / "data.img", system.root / DATA[1:])
        self._open.callback(self._data.detach_all)
        system.run(f"rm -r {DATA}/*")
        subprocess.run(["cp", "--archive", "n1.changes", "n2.changes"], cwd=self._folder, check=True)
        self._mount_root("n2")
        self.n2 = self._boot("n2")
        self.n1 = self._boot("n1")
        self.start()
        self.wait_ready("n1")
        inside = ["nsenter", "--all", "--target", str(self.n2.pid), "/usr/bin/python3", "/srv/row_writer.py"]
        self._log = self._folder / "rows"
        with self._log.open("wb") as log:
            client = subprocess.Popen([*inside, ADDRESS], stdin=subprocess.DEVNULL, stdout=log)
        self._open.callback(client.wait)
        self._open.callback(client.kill)
        self._wait_back(0.0)

    def _mount_root(self, name: str) -> CleanSystem:
        """Lay a node's changes over the stock system: to copy and to delete that can take minutes."""
        root = self._folder / name
        changes = root.with_suffix(".changes")
        work = root.with_suffix(".work")
        for folder in (root, changes, work):
            folder.mkdir(exist_ok=True)
        stock = stock_system(SUITE, PACKAGES.split(), "database")
        layers = f"lowerdir={stock},upperdir={changes},workdir={work}"
        subprocess.run(["mount", "-t", "overlay", "overlay", "-o", layers, root], check=True)
        self._open.callback(subprocess.run, ["umount", "--lazy", root], check=True)
        return CleanSystem(root)

    def install(self, system: CleanSystem) -> None:
        """Make of a stock Debian what both nodes begin with."""
        system.run(OPEN_TO_ALL)
        shutil.copy(Path(__file__).parent / "programs/row_writer.py", system.root / "srv")
        self.configure(system)

    def _boot(self, name: str) -> SystemdNode:
        devices = [os.path.basename(disk) for disk in (self._data.plug(name), self._slots.device_of(name))]
        node = SystemdNode(CleanSystem(self._folder / name), name, devices)
        self._open.enter_context(node)
        # no links: Pacemaker's Filesystem would unmount the device that the node has borrowed
        node.run(f"cp --archive /dev/{devices[0]} /dev/data; cp --archive /dev/{devices[1]} /dev/slots")
        node.run(_NETWORK.format(number=name[1:]))
        if name == "n1":
            node.connect(self.n2, CABLE)
            for one in (node, self.n2):
                one.run(f"ip address flush dev {CABLE} && ip link set {CABLE} master eth1")
        return node

    def _write_after_checkpoint(self) -> None:
        self.n2.run(f"psql -h {ADDRESS} -U postgres -c checkpoint")
        time.sleep(WRITING_S)

    def cut(self, chance: random.Random) -> float:
        """Cut the power of n1, and boot it again; return the time from the timeout to the next row."""
        with Wire(self.n2) as wire:
            time.sleep(chance.random())
            self._write_after_checkpoint()
            self.n1.run(f"systemctl kill --signal=STOP {UNIT}")  # a disk that goes takes writes for a moment
            cut_at = now_s()
            self._data.fail("n1")
            self.n1.__exit__()
            self.after_power_cut()
            back_at = self._wait_back(cut_at + self.timeout_s / 2)
        self.n1 = self._boot("n1")
        self.start()
        self.wait_ready("n2")
        return back_at - self.timeout_ended_at(wire)

    def after_power_cut(self) -> None:
        """Let n2 learn of the power cut; cluster software notices it by itself."""

    def timeout_ended_at(self, wire: Wire) -> float:
        """Return when n1 had been silent for the timeout."""
        return wire.last(1, "udp") + self.timeout_s

    def move(self) -> float:
        """Move the database to n1 in order; return for how long no row was confirmed."""
        self._write_after_checkpoint()
        asked_at = now_s()
        self.switch()
        self._wait_back(now_s())
        self.wait_ready("n1")
        times = [at for _, at in self._confirmed()]
        return max(end - begin for begin, end in zip(times, times[1:]) if end > asked_at)

    def lost(self) -> list[int]:
        """Return the rows that were confirmed, and are not there."""
        confirmed = {number for number, _ in self._confirmed()}  # before the question: more come meanwhile
        result = self.n2.run(f"psql -h {ADDRESS} -U postgres -Atc 'select number from rows'")
        return sorted(confirmed - set(map(int, result.split())))

    def _confirmed(self) -> list[tuple[int, float]]:
        lines = [line.split() for line in self._log.read_text().split("\n")[:-1]]
        return [(int(number), float(at)) for number, at in lines]

    def _last_confirmed_at(self) -> float:
        """Read only the log's end: parsing all of it at each poll would slow down the starting database."""
        with self._log.open("rb") as log:
            log.seek(max(0, self._log.stat().st_size - LOG_END_BYTES))
            whole_lines = log.read().split(b"\n")[:-1]
        return float(whole_lines[-1].split()[1]) if whole_lines else 0.0

    def _wait_back(self, since: float) -> float:
        """Wait for a row after a moment; return when the first one was confirmed."""
        self.wait(lambda: self._last_confirmed_at() > since, "a row is confirmed")
        return next(at for _, at in self._confirmed() if at > since)

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Return when something is so."""
        if not poll(condition, READY_LIMIT_S, pause_s=0.05):
            raise LabError(f"{self.name}: not within {READY_LIMIT_S:g} s: {what}")

    def configure(self, system: CleanSystem) -> None:
        """Write the cluster's files, the same for both nodes."""
        raise NotImplementedError

    def start(self) -> None:
        """Start the software on nodes that have just booted."""
        raise NotImplementedError

    def switch(self) -> None:
        """Have the database moved from n2 to n1."""
        raise NotImplementedError

    def wait_ready(self, owner: str) -> None:
        """Return when a node has the database, and the other one could take it."""
        raise NotImplementedError


class PlainDatabase(Database):
    """No cluster software: a script on the next node waits for a line on its standard input."""

    name = NO_CLUSTER
    _ordered_at = 0.0

    def configure(self, system: CleanSystem) -> None:
        """There are no files."""

    def start(self) -> None:
        """Start the database on n1, the first time."""
        if not self._ordered_at:
            self.n1.run(_PLAIN_START)

    def wait_ready(self, owner: str) -> None:
        """A node is ready when it has booted."""

    @contextlib.contextmanager
    def _waiting_start(self, node: SystemdNode) -> Iterator[IO[bytes]]:
        """Yield the input of a script that waits for its order; afterwards wait for the script's end."""
        argv = _shell_on(node, f"read -r order; {_PLAIN_START}")
        with subprocess.Popen(argv, stdin=subprocess.PIPE) as script:
            yield script.stdin
        if script.returncode != 0:
            raise LabError(f"the script on {node.name} has failed")

    def after_power_cut(self) -> None:
        """Start the database on n2 when the timeout is over."""
        with self._waiting_start(self.n2) as orders:
            time.sleep(self.timeout_s)
            self._ordered_at = now_s()
            orders.write(b"\n")

    def timeout_ended_at(self, wire: Wire) -> float:
        """Return when the start was ordered."""
        return self._ordered_at

    def switch(self) -> None:
        """The last line of the stop orders the start."""
        with self._waiting_start(self.n1) as orders:
            subprocess.run(_shell_on(self.n2, _PLAIN_STOP), stdout=orders, check=True, timeout=READY_LIMIT_S)


def _shell_on(node: SystemdNode, script: str) -> list[str]:
    return ["nsenter", "--all", "--target", str(node.pid), "env", "-i", f"PATH={PATH}", "sh", "-euc", script]


class OpensvcDatabase(Database):
    """Ours, with the lease."""

    name = "opensvc_hb with disk"

    def configure(self, system: CleanSystem) -> None:
        """One service of four sections."""
        put_debs(system.root / "today")
        system.run("dpkg --install /today/opensvc-hb_*.deb /today/opensvc-hb-agent_*.deb && hbmgr keygen")
        system.run("systemctl disable opensvc-hb")
        monitor = [
            f"n{number} {link} {self.timeout_s:g}\n"
            for number in (1, 2)
            for link in (f"net eth1 239.131.50.1{number} 501{number}", f"dio /dev/slots {16 * number}")
        ]
        (system.root / "etc/opensvc/hb/nodes").write_text("n1\nn2\n")
        (system.root / "etc/opensvc/hb/monitor").write_text("".join(monitor))
        (system.root / "etc/opensvc/db.env").write_text(
            "[DEFAULT]\nservice_type = PRD\nnodes = n1 n2\n\n[hb#0]\ntype = OpenHA\n\n"
            f"[fs#0]\ntype = ext4\ndev = /dev/data\nmnt = {DATA}\n\n"
            f"[ip#0]\nipname = {ADDRESS}\nipdev = eth1\nnetmask = 24\n\n[app#0]\nunit = {UNIT}\n"
        )

    def start(self) -> None:
        """Start the daemon where it does not run; the first time the service is started on a given node."""
        is_first = self.n2.status("systemctl is-active opensvc-hb") != "active"
        for node in (self.n1, self.n2):
            node.run("systemctl start opensvc-hb")
        if is_first:
            self.n1.run("hbmgr on db", READY_LIMIT_S)

    def switch(self) -> None:
        """As a person does it."""
        self.n2.run("hbmgr switch db", READY_LIMIT_S)

    def wait_ready(self, owner: str) -> None:
        """Both nodes see both states."""
        wanted = {name: "STARTED" if name == owner else "STOPPED" for name in ("n1", "n2")}
        for node in (self.n1, self.n2):
            self.wait(
                lambda node=node: self._states(node) == wanted, f"{node.name} sees the database on {owner}"
            )

    def _states(self, node: SystemdNode) -> dict[str, str]:
        result = node.status("hbmgr status --format json")
        services = json.loads(result)["services"] if result.startswith("{") else {}
        return {name: each["state"] for name, each in services.get("db", {}).get("instances", {}).items()}


class PacemakerDatabase(Database):
    """Pacemaker over corosync, without fencing."""

    name = "pacemaker"

    def configure(self, system: CleanSystem) -> None:
        """A group of three resources."""
        members = "".join(
            MEMBER.format(name=f"n{number}", number=number, rings=f"    ring0_addr: 10.9.0.{number}\n")
            for number in (1, 2)
        )
        place = system.root / "etc/corosync"
        (place / "corosync.conf").write_text(
            COROSYNC.format(nodes=members, **corosync_timeouts_ms(self.timeout_s))
        )
        (place / "authkey").write_text("b" * 128)
        (place / "authkey").chmod(0o400)
        options = "".join(OPTION.format(name=name, value=value) for name, value in Pacemaker.options.items())
        (system.root / "srv/cib.xml").write_text(CIB.format(resources=_RESOURCES, options=options))

    def start(self) -> None:
        """Start both daemons where they do not run; n1 has the resources first."""
        is_first = self.n2.status("systemctl is-active pacemaker") != "active"
        self.n1.run("systemctl start corosync pacemaker")
        if is_first:
            self.wait(lambda: self._state(self.n1)[0] == {"n1"}, "n1 is a member")
            self.n1.run("cibadmin --replace --xml-file /srv/cib.xml")
            self.wait(lambda: self._state(self.n1)[1] == {"n1"}, "n1 has the database")
            self.n2.run("systemctl start corosync pacemaker")

    def switch(self) -> None:
        """Set the node on standby, and take that away again."""
        self.n2.run("crm_standby --node n2 --update on")
        self.wait(lambda: self._state(self.n2)[1] == {"n1"}, "n1 has the database")
        self.n2.run("crm_standby --node n2 --delete")

    def wait_ready(self, owner: str) -> None:
        """Nothing is left to be done."""
        for node in (self.n1, self.n2):
            self.wait(
                lambda node=node: self._state(node) == ({"n1", "n2"}, {owner}),
                f"{node.name} sees the database on {owner}",
            )
        self.n2.run("crm_resource --wait", READY_LIMIT_S)

    def _state(self, node: SystemdNode) -> tuple[set[str], set[str]]:
        """Return which nodes are there, and which have the database."""
        result = node.status("crm_mon --one-shot --output-as=xml")
        if not result.startswith("<"):
            return set(), set()
        document = ElementTree.fromstring(result)
        there = {
            each.get("name")
            for each in document.findall("nodes/node[@online='true'][@pending='false'][@standby='false']")
        }
        places = document.findall("resources//resource[@id='app'][@role='Started']/node")
        return there, {place.get("name") for place in places}


_RESOURCES = f"""\
<group id="db">
<primitive id="fs" class="ocf" provider="heartbeat" type="Filesystem"><instance_attributes id="fs-options">
<nvpair id="fs-device" name="device" value="/dev/data"/><nvpair id="fs-type" name="fstype" value="ext4"/>
<nvpair id="fs-directory" name="directory" value="{DATA}"/></instance_attributes></primitive>
<primitive id="ip" class="ocf" provider="heartbeat" type="IPaddr2"><instance_attributes id="ip-options">
<nvpair id="ip-ip" name="ip" value="{ADDRESS}"/><nvpair id="ip-mask" name="cidr_netmask" value="24"/>
<nvpair id="ip-nic" name="nic" value="eth1"/></instance_attributes></primitive>
<primitive id="app" class="systemd" type="{UNIT}"><operations>
<op id="app-monitor" name="monitor" interval="90s" timeout="40s"/></operations></primitive>
</group>
"""

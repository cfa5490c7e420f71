"""PostgreSQL and nginx with PHP on a cluster, the same on the plain server n3, and the clients of both.

The cluster is made by the manual's recipes, and has the default timeout. If AGENT names the files of a real
OpenSVC agent, that agent runs the services, on Debian 12: the agents need modules that later Pythons lack.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Callable, Iterable, NamedTuple

from tests.lab.agents.trees import REAL
from tests.lab.installed_lab import CleanSystem
from tests.lab.lease.resets import refused_resets
from tests.lab.server_site import INSTALL, OUR_PACKAGES, Server, Site
from tests.lab.stock.recipes import read_recipes
from tests.nodes import LabError
from tests.waiting import poll

POSTGRESQL_VERSION, PHP_VERSION, PYTHON_VERSION = ("15", "8.2", "3.11") if REAL else ("17", "8.4", "3.13")
PACKAGES = "postgresql nginx php-fpm logrotate nftables python3-psycopg2"
AGENT_PACKAGES = " psmisc net-tools iputils-ping python3-distutils udev"
CLUSTER_PACKAGES = "/today/opensvc-hb_*.deb" if REAL else OUR_PACKAGES
SERVERS = f"postgresql-{POSTGRESQL_VERSION} nginx php{PHP_VERSION}-fpm"
PYTHON = f"python3 python{PYTHON_VERSION}-minimal"
REINSTALL = "apt-get install -qq --no-install-recommends --reinstall"
DATABASE_UNIT = f"postgresql@{POSTGRESQL_VERSION}-main"
PHP_UNIT = f"php{PHP_VERSION}-fpm"
UNITS = f"{DATABASE_UNIT} {PHP_UNIT} nginx"
SERVICES = {"pg": "sql", "shop": "web"}  # with the kind of each one's client
PLAIN_ADDRESS = "192.0.2.3"
LIMIT_S = 240.0
STEADY_S = 7.0  # longer than the timeout: after an event, a late stop by the lease is still seen
GAP_MAX_S = 2.5  # between two answers of a server that serves steadily
LOCAL_DISK_BYTES = 256 << 20
# The node's own small disk, which an event can fill or break.
MOUNT_LOCAL_DISK = """
mkdir -p /mnt/local
blkid --probe /dev/disk/by-id/scsi-local || mkfs.ext4 -q -m 0 /dev/disk/by-id/scsi-local
e2fsck -y /dev/disk/by-id/scsi-local || [ $? = 1 ]
mount -o errors=remount-ro /dev/disk/by-id/scsi-local /mnt/local
for folder in /var/log /var/tmp /var/lib/opensvc /var/lib/opensvc-hb; do
    [ $folder != /var/lib/opensvc-hb ] || [ -d /usr/share/opensvc/bin ] || continue
    mkdir -p $folder
    [ -d /mnt/local$folder ] || cp --archive --parents $folder /mnt/local
    mount --bind /mnt/local$folder $folder
done
"""
# With a writable /sys, networkd would wait for udev, which these nodes lack.
PROTECT_SYS = "mount -o remount,bind,ro /sys\n"
PREPARATION = f"""
apt-get update -qq; {REINSTALL} --download-only {SERVERS} {PYTHON}
systemctl enable systemd-networkd; systemctl mask systemd-networkd-wait-online
"""
# An empty package stands for the agent's, so that apt finds no broken dependency.
AGENT_INSTALLATION = """
grep -qs ^OSVC_PYTHON= /etc/default/opensvc || echo OSVC_PYTHON=python3 >>/etc/default/opensvc
mkdir -p /var/lib/opensvc/node /var/lib/opensvc/lock /root/agent/DEBIAN
ln -sf /bin/udevadm /sbin/
systemctl mask systemd-udevd systemd-udevd-control.socket systemd-udevd-kernel.socket systemd-udev-trigger
echo 'd /dev/mapper' >/etc/tmpfiles.d/mapper.conf
printf 'Package: opensvc\\nVersion: 2\\nArchitecture: all\\n' >/root/agent/DEBIAN/control
dpkg-deb --build /root/agent; dpkg --install /root/agent.deb
[ ! -e /usr/bin/om ] || systemctl enable opensvc-agent
"""
AGENT_UNIT = """\
[Service]
Type=forking
ExecStart=/usr/bin/om daemon start
KillMode=process
[Install]
WantedBy=multi-user.target
"""
NETWORK = "[Match]\nName=eth0\n[Network]\nAddress=192.0.2.{number}/24\n"
LEFT_BEHIND = "'env.node_paths=/var/www/html /var/lib/php/sessions'"
PAGE = '<?php sleep((int) ($_GET["busy"] ?? 0)); echo "shop";\n'
PSQL = "psql postgresql://shop:secret@{host}/shop --no-align --tuples-only --command"


class Answer(NamedTuple):
    number: int
    at: float


def _with_our_versions(command: str) -> str:
    """The manual's recipes have the versions of Debian 13."""
    return re.sub(r"(?<=postgresql[@/])17", POSTGRESQL_VERSION, command).replace(
        "php8.4", f"php{PHP_VERSION}"
    )


def now_s() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def on_each(nodes: Iterable[Server], action: Callable[[Server], object]) -> None:
    """Act on all nodes at the same time."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, nodes))


def type_on(nodes: Iterable[Server], script: str) -> None:
    on_each(nodes, lambda node: node.run(script, LIMIT_S))


class WeekServer(Server):
    """A server with networkd, and with a disk of its own for the logs and the cluster's state."""

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        root = self.system.root
        with (root / "etc/hardware").open("a") as hardware:
            hardware.write(MOUNT_LOCAL_DISK + PROTECT_SYS)
        (root / "etc/systemd/network/eth0.network").write_text(NETWORK.format(number=self.name[1:]))

    def resets(self) -> list[str]:
        """The log is on the node's own disk, so a reset during a shutdown is seen after the next boot."""
        return refused_resets(Path(f"/proc/{self.pid}/root"))


class Week(Site):
    """The site; `begin` makes its services, and starts the clients."""

    node_names = ("n1", "n2", "n3")
    suite = "bookworm" if REAL else "trixie"

    def __init__(self) -> None:
        super().__init__("week", PACKAGES + (AGENT_PACKAGES if REAL else ""), PREPARATION)
        self._recipes = read_recipes()

    def install(self, system: CleanSystem) -> None:
        if not REAL:
            super().install(system)
            return
        subprocess.run(["cp", "--archive", f"{REAL}/.", system.root], check=True)
        (system.root / "etc/systemd/system/opensvc-agent.service").write_text(AGENT_UNIT)
        system.run(f"{PREPARATION}{AGENT_INSTALLATION}dpkg --install {CLUSTER_PACKAGES}{INSTALL}")

    def make_server(self, root: Path, disks: dict[str, str]) -> Server:
        image = root.with_suffix(".img")
        image.touch()
        os.truncate(image, LOCAL_DISK_BYTES)
        return WeekServer(root, self.client, {**disks, "local": self.attach(image)})

    def begin(self, workdir: Path) -> None:
        self.boot(workdir, SERVICES)
        self.active, self.spare, self.plain = self.nodes
        self.push(self._report_failure)
        self.active.run("hbmgr setup n2 --disk /dev/disk/by-id/scsi-hb", LIMIT_S)
        nodes_by_prompt = {"both": self.nodes, "n1": (self.active, self.plain)}
        for name in SERVICES:
            for line in self._recipes[name].preparation:
                prompt, _, command = line.strip().partition("# ")
                # Beside an agent, `add` does not send the site's files.
                nodes = self.nodes if REAL and name == "shop" else nodes_by_prompt[prompt]
                type_on(nodes, _with_our_versions(command))
        for node in self.nodes if REAL else self.servers:
            (node.system.root / "srv/shop/index.php").write_text(PAGE)
        for node in self.servers:
            self.client.run(
                f"{PSQL.format(host=f'192.0.2.{node.name[1:]}')} 'create table rows (number int)'"
            )
        for name in SERVICES:
            self.active.run(self._add_command(name), LIMIT_S, presses_enter=True)
        self._start_clients()
        self.wait_until_protected()

    def _add_command(self, service: str) -> str:
        command = _with_our_versions(self._recipes[service].add.partition("# ")[2])
        if service != "shop":
            return command
        if not REAL:
            return f"{command} --app-check http://{self.address('shop')}:8080/index.php"
        # An agent takes no --app-check, and only one directory for a disk.
        return f"{command.replace('DEFAULT.node_paths=/var/www/html', LEFT_BEHIND)} --mount /srv/shop/uploads"

    def address(self, service: str) -> str:
        return self._recipes[service].address

    # -- the clients ------------------------------------------------------------------------------

    def _start_clients(self) -> None:
        root = self.client.system.root
        shutil.copy(Path(__file__).parents[1] / "programs/week_clients.py", root / "srv")
        self._log = root / "srv/answers"
        self._log.touch()
        targets = []
        for name, kind in SERVICES.items():
            targets += [f"{name}={kind}:{self.address(name)}", f"plain-{name}={kind}:{PLAIN_ADDRESS}"]
        options = "--property DefaultDependencies=no --property StandardOutput=append:/srv/answers"
        self.client.run(f"systemd-run {options} python3 /srv/week_clients.py {' '.join(targets)}")

    def answers(self, client: str) -> list[Answer]:
        rows = (line.split() for line in self._log.read_text().split("\n")[:-1])
        return [Answer(int(number), float(at)) for name, number, at in rows if name == client]

    def longest_wait_s(self, client: str, since: float) -> float:
        times = [since, *(answer.at for answer in self.answers(client) if answer.at > since), now_s()]
        return max(end - begin for begin, end in zip(times, times[1:]))

    def wait_until_served(self, seconds: float = STEADY_S) -> None:
        """Return when all clients have been served for so long, beginning now or later."""
        began_at = now_s()

        def waiting() -> list[str]:
            since = max(began_at, now_s() - seconds)
            clients = [*SERVICES, *(f"plain-{name}" for name in SERVICES)]
            return [
                client for client in clients if self.longest_wait_s(client, since) > min(GAP_MAX_S, seconds)
            ]

        if not poll(lambda: now_s() > began_at + seconds and not waiting(), LIMIT_S, pause_s=0.5):
            raise LabError(f"these clients are not served: {waiting()}\n{self.report()}")

    def lost_rows(self) -> list[int]:
        confirmed = {answer.number for answer in self.answers("pg")}  # first, because more come meanwhile
        query = f"{PSQL.format(host=self.address('pg'))} 'select number from rows'"
        return sorted(confirmed - set(map(int, self.client.shell(query).check().out.split())))

    # -- the cluster ------------------------------------------------------------------------------

    @property
    def pair(self) -> tuple[Server, Server]:
        return self.active, self.spare

    @property
    def servers(self) -> tuple[Server, Server]:
        """The two nodes that serve clients."""
        return self.active, self.plain

    def report(self) -> str:
        command = "hbmgr status; hbmgr events | tail -n 40"
        return "\n".join(f"{node.name}: {node.status(command)}" for node in self.pair)

    def _report_failure(self, error_type: object, *_details: object) -> None:
        """The journals are on the nodes' own disks, so the test's evidence lacks them."""
        if error_type is not None:
            print(self.report())

    def services_on(self, node: Server) -> set[str]:
        """Ask the kernel, because the node's daemon may be away."""
        addresses = node.status("ip -brief address")
        return {name for name in SERVICES if f" {self.address(name)}/" in addresses}

    def processes(self) -> str:
        """Return a text that changes with each new start of an application on the active node."""
        return self.active.status(
            f"systemctl show --property MainPID,ExecMainStartTimestampMonotonic {UNITS}"
        )

    def wait_until_moved(self, services: Iterable[str] = SERVICES) -> None:
        self.spare.wait_for(lambda: self.services_on(self.spare) >= set(services), "a move", LIMIT_S)

    def wait_until_protected(self) -> None:
        """Return when both nodes say that each service could move, and neither is frozen."""

        def is_protected(node: Server) -> bool:
            services = (node.daemon_status() or {}).get("services", {})
            return services.keys() == SERVICES.keys() and all(
                service["protection"] == "protected" and not service["instances"][node.name]["frozen"]
                for service in services.values()
            )

        if not poll(lambda: all(map(is_protected, self.pair)), LIMIT_S, pause_s=2.0):
            raise LabError(f"the cluster is not protected again by itself\n{self.report()}")

    def gather(self) -> None:
        """Have both services run on one node, which is then the active one."""
        if "pg" in self.services_on(self.spare):
            self.active, self.spare = self.spare, self.active
        if "shop" in self.services_on(self.spare):
            self.active.run(f"hbmgr switch shop --to {self.active.name}", LIMIT_S)
            self.wait_until_protected()
        self.wait_until_served(1.0)

    def keep_processors_busy(self, count: int) -> None:
        """Start processes that compute until the site is closed."""
        for _ in range(count):
            process = subprocess.Popen(["sh", "-c", "while :; do :; done"], start_new_session=True)
            self.callback(process.wait)
            self.callback(process.kill)

"""PostgreSQL and nginx with PHP on a cluster, the same on the plain server n3, and the clients of both.

The cluster is made by the manual's recipes, and has the default timeout. If AGENT names the files of a real
OpenSVC agent, that agent runs the services, on Debian 12: the agents need modules that later Pythons lack.
"""

import re
import shutil
from pathlib import Path
from typing import ClassVar

from tests.lab.agents.trees import REAL
from tests.lab.installed_lab import CleanSystem
from tests.lab.lease.resets import JUDGE, refused_resets
from tests.lab.rack import Server, disk_path
from tests.lab.real_agent_system import AGENT_PACKAGES, put_agent
from tests.lab.server_site import INSTALL, OUR_PACKAGES, Site
from tests.lab.stock.recipes import read_recipes
from tests.lab.watch import Parts
from tests.lab.week.week_base import ADD_SUDO_USER, LIMIT_S, WAKING_LIMIT_S, BaseWeek, Trait, type_on
from tests.nodes import on_each

POSTGRESQL_VERSION, PHP_VERSION, PYTHON_VERSION = ("15", "8.2", "3.11") if REAL else ("17", "8.4", "3.13")
PACKAGES = "postgresql nginx php-fpm logrotate nftables python3-psycopg2 sudo"
CLUSTER_PACKAGES = "/today/opensvc-hb_*.deb" if REAL else OUR_PACKAGES
PYTHON = f"python3 python{PYTHON_VERSION}-minimal"
REINSTALL = "apt-get install -qq --no-install-recommends --reinstall"
DATABASE_UNIT = f"postgresql@{POSTGRESQL_VERSION}-main"
PHP_UNIT = f"php{PHP_VERSION}-fpm"
UNITS = f"{DATABASE_UNIT} {PHP_UNIT} nginx"
SERVICES = {"pg": "sql", "shop": "web"}  # with the kind of each one's client
PLAIN_ADDRESS = "192.0.2.3"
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
ENABLE_NETWORKD = "systemctl enable systemd-networkd; systemctl mask systemd-networkd-wait-online\n"
NETWORK = "[Match]\nName=eth0\n[Network]\nAddress=192.0.2.{number}/24\n"
LEFT_BEHIND = "'env.node_paths=/var/www/html /var/lib/php/sessions'"
PAGE = '<?php sleep((int) ($_GET["busy"] ?? 0)); echo "shop";\n'
PSQL = "psql postgresql://shop:secret@{host}/shop --no-align --tuples-only --command"


def _with_our_versions(command: str) -> str:
    """The manual's recipes have the versions of Debian 13."""
    return re.sub(r"(?<=postgresql[@/])17", POSTGRESQL_VERSION, command).replace(
        "php8.4", f"php{PHP_VERSION}"
    )


class WeekServer(Server):
    """A server with networkd, and with a disk of its own for the logs and the cluster's state."""

    def __init__(self, *arguments) -> None:
        super().__init__(*arguments)
        self.system.write({"etc/systemd/network/eth0.network": NETWORK.format(number=self.number)})

    def hardware(self) -> str:
        return super().hardware() + MOUNT_LOCAL_DISK + PROTECT_SYS

    def resets(self) -> list[str]:
        """The log is on the node's own disk, so a reset during a shutdown is seen after the next boot."""
        return refused_resets(Path(f"/proc/{self.pid}/root"))


class Week(Site, BaseWeek):
    """The site; `begin` makes its services, and starts the clients."""

    node_names = ("n1", "n2", "n3")
    suite = "bookworm" if REAL else "trixie"
    server_type = WeekServer
    own_disks: ClassVar = {"local": 256 << 20}
    label = "week"
    packages = PACKAGES + (AGENT_PACKAGES if REAL else "")
    upgraded = PYTHON  # the nodes have no network, so they get these packages beforehand
    traits = Trait.PLAIN_SERVER | Trait.DATA_DISK
    services = tuple(SERVICES)
    disk_names = services
    units = (DATABASE_UNIT, PHP_UNIT, "nginx")
    timeout_s = 5.0
    local_folder = "/mnt/local"

    def __init__(self) -> None:
        download = f"apt-get update -qq; {REINSTALL} --download-only {self.upgraded}"
        super().__init__(self.label, self.packages, f"{download}\n{ENABLE_NETWORKD}")
        self._recipes = read_recipes()

    def install(self, system: CleanSystem) -> None:
        if not REAL:
            super().install(system)
            return
        put_agent(system)
        system.run(f"{self._preparation}dpkg --install {CLUSTER_PACKAGES}{INSTALL}")

    def begin(self, workdir: Path) -> None:
        self.boot(workdir, self.disk_names)
        self.active, self.spare, self.plain = self.nodes
        self.push(self._report_failure)
        type_on(self.pair, ADD_SUDO_USER)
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
        self.add_services()
        self._start_clients()
        for service, units in (("pg", (DATABASE_UNIT,)), ("shop", (PHP_UNIT, "nginx"))):
            self.watch.add(Parts(service, self.address(service), disk_path(service), units))
        self.watch.lost_writes = self.lost_rows
        self.wait_until_protected()

    def add_services(self) -> None:
        for name in SERVICES:
            self.active.run(self._add_command(name), LIMIT_S, presses_enter=True)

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

    @property
    def clients(self) -> list[str]:
        return [*SERVICES, *(f"plain-{name}" for name in SERVICES)]

    def stored_rows(self) -> set[int]:
        query = f"{PSQL.format(host=self.address('pg'))} 'select number from rows'"
        return set(map(int, self.client.shell(query).check().out.split()))

    # -- the cluster ------------------------------------------------------------------------------

    @property
    def servers(self) -> tuple[Server, Server]:
        """The two nodes that serve clients."""
        return self.active, self.plain

    def _report_failure(self, error_type: object, *_details: object) -> None:
        """The journals are on the nodes' own disks, so the test's evidence lacks them."""
        if error_type is not None:
            print(self.report())

    def take_resets(self) -> list[str]:
        return JUDGE.take_unexpected()

    # -- the hardware -----------------------------------------------------------------------------

    def power_on(self, node: Server) -> None:
        node.power_on()

    def shut_down(self, node: Server) -> None:
        node.shut_down()

    def pause(self, node: Server, seconds: float) -> None:
        node.pause(seconds)

    def pause_beyond_takeover(self) -> None:
        """The node wakes with mounts that the other one has taken. A container cannot reset itself."""
        former_resets = self.active.resets()
        with self.watch.excusing(self.active.name):
            on_each(self.servers, lambda node: node.pause(2 * self.timeout_s))
            self.active.wait_for(
                lambda: self.active.resets() != former_resets, "its guardian decides a reset", WAKING_LIMIT_S
            )
            self.active.kill()
        self.active.power_on()

    def set_cable(self, node: Server, is_connected: bool) -> None:
        node.set_carrier(has_carrier=is_connected)

    def set_lease_storage(self, is_connected: bool) -> None:
        running = [node for node in self.pair if node.pid]
        on_each(running, lambda node: node.set_disks(["hb"], are_connected=is_connected))

    def set_data_disk(self, is_connected: bool) -> None:
        self.active.set_disks(["pg"], are_connected=is_connected)

    def set_udp(self, is_connected: bool) -> None:
        chain = "add table inet week; add chain inet week input { type filter hook input priority 0; }"
        drop = f"nft '{chain}; add rule inet week input meta l4proto udp drop'"
        type_on(self.pair, "nft delete table inet week" if is_connected else drop)

"""Twelve of Debian's servers are added by the manual's recipes, and lose nothing that they have acknowledged.

They share each switch and each fault, so this is one test.
"""

import json
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.rack import Server
from tests.lab.server_site import Site
from tests.lab.stock.recipes import read_recipes
from tests.lab.stock.stock_clients import CLIENTS, UPLOAD_PAGE
from tests.lab.watch import Outcome, Parts
from tests.waiting import poll

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

SERVERS = """
postgresql-17 mariadb-server redis-server nginx php8.4-fpm apache2 postfix dovecot-core dovecot-imapd samba
winbind mosquitto bind9 haproxy rabbitmq-server cups cups-daemon
"""
PACKAGES = f"postgresql php-fpm smbclient mosquitto-clients bind9-dnsutils cups-bsd python3-pika {SERVERS}"
REINSTALL = f"apt-get install -qq --no-install-recommends --reinstall {' '.join(SERVERS.split())}"
LIMIT_S = 600.0
TIMEOUT_S = 20
DISKS = [name for name in CLIENTS if name != "proxy"]
DATABASES = ("pg", "maria", "redis")
QUEUED_FOR = "later@elsewhere.example"


def wait_until_none(problem: Callable[[], str]) -> None:
    """Print each new problem, because the test's own time limit may end the wait."""
    texts = [""]

    def has_ended() -> bool:
        text = problem()
        if text != texts[-1]:
            print(f"{time.strftime('%T')} {text or 'the wait has ended'}")
            texts.append(text)
        return not text

    assert poll(has_ended, LIMIT_S, pause_s=3), texts[-1]


class Story:
    """What happens to the site, step by step."""

    def __init__(self, site: Site) -> None:
        self.client = site.client
        self.n1, self.n2 = site.nodes
        self.watch = site.watch
        self.recipes = read_recipes()
        assert self.recipes.keys() == CLIENTS.keys()
        self.acknowledged: dict[str, list[str]] = {name: [] for name in CLIENTS}

    def type(self, lines: list[str]) -> None:
        for line in lines:
            prompt, _, command = line.strip().partition("# ")
            for node in {"both": (self.n1, self.n2), "n1": (self.n1,)}[prompt]:
                node.run(command, LIMIT_S, presses_enter=True)

    def store(self, item: str, names=tuple(CLIENTS), host: str = "", may_fail: bool = False) -> None:
        """Have the clients store a word, all at once."""

        def store_one(name: str) -> None:
            script = (
                f"HOST={host or self.recipes[name].address} ITEM={item}; {CLIENTS[name].store}; echo stored"
            )
            if "stored" in (self.client.status if may_fail else self.client.run)(script):
                self.acknowledged[name].append(item)

        (self.client.system.root / "root" / item).write_text(f"{item}\n")
        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(store_one, names))

    def listed(self, name: str) -> str:
        variables = f"HOST={self.recipes[name].address} ITEMS='{' '.join(self.acknowledged[name])}'"
        return self.client.status(f"{variables}; {CLIENTS[name].list_items}")

    def missing_items(self) -> str:
        for name, items in self.acknowledged.items():
            found = self.listed(name)
            if not all(item in found for item in items):
                return f"{name} has acknowledged {items}, and has: {found}"
        return ""

    def expect_data_on(self, node: Server, names=tuple(CLIENTS)) -> None:
        def misplaced() -> str:
            services = json.loads(node.status("hbmgr status --format json"))["services"]
            states = {name: services[name]["instances"][node.name]["state"] for name in names}
            return "" if set(states.values()) == {"STARTED"} else f"on {node.name}: {states}"

        wait_until_none(misplaced)
        wait_until_none(self.missing_items)
        assert QUEUED_FOR in node.run("postqueue -p")

    def expect_protected(self) -> None:
        """Have the nodes compare themselves now; then neither may have a finding."""

        def complaint(node: Server) -> str:
            if node.status("hbmgr health >/dev/null && echo fine"):
                return ""
            return f"{node.name}: {node.status('hbmgr status')}"

        print(self.n1.status("hbmgr check", LIMIT_S))
        wait_until_none(lambda: complaint(self.n1) or complaint(self.n2))

    def expect_unprotected(self, node: Server) -> None:
        print(node.status("hbmgr status"))
        node.run("! hbmgr health")

    def units(self, name: str) -> tuple[str, ...]:
        units = re.findall(r"(?m)^unit = (.*)", self.n1.run(f"cat /etc/opensvc/{name}.env"))
        return tuple(unit.removesuffix(".service") for unit in units)

    def move_all(self, node: Server) -> None:
        node.run(f"hbmgr switch {','.join(CLIENTS)} --to {node.name}", LIMIT_S)
        self.expect_data_on(node)

    # -- the steps --------------------------------------------------------------------------------

    def prepare(self) -> None:
        self.n1.run(f"hbmgr setup n2 --disk /dev/disk/by-id/scsi-hb --timeout {TIMEOUT_S}", LIMIT_S)
        for recipe in self.recipes.values():
            self.type(recipe.preparation)
        files = self.n1.system.root
        (files / "srv/shop/upload.php").write_text(UPLOAD_PAGE)
        (self.client.system.root / "root/update.key").write_text((files / "etc/bind/update.key").read_text())
        self.n1.run(f"echo text | sendmail {QUEUED_FOR}")
        self.store("before-add", DISKS, host="192.0.2.1")
        # `add` proposes the node with more data, and the sizes of Samba's own files vary.
        self.client.run("smbclient //n1/share -U bob%secret -c 'put /usr/bin/bash large'")

    def add(self) -> None:
        self.type([recipe.add for recipe in self.recipes.values()])
        self.expect_data_on(self.n1)
        self.watch.add(
            *(Parts(name, self.recipes[name].address, units=self.units(name)) for name in DATABASES)
        )
        self.watch.lost_writes = self.missing_items
        self.store("after-add")
        self.expect_protected()

    def restore(self) -> None:
        for name in DATABASES:
            backup, restore = self.recipes[name].later_blocks
            self.type(backup)
            self.store("after-backup", [name])
            self.type(restore)
            self.acknowledged[name].remove("after-backup")
            assert "after-backup" not in self.listed(name)
        self.expect_data_on(self.n1)

    def mount_on_the_spare_node(self) -> None:
        """No command gives the disk to a second node, and neither does a new daemon."""
        self.n2.run("hbmgr off redis && hbmgr mount redis && hbmgr mount redis", LIMIT_S)
        for command in ("hbmgr mount redis", "hbmgr on redis", "hbmgr remove redis", "svcmgr -s redis thaw"):
            assert "hbmgr unmount redis" in self.n1.run(f"! {command} 2>&1", LIMIT_S)
        self.n1.status("hbmgr on --all", LIMIT_S)  # this order reaches the daemons
        self.n1.run("! mountpoint /var/lib/redis")
        self.n1.status("hbmgr off redis", LIMIT_S)
        self.n2.run("systemctl restart opensvc-hb", LIMIT_S)
        self.n1.run("! mountpoint /var/lib/redis")
        self.n2.run("mountpoint /var/lib/redis && ! systemctl is-active redis-server")
        self.n1.run("hbmgr unmount redis && hbmgr unmount redis && hbmgr on redis", LIMIT_S)
        self.move_all(self.n1)

    def move_further_data(self) -> None:
        """A short write outside the disk is reported, and the manual's command ends the report."""
        ((create, move),) = self.recipes["files"].later_blocks
        share = r"printf '[archive]\npath = /srv/archive\nread only = no\n' >>/etc/samba/smb.conf"
        self.type([create, f"both# {share}", "n1# systemctl reload smbd"])
        put = "(echo put /root/after-add brief; sleep 10) | smbclient //192.0.2.17/archive -U bob%secret"
        self.client.run(put)
        assert "hbmgr move-data files /srv/archive" in self.n1.status("hbmgr check", LIMIT_S)
        self.type([move, move])
        self.expect_protected()

    def switch(self) -> None:
        self.store("before-switch")
        self.move_all(self.n2)
        assert self.n2.run("cat /srv/archive/before-add /srv/archive/brief") == "before-add\nafter-add\n"
        self.expect_protected()

    def cut_power(self) -> None:
        self.store("before-cut")
        self.n2.kill()
        self.expect_data_on(self.n1)
        self.expect_unprotected(self.n1)
        self.n2.power_on()
        self.expect_protected()

    def lose_data_disks(self) -> None:
        self.store("before-loss")
        self.n1.set_disks(DISKS, are_connected=False)
        self.store("during-loss", [name for name in CLIENTS if name != "mqtt"], may_fail=True)
        self.expect_data_on(self.n2, DISKS)
        self.expect_unprotected(self.n2)
        self.n1.set_disks(DISKS, are_connected=True)
        self.move_all(self.n2)
        self.expect_protected()

    def upgrade(self) -> None:
        """The packages' scripts run on the spare node, and then under the running services."""
        self.store("before-upgrade")
        for node in (self.n1, self.n2):
            node.run(f"{REINSTALL} --no-download", 2 * LIMIT_S)
            self.expect_data_on(self.n2)
        self.expect_protected()
        self.n1.run(
            "hbmgr check >/dev/null 2>&1; test ! -e /var/lib/mysql && ls /var/lib/mysql.unmounted-*", LIMIT_S
        )
        self.store("after-upgrade")
        self.move_all(self.n1)
        self.expect_protected()

    def remove(self) -> None:
        """The commands that `remove` prints bring the data back without the cluster."""
        self.store("before-remove")
        for name, recipe in self.recipes.items():
            units = self.units(name)
            mounts = re.findall(r"(?m)^    (mount .*)", self.n1.run(f"hbmgr remove {name}", LIMIT_S))
            address = f"ip address add {recipe.address}/24 dev eth0"
            self.n1.run("\n".join([*mounts, address, f"systemctl start {' '.join(units)}"]), LIMIT_S)
        wait_until_none(self.missing_items)


STEPS = {
    Story.prepare: Outcome.STAYS,
    Story.add: Outcome.STAYS,
    Story.restore: Outcome.STAYS,
    Story.mount_on_the_spare_node: Outcome.MAY_MOVE,
    Story.move_further_data: Outcome.STAYS,
    Story.switch: Outcome.MAY_MOVE,
    Story.cut_power: Outcome.MAY_MOVE,
    Story.lose_data_disks: Outcome.MAY_MOVE,
    Story.upgrade: Outcome.MAY_MOVE,
    Story.remove: Outcome.STAYS,
}


@pytest.mark.timeout(2400)
def test_stock_applications_keep_all_that_they_have_acknowledged(workdir, needs_root):
    with Site("twelve-servers", PACKAGES, f"apt-get update -qq; {REINSTALL} --download-only") as site:
        site.boot(workdir, DISKS)
        site.watch.play(Story(site), STEPS)

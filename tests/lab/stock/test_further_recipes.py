"""The manual's recipes for a major upgrade, a full disk, a larger disk and dnsmasq work as they are typed."""

import os
import re
from pathlib import Path

import pytest

from tests import released
from tests.lab.server_site import DISK_BYTES, Site
from tests.lab.watch import Outcome
from tests.waiting import poll

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

LIMIT_S = 300.0
OLD_POSTGRESQL = """
grep -m1 ' trixie ' /etc/apt/sources.list | sed s/trixie/bookworm/ >/etc/apt/sources.list.d/old.list
apt-get update -qq; apt-get install -qq --no-install-recommends postgresql-15
apt-get install -qq --download-only postgresql-17
echo 'APT::Get::Assume-Yes "true";' >/etc/apt/apt.conf.d/yes  # apt drops an Enter that was typed ahead
"""


class Story:
    """What happens to the site, in this order."""

    def __init__(self, site: Site, image: Path) -> None:
        self.client = site.client
        self.n1, self.n2 = site.nodes
        self.image = image

    def type(self, lines: list[tuple[str, str]]) -> None:
        assert lines
        for prompt, command in lines:
            for node in (self.n1, self.n2):
                if prompt in ("both", node.name):
                    node.run(command, LIMIT_S, presses_enter=True)

    def sql(self, query: str) -> str:
        return self.client.status(f'PGCONNECT_TIMEOUT=5 psql -h 192.0.2.11 -U postgres -qAtc "{query}"')

    def add(self) -> None:
        self.n1.run("hbmgr setup n2 --disk /dev/disk/by-id/scsi-hb --timeout 20", LIMIT_S)
        self.n1.run("pg_conftool set listen_addresses '*'")
        self.n1.run("echo 'host all all samenet trust' >>/etc/postgresql/15/main/pg_hba.conf")
        options = "--unit postgresql@15-main --ip 192.0.2.11 --disk /dev/disk/by-id/scsi-pg --data-from n1"
        output = self.n1.run(f"hbmgr add pg {options}", LIMIT_S, presses_enter=True)
        self.sql("create table words as select 'old'")
        lacking = re.findall(r"(?m)^  (?:files|listening units|scheduled jobs): (.*)", output)
        assert lacking == ["/etc/hardware"], "only the lab's own script differs"

    def upgrade(self) -> None:
        self.type(lines_of("3-run/recipes.md", "Upgrade PostgreSQL"))
        assert self.sql("table words; show server_version").startswith("old\n17")

    def fill_and_grow(self) -> None:
        mount, *start = lines_of("3-run/disks.md", "If a data disk is full")
        self.n1.status("cat /dev/zero >/var/lib/postgresql/filler; sync /var/lib/postgresql/filler", LIMIT_S)
        self.n1.status("hbmgr switch pg", LIMIT_S)
        assert poll(lambda: mount[1] in self.n1.status("hbmgr status --all"), LIMIT_S, pause_s=3.0)
        print(self.n1.status("hbmgr status"))
        self.type([mount])
        self.n1.run("rm /var/lib/postgresql/filler")
        self.type(start)
        assert self.sql("table words") == "old"
        os.truncate(self.image, 2 * DISK_BYTES)
        self.type([("both", "losetup --set-capacity /dev/disk/by-id/scsi-pg")])
        self.type(lines_of("3-run/disks.md", "Grow a shared disk"))
        assert int(self.n1.run("findmnt -nbo SIZE /var/lib/postgresql")) > DISK_BYTES

    def serve_names(self) -> None:
        self.n1.run("echo host-record=printer.lan,192.0.2.150 >/etc/dnsmasq.d/names.conf")
        self.type(lines_of("3-run/recipes.md", "DNS and DHCP"))
        self.client.run("echo nameserver 192.0.2.53 >/etc/resolv.conf; getent hosts printer.lan")

    def cut_power(self) -> None:
        self.n1.kill()
        assert poll(lambda: self.sql("table words") == "old", LIMIT_S, pause_s=2.0)
        self.client.wait("getent hosts printer.lan", "192.0.2.150")


def lines_of(page: str, heading: str) -> list[tuple[str, str]]:
    """Return the prompt and the command of each line below a heading."""
    section = (released.TOP / "docs" / page).read_text().partition(f"# {heading}")[2].partition("\n#")[0]
    return re.findall(r"(?m)^    (\w+)# (.*)", section)


STEPS = {
    Story.add: Outcome.STAYS,
    Story.upgrade: Outcome.MAY_MOVE,
    Story.fill_and_grow: Outcome.MAY_MOVE,
    Story.serve_names: Outcome.UNTOUCHED,
    Story.cut_power: Outcome.MAY_MOVE,
}


@pytest.mark.timeout(1200)
def test_rows_and_names_are_served_after_the_recipes_and_a_power_cut(workdir, needs_root):
    with Site("further-recipes", "postgresql-common dnsmasq", OLD_POSTGRESQL) as site:
        site.boot(workdir, ["pg"])
        site.watch.play(Story(site, workdir / "pg.img"), STEPS)

"""The last release drives the real agent in AGENT, by files written by hand, and is upgraded node by node.

The file has no `test_` in its name, because only the stage `agent-1.8` has an agent for it.
"""

import uuid
from pathlib import Path

import pytest

from opensvc_hb import __version__
from opensvc_hb.node.installed_agent import Family, find_agent
from tests import released
from tests.built_packages import put_debs
from tests.lab.agents.trees import REAL
from tests.lab.installed_lab import CleanSystem
from tests.lab.rack import Server
from tests.lab.real_agent_system import AGENT_PACKAGES, put_agent
from tests.lab.server_site import INSTALL, Site
from tests.lab.watch import Outcome, Parts

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

LIMIT_S = 180.0
ADDRESSES = {"checked": "192.0.2.13", "unchecked": "192.0.2.14"}
SERVICE_FILE = """\
[DEFAULT]
nodes = n1 n2
create_pg = false
id = {id}
[ip#1]
ipname = {address}
ipdev = eth0
[fs#1]
type = ext4
dev = /dev/disk/by-id/scsi-{name}
mnt = /srv/{name}
[app#1]
script = /opt/{name}
start = 1
stop = 1
{check}
[hb#0]
type = openha
"""
LAUNCHER = """\
#!/bin/sh
case $1 in
start) redis-server --bind {address} --protected-mode no --dir /srv/{name} --daemonize yes \\
    --appendonly yes --appendfsync always ;;
stop) redis-cli -h {address} shutdown; : ;;
status) pgrep -f '^redis-server {address}' >/dev/null ;;
esac
"""


class ReleasedAgentSite(Site):
    """The agents need modules that the Python of Debian 13 lacks."""

    suite = "bookworm"

    def __init__(self, source: Path) -> None:
        super().__init__("agent-upgrade", f"redis-server {AGENT_PACKAGES}")
        self._source = source
        self.is_agent_2 = find_agent(Path(REAL)).family is Family.V2

    def build_packages(self, folder: Path) -> None:
        put_debs(folder.with_name("released"), self._source)
        put_debs(folder)

    def install(self, system: CleanSystem) -> None:
        put_agent(system)
        system.run(f"systemctl mask redis-server; dpkg --install /released/opensvc-hb_*.deb{INSTALL}")

    def write_service(self, name: str) -> None:
        check = "check = 1" if name == "checked" else ""
        text = SERVICE_FILE.format(name=name, address=ADDRESSES[name], check=check, id=uuid.uuid4())
        self.nodes[0].run(f"mkfs.ext4 -q /dev/disk/by-id/scsi-{name}")
        for node in self.nodes:
            root = node.system.root
            (root / "opt" / name).write_text(LAUNCHER.format(name=name, address=ADDRESSES[name]))
            (root / f"etc/opensvc/{name}.conf").write_text(text)
            node.run(f"chmod +x /opt/{name}; mkdir /srv/{name}")
            if not self.is_agent_2:
                node.run(f"ln -s /usr/bin/svcmgr /etc/opensvc/{name}")

    def redis(self, command: str) -> list[str]:
        """Return the answer of each service."""
        return [self.client.run(f"redis-cli -e -h {address} {command}") for address in ADDRESSES.values()]


def _is_protected_on(node: Server) -> bool:
    services = (node.daemon_status() or {}).get("services", {}).values()
    states = [(it["protection"], it["instances"][node.name]["state"]) for it in services]
    return states == [("protected", "STARTED")] * len(ADDRESSES)


def _upgrade(node: Server) -> None:
    assert node.daemon_status()["version"] == released.shown_version(released.LAST)
    node.run("dpkg --install /today/opensvc-hb_*.deb", LIMIT_S)
    node.wait_for(lambda: (node.daemon_status() or {}).get("version") == __version__, "the new daemon")
    node.run("hbmgr check", LIMIT_S)


def test_upgrade_restarts_no_service_and_the_cluster_survives_a_power_cut(workdir, needs_root, source_of):
    with ReleasedAgentSite(source_of(released.LAST)) as site:
        site.boot(workdir, ADDRESSES)
        n1, n2 = site.nodes
        for name in ADDRESSES:
            site.write_service(name)
        n1.run("hbmgr setup n2 --disk /dev/disk/by-id/scsi-hb --timeout 20", LIMIT_S)
        for name in ADDRESSES:
            for node in site.nodes if site.is_agent_2 else ():
                node.run(f"om {name} thaw --local")
            n1.run(f"hbmgr on {name}", LIMIT_S)
        site.redis("rpush words before")
        for name, address in ADDRESSES.items():
            site.watch.add(Parts(name, address, commands=(f"redis-server {address}",)))

        for node in site.nodes:
            with site.watch.expecting(Outcome.UNTOUCHED):
                _upgrade(node)
                n1.wait_for(lambda: _is_protected_on(n1), "both services are protected")

        site.redis("rpush words after")
        n1.kill()
        for name in ADDRESSES:
            n2.wait_state(name, "STARTED", LIMIT_S)
        assert [words.split() for words in site.redis("lrange words 0 -1")] == [["before", "after"]] * 2
        n1.power_on()
        n2.wait_for(lambda: _is_protected_on(n2), "both services are protected again")

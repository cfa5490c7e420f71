"""A cluster of the last release runs a unit and compose stacks, and is upgraded as the manual says.

No service restarts. Afterwards the cluster survives a switch and a power cut.
"""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from opensvc_hb import __version__
from tests import released
from tests.built_packages import put_debs
from tests.lab.installed_lab import CleanSystem
from tests.lab.rack import Server
from tests.lab.server_site import INSTALL, Site
from tests.lab.stacks.stack_files import PROXY, plain_stack
from tests.lab.stacks.stack_host import ADDRESS, LIMIT_S, PACKAGES, SERVICE, StackHost, wait_until_none
from tests.lab.watch import Outcome, Parts

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1500)]

REDIS_ADDRESS = "192.0.2.13"
REDIS = f"redis-cli -e --no-auth-warning -a secret -h {REDIS_ADDRESS}"
PREPARE_REDIS = """
redis-cli -e config set bind '*' requirepass secret
redis-cli -e -a secret config set appendonly yes appendfsync always && redis-cli -e -a secret config rewrite
"""
# Without its lists, apt fetches nothing on the nodes, which have no network.
MORE_PACKAGES = """
apt-get update -qq; apt-get install -qq --no-install-recommends redis-server {}; rm -r /var/lib/apt/lists/*
"""
VENV = "/opt/opensvc-hb"
PIP_INSTALL = f"{VENV}/bin/python -m pip install --quiet --no-index"
SHOW_DAEMON = "systemctl show --property MainPID,NeedDaemonReload opensvc-hb"


class ReleasedSite(Site):
    """The nodes have the last release, whose source tree is `source`."""

    installer = ""  # its Debian package

    def __init__(self, source: Path) -> None:
        super().__init__("docker-host", PACKAGES, MORE_PACKAGES.format(self.installer))
        self.source = source

    def upgrade(self) -> None:
        raise NotImplementedError


class AnsibleSite(ReleasedSite):
    """The client has the cluster's folder, and runs the playbook that today's package ships."""

    installer = "ansible-core"

    def build_packages(self, folder: Path) -> None:
        put_debs(folder, self.source)

    def upgrade(self) -> None:
        folder = self.client.system.root / "root/shop"
        put_debs(folder / "packages")
        etc = self.nodes[0].system.root / "etc/opensvc"
        for subfolder, files in (
            ("hb", [etc / "hb/nodes", etc / "hb/monitor"]),
            ("services", [*etc.glob("*.env"), *etc.glob("*.conf")]),
        ):
            (folder / subfolder).mkdir()
            for file in files:
                if file.name != "node.conf":
                    shutil.copy(file, folder / subfolder)
        self.client.run(
            "cd /root/shop; rm packages/*-openha_*; dpkg --extract packages/opensvc-hb_*.deb /new"
        )
        playbook = "/new/usr/share/doc/opensvc-hb/examples/ansible-install.yml"
        command = f"HOME=/root ansible-playbook -u root -i n1,n2 {playbook} -e cluster_dir=/root/shop"
        self.client.run(command, LIMIT_S)
        assert re.findall(r"changed=(\d+)", self.client.run(command, LIMIT_S)) == ["0", "0"]


class PipSite(ReleasedSite):
    """The environment has Debian's libraries and pip, so that nothing is fetched from PyPI."""

    installer = "python3-pip"

    def build_packages(self, folder: Path) -> None:
        workdir = folder.parents[1]
        subprocess.run([released.TOP / "packaging/copy-tree", workdir / "today"], check=True)
        released.unpack(workdir / "release", released.LAST)
        build = [sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--no-build-isolation"]
        for name in ("release", "today"):
            subprocess.run([*build, "--wheel-dir", folder.with_name(name), workdir / name], check=True)

    def install(self, system: CleanSystem) -> None:
        system.run(f"{self._preparation}python3 -m venv --system-site-packages --without-pip {VENV}")
        system.run(f"{PIP_INSTALL} /release/*.whl; {VENV}/bin/hbmgr install{INSTALL}")

    def upgrade(self) -> None:
        for node in self.nodes:
            node.run(f"{PIP_INSTALL} --upgrade /today/*.whl", LIMIT_S)
            assert "warning" not in node.run(f"{VENV}/bin/hbmgr install", LIMIT_S)
            daemon = node.run(SHOW_DAEMON)
            assert "NeedDaemonReload=no" in daemon
            assert node.run(f"hbmgr install; {SHOW_DAEMON}") == f"nothing to do\n{daemon}"
            node.run("id opensvc-web; systemctl is-active opensvc-hb-sync.timer; hbmgr check", LIMIT_S)


class Host(StackHost):
    """Redis runs beside the stacks, and stores the same words."""

    def prepare(self) -> None:
        self.set_up()
        self.deploy(self.n1, {"proxy": PROXY, "blog": plain_stack("blog")}, {"blog": ["blog:/files"]})
        self.n1.run(PREPARE_REDIS)
        for command in (
            f"hbmgr add redis --unit redis-server --ip {REDIS_ADDRESS} --disk /dev/disk/by-id/scsi-redis",
            f"hbmgr add {SERVICE} --all-stacks --ip {ADDRESS} --disk /dev/disk/by-id/scsi-data",
        ):
            self.n1.run(command, LIMIT_S, presses_enter=True)
        self.find_stacks_in_service()
        self.watch.add(Parts("redis", REDIS_ADDRESS, units=("redis-server",)))
        self.expect_all_on(self.n1)
        self.expect_protected()

    def store_in_all(self, word: str) -> None:
        self.store(word)
        self.client.run(f"{REDIS} rpush words {word}")

    def expect_all_on(self, node: Server) -> None:
        self.expect_data_on(node)
        node.wait_state("redis", "STARTED", LIMIT_S)
        assert self.client.run(f"{REDIS} lrange words 0 -1").split() == self.words["blog"]

    def expect_version(self, version: str) -> None:
        def problem() -> str:
            versions = [(node.daemon_status() or {}).get("version") for node in (self.n1, self.n2)]
            return "" if versions == [version, version] else f"the daemons run {versions}"

        wait_until_none(problem)


@pytest.mark.parametrize("kind", [AnsibleSite, PipSite], ids=["ansible", "pip"])
def test_upgrade_restarts_no_service_and_the_cluster_survives_a_power_cut(
    workdir, needs_root, source_of, kind
):
    with kind(source_of(released.LAST)) as site:
        site.boot(workdir, ["data", "redis"])
        host = Host(site)
        host.prepare()
        host.expect_version(released.shown_version(released.LAST))
        host.store_in_all("before-upgrade")

        with site.watch.expecting(Outcome.UNTOUCHED):
            site.upgrade()
            host.expect_version(__version__)
            host.expect_protected()

        host.store_in_all("before-switch")
        for service in (SERVICE, "redis"):
            host.n1.run(f"hbmgr switch {service}", LIMIT_S)
        host.expect_all_on(host.n2)
        host.expect_nothing_on(host.n1)

        host.store_in_all("before-cut")
        host.n2.kill()
        host.expect_all_on(host.n1)
        host.n2.power_on()
        host.expect_protected()

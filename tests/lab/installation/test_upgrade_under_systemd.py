"""Two nodes run the release, under systemd: apt upgrades them, and removes the packages of one."""

import re
import subprocess
from pathlib import Path

import pytest

from opensvc_hb import __version__
from tests import released
from tests.built_packages import put_debs
from tests.lab.agents.trees import make_tree
from tests.lab.installed_lab import LAUNCHER, SERVICE, SUITE, SUITES, CleanSystem
from tests.lab.server_site import Site, cluster_files
from tests.lab.systemd_node import SystemdNode

# Each test first installs a system, which takes minutes on a busy machine.
pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

CLUSTER_FILES = cluster_files(timeout_s=10)
SETTINGS = "[hb]\nwait_for_peer = 5\n"
"""The administrator's own: no upgrade may stop to ask about them."""
NEEDS = "systemd-sysv dbus iproute2 python3-cryptography python3-psutil python3-lxml"
INSTALL = "apt-get install -qq --yes --no-install-recommends"
UPGRADE = f"cd /next && {INSTALL} ./opensvc-hb_*.deb ./opensvc-hb-agent_*.deb"
PURGE = "apt-get purge --yes 'opensvc-hb*'"
APT_LIMIT_S = 200.0
AGENT_UNIT = """\
[Unit]
After=multi-user.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/true

[Install]
WantedBy=multi-user.target
"""
"""As agent 2.1 has it: it waits for the target that waits for it."""
STATES = "hbmgr status | grep ^web"
PAGE_PID = "systemctl show --value --property MainPID opensvc-hb-web"
SYNC = "systemctl start opensvc-hb-sync; journalctl --quiet --output cat --unit opensvc-hb-sync"


class ReleasedSite(Site):
    """The last release and a service; today's packages lie ready in /next."""

    suite = SUITE

    def __init__(self, source: Path) -> None:
        web = {"etc/opensvc/web.env": SERVICE.format(name="web"), "srv/web": LAUNCHER.format(name="web")}
        files = {**CLUSTER_FILES, "etc/opensvc/hb/hb.conf": SETTINGS, **web}
        super().__init__(files=files, configuration="hbmgr keygen")
        self._source = source

    def build_packages(self, folder: Path) -> None:
        put_debs(folder, self._source)
        put_debs(folder.with_name("next"))


@pytest.fixture
def pair(workdir, needs_root, source_of):
    with ReleasedSite(source_of(released.LAST)) as site:
        site.boot(workdir)
        yield site.nodes


def run_steps_after_upgrade(node):
    """The released Ansible playbooks run these, also while the other node has the older release."""

    def has_joined():
        result = node.shell("hbmgr status --exit-code --format json")
        peers = result.json()["peers"].values() if result.status == 0 else ()
        return any(peer["liveness"] == "alive" and peer["same_configuration"] for peer in peers)

    node.run("hbmgr config check; systemctl enable --now opensvc-hb; hbmgr reload")
    node.wait_for(has_joined, "it has joined the cluster without an alarm")
    node.run("hbmgr check")


def must_live_apart(n1, n2):
    """The service has a control group of its own, in a scope that no restart of the daemon ends."""
    show = "grep ^0:: /proc/$(cat /run/web.pid)/cgroup"
    for node in (n2, n1):
        (n1 if node is n2 else n2).run("hbmgr switch web")
        group = node.run(show).strip()
        assert re.fullmatch(r"0::/opensvc\.slice/opensvc_runner-\d+\.scope/opensvc-web-\d+\.scope", group)
        node.run("systemctl restart opensvc-hb")
        node.wait(STATES, "STARTED")
        assert node.run(show).strip() == group


def must_refuse_removal_without_daemon(node):
    process = node.run("cat /run/web.pid")
    node.run("systemctl disable --now opensvc-hb")
    node.run("apt-mark auto python3-cryptography python3-psutil")
    packages = "dpkg-query --show --showformat='${db:Status-Status} ${Package}\\n'"
    installed = node.run(packages)
    refusal = node.run(f"! {PURGE} --autoremove 2>&1", APT_LIMIT_S)
    assert "its guardian still has services to stop" in refusal
    assert node.run(packages) == installed, "a refused removal must not take the libraries"
    node.run("systemctl start opensvc-hb")
    node.wait(STATES, "STARTED       STOPPED")
    assert node.run("/srv/web status && cat /run/web.pid") == process


def test_package_removal_keeps_a_service_running_whose_freeze_the_peer_has_acknowledged(pair):
    n1, n2 = pair
    for node in pair:
        node.run(UPGRADE, APT_LIMIT_S)
    n1.run("hbmgr unfreeze web")
    n1.wait(STATES, "STARTED")
    process = n1.run("cat /run/web.pid")
    assert "but" not in n1.run("hbmgr freeze-start web")
    n2.wait(STATES, "FROZEN_START")
    guardian = n1.run("cat /run/opensvc/guardian.lock").strip()
    for node in (n2, n1):
        node.run(f"systemctl disable --now opensvc-hb && {PURGE}", APT_LIMIT_S)
    n1.run(f"test ! -e /proc/{guardian}")
    assert n1.run("/srv/web status && cat /run/web.pid") == process


def test_package_upgrade_leaves_service_running_and_package_removal_hands_it_over(pair):
    n1, n2 = pair
    n2.wait(STATES, "FROZEN_STOP   FROZEN_STOP")
    n1.run("hbmgr unfreeze web")
    n1.wait(STATES, "STARTED")
    n2.run("hbmgr unfreeze web")
    n1.wait(STATES, "STARTED       STOPPED")
    process = n1.run("cat /run/web.pid")
    assert __version__ not in n1.run("hbmgr --version")
    n1.run("systemctl start opensvc-hb-web")
    old_page = n1.run(PAGE_PID)

    for node in (n1, n2):
        node.run(UPGRADE, APT_LIMIT_S)
        assert __version__ in node.run("hbmgr --version")
        assert node.run("cat /etc/opensvc/hb/hb.conf") == SETTINGS
        for each in (n1, n2):
            each.wait(STATES, "STARTED       STOPPED")
        run_steps_after_upgrade(node)
        assert n1.run("/srv/web status && cat /run/web.pid") == process
        if node is n1:
            versions = f"n1 runs {__version__}, n2 runs {released.shown_version(released.LAST)}"
            n1.wait("hbmgr status", f"the versions differ: {versions}")
    assert n1.run(PAGE_PID) not in (old_page, "0\n"), "the page's server must run the new program"
    assert n2.run(PAGE_PID) == "0\n", "an upgrade starts no page that was off"
    n1.wait("hbmgr status | grep -q 'versions differ' || echo same", "same")
    assert "STOPPED -> STARTING" not in n2.run("hbmgr events web --all")
    must_live_apart(n1, n2)
    n1.run("rm /bin/kill; systemctl reload opensvc-hb")  # a minimal system lacks procps
    assert "opensvc-hb-sync.timer" in n1.run("systemctl list-timers")
    assert n2.run(SYNC) == "", "a passive node has nothing to say"

    n2.run("hbmgr switch web --to n2")
    n2.kill()
    n1.wait("/srv/web status && echo runs", "runs")
    n2.power_on()
    n1.wait(STATES, "STARTED       STOPPED")

    must_refuse_removal_without_daemon(n1)
    n1.run(PURGE, APT_LIMIT_S)
    n2.wait(STATES, "STARTED")
    n2.run("/srv/web status")
    assert n1.status("test -e /run/web.pid && echo runs") == ""
    assert n1.run(PAGE_PID) == "0\n"
    assert "n1 cannot acknowledge" in n2.run("hbmgr freeze-start web")


def test_unit_of_a_node_without_a_configuration_is_skipped_and_does_not_fail(workdir, needs_root):
    with Site() as site:
        site.boot(workdir)
        shown = site.n1.run(
            "systemctl start opensvc-hb; systemctl show -p ActiveState,ConditionResult opensvc-hb"
        )
        assert shown.split() == ["ActiveState=inactive", "ConditionResult=no"]
        assert "opensvc" not in site.n1.run("systemctl --failed")


def test_boot_starts_units_of_both_daemon_and_opensvc_agent_2_1(workdir, needs_root):
    system = CleanSystem(workdir / "n1")
    system.run(f"apt-get update -qq && {INSTALL} {NEEDS}")
    put_debs(system.root / "today")
    agent = make_tree(workdir / "agent", "2.1")
    subprocess.run(["cp", "--archive", f"{agent}/.", system.root], check=True)
    (system.root / "etc/systemd/system/opensvc-agent.service").write_text(AGENT_UNIT)
    system.run(
        "dpkg --force-depends --install /today/opensvc-hb_*.deb && systemctl enable opensvc-hb opensvc-agent"
    )
    system.write(CLUSTER_FILES)
    system.run("hbmgr keygen")
    with SystemdNode(system, "n1") as node:
        assert node.run("systemctl is-active opensvc-hb opensvc-agent").split() == ["active", "active"]
        assert "ordering cycle" not in node.status("systemd-analyze verify default.target 2>&1")


@pytest.mark.parametrize("suite", SUITES)
def test_boot_starts_standby_resources_and_autostart_services_but_upgrade_does_not_repeat_it(
    workdir, needs_root, suite
):
    system = CleanSystem(workdir / "n1", suite)
    system.run(f"apt-get update -qq && {INSTALL} {NEEDS}")
    put_debs(system.root / "today")
    install = "dpkg --install /today/opensvc-hb_*.deb /today/opensvc-hb-agent_*.deb"
    system.run(install)
    standby = "\n[app#2]\nscript = /srv/proxy\nstart = 2\nstop = 2\ncheck = 2\nalways_on = nodes\n"
    alone = "[DEFAULT]\nnodes = n1\nautostart_node = n1\n[app#1]\nunit = late\n"
    files = {
        **CLUSTER_FILES,
        "etc/opensvc/web.env": SERVICE.format(name="web") + standby,
        "etc/opensvc/alone.conf": alone,
        "etc/systemd/system/late.service": AGENT_UNIT,
        "srv/web": LAUNCHER.format(name="web"),
        "srv/proxy": LAUNCHER.format(name="proxy"),
    }
    system.write(files)
    system.run("hbmgr keygen")
    with SystemdNode(system, "n1") as node:
        node.wait("/srv/proxy status && systemctl is-active --quiet late && echo both", "both")
        node.wait("systemctl show --property SubState opensvc-hb-boot", "exited")
        node.run("/srv/proxy status && ! /srv/web status && systemctl is-active opensvc-hb")
        assert "ordering cycle" not in node.status("systemd-analyze verify default.target 2>&1")
        node.run(f"/srv/proxy stop && {install} && systemctl restart opensvc-hb", APT_LIMIT_S)
        node.wait("hbmgr status", "svcmgr -s web startstandby")
        node.run("! /srv/proxy status && svcmgr -s web startstandby && /srv/proxy status")

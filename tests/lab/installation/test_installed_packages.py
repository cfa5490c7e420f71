"""Packages of Debian, Red Hat and pip: installed, they run services on two nodes; removed, they are gone.

The systems are clean: a stock Debian, with nothing in it but what the packages bring. `tests/lab/red_hat.py`
stands in for Red Hat. A package of an OpenSVC agent 1.8 is made of the lab's stand-in for it.
"""

import subprocess

import pytest

from opensvc_hb.daemon.configuration.directories import STATE_FOLDERS
from tests import released
from tests.built_packages import put_debs
from tests.evidence import LABS
from tests.lab.agents.trees import make_tree
from tests.lab.installed_lab import LAUNCHER, SERVICE, SUITES, CleanSystem, InstalledLab
from tests.lab.rack import Rack
from tests.lab.red_hat import HOST_VERSION, OUR_VERSION, SITE_PACKAGES, RedHat, find_pythons
from tests.lab.server_site import cluster_files, copy_of

# Each test first installs a system, which takes minutes on a busy machine.
pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

TIMEOUT_S = 3.0
INSTALL = "apt-get install -qq --yes --no-install-recommends"
INSTALLED = "dpkg --get-selections 'opensvc*' | sed -n 's/\\s*install$//p'"
DRIVER = "usr/share/opensvc/lib/resHbOpenHA.py"
NOT_OURS = ("/proc", "/dev", "/src", "/var/log", "/var/lib/dpkg", "'/var/tmp/opensvc-hb-lab*'")
"""What is not looked at when all should be gone; the last is where the lab has its shared disk."""
FIND_OURS = (
    "find / -xdev \\( -path " + " -o -path ".join(NOT_OURS) + " \\) -prune"
    " -o \\( -iname '*opensvc*' -o -path '/etc/opensvc/*' -o -path '/usr/local/cluster*' \\) -print"
)
CHECK = "\n[check#1]\ncheck = /usr/bin/test ! -e /run/unfit\ntimeout = 20\n"
STATES = "hbmgr status | grep ^web"
RPMS = "rpm --query --all | sort"
DNF_LIMIT_S = 300.0
AGENT_SPEC = """\
Name: opensvc
Version: 1.8
Release: {release}
Summary: stand-in for the agent
License: none
BuildArch: noarch
AutoReqProv: no
%description
%install
cp --archive {tree}/. %{{buildroot}}/
%files
/etc/default/opensvc
/etc/opensvc
/usr/bin/svcmgr
/usr/share/opensvc
"""
AGENT_CONTROL = """\
Package: opensvc
Version: 1.8-{release}
Architecture: all
Maintainer: nobody <nobody@example.org>
Description: stand-in for the agent
"""


@pytest.fixture
def system(workdir, needs_root, suite):
    """A clean Debian."""
    return CleanSystem(workdir / "system", suite)


@pytest.fixture
def red_hat(workdir, needs_root):
    pythons = find_pythons()
    if pythons is None:
        pytest.skip("this machine lacks Python 3.9 or 3.12")
    return RedHat(workdir / "n1", workdir / "rpms", pythons)


def agent_tree(workdir, release):
    """The files of a release of the stand-in agent."""
    tree = make_tree(workdir / f"agent-{release}", "1.8")
    with (tree / DRIVER).open("a") as driver:
        driver.write(f"# release {release}\n")
    return tree


def take_over(workdir, system, request):
    """The service starts on n1, whose power is cut: n2 has it. Returns the system of n2 after all that."""
    with InstalledLab(workdir, system) as lab:
        request.node.stash[LABS] = lab
        lab.configure(TIMEOUT_S)
        lab.add_launcher("web")
        lab.start_daemons()
        lab.hand_over("web")
        assert lab.node("n1").run(["/srv/web", "status"]).status == 0
        lab.node("n1").kill()
        lab.wait_state("n2", "web", "STARTED")
        assert lab.node("n2").run(["/srv/web", "status"]).status == 0
    return CleanSystem(workdir / "n2")


def test_make_deb_builds_packages_or_reports_missing_dependencies(system):
    subprocess.run([released.TOP / "packaging/copy-tree", system.root / "src"], check=True)
    system.run(f"apt-get update -qq && {INSTALL} make")
    assert "as root: apt install" in system.run("su nobody -s /bin/sh -c '! make -C /src deb 2>&1'")
    assert "opensvc-hb-agent_" in system.run("make -C /src deb")


def test_make_demo_works_on_clean_system_with_only_make_installed(system):
    subprocess.run([released.TOP / "packaging/copy-tree", system.root / "src"], check=True)
    system.run(f"apt-get update -qq && {INSTALL} make")
    enabled = "find /etc/systemd/system -type l | sort"
    before = system.run(enabled)
    assert "apt install python3-venv" in system.run("su nobody -s /bin/sh -c '! make -C /src demo 2>&1'")
    assert "Never two at once" in system.run("mount -t sysfs sysfs /sys && make -C /src demo")
    assert system.run(enabled) == before


@pytest.mark.parametrize("suite", SUITES)
def test_debian_packages_install_perform_takeover_and_purge_cleanly(workdir, system, request):
    put_debs(system.root / "src")
    system.run(f"apt-get update -qq && cd /src && {INSTALL} ./opensvc-hb*.deb")
    system.run("dpkg --verify && svcmon && svcmgr --version && /usr/local/cluster/bin/openha status")
    assert system.run("allupservices syncall --cron") == ""
    assert "Never two at once" in system.run(
        "mount -t sysfs sysfs /sys && su nobody -s /bin/sh -c 'hbmgr demo'"
    )
    assert "the deb or the rpm is installed" in system.run("! hbmgr install 2>&1")
    used = take_over(workdir, system, request)
    used.run("mkdir -p /etc/opensvc/hb/conf.d && echo '[fence#1]' >/etc/opensvc/hb/conf.d/password.conf")
    copies = "/var/lib/opensvc/replaced"
    used.run(f"install -D /etc/opensvc/web.env {copies}/etc/opensvc/web.env.20260101-120000")
    for folder in STATE_FOLDERS:
        used.run(f"install -D /dev/null /var/lib/opensvc/{folder}/record")
    used.run("mkdir /var/lib/opensvc/hb/adding")
    used.run("install -D /dev/null /etc/systemd/system/backup.timer.d/zz-opensvc-hb.conf")
    result = used.run("apt-get purge --yes 'opensvc-hb*'")
    assert "even if another node runs them: backup.timer." in result
    used.run(f"rm -r {copies} && rmdir /var/lib/opensvc")
    names = ("hb/conf.d/password.conf", "hb/key", "hb/monitor", "hb/nodes", "web.env")
    yours = [f"/etc/opensvc/{name}" for name in names]
    assert f"left, since they are yours: {' '.join(yours)} {copies} \n" in result
    assert "/etc/opensvc/hb/key still opens what the other node sends" in result
    folders = ["/etc/opensvc", "/etc/opensvc/hb", "/etc/opensvc/hb/conf.d"]
    assert sorted(used.run(FIND_OURS).split()) == sorted([*folders, *yours])


def dnf_install(folder):
    return f"dnf --assumeyes install {folder}/*.rpm"


def start_cluster_with_openha_commands(n1, n2):
    web = {"etc/opensvc/web.env": SERVICE.format(name="web") + CHECK, "srv/web": LAUNCHER.format(name="web")}
    for node in (n1, n2):
        node.system.write({**cluster_files(timeout_s=10), **web})
    n1.run("hbmgr keygen")
    key = "etc/opensvc/hb/key"
    subprocess.run(["cp", "--archive", n1.system.root / key, n2.system.root / key], check=True)
    for node in (n1, n2):
        node.run("/usr/local/cluster/ezha start")
    n2.wait(STATES, "FROZEN_STOP   FROZEN_STOP")
    n1.run("hbmgr unfreeze web")
    n1.wait(STATES, "STARTED")
    n2.run("hbmgr unfreeze web")
    n1.wait(STATES, "STARTED       STOPPED")


def must_rejoin_after_power_cut(n1, n2):
    n1.kill()
    n2.wait("/srv/web status && echo runs", "runs")
    n1.power_on()
    n2.wait(STATES, "STOPPED       STARTED")


def must_refuse_removal(node, package, reason):
    installed = node.run(RPMS)
    refusal = node.run(f"! dnf --assumeyes remove {package} 2>&1", DNF_LIMIT_S)
    assert "Removing unused dependencies" in refusal
    assert f"is not removed: {reason}" in refusal
    assert node.run(RPMS) == installed


def must_refuse_removal_without_daemon(node):
    node.run("systemctl stop opensvc-hb")
    must_refuse_removal(node, "opensvc-hb", "its guardian still has services to stop")
    node.run("systemctl start opensvc-hb")
    node.wait(STATES, "STOPPED       STARTED")


def must_refuse_removal_if_the_peer_fails_a_check(node, peer):
    peer.run("touch /run/unfit")
    must_refuse_removal(node, "opensvc-hb-agent", "this node could not hand over its services")
    node.wait("hbmgr status", "check#1")
    peer.run("rm /run/unfit")
    node.wait_for(lambda: "check#1" not in node.report(), "the peer is fit again")


def test_dnf_installs_upgrades_and_removes_the_packages_of_a_cluster(workdir, red_hat, source_of):
    red_hat.put_ours("/released", source=source_of(released.LAST))
    red_hat.put_ours("/today")
    red_hat.put_ours("/next", build_number=2)
    second = copy_of(red_hat.system, "n2")
    second.run(dnf_install("/released"))  # without a running systemd, as the installer of a system does it
    with Rack() as rack:
        rack.turn_on([red_hat.system, second], images={})
        n1, n2 = rack.nodes
        base_system = n1.run(RPMS)
        n1.run(dnf_install("/today"), DNF_LIMIT_S)
        assert "python3.12-cryptography-41.0.7" in n1.run(RPMS)
        for node in (n1, n2):
            node.run("rpm --verify opensvc-hb opensvc-hb-agent opensvc-hb-openha")
            assert node.run("systemctl is-enabled opensvc-hb opensvc-hb-sync.timer") == "enabled\n" * 2
        n1.run(f"test -e {SITE_PACKAGES.format(OUR_VERSION)}/opensvc_hb/sim/__pycache__/trial.*-312.pyc")
        start_cluster_with_openha_commands(n1, n2)
        daemon_pid = "$(systemctl show --value --property MainPID opensvc-hb)"
        assert n1.run(f"readlink /proc/{daemon_pid}/exe") == "/usr/bin/python3.12\n"
        must_rejoin_after_power_cut(n1, n2)

        process = n2.run("cat /run/web.pid")
        n2.run(dnf_install("/today"), DNF_LIMIT_S)
        assert n2.run(f"readlink /proc/{daemon_pid}/exe") == "/usr/bin/python3.12\n"
        n2.wait(STATES, "STOPPED       STARTED")
        n2.run(f"! test -e {SITE_PACKAGES.format(HOST_VERSION)}/opensvc_hb")
        n2.run("dnf --assumeyes autoremove", DNF_LIMIT_S)  # the libraries of the last release
        old_daemon = n2.run(f"echo {daemon_pid}")
        n2.run(dnf_install("/next"), DNF_LIMIT_S)
        assert n2.run(f"echo {daemon_pid}") not in (old_daemon, "0\n")
        n2.run("dnf --assumeyes --setopt=tsflags=test remove opensvc-hb", DNF_LIMIT_S)
        n2.wait(STATES, "STOPPED       STARTED")

        must_refuse_removal_without_daemon(n2)
        must_refuse_removal_if_the_peer_fails_a_check(n2, peer=n1)
        assert n2.run("/srv/web status && cat /run/web.pid") == process

        n2.run("install -D /dev/null /etc/systemd/system/backup.timer.d/zz-opensvc-hb.conf")
        result = n2.run("dnf --assumeyes remove opensvc-hb 2>&1", DNF_LIMIT_S)
        n1.wait(STATES, "STARTED")
        n1.run("/srv/web status")
        n2.run("! /srv/web status")
        assert "even if another node runs them: backup.timer." in result
        assert "are left: /etc/opensvc /var/lib/opensvc /var/log/opensvc" in result
        assert n2.run(RPMS) == base_system
        places = ("/etc/opensvc", "/var/lib/opensvc", "/var/tmp/opensvc", "/released", "/today", "/next")
        assert [path for path in n2.run(FIND_OURS).split() if not path.startswith(places)] == []


def test_dpkg_keeps_our_driver_across_opensvc_upgrade_and_restores_original_on_removal(workdir, system):
    put_debs(system.root / "debs")
    for release in (1, 2):
        tree = agent_tree(workdir, release)
        (tree / "DEBIAN").mkdir()
        (tree / "DEBIAN/control").write_text(AGENT_CONTROL.format(release=release))
        to = system.root / f"debs/opensvc_{release}.deb"
        subprocess.run(["dpkg-deb", "--build", "--root-owner-group", tree, to], check=True)
    system.run(f"apt-get update -qq && cd /debs && {INSTALL} ./opensvc_1.deb ./opensvc-hb_*.deb")
    assert "opensvc-hb-agent" not in system.run(INSTALLED)
    assert "loads our driver" in system.run("hbmgr agent check")
    system.run("dpkg --install /debs/opensvc_2.deb")
    assert "loads our driver" in system.run("hbmgr agent check")
    system.run("apt-get remove --yes opensvc-hb")
    assert (system.root / DRIVER).read_text().endswith("# release 2\n")
    assert system.run("dpkg --verify; dpkg-divert --list '*resHbOpenHA*'") == ""
    system.run(f"cd /debs && {INSTALL} ./opensvc-hb_*.deb ./opensvc-hb-agent_*.deb")
    assert system.run(INSTALLED).split() == ["opensvc-hb", "opensvc-hb-agent"], (
        "it takes the place of the other"
    )


def test_rpm_keeps_our_driver_across_opensvc_upgrade_and_restores_original_on_removal(workdir, red_hat):
    """rpm has no diversions, so our triggers put the driver back after each upgrade of the agent."""
    system = red_hat.system
    red_hat.put_ours("/today")
    for release in (1, 2):
        spec = AGENT_SPEC.format(release=release, tree=agent_tree(workdir, release))
        red_hat.put_built(f"/agent-{release}", spec)
    install = "dnf --assumeyes install /today/opensvc-hb-[0-9]*.rpm"
    system.run(f"{install} /agent-1/*.rpm")
    assert "loads our driver" in system.run("hbmgr agent check")
    system.run(dnf_install("/agent-2"))
    assert "loads our driver" in system.run("hbmgr agent check")
    system.run("dnf --assumeyes remove opensvc-hb")
    assert system.run("rpm --verify opensvc") == ""
    system.run(install)
    system.run("rpm --erase opensvc opensvc-hb")
    left = (system.root / "usr/share/opensvc").rglob("*.*")
    assert {path.suffix for path in left} <= {".pyc"}, "the agent's own byte code may stay"

"""Packages of Debian, Red Hat and pip: installed, they run services on two nodes; removed, they are gone.

The systems are clean: a stock Debian, with nothing in it but what the packages bring. Packages of Red Hat
are not to be had here: what ours depend on is there by name, and Debian's files stand in for it. So does a
package of an OpenSVC agent 1.8, made of the lab's stand-in for it.
"""

from __future__ import annotations

import subprocess
import sys

import pytest
from conftest import LABS

from opensvc_hb.daemon.configuration.directories import STATE_FOLDERS
from tests import released
from tests.built_packages import put_debs
from tests.lab.agents.trees import make_tree
from tests.lab.installed_lab import SUITES, CleanSystem, InstalledLab
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import wait_for_takeover

# Each test first installs a system, which takes minutes on a busy machine.
pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

TIMEOUT_S = 3.0
INSTALL = "apt-get install -qq --yes --no-install-recommends"
INSTALLED = "dpkg --get-selections 'opensvc*' | sed -n 's/\\s*install$//p'"
LIBRARIES = "python3-cryptography python3-psutil"
DRIVER = "usr/share/opensvc/lib/resHbOpenHA.py"
NOT_OURS = ("/proc", "/dev", "/src", "/var/log", "/var/lib/dpkg", "'/var/tmp/opensvc-hb-lab*'")
"""What is not looked at when all should be gone; the last is where the lab has its shared disk."""
FIND_OURS = (
    "find / -xdev \\( -path " + " -o -path ".join(NOT_OURS) + " \\) -prune"
    " -o \\( -iname '*opensvc*' -o -path '/etc/opensvc/*' -o -path '/usr/local/cluster*' \\) -print"
)
STUBS = """\
Name: red-hat
Version: 9
Release: 1
Summary: what is there by name
License: none
BuildArch: noarch
Provides: /bin/sh iproute logrotate systemd util-linux
Provides: python(abi) = {python} python3-cryptography = 36.0.1 python3-psutil = 5.8.0
%description
%files
"""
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


class RedHat:
    """A system whose packages are rpm's, and on it what ours depend on, by name."""

    def __init__(self, workdir, system):
        self.system = system
        self.folder = workdir / "rpms"
        self.folder.mkdir()
        system.run(f"apt-get update -qq && {INSTALL} {LIBRARIES}")
        self.python = system.run("python3 -c 'import sys; print(\"%d.%d\" % sys.version_info[:2])'").strip()
        modules = system.root / "usr/lib/python3/dist-packages/red-hat.pth"
        modules.write_text(f"/usr/lib/python{self.python}/site-packages\n")
        self.rpm("--install", self.build("red-hat", STUBS.format(python=self.python)))

    def build(self, name, spec):
        """Build a package of a spec file's text; return its file."""
        (self.folder / "spec").write_text(spec)
        before = set(self.folder.glob("RPMS/noarch/*"))
        top = ("--define", f"_topdir {self.folder}", "--define", "__brp_python_bytecompile %{nil}")
        subprocess.run(["rpmbuild", "-bb", *top, self.folder / "spec"], check=True, capture_output=True)
        [made] = set(self.folder.glob("RPMS/noarch/*")) - before
        return made

    def ours(self):
        """Build our packages; return their files, by name."""
        python = ("--define", f"python_abi {self.python}")
        build = ["env", "RHEL=9", released.TOP / "packaging/build-rpm"]
        subprocess.run([*build, self.folder / "ours", *python], check=True)
        return {path.name.partition("-0.")[0]: path for path in (self.folder / "ours").glob("*.rpm")}

    def rpm(self, *words, root=None):
        """Run rpm on the system; return its output. It must succeed."""
        argv = ["rpm", "--root", root or self.system.root, *words]
        done = subprocess.run(argv, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture
def red_hat(workdir, system):
    """As far as it can be had here."""
    return RedHat(workdir, system)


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


def test_rpm_packages_resolve_dependencies_and_run_their_scripts(workdir, red_hat, request):
    packages = red_hat.ours()
    red_hat.rpm("--install", *packages.values())
    assert red_hat.rpm("--verify", *packages) == ""
    used = take_over(workdir, red_hat.system, request)
    used.run("install -D /dev/null /etc/systemd/system/backup.timer.d/zz-opensvc-hb.conf")
    result = red_hat.rpm("--erase", *packages, root=used.root)
    assert "even if another node runs them: backup.timer." in result
    assert "are left: /etc/opensvc /var/lib/opensvc /var/log/opensvc" in result
    places = ("/etc/opensvc", "/var/lib/opensvc", "/var/tmp/opensvc")
    assert [path for path in used.run(FIND_OURS).split() if not path.startswith(places)] == []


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
    ours = red_hat.ours()["opensvc-hb"]
    first, second = (
        red_hat.build("opensvc", AGENT_SPEC.format(release=release, tree=agent_tree(workdir, release)))
        for release in (1, 2)
    )
    red_hat.rpm("--install", first, ours)
    assert "loads our driver" in red_hat.system.run("hbmgr agent check")
    red_hat.rpm("--upgrade", second)
    assert "loads our driver" in red_hat.system.run("hbmgr agent check")
    red_hat.rpm("--erase", "opensvc-hb")
    assert red_hat.rpm("--verify", "opensvc") == ""
    red_hat.rpm("--install", ours)
    red_hat.rpm("--erase", "opensvc", "opensvc-hb")
    left = (red_hat.system.root / "usr/share/opensvc").rglob("*.*")
    assert {path.suffix for path in left} <= {".pyc"}, "the agent's own byte code may stay"


@pytest.mark.parametrize("source", ["wheel", "folder"])
def test_cluster_installed_with_pip_performs_takeover(workdir, lab, source):
    installed = workdir / "installed"
    pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet"]
    subprocess.run([released.TOP / "packaging/copy-tree", workdir / "source"], check=True)
    assert "/pip install '.[fencing]'\n" in (released.TOP / "docs/install.md").read_text()
    url = f"{workdir / 'source'}[fencing]"
    if source == "wheel":
        subprocess.run([*pip, "wheel", "--no-deps", "--wheel-dir", workdir, workdir / "source"], check=True)
        [url] = workdir.glob("*.whl")
    subprocess.run([*pip, "install", "--no-deps", "--target", installed, url], check=True)
    for node in lab.nodes:
        node.runs_from(installed)
    lab.configure(TIMEOUT_S, [ProbeService("web")])
    lab.start_daemons()
    lab.hand_over("web")
    lab.node("n1").kill()
    wait_for_takeover(lab, TIMEOUT_S, by="n2")
    assert lab.overlaps() == []

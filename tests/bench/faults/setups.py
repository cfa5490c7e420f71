"""The columns of the table: how each software is installed, and how it gets the application."""

import os
import re
import subprocess
import threading
import time
from collections.abc import Collection
from pathlib import Path

from opensvc_hb.node.installed_agent import Family, find_agent
from tests.bench import figures
from tests.bench.faults.applications import APPLICATIONS, Application
from tests.bench.faults.site import (
    ADDRESS,
    CABLES,
    CLIENT,
    DATA_DISK,
    HEARTBEAT_DISK,
    READY_LIMIT_S,
    USERS_CABLE,
    Site,
    wait,
    write,
)
from tests.bench.pacemaker import COROSYNC, MEMBER
from tests.built_packages import put_debs
from tests.lab import power_strip
from tests.lab.installed_lab import CleanSystem, stock_system
from tests.nodes import LabError

_PACKAGES = """
systemd-sysv dbus iproute2 procps psmisc e2fsprogs openssh-server openssh-client rsync netbase kmod
iputils-ping iputils-arping net-tools python3-cryptography python3-psutil python3-lxml redis-server
"""
_DEBIAN_13 = f"""{_PACKAGES} docker.io docker-cli docker-compose iptables
corosync pacemaker pacemaker-cli-utils pcs resource-agents keepalived
"""
_DEBIAN_12 = f"{_PACKAGES} python3-distutils udev"


class Setup:
    """One software."""

    column = ""
    package = ""  # a peer's Debian package
    applications: Collection[str] = tuple(APPLICATIONS)
    faults: Collection[str] = ("power", "crash", "cable", "ifdown", "disk", "hang", "move", "switch")
    period_s = 1.0  # the interval of its checks; a fault comes at a random moment of that interval
    move = ""  # the command that moves the service to n2
    history = "journalctl --no-pager --output short-precise --lines 400"

    def stock(self) -> Path:
        """Return the Debian on which it runs."""
        return stock_system("trixie", _DEBIAN_13.split(), "faults")

    def version(self) -> str:
        """Return the version of `package` in that Debian."""
        query = ["dpkg-query", f"--root={self.stock()}", "-Wf", "${source:Upstream-Version}", self.package]
        return subprocess.run(query, capture_output=True, text=True, check=True).stdout

    def install(self, system: CleanSystem) -> None:
        """Add the files with which both nodes boot."""

    def configure(self, site: Site, application: Application) -> None:
        """Do what an administrator does once. Nothing may start at boot: `begin` chooses the moment."""
        owner = f"$(stat --format %u:%g {application.data})"
        site.n1.run(f"mkfs.ext4 -q -E root_owner={owner} {DATA_DISK}")

    def begin(self, site: Site, application: Application) -> None:
        """Start the software on nodes that have just booted."""
        raise NotImplementedError

    def wait_ready(self, site: Site) -> None:
        """Return when n1 runs the application, and the software has nothing left to do."""


class Ours(Setup):
    """`hbmgr setup` and `hbmgr add`, with no keyword."""

    column = figures.OURS
    period_s = 10.0
    move = "hbmgr switch cache"
    history = f"set +e; cat /etc/opensvc/cache.env; hbmgr status; hbmgr events; {Setup.history}"
    installation = "dpkg --install /today/opensvc-hb_*.deb /today/opensvc-hb-agent_*.deb"

    def __init__(self, timeout_s: float) -> None:
        self.timeout_s = timeout_s

    def install(self, system: CleanSystem) -> None:
        put_debs(system.root / "today")
        system.run(self.installation)

    def configure(self, site: Site, application: Application) -> None:
        site.n1.run(f"hbmgr setup n2 --disk {HEARTBEAT_DISK} --timeout {self.timeout_s:g}", READY_LIMIT_S)
        site.n1.run(application.start)
        disk = f"--disk {DATA_DISK} --mount {application.data} --mkfs"
        site.n1.run(f"hbmgr add cache {application.add_options} --ip {ADDRESS} {disk} --start", READY_LIMIT_S)
        site.n1.run("hbmgr off cache", READY_LIMIT_S)
        site.run_on_both("hbmgr leave; systemctl disable --now opensvc-hb")

    def begin(self, site: Site, application: Application) -> None:
        site.run_on_both("systemctl enable --now opensvc-hb")

    def wait_ready(self, site: Site) -> None:
        time.sleep(self.timeout_s)  # a node that has booted only listens for this time
        site.n1.run("until hbmgr on cache; do sleep 2; done", READY_LIMIT_S)


class OursWithAgent(Ours):
    """The same next to a real OpenSVC agent, whose files are in `tree`."""

    applications = ("unit", "script")  # with an agent, `hbmgr add` refuses a compose file
    faults = ("power", "crash", "cable", "move", "switch")
    installation = """
    grep -qs ^OSVC_PYTHON= /etc/default/opensvc || echo OSVC_PYTHON=python3 >>/etc/default/opensvc
    mkdir -p /var/lib/opensvc/node /var/lib/opensvc/lock
    echo 'd /dev/mapper' >/etc/tmpfiles.d/mapper.conf
    ln -sf /bin/udevadm /sbin/
    dpkg --install --force-depends /today/opensvc-hb_*.deb
    """

    def __init__(self, timeout_s: float, tree: Path) -> None:
        super().__init__(timeout_s)
        agent = find_agent(tree)
        if agent is None or agent.family not in (Family.V1, Family.V2):
            raise LabError(f"{tree} has no OpenSVC agent 1.8 or 2.1")
        self._tree = tree
        self._has_daemon = agent.family is Family.V2
        self.column = figures.AGENT_2 if self._has_daemon else figures.AGENT_1

    def stock(self) -> Path:
        """The agents need modules that the Python of Debian 13 lacks."""
        return stock_system("bookworm", _DEBIAN_12.split(), "faults")

    def install(self, system: CleanSystem) -> None:
        subprocess.run(["cp", "--archive", f"{self._tree}/.", system.root], check=True)
        super().install(system)

    def configure(self, site: Site, application: Application) -> None:
        self._start_agent(site)
        super().configure(site, application)

    def begin(self, site: Site, application: Application) -> None:
        self._start_agent(site)
        super().begin(site, application)

    def _start_agent(self, site: Site) -> None:
        if self._has_daemon:
            site.run_on_both("systemd-run --property Type=forking --unit opensvc-agent om daemon start")


class ManagerAlone(Setup):
    """One server. It has no answer to a fault of its hardware, and a start script has no manager."""

    column = figures.MANAGER
    applications = ("unit", "compose")
    faults = ("crash", "hang", "switch")
    # A restart on the spot is the least that a move can cost. Only one form of the application runs.
    move = "sh -c 'systemctl try-restart redis-server; pgrep dockerd && docker restart cache-redis-1'"

    def begin(self, site: Site, application: Application) -> None:
        site.n1.run(f"mount {DATA_DISK} {application.data}; ip address add {ADDRESS}/24 dev {USERS_CABLE}")
        site.n1.run(application.start)


_VRRP = f"""\
vrrp_instance cache {{
    interface {USERS_CABLE}
    virtual_router_id 50
    nopreempt
    virtual_ipaddress {{
        {ADDRESS}/24
    }}
}}
"""


class KeepalivedSetup(Setup):
    """Only the address moves. The application runs on both nodes, each with its own data."""

    column = figures.KEEPALIVED
    package = "keepalived"
    faults = ("cable", "ifdown")

    def install(self, system: CleanSystem) -> None:
        write(system, "/etc/keepalived/keepalived.conf", _VRRP)

    def begin(self, site: Site, application: Application) -> None:
        site.run_on_both(application.start)
        site.n1.run("systemctl start keepalived")
        site.n1.wait("ip -brief address", ADDRESS)
        site.n2.run("systemctl start keepalived")


_STRIP = "/srv/strip"
_LSB_SCRIPT = """\
#!/bin/sh
[ "$1" = status ] || exec /usr/local/sbin/cache "$1"
/usr/local/sbin/cache status || exit 3
"""
_PCS = """
cibadmin --empty >/run/cib.xml
pcs="pcs -f /run/cib.xml"
$pcs resource defaults update resource-stickiness=100
$pcs property set stonith-action=off
$pcs stonith create strip fence_strip pcmk_host_list='n1 n2' pcmk_host_argument=plug --force
$pcs resource create ping ocf:pacemaker:ping dampen=5s multiplier=1000 host_list={client} clone
$pcs resource create fs ocf:heartbeat:Filesystem device={disk} directory={application.data} fstype=ext4
$pcs resource create ip ocf:heartbeat:IPaddr2 ip={address} cidr_netmask=24
$pcs resource create app {application.pcs_resource}
for resource in fs ip app; do
    $pcs resource update $resource op monitor interval={period_s:g}s
done
$pcs resource group add cache fs ip app
$pcs constraint location cache rule score=-INFINITY 'pingd lt 1 or not_defined pingd'
$pcs constraint location add first cache n2 score=-INFINITY
"""
CIB_PATH = "/var/lib/pacemaker/cib/cib.xml"


class PacemakerSetup(Setup):
    """A group, a fence device and a ping of the users' network, with our interval of checks."""

    column = figures.PACEMAKER
    package = "pacemaker"
    period_s = Ours.period_s
    move = "crm_resource --move --resource cache --node n2"
    history = f"set +e; cibadmin --query --scope resources; crm_mon --one-shot; {Setup.history}"

    def install(self, system: CleanSystem) -> None:
        write(system, "/usr/sbin/fence_strip", power_strip.AGENT.replace("FOLDER", _STRIP), 0o755)
        write(system, f"{_STRIP}/n1.on", "")
        write(system, f"{_STRIP}/n2.on", "")
        write(system, "/etc/init.d/cache", _LSB_SCRIPT, 0o755)
        write(system, "/etc/corosync/authkey", os.urandom(128).hex(), 0o400)

    def configure(self, site: Site, application: Application) -> None:
        super().configure(site, application)
        client = site.address_on(CLIENT, USERS_CABLE)
        script = _PCS.format(
            application=application, disk=DATA_DISK, address=ADDRESS, client=client, period_s=self.period_s
        )
        site.n1.run(script, READY_LIMIT_S)
        for node in site.nodes:
            write(node.system, "/etc/corosync/corosync.conf", corosync_conf(site))
            write(node.system, CIB_PATH, site.n1.run("cat /run/cib.xml"), 0o600)
            node.run(f"chown hacluster:haclient {CIB_PATH}")

    def begin(self, site: Site, application: Application) -> None:
        _connect_power_strip(site)
        site.run_on_both("systemctl start corosync pacemaker")

    def wait_ready(self, site: Site) -> None:
        """The constraint `first` only chooses the node of the first start."""
        wait(lambda: "n1" in site.n1.status("crm_resource --locate --resource app"), "n1 has the group")
        site.n1.run("""cibadmin --delete --xml-text '<rsc_location id="first"/>'""")
        site.n1.run("crm_resource --wait", READY_LIMIT_S)


def corosync_conf(site: Site) -> str:
    """Return the settings for two rings, with corosync's own timeouts."""
    members = ""
    for node in site.nodes:
        rings = ""
        for ring, cable in enumerate(reversed(CABLES)):
            rings += f"    ring{ring}_addr: {site.address_on(node.number, cable)}\n"
        members += MEMBER.format(name=node.name, number=node.number, rings=rings)
    return re.sub(r" *(token|consensus): .*\n", "", COROSYNC).format(nodes=members)


def _connect_power_strip(site: Site) -> None:
    """Until the site is closed, cut the power of n1 if the fence agent of n2 asks for it."""
    folder = site.n2.system.root / _STRIP.lstrip("/")
    is_closed = threading.Event()

    def serve() -> None:
        while not is_closed.wait(0.05):
            if (folder / "n1.off").exists():
                site.n1.kill()
                (folder / "n1.on").unlink()
                return

    thread = threading.Thread(target=serve, name="power strip")
    thread.start()
    site.callback(thread.join)
    site.callback(is_closed.set)

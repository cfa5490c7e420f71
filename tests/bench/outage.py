"""How long is a user's page away: after a power cut, and when the service is moved?

A client beside the cluster asks for the page all the time. The service is the tutorial's, or one with more of
everything: file systems on disks that both nodes reach, addresses, web servers. Pacemaker runs the same with
the agents that users take, Filesystem and IPaddr2. With a power cut the node's disks fail first, so what was
being written is left to the journal; and the client keeps the dead node's hardware address until it gets
another.
"""

from __future__ import annotations

import os
import random
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from tests.bench.clusters import READY_LIMIT_S, BenchLab, Cluster, OpensvcWithDisk, now_s
from tests.bench.pacemaker import Pacemaker
from tests.bench.programs import page_client
from tests.bench.wire import Wire
from tests.lab.lab import TREE, Node
from tests.lab.machine import Machine
from tests.lab.shared_disk import set_connected

CLIENT = 9
"""Its number on the cable."""
SETTLE_S = 2.0
"""For so long after a start the benchmark asks nothing, because its questions cost processor time."""
DISK_BYTES = 400 << 20
LAUNCHER = TREE / "opensvc_hb/conf_d/examples/launcher"
AGENTS = Path("/usr/lib/ocf/resource.d/heartbeat")


@dataclass(frozen=True)
class Size:
    """How much of what a service has; the client asks for the last page at the last address."""

    name: str
    disks: int
    addresses: int
    pages: int


SMALL = Size("a web page", 1, 1, 1)
LARGE = Size("a web page with 5 file systems, 2 addresses and 2 servers", 5, 2, 2)


class DataDisk:
    """An ext4 file system that one node mounts at a time; each reaches it by a device of its own.

    Args:
        image: is made, with the files of `content`.
    """

    def __init__(self, image: Path, content: Path) -> None:
        self._image = image
        self._devices: dict[str, str] = {}
        with image.open("wb") as file:
            file.truncate(DISK_BYTES)
        _run("mkfs.ext4", "-q", "-F", "-d", str(content), str(image))

    def plug(self, node: str) -> str:
        """Return the device of a node that boots: nothing is in its memory."""
        self.detach(node)
        self._devices[node] = _run("losetup", "--find", "--show", str(self._image)).strip()
        return self._devices[node]

    def fail(self, node: str) -> None:
        """Take the node's disk away: nothing is written any more."""
        descriptor = os.open(self._devices[node], os.O_RDONLY)
        try:
            set_connected(descriptor, is_connected=False)
        finally:
            os.close(descriptor)

    def detach(self, node: str) -> None:
        """The kernel frees the device when nothing uses it any more."""
        if node in self._devices:
            _run("losetup", "--detach", self._devices.pop(node))

    def detach_all(self) -> None:
        """The lab is closed."""
        for node in list(self._devices):
            self.detach(node)


class PageDisk(DataDisk):
    """A disk with a page, and a launcher that serves it."""

    def __init__(self, folder: Path, number: int) -> None:
        self.path = f"/run/data{number}"
        self.place = f"/srv/data{number}"
        content = folder / f"data{number}"
        content.mkdir()
        (content / "page").write_bytes(page_client.PAGE)
        script = content / "launcher"
        script.write_text(LAUNCHER.read_text().replace('"$here" 80', f'"$here" {80 + number}'))
        script.chmod(0o755)
        super().__init__(folder / f"data{number}.img", content)

    def attach(self, node: Node) -> None:
        """Give a node that has just booted its device."""
        node.run(["ln", "-s", self.plug(node.name), self.path]).check()


def _run(*argv: str) -> str:
    return subprocess.run(argv, check=True, text=True, stdout=subprocess.PIPE).stdout


class UsersLab(BenchLab):
    """The benchmarks' lab with a network for users, one of them, and the disks of a service."""

    ways = ("eth0",)
    size = SMALL

    def _build(self) -> None:
        self.disks = [PageDisk(self.workdir, number) for number in range(self.size.disks)]
        self.client = Machine("client", {"PATH": os.environ["PATH"]})
        super()._build()
        self.client.boot()
        self.switch.plug(self.client, CLIENT)
        kept_ms = "/proc/sys/net/ipv4/neigh/eth0/base_reachable_time_ms"
        self.client.run(["sh", "-c", f"echo 3600000 > {kept_ms}"]).check()

    def boot(self, name: str) -> None:
        """Turn a node on, its disks included."""
        super().boot(name)
        for disk in self.disks:
            disk.attach(self.node(name))

    @property
    def addresses(self) -> list[str]:
        """Those of the service."""
        network = self.switch.address(0, "eth0").rpartition(".")[0]
        return [f"{network}.{100 + number}" for number in range(self.size.addresses)]

    def ask(self) -> None:
        """Have the client ask from now on; returns when it has had the page."""
        self._log = self.workdir / "asked"
        argv = [sys.executable, "-I", "-S", page_client.__file__]
        self.client.spawn([*argv, self.addresses[-1], str(79 + self.size.pages)], log=self._log)
        self.wait(lambda: self._log.exists() and self._log.read_text(), "the page")

    def wait_for_page(self) -> None:
        """Return when the page is back, and the client has recorded the outage."""
        url = f"http://{self.addresses[-1]}:{79 + self.size.pages}/page"
        argv = ["busybox", "timeout", "1", "busybox", "wget", "-q", "-O", "-", url]
        time.sleep(SETTLE_S)  # a program that starts now would slow down the start that is measured
        self.wait(lambda: self.client.run(argv).status == 0, "the page", READY_LIMIT_S)
        time.sleep(page_client.WAITS_S)

    def away(self, since: float) -> tuple[float, float]:
        """Return when the page was away for longest since a moment; it is back."""
        lines = [line.split() for line in self._log.read_text().splitlines()[1:] if line.count(" ") == 1]
        gaps = [(float(begin), float(end)) for begin, end in lines if float(end) > since]
        return max(gaps, key=lambda gap: gap[1] - gap[0], default=(since, since))

    def cut_power(self, name: str) -> None:
        """As in real life, disks first: what is in memory never gets there."""
        for disk in self.disks:
            disk.fail(name)
        self.node(name).kill()

    def close(self) -> None:
        """End everything."""
        super().close()
        if hasattr(self, "client"):
            self.client.kill()
        for disk in getattr(self, "disks", ()):
            disk.detach_all()


class LargeLab(UsersLab):
    """The same, for more."""

    size = LARGE


class OpensvcForUsers(OpensvcWithDisk):
    """Ours, with the lease."""

    lab_class = UsersLab

    def __init__(self, timeout_s: float) -> None:
        super().__init__(0, timeout_s)

    def begin(self) -> None:
        """Configure, and have n1 run the service."""
        lab = self.lab
        self.lab.configure(self.timeout_s)
        sections = ["[DEFAULT]\nservice_type = PRD\nnodes = n1 n2", "[hb#0]\ntype = OpenHA"]
        for number, address in enumerate(lab.addresses):
            sections.append(f"[ip#{number}]\nipname = {address}\nipdev = eth0")
        for number, disk in enumerate(lab.disks):
            sections.append(f"[fs#{number}]\ntype = ext4\ndev = {disk.path}\nmnt = {disk.place}")
        for number, disk in enumerate(lab.disks[: lab.size.pages]):
            order = f"start = {number}\nstop = {number}\ncheck = {number}"
            sections.append(f"[app#{number}]\nscript = {disk.place}/launcher\n{order}")
        for node in lab.nodes:
            node.write("etc/opensvc/web.env", "\n\n".join(sections) + "\n")
        lab.start_daemons()
        lab.hand_over("web")
        self._wait_ready(lab.node("n2"))


class PacemakerForUsers(Pacemaker):
    """Pacemaker with a group of the same resources."""

    lab_class = UsersLab

    def __init__(self, timeout_s: float) -> None:
        super().__init__(0, timeout_s)
        lab = self.lab
        made = {}
        for number, disk in enumerate(lab.disks):
            options = {"device": disk.path, "directory": disk.place, "fstype": "ext4"}
            made[f"fs{number}"] = ("heartbeat", "Filesystem", options)
        for number, address in enumerate(lab.addresses):
            made[f"ip{number}"] = (
                "heartbeat",
                "IPaddr2",
                {"ip": address, "cidr_netmask": "24", "nic": "eth0"},
            )
        for number, disk in enumerate(lab.disks[: lab.size.pages]):
            made[f"app{number}"] = ("bench", "launcher", {"script": f"{disk.place}/launcher"})
        self._made, self.services, self.count = made, list(made), len(made)

    def _resources(self) -> str:
        text = ""
        for name, (provider, agent, options) in self._made.items():
            pairs = "".join(
                f'<nvpair id="{name}-{option}" name="{option}" value="{value}"/>'
                for option, value in options.items()
            )
            text += (
                f'<primitive id="{name}" class="ocf" provider="{provider}" type="{agent}">'
                f'<instance_attributes id="{name}-options">{pairs}</instance_attributes>'
                f'<operations><op id="{name}-op" name="monitor" interval="90s" timeout="40s"/></operations>'
                "</primitive>"
            )
        return f'<group id="web">{text}</group>'

    def _write_agents(self, node: Node) -> None:
        node.write("providers/bench/launcher", _AGENT, mode=0o755)
        shutil.copytree(AGENTS, node.root / "providers/heartbeat", symlinks=True)


_AGENT = """\
#!/bin/sh
script=$OCF_RESKEY_script
case $1 in
start) $script start ;;
stop) [ ! -e $script ] || $script stop ;;
monitor) [ -e $script ] && $script status || exit 7 ;;
meta-data) cat <<'end'
<?xml version="1.0"?>
<!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
<resource-agent name="launcher"><version>1.0</version>
<longdesc lang="en">Launcher</longdesc><shortdesc lang="en">Launcher</shortdesc>
<parameters><parameter name="script" unique="1" required="1"><longdesc lang="en">Script</longdesc>
<shortdesc lang="en">Script</shortdesc><content type="string"/></parameter></parameters>
<actions><action name="start" timeout="20s"/><action name="stop" timeout="20s"/>
<action name="monitor" timeout="20s" interval="60s"/><action name="meta-data" timeout="5s"/></actions>
</resource-agent>
end
;;
*) exit 3 ;;
esac
exit $?
"""


class LargeOpensvc(OpensvcForUsers):
    """Ours with the larger service."""

    lab_class = LargeLab


class LargePacemaker(PacemakerForUsers):
    """Pacemaker with the larger service."""

    lab_class = LargeLab


def cut(cluster: Cluster, owner: str, chance: random.Random) -> float:
    """Cut the owner's power; return for how long the page was away behind the last beat and the timeout."""
    lab = cluster.lab
    with Wire(lab.switch.machine) as wire:
        time.sleep(2 * cluster.beat_interval_s + chance.random() * cluster.beat_interval_s)
        cut_at = now_s()
        lab.cut_power(owner)
        cluster.after_power_cut()
        lab.wait(lambda: lab.away(cut_at)[1] > cut_at + cluster.timeout_s / 2, "the page", READY_LIMIT_S)
    back_at = lab.away(cut_at)[1]
    cluster.return_node(owner)
    return back_at - cluster.timeout_ended_at(wire, lab.node(owner))


def move(cluster: Cluster, owner: str) -> float:
    """Move the service in order; return for how long the page was away."""
    asked_at = now_s()
    cluster.switch(cluster.lab.node(owner))
    cluster.lab.wait(lambda: cluster.lab.away(asked_at)[1] > asked_at, "an outage", READY_LIMIT_S)
    cluster.lab.wait_for_page()
    cluster.after_switch(cluster.lab.node(owner))
    gone_at, back_at = cluster.lab.away(asked_at)
    return back_at - gone_at

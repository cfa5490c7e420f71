"""The one builder of clusters of containers with systemd, for tests and benchmarks.

A rack has the nodes n1, n2 and so on, their disks, a client that is also their switch, and the watch.
`server_site.py` installs Debian and our packages on it; the benchmarks bring layers that they have prepared.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import ClassVar

import psutil

from tests.lab.installed_lab import PATH, CleanSystem
from tests.lab.machine import Machine
from tests.lab.shared_disk import set_connected
from tests.lab.switch import run_ip
from tests.lab.systemd_node import SystemdNode
from tests.lab.watch import Watch

FIRST_CABLE = "eth0"
HARDWARE_UNIT = """\
[Unit]
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -e /etc/hardware
"""
COMMON_HARDWARE = "mount --make-rshared /\nchmod 755 /run /dev\n"


def disk_path(name: str) -> str:
    return f"/dev/disk/by-id/scsi-{name}"


def blank_image(path: Path, size_bytes: int) -> Path:
    path.touch()
    os.truncate(path, size_bytes)
    return path


class Server(SystemdNode):
    """A node with a cable to each of the rack's networks, and its own loop device for each disk."""

    wait_limit_s = 300.0  # its first boot starts all that is installed

    def __init__(self, system: CleanSystem, number: int, rack: Rack, disks: Mapping[str, str]) -> None:
        super().__init__(system, f"n{number}", [Path(device).name for device in disks.values()])
        self.number = number
        self.disks = disks
        self._rack = rack
        system.write({"etc/hardware": self.hardware(), "etc/systemd/system/hardware.service": HARDWARE_UNIT})
        link = system.root / "etc/systemd/system/sysinit.target.wants/hardware.service"
        if not link.is_symlink():
            link.parent.mkdir(exist_ok=True)
            link.symlink_to("../hardware.service")

    def hardware(self) -> str:
        """Return the lines of shell that each boot begins with."""
        script = f"{COMMON_HARDWARE}mkdir -p /dev/disk/by-id\n"
        for cable in self._rack.networks:
            script += f"until ip link set {cable} up; do sleep 0.1; done\n"
            script += f"ip address add {self._rack.address_on(self.number, cable)}/24 dev {cable}\n"
        return script + "".join(f"ln -s {device} {disk_path(name)}\n" for name, device in self.disks.items())

    def plug_in(self) -> None:
        self.unplug()  # the kernel ends the network of the last boot in its own time
        for index, cable in enumerate(self._rack.networks):
            far_end = f"peer name {cable} address 02:00:00:00:0{index}:0{self.number} netns {self.pid}"
            run_ip(
                self._rack.client, f"link add {self._port(cable)} master br-{cable} up type veth {far_end}"
            )

    def command_for(self, argv: Sequence[str]) -> Sequence[str]:
        """Until its process 1 is systemd, a node has this host's files."""
        pid = self.pid if self.is_on else 0
        with contextlib.suppress(OSError):
            if Path(f"/proc/{pid}/comm").read_text() == "systemd\n":
                return ["nsenter", "--all", "--target", str(pid), "env", "-i", f"PATH={PATH}", *argv]
        return ()

    def set_disks(self, names: Iterable[str], are_connected: bool) -> None:
        for name in names:
            with Path(self.disks[name]).open("rb") as device:
                set_connected(device.fileno(), are_connected)

    def set_cable(self, is_connected: bool, cable: str = FIRST_CABLE) -> None:
        """Have the switch forward the node's frames, or drop them; the node keeps its link."""
        setting = f"master br-{cable}" if is_connected else "nomaster"
        run_ip(self._rack.client, f"link set {self._port(cable)} {setting}")

    def set_carrier(self, has_carrier: bool, cable: str = FIRST_CABLE) -> None:
        run_ip(self._rack.client, f"link set {self._port(cable)} {'up' if has_carrier else 'down'}")

    def set_isolated(self, is_isolated: bool) -> None:
        """Take the first network and the heartbeat disk from the node, or give both back."""
        self.set_cable(is_connected=not is_isolated)
        self.set_disks(["hb"], are_connected=not is_isolated)

    def shut_down(self) -> None:
        self.status("systemctl poweroff")
        self.wait_for(self._has_shut_down, "it has shut down")
        self.__exit__()

    def kill(self) -> None:
        """End the node so that it says nothing more, and its cached files never reach the shared disks."""
        if self.is_on:
            self.unplug()
            self.set_disks(self.disks, are_connected=False)
            self.__exit__()

    def power_on(self) -> None:
        self.set_disks(self.disks, are_connected=True)
        self.__enter__()

    def _port(self, cable: str) -> str:
        """Return the name of the cable's end at the switch."""
        return self.name if cable == FIRST_CABLE else f"{self.name}-{cable}"

    def unplug(self) -> None:
        """A cable may be gone already."""
        argv = ["nsenter", "--net", "--target", str(self._rack.client.pid), "ip", "-force", "-batch", "-"]
        batch = "".join(f"link delete {self._port(cable)}\n" for cable in self._rack.networks)
        subprocess.run(argv, input=batch, text=True, capture_output=True, check=False)

    def _has_shut_down(self) -> bool:
        """systemd stops all processes for a moment, and an nsenter then stops itself with its child.

        That nsenter must go on, because process 1 cannot end before the child is reaped.
        """
        entering = ["nsenter", "--all", "--target", str(self.pid)]
        for child in psutil.Process().children():
            with contextlib.suppress(psutil.NoSuchProcess):
                if child.status() == psutil.STATUS_STOPPED and child.cmdline()[:4] == entering:
                    child.resume()
        return not self.pid


class Rack(contextlib.ExitStack):
    """The machines; they run from `turn_on` until the context is closed. The watch then has the last word."""

    networks: ClassVar = {FIRST_CABLE: "192.0.2"}  # by the name of the nodes' interface
    client_number = 100
    own_disks: ClassVar = {}  # the sizes of the disks that each node has for itself, by name
    server_type = Server

    def address_on(self, number: int, cable: str = FIRST_CABLE) -> str:
        return f"{self.networks[cable]}.{number}"

    def turn_on(
        self, systems: Sequence[CleanSystem], images: Mapping[str, Path], client: CleanSystem | None = None
    ) -> None:
        """Boot a node from each system. The first two are the cluster.

        Args:
            images: the files of the shared disks, by name.
            client: without such a system, the client is only a network for this machine's programs.
        """
        self._start_client(client)
        self.nodes = []
        for number, system in enumerate(systems, 1):
            disks = {name: self._attach(image) for name, image in images.items()}
            for name, size_bytes in self.own_disks.items():
                disks[name] = self._attach(blank_image(system.root.with_suffix(f".{name}"), size_bytes))
            self.nodes.append(self.server_type(system, number, self, disks))
            self._boot(self.nodes[-1])
        self.n1, self.n2 = self.nodes[:2]
        watch = Watch([self.n1, self.n2], list(self.networks.values()), [disk_path(name) for name in images])
        self.watch = self.enter_context(watch)
        self.push(self._conclude)

    def run_on_both(self, script: str) -> None:
        """Run lines of shell on n1, and then on n2."""
        for node in (self.n1, self.n2):
            node.run(script, node.wait_limit_s)

    def _start_client(self, system: CleanSystem | None) -> None:
        if system is None:
            self.client = Machine("client", {"PATH": PATH})
            self.client.boot()
            self.callback(self.client.kill)
        else:
            (system.root / "etc/systemd/system/default.target").symlink_to("/lib/systemd/system/basic.target")
            self.client = SystemdNode(system, "client")
            self._boot(self.client)
        for index, cable in enumerate(self.networks):
            bridge = f"link add br-{cable} address 02:00:00:01:0{index}:00 up type bridge mcast_snooping 0"
            address = f"address add {self.address_on(self.client_number, cable)}/24 dev br-{cable}"
            run_ip(self.client, f"link set lo up\n{bridge}\n{address}")

    def _boot(self, node: SystemdNode) -> None:
        self.push(node)  # also if its boot fails
        node.__enter__()

    def _attach(self, image: Path) -> str:
        """Return a new device. Nobody holds it open, so the kernel keeps no old blocks of it in its cache."""
        device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
        self.callback(subprocess.run, ["losetup", "--detach", device], check=True)
        return device

    def _conclude(self, error_type: object, *_details: object) -> None:
        if error_type is None:
            self.watch.conclude()

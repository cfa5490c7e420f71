"""How long is the page of a container away, and how much of that time is docker's own?

The container has an engine of its own, whose data move with the service. Pacemaker and the plain script
run that engine with `plain_engine`.
"""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

from tests.bench.outage import OpensvcForUsers, PacemakerForUsers
from tests.bench.programs import page_client, plain_engine
from tests.lab.docker_node import DockerNodes, write_image
from tests.lab.lab import Node

NAME = "a container with its own docker engine"
IMAGE = "bench/web:1"
ROOT = "/run/node"
"""Both nodes see their root directory here. As on real nodes, the engine's bridge then has one name."""
_SERVE = f"""\
#!/bin/sh
busybox mkdir -p /www
echo {page_client.PAGE.decode()} >/www/page
trap exit TERM
busybox httpd -f -h /www &
wait
"""
_CONTAINER = """\
[DEFAULT]
service_type = PRD
nodes = n1 n2
docker_data_dir = {disk.place}/docker
docker_daemon_args = --ip {address}

[hb#0]
type = OpenHA

[ip#0]
ipname = {address}
ipdev = eth0

[fs#0]
type = ext4
dev = {disk.path}
mnt = {disk.place}

[container#0]
type = docker
run_image = bench/web:1
run_args = -p 80:80
run_command = /bin/serve
"""
_BRIDGE = """
ip link add {bridge} up type bridge && ip address add 172.20.0.1/24 dev {bridge}
cd /proc/sys/net/ipv4/neigh/{bridge} && echo 50 >retrans_time_ms && echo 60 >mcast_solicit
"""
"""The bridge of `plain_engine` exists from the boot on, with the settings that the product gives its own."""
_LAUNCHER = """\
#!/bin/sh
case $1 in
start) exec {command} engine start ;;
*) exec {command} "$1" ;;
esac
"""
_REMOVE_RULES = "for table in filter nat; do iptables -t $table -F; iptables -t $table -X; done"


class WithDockerNodes:
    """Part of a cluster: an engine can run on its nodes."""

    def __init__(self, timeout_s: float) -> None:
        super().__init__(timeout_s)
        self._engines = DockerNodes(self.lab)
        for node in self.lab.nodes:
            self._prepare(node)

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        for node in self.lab.nodes:
            node.kill()
        self._engines.close()
        super().__exit__(kind, error, traceback)

    def _prepare(self, node: Node) -> None:
        """Give a node that has just booted what the engine finds on a real machine."""
        self._engines.prepare(node)
        node.run(["mount", "--bind", "--mkdir", str(node.root), ROOT]).check()
        node.machine.environment["OSVC_ROOT"] = ROOT

    def _write_image(self) -> Path:
        return write_image(self.lab.workdir / "image.tar", {"serve": _SERVE})

    def return_node(self, name: str) -> None:
        """Boot a node that was killed, and make it ready to take over."""
        self.lab.boot(name)
        self._prepare(self.lab.node(name))
        self.start_node(name)


class DockerForUsers(WithDockerNodes, OpensvcForUsers):
    """Ours with a container, and an engine of its own on the service's file system."""

    def begin(self) -> None:
        """Bring the image to the service's disk, then have n1 run it."""
        lab = self.lab
        lab.configure(self.timeout_s)
        for node in lab.nodes:
            node.write("etc/opensvc/web.env", _CONTAINER.format(address=lab.addresses[0], disk=lab.disks[0]))
        first = lab.node("n1")
        first.svcmgr("-s", "web", "startfs", "--cluster", "--force").check()
        first.svcmgr("-s", "web", "docker", "import", str(self._write_image()), IMAGE).check()
        first.svcmgr("-s", "web", "stop", "--cluster", "--force").check()
        lab.start_daemons()
        lab.hand_over("web")
        self._wait_ready(lab.node("n2"))


class WithEngine(WithDockerNodes):
    """Part of a cluster: the service's disk has the container, and a launcher that calls `plain_engine`."""

    def _prepare(self, node: Node) -> None:
        super()._prepare(node)
        node.run(["sh", "-euc", _BRIDGE.format(bridge=plain_engine.BRIDGE)]).check()

    def engine_command(self, *verbs: str) -> list[str]:
        """Return the command line for verbs of `plain_engine`."""
        data = f"{self.lab.disks[0].place}/docker"
        return [sys.executable, "-I", "-S", plain_engine.__file__, data, self.lab.addresses[0], *verbs]

    def begin(self) -> None:
        """Create the container, and have n1 run it."""
        node = self.lab.node("n1")
        disk = self.lab.disks[0]
        client = ["docker", "-H", f"unix://{plain_engine.SOCKET}"]
        launcher = _LAUNCHER.format(command=shlex.join(self.engine_command()))
        node.run(["mount", "--mkdir", disk.path, disk.place]).check()
        node.run(["tee", f"{disk.place}/launcher"], text=launcher).check()
        node.run(self.engine_command("engine")).check()
        node.run([*client, "import", str(self._write_image()), IMAGE]).check()
        node.run([*client, "create", "-t", "-i", "--name=web", "-p", "80:80", IMAGE, "/bin/serve"]).check()
        node.run(self.engine_command("stop")).check()
        node.run(["umount", disk.place]).check()
        super().begin()

    def after_switch(self, node: Node) -> None:
        """Remove the rules that docker has left, because they would slow down its next start."""
        node.run(["sh", "-euc", _REMOVE_RULES]).check()
        super().after_switch(node)


class PacemakerDocker(WithEngine, PacemakerForUsers):
    """Pacemaker with the same container and engine."""

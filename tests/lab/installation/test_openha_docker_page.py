"""The docker services of docs/2-setup/openha.md, with the embedded agent, or the real one that AGENT names.

The lab has no registry, so an import stands for each `docker pull`.
"""

import contextlib
import re
import subprocess
import sys
import textwrap
import time
from pathlib import Path

import pytest

from opensvc_hb.node.installed_agent import Family
from tests.documented import excerpt
from tests.evidence import LABS
from tests.lab.agent_lab import AgentLab
from tests.lab.agents.trees import REAL
from tests.lab.docker_node import FOREVER, DockerNodes, write_image
from tests.lab.programs import node_devices
from tests.lab.ssh_node import SshNodes

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.any_agent, pytest.mark.timeout(900)]

PAGE = excerpt("2-setup/openha.md#two-docker-services-with-openhas-commands")
LIMIT_S = 180.0
SERVICES = ("registry", "workers")
EVERYTHING, NOTHING = (2, 2, 3), (0, 0, 0)  # results of `holdings`
LOOKS = ("ez_svc_status", "print status", "hbmgr check")
STEP = re.compile(r"(?m)^(\S.*)\n\n((?: {4}.*\n\n?)+)")  # the last line of a paragraph, and its block
COMMAND = re.compile(r"(?m)^(n1|n2|both)# (.*)\n((?:(?!\w+# ).+\n)*)")
ENTRY_POINT = "#!{}\nimport runpy\nrunpy.run_module('opensvc_hb.cli.{}', run_name='__main__')\n"
# The agents prefer this name. Their own control groups for containers would be the machine's.
DOCKER_IO = """#!/bin/bash
while (($#)); do
    if [ "$1" = --cgroup-parent ]; then shift; else words+=("$1"); fi
    shift
done
exec docker "${words[@]}"
"""
PULL_WITHOUT_AGENT = """
dockerd --data-root /srv/{name}/docker >/dev/null 2>&1 &
until docker info >/dev/null 2>&1; do kill -0 $!; sleep 0.5; done
docker pull {image}
kill $!; wait
"""


class PageLab(AgentLab):
    """The two nodes that the page begins with."""

    interfaces = ("eth0", "eth1", "eth2")

    def _build(self):
        self._cleanup = contextlib.ExitStack()
        for node in self.nodes:
            node.machine.environment["PATH"] = "/usr/sbin:/usr/bin:/sbin:/bin"
        self._ssh = SshNodes(self)
        self._docker = DockerNodes(self)
        self._cleanup.callback(self._docker.close)
        for disk in ("sdc", "sdd"):
            subprocess.run(["mkfs.ext4", "-qF", self.workdir / disk, "64M"], check=True)
        super()._build()

    def boot(self, name):
        super().boot(name)
        node = self.node(name)
        node.run([sys.executable, "-I", "-S", node_devices.__file__]).check()
        node.run(["ln", "-s", str(self.disk.path), "/dev/sdb"]).check()
        for disk in ("sdc", "sdd"):
            node.run(["ln", "-s", self._attach(self.workdir / disk), f"/dev/{disk}"]).check()
        node.run(["ip", "address", "add", f"192.0.2.{node.number}/24", "dev", "eth0"]).check()
        node.run(["mkdir", "-p", "/etc/opensvc/hb"]).check()
        for command in ("hbmgr",) if REAL else ("hbmgr", "svcmgr", "svcmon"):
            node.write(f"usr/bin/{command}", ENTRY_POINT.format(sys.executable, command), 0o755)
        self._docker.prepare(node)
        self._ssh.start(node)
        if REAL:
            node.run(["ln", "-sf", "/bin/true", "/sbin/udevadm"]).check()  # these nodes have no udev
            node.write("usr/bin/docker.io", DOCKER_IO, 0o755)
            node.install_driver()
            node.start_agent()

    def _attach(self, image):
        """Each boot gets its own loop device, and so its own cache of the disk."""
        device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
        self._cleanup.callback(subprocess.run, ["losetup", "--detach", device], check=True)
        return device

    def close(self):
        with self._cleanup:
            super().close()


class Reader:
    """Does what the page says."""

    def __init__(self, lab):
        self.lab = lab
        self.image = write_image(lab.workdir / "image.tar", {"httpd": f"#!/bin/sh\n{FOREVER}\n"})
        self.profile = ""
        self.agent = {Family.V1: "1.8", Family.V2: "2.1"}[lab.kind.family] if REAL else "embedded"

    def follow(self, sentence, block):
        if sentence.startswith("Only with") and f"agent {self.agent}" not in sentence:
            return
        if f"Skip this with agent {self.agent}" in sentence:
            if "docker pull" in block:  # the agent would pull, but finds no registry
                for name, image in (("registry", "registry:2"), ("workers", "busybox:1")):
                    self.run(self.lab.node("n1"), PULL_WITHOUT_AGENT.format(name=name, image=image)).check()
            return
        if sentence.startswith("Write"):
            if REAL:  # the agent's control groups would be the machine's
                block = block.replace("[DEFAULT]\n", "[DEFAULT]\ncreate_pg = false\n")
            for node in self.lab.nodes:
                self.run(node, f"cat >{sentence.split('`')[1]} <<END\n{block}END").check()
            return
        for place, command, output in COMMAND.findall(block):
            for node in self.lab.nodes if place == "both" else [self.lab.node(place)]:
                self.type(node, command, output.splitlines())

    def type(self, node, command, lines):
        def shows_lines():
            shown = " ".join(re.sub(r"\x1b\[[\d;]*m|\|", "", self.run(node, command).out).split())
            assert "_FAILED" not in shown
            return all(" ".join(line.split()) in shown for line in lines)

        if command.endswith(LOOKS):
            self.lab.wait(shows_lines, f"{command} shows {lines}", LIMIT_S)
            return
        self.run(node, command).check()
        if command.startswith(". "):
            self.profile = command

    def run(self, node, command):
        command = command.replace("/root/", "/srv/")  # /root is the machine's
        command = command.replace("docker pull", f"docker import '--change=CMD /bin/httpd' {self.image}")
        pause = "sleep 3" if command.endswith(LOOKS) else ""  # a look costs much, and is repeated
        result = node.run(["bash", "-ec", f"{self.profile}\n{pause}\n{command}"], LIMIT_S)
        print(f"{node.name}# {command}\n{result.out}{result.err}", flush=True)
        return result


def holdings(node):
    """Count a node's addresses, mounts and containers of the services, without asking the product."""
    addresses = re.findall(r"192\.0\.2\.2[45]/", node.run(["ip", "address"]).out)
    mounts = re.findall(r" /srv/(registry|workers) ", node.run(["cat", "/proc/mounts"]).out)
    namespaces = set(re.findall(r"(\d+) .*/bin/httpd", node.run(["ps", "-eo", "pidns,args"]).out))
    return len(addresses), len(mounts), len(namespaces)


def cut_power(lab, active, spare):
    """Return when the spare has both services."""
    assert (holdings(active), holdings(spare)) == (EVERYTHING, NOTHING)
    began_s = time.monotonic()
    active.kill()
    lab.wait(lambda: set(map(spare.state, SERVICES)) == {"STARTED"}, f"{spare.name} has both", LIMIT_S)
    print(f"MEASURED {spare.name} has taken over after {time.monotonic() - began_s:.0f} s")
    assert holdings(spare) == EVERYTHING


def kill_containers_and_isolate(lab, active, spare):
    """With the timeout that `setup` proposes. The lab fails a test in which a guardian would reset a node."""
    active.run(["/usr/bin/hbmgr", "setup", "--timeout", "5", "--yes"], LIMIT_S).check()
    active.run(["pkill", "-KILL", "-f", "/bin/httpd$"]).check()
    lab.wait(lambda: "container#1 is up" in active.hbmgr("events", "registry", "--all").out, "it is back")
    lab.wait(lambda: holdings(active) == EVERYTHING, "all containers run again", LIMIT_S)
    lab.isolate(active.name)
    lab.wait(lambda: set(map(spare.state, SERVICES)) == {"STARTED"}, f"{spare.name} has both", LIMIT_S)
    assert (holdings(active), holdings(spare)) == (NOTHING, EVERYTHING)


def test_two_docker_services_survive_a_cable_and_a_power_cut_of_each_node(workdir, needs_root, request):
    with PageLab(workdir, Path(REAL or workdir / "no-agent")) as lab:
        request.node.stash[LABS] = lab
        n1, n2 = lab.nodes
        reader = Reader(lab)
        for sentence, block in STEP.findall(PAGE):
            if sentence.startswith("Pull the cable"):
                healthy = reader.run(n1, "svcmon").out
                lab.cut("n2", "eth2")
            elif "cut the power of n1" in sentence:
                degraded = reader.run(n1, "svcmon").out
                lab.heal("n2", "eth2")
                cut_power(lab, n1, n2)
            elif "cut the power of n2" in sentence:
                if REAL:
                    n2.run(["grep", "-r", "ip#1 is up", "/var/log/opensvc"]).check()
                cut_power(lab, n2, n1)
            elif boot := re.match(r"Boot (n\d)", sentence):
                lab.boot(boot[1])
                # These nodes have no systemd, which would start the daemon.
                reader.run(lab.node(boot[1]), "$EZ/ezha start").check()
            reader.follow(sentence, textwrap.dedent(block))
        assert (holdings(n1), holdings(n2)) == (NOTHING, EVERYTHING)
        changes = [event["text"] for node in lab.nodes for event in node.events("--last", "1000")]
        assert "STARTING -> STARTED" in changes
        assert [change for change in changes if "START_FAILED" in change] == []
        if reader.agent != "2.1":  # its sync#i0 always warns here
            assert (healthy.count("warn"), degraded.count("warn")) == (0, 2)
        kill_containers_and_isolate(lab, n2, n1)

"""The tutorial's services run under the real agent in AGENT, and a reader types docs/2-setup/agents.md.

The file has no `test_` in its name, because only `make test-agents` has such an agent. The nodes have no
device-mapper, so shared disks stand for the tutorial's logical volumes.
"""

import re
import textwrap
import uuid
from pathlib import Path

import pytest

from opensvc_hb.node.installed_agent import Family, find_agent
from tests.documented import excerpt
from tests.lab.agents.trees import REAL
from tests.lab.docker_node import FOREVER, write_image
from tests.lab.installed_lab import CleanSystem
from tests.lab.rack import Server
from tests.lab.real_agent_system import AGENT_PACKAGES, put_agent
from tests.lab.server_site import INSTALL, Site
from tests.lab.tutorial_services import IMAGES, TEXT

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1500)]

LIMIT_S = 300.0
REGISTRY = "registry.opensvc.com"
SERVICES = ("busybox.opensvc.com", REGISTRY)
VOLUMES = ("lvbusyboxroot", "lvbusyboxdata", "lvregistryroot", "lvdockerdata", "lvregistrydata")
HOSTS = "192.0.2.24 busybox.opensvc.com\n192.0.2.25 registry.opensvc.com\n"
COMMAND = re.compile(r"(?m)^ {4,}(n1|both)# (.*)$")
# It serves the version of its image, and a row from the anonymous volume /kept.
SERVER = """#!/bin/sh
test -e /kept/row || date +%s >/kept/row
echo {version} $(cat /kept/row) >/tmp/index.html
trap exit TERM; busybox httpd -f -p 5000 -h /tmp & wait
"""
# Agent 2.1 starts a service's engine only for a container.
IN_BARE_ENGINE = """export DOCKER_HOST=unix:///run/bare.sock
dockerd --data-root {folder} --iptables=false --bridge none -H $DOCKER_HOST >/dev/null 2>&1 &
until docker info >/dev/null 2>&1; do kill -0 $!; sleep 1; done
docker {words}
kill $!; wait"""
FETCH = "curl -fsm 5 http://192.0.2.25:5000/"
CLIENT = f"while :; do {FETCH} || echo failure; sleep 0.3; done >/answers"


class AdoptionSite(Site):
    """The agents need modules that the Python of Debian 13 lacks."""

    suite = "bookworm"

    def __init__(self) -> None:
        super().__init__("agent-adoption", f"docker.io iptables {AGENT_PACKAGES}")
        self.is_agent_2 = find_agent(Path(REAL)).family is Family.V2

    def install(self, system: CleanSystem) -> None:
        put_agent(system)
        system.run(f"systemctl disable docker docker.socket containerd{INSTALL}")

    def service_text(self, svcname: str) -> str:
        """Return the tutorial's file, as this agent needs it."""
        name = svcname.partition(".")[0]
        text = (TEXT / f"{svcname}.env").read_text().replace(*IMAGES[name])
        text = re.sub(r"deb(\d)\.opensvc\.com", r"n\1", text).replace("37.59.71.", "192.0.2.")
        text = re.sub(r"/dev/mapper/vg\w+-", "/dev/disk/by-id/scsi-", text)
        text = re.sub(r"\[vg#1\]\n(.+\n)+\n", "", text)
        defaults = "[DEFAULT]\nscsireserv = false\n" if name == "busybox" else "[DEFAULT]\n"
        if self.is_agent_2:
            text = text.replace("-p 5000", "--net=bridge -p 5000")
            return text.replace("[DEFAULT]\n", f"{defaults}id = {uuid.uuid4()}\n")
        return text.replace("[DEFAULT]\n", defaults).replace("--ip ", f"--exec-root /run/{name} --ip ")

    def import_words(self, svcname: str, image: str, program: str) -> str:
        """Write an image's files on n1, and return the words of the docker command that imports them."""
        write_image(self.nodes[0].system.root / "root/image.tar", {"main": program})
        changes = "-c 'CMD /bin/main' -c 'VOLUME /kept'" if svcname == REGISTRY else "-c 'CMD /bin/main'"
        return f"import {changes} /root/image.tar {image}"

    def start_without_us(self) -> None:
        n1 = self.nodes[0]
        for volume in VOLUMES:
            n1.run(f"mkfs.ext4 -q /dev/disk/by-id/scsi-{volume}")
        for node in self.nodes:
            node.run(f"printf '{HOSTS}' >>/etc/hosts")
        for svcname in SERVICES:
            text = self.service_text(svcname)
            for node in self.nodes:
                (node.system.root / f"etc/opensvc/{svcname}.conf").write_text(text)
                node.run(":" if self.is_agent_2 else f"ln -s /usr/bin/svcmgr /etc/opensvc/{svcname}")
            start = f"svcmgr -s {svcname} start {'--local' if self.is_agent_2 else ''}"
            n1.run(f"{start} --rid fs", LIMIT_S)
            program = SERVER.format(version=1) if svcname == REGISTRY else f"#!/bin/sh\n{FOREVER}\n"
            words = self.import_words(svcname, IMAGES[svcname.partition(".")[0]][1], program)
            (folder,) = re.findall(r"(?m)^docker_data_dir = (.*)", text)
            n1.run(IN_BARE_ENGINE.format(folder=folder, words=words), LIMIT_S)
            n1.run(start, LIMIT_S)

    def type(self, address: str) -> None:
        """Type the commands of a section, without its subsections; `accept` answers the one question."""
        for place, command in COMMAND.findall(excerpt(address).partition("\n#")[0]):
            for node in self.nodes if place == "both" else self.nodes[:1]:
                node.run(f"cd /today; {command}", LIMIT_S, presses_enter=True)

    def answer(self) -> str:
        return self.client.status(FETCH)


def containers(node: Server) -> list[str]:
    return sorted(node.status("pgrep -f '^/bin/sh /bin/main'").split())


def wait_until_well(node: Server) -> None:
    node.wait_for(lambda: node.status("hbmgr status").startswith("all is well"), "all is well")


def adopt(site: AdoptionSite) -> None:
    n1 = site.nodes[0]
    section = "2-setup/agents.md#adopt-the-running-services"
    lines = textwrap.dedent(re.search(r"(?m)^ {4}\[hb#0\]\n.*\n", excerpt(section))[0])
    pids = containers(n1)
    site.client.run(f"systemd-run --unit client sh -c '{CLIENT}'")
    for svcname in SERVICES:
        n1.run(f"printf '\\n{lines}' >>/etc/opensvc/{svcname}.conf")
    site.type(section)
    n1.wait_state(REGISTRY, "STARTED", LIMIT_S)
    answers = site.client.run("systemctl stop client; cat /answers").splitlines()
    assert (len(set(answers)), answers[0].split()[0], containers(n1)) == (1, "1", pids)
    assert "dockerd" not in n1.status("hbmgr status")


def end_shared_bridge(n1: Server) -> None:
    """Agent 2.1 gives the containers of busybox no network, so only with agent 1.8 two have one address."""
    n1.wait("hbmgr status", "docker0")
    (command,) = set(re.findall(r"hbmgr restart \S+ --all", " ".join(n1.status("hbmgr status").split())))
    n1.run(command, LIMIT_S)


def test_running_services_are_adopted_moved_changed_and_left_running(workdir, needs_root):
    with AdoptionSite() as site:
        site.boot(workdir, VOLUMES)
        n1, n2 = site.nodes
        site.start_without_us()
        n1.wait_for(lambda: n1.status("ip neigh flush dev docker0") or site.answer(), "the registry answers")
        row = site.answer().split()[1]

        adopt(site)
        if not site.is_agent_2:
            end_shared_bridge(n1)
        wait_until_well(n1)
        n2.wait(f"svcmgr -s {REGISTRY} print status", "runs on n1")

        n1.run("sync")
        n1.kill()
        n2.wait_for(lambda: site.answer().split() == ["1", row] and len(containers(n2)) == 8, "n2 has all")
        n1.power_on()
        wait_until_well(n1)
        n1.run(f"hbmgr giveback {REGISTRY}", LIMIT_S)

        words = site.import_words(REGISTRY, "registry:2", SERVER.format(version=2))
        n1.run(f"svcmgr -s {REGISTRY} docker {words}", LIMIT_S)
        site.type("2-setup/agents.md#apply-an-edit")
        assert site.answer().split() == ["2", row]
        assert "ended by signals" not in n1.status(f"hbmgr logs {REGISTRY} -n 500")
        n2.run(f"grep 'image = registry:2' /etc/opensvc/{REGISTRY}.conf")
        wait_until_well(n1)

        pids = containers(n1), containers(n2)
        n1.run(f"hbmgr freeze-start {REGISTRY}")
        n2.run(f"hbmgr freeze-start {SERVICES[0]}")
        site.type("4-operate/upgrade.md#remove-the-product-and-keep-what-runs")
        assert (n1.status("command -v hbmgr"), n2.status("command -v hbmgr")) == ("", "")
        assert (site.answer().split(), (containers(n1), containers(n2))) == (["2", row], pids)
        n1.run(f"svcmgr -s {REGISTRY} docker exec {REGISTRY}.container.1 /bin/date")

"""docs/tutorial.md, done word for word: it ends in a healthy service, by `hbmgr setup` and by hand.

Files and command lines are taken from the text, in its order. What stands in for what it asks for:

- The package is not installed here (`tests/packaging` does that): its commands, its hb.conf and its
  examples are those of the tree, and the daemon is started without systemd.
- The questions of `hbmgr setup` are answered on a terminal, as somebody without a shared disk answers them.
- The disk for the data is an image file behind the name in the text, which `mount` puts on a loop device.
- The timeout is 2 s, and a node's root directory is /mnt.
"""

from __future__ import annotations

import re
import sys
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Sequence

import pytest
from conftest import LABS
from lab import TREE, Lab, Node
from programs import node_devices
from ssh_node import SshNodes

pytestmark = pytest.mark.lab

ROOT = "/mnt"
TIMEOUT_S = 2
BEATS, DATA = "/dev/mapper/disk.hb.0", "/dev/mapper/web"
DATA_BYTES = 32 << 20
EXAMPLES = "/usr/share/doc/opensvc-hb/examples"
PAGE = "http://192.0.2.10/"
INSTALLS = ("make ", "scp build/", "apt install ")
SET_UP, ON_DISK = "hbmgr setup n2", f"hbmgr setup n2 --disk {BEATS}"
ANSWERS = r"\n4\n\n"
"""All networks, nothing else that guards, yes."""
START = "systemctl enable --now opensvc-hb"


@dataclass(frozen=True)
class Step:
    """One thing that the reader does: a command line on some nodes, or a file on n1."""

    nodes: str
    command: str = ""
    path: str = ""
    text: str = ""


def parts() -> list[list[Step]]:
    """Return what each part of the page tells its reader to do, in order."""
    return [_steps(part) for part in (TREE / "docs/tutorial.md").read_text().split("\n## ")]


def _steps(part: str) -> list[Step]:
    found: list[Step] = []
    for line in part.splitlines():
        path = re.fullmatch(r" {7}# (/\S+)", line)
        prompt = re.fullmatch(r" {7}(n1|n2|both)# (.+)", line)
        if path:
            found.append(Step("n1", path=path[1]))
        elif prompt:
            found.append(Step(prompt[1], command=prompt[2]))
        elif found and "<<END" in found[-1].command and not found[-1].command.endswith("\nEND"):
            found[-1] = replace(found[-1], command=f"{found[-1].command}\n{line[7:]}")
        elif line.startswith(" " * 7):
            assert found[-1].path, f"neither of a file nor a command: {line}"
            found[-1] = replace(found[-1], text=f"{found[-1].text}{line[7:]}\n")
    return found


class ReadersLab(Lab):
    """Two nodes as the page wants them: three networks, two shared disks, ssh between them."""

    interfaces = ("eth0", "eth1", "eth2")

    def _build(self) -> None:
        self.data = self.workdir / "web.img"
        with open(self.data, "wb") as image:
            image.truncate(DATA_BYTES)
        commands = self.workdir / "bin"
        commands.mkdir()
        mass = "opensvc_hb.cli.mass_command allupservices"
        (commands / "allupservices").write_text(f'#!/bin/sh\nexec {sys.executable} -m {mass} "$@"\n')
        (commands / "allupservices").chmod(0o755)
        path = f"{commands}:{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin"
        for node in self.nodes:
            node.machine.environment.update(OSVC_ROOT=ROOT, PATH=path)
        self.ssh = SshNodes(self)
        super()._build()

    def boot(self, name: str) -> None:
        """Turn a node on, with the package's files on it."""
        super().boot(name)
        node = self.node(name)
        node.write("etc/opensvc/hb/hb.conf", (TREE / "conf.d/hb.conf").read_text())
        node.run(["mount", "--bind", str(node.root), ROOT]).check()
        node.run([sys.executable, "-I", "-S", node_devices.__file__]).check()
        node.run(["ln", "-s", str(self.disk.path), BEATS]).check()
        node.run(["ln", "-s", str(self.data), DATA]).check()
        node.run(["ip", "address", "add", f"192.0.2.{node.number}/24", "dev", "eth0"]).check()
        self.ssh.start(node)

    def type(self, node: Node, command: str) -> str:
        """Run a command line of the text on a node; it must succeed. Returns what it printed."""
        here = command.replace(EXAMPLES, str(TREE / "conf.d/examples")).replace("/etc/", f"{ROOT}/etc/")
        ended = node.run(["bash", "-c", here], 180)
        print(f"{node.name}# {command}\n{ended.out}{ended.err}")
        return ended.check().out


@pytest.fixture
def readers(workdir, needs_root, request):
    """The reader's two machines."""
    with ReadersLab(workdir) as made:
        request.node.stash[LABS] = made
        yield made


def serves(node: Node) -> bool:
    """Tell whether the service's page is seen from a node."""
    read = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=2)"
    return node.run([sys.executable, "-I", "-c", read, PAGE]).status == 0


def follow(lab: ReadersLab, node: Node, command: str) -> None:
    """Do as the text says on one node, and see there what it promises."""
    if command == START:
        node.start_daemon()
        return
    if command == "hbmgr links":
        lab.wait(lambda: all(link["status"] == "UP" for link in node.status()["links"]), "links are up")
    if command == "hbmgr status":
        lab.wait_state(node.name, "web", "STARTED")
    if command.startswith(SET_UP):
        command += f" --timeout {TIMEOUT_S}"
        asks = "--disk" not in command
        shown = lab.type(node, f"printf '{ANSWERS}' | script -qec '{command}' /dev/null" if asks else command)
        assert ("now start the daemon" if asks else "are set up already: nothing was changed") in shown
        for each in lab.nodes if asks else ():
            each.start_daemon()
        return
    shown = lab.type(node, command)
    if command == "svcmgr -s web print status":
        assert re.search(r"(?m)^overall +up *$", shown), shown
        lab.wait(lambda: serves(lab.peer_of(node.name)), f"{PAGE} answers")
    if command == "hbmgr drill web --yes":
        assert re.search(
            r"n1 to n2: away for \S+ s\nn2 to n1: away for \S+ s\nthis was the first drill", shown
        ), shown


def read(lab: ReadersLab, todo: Sequence[Step]) -> None:
    """Do all that is told, in order."""
    for step in todo:
        if step.path:
            text = re.sub(r"(?m) 5$", f" {TIMEOUT_S}", step.text)
            text = re.sub(r" 10\.0\.([12])\.", lambda network: f" 10.10{int(network[1]) + 1}.0.", text)
            lab.node("n1").write(step.path[1:], text)
        elif not step.command.startswith(INSTALLS):
            for node in lab.nodes if step.nodes == "both" else [lab.node(step.nodes)]:
                follow(lab, node, step.command)


@pytest.mark.nightly
def test_documented_setup_steps_give_a_running_service_that_fails_over(readers):
    """Every command succeeds; the service is up on n1, its copies are there, and n2 takes it over."""
    n1, n2 = readers.nodes
    todo = parts()[0]
    read(readers, todo)
    followed = {SET_UP, "hbmgr status", "svcmgr -s web print status", "hbmgr drill web --yes"}
    assert followed <= {step.command for step in todo}, "the text has other words, and was not looked at"

    unit = (TREE / "conf.d/systemd/opensvc-hb-sync.service").read_text()
    for node in readers.nodes:
        assert not readers.type(node, re.search(r"(?m)^ExecStart=-/usr/bin/(.+)$", unit)[1])
    n1.kill()
    readers.wait_state("n2", "web", "STARTED")
    readers.wait(lambda: serves(n2), f"{PAGE} answers from n2")


@pytest.mark.nightly
def test_manual_configuration_equals_that_of_setup_command_and_shared_disk_moves_with_service(readers):
    """So `hbmgr setup` finds nothing to do; a file system on a disk that both see goes with the service."""
    first, by_hand, on_disk = parts()
    added = next(at for at, step in enumerate(first) if step.command.startswith("hbmgr add"))
    assert {START, "hbmgr links"} <= {step.command for step in by_hand}
    read(readers, [*by_hand, Step("n1", ON_DISK), first[added - 1], *on_disk, *first[added + 1 :]])
    assert readers.node("n1").run(["findmnt", "/srv/web"]).status == 0
    readers.type(readers.node("n1"), "hbmgr remove web")
    for node in readers.nodes:
        assert "web" not in node.status()["services"]
        assert node.run(["findmnt", "/srv/web"]).status != 0

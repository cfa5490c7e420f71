"""Two roots on this machine that copy a directory to each other, by real rsync and a stand-in for ssh."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from opensvc_hb.agent.monitoring.background_status import with_copies
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support.remote import NodeFacts, facts_line
from opensvc_hb.agent.sync.move_copy import MoveCopy
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.daemon.alarms.copies import copy_alarms
from tests.unit.agent.rsync_pair import FS, SSH
from tests.unit.agent_site import Site

NODES = ("deb1", "deb2")
POLICY = "options = --no-x\nschedule = @1\n"
MERGE = f"{POLICY}merge = true\n"


def other(node: str) -> str:
    return NODES[node == NODES[0]]


def contents(folder: Path) -> dict[str, str]:
    files = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_text(errors="replace") for path in files}


def findings(pair: CopiedPair, node: str, *resources: ResourceStatus, **fields) -> list[tuple[str, str]]:
    status = with_copies(ServiceStatus(resources, **fields), pair.loader(node).service("svc"))
    found = list(copy_alarms("svc", "svc", status))
    assert all(finding.cause for finding in found)
    return [(finding.id, finding.variant) for finding in found]


class CopiedPair:
    """`epochs` is what both daemons know. At first the service runs on deb1."""

    def __init__(self, top: Path, monkeypatch, policy: str = POLICY) -> None:
        self.top = top
        self.policy = policy
        self.epochs = {"deb1": 1, "deb2": 0}
        self.sites: dict[str, Site] = {}
        answer = facts_line(NodeFacts("$OSVC_NODENAME", "$OSVC_ROOT", ""))
        programs = {
            "ssh": SSH.replace("{top}", str(top)),
            "svcmgr": f"#!/bin/sh\ncat <<END\n{answer}\nEND\n",
            "sync": "#!/bin/sh\n",  # the real one would wait for the writes of all other tests
        }
        (top / "bin").mkdir()
        for name, text in programs.items():
            (top / "bin" / name).write_text(text)
            (top / "bin" / name).chmod(0o755)
        monkeypatch.setenv("PATH", f"{top}/bin:{os.environ['PATH']}")
        for node in NODES:
            self.install(node)

    def install(self, node: str) -> None:
        shutil.rmtree(self.top / node, ignore_errors=True)
        self.data(node).mkdir(parents=True)
        site = Site(self.top / node, node)
        source = str(self.data(node)).replace(" ", "\\ ")
        section = f"[sync#1]\nsrc = {source}/\ndst = {self.data(other(node))}\ntarget = nodes\n"
        site.service("svc", f"[DEFAULT]\nservice_type = DEV\nnodes = deb1 deb2\n{FS}{section}{self.policy}")
        site.answers["instance"] = {"ok": True, "epochs": self.epochs}
        self.sites[node] = site

    def data(self, node: str) -> Path:
        return self.top / node / "my data"

    def write(self, node: str, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.data(node) / name).parent.mkdir(parents=True, exist_ok=True)
            (self.data(node) / name).write_text(text)

    def files(self, node: str) -> dict[str, str]:
        return contents(self.data(node))

    def aside(self, node: str) -> set[tuple[str, str]]:
        """Return the names and contents of the node's own versions that were kept aside."""
        found = set()
        for folder in self.sites[node].root.var.glob("replaced/svc.sync.1.own/*"):
            found.update(contents(folder).items())
        return found

    def run_on(self, node: str) -> None:
        self.epochs[node] = max(self.epochs.values()) + 1

    def loader(self, node: str) -> Loader:
        site = self.sites[node]
        return Loader(site.root, node, send_request=site.ask, write_log=site.messages.append)

    def copy_from(self, node: str) -> MoveCopy:
        return MoveCopy(self.loader(node), "svc", DataCopy((other(node),), 300.0, True, True))

    def copy(self, node: str) -> None:
        assert self.copy_from(node).send_first(), self.sites[node].log

    def listed(self, node: str) -> dict[str, str]:
        """Return the action for each change that the running node can bring back."""
        files = [file for resource in self.copy_from(node).resources() for file in resource.files_set_aside()]
        return {str(Path(file.path).relative_to(self.data(node))): file.action.value for file in files}

    def notes(self, node: str) -> dict[str, dict[str, str]]:
        return {key: facts for each in self.copy_from(node).resources() for key, facts in each.notes()}

"""The copies of a planned move, and the files that only the other node has: real rsync between two roots."""

import os
import subprocess
import time

import pytest

from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.adapters.installed_programs import AgentProgram
from opensvc_hb.agent.resource import ActionError, Peer, Status
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support.remote import NodeFacts, facts_line
from opensvc_hb.agent.support.run_script import ScriptExit
from opensvc_hb.agent.sync import move_copy
from opensvc_hb.agent.sync.move_copy import MoveCopy
from opensvc_hb.agent.sync.without_daemon import copy_of_guardian, remember_run
from opensvc_hb.cli.guardian_stop import stop_with_last_copy
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.daemon.alarms.services import resource_alarms
from opensvc_hb.errors import NOT_COPIED
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.tracking.started_flag import set_started
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.ownership import COPY_BY_VARIABLE
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree
from tests.unit.agent.rsync_pair import FS, Pair
from tests.unit.agent_site import BASE, write_script
from tests.waiting import wait_for

pytestmark = pytest.mark.slow

SYNC = "[sync#1]\nsrc = FILE:data/\ndst = FILE:../n2/data\ntarget = nodes\n"
APP = "[app#1]\nscript = FILE:launcher\nstart = 1\nstop = 1\ncheck = 1\n"
LAUNCHER = """#!/bin/sh
cd {top}
case $1 in
start) touch running ;;
stop) echo saved > data/saved; rm running; test ! -e ../breaks || mv ../n2 ../away ;;
*) test -e running ;;
esac
"""
REQUIRED = DataCopy(("n2",), 60.0, is_required=True, begins_early=True)


class Mover(Pair):
    """n1 runs the service; `epochs` is what its daemon knows."""

    def __init__(self, top, more=""):
        super().__init__(top)
        write_script(
            self.programs / "svcmgr",
            f"#!/bin/sh\necho '{facts_line(NodeFacts('n2', str(self.n2.top), ''))}'\n",
        )
        self.here = self.n1.top / "data"
        self.there = self.n2.top / "data"
        self.here.mkdir()
        self.there.mkdir()
        self.epochs = {"n1": 1, "n2": 0}
        self.n1.launch(LAUNCHER.format(top=self.n1.top))
        self.n1.service("svc", BASE + FS + APP + SYNC + more)
        self.n1.answers["instance"] = {"ok": True, "epochs": self.epochs}
        self.loader = Loader(self.n1.root, "n1", send_request=self.n1.ask, write_log=self.n1.messages.append)
        self.agent = EmbeddedAgent(self.n1.root, "n1", self.loader)
        assert self.agent.start("svc") == 0

    def resource(self):
        (member,) = (member for member in self.loader.service("svc").members if member.rid == "sync#1")
        member.resource.rest = Status.UP
        return member.resource

    def send(self):
        """Return the reason of a failed copy; None if the copy is complete."""
        try:
            self.resource().send(Peer("n2", str(self.n2.top)))
        except ActionError as error:
            return str(error)
        return None


@pytest.fixture
def mover(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    return Mover(tmp_path, "options = --delete-excluded\n")


def contents(folder):
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)


def test_last_copy_has_what_the_program_saved_at_its_end(mover):
    write(mover.here, {"upload": "1"})
    assert mover.agent.copy_data("svc", REQUIRED)
    assert contents(mover.there) == {"upload": "1"}
    assert mover.agent.stop_with_copy("svc", REQUIRED) == 0
    assert contents(mover.there) == {"upload": "1", "saved": "saved\n"}
    records = [site.root.var / "sync/n1/svc.last-copy" for site in (mover.n1, mover.n2)]
    assert [record.read_text() for record in records] == ["1\n", "1\n"]


@pytest.mark.parametrize("is_required", [True, False])
def test_failed_last_copy_ends_the_stop_before_the_storage_only_if_it_is_required(mover, is_required):
    (mover.top / "breaks").touch()
    assert mover.agent.stop_with_copy("svc", REQUIRED._replace(is_required=is_required)) == NOT_COPIED
    assert not (mover.n1.top / "running").exists()
    assert (mover.n1.top / "up").exists() is is_required
    assert not (mover.n1.root.var / "sync/n1/svc.last-copy").exists()


@pytest.mark.parametrize("version", ["1.8", "2.1"])
def test_installed_agent_stops_its_programs_then_our_driver_copies_and_the_agent_stops_the_rest(
    mover, version
):
    root = Root(make_tree(mover.top / "agent", version))
    text = BASE + "[hb#0]\ntype = OpenHA\n" + APP + SYNC + "[sync#2]\ntype = zfs\ntarget = nodes\n"
    (root.etc / "svc.conf").write_text(text.replace("FILE:", f"{mover.n1.top}/"))
    stops = []

    def run_agent(argv, _output, _on_line):
        stops.append(("app#1" in argv, contents(mover.there)))
        subprocess.run([mover.n1.top / "launcher", "stop"], check=True, capture_output=True)
        return ScriptExit(0)

    agent = InstalledAdapter(root, "n1", find_agent(root.top), run_agent)
    write(mover.here, {"upload": "1"})
    assert agent.copy_data("svc", REQUIRED)
    assert agent.stop_with_copy("svc", REQUIRED) == 0
    assert stops == [(True, {"upload": "1"}), (False, {"upload": "1", "saved": "saved\n"})]
    assert not (root.var / "sync/n2/svc!sync#1").exists(), "the agent could not read our stamp"


@pytest.mark.parametrize(
    ("mount_point", "failed_storage", "is_copied"),
    [
        ("archive", ("fs#2",), True),
        ("archive", None, True),
        ("archive", ("disk#1",), True),
        ("data", ("fs#1",), True),
        ("data", ("fs#2",), False),
        ("data", ("disk#1",), False),
        ("data/photos", None, False),
    ],
)
def test_last_copy_leaves_out_only_the_data_on_failed_storage(
    mover, monkeypatch, mount_point, failed_storage, is_copied
):
    monkeypatch.setattr(move_copy, "mounts_at", lambda *_: True)
    last_copy = MoveCopy(mover.loader, "svc", REQUIRED._replace(failed_storage=failed_storage))
    disk = f"[fs#2]\ntype = tmpfs\ndev = none\nmnt = FILE:{mount_point}\n"
    mover.n1.service("svc", BASE + FS + disk + APP + SYNC)
    monkeypatch.setattr(last_copy, "_service", lambda: mover.loader.service("svc"))
    write(mover.here, {"upload": "1"})
    assert last_copy.send_last() is is_copied
    assert contents(mover.there) == ({"upload": "1"} if is_copied else {})


@pytest.mark.parametrize("obstacle", [None, "no time", "taken over"])
def test_guardians_stop_makes_a_last_copy_unless_it_is_late_or_the_peer_has_started(
    mover, monkeypatch, obstacle
):
    remember_run(mover.loader, "svc", ["n2"])
    mover.n1.answers.clear()
    monkeypatch.setenv(COPY_BY_VARIABLE, str(boottime() + 300))
    if obstacle == "no time":
        monkeypatch.setattr(move_copy, "boottime", lambda: boottime() + 300)
    if obstacle == "taken over":
        set_started(mover.n2.root, "svc")
    assert stop_with_last_copy(mover.loader, mover.loader.running("svc"), Options(cluster=True)) == 0
    assert not (mover.n1.top / "up").exists()
    assert contents(mover.there) == ({} if obstacle else {"saved": "saved\n"})
    assert (mover.n2.root.var / "sync/n1/svc.last-copy").exists() is (obstacle is None)
    assert copy_of_guardian(mover.n1.root, "svc") is None, "a stopped service is no source"


def test_stop_after_a_failure_makes_the_last_copy(mover):
    assert mover.agent.stop_after_failure("svc", 10.0, ["app#1"], REQUIRED._replace(is_required=False)) == 0
    assert contents(mover.there) == {"saved": "saved\n"}


def test_copy_that_hangs_ends_at_its_limit(mover):
    (mover.top / "slow").touch()
    assert not mover.agent.copy_data("svc", REQUIRED._replace(limit_s=0.5))
    assert "did not end within 0.5 s" in mover.n1.log[-1]


def test_files_that_the_other_node_wrote_before_a_takeover_are_set_aside(mover):
    write(mover.here, {"old": "1", "edited": "1", "both": "1"})
    assert mover.agent.copy_data("svc", REQUIRED)
    stamp = mover.n2.root.var / "sync/n2/svc!sync#1"
    own = {"folder/new": "2", "a*[b]\\": "2", "c\\d \xe4": "2", "both": "written on n2"}
    wait_for(lambda: time.time() > stamp.stat().st_mtime + 0.02, "the coarse clock of files has moved on")
    write(mover.there, own)
    os.utime(mover.there / "both", (1, 1))
    mover.epochs.update(n1=3, n2=2)
    (mover.here / "old").unlink()
    write(mover.here, {"edited": "on n1", "both": "on n1", "later": "3"})
    assert mover.send() is None
    (aside,) = mover.n2.root.var.glob("replaced/svc.sync.1.own/*")
    assert contents(aside) == own
    assert contents(mover.there) == contents(mover.here) == {"edited": "on n1", "both": "on n1", "later": "3"}
    assert [note.key for note in mover.resource().notes()] == ["copy-conflict"]


@pytest.mark.parametrize(
    ("epoch", "last_copy", "is_kept"), [(0, "", False), (2, "2", False), (2, "1", True), (None, "", True)]
)
def test_node_sets_its_files_aside_only_if_it_may_have_run_without_a_last_copy(
    mover, epoch, last_copy, is_kept
):
    write(mover.here, {"a": "1"})
    write(mover.there, {"line\nbreak": "2"})
    for site, node in ((mover.n1, "n1"), (mover.n2, "n2")):  # both have the stamp of an earlier copy
        stamp = site.root.var / f"sync/{node}/svc!sync#1"
        stamp.parent.mkdir(parents=True, exist_ok=True)
        stamp.write_text("2026-01-01 00:00:00.000000 +0000\n")
        os.utime(stamp, (1, 1))
    (mover.n2.root.var / "sync/n2/svc.last-copy").write_text(last_copy)
    mover.epochs.update(n2=epoch)
    assert mover.send() is None
    assert any(mover.n2.root.var.glob("replaced/svc.sync.1.own/*/line*")) is is_kept


def test_node_that_missed_a_copy_does_not_remove_it_from_a_third_node(mover):
    write(mover.here, {"a": "1"})
    write(mover.there, {"received": "2"})
    (mover.n2.root.var / "sync/n2").mkdir(parents=True)
    (mover.n2.root.var / "sync/n2/svc!sync#1").write_text("2026-01-01 00:00:00.000000 +0000\n")
    assert "n2 keeps '" in mover.send()


def test_first_copy_replaces_only_what_is_older_on_the_other_node(mover):
    write(mover.there, {"older": "old", "newer": "only copy", "-only there": "only copy", "equal": "same"})
    write(mover.here, {"older": "new version", "newer": "old", "equal": "same", "only here": "new"})
    for path in (mover.there / "older", mover.here / "newer", mover.here / "equal"):
        os.utime(path, (1, 1))
    assert "n2 keeps 2 files" in mover.send()
    assert contents(mover.there) == {**contents(mover.here), "newer": "only copy", "-only there": "only copy"}


def test_empty_source_empties_nothing(mover):
    write(mover.there, {"only": "copy"})
    assert "n2 keeps '" in mover.send()
    assert contents(mover.there) == {"only": "copy"}


def test_late_copy_of_data_is_a_finding_and_that_of_the_service_file_is_not():
    resources = (
        ResourceStatus("sync#1", Status.DOWN),
        ResourceStatus("sync#i0", Status.DOWN),
        ResourceStatus("sync#2", Status.DOWN, optional=True),
        ResourceStatus("sync#3", Status.UP),
    )
    findings = resource_alarms("web", "web", ServiceStatus(resources))
    assert [(finding.id, finding.subject, finding.is_advisory) for finding in findings] == [
        ("data-not-copied", "sync#1", False),
        ("data-not-copied", "sync#2", True),
    ]


def test_installed_agent_kills_only_the_failed_program_after_the_short_grace(tmp_path, monkeypatch):
    root = Root(make_tree(tmp_path, "1.8"))
    apps = "[app#1]\nscript = /bin/true\n[app#2]\nscript = /bin/true\n"
    (root.etc / "svc.conf").write_text(f"{BASE}stop_timeout = 1120\n{apps}")
    hurried = set()

    def stop(program):
        hurried.update([program.rid] if program.kill_at else [])

    monkeypatch.setattr(AgentProgram, "stop", stop)
    agent = InstalledAdapter(root, "n1", find_agent(tmp_path), lambda *_: ScriptExit(0))
    assert agent.stop_after_failure("svc", 10.0, ["app#2"]) == 0
    assert hurried == {"app#2"}

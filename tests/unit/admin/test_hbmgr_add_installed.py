"""`hbmgr add` on nodes with an installed agent: that agent's keywords, file name and links."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from opensvc_hb.admin.data.existing import ExistingService
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.admin.services.add import sync_to_peers
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.drivers import DriverFinder
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree
from tests.unit.admin.add_cluster import Cluster
from tests.unit.fake_systemd import SYSTEMCTL


@pytest.fixture
def cluster_of(tmp_path, monkeypatch):
    """Make two nodes with these agents, without our drivers, and with a systemd that knows one unit."""
    (tmp_path / "systemctl").write_text(SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)
    (tmp_path / "systemctl.state").write_text("inactive")
    monkeypatch.setenv("PATH", f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}")
    monkeypatch.delattr(DriverFinder, "choose")

    def make(version, other=""):
        make_tree(tmp_path / "n1", version)
        make_tree(tmp_path / "n2", other or version)
        return Cluster(tmp_path, monkeypatch)

    return make


@pytest.mark.parametrize(
    ("version", "names", "lines"),
    [
        ("1.5", ["web", "web.d", "web.dir", "web.env"], ["service_type = TST", "type = OpenHA"]),
        ("1.8", ["web", "web.conf"], ["[DEFAULT]\nnodes", "type = openha"]),
        ("2.1", ["web.conf"], ["\nid = ", "type = openha"]),
    ],
)
def test_installed_agent_sees_added_service_and_remove_leaves_no_files(cluster_of, version, names, lines):
    cluster = cluster_of(version)
    cluster.add("--script", cluster.script)
    assert [sorted(each) for each in cluster.files().values()] == [names] * 2
    (text,) = {(root.etc / names[-1]).read_text() for root in cluster.roots.values()}
    assert [line for line in lines if line not in text] == []
    root = cluster.roots["n2"]
    declared = NodeAdapter(root, "n2").declare()
    assert ([one.name for one in declared.services], declared.errors) == (["web"], ())
    if version == "1.5":
        launchers = {path.name: path.resolve() for path in (root.etc / "web.d").iterdir()}
        assert launchers == {f"{verb}10launcher": cluster.script for verb in "SKC"}
    cluster.ask("n2")({"do": "service remove", "service": "web"})
    assert cluster.files()["n2"] == []


@pytest.mark.slow
@pytest.mark.parametrize("version", ["1.5", "1.8", "2.1"])
def test_add_wraps_systemd_unit_in_start_script_for_installed_opensvc_agent(cluster_of, version, tmp_path):
    """Agent 1.8 resolves the link before it calls it; the daemon still knows that it is a unit."""
    cluster = cluster_of(version)
    cluster.add("--unit", "nowhere")
    root = cluster.roots["n1"]
    link = root.etc / "web.d/nowhere.service"
    called = {"1.5": link.with_name("S10nowhere.service"), "1.8": link.resolve(), "2.1": link}[version]
    subprocess.run([called, "start"], env={**os.environ, "OSVC_ROOT": str(root.top)}, timeout=60, check=True)
    assert (tmp_path / "systemctl.state").read_text() == "active\n"
    assert Holding(HoldingKind.UNIT, "nowhere.service") in NodeAdapter(root, "n1").declare().services[0].holds
    cluster.ask("n1")({"do": "service remove", "service": "web"})
    assert cluster.files()["n1"] == []


def test_add_first_stops_systemd_unit_if_it_runs_on_other_node(cluster_of, tmp_path):
    cluster = cluster_of("2.1")
    (tmp_path / "systemctl.state").write_text("active")
    assert "stop nowhere on n2" in cluster.add("--unit", "nowhere", "--start")[1]
    assert (tmp_path / "systemctl.state").read_text() == "inactive\n"


def test_add_writes_run_image_keyword_for_container_under_opensvc_agent_1_8(cluster_of):
    cluster = cluster_of("1.8")
    cluster.seen = {name: {"known": {}} for name in cluster.seen}
    text = cluster.add("--image", "mail:3", "--dry-run")[1]
    assert "type = docker\nrun_image = mail:3\n" in text
    assert "docker_daemon_private = false\n" in text


@pytest.mark.parametrize(
    ("versions", "words", "message"),
    [
        (("2.1",), ("--compose", "/a.yaml"), "OpenSVC agent 2.1-0 cannot run a compose container"),
        (("1.8",), ("--compose", "/a.yaml"), "OpenSVC agent 1.8-0 cannot run a compose container"),
        (("1.8",), ("--unit", "nowhere", "--app-check", "/bin/true"), "runs no --app-check"),
        (("2.1",), ("--unit", "nowhere", "--app-check", "/bin/true"), "runs no --app-check"),
        (("1.5",), ("--image", "mail:3"), "OpenSVC agent 1.5-0 cannot run a"),
        (("1.8",), ("--kw", "app#1.ocf=heartbeat:pgsql"), "does not know app#1.ocf"),
        (("1.8",), ("--script", "/none/here"), "/none/here does not exist"),
        (("2.1",), ("--ip", "10.0.0.5"), "10.0.0.5 belongs to the service db"),
        (("1.8", "2.1"), ("--unit", "nowhere"), r"different files \(1.8 on n1, 2.1 on n2\)"),
    ],
)
def test_add_refuses_service_that_installed_agent_cannot_run(cluster_of, versions, words, message):
    cluster = cluster_of(*versions)
    (cluster.roots["n2"].etc / "db.conf").write_text("[ip#1]\nipname = 10.0.0.5\n")
    with pytest.raises(Refused, match=message):
        cluster.add(*words)
    assert cluster.files() == {"n1": [], "n2": []}


@pytest.mark.parametrize(("version", "typed"), [("1.8", "-s web syncnodes --force\n"), ("2.1", "")])
def test_add_has_agent_1_8_make_its_first_sync(tmp_path, version, typed):
    make_tree(tmp_path, version)
    agent = find_agent(tmp_path)
    calls = tmp_path / "calls"
    calls.touch()
    agent.command.unlink()
    agent.command.write_text(f'#!/bin/sh\necho "$@" >{calls}\n')
    agent.command.chmod(0o755)
    sync_to_peers(Session(Root(tmp_path), Nodes({}), operator=None), "web")
    assert calls.read_text() == typed


@pytest.mark.parametrize("version", ["1.8", "2.1"])
def test_commands_that_mount_a_disk_themselves_are_refused(tmp_path, version):
    with pytest.raises(Refused, match="this needs the embedded agent"):
        ExistingService(Session(Root(make_tree(tmp_path, version)), Nodes({}), operator=None), "web")

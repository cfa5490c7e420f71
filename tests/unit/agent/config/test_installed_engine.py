"""A spare node checks the containers that an installed agent runs in a service's own engine."""

import os
import shutil
import signal
import socket
import subprocess

import pytest

from opensvc_hb.agent.adapters import installed_recovery
from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.resource import CommandResult, Occasion, Severity
from opensvc_hb.agent.service import observation
from opensvc_hb.agent.service.model import with_removed
from opensvc_hb.agent.support.run_script import ScriptExit
from opensvc_hb.linux.containers.docker_engine import Engine
from opensvc_hb.linux.kernel_files import command_line
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree
from tests.unit.fake_engine import short_directory
from tests.waiting import wait_for

WEB = """[DEFAULT]
nodes = n1 n2
docker_data_dir = {data}
docker_daemon_args = --exec-root /run/web {option}
[fs#1]
type = ext4
dev = /dev/sdzz
mnt = /srv/web
[container#1]
type = docker
run_image = de9a91835513
[container#2]
type = docker
run_image = de9a91835513
run_args = {run_args}
"""


def dockerd(argv, *_limits):
    return CommandResult(tuple(argv), int("--bad" in argv), "", "unknown flag")


@pytest.fixture
def top():
    with short_directory() as path:
        yield path


@pytest.fixture
def severities(top, monkeypatch):
    def check(data="/srv/web/docker", option="", run_args="", missing=""):
        root = Root(make_tree(top, "1.8"))
        (root.etc / "web.conf").write_text(WEB.format(data=data, option=option, run_args=run_args))
        monkeypatch.setattr(shutil, "which", lambda name, **_: None if name == missing else name)
        loader = InstalledAdapter(root, "n2", find_agent(top), run_query=dockerd).loader()
        first, second = (member.resource for member in loader.service("web").of_group("container"))
        return [
            finding.severity
            for finding in (*first.findings(Occasion.CHECK), *second.findings(Occasion.CHECK))
        ]

    return check


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ({}, []),
        ({"missing": "dockerd"}, [Severity.ERROR]),
        ({"missing": "iptables"}, [Severity.ERROR]),
        ({"missing": "iptables", "option": "--iptables=false"}, []),
        ({"option": "--bad"}, [Severity.ERROR]),
        ({"data": "/srv/webdocker"}, [Severity.UNKNOWN]),
    ],
)
def test_engine_has_one_finding_for_each_fault_and_otherwise_none(severities, fault, expected):
    assert severities(**fault) == expected


@pytest.mark.parametrize(("address", "expected"), [("127.0.0.1", [Severity.ERROR]), ("192.0.2.25", [])])
def test_published_port_is_taken_only_by_a_listener_on_its_address(severities, address, expected):
    with socket.create_server(("127.0.0.1", 0)) as server:
        assert severities(option=f"--ip {address}", run_args=f"-p {server.getsockname()[1]}:80") == expected


@pytest.mark.parametrize(("edit", "stopped"), [("de9a91835513", []), ("container#2", ["container#2"])])
def test_edited_container_is_left_to_the_agents_stop(top, monkeypatch, edit, stopped):
    root = Root(make_tree(top, "1.8"))
    adapter = InstalledAdapter(root, "n1", find_agent(top), run_query=dockerd)
    text = WEB.format(data="/srv/web/docker", option="", run_args="")
    versions = []
    for version in (text, text.replace(edit, f"{edit}0")):
        (root.etc / "web.conf").write_text(version)
        versions.append(adapter.loader().service("web"))
    started, edited = versions
    removed = installed_recovery.removed_resources(with_removed(edited, started))
    finished = []
    monkeypatch.setattr(installed_recovery, "finish", lambda members, _times: finished.extend(members))
    installed_recovery.stop_removed_programs(removed, edited, None)
    assert removed
    assert [member.rid for member in finished] == stopped


ON_VOLUME = """[DEFAULT]
nodes = n1 n2
id = 5b0c1a52
container_data_dir = {data}
docker_daemon_args = {option}
[volume#1]
name = data
[container#1]
type = docker
image = box:1
[hb#0]
type = openha
"""
VOLUME = """[fs#1]
type = ext4
dev = /dev/sdzz
mnt = /srv/data/log
[fs#2]
type = ext4
dev = /dev/sdzy
mnt = /srv/data
"""


class NewAgent:
    """Agent 2.1 with a service whose engine lies on a volume. The agent resolves no reference."""

    def __init__(self, top):
        self.root = Root(make_tree(top, "2.1"))
        self.agent = find_agent(top)
        self.pid_file = self.agent.var / "svc/web/docker.pid"
        self.children = []
        self.adapter = InstalledAdapter(self.root, "n2", self.agent, lambda *_: ScriptExit(0), dockerd)
        (self.root.etc / "vol").mkdir()
        (self.root.etc / "vol/data.conf").write_text(VOLUME)
        self.pid_file.parent.mkdir(parents=True)

    def container(self, data="data/docker", option=""):
        (self.root.etc / "web.conf").write_text(ON_VOLUME.format(data=data, option=option))
        (member,) = self.adapter.loader().service("web").of_group("container")
        return member.resource

    def run(self, name, *words):
        """Start a process with this name and these words in its command line."""
        program = self.root.top / name
        if not program.exists():
            program.symlink_to("/bin/sh")
        child = subprocess.Popen([program, "-c", "read line", *words], stdin=subprocess.PIPE)
        self.children.append(child)
        wait_for(lambda: command_line(child.pid)[:1] == [str(program)], "the program runs")
        return child


@pytest.fixture
def agent(top, monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda name, **_: name)
    made = NewAgent(top)
    yield made
    for child in made.children:
        child.communicate()


@pytest.mark.parametrize("data", ["data/docker", "{volume#1.mnt}/docker", "/srv/data/docker"])
def test_engine_on_a_volume_is_on_the_services_storage(agent, data):
    container = agent.container(data)
    assert (container.engine.data_dir, list(container.findings(Occasion.CHECK))) == ("/srv/data/docker", [])


@pytest.mark.parametrize("data", ["other/docker", "{volume#1.unheard_of}/docker", "/srv/edited"])
def test_stop_ends_the_daemon_with_the_agents_pid_file_whatever_the_file_says(agent, data):
    agent.container(data)
    own = agent.run("dockerd", "--data-root", "/nowhere/own", "-p", agent.pid_file)
    neighbour = agent.run("dockerd", "--data-root", "/nowhere/db", "-p", f"{agent.pid_file}.db")
    agent.pid_file.write_text(str(neighbour.pid))
    agent.adapter.stop_after_failure("web", 5.0, ["volume#1"])
    assert (own.poll(), neighbour.poll()) == (-signal.SIGTERM, None)


def test_our_driver_starts_the_engine_at_the_agents_socket_without_the_options_for_one_bridge(agent):
    options = "--exec-root /run/web --bip 172.17.0.1/16 --fixed-cidr 172.17.2.0/24"
    daemon = agent.container(option=options)._daemon
    assert (daemon.paths.pid_file, daemon.paths.data_root) == (str(agent.pid_file), "/srv/data/docker")
    assert daemon.engine.url == f"unix://{agent.pid_file.with_name('docker.sock')}"
    assert daemon.settings.address == "172.17.2.1/24"
    assert "/run/web" not in daemon.arguments


@pytest.mark.parametrize(
    ("rival", "address", "count"),
    [("zoo", "172.17.0.2", 1), ("zoo", "172.17.0.3", 0), ("db", "172.17.0.2", 0)],
)
def test_one_of_two_adopted_engines_names_the_restart_that_ends_a_shared_address(
    agent, monkeypatch, rival, address, count
):
    container = agent.container()
    container.is_started_here = True
    root = agent.adapter.loader().root
    for svcname in ("web", rival):
        started_flag.set_started(root, svcname)
    agent.run("dockerd", "-H", "unix:///nowhere/rival.sock", "-p", f"/nowhere/{rival}/docker.pid")
    addresses = {container.socket: {"172.17.0.2": "own"}, "/nowhere/rival.sock": {address: "other"}}
    monkeypatch.setattr(Engine, "bridge_addresses", lambda self: addresses.get(self.socket_path, {}))
    fixes = [finding.fix for finding in container.findings(Occasion.STATUS)]
    assert fixes == ["hbmgr restart web --all"] * count


def test_daemon_with_its_data_on_the_services_mount_is_no_stranger(agent):
    own = agent.run("dockerd", "-g", f"/nowhere/{os.getpid()}/docker")
    agent.run("dockerd", "-g", "/nowhere/db/docker")
    mount = Holding(HoldingKind.MOUNT_POINT, f"/nowhere/{os.getpid()}")
    assert observation._own_engine_pids([mount]) == set()
    assert observation._own_engine_pids([mount, *agent.container().holds()]) == {own.pid}

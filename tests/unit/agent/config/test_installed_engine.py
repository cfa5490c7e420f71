"""A spare node checks the containers that an installed agent runs in a service's own engine."""

import socket

import pytest

from opensvc_hb.agent.adapters import installed_engine
from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.resource import CommandResult, Occasion, Severity
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree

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
def severities(tmp_path, monkeypatch):
    def check(data="/srv/web/docker", option="", run_args="", missing=""):
        root = Root(make_tree(tmp_path, "1.8"))
        (root.etc / "web.conf").write_text(WEB.format(data=data, option=option, run_args=run_args))
        monkeypatch.setattr(installed_engine, "find_program", lambda name: None if name == missing else name)
        loader = InstalledAdapter(root, "n2", find_agent(tmp_path), run_query=dockerd).loader()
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

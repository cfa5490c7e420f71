"""An installed agent that lacks our driver or a tool is reported."""

import venv

import pytest

from opensvc_hb.agent.adapters import installed_needs
from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.adapters.preflight import NODE_ITSELF, round_findings
from opensvc_hb.agent.resource import Severity
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.cli.hbmgr import agent_driver
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree

WEB = "[DEFAULT]\nnodes = n1 n2\n[hb#0]\ntype = openha\n"
MOUNT = "[fs#1]\ntype = ext4\ndev = /dev/sdzz\nmnt = /srv/web\n"
ADDRESS = "[ip#1]\nipname = 192.0.2.10\nipdev = eth0\n"
MISSING = [(Severity.WARNING, "hbmgr agent install")]


def found(root):
    return [
        (finding.severity, finding.command) for finding in round_findings(Loader(root, "n1"), NODE_ITSELF)
    ]


@pytest.mark.slow
def test_agent_without_our_driver_is_reported_once_it_has_a_service_of_the_heartbeat(tmp_path):
    """An archive of agent 1.8 brings its own driver."""
    root = Root(make_tree(tmp_path, "1.8"))
    assert found(root) == []
    (root.etc / "web.conf").write_text(WEB)
    assert found(root) == MISSING
    agent_driver.install(root)
    assert found(root) == []


@pytest.mark.slow
def test_agent_2_1_loses_our_driver_with_its_python(tmp_path):
    root = Root(make_tree(tmp_path / "node", "2.1"))
    (root.etc / "web.conf").write_text(WEB)
    wrapper = root.top / "usr/share/opensvc/bin/opensvc"
    for name in ("old", "new"):
        venv.create(tmp_path / name, symlinks=True)
        wrapper.write_text(f'#!/bin/sh\nexec {tmp_path / name}/bin/python "$@"\n')
        assert found(root) == MISSING
        agent_driver.install(root)
        assert found(root) == []
    wrapper.write_text("#!/bin/sh\nexit 1\n")
    assert found(root) == [(Severity.UNKNOWN, "")]


@pytest.mark.parametrize(
    ("version", "section", "installed", "missing"),
    [
        ("1.8", MOUNT, [], []),
        ("2.1", f"{MOUNT}perm = 750\n", ["udevadm"], ["fuser"]),
        ("1.8", f"{MOUNT}perm = 750\n", ["fuser", "udevadm"], ["mapper", "udevadm"]),
        ("1.8", f"{MOUNT}perm = 750\n", ["fuser"], ["mapper"]),
        ("1.8", ADDRESS, ["ping"], ["ifconfig"]),
        ("1.8", f"{ADDRESS}optional = true\n", [], []),
        ("2.1", ADDRESS, [], []),
        ("2.1", f"{ADDRESS}dns_update = true\n", [], ["ping"]),
    ],
)
def test_tools_that_the_agent_calls_are_looked_for(
    tmp_path, monkeypatch, version, section, installed, missing
):
    """Agent 1.8 calls /sbin/udevadm only if PATH has that name."""
    root = Root(make_tree(tmp_path, version))
    agent = find_agent(tmp_path)
    address_driver = agent.library / installed_needs._ADDRESS_DRIVERS[agent.family]
    address_driver.parent.mkdir(parents=True, exist_ok=True)
    address_driver.touch()
    (agent.library / installed_needs._DEVICE_READER).touch()
    (root.etc / "web.conf").write_text(WEB + section)
    service = InstalledAdapter(root, "n1", agent).loader().service("web")
    monkeypatch.setattr(installed_needs, "find_program", {name: f"/bin/{name}" for name in installed}.get)
    assert [finding.keyword for finding in installed_needs.tool_findings(agent, service, tmp_path)] == missing

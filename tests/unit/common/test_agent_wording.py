"""Alarms and answers name commands that the node's agent has."""

import pytest

from opensvc_hb.node.agent_wording import reword
from opensvc_hb.node.installed_agent import CALLER_VARIABLE, find_agent
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree


@pytest.mark.parametrize(
    ("version", "ours", "theirs"),
    [
        ("2.1", "svcmgr -s web --cluster stop", f"{CALLER_VARIABLE}=1 om web stop --local"),
        ("2.1", "svcmgr -s web start --rid fs", "om web start --local --rid fs"),
        ("2.1", "svcmgr -s web --cluster start --rid app", "om web start --local --rid app"),
        ("1.8", "svcmgr -s web --cluster start --rid app", "svcmgr -s web start --rid app"),
        ("2.1", "svcmgr -s web startstandby", "om web startstandby"),
        ("2.1", "svcmgr -s web thaw", "om web thaw --local"),
        ("2.1", "svcmgr -s web print status", "om web print status"),
        ("1.8", "svcmgr -s web --cluster stop", "svcmgr -s web --cluster stop"),
        ("1.8", "tail /var/log/opensvc/guardian.log", "tail TOP/var/log/opensvc-hb/guardian.log"),
        ("1.5", "svcmgr -s web thaw", "TOP/opt/opensvc/bin/svcmgr -s web thaw"),
    ],
)
def test_command_suggested_in_alarm_is_rewritten_to_syntax_of_installed_opensvc_agent(
    tmp_path, version, ours, theirs
):
    root, agent = Root(tmp_path, "opensvc-hb"), find_agent(make_tree(tmp_path, version))

    def status(command):
        return {
            "alarms": [{"text": f"type:\n{command}", "command": command}],
            "fix": {"words": command.split()},
            "takeovers": 1,
        }

    assert reword(root, agent, status(ours)) == status(theirs.replace("TOP", str(tmp_path)))
    assert reword(root, agent, reword(root, agent, status(ours))) == reword(root, agent, status(ours))
    assert reword(root, None, status(ours)) == status(ours)


def test_finding_of_peer_keeps_the_command_of_the_agent_there(tmp_path):
    """The nodes may have different agents during a migration."""
    agent = find_agent(make_tree(tmp_path, "2.1"))
    findings = [{"node": node, "command": "svcmgr -s web print status"} for node in ("n1", "n2")]
    shown = reword(Root(tmp_path), agent, {"node": "n1", "findings": findings})["findings"]
    assert [finding["command"] for finding in shown] == ["om web print status", "svcmgr -s web print status"]


def test_frozen_node_of_agent_2_1_needs_the_thaw_of_the_node(tmp_path):
    agent = find_agent(make_tree(tmp_path, "2.1"))
    agent.node_flag.parent.mkdir(parents=True, exist_ok=True)
    agent.node_flag.touch()
    assert reword(Root(tmp_path), agent, {"fix": "svcmgr -s web thaw"}) == {"fix": "om node thaw --local"}

"""Alarms and answers name commands that the node's agent has."""

import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[2] / "lab"))

from agents.trees import make_tree

from opensvc_hb.agent.adapters.installed_commands import CALLER_VARIABLE
from opensvc_hb.node.agent_wording import TO_REMOVE, reword
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.paths import Root


@pytest.mark.parametrize(
    ("version", "ours", "theirs"),
    [
        ("2.1", "svcmgr -s web --cluster stop", f"{CALLER_VARIABLE}=1 om web stop --local"),
        ("2.1", "svcmgr -s web startstandby", "om web startstandby"),
        ("2.1", "svcmgr -s web thaw", "om web thaw --local"),
        ("2.1", "svcmgr -s web print status", "om web print status"),
        ("1.8", "svcmgr -s web --cluster stop", "svcmgr -s web --cluster stop"),
        ("1.8", "tail /var/log/opensvc/guardian.log", "tail TOP/var/log/opensvc-hb/guardian.log"),
        ("1.8", f"{TO_REMOVE} X", "the agent needs that even for a stop; to remove it, do that, then: X"),
        ("1.5", "svcmgr -s web thaw", "TOP/opt/opensvc/bin/svcmgr -s web thaw"),
    ],
)
def test_command_suggested_in_alarm_is_rewritten_to_syntax_of_installed_opensvc_agent(
    tmp_path, version, ours, theirs
):
    """The text of an alarm still ends with its command; the embedded agent's commands stay."""
    root, agent = Root(tmp_path, "opensvc-hb"), find_agent(make_tree(tmp_path, version))

    def status(command):
        return {"alarms": [{"text": f"type:\n{command}", "command": command}], "takeovers": 1}

    assert reword(root, agent, status(ours)) == status(theirs.replace("TOP", str(tmp_path)))
    assert reword(root, None, status(ours)) == status(ours)

"""A node that is back is asked for its journal: one story from both, typed on either."""

from __future__ import annotations

import json
import sys

import pytest
from lab import Lab
from lab_config import ProbeService
from ssh_node import SshNodes

pytestmark = pytest.mark.lab


def test_explain_merges_both_journals_once_peer_is_back(lab: Lab):
    """While n1 is gone its journal is missing, and nobody waits for it; later it joins by ssh."""
    programs = lab.workdir / "bin"
    programs.mkdir()
    (programs / "hbmgr").write_text(f'#!/bin/sh\nexec {sys.executable} -m opensvc_hb.cli.hbmgr "$@"\n')
    (programs / "hbmgr").chmod(0o755)
    for node in lab.nodes:
        node.machine.environment["PATH"] += f":{programs}"
    ssh = SshNodes(lab)
    n1, n2 = lab.nodes
    lab.configure(2.0, [ProbeService("web")])
    lab.start_daemons()
    lab.hand_over("web")
    n1.kill()
    lab.wait_state("n2", "web", "STARTED")
    alone = json.loads(n2.hbmgr("events", "web", "--explain", "--format", "json").check().out)
    assert (alone["from"], alone["to"], alone["takeover"], alone["state"]) == ("n1", "n2", True, "STARTED")
    assert alone["order"] == ["n1 is not heard: its journal joins the story when it is back"]
    assert {step["node"] for step in alone["steps"]} == {"n2"}

    lab.boot("n1")
    for node in lab.nodes:
        ssh.start(node)
    n1.start_daemon()
    for node in lab.nodes:
        peer = lab.peer_of(node.name).name
        is_heard = lambda node=node, peer=peer: node.status()["peers"][peer]["liveness"] == "alive"  # noqa: E731
        lab.wait(is_heard, f"{node.name} hears {peer}")
    for node in lab.nodes:
        told = json.loads(node.hbmgr("events", "web", "--explain", "--format", "json").check().out)
        assert told["steps"][-1]["text"].startswith("daemon started"), told
        assert told["steps"][-1]["node"] == "n1"
        assert told["away_s"] == alone["away_s"]
    assert told["order"] == [], "both have the clock of this machine"
    month = n2.hbmgr("report", "--format", "json").check().json()
    assert [run["node"] for run in month["services"]["web"]["runs"]] == ["n1", "n2"]
    assert {deed["node"] for deed in month["deeds"]} == {"n1", "n2"}

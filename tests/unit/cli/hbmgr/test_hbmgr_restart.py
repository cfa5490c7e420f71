"""`hbmgr restart` on the node that runs the service, with the real agent and a daemon's answers."""

from argparse import Namespace

import pytest

from opensvc_hb.admin.errors import Refused
from opensvc_hb.cli.hbmgr.commands import restart as restart_command
from opensvc_hb.cli.hbmgr.commands import running_node
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import Root

HERE = {"n1": "STARTED", "n2": "STOPPED"}


@pytest.fixture
def restart(tmp_path, monkeypatch):
    """Restart web while the daemon reports these states, one for each question; return the script's calls."""
    root = Root(tmp_path)
    root.etc.mkdir(parents=True)
    calls = tmp_path / "calls"
    script = tmp_path / "app"
    script.write_text(f'#!/bin/sh\necho "$1" >>{calls}\n')
    script.chmod(0o755)
    head = "[DEFAULT]\nservice_type = DEV\nnodes = n1 n2\n[hb#0]\ntype = OpenHA\n"
    monkeypatch.setenv("OSVC_NODENAME", "n1")
    monkeypatch.setattr(restart_command, "must_be_root", lambda: None)
    monkeypatch.setattr(restart_command, "query", lambda _root, _sent: {})

    def run(*states, has_app=True, is_whole=False):
        app = f"[app#1]\nscript = {script}\nstart = 10\nstop = 10\n"
        (root.etc / "web.env").write_text(head + app * has_app)
        answers = [{"service": "web", "nodes": nodes} for nodes in states]
        monkeypatch.setattr(running_node, "query", lambda _root, _sent: answers.pop(0))
        restart_command.COMMANDS["restart"].run(
            Namespace(service="web", node=None, reason="", format="text", all=is_whole), root
        )

    run.calls = calls
    return run


def test_application_is_stopped_and_started(restart):
    restart(HERE, HERE)
    assert restart.calls.read_text().split() == ["stop", "start"]


@pytest.mark.parametrize(
    ("states", "has_app"),
    [
        ([{"n1": "STOPPED", "n2": "UNKNOWN"}], True),
        ([{"n1": "STARTED", "n2": "STARTED"}], True),
        ([HERE, {"n1": "STOPPED", "n2": "STARTING"}], True),
        ([HERE, HERE], False),
    ],
    ids=["nowhere", "twice", "a switch had the lock first", "no application"],
)
def test_nothing_is_touched_unless_an_application_runs_on_this_node_alone(restart, states, has_app):
    with pytest.raises(Refused, match="nothing was restarted"):
        restart(*states, has_app=has_app)
    assert not restart.calls.exists()


def test_whole_restart_starts_again_only_if_the_service_is_still_this_nodes(restart):
    restart(HERE, HERE, HERE, is_whole=True)
    assert restart.calls.read_text().split() == ["stop", "start"]
    with pytest.raises(HbError, match="has failed"):
        restart(HERE, HERE, {"n1": "STOPPING", "n2": "STOPPED"}, is_whole=True)
    assert restart.calls.read_text().split() == ["stop", "start", "stop"]


@pytest.mark.parametrize(
    ("copy", "is_whole", "sent"), [("other", True, [["web"]]), ("same", True, []), ("other", False, [])]
)
def test_whole_restart_sends_a_changed_file(restart, monkeypatch, copy, is_whole, sent):
    names = []
    monkeypatch.setattr(restart_command, "query", lambda _root, _sent: {"copies": {"n2": copy}})
    monkeypatch.setattr(restart_command, "send_files", lambda _options, _root, each: names.append(each))
    restart(HERE, HERE, HERE, is_whole=is_whole)
    assert names == sent

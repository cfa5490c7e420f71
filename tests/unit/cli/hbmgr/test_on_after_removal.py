"""`hbmgr on` says why it starts nothing: an interrupted `hbmgr remove`, or a file without [hb#0]."""

import contextlib
import json

import pytest

from opensvc_hb.cli.hbmgr import asking
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.commands import orders, services
from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.tracking.mount_flag import freeze_for_mount
from opensvc_hb.node.daemon_queries import DaemonRefused
from opensvc_hb.node.finding.encoding import encode_status
from opensvc_hb.node.paths import Root
from opensvc_hb.node.stored_plans import plan_path, unfinished_commands

WAY_BACK = {"kind": "docker", "units": [], "directories": []}


def interrupted_removal(folder, *words, decisions=None):
    root = Root(folder)
    path = plan_path(root, "remove", "web")
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps({"command": ["remove", "web", *words], "decisions": decisions}))
    return root


def turn_on(root, monkeypatch, exit_code=ExitCode.DONE, name="web"):
    monkeypatch.setattr(services, "send_order", lambda *_: exit_code)
    return services._run_verb(make_parser(["on"]).parse_args(["on", name]), root)


@pytest.mark.parametrize(("decisions", "may_give_up"), [(None, True), (WAY_BACK, False)])
def test_on_is_refused_with_one_line(tmp_path, monkeypatch, decisions, may_give_up):
    """Docker's way back has the disks mounted, and may have renamed their directories."""
    root = interrupted_removal(tmp_path, decisions=decisions)
    freeze_for_mount(root, "web", "n1")
    with pytest.raises(DaemonRefused, match=r"^nothing was started: .*: hbmgr remove web$") as refusal:
        turn_on(root, monkeypatch)
    assert refusal.value.exit_code is ExitCode.REFUSED
    assert ("to give it up, delete" in str(refusal.value)) is may_give_up


@pytest.mark.parametrize(("words", "name"), [(["--compose", "/opt/a/compose.yaml"], "web"), ([], "db")])
def test_removal_of_a_stack_or_of_another_service_refuses_nothing(tmp_path, monkeypatch, words, name):
    assert turn_on(interrupted_removal(tmp_path, *words), monkeypatch, name=name) is ExitCode.DONE


def test_failed_on_names_the_removal_of_another_node(tmp_path, monkeypatch, capsys):
    [removal] = unfinished_commands(interrupted_removal(tmp_path / "n1", decisions=WAY_BACK))
    status = {"node": "n2", "findings": [encode_status(removal._replace(node="n1"))]}
    monkeypatch.setattr(orders, "query_status", lambda _root: status)
    monkeypatch.setattr(services, "order_progress", lambda *_: contextlib.nullcontext())
    assert turn_on(Root(tmp_path / "n2"), monkeypatch, ExitCode.FAILED) is ExitCode.FAILED
    line = "on n1: web: hbmgr remove has not finished; to continue it: hbmgr remove web"
    assert capsys.readouterr().err.splitlines() == [line]


@pytest.mark.parametrize(
    ("text", "is_known", "reason"),
    [
        ("[app#1]\n", False, "web.env has no [hb#0], so the cluster does not manage it: add that section"),
        ("[app#1]\n", True, "typo: no such service"),
        ("[hb#0]\n", False, "typo: no such service"),
    ],
)
def test_on_names_the_section_that_a_file_lacks(tmp_path, monkeypatch, capsys, text, is_known, reason):
    root = Root(tmp_path)
    root.etc.mkdir(parents=True)
    (root.etc / "web.env").write_text(text)
    answers = {"command": {"code": 3, "error": "typo: no such service"}, "instance": {"ok": is_known}}
    monkeypatch.setattr(asking, "query_daemon", lambda _root, message, *_: answers[message["request"]])
    monkeypatch.setattr(services, "order_progress", lambda *_: contextlib.nullcontext())
    options = make_parser(["on"]).parse_args(["on", "typo,web"])
    assert services._run_verb(options, root) is ExitCode.NOT_RUNNING
    assert reason in capsys.readouterr().err

"""`hbmgr dismiss` goes only to nodes with alarms about the past, and says what stays."""

from argparse import Namespace

import pytest

from opensvc_hb.cli.hbmgr.commands import dismiss
from opensvc_hb.errors import ExitCode
from tests.unit.alarm_builders import findings_of_alarms


def alarm(alarm_id, node, command):
    return findings_of_alarms(node, [{"id": alarm_id, "text": f"odd: {command}", "command": command}])[0]


@pytest.mark.parametrize(("failure", "exit_code"), [("", ExitCode.DONE), ("no route", ExitCode.PARTLY)])
def test_past_alarms_of_all_nodes_end_and_the_others_stay(monkeypatch, capsys, failure, exit_code):
    findings = [
        alarm("node-stalled", "n1", "hbmgr dismiss"),
        alarm("node-was-reset", "n2", "hbmgr dismiss"),
        alarm("copy-conflict", "n3", "hbmgr sync web"),
    ]
    asked = []
    status = {"node": "n1", "peers": {"n2": {}, "n3": {}}, "findings": findings}
    monkeypatch.setattr(
        dismiss, "query_status", lambda _root: {**status, "findings": []} if asked else status
    )
    monkeypatch.setattr(dismiss, "query", lambda _root, message: asked.append(message["request"]))
    monkeypatch.setattr(dismiss, "_dismiss_on_peer", lambda node: asked.append(node) or failure)
    assert dismiss.COMMANDS["dismiss"].run(Namespace(node=None, format="text"), None) is exit_code
    assert asked == ["dismiss", "n2"]
    out, err = capsys.readouterr()
    assert "cannot be dismissed" in out
    assert ("dismissed on n2: node-was-reset" in out, "run there" in err) == (not failure, bool(failure))

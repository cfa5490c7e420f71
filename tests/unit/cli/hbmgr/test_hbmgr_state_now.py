"""`hbmgr events SVC --explain` of a service that is not where its last move has brought it."""

from types import SimpleNamespace

from opensvc_hb.cli.hbmgr.history.explain import current_state_lines, current_states
from tests.unit.alarm_builders import findings_of_alarms

WHY = "STOPPED: the peer is silent and not known to be off; only if you know: hbmgr confirm-dead n1"


def status(n1, n2, alarms=()):
    """What the daemon of n2 knows of the service."""
    rule = {"id": "U17", "sentence": "waiting until it is off"}
    instances = {"n1": {"state": n1}, "n2": {"state": n2}}
    web = {"service": "web.example.com", "nodes": ["n1", "n2"], "rule": rule, "instances": instances}
    return {"node": "n2", "services": {"web": web}, "findings": findings_of_alarms("n2", alarms)}


def lines(document, target="n2"):
    """What stands above the story of its last move, to `target`."""
    return current_state_lines(
        document, ["web"], target and SimpleNamespace(outage=SimpleNamespace(target=target))
    )


def test_explain_reports_pending_takeover_before_older_move():
    alarm = {"service": "web", "text": WHY, "command": "hbmgr confirm-dead n1"}
    other = {"service": "db", "text": "its file is gone"}
    assert lines(status("UNKNOWN", "STOPPED", [other, alarm])) == [
        "now: web is STOPPED on n2, UNKNOWN on n1",
        "ALARM web: STOPPED: the peer is silent and not known to be off; only if you",
        "      know:",
        "          hbmgr confirm-dead n1",
        "    by rule U17 (docs/5-reference/rules.md)",
        "",
        "before that",
    ]


def test_explain_shows_rule_that_blocks_service_start_even_without_an_alarm():
    assert lines(status("UNKNOWN", "STOPPED"), target=None) == [
        "now: web is STOPPED on n2, UNKNOWN on n1",
        "    waiting until it is off",
        "    by rule U17 (docs/5-reference/rules.md)",
        "",
    ]


def test_explain_omits_current_state_when_service_is_still_where_its_last_move_put_it():
    assert lines(status("UNKNOWN", "STARTED")) == []
    assert lines(status("STOPPED", "STARTING")) == []
    assert lines(None) == []
    assert lines(status("STARTED", "STOPPED"))[0] == "now: web is STOPPED on n2, STARTED on n1"
    assert current_states(status("UNKNOWN", "STARTED"), ["web"]) == {"n1": "UNKNOWN", "n2": "STARTED"}

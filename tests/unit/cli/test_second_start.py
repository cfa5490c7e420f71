"""`svcmgr -s SVC --cluster start`, which the agents' refusal suggests, must not start a service twice."""

import pytest

from opensvc_hb.cli.second_start import SecondStartCheck, risk_without_daemon
from tests.unit.agent_site import BASE, Site


def daemon(here, there, last="", confirmed_dead=False):
    """What the daemon of n1 answers."""
    instances = {"n1": {"state": here}, "n2": {"state": there, "last_heard_state": last or there}}
    web = {"service": "web.example.com", "instances": instances}
    status = {"node": "n1", "peers": {"n2": {"confirmed_dead": confirmed_dead}}, "services": {"web": web}}
    return lambda _request: {"ok": True, "status": status}


@pytest.mark.parametrize("state", ["STARTING", "STARTED", "STOPPING", "STOP_FAILED", "START_READY"])
@pytest.mark.parametrize("name", ["web", "web.example.com"])
def test_manual_start_is_refused_while_service_runs_on_peer(state, name):
    why = SecondStartCheck(daemon("STOPPED", state), name, "start").refusal()
    remedy = (
        "to move it, run there: hbmgr switch web" if state == "STARTED" else "what to do: hbmgr status web"
    )
    assert why == f"it is {state} on n2, and would run twice; {remedy}"
    assert SecondStartCheck(daemon("FROZEN_STOP", state), name, "startfs").refusal() == why
    assert SecondStartCheck(daemon("STOPPED", state), name, "restart").refusal() == why


@pytest.mark.parametrize(
    ("states", "action", "reason"),
    [
        (("STOPPED", "UNKNOWN", "STARTED"), "start", "n2 is silent and may still run it; "),
        (("STOPPED", "UNKNOWN", "UNKNOWN"), "startapp", "n2 does not tell whether it runs there; "),
        (("STOPPING", "STOPPED"), "restart", "it is STOPPING here"),
    ],
)
def test_manual_start_is_refused_while_service_may_run_elsewhere(states, action, reason):
    assert SecondStartCheck(daemon(*states), "web", action).refusal().startswith(reason)


def test_manual_start_is_allowed_when_it_cannot_cause_double_start():
    assert SecondStartCheck(daemon("STOPPED", "UNKNOWN", "STARTED", True), "web", "start").refusal() == ""
    assert SecondStartCheck(daemon("STOPPED", "UNKNOWN", "STOPPED"), "web", "start").refusal() == ""
    assert SecondStartCheck(daemon("STARTED", "UNKNOWN", "STARTED"), "web", "startip").refusal() == ""
    assert SecondStartCheck(daemon("FROZEN_STOP", "FROZEN_STOP"), "web", "startfs").refusal() == ""
    assert SecondStartCheck(daemon("STOPPED", "STARTED"), "web", "startstandby").refusal() == ""
    assert SecondStartCheck(daemon("STOPPED", "STARTED"), "web", "stop").refusal() == ""
    assert SecondStartCheck(daemon("STOPPED", "STARTED"), "db", "start").refusal() == ""
    assert SecondStartCheck(lambda _request: {"ok": False, "running": False}, "web", "start").refusal() == ""


@pytest.mark.parametrize("here", ["STOPPING", "STOPPED", "FROZEN_STOP"])
def test_service_stopped_while_restart_waited_for_lock_stays_stopped(here):
    """A switch held the lock. The other node starts the service next, and may not have reported that yet."""
    answers = [daemon("STARTED", "STOPPED"), daemon(here, "STOPPED")]
    restart = SecondStartCheck(lambda request: answers.pop(0)(request), "web", "restart")
    assert restart.refusal() == ""
    assert restart.refusal() == f"it is {here} here now, and may start elsewhere; look: hbmgr status web"


def test_manual_start_of_cluster_managed_service_is_refused_while_daemon_is_down(tmp_path):
    site = Site(tmp_path)
    site.service("web", BASE + "nodes = n1 n2\n[hb#0]\ntype = OpenHA\nname = shop\n")
    site.service("alone", BASE + "nodes = n1 n2\n")
    assert risk_without_daemon(site.loader, "web") == ""
    site.root.hb.mkdir(parents=True)
    (site.root.hb / "monitor").touch()
    start = SecondStartCheck(
        lambda _: {"ok": False}, "web", "start", lambda: risk_without_daemon(site.loader, "web")
    )
    assert start.refusal().startswith("no daemon answers here: n2 may run it, or take it over")
    assert "hbmgr on shop" in start.refusal()
    assert risk_without_daemon(site.loader, "alone") == ""

"""`svcmgr -s SVC --cluster start`, which the agents' refusal suggests, must not start a service twice."""

import pytest
from agent_site import BASE, Site

from opensvc_hb.cli.second_start import SecondStart, without_daemon


def daemon(here, there, last="", confirmed_dead=False):
    """What the daemon of n1 answers."""
    instances = {"n1": {"state": here}, "n2": {"state": there, "last_heard_state": last or there}}
    web = {"service": "web.example.com", "instances": instances}
    status = {"node": "n1", "peers": {"n2": {"confirmed_dead": confirmed_dead}}, "services": {"web": web}}
    return lambda _request: {"ok": True, "status": status}


@pytest.mark.parametrize("state", ["STARTING", "STARTED", "STOPPING", "STOP_FAILED", "START_READY"])
@pytest.mark.parametrize("name", ["web", "web.example.com"])
def test_what_another_node_has_is_not_started_a_second_time(state, name):
    """Both would write to its file system; the command that moves it is named where it would be taken."""
    why = SecondStart(daemon("STOPPED", state), name, "start").why()
    remedy = "to move it, there: hbmgr switch web" if state == "STARTED" else "what to do: hbmgr status web"
    assert why == f"it is {state} on n2, and would run twice; {remedy}"
    assert SecondStart(daemon("FROZEN_STOP", state), name, "startfs").why() == why
    assert SecondStart(daemon("STOPPED", state), name, "restart").why() == why


def test_what_a_silent_node_ran_may_still_run():
    """Until somebody, or its lease, says that it is dead."""
    silent = daemon("STOPPED", "UNKNOWN", "STARTED")
    assert SecondStart(silent, "web", "start").why().startswith("n2 is silent and may still run it; ")
    assert SecondStart(daemon("STOPPED", "UNKNOWN", "STARTED", True), "web", "start").why() == ""
    assert SecondStart(daemon("STOPPED", "UNKNOWN", "STOPPED"), "web", "start").why() == ""


def test_what_a_node_cannot_tell_of_may_run_there():
    """Its file there is half written, say, while the service runs on."""
    untold = daemon("STOPPED", "UNKNOWN", "UNKNOWN")
    assert SecondStart(untold, "web", "startapp").why().startswith("n2 does not tell whether it runs there; ")


def test_what_stands_in_nobody_s_way_is_started():
    """A part of what runs here, a service that is stopped everywhere, standby resources, no daemon."""
    assert SecondStart(daemon("STARTED", "UNKNOWN", "STARTED"), "web", "startip").why() == ""
    assert SecondStart(daemon("FROZEN_STOP", "FROZEN_STOP"), "web", "startfs").why() == ""
    assert SecondStart(daemon("STOPPED", "STARTED"), "web", "startstandby").why() == ""
    assert SecondStart(daemon("STOPPED", "STARTED"), "web", "stop").why() == ""
    assert SecondStart(daemon("STOPPED", "STARTED"), "db", "start").why() == ""
    assert SecondStart(lambda _request: {"ok": False, "running": False}, "web", "start").why() == ""


@pytest.mark.parametrize("here", ["STOPPING", "STOPPED", "FROZEN_STOP"])
def test_what_was_stopped_while_a_restart_waited_for_the_lock_stays_stopped(here):
    """A switch had the lock: the other node starts the service next, and may not have said so yet."""
    answers = [daemon("STARTED", "STOPPED"), daemon(here, "STOPPED")]
    restart = SecondStart(lambda request: answers.pop(0)(request), "web", "restart")
    assert restart.why() == ""
    assert restart.why() == f"it is {here} here now, and may start elsewhere; look: hbmgr status web"


def test_what_is_being_stopped_here_is_not_started_behind_that():
    """The stop may be that of a switch."""
    assert (
        SecondStart(daemon("STOPPING", "STOPPED"), "web", "restart").why().startswith("it is STOPPING here")
    )


def test_nothing_is_started_that_another_node_may_have_while_no_daemon_answers(tmp_path):
    """It ran on both until the daemon was back. What no heartbeat drives is nobody's but the operator's."""
    site = Site(tmp_path)
    site.service("web", BASE + "nodes = n1 n2\n[hb#0]\ntype = OpenHA\nname = shop\n")
    site.service("alone", BASE + "nodes = n1 n2\n")
    assert without_daemon(site.loader, "web") == ""
    site.root.hb.mkdir(parents=True)
    (site.root.hb / "monitor").touch()
    start = SecondStart(lambda _: {"ok": False}, "web", "start", lambda: without_daemon(site.loader, "web"))
    assert start.why().startswith("no daemon answers here: n2 may run it, or take it over")
    assert "hbmgr on shop" in start.why()
    assert without_daemon(site.loader, "alone") == ""

"""A node that leaves cleanly costs no timeout; a split that heals ends with one instance."""

import signal

import pytest

from tests.lab.lab import LIMIT_S
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import places, ready

pytestmark = pytest.mark.lab

TIMEOUT_S = 3.0
KILLED_TIMEOUT_S = 16.0
"""Another daemon has 0.6 of it to be there, a service half of it to move: no question of speed."""
LINKS = ("eth1", "eth2", "disk")


@pytest.mark.main_promise
def test_leaving_node_hands_services_over_without_waiting_for_timeout(lab):
    ready(lab, KILLED_TIMEOUT_S)
    n1 = lab.node("n1")
    n1.hbmgr("leave").check()
    lab.wait(lambda: places(lab, "web") == ["n2"], "web lives on n2")
    first, second = lab.spans("web")
    assert first.stopped
    gap_s = second.began - first.last
    print(f"web was down for {gap_s:.2f} s, timeout {KILLED_TIMEOUT_S} s")
    assert gap_s < KILLED_TIMEOUT_S / 2
    lab.wait_state("n2", "web", "STARTED")
    assert n1.daemon.wait(LIMIT_S) == 0


@pytest.mark.nightly
def test_node_leave_is_cancelled_if_service_fails_to_start_on_peer_that_lacks_its_files(lab):
    """n2 lacks a settings file, which is only a warning. So web is switched first, and comes back."""
    n1 = lab.node("n1")
    n1.shell("echo port = 80 >/srv/web.conf").check()
    needs_it = "blocking_pre_start = /usr/bin/test -e /srv/web.conf\n"
    lab.configure(KILLED_TIMEOUT_S, [ProbeService("web", app_more=needs_it)])
    for node in (n1, lab.node("n2")):
        node.svcmgr("-s", "web", "set", "--param", "DEFAULT.config_paths", "--value", "/srv/web.conf").check()
    lab.start_daemons()
    lab.hand_over("web")
    left = n1.hbmgr("leave")
    assert (left.status, "This node has not left" in left.err) == (1, True), left
    lab.wait_state("n1", "web", "STARTED")
    assert places(lab, "web") == ["n1"]


def test_healed_split_brain_ends_with_service_on_one_node(lab):
    ready(lab, TIMEOUT_S, more="lease = no\n")
    n1, n2 = lab.nodes
    assert sum("split brain" in note for note in n1.status()["notes"]) == 1
    assert n1.svcmgr("-s", "web", "print", "status").out.count("split brain") == 1
    for link in LINKS:
        lab.cut_link("n1", link)
    lab.wait(lambda: sorted(places(lab, "web")) == ["n1", "n2"], "the split brain")
    lab.hold(lambda: n1.state("web") == "STARTED", TIMEOUT_S, "n1 goes on")
    for link in LINKS:
        lab.heal_link("n1", link)
    lab.wait(lambda: n1.state("web") == "FROZEN_STOP", "n1 yields")
    lab.wait(lambda: places(lab, "web") == ["n2"], "web lives on n2 alone")
    lab.wait(lambda: n2.states("web") == {"n1": "FROZEN_STOP", "n2": "STARTED"}, "both agree")
    frozen = n1.status()["services"]["web"]["instances"]["n1"]["frozen"]
    assert "both nodes" in frozen["why"], frozen
    n1.hbmgr("unfreeze", "web").check()
    lab.wait_state("n1", "web", "STOPPED")


@pytest.mark.nightly
def test_killed_action_runner_process_is_replaced_and_service_can_still_be_moved(lab):
    ready(lab, TIMEOUT_S)
    for node in lab.nodes:
        found = node.run(["pgrep", "-f", "opensvc_hb.runner.process"]).check().out.split()
        node.run(["kill", "-KILL", *found])  # a worker may have ended meanwhile
    lab.node("n1").hbmgr("switch", "web").check()
    lab.wait_state("n2", "web", "STARTED")
    lab.wait(lambda: places(lab, "web") == ["n2"], "web lives on n2 alone")
    assert not lab.overlaps()


def test_service_runs_exactly_once_after_daemon_is_killed_during_start(lab):
    lab.configure(KILLED_TIMEOUT_S, [ProbeService("web", start_waits=True)])
    lab.start_daemons()
    lab.wait(lambda: lab.all_frozen("web"), "web is frozen everywhere")
    n1 = lab.node("n1")
    n1.hbmgr("unfreeze", "web").check()
    lab.wait_state("n1", "web", "STARTING")
    lab.wait(lambda: "starting" in lab.probe_log.read_text(), "its script is at work")
    n1.stop_daemon(signal.SIGKILL)
    n1.start_daemon()
    lab.let_start("web")
    lab.wait_state("n1", "web", "STARTED")
    assert places(lab, "web") == ["n1"]
    assert len(lab.spans("web")) == 1

"""Freeze and unfreeze, step by step as an operator does it with two services on two new nodes."""

import pytest

from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready

pytestmark = pytest.mark.lab

TIMEOUT_S = 2.0


def test_new_services_stay_frozen_until_unfrozen_on_each_node(lab):
    services = ("registry", "busybox")
    lab.configure(TIMEOUT_S, [ProbeService(name) for name in services])
    n1, n2 = lab.nodes
    n1.start_daemon()
    for name in services:
        lab.wait_state("n1", name, "FROZEN_STOP")
        assert n1.states(name)["n2"] == "UNKNOWN"
    n2.start_daemon()
    for name in services:
        lab.wait(lambda name=name: lab.all_frozen(name), f"{name} is frozen everywhere")
    assert not lab.spans()

    n1.hbmgr("unfreeze", "registry").check()
    lab.wait_state("n1", "registry", "STARTED")
    lab.wait(lambda: n2.states("registry")["n1"] == "STARTED", "n2 hears it")
    assert n2.states("registry")["n2"] == "FROZEN_STOP"
    lab.wait_states(n1, "busybox", {"n1": "FROZEN_STOP", "n2": "FROZEN_STOP"})
    assert [span.node for span in lab.living("registry")] == ["n1"]
    tree = n1.svcmgr("-s", "registry", "print", "status").out
    assert "hb#0           .... up " in tree
    events = n1.hbmgr("events", "registry", "--all").check().out
    steps = ["START_READY", "STARTING", "STARTED"]
    places = [events.index(step) for step in steps]
    assert places == sorted(places), events

    n2.hbmgr("unfreeze", "registry").check()
    lab.wait_state("n2", "registry", "STOPPED")
    assert "hb#0           .... down " in n2.svcmgr("-s", "registry", "print", "status").out
    assert "hb#0           .... warn " in n2.svcmgr("-s", "busybox", "print", "status").out

    n1.hbmgr("unfreeze", "busybox").check()
    lab.wait_state("n1", "busybox", "STARTED")
    n2.hbmgr("unfreeze", "busybox").check()
    lab.wait_state("n2", "busybox", "STOPPED")
    assert [span.node for span in lab.spans()] == ["n1", "n1"]
    n1.hbmgr("unfreeze", "busybox").check()  # holds already: done, and nothing moves
    assert len(lab.spans()) == 2


@pytest.mark.nightly
def test_frozen_node_does_not_take_over_service_until_unfrozen(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    n2.hbmgr("freeze-stop", "web").check()
    lab.wait_state("n2", "web", "FROZEN_STOP")
    n1.kill()
    lab.wait(lambda: n2.states("web")["n1"] == "UNKNOWN", "n2 finds n1 silent")
    lab.hold(lambda: n2.state("web") == "FROZEN_STOP", 2 * TIMEOUT_S, "frozen means frozen")
    assert not lab.living("web")
    n2.hbmgr("unfreeze", "web").check()
    lab.wait_state("n2", "web", "STARTED")


@pytest.mark.nightly
def test_service_in_maintenance_is_not_taken_over_until_its_node_is_confirmed_dead(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    n1.hbmgr("freeze-start", "web").check()
    lab.wait(lambda: n2.states("web")["n1"] == "FROZEN_START", "n2 hears the freeze")
    assert [span.node for span in lab.living("web")] == ["n1"]
    n1.kill()
    lab.wait(lambda: not lab.living("web"), "web is gone with its node")
    lab.hold(lambda: not lab.living("web"), 3 * TIMEOUT_S, "n2 holds its takeover")
    assert n2.state("web") == "STOPPED"
    n2.hbmgr("confirm-dead", "n1", "--reason", "its plug is in my hand").check()
    lab.wait_state("n2", "web", "STARTED")
    assert "its plug is in my hand" in n2.hbmgr("events").check().out

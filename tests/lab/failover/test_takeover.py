"""Where a service runs when a node or some links fail, according to the service's own log."""

import re

import pytest

from tests.lab.lab import LATE_S
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import now, places, ready

pytestmark = pytest.mark.lab

TIMEOUT_S = 2.0


@pytest.mark.main_promise
@pytest.mark.any_agent
def test_peer_takes_over_service_after_node_loses_power(lab):
    web = ProbeService(
        "web",
        fs_image=str(lab.workdir / "web.img"),
        fs_mount="/srv/web",
        address="10.101.0.100",
    )
    ready(lab, TIMEOUT_S, web)
    n1, n2 = lab.nodes
    n1.shell(f"echo written on n1 > {web.fs_mount}/file && sync {web.fs_mount}/file").check()
    assert n2.run(["ping", "-n", "-c", "1", "-W", "1", web.address]).status == 0
    n1.kill()
    killed_at = now()
    lab.wait(lambda: places(lab, "web") == ["n2"], "web lives on n2")
    first, second = lab.spans("web")
    assert (first.node, second.node) == ("n1", "n2")
    assert lab.overlaps() == []
    took_s = second.began - killed_at
    print(f"takeover {took_s:.2f} s after the kill, timeout {TIMEOUT_S} s")
    assert TIMEOUT_S - 1.0 < took_s < TIMEOUT_S + LATE_S
    lab.wait_state("n2", "web", "STARTED")
    assert n2.states("web")["n1"] == "UNKNOWN"
    assert n2.run(["cat", f"{web.fs_mount}/file"]).check().out == "written on n1\n"
    assert f" {web.address}/24 " in n2.run(["ip", "addr", "show", "eth1"]).out
    events = n2.hbmgr("events", "web", "--all").check().out
    assert "STARTED" in events
    rids = ("app#1", "fs#1", "ip#1", "hb#0")

    def shows_all_up():
        status = n2.agent("web", "print", "status").out
        return all(re.search(rf"{rid} +[./OM]+ +up ", status) for rid in rids)  # O: optional, in agent 2.1

    lab.wait(shows_all_up, "the agent shows each resource up")


@pytest.mark.main_promise
def test_no_takeover_happens_while_one_network_still_carries_heartbeats(lab):
    """The last cut causes a takeover, which shows that the node could have taken over earlier."""
    ready(lab, TIMEOUT_S)
    for link in ("eth2", "disk"):
        lab.cut_link("n1", link)
    lab.hold(lambda: places(lab, "web") == ["n1"], 3 * TIMEOUT_S, "eth1 alone holds web on n1")
    lab.wait_states(lab.node("n2"), "web", {"n1": "STARTED", "n2": "STOPPED"})
    down = lab.node("n2").hbmgr("links").check().out
    assert down.count("DOWN") >= 2
    lab.cut_link("n1", "eth1")
    lab.wait(lambda: "n2" in places(lab, "web"), "with no link at all n2 takes over")
    assert not lab.overlaps()


def make_deaf(lab):
    """n1 sends on its networks, and hears nothing at all."""
    lab.cut_link("n1", "disk")
    for cable in lab.interfaces:
        lab.deafen("n1", cable)


def mend_deafness(lab):
    for cable in lab.interfaces:
        lab.deafen("n1", cable, deaf=False)
    lab.heal_link("n1", "disk")


@pytest.mark.nightly
def test_without_lease_node_that_receives_no_heartbeats_keeps_its_service(lab):
    ready(lab, TIMEOUT_S, more="lease = no\n")
    n1, n2 = lab.nodes
    make_deaf(lab)
    lab.wait(lambda: n1.states("web")["n2"] == "UNKNOWN", "n1 hears n2 no more")
    lab.hold(lambda: places(lab, "web") == ["n1"], 3 * TIMEOUT_S, "web stays on n1")
    assert n2.state("web") == "STOPPED"
    assert any("does not hear this node" in alarm["text"] for alarm in n2.status()["alarms"])
    mend_deafness(lab)
    lab.wait(lambda: n1.states("web") == {"n1": "STARTED", "n2": "STOPPED"}, "n1 hears n2 again")
    assert len(lab.spans("web")) == 1


@pytest.mark.nightly
def test_node_that_receives_no_heartbeats_and_loses_its_disk_stops_its_service(lab):
    ready(lab, TIMEOUT_S)
    n2 = lab.node("n2")
    make_deaf(lab)
    lab.wait(lambda: not lab.living("web"), "web ends on n1")

    def is_reported():
        return any("does not hear this node" in alarm["text"] for alarm in n2.status()["alarms"])

    lab.wait(is_reported, "n2 says that n1 does not hear it")
    lab.hold(lambda: len(lab.living("web")) <= 1, 2 * TIMEOUT_S, "never two")
    mend_deafness(lab)
    lab.wait(lambda: len(lab.living("web")) == 1, "web is up in one place")
    assert not lab.overlaps()


@pytest.mark.main_promise
def test_switch_command_moves_service_to_peer_and_back(lab):
    ready(lab, TIMEOUT_S)
    lab.node("n1").hbmgr("switch", "web").check()
    lab.wait_state("n2", "web", "STARTED")
    lab.wait(lambda: places(lab, "web") == ["n2"], "web lives on n2 alone")
    assert lab.node("n2").states("web")["n1"] in ("STOPPED", "FROZEN_STOP")
    lab.node("n2").hbmgr("switch", "web").check()
    lab.wait_state("n1", "web", "STARTED")
    lab.wait(lambda: places(lab, "web") == ["n1"], "web lives on n1 alone")
    assert [span.node for span in lab.spans("web")] == ["n1", "n2", "n1"]
    assert [span.stopped for span in lab.spans("web")] == [True, True, False]
    assert lab.overlaps() == []


@pytest.mark.nightly
def test_slow_start_of_one_service_does_not_delay_takeover_of_another(lab):
    lab.configure(TIMEOUT_S, [ProbeService("quick")])
    lab.start_daemons()
    lab.hand_over("quick")
    # The slow one first starts at once, on n1; n2 will have the script that waits.
    lab.add_service(ProbeService("slow"))
    for node in lab.nodes:
        node.daemon.signal(1)
    lab.wait(lambda: all("slow" in node.status()["services"] for node in lab.nodes), "slow is known")
    lab.hand_over("slow")
    lab.add_service(ProbeService("slow", start_waits=True))
    lab.node("n1").kill()
    killed_at = now()
    lab.wait(lambda: places(lab, "quick") == ["n2"], "quick lives on n2")
    assert lab.spans("quick")[-1].began - killed_at < TIMEOUT_S + LATE_S
    lab.wait_state("n2", "quick", "STARTED")
    lab.hold(lambda: lab.node("n2").state("slow") == "STARTING", TIMEOUT_S, "slow goes on starting")
    assert not lab.living("slow")

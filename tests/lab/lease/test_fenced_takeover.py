"""Real daemons and a power strip: a silent node is off before a takeover, and a split leaves one node on."""

import pytest

from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready
from tests.lab.power_strip import PowerStrip

pytestmark = pytest.mark.lab

TIMEOUT_S = 1.0


@pytest.fixture
def strip(lab):
    """What powers the nodes of a lab whose disk carries no lease."""
    with PowerStrip(lab) as made:
        yield made


def begin(lab, strip, *services):
    lab.configure(TIMEOUT_S, services, more=f"lease = no\n{strip.sections()}")
    lab.start_daemons()


def cut_all(lab):
    """Nobody hears anybody any more."""
    for cable in lab.interfaces:
        lab.cut("n1", cable)
    lab.disk.fail("n1")


def heal_all(lab):
    for cable in lab.interfaces:
        lab.heal("n1", cable)
    lab.disk.mend("n1")


def test_network_split_fences_second_node_and_keeps_first_node_running_the_service(lab, strip):
    begin(lab, strip, ProbeService("web"))
    lab.hand_over("web")
    n1 = lab.node("n1")
    runner = n1.run(["pgrep", "-f", "opensvc_hb.runner.process"]).check().out.split()
    n1.run(["kill", "-STOP", *runner])  # a worker may have ended meanwhile
    cut_all(lab)
    lab.wait(lambda: strip.switched_off == ["n2"], "n2 is switched off")
    n1.run(["kill", "-CONT", *runner])
    assert [span.node for span in lab.living("web")] == ["n1"]
    assert lab.node("n1").state("web") == "STARTED"
    assert len(lab.spans("web")) == 1
    # It comes back without its network, and leaves the one that went on alone.
    lab.boot("n2")
    strip.plug_in(lab.node("n2"))
    lab.node("n2").start_daemon()
    lab.hold(lambda: strip.switched_off == ["n2"], 6 * TIMEOUT_S, "n2 does not shoot back")
    heal_all(lab)
    lab.wait(lambda: lab.node("n2").states("web")["n1"] == "STARTED", "they hear each other again")


def test_slow_device_and_too_short_fence_delay_leave_first_node_on(lab, strip):
    ready(lab, TIMEOUT_S, more=f"lease = no\nfence_delay = 1\n{strip.sections()}")
    n1, n2 = lab.nodes
    n1.hbmgr("switch", "web").check()
    lab.wait(lambda: [span.node for span in lab.living("web")] == ["n2"], "web lives on n2")
    for command in ("status", "check"):
        message = " ".join(n2.hbmgr(command).out.split())
        assert "n2 waits 16 s before it powers n1 off" in message
        assert "fence_delay = 1 is too short" in message
    strip.take_long()
    cut_all(lab)
    lab.wait(lambda: strip.has_order_for("n2"), "the strip has the order of n1")
    lab.wait(lambda: "it is powered off in" in shown(n2), "n2 says how long it waits")
    lab.hold(lambda: not strip.has_order_for("n1"), 3.0, "n2 waits for its turn")
    strip.take_long(is_slow=False)
    lab.wait(lambda: [span.node for span in lab.living("web")] == ["n1"], "web lives on n1")
    assert strip.switched_off == ["n2"]
    assert lab.overlaps() == []


@pytest.mark.main_promise
def test_takeover_waits_until_power_strip_confirms_failed_node_is_off(lab, strip):
    begin(lab, strip, ProbeService("web"))
    lab.hand_over("web")
    n2 = lab.node("n2")
    strip.break_down()
    lab.node("n1").kill()
    lab.wait(
        lambda: "n1 is silent and not known to be off" in shown(n2) or "not known to be off" in shown(n2),
        "an alarm says why web is not taken over",
    )
    assert n2.state("web") == "STOPPED"
    assert lab.living("web") == []
    strip.break_down(is_broken=False)
    lab.wait(lambda: [span.node for span in lab.living("web")] == ["n2"], "web lives on n2")
    assert lab.overlaps() == []


@pytest.mark.nightly
def test_fence_request_is_cancelled_when_heartbeats_of_target_node_resume(lab, strip):
    begin(lab, strip, ProbeService("web"))
    lab.hand_over("web")
    strip.take_long()
    cut_all(lab)
    lab.wait(lambda: strip.has_order_for("n2"), "n2 is to be switched off")
    heal_all(lab)
    events = lambda: " ".join(lab.node("n1").hbmgr("events", "--last", "20").out.split())  # noqa: E731
    lab.wait(lambda: "n2 may still be powered off" in events(), "n1 says who got the order")
    strip.take_long(is_slow=False)
    lab.hold(lambda: strip.switched_off == [], 1.0, "nobody is switched off")
    assert [span.node for span in lab.living("web")] == ["n1"]


@pytest.mark.nightly
def test_service_can_define_its_own_fence_device(lab, strip):
    section = "[stonith#1]\ntype = callout\ncmd@n1 = switch-off n2\ncmd@n2 = switch-off n1\n"
    ready(lab, TIMEOUT_S, ProbeService("web", more=section), more="lease = no\n")
    n1, n2 = lab.nodes
    n1.hbmgr("switch", "web").check()  # a command cannot be asked, so only n1 takes over without a wait
    lab.wait(lambda: [span.node for span in lab.living("web")] == ["n2"], "web lives on n2")
    n1.svcmgr("-s", "web", "stonith", "--cluster").check()
    assert strip.switched_off == [], "n2 is heard"
    n2.kill()
    lab.wait(lambda: [span.node for span in lab.living("web")] == ["n1"], "web lives on n1")
    assert "says that it is off" in n1.hbmgr("events", "--last", "20").out


@pytest.mark.nightly
@pytest.mark.any_agent
@pytest.mark.parametrize(
    ("lines", "program_name"),
    [
        ("type = callout\ncmd@n1 = switch-off n2\ncmd@n2 = switch-off n1\n", "switch-off"),
        ("type = fence_strip\nplug@n1 = n2\nplug@n2 = n1\n", "fence_strip"),
    ],
    ids=["command", "fence agent"],
)
def test_stonith_section_is_tried_from_each_node_and_powers_a_hung_node_off(lab, strip, lines, program_name):
    web = ProbeService("web", more=f"[stonith#1]\n{lines}")
    ready(lab, 5.0, web, more="lease = no\nfence_delay = 1\n")
    n1, n2 = lab.nodes
    program = strip.tools / program_name
    program.rename(strip.tools / "away")
    for node in lab.nodes:
        assert node.hbmgr("fence", "test", lab.peer_of(node.name).name).status == 1
    (strip.tools / "away").rename(program)
    for node in lab.nodes:
        node.hbmgr("fence", "test", lab.peer_of(node.name).name).check()
        node.hbmgr("check")  # a status may have seen that the program was away
    n1.hbmgr("switch", "web").check()  # n1 takes over without a wait
    assert strip.switched_off == []
    n2.pause()
    lab.wait_state("n1", "web", "STARTED")
    assert (strip.switched_off, [span.node for span in lab.living("web")]) == (["n2"], ["n1"])


def shown(node):
    return " ".join(node.hbmgr("status", "--all").out.split())


@pytest.mark.nightly
def test_hbmgr_reports_whether_fence_device_would_work(lab, strip):
    lab.configure(TIMEOUT_S, more=f"lease = no\n{strip.sections()}")
    n1 = lab.node("n1")
    assert "fence_strip" in n1.hbmgr("fence", "list").check().out.split()
    assert "plug (needed)" in n1.hbmgr("fence", "describe", "fence_strip").check().out
    assert "says that it is on" in n1.hbmgr("fence", "test", "n2").check().out
    assert strip.switched_off == []
    assert "+ device" in n1.hbmgr("check", "--all").out
    assert "fence#n2 (fence_strip): n2 is on" in n1.hbmgr("guard", "test").out
    assert not strip.has_order_for("n2")
    strip.break_down()
    assert "no route to the strip" in n1.hbmgr("guard", "test").out
    refused = n1.hbmgr("fence", "test", "n2")
    assert (refused.status, "no route to the strip" in refused.out) == (1, True)
    strip.break_down(is_broken=False)
    assert "never tried with --off" in n1.hbmgr("check", "--all").out
    assert "says that it is off, after" in n1.hbmgr("fence", "test", "n2", "--off").check().out
    assert strip.switched_off == ["n2"]
    assert "never tried with --off" in n1.hbmgr("check", "--all").out, "no daemon has verified it"


@pytest.mark.nightly
def test_invalid_fence_device_config_is_refused_at_load(lab, strip):
    lab.configure(TIMEOUT_S, more=f"lease = no\n{strip.sections()}")
    lab.start_daemons()
    n1 = lab.node("n1")
    lab.wait(lambda: "fence#n2 (fence_strip) says that it is on" in shown(n1), "the device is shown")
    path = n1.root / "etc/opensvc/hb/hb.conf"
    right = path.read_text()
    path.write_text(right.replace("plug = n2", "plugg = n2"))
    refused = n1.hbmgr("reload")
    assert refused.status == 6
    assert "plugg: fence_strip has no such option: did you mean plug?" in refused.err
    assert refused.err.endswith("nothing was changed\n")
    path.write_text(f"# another line\n{right}")
    n1.hbmgr("reload").check()


@pytest.mark.nightly
def test_lease_as_the_last_level_permits_the_takeover_from_a_node_whose_device_is_dead_too(lab, strip):
    ready(lab, 2 * TIMEOUT_S, more=f"fence_fallback = lease\n{strip.sections()}")
    n1, n2 = lab.nodes
    strip.break_down()
    n1.kill()
    lab.wait(lambda: [span.node for span in lab.living("web")] == ["n2"], "web lives on n2")
    assert [entry["rule"] for entry in n2.events("web")].count("U12") == 1
    strip.break_down(False)
    lab.boot("n1")
    strip.plug_in(n1)
    n1.start_daemon()
    lab.wait(lambda: n1.states("web") == {"n1": "STOPPED", "n2": "STARTED"}, "n1 is back")
    lab.isolate("n2")
    lab.wait(lambda: [span.node for span in lab.living("web")] == ["n1"], "web lives on n1")
    assert strip.switched_off == ["n2"]
    assert lab.overlaps() == []

"""The deterministic world's own features: delays, cuts, replays, kills, pauses, stores."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import StopKind
from opensvc_hb.core.model.states import ActionVerb, Avail, Verb
from opensvc_hb.sim.cluster import reloads
from opensvc_hb.sim.cluster.hosts import Crash, CrashKind
from opensvc_hb.sim.cluster.shared_state import SimSettings
from opensvc_hb.sim.cluster.world import World
from tests.core_builders import TIMEOUT_S, make_config


def two_nodes(links=("net",), nature=None):
    """Both nodes booted and hearing each other, the service running on deb1."""
    world = World((make_config("deb1", links), make_config("deb2", links)), nature)
    for node in world.hosts:
        world.boot(node)
    world.run(1.0)
    for node in ("deb1", "deb2"):
        world.command(node, "svc1", Verb.UNFREEZE)
        world.run(2.0)
    assert (world.state("deb1", "svc1"), world.nodes_running("svc1")) == ("STARTED", ["deb1"])
    return world


@pytest.mark.slow
def test_takeover_with_lease_waits_for_one_read_of_peer_disk_heartbeat():
    world = two_nodes(("net", "unicast", "dio"))
    for _ in range(20):
        asked, claimed = [], []

        def watch(node, effects, performed, asked=asked, claimed=claimed):
            if node == "deb2" and performed:
                asked.extend(e for e in effects if isinstance(e, fx.DrainLinks))
                claimed.extend(e for e in effects if isinstance(e, fx.SendNow) and e.beat.claimed_node)

        world.on_step = watch
        world.kill("deb1")
        world.run(1.1 * TIMEOUT_S)
        assert world.nodes_running("svc1") == ["deb2"]
        assert (len(asked), claimed) == (1, [])
        world.on_step = lambda *_arguments: None
        world.boot("deb1")
        world.run(2.0 * TIMEOUT_S)
        world.command("deb2", "svc1", Verb.SWITCH)
        world.run(3.17)
        assert world.nodes_running("svc1") == ["deb1"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "before_s", "after_s"),
    [("deb1", 0.5, 10.0), ("deb2", 10.0, 0.5)],
    ids=["longer where it runs", "shorter on the other"],
)
def test_changing_timeout_on_one_node_first_causes_no_false_takeover(first, before_s, after_s):
    world = World(tuple(make_config(node, timeout_s=before_s) for node in ("deb1", "deb2")))
    for node in world.hosts:
        world.boot(node)
    world.run(1.0)
    for node in world.hosts:
        world.command(node, "svc1", Verb.UNFREEZE)
        world.run(2.13)
    assert world.nodes_running("svc1") == ["deb1"]
    reloads.change_config(world, first, make_config(first, timeout_s=after_s))
    for _ in range(100):
        world.run(0.05)
        assert world.nodes_running("svc1") == ["deb1"]


def heard(world, node):
    """The newest sequence that a node read from its only peer."""
    (peer,) = world.hosts[node].core.peers.values()
    return peer.sequence


def test_simulated_link_cut_affects_one_direction_and_can_be_healed():
    world = two_nodes()
    link = world.hosts["deb1"].config.links_from("deb1")[0].id
    before = heard(world, "deb2"), heard(world, "deb1")
    world.cuts.add((link, "deb2"))
    world.run(3.0)
    assert heard(world, "deb2") == before[0]
    assert heard(world, "deb1") > before[1]
    world.cuts.discard((link, "deb2"))
    world.run(1.0)
    assert heard(world, "deb2") > before[0]


@pytest.mark.slow
def test_network_outage_shorter_than_timeout_causes_no_takeover():
    world = two_nodes()
    timeout_s = world.hosts["deb1"].config.longest_timeout_s
    paths = [(world.hosts[n].config.links_from(n)[0].id, o) for n, o in (("deb1", "deb2"), ("deb2", "deb1"))]
    for _ in range(40):
        for path in paths:
            world.cuts.add(path)
        world.run(0.8 * timeout_s)
        for path in paths:
            world.cuts.discard(path)
        world.run(0.25 * timeout_s)
        assert world.nodes_running("svc1") == ["deb1"]
        world.run(0.513 * timeout_s)


def test_duplicated_and_replayed_heartbeats_are_delivered_once():
    world = two_nodes()
    world.on_deliver = lambda link_id, listener, beat: frozenset({0.001, 0.4, 2.5})
    world.run(1.5)
    steps, beats = world.steps_count, len(world.beats)
    world.run(10.0)
    sent = len(world.beats) - beats
    assert world.steps_count - steps <= 2 * sent + 2


def test_out_of_order_heartbeats_are_not_delivered():
    world = two_nodes()
    delays = iter([2.5, 0.001] * 100)
    world.on_deliver = lambda link_id, listener, beat: frozenset({next(delays)})
    newest = 0
    for _ in range(50):
        world.run(0.2)
        assert heard(world, "deb1") >= newest
        newest = heard(world, "deb1")


def test_simulated_packet_loss_drops_heartbeat():
    world = two_nodes()
    world.on_deliver = lambda link_id, listener, beat: frozenset()
    world.run(0.1)  # what was on its way arrives
    before = heard(world, "deb1")
    world.run(3.0)
    assert heard(world, "deb1") == before


def test_simulated_power_off_removes_resources_actions_and_heartbeats_in_flight():
    world = two_nodes()
    world.faults.action_s["deb1", "svc1", ActionVerb.STOP] = 3.0
    world.command("deb1", "svc1", Verb.FREEZE_STOP)
    world.kill("deb1")
    assert world.hosts["deb1"].running == set()
    kept = world.hosts["deb1"].stored
    world.boot("deb1")
    world.run(5.0)
    assert world.hosts["deb1"].core.incarnation == kept.incarnation + 1


def test_a_killed_daemon_leaves_its_services_running():
    world = two_nodes()
    world.kill_daemon("deb1")
    world.run(1.0)
    assert world.hosts["deb1"].running == {"svc1"}
    assert world.state("deb1", "svc1") == "-"


def test_paused_node_receives_queued_events_on_resume():
    world = two_nodes()
    sent = [node for _, node, _ in world.beats].count("deb2")
    world.pause("deb2")
    world.run(4.0)
    assert [node for _, node, _ in world.beats].count("deb2") == sent
    waiting = len(world.hosts["deb2"].queued_events)
    assert waiting >= 3
    world.resume("deb2")
    assert heard(world, "deb2") == world.hosts["deb1"].core.sequence
    assert world.hosts["deb2"].queued_events == []


def test_simulator_detects_double_start_independently_of_node_state():
    world = two_nodes()
    for link in world.hosts["deb1"].config.links:
        world.cuts.add((link.id, "deb1" if link.node == "deb2" else "deb2"))
    world.run(10.0)
    assert [service for _, service in world.overlaps] == ["svc1"]
    assert world.hosts["deb1"].running == world.hosts["deb2"].running == {"svc1"}


def test_simulated_failed_action_changes_no_resource_and_reports_real_status():
    world = two_nodes()
    world.faults.failing.add(("deb1", "svc1", ActionVerb.STOP))
    number = world.command("deb1", "svc1", Verb.STOP)
    world.run(2.0)
    assert world.hosts["deb1"].running == {"svc1"}
    assert "it fails here" in world.replies[number].text


def test_simulated_resources_change_only_by_actions_or_test_script():
    world = two_nodes()
    world.resources("deb1", "svc1", Avail.DOWN)
    assert world.hosts["deb1"].running == set()
    assert world.hosts["deb1"].core.instances["svc1"].resources is Avail.DOWN


def test_exited_simulated_daemon_has_no_state_or_timer():
    world = two_nodes()
    world.stop("deb2", StopKind.RESTART)
    world.run(1.0)
    host = world.hosts["deb2"]
    assert (host.core, host.timer) == (None, None)


def test_simulation_observer_is_called_before_and_after_effects_of_each_step():
    world = two_nodes()
    seen = []
    world.on_step = lambda node, effects, performed: seen.append((node, effects, performed))
    world.run(1.5)
    before = [(node, effects) for node, effects, performed in seen if not performed]
    after = [(node, effects) for node, effects, performed in seen if performed]
    assert before == after
    assert all(isinstance(effects[-1], fx.ArmTimer) for _, effects in before)


def leased(nature=None):
    """Two nodes with a network and a shared disk, the service running on deb1."""
    return two_nodes(("net", "dio"), nature)


def test_simulated_guardian_process_stops_services_when_daemon_hangs():
    world = leased()
    acts = []
    world.on_guardian = lambda node, service: acts.append((world.now, node, service))
    began = world.now
    world.pause_daemon("deb1")
    world.run(20.0)
    assert acts
    assert {(node, service) for _, node, service in acts} == {("deb1", "svc1")}
    assert acts[0][0] < began + 5.0
    assert world.nodes_running("svc1") == ["deb2"]
    assert world.overlaps == []


@pytest.mark.slow
def test_simulated_node_can_crash_between_any_two_side_effects_of_a_step():
    for effects in range(6):
        world = leased()
        world.hosts["deb1"].crash = Crash(effects, CrashKind.MACHINE)
        stored = world.hosts["deb1"].stored
        world.command("deb1", "svc1", Verb.FREEZE_STOP)
        host = world.hosts["deb1"]
        assert not host.is_on
        assert (host.stored is not stored) is (effects > 0)


def test_service_state_that_could_not_be_stored_is_not_announced_to_peer():
    world = leased()
    world.hosts["deb1"].store.fails = True
    world.command("deb1", "svc1", Verb.FREEZE_START)
    world.run(3.0)
    announced = {beat.table[0].state.name for at, node, beat in world.beats if node == "deb1" and at > 5.0}
    assert announced == {"STARTED"}
    world.hosts["deb1"].store.fails = False
    world.run(3.0)
    assert world.beats[-1][2].table[0].state.name in ("FROZEN_START", "STOPPED")
    assert heard(world, "deb2") > 0


def test_every_simulated_node_has_its_own_clock_rate():
    world = leased(SimSettings(seed=1, rates={"deb1": 1.02, "deb2": 0.98}))
    before = world.local_time("deb1"), world.local_time("deb2")
    world.run(10.0)
    passed = world.local_time("deb1") - before[0], world.local_time("deb2") - before[1]
    assert [round(seconds, 3) for seconds in passed] == [10.2, 9.8]
    world.kill("deb2")
    world.boot("deb2")
    assert abs(world.local_time("deb2") - before[1] - passed[1]) > 0.5


def test_no_service_starts_while_guardian_process_does_not_answer():
    world = leased()
    world.hosts["deb2"].guardian.is_unreachable = True
    world.command("deb1", "svc1", Verb.SWITCH)
    world.run(3.0)
    assert "svc1" not in world.hosts["deb2"].running
    assert any("not begun: the guardian does not answer" in line.text for line in world.log)

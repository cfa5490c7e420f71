"""A node on which the application dies within a minute of its start is not ready."""

import pytest

from opensvc_hb.core.model.config import MonitorAction
from opensvc_hb.core.model.edge import RETRY_REASON
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.monitored_resources import STABLE_S, FirstMinute, MonitoredResources
from opensvc_hb.core.model.states import Avail, Cause, State
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.core.services.target_sync import adopt_target
from opensvc_hb.core.step import step
from opensvc_hb.core.takeover_forecast import Readiness, forecast_takeovers
from opensvc_hb.core.turn import Turn
from opensvc_hb.sim.scenarios.script import ScriptRunner
from tests.conversation import parse_spec
from tests.core_builders import (
    NOW,
    make_entry,
    make_instance,
    make_node,
    make_peer,
)
from tests.unit.core.services.monitored_node import DOWN, UP, running_node, watched_config


class Cluster:
    """A simulated cluster in which the service has just been switched from deb1 to deb2."""

    def __init__(self, *options):
        scene = parse_spec(["links=net:1,dio:1", "start_s=0.02", "evaluate_every_s=1.0", *options])
        self.world, network = scene.world()
        self._hands = ScriptRunner(self.world, network, scene.all_services(), is_honest=True)
        self.do("boot deb1", "boot deb2", "on svc1 on deb1", "switch svc1 on deb1")
        assert self.world.nodes_running("svc1") == ["deb2"]

    def do(self, *lines):
        for line in lines:
            self._hands.do(line)
            self.world.run(5.0)

    def answer(self, node="deb2"):
        return forecast_takeovers(self.world.hosts[node].core, self.world.local_time(node), {})["svc1"]


@pytest.fixture
def died():
    cluster = Cluster("monitor=switch")
    cluster.do("resource svc1 down on deb2")
    assert cluster.world.nodes_running("svc1") == ["deb1"]
    return cluster


@pytest.mark.slow
def test_node_is_not_ready_after_an_early_death_even_after_its_reboot(died):
    died.world.run(2 * STABLE_S)
    assert (died.answer().readiness, died.answer().fix) == (Readiness.NOT_READY, "hbmgr retry svc1")
    died.do("kill deb2", "boot deb2")
    died.world.run(10.0)
    assert (died.answer().readiness, died.answer().fix) == (Readiness.NOT_READY, "hbmgr retry svc1")


@pytest.mark.slow
def test_node_still_takes_over_and_is_ready_when_the_service_has_stayed_up(died):
    died.do("kill deb1")
    died.world.run(20.0)
    assert died.world.nodes_running("svc1") == ["deb2"]
    died.do("boot deb1")
    died.world.run(STABLE_S)
    died.do("switch svc1 on deb2")
    assert died.answer().readiness is Readiness.READY


@pytest.mark.slow
def test_short_visit_does_not_make_the_node_ready(died):
    died.do("switch svc1 on deb1", "switch svc1 on deb2")
    assert (died.world.nodes_running("svc1"), died.answer().readiness) == (["deb1"], Readiness.NOT_READY)


@pytest.mark.slow
def test_death_on_the_next_node_too_does_not_count_against_the_first(died):
    died.do("action svc1 stop on deb1 hangs", "resource svc1 down on deb1")
    assert died.world.hosts["deb2"].core.instances["svc1"].monitored.first_minute.error is None


@pytest.mark.slow
def test_service_that_dies_on_each_node_in_turn_counts_against_none(died):
    died.do("resource svc1 down on deb1", "resource svc1 down on deb2")
    assert died.world.nodes_running("svc1") == ["deb2"]
    died.do("switch svc1 on deb2")
    assert [died.answer(node).readiness for node in ("deb1", "deb2")] == [Readiness.READY] * 2


@pytest.mark.slow
def test_death_after_the_first_minute_does_not_count():
    cluster = Cluster("monitor=switch")
    cluster.world.run(STABLE_S)
    cluster.do("resource svc1 down on deb2")
    assert (cluster.world.nodes_running("svc1"), cluster.answer().readiness) == (["deb1"], Readiness.READY)


@pytest.mark.slow
def test_unfreeze_is_enough_after_the_monitor_has_frozen_the_node():
    cluster = Cluster("monitor=freezestop")
    cluster.do("resource svc1 down on deb2", "unfreeze svc1 on deb2")
    assert (cluster.world.nodes_running("svc1"), cluster.answer().readiness) == (["deb1"], Readiness.READY)


def error_after(*reports):
    """Return the record of a node that has just started the service, and gets a report each second."""
    config = watched_config(restarts=9, action=MonitorAction.SWITCH)
    just_started = MonitoredResources(first_minute=FirstMinute(follows_start=True))
    state = running_node(config, since=NOW, monitored=just_started)
    for seconds, report in enumerate(reports):
        state, _ = step(state, ResourcesReported("svc1", Avail.UP, (report,)), NOW + seconds / 10)
    return state.instances["svc1"].monitored.first_minute.error


def restarted(count):
    return ResourceStatus("app#1", UP, ("no module vobject",), manager_restarts=count)


def test_second_restart_by_a_manager_counts_with_the_last_line_although_no_probe_saw_a_death():
    assert error_after(restarted(0), restarted(1), restarted(1)) is None
    assert error_after(restarted(0), restarted(1), restarted(2)) == "app#1: no module vobject"


def test_one_death_that_a_probe_and_the_count_of_the_manager_both_show_does_not_count():
    down = ResourceStatus("app#1", DOWN, cause=Cause.RESTARTING, manager_restarts=0)
    assert error_after(restarted(0), down, restarted(1), restarted(1)) is None


@pytest.mark.parametrize(("cause", "counts"), [(Cause.RESTARTING, True), (Cause.DISK_LOST, False)])
def test_deaths_by_a_fault_of_the_disk_do_not_count(cause, counts):
    down = ResourceStatus("app#1", DOWN, cause=cause)
    assert (error_after(down, ResourceStatus("app#1", UP), down) is not None) == counts


@pytest.mark.parametrize(("reason", "error"), [(RETRY_REASON, None), ("", "app#1: it is down")])
def test_only_a_retry_ends_it_also_if_it_is_typed_on_the_other_node(reason, error):
    config = watched_config()
    order = TargetOrder(TargetState.ON, 2, config.peers[0], "root", reason)
    record = MonitoredResources(first_minute=FirstMinute(error="app#1: it is down"))
    peer = make_peer(config, [make_entry(State.STARTED, target=order)])
    turn = Turn(make_node(config, [make_instance(State.STOPPED, monitored=record)], peer), NOW)
    adopt_target(turn, "svc1")
    assert turn.instances["svc1"].monitored.first_minute.error == error

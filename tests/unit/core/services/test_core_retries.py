"""A resource whose service cannot move is restarted here without a limit, and without filling the journal."""

import itertools
from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Monitored
from opensvc_hb.core.model.events import ActionFinished, ActionResult, ResourcesReported, StartWaits, Ticked
from opensvc_hb.core.model.instance import Purpose, RunningAction
from opensvc_hb.core.model.monitored_resources import SLOW_RETRY_S, STABLE_S, MonitoredResources
from opensvc_hb.core.model.states import ActionVerb, Avail, Cause, State
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.queries.summarise import summary_of
from tests.core_builders import NOW, only
from tests.unit.core.services.monitored_node import DOWN, ENDED, UP, Node

APP = Monitored("app#1", 2, is_retried=True)


@pytest.mark.parametrize(
    ("peer_state", "moves"), [(State.FROZEN_STOP, ()), (State.START_FAILED, ()), (State.STOPPED, (NOW, NOW))]
)
def test_program_that_cannot_move_is_restarted_at_once_after_each_crash(peer_state, moves):
    node = Node(APP, peer_state=peer_state, monitored=MonitoredResources(moves=moves))
    for _ in range(12):
        node.crash_after(5.0)
    assert node.verbs == [ActionVerb.RESTART] * 12


def test_program_without_monitor_is_restarted_beyond_its_count_and_never_moves():
    node = Node(replace(APP, moves=False), peer_state=State.STOPPED)
    for _ in range(4):
        node.crash_after(5.0)
    assert node.verbs == [ActionVerb.RESTART] * 4
    assert "M6" in [entry.rule for entry in node.journal if entry.kind == "alarm"]


def test_program_that_fails_at_once_is_tried_five_times_and_then_twice_a_minute():
    node = Node(APP)
    node.fail_each_start(110.0)
    times = [at for at, _verb in node.actions]
    pauses = [round(later - earlier) for earlier, later in itertools.pairwise(times)]
    assert pauses == pytest.approx([1] * 4 + [SLOW_RETRY_S] * 3, abs=1.5)


def test_slow_retry_looks_first_and_spares_what_somebody_has_started():
    node = Node(APP)
    node.fail_each_start(15.0)
    retry_at = node.state.instances["svc1"].monitored.resource("app#1").series.retry_at
    assert only(node.give(Ticked(), retry_at + 0.05 - node.now), fx.ProbeService)
    node.see(UP)
    assert len(node.actions) == 5


def test_service_moves_as_soon_as_a_node_can_take_it():
    node = Node(APP)
    node.fail_each_start(15.0)
    node.peer_state = State.STOPPED
    node.see(DOWN)
    node.see(DOWN)  # the answer to the probe before the move
    assert node.verbs[-1] is ActionVerb.STOP


def test_loop_of_failures_journals_the_begin_and_the_end_of_each_outage_and_nothing_else():
    node = Node(APP)
    for _ in range(6):
        node.crash_after(5.0)
    node.see(UP)
    node.journal.clear()
    for _ in range(10):
        node.crash_after(5.0)
    node.see(UP)
    node.see(UP, STABLE_S)
    assert [entry.facts.after for entry in node.journal] == ["down", "up"] * 10
    assert not any(entry.reason or entry.inputs for entry in node.journal)


def test_restarts_that_fail_in_a_loop_leave_the_journal_alone():
    node = Node(APP)
    node.fail_each_start(60.0)
    node.journal.clear()
    node.fail_each_start(200.0)
    assert node.journal == []


def test_each_restart_by_the_manager_is_a_fact_for_the_history_also_in_a_loop():
    node = Node(replace(APP, moves=False))
    for total in range(11):
        node.see(UP, 5.0, manager_restarts=total)
    assert [entry.facts.after for entry in node.journal] == ["revived"] * 10


def test_file_that_forbids_restarts_is_obeyed():
    node = Node(Monitored("app#1", 0))
    node.fail_each_start(40.0)
    assert node.verbs == []


def test_clean_stops_never_slow_a_later_restart_down():
    node = Node(replace(APP, restart_count_max=0))
    for _ in range(6):
        node.see(ENDED)
        node.finish()
        node.see(UP, 5.0)
    node.crash_after(5.0)
    assert len(node.actions) == 7


@pytest.mark.parametrize(("cause", "count"), [(Cause.DISK_LOST, 0), (Cause.GIVEN_UP, 2), (None, 2)])
def test_program_is_not_retried_without_its_file_system(cause, count):
    node = Node(Monitored("fs#1"), APP)
    for _ in range(6):
        node.report(ResourceStatus("fs#1", DOWN, (), cause), ResourceStatus("app#1", DOWN), after_s=2.0)
        node.finish(ActionResult.FAILED)
    assert len(node.actions) == count


def test_restored_address_uses_up_no_restart():
    node = Node(Monitored("ip#1", 2, is_retried=True), peer_state=State.STOPPED)
    for _ in range(5):
        node.report(ResourceStatus("ip#1", DOWN), after_s=3.0)
        node.finish()
        node.report(ResourceStatus("ip#1", UP))
    assert node.verbs == [ActionVerb.RESTART] * 5


@pytest.mark.parametrize(("losses", "moves"), [(5, False), (9, True)])
def test_address_that_is_gone_again_before_each_probe_moves_only_after_a_long_series(losses, moves):
    node = Node(Monitored("ip#1", 2, is_retried=True), peer_state=State.STOPPED)
    for _ in range(losses):
        node.report(ResourceStatus("ip#1", DOWN), after_s=3.0)
        if node.verbs[-1] is ActionVerb.RESTART:
            node.finish()
    assert (ActionVerb.STOP in node.verbs) is moves


def test_lost_disk_moves_its_service_in_spite_of_earlier_moves_and_is_not_counted():
    node = Node(Monitored("fs#1"), peer_state=State.STOPPED, monitored=MonitoredResources(moves=(NOW, NOW)))
    for _ in range(2):
        node.report(ResourceStatus("fs#1", DOWN, (), Cause.DISK_LOST))
    assert node.verbs == [ActionVerb.STOP]
    assert node.state.instances["svc1"].monitored.moves == (NOW, NOW)


@pytest.mark.parametrize(("has_ended", "patience_s"), [(False, 80.0), (True, SLOW_RETRY_S)])
def test_start_on_the_last_node_is_repeated_sooner_if_its_program_has_ended(has_ended, patience_s):
    node = Node(APP)
    action = RunningAction(1, ActionVerb.START, Purpose.RULE, State.STARTED, NOW)
    starting = replace(node.state.instances["svc1"], state=State.STARTING, action=action)
    node.state = replace(node.state, instances={"svc1": starting})
    node.give(StartWaits("svc1", 1, "app#1", NOW + 4.0, has_ended), 1.0)
    node.give(ActionFinished("svc1", 1, ActionVerb.START, ActionResult.DONE, Avail.MIXED), 3.0)
    assert node.state.instances["svc1"].next_start.failure.undo_at == NOW + patience_s


@pytest.mark.parametrize(
    ("peer_state", "cause", "verbs"),
    [
        (State.FROZEN_STOP, Cause.RESTARTING, []),
        (State.FROZEN_STOP, None, [ActionVerb.STOP]),
        (State.START_FAILED, Cause.RESTARTING, [ActionVerb.STOP]),
    ],
    ids=["it tries", "it has given up", "the peer waits for its turn"],
)
def test_start_on_the_last_node_is_left_to_a_manager_that_keeps_trying(peer_state, cause, verbs):
    node = Node(APP, peer_state=peer_state)
    action = RunningAction(1, ActionVerb.START, Purpose.RULE, State.STARTED, NOW)
    starting = replace(node.state.instances["svc1"], state=State.STARTING, action=action)
    node.state = replace(node.state, instances={"svc1": starting})
    node.give(StartWaits("svc1", 1, "app#1", NOW + 4.0, has_ended=True), 1.0)
    assert summary_of(node.state).parts["svc1"].entry.has_down_resource
    node.give(ActionFinished("svc1", 1, ActionVerb.START, ActionResult.DONE, Avail.MIXED), 3.0)
    down = ResourceStatus("app#1", DOWN, cause=cause)
    for _ in range(50):
        node.give(ResourcesReported("svc1", Avail.MIXED, failed=(down,)), 2.0)
    assert node.verbs == verbs


# -- a manager that restarts its program ------------------------------------------------------------


@pytest.mark.parametrize(
    ("peer_state", "verbs"), [(State.STOPPED, [ActionVerb.STOP]), (State.FROZEN_STOP, [])]
)
def test_restarts_of_the_manager_count_even_if_no_probe_finds_the_program_down(peer_state, verbs):
    node = Node(APP, peer_state=peer_state)
    for total in (7, 8, 9):  # the first count may be weeks old
        node.see(UP, 5.0, manager_restarts=total)
    assert node.verbs == []
    node.see(UP, 5.0, manager_restarts=10)
    assert node.verbs == verbs


def test_restart_by_the_manager_between_two_probes_is_a_fact_for_the_history():
    node = Node(APP)
    for total in (0, 1):
        node.see(UP, 5.0, manager_restarts=total)
    assert [(each.facts.part, each.facts.after) for each in node.journal] == [("app#1", "revived")]


def test_restart_is_left_to_a_manager_that_is_about_to_make_it():
    node = Node(APP, peer_state=State.STOPPED)
    for _ in range(5):
        node.see(DOWN, 2.0, cause=Cause.RESTARTING, manager_restarts=0)
    assert node.verbs == []


def test_program_that_its_manager_has_given_up_is_tried_after_the_long_pause():
    node = Node(replace(APP, restart_count_max=9))
    node.see(UP, manager_restarts=0)
    for after_s in (1.0, 1.0, SLOW_RETRY_S - 2):
        node.see(DOWN, after_s, manager_restarts=3)
    assert node.verbs == []
    node.see(DOWN, 2.0, manager_restarts=3)
    assert node.verbs == [ActionVerb.RESTART]

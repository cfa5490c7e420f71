"""The resource monitor: its table over the whole product, and what core makes of reports."""

import itertools
from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.core.model.events import (
    ActionFinished,
    ActionResult,
    DaemonStarted,
    NodeNotReset,
    ResourcesReported,
    Ticked,
)
from opensvc_hb.core.model.guardian_schedule import END_SHARE
from opensvc_hb.core.model.monitored_resources import FirstMinute, MonitoredResources
from opensvc_hb.core.model.node_state import Lease, Liveness, new_node
from opensvc_hb.core.model.states import MONITOR_ANSWERS, ActionVerb, Avail, Cause, State, Status, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.model.stored_state import Stored, StoredInstance
from opensvc_hb.core.rules.monitor_table import (
    MONITOR_RULES,
    MonitorSituation,
    MonitorVerdict,
    RestartBudget,
    TakeoverReadiness,
    decide_monitored,
)
from opensvc_hb.core.services import link_wait
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.core.services.resource_monitor import FROZEN_BY_MONITOR, best_readiness, matched_rules
from opensvc_hb.core.step import step
from opensvc_hb.core.turn import Turn
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    announced,
    command,
    make_beat,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    receive,
    reply_code,
    settled,
)
from tests.unit.core.services.monitored_node import (
    DOWN,
    ENDED,
    UNKNOWN,
    UP,
    UPGRADING,
    actions,
    graces,
    running_node,
    watched_config,
)

BOOLEANS = (False, True)
MOVES = frozenset(
    {MonitorVerdict.FREEZE_STOP, MonitorVerdict.SWITCH, MonitorVerdict.REBOOT, MonitorVerdict.CRASH}
)


def product():
    """Every situation of the table, with the row that decides it."""
    fields = itertools.product(
        MONITOR_ANSWERS, RestartBudget, BOOLEANS, TakeoverReadiness, BOOLEANS, MonitorAction, *[BOOLEANS] * 4
    )
    return [(s, decide_monitored(s)) for s in itertools.starmap(MonitorSituation, fields)]


# -- the table ----------------------------------------------------------------------------------


def test_monitor_rule_table_is_complete_and_has_no_unreachable_rule():
    assert {rule.id for _, rule in product()} == {rule.id for rule in MONITOR_RULES}


def test_monitor_rules_have_unique_ids_and_a_description():
    assert {rule.id for rule in MONITOR_RULES} == {f"M{n + 1}" for n in range(len(MONITOR_RULES))}
    assert all(len(r.sentence) > 10 and not r.sentence.endswith(".") for r in MONITOR_RULES)


def test_monitor_restarts_or_moves_only_for_resource_that_is_down():
    for situation, rule in product():
        if situation.answer is Status.ENDED and not situation.is_unseen:
            assert rule.verdict is MonitorVerdict.RESTART, situation
        elif situation.answer is not Status.DOWN or situation.is_unseen:
            assert rule.verdict in (MonitorVerdict.REST, MonitorVerdict.HOLD), situation


def test_service_moves_only_after_restarts_are_used_up_failure_is_confirmed_and_peer_is_ready():
    for s, rule in product():
        if rule.verdict in MOVES | {MonitorVerdict.PREPARE}:
            assert s.tries is RestartBudget.SPENT, s
            assert s.confirmed, s
            assert not s.awaits_link, s
            assert s.taker is TakeoverReadiness.READY, s
            assert not s.moved_often, s
            assert s.action is not MonitorAction.NONE, s


def test_failed_resource_that_cannot_be_handled_raises_alarm():
    for s, rule in product():
        if s.answer is Status.DOWN and rule.verdict is MonitorVerdict.HOLD:
            assert rule.alarm, s


# -- what is reported -----------------------------------------------------------------------------


def report(*answers, rids=("app#1",)):
    """What an evaluation says."""
    reports = tuple(ResourceStatus(rid, answer) for rid, answer in zip(rids, answers))
    return ResourcesReported("svc1", Avail.MIXED, reports)


def tell(state, *answers, now=NOW, **rest):
    """Give reports to a node, one after another; all effects together."""
    effects = []
    for answer in answers:
        state, more = step(state, report(answer, **rest), now)
        effects += more
    return state, effects


def finish(state, outcome=ActionResult.DONE, now=NOW, verb=ActionVerb.RESTART, avail=Avail.UNKNOWN):
    """End the action that runs for the service."""
    action_id = state.instances["svc1"].action.action_id
    return step(state, ActionFinished("svc1", action_id, verb, outcome, avail), now)


def test_resource_of_force_started_service_is_not_restarted_until_it_was_seen_up():
    """`force-start` runs nothing, and what is down here may be up elsewhere."""
    config = watched_config(restarts=2)
    state = running_node(config)
    stopped = replace(state.instances["svc1"], state=State.FROZEN_STOP, resources=Avail.DOWN)
    state, _ = command(replace(state, instances={"svc1": stopped}), Verb.FORCE_START)
    assert state.instances["svc1"].state is State.STARTED
    state, effects = tell(state, DOWN, DOWN, DOWN)
    assert actions(effects) == []
    state, _ = step(state, ResourcesReported("svc1", Avail.UP, (ResourceStatus("app#1", UP),)), NOW)
    state, effects = tell(state, DOWN, DOWN)
    assert actions(effects) == [ActionVerb.RESTART]


def test_resource_moved_manually_to_peer_is_not_restarted_locally():
    """A virtual machine that was moved there has its disk here, too."""
    state = running_node(watched_config(restarts=2))
    peer = state.peers["deb2"]
    moved = replace(peer, table={"svc1": make_entry(State.STOPPED, resources_up=True)})
    there, effects = tell(replace(state, peers={"deb2": moved}), DOWN, DOWN, DOWN)
    assert actions(effects) == []
    assert matching_rule(there, there.instances["svc1"], NOW).id == "O17"
    there, effects = command(there, Verb.RETRY)
    there, effects = finish(there, verb=ActionVerb.VERIFY, avail=Avail.MIXED)
    assert ActionVerb.START not in actions(effects)
    there = replace(there, peers={"deb2": peer})
    _, effects = tell(there, DOWN)
    assert actions(effects) == [ActionVerb.RESTART]


def test_resource_that_is_up_is_never_restarted_or_moved():
    state, effects = tell(running_node(watched_config()), UP, UP)
    assert actions(effects) == []
    assert state.instances["svc1"].state is State.STARTED
    assert [e for e in only(effects, fx.Journal) if e.rule] == []


def test_list_of_services_to_monitor_is_sent_to_daemon_only_once():
    state, effects = tell(running_node(watched_config()), UP, UP)
    assert only(effects, fx.WatchServices) == [fx.WatchServices((("svc1", "svc1"),))]
    state, effects = command(state, Verb.STOP)
    assert only(effects, fx.WatchServices) == [fx.WatchServices(())]


def test_service_without_monitored_resources_is_not_watched():
    config = make_config()
    state, effects = tell(running_node(config), DOWN, DOWN)
    assert actions(effects) == []
    assert only(effects, fx.WatchServices) == []
    assert matched_rules(state, state.instances["svc1"], NOW) == []


def test_failure_is_confirmed_by_second_probe_before_move():
    state, effects = tell(running_node(watched_config()), DOWN)
    assert actions(effects) == []
    assert only(effects, fx.ProbeService) == [fx.ProbeService("svc1", "svc1")]
    state, effects = tell(state, DOWN)
    assert actions(effects) == [ActionVerb.STOP]
    assert announced(effects) is State.STOPPING
    state, effects = finish(state, verb=ActionVerb.STOP, avail=Avail.DOWN)
    instance = state.instances["svc1"]
    assert instance.state is State.FROZEN_STOP
    assert instance.freeze.who == FROZEN_BY_MONITOR
    assert "app#1" in instance.freeze.reason


@pytest.mark.parametrize("between", [UP, UNKNOWN])
def test_only_consecutive_down_reports_confirm_resource_failure(between):
    state, effects = tell(running_node(watched_config()), DOWN, between, DOWN)
    assert actions(effects) == []
    state, effects = tell(state, DOWN)
    assert actions(effects) == [ActionVerb.STOP]


def test_unknown_resource_status_raises_alarm_and_moves_nothing():
    _, effects = tell(running_node(watched_config()), *[UNKNOWN] * 20)
    assert actions(effects) == []
    alarms = [e for e in only(effects, fx.Journal) if e.kind == "alarm"]
    assert [alarm.rule for alarm in alarms] == ["M2"]


def test_resource_missing_from_report_is_unknown():
    state, _ = step(running_node(watched_config()), ResourcesReported("svc1", Avail.UNKNOWN), NOW)
    [(_, row)] = matched_rules(state, state.instances["svc1"], NOW)
    assert row.id == "M2"


def test_resource_is_restarted_before_service_is_moved():
    state, effects = tell(running_node(watched_config(restarts=2)), DOWN)
    [restart] = only(effects, fx.RunAction)
    assert (restart.verb, restart.rid, restart.attempt) == (ActionVerb.RESTART, "app#1", "1/2")
    assert announced(effects) is None
    state, effects = finish(state, ActionResult.FAILED, NOW + 0.2)
    assert actions(effects) == []
    state, effects = tell(state, DOWN, now=NOW + 0.3)
    assert actions(effects) == []
    timer = only(effects, fx.ArmTimer)[-1]
    assert timer.at <= NOW + 1.2
    state, effects = step(state, Ticked(), NOW + 1.2)
    [restart] = only(effects, fx.RunAction)
    assert restart.attempt == "2/2"
    state, _ = finish(state, ActionResult.FAILED, NOW + 1.3)
    state, effects = tell(state, DOWN, now=NOW + 1.4)
    assert actions(effects) == [ActionVerb.STOP]


@pytest.mark.parametrize("outcome", [ActionResult.NOT_RUN, ActionResult.UNSTORED])
def test_restart_that_never_began_does_not_count_against_limit(outcome):
    """A node that was too busy for it moves no service that would run again here."""
    state = running_node(watched_config(restarts=1))
    for now in (NOW, NOW + 1.2):
        state, effects = tell(state, DOWN, now=now)
        [restart] = only(effects, fx.RunAction)
        assert (restart.verb, restart.attempt) == (ActionVerb.RESTART, "1/1")
        state, _ = finish(state, outcome, now + 0.1)


def test_resource_that_an_upgrade_has_left_stopped_is_started_and_never_moves_service():
    state, effects = tell(running_node(watched_config()), *[UPGRADING] * 9)
    assert actions(effects) == []
    assert [e.rule for e in only(effects, fx.Journal) if e.kind == "alarm"] == ["M18"]
    for _ in range(9):
        state, effects = tell(state, ENDED)
        assert actions(effects) == [ActionVerb.RESTART]
        assert [e.rule for e in only(effects, fx.Journal)][-1] == "M19"
        state, _ = finish(state)
        state, effects = tell(state, UP)
        assert actions(effects) == []


@pytest.mark.parametrize(
    ("restarts", "before", "after"), [(0, ENDED, ENDED), (0, ENDED, DOWN), (1, DOWN, DOWN)]
)
def test_restart_that_a_command_cancelled_is_repeated_and_moves_nothing(restarts, before, after):
    state, _ = tell(running_node(watched_config(restarts=restarts)), before)
    state, _ = command(state, Verb.UNFREEZE)
    state, _ = finish(state, ActionResult.TIMED_OUT)
    state, effects = tell(state, after, now=NOW + 1.2)
    assert actions(effects) == [ActionVerb.RESTART]


def test_start_after_a_clean_end_is_repeated_if_it_never_began():
    state, _ = tell(running_node(watched_config()), ENDED)
    state, _ = finish(state, ActionResult.NOT_RUN)
    assert actions(tell(state, ENDED)[1]) == [ActionVerb.RESTART]


def test_restart_of_another_resource_does_not_use_up_a_cancelled_restart():
    rids = ("app#1", "app#2")
    state, _ = step(running_node(watched_config(rids=rids)), report(ENDED, ENDED, rids=rids), NOW)
    state, _ = command(state, Verb.UNFREEZE)
    state, effects = finish(state, ActionResult.TIMED_OUT)
    assert [action.rid for action in only(effects, fx.RunAction)] == ["app#2"]
    state, _ = finish(state)
    _, effects = step(state, report(ENDED, UP, rids=rids), NOW)
    assert actions(effects) == [ActionVerb.RESTART]


def test_unknown_status_during_a_package_upgrade_does_not_make_it_a_failure():
    _, effects = tell(running_node(watched_config()), UPGRADING, UNKNOWN, DOWN, DOWN)
    assert actions(effects) == [ActionVerb.RESTART]


def test_resource_ended_again_right_after_restart_counts_as_down():
    state, _ = tell(running_node(watched_config()), ENDED)
    state, _ = finish(state)
    state, effects = tell(state, ENDED)
    assert actions(effects) == [ActionVerb.STOP]


def test_status_taken_before_resource_restart_triggers_no_second_restart():
    state, _ = tell(running_node(watched_config(restarts=3)), DOWN)
    state, _ = finish(state, now=NOW + 0.2)
    state, effects = step(state, Ticked(), NOW + 1.9)
    assert actions(effects) == []


def test_restart_count_resets_after_its_time_window():
    """A service that needs a restart once a day does not move after a week."""
    state = running_node(watched_config(restarts=1, restart_window_s=60.0))
    for number in range(4):
        at = NOW + 100.0 * number
        fresh = settled(state.peers["deb2"], at)
        links = {n: replace(link, heard_at=at, up=True) for n, link in fresh.links.items()}
        peers = {"deb2": replace(fresh, links=links)}
        state = replace(state, step_at=at, peers=peers, lease=Lease())  # as if beats had gone on
        state, effects = tell(state, DOWN, now=at)
        assert actions(effects) == [ActionVerb.RESTART], number
        state, _ = finish(state, now=at + 0.1)
        state, _ = tell(state, UP, now=at + 0.2)


def test_most_severe_resource_failure_decides_monitor_action():
    rids = ("fs#1", "app#1", "app#2")
    state = running_node(watched_config(rids=rids))
    for _ in range(2):
        state, effects = step(state, report(UNKNOWN, DOWN, UP, rids=rids), NOW)
    assert actions(effects) == [ActionVerb.STOP]
    entries = [e for e in only(effects, fx.Journal) if e.rule == "M14"]
    assert "app#1" in entries[0].text


# -- who can take it ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("state", "liveness", "taker"),
    [
        (State.STOPPED, Liveness.ALIVE, TakeoverReadiness.READY),
        (State.STOPPED, Liveness.ONE_WAY, TakeoverReadiness.UNHEARD),
        (State.STOPPED, Liveness.UNKNOWN, TakeoverReadiness.UNHEARD),
        (State.STOPPED, Liveness.RESTARTING, TakeoverReadiness.UNHEARD),
        (State.FROZEN_STOP, Liveness.ALIVE, TakeoverReadiness.FROZEN),
        (State.START_FAILED, Liveness.ALIVE, TakeoverReadiness.FAILED),
        (State.STOP_FAILED, Liveness.ALIVE, TakeoverReadiness.FAILED),
        (State.UNKNOWN, Liveness.ALIVE, TakeoverReadiness.BUSY),
        (State.STARTED, Liveness.ALIVE, TakeoverReadiness.BUSY),
    ],
)
def test_service_moves_only_to_live_peer_where_it_is_stopped_and_not_frozen(state, liveness, taker):
    node = running_node(watched_config(), state, liveness=liveness)
    assert best_readiness(node, "svc1", NOW) is taker


def test_service_is_not_moved_to_peer_that_has_not_acknowledged_recently():
    """It may be dead already: what is frozen here for its sake would run nowhere."""
    node = running_node(watched_config())
    assert best_readiness(node, "svc1", NOW + 2.9) is TakeoverReadiness.READY
    assert best_readiness(node, "svc1", NOW + 3.1) is TakeoverReadiness.UNHEARD


def test_failed_service_stays_until_peer_can_take_it():
    state, effects = tell(running_node(watched_config(), State.FROZEN_STOP), DOWN, DOWN, DOWN)
    assert actions(effects) == []
    assert [e.rule for e in only(effects, fx.Journal) if e.kind == "alarm"] == ["M9"]
    peer = replace(state.peers["deb2"], table={"svc1": make_entry(State.STOPPED, sequence=2)})
    state, effects = tell(replace(state, peers={"deb2": peer}), DOWN)
    assert (actions(effects), len(only(effects, fx.ProbeService))) == ([], 1)
    assert actions(tell(state, UP)[1]) == []  # somebody has repaired it meanwhile
    assert actions(tell(state, DOWN)[1]) == [ActionVerb.STOP]


# -- moves ------------------------------------------------------------------------------------------


def test_failed_service_stays_on_node_once_move_limit_is_reached():
    config = watched_config(action=MonitorAction.SWITCH, moves_max=1)
    state = running_node(config)
    moved = replace(state.instances["svc1"].monitored, moves=(NOW - 10.0,))
    state = replace(state, instances={"svc1": replace(state.instances["svc1"], monitored=moved)})
    state, effects = tell(state, DOWN, DOWN)
    assert actions(effects) == []
    [(_, row)] = matched_rules(state, state.instances["svc1"], NOW)
    assert row.id == "M12"


def with_moves(config, own=(), theirs=0):
    """A node that runs the service, after moves by its own monitor and by that of its peer."""
    state = running_node(config, monitored=MonitoredResources(moves=own))
    peer = replace(state.peers["deb2"], table={"svc1": make_entry(State.STOPPED, monitor_moves=theirs)})
    return replace(state, peers={"deb2": peer})


@pytest.mark.parametrize(
    ("own", "theirs", "moves"), [(1, 0, True), (0, 1, True), (1, 1, False), (0, 2, False)]
)
def test_move_limit_counts_moves_made_by_both_nodes_together(own, theirs, moves):
    _, effects = tell(with_moves(watched_config(moves_max=2), (NOW - 10.0,) * own, theirs), DOWN, DOWN)
    assert actions(effects) == [ActionVerb.STOP] * moves


@pytest.mark.parametrize("verb", [Verb.SWITCH, Verb.STOP])
def test_planned_moves_do_not_count_against_move_limit(verb):
    """After a drill, the monitor may still move the service."""
    state, _ = tell(running_node(watched_config(moves_max=1)), UP)
    state, _ = finish(command(state, verb)[0], verb=ActionVerb.STOP, avail=Avail.DOWN)
    for sequence, there in enumerate((State.STARTED, State.STOPPING, State.STOPPED)):
        entry = make_entry(there, 5, sequence=2 + sequence)
        state, _ = receive(state, make_beat(state.config, [entry], sequence=60 + sequence))
    back = running_node(state.config, monitored=state.instances["svc1"].monitored)
    assert actions(tell(back, DOWN, DOWN)[1]) == [ActionVerb.STOP]


def test_move_is_counted_in_stored_state_before_monitor_resets_node():
    """Otherwise two nodes with a broken program would reset each other for ever."""
    _, effects = tell(running_node(watched_config(action=MonitorAction.REBOOT)), DOWN, DOWN)
    persist, reset = (each for each in effects if isinstance(each, (fx.Persist, fx.ResetNode)))
    assert persist.stored.instances["svc1"].moves == (NOW,)
    assert isinstance(reset, fx.ResetNode)


@pytest.mark.parametrize(
    ("booted", "now", "counted_from"), [(False, 900.0, 500.0), (True, 20.0, 20.0), (True, 9000.0, 9000.0)]
)
def test_stored_move_time_survives_daemon_restart_and_is_reset_by_boot(booted, now, counted_from):
    """The clock of a new boot cannot be compared with the stored times."""
    config = watched_config()
    stored = Stored(3, {"svc1": StoredInstance(State.STARTED, 1, 4, 4, moves=(500.0,))})
    state, effects = step(new_node(config), DaemonStarted(config, stored, booted), now)
    assert state.instances["svc1"].monitored.moves == (counted_from,)
    assert only(effects, fx.Persist)[0].stored.instances["svc1"].moves == (counted_from,)


def test_move_older_than_window_is_dropped_from_heartbeat_and_stored_state():
    config = watched_config(move_window_s=60.0)
    instance = make_instance(State.STOPPED, monitored=MonitoredResources(moves=(NOW - 59.7, NOW - 5.0)))
    state = make_node(config, [instance], make_peer(config, [make_entry(State.STARTED)]))
    state, _ = step(state, Ticked(), NOW + 0.1)
    before = state.summary
    state, effects = step(state, Ticked(), NOW + 0.4)
    assert [before.table[0].monitor_moves, only(effects, fx.SendNow)[0].beat.table[0].monitor_moves] == [2, 1]
    assert state.summary.digest != before.digest
    assert only(effects, fx.Persist)[0].stored.instances["svc1"].moves == (NOW - 5.0,)


def test_monitor_moves_service_like_an_operator_switch_without_freezing_it():
    state, effects = tell(running_node(watched_config(action=MonitorAction.SWITCH)), DOWN, DOWN)
    assert actions(effects) == [ActionVerb.STOP]
    state, _ = finish(state, verb=ActionVerb.STOP, avail=Avail.DOWN)
    instance = state.instances["svc1"]
    assert instance.state is State.STOPPED
    assert instance.switchover.until is not None
    assert instance.monitored.moves == (NOW,)


@pytest.mark.parametrize("action", [MonitorAction.REBOOT, MonitorAction.CRASH])
def test_failed_node_reset_is_requested_again_after_new_probes_confirm_failure(action):
    state, effects = tell(running_node(watched_config(action=action)), DOWN, DOWN)
    [reset] = only(effects, fx.ResetNode)
    assert reset.crashes is (action is MonitorAction.CRASH)
    assert "app#1" in reset.reason
    state, effects = step(state, NodeNotReset("svc1", "the node is not reset: reset = none"), NOW)
    [alarm] = [e for e in only(effects, fx.Journal) if e.kind == "alarm"]
    assert "not reset" in alarm.text
    state, effects = tell(state, DOWN)
    assert only(effects, fx.ResetNode) == []
    state, effects = tell(state, DOWN, DOWN, DOWN, DOWN, DOWN)
    assert len(only(effects, fx.ResetNode)) == 1, "max_moves is 2"


def test_pre_monitor_command_runs_before_service_moves():
    state, effects = tell(running_node(watched_config(prepares=True)), DOWN, DOWN)
    assert actions(effects) == [ActionVerb.PREPARE]
    state, effects = finish(state, ActionResult.FAILED, verb=ActionVerb.PREPARE)
    assert actions(effects) == [ActionVerb.STOP]


@pytest.mark.parametrize("outcome", [ActionResult.TIMED_OUT, ActionResult.NOT_RUN])
def test_pre_monitor_command_that_a_command_cancelled_runs_again_before_service_moves(outcome):
    state, _ = tell(running_node(watched_config(prepares=True)), DOWN, DOWN)
    state, _ = command(state, Verb.UNFREEZE)
    state, effects = finish(state, outcome, verb=ActionVerb.PREPARE)
    assert actions(effects) == [ActionVerb.PREPARE]
    state, effects = finish(state, ActionResult.TIMED_OUT, verb=ActionVerb.PREPARE)
    assert actions(effects) == [ActionVerb.STOP]


# -- what comes first -------------------------------------------------------------------------------


@pytest.mark.parametrize("state", [State.FROZEN_START, State.STARTING, State.STOPPED, State.START_FAILED])
def test_only_service_in_started_state_is_monitored(state):
    node = running_node(watched_config(restarts=2))
    node = replace(node, instances={"svc1": make_instance(state)})
    _, effects = tell(node, DOWN, DOWN, DOWN)
    assert [v for v in actions(effects) if v in (ActionVerb.RESTART, ActionVerb.STOP)] == []


@pytest.mark.parametrize(
    ("verb", "after"),
    [
        (Verb.FREEZE_START, State.FROZEN_START),
        (Verb.STOP, State.STOPPING),
        (Verb.FREEZE_STOP, State.STOPPING),
        (Verb.SWITCH, State.STOPPING),
    ],
)
def test_operator_command_cancels_resource_restart(verb, after):
    state, _ = tell(running_node(watched_config(restarts=2)), DOWN)
    state, effects = command(state, verb)
    assert len(only(effects, fx.CancelAction)) == 1
    assert reply_code(effects) is None
    state, effects = step(state, Ticked(), NOW + 0.05)
    assert only(effects, fx.CancelAction) == []
    state, effects = finish(state, ActionResult.TIMED_OUT, NOW + 0.1)
    assert state.instances["svc1"].state is after
    assert ActionVerb.RESTART not in actions(effects)


def test_command_that_changes_nothing_is_answered_after_resource_restart_finishes():
    state, _ = tell(running_node(watched_config(restarts=2)), DOWN)
    state, _ = command(state, Verb.UNFREEZE)
    state, effects = finish(state, ActionResult.TIMED_OUT, NOW + 0.1)
    assert reply_code(effects) is ExitCode.DONE
    assert state.instances["svc1"].state is State.STARTED


def test_split_brain_resolution_cancels_resource_restart():
    state, _ = tell(running_node(watched_config(restarts=2)), DOWN)
    peer = replace(state.peers["deb2"], table={"svc1": make_entry(State.STARTED, 9, sequence=2)})
    state = replace(state, peers={"deb2": peer})
    state, effects = step(state, ResourcesReported("svc1", Avail.MIXED), NOW)
    state, effects = command(state, Verb.UNFREEZE)  # any turn that looks at the service
    assert len(only(effects, fx.CancelAction)) >= 1
    state, effects = finish(state, ActionResult.TIMED_OUT, NOW + 0.1)
    assert state.instances["svc1"].state is State.STOPPING
    assert ActionVerb.STOP in actions(effects)


def test_resource_restart_cannot_begin_after_lease_expiry():
    config = watched_config(restarts=1, links=("net", "dio"))
    state = running_node(config)
    lease = replace(state.lease, until=NOW + 2.0, renewed_at=NOW - 1.0)
    state = replace(state, lease=lease)
    _, effects = tell(state, DOWN)
    [restart] = [e for e in only(effects, fx.RunAction) if e.verb is ActionVerb.RESTART]
    assert restart.begin_by is not None
    assert restart.begin_by <= NOW + END_SHARE * config.longest_timeout_s


def test_resource_failure_state_is_reset_when_service_is_stopped_and_started():
    state, _ = tell(running_node(watched_config()), DOWN)
    assert any(resource.downs_count for resource in state.instances["svc1"].monitored.resources)
    state, _ = command(state, Verb.STOP)
    watching = state.instances["svc1"].monitored
    assert [r for r in watching.resources if r.status is not None or r.downs_count] == []


def test_unmonitored_container_is_restarted_but_never_moves_its_service():
    """The cluster only stands in for the restart policy of its containers."""
    config = watched_config()
    monitoring = Monitoring((Monitored("app#1", 1, moves=False),))
    config = replace(config, services={"svc1": replace(config.services["svc1"], monitoring=monitoring)})
    state, effects = tell(running_node(config), DOWN)
    assert actions(effects) == [ActionVerb.RESTART]
    state, effects = tell(finish(state)[0], DOWN, DOWN, DOWN)
    assert actions(effects) == []
    assert [e.rule for e in only(effects, fx.Journal) if e.kind == "alarm"] == ["M6"]


NO_LINK = ResourcesReported("svc1", Avail.MIXED, (ResourceStatus("app#1", DOWN, (), Cause.NO_LINK),))


def test_ip_address_lost_with_link_is_restored_once_even_without_restarts_left():
    state, _ = step(running_node(watched_config()), NO_LINK, NOW)
    state, effects = tell(state, DOWN)
    assert actions(effects) == [ActionVerb.RESTART]
    state, _ = finish(state)
    state, effects = tell(state, DOWN)
    assert actions(effects) == [ActionVerb.STOP]


def at(state, event, now, peer_state=State.STOPPED):
    """Step a node that has run until `now`, and has just heard its peer."""
    fresh = running_node(state.config, peer_state, now)
    return step(replace(fresh, instances=state.instances), event, now)


def lose_link(config, report=NO_LINK, **instance_fields):
    """Return the state and the effects after a link has been away for the timeout."""
    state, effects = step(running_node(config, **instance_fields), report, NOW)
    assert actions(effects) == []
    return at(state, report, NOW + config.longest_timeout_s)


def test_service_moves_one_timeout_after_its_link_was_lost_without_restart_or_freeze():
    config = watched_config(restarts=2, action=MonitorAction.SWITCH)
    end = NOW + config.longest_timeout_s
    state, _ = step(running_node(config), NO_LINK, NOW)
    state, effects = at(state, NO_LINK, end - 0.01)
    assert actions(effects) == []
    assert only(effects, fx.ArmTimer) == [fx.ArmTimer(end)]
    state, effects = at(state, Ticked(), end)
    assert (actions(effects), len(only(effects, fx.ProbeService))) == ([], 1)
    assert actions(at(state, report(UP), end)[1]) == []
    state, effects = at(state, NO_LINK, end)
    assert graces(effects) == [10.0]
    assert only(effects, fx.RunAction)[0].failed_rids == ("app#1",)
    assert not only(effects, fx.RunAction)[0].gives_notice
    state, _ = finish(state, now=end, verb=ActionVerb.STOP, avail=Avail.DOWN)
    assert state.instances["svc1"].state is State.STOPPED


@pytest.mark.parametrize(("action", "is_sent"), [(MonitorAction.SWITCH, True), (MonitorAction.NONE, False)])
def test_spare_node_hears_of_a_lost_link_at_once_if_it_may_get_the_service(action, is_sent):
    state, _ = step(running_node(watched_config(action=action)), NO_LINK, NOW)
    assert bool(state.instances["svc1"].health.disk_question.sent) is is_sent


@pytest.mark.parametrize(("verb", "stop_s"), [(Verb.SWITCH, 2.0 - fx.NOTICE_S), (Verb.FREEZE_STOP, 2.0)])
def test_notice_of_a_switchover_is_no_part_of_the_time_that_a_move_takes(verb, stop_s):
    config = watched_config()
    monitoring = Monitoring((Monitored("ip#1", 1),))
    config = replace(config, services={"svc1": replace(config.services["svc1"], monitoring=monitoring)})
    up = ResourcesReported("svc1", Avail.UP, (ResourceStatus("ip#1", UP),))
    state, _ = command(step(running_node(config), up, NOW)[0], verb)
    state, _ = finish(state, now=NOW + 2.0, verb=ActionVerb.STOP, avail=Avail.DOWN)
    assert state.instances["svc1"].monitored.move_times.stop_s == pytest.approx(stop_s)


@pytest.mark.parametrize(("prefetched", "start_s"), [({}, 2.0 - fx.PROBE_S), ({"svc1": NOW}, 2.0)])
def test_probe_of_an_unprepared_start_is_no_part_of_the_time_that_a_move_takes(prefetched, start_s):
    config = watched_config()
    monitoring = Monitoring((Monitored("ip#1", 1),))
    config = replace(config, services={"svc1": replace(config.services["svc1"], monitoring=monitoring)})
    state = replace(running_node(config), prefetched=prefetched)
    for now, new_state in ((NOW, State.STOPPED), (NOW, State.STARTING), (NOW + 2.0, State.STARTED)):
        turn = Turn(state, now)
        turn.put(replace(turn.instances["svc1"], state=new_state))
        link_wait.watch_nodes(turn, "svc1")
        state = turn.current()
    assert state.instances["svc1"].monitored.move_times.start_s == pytest.approx(start_s)


def test_peer_must_have_had_its_link_for_one_timeout():
    """After the reboot of a switch, the spare node's port may come back first."""
    config = watched_config()
    state, _ = at(running_node(config), NO_LINK, NOW, State.STOPPING)
    state, _ = at(state, NO_LINK, NOW + 90, State.STOPPING)
    assert state.instances["svc1"].monitored.resource("app#1").rule_id == "M11"
    for now in (NOW + 100, NOW + 99.9 + config.longest_timeout_s):
        state, effects = at(state, NO_LINK, now)
        assert actions(effects) == []
    assert actions(at(state, NO_LINK, NOW + 100 + config.longest_timeout_s)[1]) == [ActionVerb.STOP]


def test_flapping_link_restarts_and_moves_nothing():
    config = watched_config(restarts=1)
    state = running_node(config)
    for index, event in enumerate([NO_LINK, NO_LINK, report(UP)] * 3):
        state, effects = at(state, event, NOW + index * 0.6 * config.longest_timeout_s)
        assert actions(effects) == []


def test_application_is_not_restarted_while_its_service_waits_for_a_link():
    """A check that uses the service's address fails together with that address."""
    both = replace(NO_LINK, resources=(*NO_LINK.resources, ResourceStatus("app#2", DOWN)))
    _, effects = lose_link(watched_config(restarts=2, rids=("app#1", "app#2")), both)
    assert actions(effects) == [ActionVerb.STOP]


@pytest.mark.parametrize(("is_stated", "verbs"), [(False, [ActionVerb.STOP]), (True, [])])
def test_only_a_stated_max_moves_limits_moves_for_a_lost_link(is_stated, verbs):
    """An acceptance test pulls more than two cables in an hour."""
    moved_twice = MonitoredResources(moves=(NOW - 2, NOW - 1))
    _, effects = lose_link(watched_config(is_moves_max_stated=is_stated), monitored=moved_twice)
    assert actions(effects) == verbs


def test_stated_action_and_grace_hold_for_a_lost_link():
    """The defaults would be no freeze, and 10 s."""
    state, effects = lose_link(watched_config(stop_grace_s=45.0))
    assert graces(effects) == [45.0]
    assert state.instances["svc1"].action.success_state is State.FROZEN_STOP


def test_stated_wait_for_a_link_is_obeyed():
    config = watched_config()
    monitoring = Monitoring((Monitored("app#1", 2, link_wait_s=120.0),))
    config = replace(config, services={"svc1": replace(config.services["svc1"], monitoring=monitoring)})
    state, effects = lose_link(config)
    assert actions(effects) == []
    assert actions(at(state, NO_LINK, NOW + 120)[1]) == [ActionVerb.STOP]


@pytest.mark.parametrize("cause", [Cause.DISK_LOST, Cause.GIVEN_UP])
def test_programs_without_any_file_system_get_one_second_to_end(cause):
    config = watched_config(rids=("fs#1",), action=MonitorAction.SWITCH)
    reports = (ResourceStatus("fs#1", DOWN, ("gone",), cause),)
    event = ResourcesReported("svc1", Avail.MIXED, reports, failed=reports, has_lost_storage=True)
    state, _ = step(running_node(config), event, NOW)
    assert graces(command(state, Verb.STOP)[1]) == [1.0]
    state, effects = step(state, event, NOW)
    assert graces(effects) == [1.0]
    state, _ = finish(state, verb=ActionVerb.STOP, avail=Avail.DOWN)
    assert state.instances["svc1"].state is State.STOPPED
    assert bool(state.instances["svc1"].health.missing_prerequisite) is (cause is Cause.DISK_LOST)


@pytest.mark.parametrize(("copy_limit_s", "grace_s"), [(0.0, 1.0), (60.0, 10.0)])
def test_agent_may_spare_the_programs_whose_data_are_not_on_the_lost_disk(copy_limit_s, grace_s):
    config = watched_config(rids=("fs#1",), action=MonitorAction.SWITCH)
    config = replace(config, services={"svc1": replace(config.services["svc1"], copy_limit_s=copy_limit_s)})
    reports = (ResourceStatus("fs#1", DOWN, ("gone",), Cause.GIVEN_UP),)
    event = ResourcesReported("svc1", Avail.MIXED, reports, failed=reports, has_lost_storage=True)
    state, _ = step(running_node(config), event, NOW)
    (stop,) = only(step(state, event, NOW)[1], fx.RunAction)
    assert (stop.grace_s, stop.failed_rids) == (grace_s, ("fs#1",))


def test_giveback_names_a_stop_that_is_under_way():
    state, _ = command(running_node(watched_config()), Verb.STOP)
    (reply,) = only(command(state, Verb.GIVEBACK)[1], fx.Reply)
    assert "STOPPING on deb1" in reply.text


def test_planned_stop_keeps_its_whole_time_until_an_operator_forces_it():
    state, effects = command(running_node(watched_config()), Verb.STOP)
    assert graces(effects) == [None]
    state, _ = command(state, Verb.STOP, force=True)
    state, effects = finish(state, ActionResult.TIMED_OUT, verb=ActionVerb.STOP, avail=Avail.MIXED)
    assert graces(effects) == [10.0]
    state, _ = finish(state, ActionResult.FAILED, verb=ActionVerb.STOP, avail=Avail.MIXED)
    assert state.instances["svc1"].state is State.STOP_FAILED
    assert graces(command(state, Verb.RETRY)[1]) == [10.0]


@pytest.mark.parametrize(("was_up", "verbs"), [(True, [ActionVerb.RESTART]), (False, [])])
def test_monitor_acts_only_on_a_resource_that_it_has_seen_up(was_up, verbs):
    """An old script's status may always say down."""
    config = watched_config()
    monitoring = Monitoring((Monitored("app#1", 2, must_be_seen_up=True),))
    config = replace(config, services={"svc1": replace(config.services["svc1"], monitoring=monitoring)})
    state, _ = step(running_node(config), report(UP if was_up else DOWN), NOW)
    assert actions(step(state, report(DOWN), NOW)[1]) == verbs


@pytest.mark.parametrize(("after_start", "seen_up"), [(Avail.UP, {"app#1"}), (Avail.DOWN, set())])
def test_probe_of_the_start_counts_as_seen_up_if_the_next_one_cannot_tell(after_start, seen_up):
    """A server may be too full for its check at once, and hang later."""
    config = watched_config()
    monitoring = Monitoring((Monitored("app#1", 2, must_be_seen_up=True),))
    config = replace(config, services={"svc1": replace(config.services["svc1"], monitoring=monitoring)})
    state = running_node(config)
    records = replace(state.instances["svc1"].monitored, first_minute=FirstMinute(follows_start=True))
    started = replace(state.instances["svc1"], resources=after_start, monitored=records)
    unknown = (ResourceStatus("app#1", Status.UNKNOWN),)
    event = ResourcesReported("svc1", Avail.UNKNOWN, unknown, failed=unknown)
    state, _ = step(replace(state, instances={"svc1": started}), event, NOW)
    assert state.instances["svc1"].monitored.seen_up == seen_up

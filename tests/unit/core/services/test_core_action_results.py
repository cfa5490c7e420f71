"""How held, ready and failed resources decide between STARTED, STOPPED and the failed states."""

import pytest

from opensvc_hb.cli.hbmgr.status.overview import status_text
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Monitored, Monitoring
from opensvc_hb.core.model.events import ActionFinished, ActionResult, ResourcesReported, StartWaits
from opensvc_hb.core.model.instance import InstanceHealth, Purpose, RunningAction
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Status, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.queries.summarise import needs_lease
from opensvc_hb.core.services.action_results import needs_processing
from opensvc_hb.core.step import step
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    command,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    reply_code,
    rule_ids,
    settled,
)

DOWN = (ResourceStatus("app#1", Status.DOWN, ("exit 1",)),)
STARTING = RunningAction(1, ActionVerb.START, Purpose.RULE, State.STARTED, NOW)


def node(own, peer_state=State.START_FAILED, liveness=Liveness.ALIVE, monitored=(), **rest):
    """A node with one instance, whose peer permits no start."""
    config = make_config()
    service = replace(config.services["svc1"], monitoring=Monitoring(tuple(map(Monitored, monitored))))
    config = replace(config, services={"svc1": service})
    peer = settled(make_peer(config, [make_entry(peer_state)], liveness))
    return make_node(config, [make_instance(own, epoch=3, **rest)], peer, next_id=10)


def end(state, verb, outcome, avail, detail="", status=0):
    """The action under way ends so."""
    action_id = state.instances["svc1"].action.action_id
    return step(state, ActionFinished("svc1", action_id, verb, outcome, avail, status, detail), NOW)


def after_report(state, avail, ailing=(), whole=False):
    """An evaluation says this of the service."""
    event = ResourcesReported("svc1", avail, failed=ailing, all_up=whole)
    assert needs_processing(state, event)
    return step(state, event, NOW)


def own(state):
    return state.instances["svc1"]


def alarms(state):
    """What the status page says first; `hbmgr status --exit-code` goes by it."""
    return [alarm["text"] for alarm in status_document(state, {}, DaemonProblems(), NOW)["alarms"]]


# -- stopped: nothing is held ---------------------------------------------------------------------


@pytest.mark.parametrize("outcome", [ActionResult.FAILED, ActionResult.TIMED_OUT])
def test_failed_stop_counts_as_stopped_when_no_resource_is_active(outcome):
    state, _ = command(node(State.STARTED), Verb.STOP)
    state, effects = end(state, ActionVerb.STOP, outcome, Avail.DOWN, "exit status 1")
    assert (own(state).state, reply_code(effects)) == (State.STOPPED, ExitCode.DONE)
    assert "nothing of it is held here: exit status 1" in only(effects, fx.Reply)[0].text


def test_resource_still_active_after_stop_is_reported_in_reply_and_alarm():
    state, _ = command(node(State.STARTED), Verb.STOP)
    held = "fs#1 holds /srv/www"
    state, effects = end(state, ActionVerb.STOP, ActionResult.DONE, Avail.MIXED, held)
    assert own(state).state is State.STOP_FAILED
    assert f"it still holds something here: {held}" in only(effects, fx.Reply)[0].text
    assert held in alarms(state)[0]


@pytest.mark.parametrize(
    ("avail", "target"),
    [(Avail.DOWN, State.STOPPED), (Avail.MIXED, State.STOP_FAILED), (Avail.UNKNOWN, State.STOP_FAILED)],
)
def test_stop_with_unknown_result_is_followed_by_status_probe(avail, target):
    state, _ = command(node(State.STARTED), Verb.STOP)
    state, effects = end(state, ActionVerb.STOP, ActionResult.TIMED_OUT, Avail.UNKNOWN)
    assert [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.VERIFY]
    assert own(state).state is State.STOPPING
    state, _ = end(state, ActionVerb.VERIFY, ActionResult.DONE, avail)
    assert own(state).state is target
    assert needs_lease(state, own(state)) is (target is State.STOP_FAILED)


@pytest.mark.parametrize("failed", [State.STOP_FAILED, State.START_FAILED])
@pytest.mark.parametrize(("avail", "needs"), [(Avail.MIXED, True), (Avail.DOWN, False)])
def test_failed_service_needs_lease_until_no_resource_is_active(failed, avail, needs):
    state, effects = after_report(node(failed, resources=Avail.MIXED), Avail.DOWN)
    assert [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.VERIFY]
    assert needs_lease(state, own(state))
    state, _ = end(state, ActionVerb.VERIFY, ActionResult.DONE, avail)
    assert own(state).state is failed
    assert needs_lease(state, own(state)) is needs


def test_operator_command_does_not_wait_for_background_status_probe():
    state, _ = after_report(node(State.STOP_FAILED, resources=Avail.MIXED), Avail.DOWN)
    state, effects = command(state, Verb.FORCE_STOP)
    assert [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.VERIFY]
    state, effects = end(state, ActionVerb.VERIFY, ActionResult.DONE, Avail.DOWN)
    assert reply_code(effects) is ExitCode.DONE


# -- started: all is up, or has time for that -----------------------------------------------------


def test_start_waiting_for_readiness_reports_pending_resources_and_time():
    state = node(State.STARTING, action=STARTING)
    state, _ = step(state, StartWaits("svc1", 1, "app#1", NOW + 55.0), NOW)
    assert own(state).state is State.STARTING
    page = " ".join(status_text(status_document(state, {}, DaemonProblems(), NOW + 5.0)).split())
    assert (
        "start action running for 5.0 s: its script has succeeded, and app#1 has another 50.0 s to be up"
        in page
    )
    state, _ = end(state, ActionVerb.START, ActionResult.DONE, Avail.UP)
    assert own(state).state is State.STARTED


@pytest.mark.parametrize(
    ("verb", "target"), [(Verb.STOP, State.STOPPED), (Verb.FREEZE_STOP, State.FROZEN_STOP)]
)
def test_stop_command_interrupts_wait_for_resource_readiness(verb, target):
    state = node(State.STARTING, action=STARTING)
    assert reply_code(command(state, verb)[1]) is ExitCode.REFUSED
    state, _ = step(state, StartWaits("svc1", 1, "app#1", NOW + 55.0), NOW)
    state, effects = command(state, verb)
    assert only(effects, fx.CancelAction) == [fx.CancelAction("svc1", 1)]
    state, _ = end(state, ActionVerb.START, ActionResult.TIMED_OUT, Avail.UNKNOWN)
    assert own(state).state is State.STOPPING
    state, effects = end(state, ActionVerb.STOP, ActionResult.DONE, Avail.DOWN)
    assert (own(state).state, reply_code(effects)) == (target, ExitCode.DONE)


def test_resource_down_after_ready_timeout_fails_start_and_appears_in_alarm():
    state = node(State.STARTING, action=STARTING)
    state, _ = end(state, ActionVerb.START, ActionResult.DONE, Avail.MIXED, "app#1 is down (exit 1)")
    state, _ = end(state, ActionVerb.STOP, ActionResult.DONE, Avail.DOWN)
    assert own(state).state is State.START_FAILED
    assert "(app#1 is down (exit 1))" in alarms(state)[0]


def test_rolled_back_resource_is_not_blamed_for_failed_start():
    """The rollback stopped the other resources, so naming them would mislead the operator."""
    state = node(State.STARTING, action=STARTING)
    state, _ = end(
        state, ActionVerb.START, ActionResult.FAILED, Avail.DOWN, "exit status 1: SVC1.APP#2 no port"
    )
    state, _ = after_report(state, Avail.DOWN, DOWN)
    assert alarms(state)[0].startswith("its start failed here (app#2: no port), tried 1 time; ")


def test_no_further_try_is_promised_while_the_peer_runs_the_service():
    state = node(State.STARTING, action=STARTING)
    state, _ = end(state, ActionVerb.START, ActionResult.FAILED, Avail.DOWN, "no port")
    peer = settled(make_peer(state.config, [make_entry(State.STARTED, epoch=own(state).epoch + 1)]))
    state = replace(state, peers={peer.node: peer})
    assert alarms(state)[0].endswith("test a start on the failed node: hbmgr retry svc1 && hbmgr drill svc1")


def test_service_with_interrupted_start_counts_as_needing_lease_until_its_status_is_probed():
    state = node(State.STARTING, action=STARTING, resources=Avail.DOWN)
    state, _ = end(state, ActionVerb.START, ActionResult.FAILED, Avail.UNKNOWN, status=1)
    assert own(state).state is State.STOPPING
    assert needs_lease(state, own(state))


@pytest.mark.parametrize(
    "how",
    [
        (ActionResult.TIMED_OUT, Avail.MIXED),
        (ActionResult.FAILED, Avail.UNKNOWN),
        (ActionResult.FAILED, Avail.MIXED),
        (ActionResult.FAILED, Avail.UP),
        (ActionResult.DONE, Avail.MIXED),
    ],
)
def test_failed_start_that_may_have_left_something_is_stopped_and_retried(how):
    state = node(State.STARTING, action=STARTING, resources=Avail.DOWN)
    state, effects = end(state, ActionVerb.START, *how, "it hangs")
    assert [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.STOP]
    state, _ = end(state, ActionVerb.STOP, ActionResult.DONE, Avail.DOWN)
    assert own(state).state is State.START_FAILED
    assert not needs_lease(state, own(state))
    assert alarms(state)[0].startswith("its start failed here (it hangs), tried 1 time; the next try in 5 s")


@pytest.mark.parametrize("left", ["", "process 12 is left"])
def test_status_probe_after_killed_start_keeps_failure_reason(left):
    health = InstanceHealth(detail="it was killed by SIGKILL")
    state = node(State.START_FAILED, resources=Avail.UNKNOWN, health=health)
    state, effects = after_report(state, Avail.DOWN)
    assert [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.VERIFY]
    state, _ = end(state, ActionVerb.VERIFY, ActionResult.DONE, Avail.MIXED if left else Avail.DOWN, left)
    assert alarms(state)[0].startswith("its start failed here (it was killed by SIGKILL)")


@pytest.mark.parametrize("failed", [State.START_FAILED, State.STOP_FAILED])
def test_alarm_points_to_journal_when_failure_predates_daemon_restart(failed):
    state = node(failed, resources=Avail.MIXED, health=InstanceHealth(DOWN))
    assert " (hbmgr events svc1 tells why)" in alarms(state)[0]


def test_start_failed_state_is_cleared_when_all_resources_are_found_up():
    state = node(State.START_FAILED, resources=Avail.MIXED)
    state, _ = after_report(state, Avail.UP, whole=False, ailing=DOWN)
    assert own(state).state is State.START_FAILED
    state, effects = after_report(state, Avail.UP, whole=True)
    assert own(state).state is State.STARTED
    assert only(effects, fx.RunAction) == []
    assert "O11" in [entry.rule for entry in only(effects, fx.Journal)]


@pytest.mark.parametrize("peer_state", [State.STARTED, State.STARTING, State.STOPPING, State.START_READY])
def test_failed_start_stays_failed_while_peer_runs_service(peer_state):
    state, _ = after_report(node(State.START_FAILED, peer_state, resources=Avail.MIXED), Avail.UP, whole=True)
    assert own(state).state is State.START_FAILED


# -- what has died -----------------------------------------------------------------------------------


def test_dead_resource_raises_alarm_until_it_is_up_again():
    state, effects = after_report(node(State.STARTED, State.STOPPED), Avail.MIXED, DOWN)
    assert alarms(state)[0].startswith("app#1 is down (exit 1): it runs here, but not all of it; ")
    assert rule_ids(state, NOW) == {"O9"}
    entries = [entry for entry in only(effects, fx.Journal) if entry.rule == "O9"]
    assert [entry.text for entry in entries] == ["stays STARTED: app#1 is down (exit 1)"]
    state, _ = after_report(state, Avail.UP)
    assert not any("app#1" in text for text in alarms(state))


def test_resource_of_unknown_status_is_reported_with_its_output():
    unknown = (ResourceStatus("app#1", Status.UNKNOWN, ("check reports errors (5)",)),)
    state, _ = after_report(node(State.STARTED), Avail.UNKNOWN, unknown)
    assert alarms(state)[0].startswith("app#1 cannot tell whether it is up (check reports errors (5)): ")
    assert rule_ids(state, NOW) == {"O10"}


def test_failed_monitored_resource_raises_no_duplicate_alarm():
    state, _ = after_report(node(State.STARTED, monitored=["app#1"]), Avail.MIXED, DOWN)
    assert "O1" in rule_ids(state, NOW)


def test_status_probe_during_action_neither_raises_nor_clears_resource_alarm():
    state, _ = after_report(node(State.STARTED), Avail.MIXED, DOWN)
    state, _ = step(state, ResourcesReported("svc1", Avail.UP), NOW)
    assert own(state).health.failed_resources == DOWN

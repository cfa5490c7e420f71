"""Target commands, and how they interact with the per-node verbs. Scenarios are in tests/golden/core."""

import re
from dataclasses import replace

import pytest

from opensvc_hb.core.lifecycle.startup import add_service
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionFinished, ActionResult, CommandGiven, StoredInstance
from opensvc_hb.core.model.guardian_schedule import GuardOrder
from opensvc_hb.core.model.instance import Freeze
from opensvc_hb.core.model.node_state import Lease, Liveness, OpenHaPeer
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Verb
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.core.services.agent_freeze import AGENT_FREEZE
from opensvc_hb.core.step import step
from opensvc_hb.core.turn import Turn
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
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
    ordered_verbs,
    receive,
    reply_code,
)

OFF = TargetOrder(TargetState.OFF, 3, "deb2", "root", "the disk is moved", "today")
HELD = TargetOrder(TargetState.HELD, 3, "deb2", "root", "", "today")
BY_TARGET = Freeze("root", "the disk is moved", "today", until_on=True)
BY_ROOT = Freeze("root", "mine", "today")


def node(own, target=None, freeze=None, peer_state=State.FROZEN_STOP, liveness=Liveness.ALIVE, **of_peer):
    """A node whose peer knows the same target."""
    config = make_config()
    peer = make_peer(config, [make_entry(peer_state, target=target)], liveness, **of_peer)
    return make_node(config, [make_instance(own, target=target, freeze=freeze)], peer)


def text_of(effects):
    """The reply to the operator."""
    [reply] = only(effects, fx.Reply)
    return reply.text


@pytest.mark.parametrize(
    "verb", [Verb.START, Verb.UNFREEZE, Verb.FORCE_START, Verb.FREEZE_START, Verb.SWITCH]
)
def test_command_contradicting_on_off_or_hold_setting_is_refused_with_command_to_use(verb):
    state, effects = command(node(State.FROZEN_STOP, OFF, BY_TARGET), verb)
    assert reply_code(effects) is ExitCode.REFUSED
    assert "target is off by root on deb2: the disk is moved: hbmgr on svc1" in text_of(effects)
    assert state.instances["svc1"].state is State.FROZEN_STOP


@pytest.mark.parametrize("verb", [Verb.STOP, Verb.FREEZE_STOP, Verb.SWITCH, Verb.UNFREEZE])
def test_refusal_for_service_on_hold_suggests_command_that_releases_it(verb):
    """Not to unfreeze it, which would be refused as well."""
    _, effects = command(node(State.FROZEN_START, HELD, BY_TARGET), verb)
    assert reply_code(effects) is ExitCode.REFUSED
    assert text_of(effects).endswith("hbmgr on svc1 changes that")


@pytest.mark.parametrize(
    ("own", "verb", "target"),
    [(State.FROZEN_STOP, Verb.FREEZE_STOP, OFF), (State.FROZEN_START, Verb.FREEZE_START, HELD)],
)
def test_operator_freeze_persists_when_service_is_turned_on_or_off(own, verb, target):
    state, _ = command(node(own, target, BY_TARGET), verb)
    after, _ = command(state, Verb.ON)
    assert after.instances["svc1"].state is own


def test_unfreeze_does_not_start_service_that_is_turned_off():
    state, effects = command(node(State.FROZEN_STOP, OFF, BY_ROOT), Verb.UNFREEZE)
    assert reply_code(effects) is ExitCode.DONE
    assert "still FROZEN_STOP" in text_of(effects)
    after, _ = command(state, Verb.ON)
    assert after.instances["svc1"].state is State.START_READY


@pytest.mark.parametrize("verb", [Verb.OFF, Verb.STOP, Verb.SWITCH])
def test_command_with_no_wait_option_is_answered_when_action_starts(verb):
    """An agent's own action must not wait for one that the daemon asks of the same agent."""
    before = node(State.STARTED, peer_state=State.STOPPED)
    state, effects = step(before, CommandGiven(99, "svc1", verb, waits=False), NOW)
    assert reply_code(effects) is ExitCode.DONE
    assert (state.instances["svc1"].state, state.instances["svc1"].pending) == (State.STOPPING, ())


def test_turning_on_starts_service_that_last_release_stored_as_new_and_frozen():
    turn = Turn(node(State.STOPPED), NOW)
    record = StoredInstance(State.FROZEN_STOP, 0, 0, 0, "", "a new service is frozen", "")
    add_service(turn, "svc1", record, booted=False)
    assert turn.instances["svc1"].freeze.until_on


@pytest.mark.parametrize(("knows", "expected"), [(True, State.FROZEN_STOP), (False, State.FORCE_STOP)])
def test_openha_peer_sees_service_that_is_turned_off_as_force_stopped(knows, expected):
    """It starts what is frozen here, and nothing that is FORCE_STOP."""
    _, effects = command(
        node(State.STOPPED, peer_state=State.STOPPED, openha=OpenHaPeer(is_active=not knows)), Verb.OFF
    )
    assert announced(effects) is expected


def test_retry_command_does_nothing_when_nothing_has_failed():
    state, effects = command(node(State.STOPPED, peer_state=State.STOPPED), Verb.RETRY)
    assert reply_code(effects) is ExitCode.DONE
    assert state.instances["svc1"].target is None


def test_retrying_failed_stop_keeps_service_turned_off():
    state, effects = step(node(State.STOP_FAILED, OFF), CommandGiven(99, "svc1", Verb.RETRY), NOW)
    assert announced(effects) is State.STOPPING
    target = state.instances["svc1"].target
    assert (target.state, target.reason) == (TargetState.OFF, OFF.reason)


@pytest.mark.parametrize(
    ("result", "avail", "code"),
    [(ActionResult.DONE, Avail.DOWN, ExitCode.DONE), (ActionResult.FAILED, Avail.MIXED, ExitCode.FAILED)],
)
def test_retry_reports_its_own_stop_although_the_service_runs_on_the_peer(result, avail, code):
    state, effects = command(node(State.STOP_FAILED, peer_state=State.STARTED), Verb.RETRY)
    order = state.instances["svc1"].target
    state, later = receive(state, make_beat(state.config, [make_entry(State.STARTED, target=order)]))
    assert not [effect for effect in (*effects, *later) if isinstance(effect, fx.Reply)]
    stop = state.instances["svc1"].action
    _, effects = step(state, ActionFinished("svc1", stop.action_id, stop.verb, result, avail, 0), NOW)
    assert reply_code(effects) is code


@pytest.mark.parametrize(
    ("result", "code"), [(State.STOPPED, ExitCode.DONE), (State.STOP_FAILED, ExitCode.FAILED)]
)
def test_retry_reports_the_stop_of_the_peer_although_the_service_runs_here(result, code):
    state, _ = command(node(State.STARTED, peer_state=State.STOP_FAILED), Verb.RETRY)
    order = state.instances["svc1"].target
    probe = state.instances["svc1"].action
    state, _ = step(
        state, ActionFinished("svc1", probe.action_id, probe.verb, ActionResult.DONE, Avail.UP, 0), NOW
    )
    stopping = make_entry(State.STOPPING, target=order, sequence=2)
    state, effects = receive(state, make_beat(state.config, [stopping]))
    assert not only(effects, fx.Reply)
    _, effects = receive(state, make_beat(state.config, [make_entry(result, target=order, sequence=3)], 61))
    assert reply_code(effects) is code


def without_lease(resources, may_wait=()):
    """A node whose stop has failed, long after the guardian's deadlines."""
    config = make_config()
    peer = make_peer(config, [make_entry(State.STARTED)])
    state = make_node(config, [make_instance(State.STOP_FAILED, resources=resources)], peer)
    is_guarded = resources is not Avail.DOWN
    services = (("svc1", "svc1"),) if is_guarded else (("other", "other"),)
    order = GuardOrder(NOW - 60, 5.0, services, may_wait=may_wait)
    return replace(state, lease=Lease(NOW - 60, is_expired=is_guarded), guard_order=order)


def test_guardian_learns_of_a_retry_after_its_deadlines():
    state, effects = command(without_lease(Avail.MIXED), Verb.RETRY)
    assert ordered_verbs(effects) == [ActionVerb.STOP]
    assert state.guard_order.ending_late == ("svc1",)


def test_retry_only_probes_while_the_guardian_waits_for_the_disk():
    _, effects = command(without_lease(Avail.MIXED, may_wait=("svc1",)), Verb.RETRY)
    assert ordered_verbs(effects) == [ActionVerb.VERIFY]


@pytest.mark.parametrize(
    ("own", "code"),
    [
        (State.FROZEN_STOP, ExitCode.DONE),
        (State.STOP_FAILED, ExitCode.FAILED),
        (State.STOPPING, ExitCode.REFUSED),
    ],
)
def test_giveback_of_a_service_that_does_not_run_succeeds_only_if_it_is_off(own, code):
    assert reply_code(command(node(own), Verb.GIVEBACK)[1]) is code


def test_turning_service_on_suggests_thaw_when_opensvc_agent_froze_it_on_all_nodes():
    """`hbmgr unfreeze` would not: it is the agent that refuses."""
    frozen = node(State.FROZEN_STOP, freeze=AGENT_FREEZE, liveness=Liveness.UNKNOWN)
    _, effects = command(frozen, Verb.ON)
    assert (reply_code(effects), "(svcmgr -s svc1 thaw)" in text_of(effects)) == (ExitCode.REFUSED, True)


@pytest.mark.parametrize(
    ("own", "wanted"),
    [
        *((State.START_FAILED, target) for target in (None, HELD)),
        *((State.STOP_FAILED, target) for target in (None, OFF, HELD)),
    ],
)
def test_command_suggested_by_failure_alarm_is_accepted(own, wanted):
    before = node(own, wanted)
    [alarm] = [alarm.line for alarm in alarms(AlarmInput(before, NOW)) if alarm.service]
    word = Verb(re.search(r"hbmgr (\w+) svc1$", alarm).group(1))
    _, effects = command(before, word)
    assert announced(effects) is State.STOPPING


@pytest.mark.parametrize(("highest", "code"), [(3, ExitCode.DONE), (5, ExitCode.UNKNOWN)])
def test_turning_service_off_does_not_report_success_while_peer_state_is_unknown(highest, code):
    config = make_config()
    instance = make_instance(State.FROZEN_STOP, target=OFF, freeze=BY_TARGET, epoch=3, highest_epoch=highest)
    _, effects = command(make_node(config, [instance], make_peer(config)), Verb.OFF)
    assert reply_code(effects) is code


@pytest.mark.parametrize(
    ("verb", "own", "theirs", "answer"),
    [
        (Verb.ON, State.STOPPED, State.STARTED, "on: STARTED on deb2"),
        (Verb.OFF, State.FROZEN_STOP, State.FROZEN_STOP, "off: FROZEN_STOP on deb1, FROZEN_STOP on deb2"),
    ],
)
def test_command_waits_for_peer_that_is_still_probing_newly_loaded_service(verb, own, theirs, answer):
    config = make_config()
    peer = make_peer(config, config_digest=config.digest)
    state, effects = command(make_node(config, [make_instance(own)], peer), verb)
    assert only(effects, fx.Reply) == []
    entry = make_entry(theirs, target=state.instances["svc1"].target)
    _, effects = receive(state, make_beat(config, [entry]))
    assert text_of(effects) == f"svc1: {answer}"


def test_turning_service_on_reports_config_errors_that_prevent_its_start():
    state = node(State.STOPPED, liveness=Liveness.UNKNOWN)
    wrong = "/etc/opensvc/svc1.env:7: app#1.script: must be set"
    service = replace(state.config.services["svc1"], obstacle=wrong)
    state = replace(state, config=replace(state.config, services={"svc1": service}))
    _, effects = command(state, Verb.ON)
    assert text_of(effects).endswith(f"not started yet: it cannot start here: {wrong}")


@pytest.mark.parametrize(
    ("verb", "there", "code", "message"),
    [
        (Verb.OFF, State.STARTED, ExitCode.FAILED, "lacks this command: freeze-stop it there"),
        (Verb.OFF, State.FROZEN_START, ExitCode.FAILED, "lacks this command: freeze-stop it there"),
        (Verb.HOLD, State.STARTED, ExitCode.FAILED, "lacks this command: freeze-start it there"),
        (Verb.HOLD, State.FROZEN_START, ExitCode.DONE, "held: "),
        (Verb.ON, State.FROZEN_START, ExitCode.DONE, "lacks this command: unfreeze it there"),
        (Verb.ON, State.STARTED, ExitCode.DONE, "on: STARTED on deb2"),
    ],
)
def test_reply_suggests_manual_command_for_openha_node_without_on_and_off_support(verb, there, code, message):
    _, effects = command(node(State.STOPPED, peer_state=there, openha=OpenHaPeer(is_active=True)), verb)
    assert reply_code(effects) is code
    assert message in text_of(effects)


def test_turning_service_on_times_out_if_start_keeps_failing_on_alternating_nodes():
    config = make_config()
    state = make_node(config, [make_instance(State.STOPPED)], make_peer(config, [make_entry(State.STARTING)]))
    state, effects = command(state, Verb.ON)
    target = state.instances["svc1"].target
    for sequence, after_s in ((60, 2000.0), (61, 3000.0)):
        assert only(effects, fx.Reply) == []
        there = make_entry(State.STOPPING, target=target, sequence=sequence)
        state, effects = receive(state, make_beat(config, [there], sequence=sequence), NOW + after_s)
    assert reply_code(effects) is ExitCode.TIMED_OUT

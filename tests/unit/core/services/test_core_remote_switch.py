"""A switch that is typed on a node where the service does not run."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionFinished, ActionResult, AgentFlagsSeen, Ticked
from opensvc_hb.core.model.instance import Purpose, RunningAction
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Verb
from opensvc_hb.core.services import switchover
from opensvc_hb.core.step import step
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    answers,
    command,
    make_beat,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    receive,
)

CONFIG = make_config()


def node(here, there, **rest):
    runs = make_entry(there, epoch=4 if there is State.STARTED else 0)
    epoch = 4 if here is State.STARTED else 0
    return make_node(
        CONFIG, [make_instance(here, epoch=epoch, highest_epoch=4)], make_peer(CONFIG, [runs]), **rest
    )


def replies_in(effects):
    return [(reply.code, reply.text.removeprefix("svc1: ")) for reply in answers(effects)]


def asks(effects):
    return [entry.switch_request for sent in only(effects, fx.SendNow) for entry in sent.beat.table][-1]


def stops(effects):
    return [each.verb for each in only(effects, fx.RunAction)] == [ActionVerb.STOP]


@pytest.mark.parametrize(
    ("here", "there", "to", "code", "text"),
    [
        (State.STOPPED, State.STARTED, "deb2", ExitCode.DONE, "already STARTED on deb2"),
        (State.STARTED, State.STOPPED, "deb1", ExitCode.DONE, "already STARTED on deb1"),
        (State.FROZEN_START, State.FROZEN_STOP, "deb1", ExitCode.DONE, "already FROZEN_START on deb1"),
        (State.FROZEN_STOP, State.FROZEN_START, "deb2", ExitCode.DONE, "already FROZEN_START on deb2"),
        (State.START_FAILED, State.STARTED, "deb2", ExitCode.DONE, "already STARTED on deb2"),
        (State.STOPPING, State.STARTED, "deb2", ExitCode.REFUSED, "its stop action is running"),
        (State.STOPPED, State.STARTED, "", ExitCode.REFUSED, "hbmgr switch svc1 --to deb1"),
        (State.STOPPED, State.STARTED, "deb9", ExitCode.REFUSED, "deb9 is no other node of it"),
        (State.FROZEN_STOP, State.STARTED, "deb1", ExitCode.REFUSED, "unfreeze it first"),
        (State.FROZEN_STOP, State.FROZEN_STOP, "deb1", ExitCode.REFUSED, "STARTED on no node"),
        (State.STOPPED, State.STARTING, "deb1", ExitCode.REFUSED, "STARTING on deb2: wait for that"),
        (State.FROZEN_STOP, State.STOPPING, "deb1", ExitCode.REFUSED, "STOPPING on deb2: wait for that"),
    ],
)
def test_switch_requested_on_passive_node_is_answered_at_once_when_peer_is_not_needed(
    here, there, to, code, text
):
    state, effects = command(node(here, there), Verb.SWITCH, to=to)
    [(got, output)] = replies_in(effects)
    assert (got, text in output) == (code, True), output
    assert (state.instances["svc1"].switchover.request, only(effects, fx.RunAction)) == (None, [])


def test_switch_request_to_active_peer_is_withdrawn_when_stop_there_ends():
    state, effects = command(node(State.STOPPED, State.STARTED), Verb.SWITCH, to="deb1")
    assert (asks(effects), replies_in(effects)) == ("4 deb1 root", [])
    state, effects = receive(state, make_beat(CONFIG, [make_entry(State.STOPPING, 4, sequence=2)]))
    assert (asks(effects), replies_in(effects)) == ("", [])
    state, effects = receive(state, make_beat(CONFIG, [make_entry(State.STOP_FAILED, 4, sequence=3)], 61))
    assert replies_in(effects)[0][0] is ExitCode.FAILED
    assert (state.instances["svc1"].switchover.request, state.instances["svc1"].pending) == (None, ())


def test_switch_request_ignored_by_peer_of_older_release_is_withdrawn():
    state, _ = command(node(State.STOPPED, State.STARTED), Verb.SWITCH, to="deb1")
    instance = state.instances["svc1"]
    late = switchover.with_switch_request(instance, replace(instance.switchover.request, deadline=NOW))
    _, effects = step(replace(state, instances={"svc1": late}), Ticked(), NOW)
    why = "it stays on deb2, which has not begun to stop it; on deb2: hbmgr switch svc1"
    assert (replies_in(effects), asks(effects)) == ([(ExitCode.REFUSED, why)], "")


@pytest.mark.parametrize(
    ("there", "request_text", "is_obeyed"),
    [
        (State.STOPPED, "4 deb2 root", True),
        pytest.param(State.STOPPED, "3 deb2 root", False, id="an earlier run"),
        pytest.param(State.FROZEN_STOP, "4 deb2 root", False, id="it cannot take it"),
        pytest.param(State.STOPPED, "4", False, id="cut"),
    ],
)
def test_active_node_validates_switch_request_from_peer(there, request_text, is_obeyed):
    beat = make_beat(CONFIG, [make_entry(there, sequence=2, switch_request=request_text)])
    assert stops(receive(node(State.STARTED, State.STOPPED), beat)[1]) is is_obeyed


def test_refused_switch_request_is_not_executed_later():
    """Nobody expects a switch at the moment of a thaw."""
    frozen = node(State.STARTED, State.STOPPED, frozen_in_agent=frozenset({"svc1"}))
    entry = make_entry(State.STOPPED, sequence=2, switch_request="4 deb2 root")
    state, effects = receive(frozen, make_beat(CONFIG, [entry]))
    assert not stops(effects)
    state, effects = step(state, AgentFlagsSeen(frozenset()), NOW)
    assert not stops(effects)
    assert stops(receive(state, make_beat(CONFIG, [replace(entry, state_sequence=4)], 61))[1])


def test_refusal_is_announced_until_the_request_is_withdrawn():
    frozen = node(State.STARTED, State.STOPPED, frozen_in_agent=frozenset({"svc1"}))
    entry = make_entry(State.STOPPED, sequence=2, switch_request="4 deb2 root")
    state, effects = receive(frozen, make_beat(CONFIG, [entry]))
    [own] = only(effects, fx.SendNow)[-1].beat.table
    assert (own.refused_node, own.refused_sequence, "frozen" in own.why_refused) == ("deb2", 2, True)
    _, effects = receive(state, make_beat(CONFIG, [make_entry(State.STOPPED, sequence=3)], 61))
    [own] = only(effects, fx.SendNow)[-1].beat.table
    assert (own.refused_node, own.why_refused) == ("", "")


@pytest.mark.parametrize(
    ("refused_node", "age", "is_answered"),
    [
        ("deb1", 0, True),
        pytest.param("deb1", 1, False, id="the peer may yet obey our newer entry"),
        pytest.param("deb3", 0, False, id="the request of a third node"),
    ],
)
def test_operator_gets_the_refusal_of_the_active_node_at_once(refused_node, age, is_answered):
    state, _ = command(node(State.STOPPED, State.STARTED), Verb.SWITCH, to="deb1")
    sequence = state.instances["svc1"].state_sequence - age
    refusal = {"refused_node": refused_node, "refused_sequence": sequence, "why_refused": "it is frozen"}
    state, effects = receive(state, make_beat(CONFIG, [make_entry(State.STARTED, 4, sequence=2, **refusal)]))
    assert replies_in(effects) == is_answered * [(ExitCode.REFUSED, "it stays on deb2: it is frozen")]
    assert (state.instances["svc1"].switchover.request is None) is is_answered


def test_switch_request_cancels_the_restart_of_a_resource():
    """A restart that waits for a link lasts longer than the request."""
    restart = RunningAction(3, ActionVerb.RESTART, Purpose.MONITOR, State.STARTED, NOW)
    restarting = make_instance(State.STARTED, epoch=4, highest_epoch=4, action=restart)
    state = make_node(CONFIG, [restarting], make_peer(CONFIG, [make_entry(State.STOPPED)]))
    entry = make_entry(State.STOPPED, sequence=2, switch_request="4 deb2 root")
    state, effects = receive(state, make_beat(CONFIG, [entry]))
    assert only(effects, fx.CancelAction) == [fx.CancelAction("svc1", 3)]
    assert not stops(effects)
    cancelled = ActionFinished("svc1", 3, ActionVerb.RESTART, ActionResult.TIMED_OUT, Avail.UNKNOWN)
    assert stops(step(state, cancelled, NOW + 0.1)[1])


def repairing():
    """Return a node on which `start` has found the service dead, and the id of the action that starts it."""
    state, effects = command(node(State.STARTED, State.STOPPED), Verb.START)
    (probe,) = only(effects, fx.RunAction)
    found_down = ActionFinished("svc1", probe.action_id, ActionVerb.VERIFY, ActionResult.DONE, Avail.DOWN)
    state, effects = step(state, found_down, NOW)
    (start,) = only(effects, fx.RunAction)
    return state, start.action_id


def test_start_of_a_dead_service_says_that_it_has_started_something():
    """`already STARTED` alone would hide that the service was down."""
    state, action_id = repairing()
    done = ActionFinished("svc1", action_id, ActionVerb.START, ActionResult.DONE, Avail.UP)
    text = "already STARTED; what was down of it was started"
    assert replies_in(step(state, done, NOW + 0.1)[1]) == [(ExitCode.DONE, text)]


def test_failed_start_of_a_dead_service_does_not_say_that_it_is_already_started():
    state, action_id = repairing()
    failed = ActionFinished(
        "svc1", action_id, ActionVerb.START, ActionResult.FAILED, Avail.DOWN, detail="no such file"
    )
    text = "START_FAILED: nothing of it was up, and it could not be started: no such file"
    assert replies_in(step(state, failed, NOW + 0.1)[1]) == [(ExitCode.FAILED, text)]


def test_start_of_a_dead_service_says_that_another_command_has_cancelled_it():
    state, action_id = repairing()
    entry = make_entry(State.STOPPED, sequence=2, switch_request="4 deb2 root")
    state, _ = receive(state, make_beat(CONFIG, [entry]))
    cancelled = ActionFinished("svc1", action_id, ActionVerb.START, ActionResult.TIMED_OUT, Avail.UNKNOWN)
    _, effects = step(state, cancelled, NOW + 0.1)
    text = "already STARTED; but another command cancelled the start of what was down"
    assert (replies_in(effects), stops(effects)) == ([(ExitCode.FAILED, text)], True)


def test_failed_start_on_the_requested_node_is_not_called_a_start_on_the_wrong_node():
    state, _ = command(node(State.STOPPED, State.STARTED), Verb.SWITCH, to="deb1")
    state, _ = receive(state, make_beat(CONFIG, [make_entry(State.STOPPING, 4, sequence=2)]))
    failed = replace(state.instances["svc1"], state=State.START_FAILED)
    beat = make_beat(CONFIG, [make_entry(State.STOPPED, 4, sequence=3)], 61)
    _, effects = receive(replace(state, instances={"svc1": failed}), beat)
    assert replies_in(effects) == [(ExitCode.FAILED, "START_FAILED on deb1: see hbmgr events")]

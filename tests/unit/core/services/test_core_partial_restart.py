"""`on` for a service that is STARTED: the service is probed before the reply."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionFinished, ActionResult
from opensvc_hb.core.model.instance import Freeze
from opensvc_hb.core.model.messages import PROBING
from opensvc_hb.core.model.node_state import OpenHaPeer
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Verb
from opensvc_hb.core.step import step
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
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
)

DEAD = "app#1 is down (exit 1)"


def node(own, theirs=State.STOPPED, **rest):
    """A node with one instance, whose peer has no target to acknowledge."""
    config = make_config()
    peer = make_peer(config, [make_entry(theirs)], openha=OpenHaPeer(is_active=theirs is State.STOPPED))
    return make_node(config, [make_instance(own, epoch=3, **rest)], peer)


def ends(state, avail, detail=""):
    """The action under way ends so."""
    action = state.instances["svc1"].action
    finished = ActionFinished("svc1", action.action_id, action.verb, ActionResult.DONE, avail, 0, detail)
    return step(state, finished, NOW)


def text_of(effects):
    [reply] = only(effects, fx.Reply)
    return reply.text


def begun(effects):
    """What is to be done with the service now."""
    return [action.verb for action in only(effects, fx.RunAction)]


@pytest.mark.parametrize("verb", [Verb.ON, Verb.RETRY, Verb.START])
def test_turning_service_on_restarts_its_failed_resources_before_replying(verb):
    state, effects = command(node(State.STARTED), verb)
    assert (begun(effects), reply_code(effects)) == ([ActionVerb.VERIFY], None)
    state, effects = ends(state, Avail.MIXED, DEAD)
    assert (begun(effects), reply_code(effects)) == ([ActionVerb.START], None)
    state, effects = ends(state, Avail.UP)
    assert (state.instances["svc1"].state, reply_code(effects)) == (State.STARTED, ExitCode.DONE)


def test_turning_service_on_reports_resources_that_stay_down():
    state, _ = command(node(State.STARTED), Verb.ON)
    state, _ = ends(state, Avail.MIXED, DEAD)
    state, effects = ends(state, Avail.MIXED, DEAD)
    assert state.instances["svc1"].state is State.STARTED
    assert reply_code(effects) is ExitCode.FAILED
    message = f"svc1: on: STARTED on deb1, but {DEAD}: repair it, or run there: hbmgr switch svc1"
    assert text_of(effects) == message


def test_service_enters_start_failed_state_if_none_of_its_resources_can_be_restarted():
    state, _ = command(node(State.STARTED), Verb.ON)
    state, _ = ends(state, Avail.DOWN)
    state, _ = ends(state, Avail.DOWN, "no luck")
    assert state.instances["svc1"].state is State.START_FAILED


@pytest.mark.parametrize(("verb", "code"), [(Verb.ON, ExitCode.FAILED), (Verb.FREEZE_START, ExitCode.DONE)])
def test_turning_service_on_leaves_it_alone_while_in_maintenance(verb, code):
    """The operator who froze the service may have stopped a resource by hand."""
    frozen = node(State.FROZEN_START, freeze=Freeze("root", "work", "today"))
    state, _ = command(frozen, verb)
    state, effects = ends(state, Avail.DOWN, DEAD)
    assert begun(effects) == []
    assert reply_code(effects) is code
    assert DEAD in text_of(effects)


def test_turning_service_on_waits_for_status_probe_on_peer_that_runs_it():
    state, _ = command(node(State.STOPPED, State.STARTED), Verb.ON)
    config, target = state.config, state.instances["svc1"].target
    looks = make_entry(State.STARTED, target=target, problem=PROBING)
    state, effects = receive(state, make_beat(config, [looks]))
    assert reply_code(effects) is None
    dead = make_entry(State.STARTED, target=target, problem=DEAD)
    _, effects = receive(state, make_beat(config, [dead], sequence=61))
    assert reply_code(effects) is ExitCode.FAILED
    assert f"STARTED on deb2, but {DEAD}" in text_of(effects)

"""Which of several nodes starts a service, and to which one it is switched."""

import dataclasses

import pytest

from opensvc_hb.core.model.config import Policies, TakeoverPolicy
from opensvc_hb.core.model.events import ActionFinished, ActionResult, Ticked
from opensvc_hb.core.model.messages import CANNOT_START, Entry
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import Avail, State, Verb
from opensvc_hb.core.queries.summarise import summary_of
from opensvc_hb.core.step import step
from opensvc_hb.core.writers import instance_health, next_start
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    TIMEOUT_S,
    command,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    reply_code,
    rule_ids,
)

THREE = ("deb1", "deb2", "deb3")
GONE = Liveness.UNKNOWN


def node_of(own, instance, policies=None, **others):
    """A node of three; of the others their state, their liveness, or their entry."""
    config = make_config(own, nodes=THREE, policies=policies)
    peers = {}
    for name, announced in others.items():
        state = announced if isinstance(announced, State) else State.STARTED
        entry = announced if isinstance(announced, Entry) else make_entry(state)
        liveness = announced if isinstance(announced, Liveness) else Liveness.ALIVE
        peers[name] = replace(make_peer(config, [entry], liveness), node=name)
    return make_node(config, [next_start.pause(instance, 1.0)], peers=peers)  # to be looked at


def decided(state, now=NOW):
    """The node, and where its service stands, a look later."""
    state, _ = step(state, Ticked(), now)
    return state, state.instances["svc1"].state


STOPPED, FROZEN = State.STOPPED, State.FROZEN_STOP


@pytest.mark.parametrize(
    ("own", "others", "after"),
    [
        ("deb1", {"deb2": STOPPED, "deb3": STOPPED}, State.START_READY),
        ("deb2", {"deb1": STOPPED, "deb3": STOPPED}, STOPPED),
        ("deb3", {"deb1": FROZEN, "deb2": STOPPED}, STOPPED),
        (
            "deb3",
            {"deb1": FROZEN, "deb2": make_entry(STOPPED, file_digest=CANNOT_START)},
            State.START_READY,
        ),
        ("deb2", {"deb1": make_entry(STOPPED, switchover_to="deb3"), "deb3": STOPPED}, STOPPED),
        ("deb3", {"deb1": make_entry(STOPPED, switchover_to="deb3"), "deb2": STOPPED}, State.START_READY),
        (
            "deb2",
            {"deb1": make_entry(STOPPED, switchover_to="deb3"), "deb3": FROZEN},
            State.START_READY,
        ),
        ("deb1", {"deb2": make_entry(STOPPED, switchover_to="deb3"), "deb3": State.START_READY}, STOPPED),
    ],
)
def test_only_first_eligible_node_of_several_requests_to_start_service(own, others, after):
    assert decided(node_of(own, make_instance(STOPPED), **others))[1] is after


def test_node_that_does_not_start_service_within_timeout_is_skipped():
    state, own = decided(node_of("deb2", make_instance(STOPPED), deb1=STOPPED, deb3=STOPPED))
    assert own is STOPPED
    assert rule_ids(state, NOW) == {"Q1"}
    waits = state.instances["svc1"].next_start.waits_for
    assert waits == (("deb1", NOW + TIMEOUT_S),)
    peers = {name: replace(peer, trusted_until=NOW + 100) for name, peer in state.peers.items()}
    later = replace(state, peers=peers, step_at=NOW + TIMEOUT_S)
    assert "Q1" not in rule_ids(later, NOW + TIMEOUT_S)


def test_manual_takeover_request_persists_while_third_node_is_consulted():
    policies = Policies(wait_for_peer_s=0.0, takeover=TakeoverPolicy.ASK)
    state = node_of("deb2", make_instance(STOPPED), policies, deb1=GONE, deb3=STOPPED)
    assert decided(state)[1] is STOPPED
    state, effects = command(state, Verb.START)
    assert state.instances["svc1"].state is State.START_READY
    assert state.instances["svc1"].next_start.takeover_requested
    assert reply_code(effects) is None


@pytest.mark.parametrize(
    ("to", "others", "code", "taker"),
    [
        ("", {"deb1": STOPPED, "deb3": STOPPED}, None, "deb3"),
        ("", {"deb1": STOPPED, "deb3": FROZEN}, None, "deb1"),
        ("deb1", {"deb1": STOPPED, "deb3": STOPPED}, None, "deb1"),
        ("deb1", {"deb1": FROZEN, "deb3": STOPPED}, ExitCode.REFUSED, ""),
        ("deb2", {"deb1": STOPPED, "deb3": STOPPED}, ExitCode.DONE, ""),
        ("other", {"deb1": STOPPED, "deb3": STOPPED}, ExitCode.REFUSED, ""),
    ],
)
def test_switch_goes_to_next_eligible_node_or_named_node(to, others, code, taker):
    state = node_of("deb2", make_instance(State.STARTED), **others)
    state, effects = command(state, Verb.SWITCH, to=to)
    assert reply_code(effects) is code
    if code is None:
        action = state.instances["svc1"].action
        ended = ActionFinished("svc1", action.action_id, action.verb, ActionResult.DONE, Avail.DOWN, 0, "")
        state, _ = step(state, ended, NOW)
        assert state.instances["svc1"].switchover.to == taker
        assert summary_of(state).table[0].switchover_to == taker


def test_takeover_from_silent_node_with_different_config_requires_confirming_it_dead():
    state = node_of("deb3", make_instance(STOPPED), deb1=GONE, deb2=STOPPED)
    assert rule_ids(state, NOW) != {"U20"}
    peers = {**state.peers, "deb1": replace(state.peers["deb1"], config_digest=b"other")}
    assert rule_ids(replace(state, peers=peers), NOW) == {"U20"}
    peers["deb1"] = replace(peers["deb1"], confirmed_dead=True)
    assert rule_ids(replace(state, peers=peers), NOW) != {"U20"}


def test_peer_that_reports_having_service_is_asked_before_start_even_if_not_in_node_list():
    state = node_of("deb1", make_instance(STOPPED), deb2=STOPPED, deb3=State.STARTED)
    service = replace(state.config.services["svc1"], nodes=THREE[:2])
    state = replace(state, config=dataclasses.replace(state.config, services={"svc1": service}))
    assert rule_ids(state, NOW) == {"S4"}


@pytest.mark.parametrize(
    ("entry", "liveness", "after"),
    [
        (make_entry(STOPPED), Liveness.ALIVE, STOPPED),
        (make_entry(State.START_READY), Liveness.ALIVE, STOPPED),
        (make_entry(STOPPED, file_digest=CANNOT_START), Liveness.ALIVE, State.START_READY),
        (make_entry(FROZEN), Liveness.ALIVE, State.START_READY),
        (make_entry(State.STARTED), GONE, State.STARTING),
    ],
)
def test_first_node_with_an_error_waits_only_for_a_peer_that_can_start(entry, liveness, after):
    """An address without a link starts well, but nobody reaches it."""
    config = make_config()
    instance = instance_health.note_missing_prerequisite(make_instance(STOPPED), "ip#1: no link")
    state = make_node(config, [next_start.pause(instance, 1.0)], make_peer(config, [entry], liveness))
    assert decided(state)[1] is after

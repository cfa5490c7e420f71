"""A silent node is fenced before its services start here: queries, precedence, and the devices' replies."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Policies
from opensvc_hb.core.model.events import (
    FenceLimitFound,
    FenceResult,
    PeerConfirmedDead,
    Ticked,
)
from opensvc_hb.core.model.messages import FenceTurn
from opensvc_hb.core.model.node_state import Liveness, PeerAck, Phase, RestartPromise, Shutdown
from opensvc_hb.core.model.states import State
from opensvc_hb.core.queries.fence_turns import BEGIN_S, MARGIN_S, announced_turn, next_turn_at, note_contact
from opensvc_hb.core.step import step
from tests.core_builders import (
    NOW,
    TIMEOUT_S,
    make_beat,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    receive,
)

DELAY_S = 20.0  # the length of a turn
HEARD_AT = NOW - TIMEOUT_S


def node(ours=State.STOPPED, theirs=State.STARTED, position=1, liveness=Liveness.UNKNOWN, **peer):
    """A node whose peer's timeout has just passed; by default the peer has the first turn."""
    config = make_config(policies=Policies(wait_for_peer_s=0.0))
    nodes = config.nodes if position == 0 else config.nodes[::-1]
    config = replace(config, nodes=nodes, fenced=frozenset(config.peers), power_off_s=DELAY_S - MARGIN_S)
    known = {"contact_at": HEARD_AT, "fence_turn": FenceTurn(1 - position, DELAY_S), **peer}
    other = make_peer(config, [make_entry(theirs)], liveness, **known)
    links = {link_id: replace(link, heard_at=HEARD_AT) for link_id, link in other.links.items()}
    return make_node(config, [make_instance(ours)], replace(other, links=links))


def asked(effects):
    """Return the orders to power off."""
    return [request for request in only(effects, fx.FenceNode) if not request.status_only]


def queries(effects):
    return [request for request in only(effects, fx.FenceNode) if request.status_only]


def wait_s(state, after_s=0.0):
    """Return when the node may give its order, counted from its timeout, if it is ready after `after_s`."""
    return next_turn_at(state, state.peers["deb2"], NOW + after_s) - NOW


def tick(state, after_s=0.1):
    """Let the time pass, in steps that are no stall."""
    effects = []
    end = state.step_at + after_s
    while state.step_at < end:
        state, done = step(state, Ticked(), min(end, state.step_at + 0.5))
        effects.extend(done)
    return state, effects


def started(effects):
    return [action.service for action in only(effects, fx.RunAction) if action.verb.value == "start"]


def after_answer(state, question, is_off, detail="the device says so"):
    return step(state, FenceResult(question.token, question.node, is_off, detail), state.step_at + 1.0)


def wait_for_question(state):
    """Let the time pass in which the other one goes first; return the question, too."""
    state, effects = tick(state)
    assert asked(effects) == []
    assert started(effects) == []
    state, effects = tick(state, DELAY_S)
    (question,) = asked(effects)
    return state, question


def test_silent_node_is_fenced_before_its_service_starts_locally():
    state, question = wait_for_question(node())
    assert (question.node, question.status_only) == ("deb2", False)
    state, effects = tick(state)
    assert asked(effects) == []
    assert started(effects) == []
    state, effects = after_answer(state, question, is_off=True)
    assert (started(effects), only(effects, fx.CancelFencing)) == (["svc1"], [])
    assert state.peers["deb2"].confirmed_dead


@pytest.mark.parametrize("position", [0, 1])
@pytest.mark.parametrize(
    ("ours", "theirs"),
    [(State.STOPPED, State.STOPPED), (State.STOPPED, State.STARTED), (State.STARTED, State.STOPPED)],
)
def test_first_listed_node_fences_first_whatever_runs_where(position, ours, theirs):
    """The two nodes may count different services, so no count decides."""
    _state, effects = tick(node(ours, theirs, position))
    assert bool(asked(effects)) is (position == 0)


@pytest.mark.parametrize("position", [0, 1])
def test_name_decides_if_both_nodes_have_the_same_position_in_their_files(position):
    """The configuration's digest ignores the order of the file `nodes`, so nothing else would notice."""
    assert wait_s(node(position=position, fence_turn=FenceTurn(position, DELAY_S))) == 0.0
    state = node(position=position, fence_turn=FenceTurn(position, DELAY_S))
    assert next_turn_at(state, replace(state.peers["deb2"], node="deb0"), NOW) == NOW + DELAY_S


@pytest.mark.parametrize(("peers_s", "expected_s"), [(7.0, DELAY_S), (45.0, 45.0)])
def test_longer_of_both_announced_turns_counts(peers_s, expected_s):
    """The nodes may have different hb.conf, or fence agents of different versions."""
    assert wait_s(node(fence_turn=FenceTurn(0, peers_s))) == expected_s


@pytest.mark.parametrize(("delay_s", "expected_s"), [(0.0, DELAY_S), (10.0, DELAY_S), (45.0, 45.0)])
def test_fence_delay_only_lengthens_a_turn(delay_s, expected_s):
    """A delay that is shorter than the devices' limit would let both nodes go off."""
    state = node()
    state = replace(state, config=replace(state.config, policies=Policies(fence_delay_s=delay_s)))
    assert announced_turn(state) == FenceTurn(1, expected_s)


def test_timeouts_that_the_agents_declare_lengthen_the_announced_turn():
    """The peer must wait as long as our order may take."""
    state, _effects = step(node(), FenceLimitFound(133.0), NOW)
    _state, effects = tick(state, 2.0)
    assert only(effects, fx.SendNow)[-1].beat.fence_turn == FenceTurn(1, 133.0 + MARGIN_S)


def test_waiting_node_takes_over_at_once_if_peer_is_off_already():
    """A node that is off gives no order, so its turn need not pass."""
    state, effects = tick(node())
    (query,) = queries(effects)
    _state, effects = after_answer(state, query, is_off=True)
    assert started(effects) == ["svc1"]


def test_peer_that_has_power_is_no_alarm_while_node_waits_for_its_turn():
    state, effects = tick(node())
    (query,) = queries(effects)
    state, effects = step(state, FenceResult(query.token, "deb2", False, "on", is_on=True), NOW + 1.0)
    assert only(effects, fx.Journal) == []
    state, effects = tick(state, DELAY_S - 1.5)
    assert only(effects, fx.FenceNode) == []
    _state, effects = tick(state, 1.0)
    assert len(asked(effects)) == 1


def test_device_that_fails_while_node_waits_is_an_alarm_and_costs_no_turn():
    """The operator learns early that the takeover needs help."""
    state, effects = tick(node())
    state, effects = after_answer(state, queries(effects)[0], is_off=False, detail="no route to host")
    assert "alarm" in [entry.kind for entry in only(effects, fx.Journal)]
    _state, effects = tick(state, DELAY_S)
    assert len(asked(effects)) == 1


def test_daemon_that_has_announced_its_exit_gives_no_order():
    """Its peer relies on that, and does not wait for a turn."""
    state = node(State.STARTED, State.STOPPED, position=0)
    shutdown = Shutdown(phase_until=NOW + 1.0)
    _state, effects = tick(replace(state, phase=Phase.RESTARTING, last_seq=200, shutdown=shutdown))
    assert queries(effects) != []
    assert asked(effects) == []
    assert wait_s(node(promise=RestartPromise(60.0, NOW))) == 0.0


def test_node_running_the_service_also_fences_silent_peer():
    """Otherwise the peer, which waited for this node's turn, would fence this node."""
    state, effects = tick(node(State.STARTED, State.STOPPED, position=0))
    (question,) = asked(effects)
    assert question.node == "deb2"
    state, effects = after_answer(state, question, is_off=True)
    assert state.instances["svc1"].state is State.STARTED


@pytest.mark.parametrize(
    "goodbye", [{"left_until": NOW - 50.0}, {"promise": RestartPromise(60.0, NOW - 1.0)}]
)
def test_active_node_does_not_fence_peer_whose_daemon_stopped_cleanly(goodbye):
    _state, effects = tick(node(ours=State.STARTED, theirs=State.STOPPED, **goodbye), DELAY_S)
    assert asked(effects) == []


def test_failed_fence_device_is_retried_in_own_turns_only_and_nothing_starts():
    state = node(position=0)
    ordered_after_s = []
    alarms = []
    while state.step_at < NOW + 6.5 * DELAY_S:
        state, effects = tick(state, 0.5)
        for request in only(effects, fx.FenceNode):
            ordered_after_s += [] if request.status_only else [state.step_at - NOW]
            state, answered = after_answer(state, request, is_off=False, detail="no route to host")
            alarms += [entry for entry in only(answered, fx.Journal) if "no route to host" in entry.reason]
            assert started(answered) == []
    assert ordered_after_s == pytest.approx([0.0, 2 * DELAY_S, 4 * DELAY_S, 6 * DELAY_S], abs=1.0)
    assert len(alarms) == 1, "the same failure is no news"


@pytest.mark.parametrize("heard", [False, True])
def test_node_that_peer_never_acknowledged_only_queries_its_power_state(heard):
    """It may be the one that was powered off, and is back without its network."""
    state, effects = tick(node(position=0, heard=heard, contact_at=None))
    (question,) = queries(effects)
    state, effects = after_answer(state, question, is_off=False)
    assert started(effects) == []
    state, effects = after_answer(state, question, is_off=True)
    assert started(effects) == [], "an answer that nobody waits for proves nothing"
    _state, effects = tick(state, 3 * DELAY_S)
    assert asked(effects) == []


def test_booting_node_starts_service_at_once_if_peer_is_powered_off():
    config = make_config(policies=Policies(wait_for_peer_s=90.0))
    config = replace(config, fenced=frozenset({"deb2"}))
    peer = make_peer(
        config, [], Liveness.WAITING, heard=False, incarnation=0, silent_from=NOW - 2 * TIMEOUT_S
    )
    state = make_node(config, [make_instance(State.STOPPED)], peer, started_at=NOW - 2 * TIMEOUT_S)
    state, effects = tick(state)
    (question,) = queries(effects)
    _state, effects = after_answer(state, question, is_off=True)
    assert started(effects) == ["svc1"]


def test_node_is_not_fenced_if_its_heartbeats_resume_before_our_turn():
    state, _effects = tick(node())
    state, _effects = receive(state, make_beat(state.config, [make_entry(State.STARTED)]))
    state, effects = tick(state)
    assert state.peers["deb2"].fence is None
    _state, effects = tick(state, DELAY_S)
    assert asked(effects) == [], "it may fall silent again: then it goes first again"


def test_fence_request_is_cancelled_when_node_is_heard_again():
    state, question = wait_for_question(node())
    state, effects = receive(state, make_beat(state.config, [make_entry(State.STARTED)]))
    assert only(effects, fx.CancelFencing) == [fx.CancelFencing(question.token, "deb2")]
    assert "not powered off: the order is cancelled" in " ".join(e.text for e in only(effects, fx.Journal))
    state, effects = tick(state)
    assert only(effects, fx.CancelFencing) == []
    late = FenceResult(question.token, "deb2", False, "called off", taken_by="fence#n2 (fence_card)")
    _state, effects = step(state, late, state.step_at + 1.0)
    (entry,) = only(effects, fx.Journal)
    assert (entry.kind, entry.text) == ("alarm", "deb2 may still be powered off")
    assert "fence#n2 (fence_card) had the order" in entry.reason


def test_fence_request_is_cancelled_when_requesting_node_was_stalled():
    """Heartbeats that arrived during the stall have not been read yet."""
    state, question = wait_for_question(node())
    _state, effects = step(state, Ticked(), state.step_at + TIMEOUT_S)
    assert only(effects, fx.CancelFencing) == [fx.CancelFencing(question.token, "deb2")]
    (entry,) = [entry for entry in only(effects, fx.Journal) if entry.kind == "fence"]
    assert entry.reason == "its silence is counted from zero"


def test_fence_result_received_while_local_node_was_stalled_starts_no_service():
    """The other one was off then, and may have been booted since."""
    state, question = wait_for_question(node())
    answer = FenceResult(question.token, "deb2", True, "off")
    state, effects = step(state, answer, state.step_at + TIMEOUT_S)
    assert started(effects) == []
    assert not state.peers["deb2"].confirmed_dead


def test_confirmed_death_cancels_the_fence_request_and_permits_the_takeover():
    state, question = wait_for_question(node())
    vouched = PeerConfirmedDead(1, "deb2", "root", "I pulled its plug")
    _state, effects = step(state, vouched, state.step_at + 0.1)
    assert started(effects) == ["svc1"]
    assert only(effects, fx.CancelFencing) == [fx.CancelFencing(question.token, "deb2")]


@pytest.mark.parametrize(
    ("late_s", "first_s", "second_s"),
    [(0.0, 0.0, 20.0), (2.0, 2.0, 20.0), (3.0, 40.0, 20.0), (23.0, 40.0, 60.0), (41.0, 41.0, 60.0)],
)
def test_node_that_is_late_waits_for_its_next_turn(late_s, first_s, second_s):
    assert wait_s(node(position=0), late_s) == pytest.approx(first_s)
    assert wait_s(node(position=1), late_s) == pytest.approx(second_s)


@pytest.mark.slow
@pytest.mark.parametrize("one_way_s", [0.0, 1.0, 2.4, 2.6, 9.0, 19.0, 21.0, 40.0, 77.0])
@pytest.mark.parametrize("deaf_position", [0, 1])
def test_orders_never_overlap_if_one_direction_was_lost_first(one_way_s, deaf_position):
    """Both nodes count from the last contact, however late either of them is ready."""
    deaf = node(position=deaf_position)
    hearing = node(position=1 - deaf_position, contact_at=HEARD_AT - one_way_s)
    for deaf_late_s in range(100):
        for hearing_late_s in range(100):
            apart_s = wait_s(hearing, hearing_late_s) + one_way_s - wait_s(deaf, deaf_late_s)
            assert abs(apart_s) >= DELAY_S - BEGIN_S


@pytest.mark.parametrize("hung_s", [1.0, 2.6, 9.0, 19.0, 21.0, 40.0, 77.0])
@pytest.mark.parametrize("hung_position", [0, 1])
def test_first_orders_do_not_overlap_if_one_node_repeated_old_acknowledgements(hung_s, hung_position):
    """Its store hung, so it counts from a later contact than its peer does."""
    other = node(position=1 - hung_position, contact_at=HEARD_AT - hung_s)
    assert abs(wait_s(other) - wait_s(node(position=hung_position))) >= DELAY_S - BEGIN_S


@pytest.mark.parametrize(("gap_s", "expected_s"), [(TIMEOUT_S, 0.0), (TIMEOUT_S + DELAY_S, 2 * DELAY_S)])
def test_first_node_waits_if_peer_had_a_turn_in_the_last_gap(gap_s, expected_s):
    """The networks came back for a moment, and a slow device may still have the peer's order."""
    state = node(position=0, contact_at=HEARD_AT - gap_s, ack=PeerAck(200, HEARD_AT))
    peer = note_contact(state, state.peers["deb2"], HEARD_AT)
    assert next_turn_at(state, peer, NOW) == NOW + expected_s


@pytest.mark.parametrize("position", [0, 1])
def test_peer_that_announces_no_turn_always_goes_first(position):
    """It may give its order up to three `fence_delay` after its timeout."""
    assert wait_s(node(position=position, fence_turn=None)) == 3 * 5.0 + DELAY_S

"""Daemon shutdown: services run on or stop first; the daemon exits after the ack of its final heartbeat."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Policies
from opensvc_hb.core.model.events import (
    ActionFinished,
    ActionResult,
    DaemonStarted,
    DaemonStopping,
    SlotWritten,
    StopKind,
    Stored,
    StoredInstance,
    Ticked,
)
from opensvc_hb.core.model.instance import Purpose, RunningAction
from opensvc_hb.core.model.node_state import Liveness, Phase, SlotWrite, new_node
from opensvc_hb.core.model.states import ActionVerb, Avail, State
from opensvc_hb.core.queries.summarise import summary_of
from opensvc_hb.core.step import step
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    answers,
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


def node(*instances, liveness=Liveness.ALIVE, peer_state=State.STOPPED, links=("net",), **policies):
    """A node with these instances and a peer."""
    services = tuple(i.service for i in instances)
    settings = {"wait_for_peer_s": 0.0, "restart_within_s": 60.0, **policies}
    config = make_config(links=links, services=services, policies=Policies(**settings))
    entries = [make_entry(peer_state, service=name) for name in services]
    return make_node(config, instances, make_peer(config, entries, liveness), next_id=10)


def ask(state, kind, command_id=99):
    """Ask the daemon to stop."""
    return step(state, DaemonStopping(kind, command_id), NOW)


def acknowledge(state, sequence, now=NOW, number=60, digest=b""):
    """The peer acknowledges our beat of this sequence, and our table, or another one with this digest."""
    entries = [make_entry(State.STOPPED, service=name, sequence=number) for name in state.config.services]
    beat = make_beat(state.config, entries, number, acked=sequence, holds=digest or summary_of(state).digest)
    return receive(state, beat, now)


def end(state, effects, outcome=ActionResult.DONE, avail=Avail.DOWN):
    """Let the actions that the effects ask for end, all alike."""
    for action in only(effects, fx.RunAction):
        event = ActionFinished(action.service, action.action_id, action.verb, outcome, avail)
        state, effects = step(state, event, NOW)
    return state, effects


def sent(effects):
    """The newest beat of the effects."""
    return only(effects, fx.SendNow)[-1].beat


# -- restart ---------------------------------------------------------------------------------


def test_daemon_restart_announces_grace_period_and_leaves_services_running():
    state, effects = ask(node(make_instance(State.STARTED)), StopKind.RESTART)
    assert sent(effects).restarting_for_s == 60.0
    assert only(effects, fx.RunAction) == []
    assert only(effects, fx.Exit) == []
    assert state.instances["svc1"].state is State.STARTED
    assert sent(step(state, Ticked(), NOW + 1.0)[1]).restarting_for_s == 60.0, "each heartbeat repeats it"


def test_restarting_daemon_exits_once_peer_acknowledges_grace_period():
    state, effects = ask(node(make_instance(State.STARTED)), StopKind.RESTART)
    farewell = sent(effects).sequence
    state, effects = acknowledge(state, farewell - 1)
    assert only(effects, fx.Exit) == []
    state, effects = acknowledge(state, farewell, number=61)
    assert len(only(effects, fx.Exit)) == 1
    assert reply_code(effects) is ExitCode.DONE
    assert state.phase is Phase.EXITED


def test_restarting_daemon_exits_after_timeout_without_acknowledgement():
    state, effects = ask(node(make_instance(State.STARTED)), StopKind.RESTART)
    seen, now = list(effects), NOW
    while not only(seen, fx.Exit):
        assert now < NOW + 6.0, "it does not exit"
        now += 0.5
        state, seen = step(state, Ticked(), now)
    assert now == pytest.approx(NOW + 5.0)
    assert "not acknowledged in time" in only(seen, fx.Exit)[0].reason


@pytest.mark.parametrize(("writes", "waits"), [("before", True), ("long ago", False), ("never", False)])
def test_restarting_daemon_waits_until_grace_period_is_written_to_disk_heartbeat(writes, waits):
    """Whoever acknowledged it may lose its store; a slot that takes no writes holds nobody up."""
    state = node(make_instance(State.STARTED), links=("net", "dio"))
    known_at = {"before": NOW - 0.5, "long ago": NOW - 2.0}.get(writes)
    written = None if known_at is None else SlotWrite(199, known_at, known_at)
    state, effects = ask(replace(state, last_write=written), StopKind.RESTART)
    farewell = sent(effects).sequence
    state, effects = acknowledge(state, farewell)
    assert len(only(effects, fx.Exit)) == (not waits)
    if waits:
        slot = state.config.lease_links["deb1"].id
        state, effects = step(state, SlotWritten(slot, state.incarnation, farewell - 1, NOW), NOW + 0.01)
        assert only(effects, fx.Exit) == []
        state, effects = step(state, SlotWritten(slot, state.incarnation, farewell, NOW), NOW + 0.02)
        assert len(only(effects, fx.Exit)) == 1


def test_restarting_daemon_exits_at_once_when_peer_is_silent():
    state = node(make_instance(State.STARTED), liveness=Liveness.UNKNOWN)
    _, effects = ask(state, StopKind.RESTART)
    assert len(only(effects, fx.Exit)) == 1


def test_restarting_daemon_waits_while_peer_liveness_is_undecided():
    state = node(make_instance(State.STARTED))
    peer = state.peers["deb2"]
    unheard = {i: replace(k, heard_at=None, up=False) for i, k in peer.links.items()}
    peer = replace(peer, heard=False, links=unheard, silent_from=NOW, liveness=Liveness.UNPROVEN)
    state, effects = ask(replace(state, peers={"deb2": peer}), StopKind.RESTART)
    assert only(effects, fx.Exit) == []
    _, effects = acknowledge(state, sent(effects).sequence)
    assert len(only(effects, fx.Exit)) == 1


def test_daemon_restart_cancels_pending_request_to_start_a_service():
    state, effects = ask(node(make_instance(State.START_READY)), StopKind.RESTART)
    assert state.instances["svc1"].state is State.STOPPED
    assert [entry.state for entry in sent(effects).table] == [State.STOPPED]


def test_second_shutdown_request_gets_reply_that_daemon_is_already_stopping():
    state, _ = ask(node(make_instance(State.STARTED)), StopKind.RESTART)
    after, effects = ask(state, StopKind.LEAVE, 100)
    assert after.phase is state.phase
    assert [(reply.command_id, reply.code) for reply in only(effects, fx.Reply)] == [(100, ExitCode.UNKNOWN)]


# -- leave -----------------------------------------------------------------------------------


def test_leaving_node_stops_services_before_announcing_its_shutdown():
    state = node(make_instance(State.STARTED, "svc1"), make_instance(State.STARTED, "svc2"))
    state, effects = ask(state, StopKind.LEAVE)
    assert [(a.service, a.verb) for a in only(effects, fx.RunAction)] == [
        ("svc1", ActionVerb.STOP),
        ("svc2", ActionVerb.STOP),
    ]
    assert not sent(effects).left
    state, effects = end(state, effects)
    assert sent(effects).left
    assert [entry.state for entry in sent(effects).table] == [State.STOPPED, State.STOPPED]


def test_node_without_running_services_leaves_at_once():
    _, effects = ask(node(make_instance(State.STOPPED)), StopKind.LEAVE)
    assert sent(effects).left


def test_ack_of_older_service_states_does_not_confirm_shutdown_announcement():
    """While the store takes long, beats repeat older states: the other node still waits for the word."""
    state, effects = ask(node(make_instance(State.FROZEN_STOP)), StopKind.LEAVE)
    state, effects = acknowledge(state, sent(effects).sequence, digest=b"older   ")
    assert only(effects, fx.Exit) == []


def test_daemon_exits_only_after_peer_acknowledges_shutdown_announcement():
    state, effects = ask(node(make_instance(State.FROZEN_STOP)), StopKind.LEAVE)
    farewell = sent(effects).sequence
    state, effects = acknowledge(state, farewell - 1)
    assert only(effects, fx.Exit) == []
    _, effects = acknowledge(state, farewell, number=61)
    assert len(only(effects, fx.Exit)) == 1


def test_leaving_node_tells_peer_about_service_whose_stop_failed():
    state, effects = ask(node(make_instance(State.STARTED)), StopKind.LEAVE)
    _, effects = end(state, effects, ActionResult.FAILED, Avail.UP)
    assert sent(effects).left
    assert [entry.state for entry in sent(effects).table] == [State.STOP_FAILED]


@pytest.mark.parametrize(
    ("outcome", "avail", "code", "end_text"),
    [
        (ActionResult.DONE, Avail.DOWN, ExitCode.DONE, "LEFT: acknowledged by every live peer"),
        (
            ActionResult.FAILED,
            Avail.UP,
            ExitCode.FAILED,
            "LEFT: acknowledged by every live peer; but what has not ended here, no other node "
            "starts before it knows this one off: svc1 (STOP_FAILED)",
        ),
    ],
)
def test_leave_reply_lists_services_that_did_not_stop(outcome, avail, code, end_text):
    state, effects = ask(node(make_instance(State.STARTED)), StopKind.LEAVE)
    state, effects = end(state, effects, outcome, avail)
    _, effects = acknowledge(state, sent(effects).sequence, number=61)
    assert answers(effects) == [fx.Reply(99, code, end_text)]
    assert [entry.reason for entry in only(effects, fx.Journal)][-1] == end_text


def test_leave_stops_service_in_maintenance_and_keeps_it_frozen():
    state, effects = ask(node(make_instance(State.FROZEN_START)), StopKind.LEAVE)
    state, effects = end(state, effects)
    assert [entry.state for entry in sent(effects).table] == [State.FROZEN_STOP]


def test_node_leave_cancels_running_start_and_stops_service():
    """Leaving does not wait for a start that takes five minutes."""
    action = RunningAction(5, ActionVerb.START, Purpose.RULE, State.STARTED, NOW)
    state, effects = ask(node(make_instance(State.STARTING, action=action)), StopKind.LEAVE)
    assert [cancel.action_id for cancel in only(effects, fx.CancelAction)] == [5]
    event = ActionFinished("svc1", 5, ActionVerb.START, ActionResult.TIMED_OUT, Avail.MIXED)
    state, effects = step(state, event, NOW)
    assert [a.verb for a in only(effects, fx.RunAction)] == [ActionVerb.STOP]
    assert not [beat for beat in only(effects, fx.SendNow) if beat.beat.left]
    _, effects = end(state, effects)
    assert sent(effects).left


def test_leave_finishes_within_time_limit_even_if_stop_hangs():
    state, effects = ask(node(make_instance(State.STARTED), leave_within_s=4.0), StopKind.LEAVE)
    for tenths in range(5, 40, 5):
        assert not [beat for beat in only(effects, fx.SendNow) if beat.beat.left]
        state, effects = step(state, Ticked(), NOW + tenths / 10)
    assert only(effects, fx.ArmTimer)[0].at <= NOW + 4.0
    _, effects = step(state, Ticked(), NOW + 4.0)
    assert sent(effects).left
    assert [entry.state for entry in sent(effects).table] == [State.STOPPING]


def test_no_service_starts_after_node_has_announced_its_shutdown():
    state, _ = ask(node(make_instance(State.STOPPED)), StopKind.LEAVE)
    now, ran = NOW, []
    for _ in range(20):
        now += 0.5
        state, effects = step(state, Ticked(), now)
        ran.extend(only(effects, fx.RunAction))
    assert ran == []
    assert state.phase is Phase.EXITED


# -- before the daemon knows what runs here --------------------------------------------------


@pytest.mark.parametrize("kind", StopKind)
def test_shutdown_announcement_waits_until_status_of_every_service_is_probed(kind):
    config = make_config()
    kept = Stored(3, {"svc1": StoredInstance(State.STOPPED, 1, 1, 1)})
    state, effects = step(new_node(config), DaemonStarted(config, kept, False), NOW)
    (verify,) = only(effects, fx.RunAction)
    state, effects = step(state, DaemonStopping(kind, 99), NOW + 0.1)
    assert only(effects, fx.SendNow) == []
    assert only(effects, fx.Exit) == []
    event = ActionFinished("svc1", verify.action_id, verify.verb, ActionResult.DONE, Avail.UP)
    state, effects = step(state, event, NOW + 0.2)
    if kind is StopKind.TRY_LEAVE:  # this leave first waits to hear whether the peer can take the service
        assert only(effects, fx.RunAction) == []
        _, effects = receive(state, make_beat(config, [make_entry(State.STOPPED)]), NOW + 0.3)
    if kind is not StopKind.RESTART:
        assert [a.verb for a in only(effects, fx.RunAction)] == [ActionVerb.STOP]
    else:
        assert [entry.state for entry in sent(effects).table] == [State.STARTED]
        assert sent(effects).restarting_for_s == 60.0

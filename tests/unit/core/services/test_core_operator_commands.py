"""Operator commands: every verb from every state, compared with OpenHA, and the safety checks."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Policies, TakeoverPolicy
from opensvc_hb.core.model.events import ActionFinished, ActionResult, CommandGiven, PeerConfirmedDead, Ticked
from opensvc_hb.core.model.instance import Freeze, InstanceHealth, Purpose, RunningAction
from opensvc_hb.core.model.node_state import Liveness, Phase
from opensvc_hb.core.model.states import TARGET_VERBS, ActionVerb, Avail, State, Verb
from opensvc_hb.core.step import step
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
)

UNDER_WAY = {
    State.STARTING: RunningAction(1, ActionVerb.START, Purpose.RULE, State.STARTED, NOW),
    State.STOPPING: RunningAction(1, ActionVerb.STOP, Purpose.OPERATOR, State.STOPPED, NOW),
}


def node(own, peer_state=State.START_FAILED, liveness=Liveness.ALIVE, policies=None, **rest):
    """A node whose peer by default permits nothing; its instance as it would be."""
    config = make_config(policies=policies)
    entries = [] if peer_state is None else [make_entry(peer_state, epoch=4)]
    instance = make_instance(own, action=UNDER_WAY.get(own), epoch=3, highest_epoch=6, **rest)
    return make_node(config, [instance], make_peer(config, entries, liveness), next_id=10)


def finish(state, effects, outcome=ActionResult.DONE, avail=None):
    """Let the action that the effects ask for end; the agent then sees what that brought."""
    for action in only(effects, fx.RunAction):
        seen = avail
        if seen is None:
            seen = Avail.UP if action.verb is ActionVerb.START else Avail.DOWN
        event = ActionFinished(action.service, action.action_id, action.verb, outcome, seen)
        state, effects = step(state, event, NOW)
    return state, effects


def own_state(state):
    """The state of the one instance."""
    return state.instances["svc1"].state


# -- every verb from every state -------------------------------------------------------------

DONE, REFUSED, FAILED = ExitCode.DONE, ExitCode.REFUSED, ExitCode.FAILED
SAME = None

TABLE = {
    Verb.STOP: {
        State.STOPPED: (SAME, DONE),
        State.FROZEN_STOP: (SAME, DONE),
        State.STARTED: (State.STOPPING, None),
        State.UNKNOWN: (State.STOPPING, None),
    },
    Verb.START: {
        State.STARTED: (SAME, None),
        State.STARTING: (SAME, None),
        State.START_READY: (SAME, None),
    },
    Verb.FREEZE_STOP: {
        State.STOPPED: (State.FROZEN_STOP, DONE),
        State.FROZEN_STOP: (SAME, DONE),
        State.STARTED: (State.STOPPING, None),
        State.UNKNOWN: (State.STOPPING, None),
        State.START_READY: (State.FROZEN_STOP, DONE),
        State.START_FAILED: (SAME, None),
        State.STOP_FAILED: (SAME, None),
        State.FORCE_STOP: (SAME, None),
    },
    Verb.FREEZE_START: {
        State.STARTED: (State.FROZEN_START, None),
        State.FROZEN_START: (SAME, None),
        State.STARTING: (SAME, None),
        State.START_READY: (SAME, None),
    },
    Verb.UNFREEZE: {
        State.FROZEN_STOP: (State.STOPPED, DONE),
        State.FROZEN_START: (State.STARTED, DONE),
        State.STOPPED: (SAME, DONE),
        State.STARTED: (SAME, DONE),
    },
    Verb.FORCE_START: {
        **dict.fromkeys(State, (State.STARTED, DONE)),
        State.STARTING: (SAME, REFUSED),
        State.STOPPING: (SAME, REFUSED),
        State.START_READY: (SAME, REFUSED),
    },
    Verb.FORCE_STOP: {
        **dict.fromkeys(State, (SAME, None)),
        State.STOPPED: (SAME, DONE),
        State.STARTING: (SAME, REFUSED),
        State.STOPPING: (SAME, REFUSED),
    },
    Verb.SWITCH: {},
}
"""(state in the same step, reply in the same step or None while it waits); not listed: refused."""


def peer_for(own):
    """A peer that leaves an instance where it is: an offer waits for the secondary's."""
    return State.START_READY if own is State.START_READY else State.START_FAILED


@pytest.mark.parametrize("own", State)
@pytest.mark.parametrize("verb", [verb for verb in Verb if verb not in {*TARGET_VERBS, Verb.GIVEBACK}])
def test_every_operator_command_has_expected_outcome_in_every_state(verb, own):
    target, code = TABLE[verb].get(own, (SAME, REFUSED))
    after, effects = command(node(own, peer_for(own)), verb)
    assert own_state(after) is (own if target is SAME else target)
    assert reply_code(effects) is code
    if code is REFUSED:
        assert only(effects, fx.Persist) == []
        assert only(effects, fx.RunAction) == []


def test_refused_command_suggests_remedy():
    _, effects = command(node(State.STOP_FAILED), Verb.START)
    (reply,) = only(effects, fx.Reply)
    assert (
        reply.text == "svc1: cannot start from STOP_FAILED: end its resources by hand, or repair their stop, "
        "then retry"
    )


# -- against OpenHA --------------------------------------------------------------------------

REFUSES = "refuses"

OPENHA = {
    Verb.STOP: {2: 0, 8: 0},
    Verb.START: {},
    Verb.FREEZE_STOP: {0: 6, 2: 6, 4: 6, 5: 6},
    Verb.FREEZE_START: {2: 7},
    Verb.UNFREEZE: {6: 0, 7: 2},
    Verb.FORCE_STOP: dict.fromkeys(range(10), 0),
    Verb.FORCE_START: dict.fromkeys(range(10), 2),
}
"""`service -A`: own state before -> after, the peer permitting no start, scripts succeeding."""

DIFFERENT = {
    "already so: a verb whose effect holds is done": {
        (Verb.STOP, State.STOPPED),
        (Verb.STOP, State.FROZEN_STOP),
        (Verb.START, State.STARTED),
        (Verb.FREEZE_STOP, State.FROZEN_STOP),
        (Verb.FREEZE_START, State.FROZEN_START),
        (Verb.UNFREEZE, State.STOPPED),
        (Verb.UNFREEZE, State.STARTED),
    },
    "a start is under way: its end is waited for": {
        (Verb.START, State.STARTING),
        (Verb.FREEZE_START, State.STARTING),
    },
    "a true START_READY is an offer, not the frozen state of the same number": {
        (Verb.FREEZE_STOP, State.START_READY),
        (Verb.UNFREEZE, State.START_READY),
    },
    "from a state that nobody knows, freeze-stop stops first": {(Verb.FREEZE_STOP, State.UNKNOWN)},
    "FORCE_STOP can be frozen like any stopped state": {(Verb.FREEZE_STOP, State.FORCE_STOP)},
    "an action is under way: nothing is declared behind its back": {
        (Verb.FORCE_START, State.STARTING),
        (Verb.FORCE_START, State.STOPPING),
        (Verb.FORCE_STOP, State.STARTING),
        (Verb.FORCE_STOP, State.STOPPING),
    },
    "stopped, and offered again by the table in the same step": {(Verb.FORCE_STOP, State.START_READY)},
    "the peer is heard in START_READY: force-start is refused": {(Verb.FORCE_START, State.START_READY)},
}


def outcome_of(verb, own):
    """OpenHA's number of the state in which a verb ends, its actions succeeding, or `REFUSES`."""
    state, effects = command(node(own, peer_for(own)), verb)
    if reply_code(effects) is REFUSED:
        return REFUSES
    if own is State.STARTING:
        running = UNDER_WAY[own]
        event = ActionFinished("svc1", running.action_id, running.verb, ActionResult.DONE, Avail.UP)
        state, effects = step(state, event, NOW)
    state, effects = finish(state, effects)
    return int(own_state(state).openha)


@pytest.mark.parametrize("verb", OPENHA)
def test_operator_commands_give_same_result_as_in_openha_except_listed_differences(verb):
    differing = set()
    for own in State:
        theirs = OPENHA[verb].get(int(own.openha), REFUSES)
        if outcome_of(verb, own) != theirs:
            differing.add((verb, own))
    waiting = {(Verb.START, State.START_READY), (Verb.FREEZE_START, State.START_READY)}
    listed = {cell for cells in DIFFERENT.values() for cell in cells if cell[0] is verb}
    assert differing - waiting == listed


@pytest.mark.parametrize("own", [State.STOPPED, State.UNKNOWN])
@pytest.mark.parametrize("peer_state", [State.STOPPED, State.FROZEN_STOP])
def test_start_command_negotiates_with_peer_and_replies_when_started(own, peer_state):
    state = node(own, peer_state)
    state, effects = command(state, Verb.START)
    assert own_state(state) is State.START_READY
    assert reply_code(effects) is None
    beat = make_beat(state.config, [make_entry(peer_state, epoch=4)], acked=state.sequence)
    state, effects = receive(state, beat)
    assert own_state(state) is State.STARTING
    state, effects = finish(state, effects)
    assert (own_state(state), reply_code(effects)) == (State.STARTED, DONE)


@pytest.mark.parametrize("own", [State.STOPPED, State.UNKNOWN])
def test_start_command_starts_service_at_once_when_peer_is_silent(own):
    state, effects = command(node(own, State.STARTED, Liveness.UNKNOWN), Verb.START)
    assert own_state(state) is State.STARTING
    state, effects = finish(state, effects)
    assert (own_state(state), reply_code(effects)) == (State.STARTED, DONE)


@pytest.mark.parametrize(
    "peer_state", [s for s in State if s not in (State.STOPPED, State.FROZEN_STOP, State.START_READY)]
)
def test_start_is_refused_without_permission_from_peer(peer_state):
    state, effects = command(node(State.STOPPED, peer_state), Verb.START)
    assert (own_state(state), reply_code(effects)) == (State.STOPPED, REFUSED)
    assert "peer" in only(effects, fx.Reply)[0].text.partition("not started: ")[2]


def test_start_command_performs_takeover_that_was_waiting_for_operator():
    policies = Policies(wait_for_peer_s=0.0, takeover=TakeoverPolicy.ASK)
    state = node(State.STOPPED, State.STARTED, Liveness.UNKNOWN, policies)
    state, _ = command(state, Verb.START)
    assert own_state(state) is State.STARTING


@pytest.mark.parametrize(("gives_consent", "result"), [(True, State.STARTING), (False, State.STOPPED)])
def test_retry_takes_over_from_a_silent_peer_only_if_it_gives_consent(gives_consent, result):
    policies = Policies(wait_for_peer_s=0.0, takeover=TakeoverPolicy.ASK)
    state = node(State.START_FAILED, State.STARTED, Liveness.UNKNOWN, policies)
    state, effects = step(state, CommandGiven(1, "svc1", Verb.RETRY, gives_consent=gives_consent), NOW)
    state, effects = finish(state, effects, ActionResult.DONE, Avail.DOWN)
    for tenths in range(1, 60):  # a refusal waits for a peer whose state is unknown
        state, later_effects = step(state, Ticked(), NOW + tenths / 10)
        effects = (*effects, *later_effects)
    assert own_state(state) is result
    assert reply_code(effects) == (None if gives_consent else REFUSED)


def test_freeze_start_command_starts_stopped_service_and_freezes_it():
    state, effects = command(node(State.STOPPED, State.STARTED, Liveness.UNKNOWN), Verb.FREEZE_START)
    state, effects = finish(state, effects)
    assert (own_state(state), reply_code(effects)) == (State.FROZEN_START, DONE)
    assert state.instances["svc1"].freeze == Freeze("root", "a reason", "today")


@pytest.mark.parametrize("verb", [Verb.STOP, Verb.FREEZE_STOP])
def test_stop_command_that_fails_leaves_service_in_stop_failed_state(verb):
    state, effects = command(node(State.STARTED), verb)
    state, effects = finish(state, effects, ActionResult.FAILED, Avail.UP)
    assert (own_state(state), reply_code(effects)) == (State.STOP_FAILED, FAILED)
    assert state.instances["svc1"].freeze is None


@pytest.mark.parametrize("avail", [Avail.UP, Avail.MIXED, Avail.UNKNOWN])
def test_stop_that_exits_0_with_resource_still_active_counts_as_failed(avail):
    state, effects = command(node(State.STARTED), Verb.STOP)
    state, effects = finish(state, effects, ActionResult.DONE, avail)
    if avail is Avail.UNKNOWN:
        assert (own_state(state), reply_code(effects)) == (State.STOPPING, None)
        state, effects = finish(state, effects, ActionResult.DONE, avail)
    assert (own_state(state), reply_code(effects)) == (State.STOP_FAILED, FAILED)


@pytest.mark.parametrize("avail", [Avail.DOWN, Avail.MIXED])
def test_start_that_exits_0_with_resources_down_counts_as_failed(avail):
    state, effects = command(node(State.STOPPED, State.STARTED, Liveness.UNKNOWN), Verb.START)
    state, effects = finish(state, effects, ActionResult.DONE, avail)
    if avail is Avail.MIXED:
        state, effects = finish(state, effects, ActionResult.DONE, Avail.DOWN)
    assert (own_state(state), reply_code(effects)) == (State.START_FAILED, FAILED)


@pytest.mark.parametrize("avail", [Avail.UP, Avail.NOT_EVALUATED, Avail.UNKNOWN])
def test_start_that_exits_0_counts_as_started_unless_status_says_down(avail):
    state, effects = command(node(State.STOPPED, State.STARTED, Liveness.UNKNOWN), Verb.START)
    state, _ = finish(state, effects, ActionResult.DONE, avail)
    assert own_state(state) is State.STARTED


# -- protections -----------------------------------------------------------------------------

MAY_RUN = [State.STOPPING, State.STARTED, State.STARTING, State.START_READY, State.FROZEN_START]


@pytest.mark.parametrize("liveness", [Liveness.ALIVE, Liveness.ONE_WAY, Liveness.NOT_UNDERSTOOD])
@pytest.mark.parametrize("peer_state", MAY_RUN)
def test_force_start_is_refused_while_live_peer_may_run_service(peer_state, liveness):
    state = node(State.STOPPED, peer_state, liveness)
    after, effects = command(state, Verb.FORCE_START)
    assert (own_state(after), reply_code(effects)) == (State.STOPPED, REFUSED)
    _, effects = command(state, Verb.FORCE_START, force=True)
    assert reply_code(effects) is DONE


@pytest.mark.parametrize("peer_state", [s for s in State if s not in MAY_RUN])
def test_force_start_succeeds_when_peer_does_not_run_service(peer_state):
    state, effects = command(node(State.FROZEN_STOP, peer_state), Verb.FORCE_START)
    assert (own_state(state), reply_code(effects)) == (State.STARTED, DONE)
    assert only(effects, fx.RunAction) == []
    assert state.instances["svc1"].epoch == 7


@pytest.mark.parametrize("liveness", [Liveness.UNKNOWN, Liveness.UNPROVEN, Liveness.LEFT])
def test_force_start_succeeds_when_peer_is_silent(liveness):
    _, effects = command(node(State.STOPPED, State.STARTED, liveness), Verb.FORCE_START)
    assert reply_code(effects) is DONE


@pytest.mark.parametrize("avail", [Avail.UP, Avail.MIXED, Avail.UNKNOWN])
@pytest.mark.parametrize("own", [State.STARTED, State.STOP_FAILED, State.FROZEN_START])
def test_force_stop_is_refused_while_resources_may_be_up(own, avail):
    state, effects = command(node(own), Verb.FORCE_STOP)
    assert [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.VERIFY]
    state, effects = finish(state, effects, avail=avail)
    assert (own_state(state), reply_code(effects)) == (own, REFUSED)


@pytest.mark.parametrize("avail", [Avail.DOWN, Avail.NOT_EVALUATED])
@pytest.mark.parametrize(
    "own", [s for s in State if s not in (State.STOPPED, State.STARTING, State.STOPPING, State.START_READY)]
)
def test_force_stop_marks_service_stopped_if_its_resources_are_down(own, avail):
    state, effects = command(node(own), Verb.FORCE_STOP)
    state, effects = finish(state, effects, avail=avail)
    assert (own_state(state), reply_code(effects)) == (State.STOPPED, DONE)


def test_force_stop_with_force_option_skips_status_probe():
    state, effects = command(node(State.STARTED), Verb.FORCE_STOP, force=True)
    assert (own_state(state), reply_code(effects)) == (State.STOPPED, DONE)
    assert only(effects, fx.RunAction) == []


@pytest.mark.parametrize("own", [State.START_FAILED, State.STOP_FAILED, State.FORCE_STOP])
def test_freeze_stop_after_a_failure_is_refused_while_resources_may_be_up(own):
    """FROZEN_STOP permits the peer to start: it is not taken on the operator's word alone."""
    state, effects = command(node(own), Verb.FREEZE_STOP)
    refused, effects_refused = finish(state, effects, avail=Avail.UP)
    assert (own_state(refused), reply_code(effects_refused)) == (own, REFUSED)
    done, effects_done = finish(state, effects, avail=Avail.DOWN)
    assert (own_state(done), reply_code(effects_done)) == (State.FROZEN_STOP, DONE)
    assert done.instances["svc1"].freeze == Freeze("root", "a reason", "today")


# -- freezes ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("own", "verb", "frozen"),
    [
        (State.STARTED, Verb.FREEZE_START, State.FROZEN_START),
        (State.STOPPED, Verb.FREEZE_STOP, State.FROZEN_STOP),
        (State.STARTED, Verb.FREEZE_STOP, State.FROZEN_STOP),
    ],
)
def test_freeze_is_stored_with_user_time_and_reason(own, verb, frozen):
    state, effects = command(node(own), verb)
    persisted = only(effects, fx.Persist)
    state, effects = finish(state, effects)
    assert own_state(state) is frozen
    kept = (only(effects, fx.Persist) or persisted)[-1].stored.instances["svc1"]
    assert (kept.frozen_by, kept.frozen_reason, kept.frozen_wall) == ("root", "a reason", "today")
    state, _ = command(state, Verb.UNFREEZE)
    assert state.instances["svc1"].freeze is None


def test_unfreeze_starts_stopped_service_at_once_when_peer_is_silent():
    state, effects = command(node(State.FROZEN_STOP, State.STARTED, Liveness.UNKNOWN), Verb.UNFREEZE)
    assert own_state(state) is State.STARTING
    assert reply_code(effects) is DONE


def test_unfrozen_service_of_unknown_status_is_announced_as_unknown():
    state = node(State.FROZEN_STOP, State.STARTED, health=InstanceHealth(status_unknown=True))
    state, effects = command(state, Verb.UNFREEZE)
    assert announced(effects) is State.UNKNOWN
    assert reply_code(effects) is DONE


def test_waiting_operator_gets_error_when_start_request_to_peer_is_withdrawn():
    state, _ = command(node(State.STOPPED, State.STOPPED), Verb.START)
    beat = make_beat(state.config, [make_entry(State.STARTED, epoch=4, sequence=2)], acked=state.sequence)
    state, effects = receive(state, beat)
    assert (own_state(state), reply_code(effects)) == (State.STOPPED, FAILED)


def test_every_operator_waiting_for_same_start_gets_reply():
    state, effects = command(node(State.STOPPED, State.STARTED, Liveness.UNKNOWN), Verb.START)
    state, _ = command(state, Verb.FREEZE_START)
    state, effects = finish(state, effects)
    assert own_state(state) is State.FROZEN_START
    assert sorted(reply.code for reply in only(effects, fx.Reply)) == [DONE, FAILED]


def test_forced_stop_cancels_running_start():
    _, effects = command(node(State.STARTING), Verb.STOP, force=True)
    assert [cancel.action_id for cancel in only(effects, fx.CancelAction)] == [1]


def test_forced_stop_kills_process_that_blocks_running_stop():
    state, began = command(node(State.STARTED, State.STOPPED), Verb.STOP)
    _, effects = command(state, Verb.STOP)
    assert reply_code(effects) is REFUSED
    assert only(effects, fx.Reply)[0].text.endswith("wait for its end, or: hbmgr stop svc1 --force")
    state, effects = command(state, Verb.STOP, force=True)
    assert only(effects, fx.KillProgram) == [
        fx.KillProgram("svc1", "svc1", state.instances["svc1"].action.action_id)
    ]
    assert only(effects, fx.CancelAction) == []
    state, effects = finish(state, began)
    assert [reply.code for reply in only(effects, fx.Reply)] == [DONE, DONE]


# -- switch ----------------------------------------------------------------------------------


def switched():
    """A node that was ordered to switch its service to a peer that can take it, the stop done."""
    state, effects = command(node(State.STARTED, State.STOPPED), Verb.SWITCH)
    assert own_state(state) is State.STOPPING
    state, effects = finish(state, effects)
    assert reply_code(effects) is None
    return state


def peer_says(state, peer_state, sequence=60):
    """A beat of the peer that announces a state."""
    beat = make_beat(state.config, [make_entry(peer_state, epoch=8, sequence=sequence)], sequence)
    return receive(state, beat)


def test_node_does_not_restart_service_it_just_switched_away():
    state = switched()
    assert own_state(state) is State.STOPPED
    state, _ = step(state, Ticked(), NOW + 1.0)
    assert own_state(state) is State.STOPPED


@pytest.mark.parametrize(
    ("peer_state", "code"), [(State.STARTED, DONE), (State.START_FAILED, FAILED), (State.STARTING, None)]
)
def test_switch_command_returns_when_peer_has_started_service_or_failed_to(peer_state, code):
    _, effects = peer_says(switched(), peer_state)
    assert reply_code(effects) is code


@pytest.mark.parametrize(
    ("peer_state", "liveness"),
    [(s, Liveness.ALIVE) for s in State if s is not State.STOPPED]
    + [(State.STOPPED, v) for v in Liveness if v is not Liveness.ALIVE],
)
def test_switch_is_refused_unless_peer_is_alive_and_has_service_in_stopped_state(peer_state, liveness):
    state = node(State.STARTED, peer_state, liveness)
    _, effects = command(state, Verb.SWITCH)
    assert reply_code(effects) is REFUSED


# -- beside the services ---------------------------------------------------------------------


def test_unknown_service_error_lists_known_services():
    _, effects = command(node(State.STOPPED), Verb.START, service="svcl")
    (reply,) = only(effects, fx.Reply)
    assert (reply.code, reply.text) == (
        ExitCode.NOT_RUNNING,
        "svcl: no such service on this node (have svc1)",
    )


@pytest.mark.parametrize("phase", [Phase.RESTARTING, Phase.LEAVING, Phase.LEFT])
def test_stopping_daemon_accepts_no_command(phase):
    config = make_config()
    state = make_node(config, [make_instance(State.STOPPED)], make_peer(config), phase=phase, last_seq=999)
    _, effects = command(state, Verb.START)
    assert reply_code(effects) is REFUSED


def confirm(state, dead="deb2"):
    """An operator vouches for a node's death."""
    return step(state, PeerConfirmedDead(99, dead, "root", "unplugged"), NOW)


@pytest.mark.parametrize(
    "liveness", [Liveness.UNKNOWN, Liveness.UNPROVEN, Liveness.WAITING, Liveness.RESTARTING]
)
def test_services_of_silent_node_are_taken_over_at_once_when_it_is_confirmed_dead(liveness):
    state, effects = confirm(node(State.STOPPED, State.FROZEN_START, liveness))
    assert own_state(state) is State.STARTING
    assert reply_code(effects) is DONE
    assert "unplugged" in [j.reason for j in only(effects, fx.Journal)]


@pytest.mark.parametrize("liveness", [Liveness.ALIVE, Liveness.ONE_WAY])
def test_confirm_dead_command_is_refused_while_node_sends_heartbeats(liveness):
    state, effects = confirm(node(State.STOPPED, State.STARTED, liveness))
    assert (own_state(state), reply_code(effects)) == (State.STOPPED, REFUSED)


def test_confirm_dead_command_is_refused_for_node_that_is_not_a_peer():
    _, effects = confirm(node(State.STOPPED), "deb3")
    assert reply_code(effects) is ExitCode.NOT_RUNNING


def test_heartbeat_from_node_cancels_its_confirmed_dead_status():
    state, _ = confirm(node(State.FROZEN_STOP, State.STARTED, Liveness.UNKNOWN))
    assert state.peers["deb2"].confirmed_dead
    state, _ = peer_says(state, State.STARTED)
    assert not state.peers["deb2"].confirmed_dead
    assert state.peers["deb2"].liveness is Liveness.ALIVE

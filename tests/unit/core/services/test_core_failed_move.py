"""A planned move whose stop is refused or fails: the service stays, unless another node can have it."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionFinished, ActionResult, DaemonStopping, StopKind
from opensvc_hb.core.model.node_state import Lease, Liveness, Phase
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Verb
from opensvc_hb.core.model.target import TargetState, next_target
from opensvc_hb.core.services import failed_move
from opensvc_hb.core.step import step
from opensvc_hb.core.writers import next_start, pending_stop
from opensvc_hb.errors import NEEDS_A_PERSON, ExitCode
from tests.core_builders import (
    NOW,
    announced,
    answers,
    command,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    settled,
)

BUSY = (ActionResult.FAILED, Avail.MIXED, 1, "fs#1 is busy")
REFUSED = (ActionResult.NOT_RUN, Avail.UNKNOWN, 0, "a swap file")
KILLED = (ActionResult.FAILED, Avail.UNKNOWN, 0, "killed")
WELL = (ActionResult.DONE, Avail.UP)


def running(links=("net",)):
    config = make_config(links=links)
    peer = settled(make_peer(config, [make_entry(State.STOPPED)]))
    return make_node(config, [make_instance(State.STARTED)], peer, lease=Lease(NOW + 2.0))


def switching(**how):
    return command(running(**how), Verb.SWITCH)[0]


def own(state):
    return state.instances["svc1"]


def with_own(state, instance):
    return replace(state, instances={"svc1": instance})


def with_peer(state, **changes):
    return replace(state, peers={"deb2": replace(state.peers["deb2"], **changes)})


def end(state, how):
    action = own(state).action
    return step(state, ActionFinished("svc1", action.action_id, action.verb, *how), NOW)


def last_try(state):
    """The time for retries is over, and the stop fails once more."""
    return end(with_own(state, pending_stop.note_failure(own(state), retry_until=NOW)), BUSY)


def verbs(effects):
    return [action.verb for action in only(effects, fx.RunAction)]


@pytest.mark.parametrize(("verb", "force"), [(Verb.SWITCH, False), (Verb.SWITCH, True), (Verb.STOP, False)])
def test_switch_checks_preconditions_before_stopping_service_unless_forced(verb, force):
    """Other stops must not be refused."""
    (stop,) = only(command(running(), verb, force=force)[1], fx.RunAction)
    assert stop.checks_first is (verb is Verb.SWITCH and not force)


def test_failed_precondition_refuses_switch_and_service_keeps_running():
    state, effects = end(switching(), REFUSED)
    (reply,) = answers(effects)
    assert (reply.code, reply.text) == (ExitCode.REFUSED, f"svc1: {failed_move.RULES['B1']}: a swap file")
    assert (own(state).state, verbs(effects)) == (State.STARTED, [])
    assert only(effects, fx.SendNow)[0].beat.table[0].switch_request.endswith("a swap file")


def test_failed_stop_during_switch_is_retried_while_service_stays_in_stopping_state():
    state, effects = end(switching(), BUSY)
    (stop,) = only(effects, fx.RunAction)
    assert (stop.verb, stop.pause_s, stop.checks_first) == (ActionVerb.STOP, failed_move.TRY_GAP_S, False)
    assert stop.grace_s is None
    assert (own(state).state, answers(effects)) == (State.STOPPING, [])
    assert announced(end(state, (ActionResult.DONE, Avail.DOWN))[1]) is State.STOPPED


def test_stop_that_needs_an_operator_is_neither_retried_nor_followed_by_a_start():
    """The work that the stop has left would get a second copy next to it."""
    state, effects = end(switching(), (ActionResult.FAILED, Avail.MIXED, NEEDS_A_PERSON, "su may still run"))
    assert (own(state).state, verbs(effects)) == (State.STOP_FAILED, [])
    assert [reply.code for reply in answers(effects)] == [ExitCode.FAILED]


def test_failed_switch_returns_its_error_only_after_service_has_restarted_locally():
    state, effects = last_try(switching())
    assert (announced(effects), verbs(effects), answers(effects)) == (State.STARTED, [ActionVerb.START], [])
    (reply,) = answers(end(state, WELL)[1])
    assert (reply.code, reply.text) == (ExitCode.FAILED, f"svc1: {failed_move.RULES['B3']}: fs#1 is busy")


def test_hung_stop_is_retried_with_short_timeout_and_reported():
    state = switching()
    limit_s = state.config.services["svc1"].stop_limit_s
    state = with_own(state, replace(own(state), since=NOW - limit_s))
    hung = (ActionResult.FAILED, Avail.UP, 1, "")
    state, effects = end(state, hung)
    (again,) = only(effects, fx.RunAction)
    assert (again.verb, again.limit_s) == (ActionVerb.STOP, failed_move.STOP_RETRY_S)
    assert (again.grace_s, again.failed_rids) == (failed_move.LAST_GRACE_S, None)
    state, effects = end(with_own(state, pending_stop.note_failure(own(state), retry_until=NOW)), hung)
    assert verbs(effects) == [ActionVerb.START]
    assert answers(end(state, WELL)[1])[0].text.endswith(f"it did not finish within {limit_s:g} s")


def silent(state):
    peer = make_peer(state.config, [make_entry(State.STOPPED)], Liveness.UNKNOWN)
    return replace(state, peers={"deb2": peer})


OFF = next_target(None, TargetState.OFF, "deb1", "root", "", "")
DOUBTS = {
    "silent peer, no lease": silent,
    "old acknowledgement": lambda state: with_peer(state, trusted_until=NOW),
    "old table": lambda state: with_peer(state, table_current=False),
    "peer runs it": lambda state: with_peer(state, table={"svc1": make_entry(State.STARTED)}),
    "up by hand": lambda state: with_peer(
        state, table={"svc1": make_entry(State.STOPPED, resources_up=True)}
    ),
    "expired lease": lambda state: replace(state, lease=Lease(NOW - 0.1)),
    "guardian": lambda state: with_own(state, next_start.note_guardian_kill(own(state), NOW)),
    "target off": lambda state: with_own(state, replace(own(state), target=OFF)),
    "halt": lambda state: step(state, DaemonStopping(StopKind.LEAVE), NOW)[0],
}


@pytest.mark.parametrize("doubt", DOUBTS)
def test_service_is_not_restarted_after_failed_stop_if_it_may_run_elsewhere_or_must_stop(doubt):
    state, effects = last_try(DOUBTS[doubt](switching()))
    assert (own(state).state, verbs(effects)) == (State.STOP_FAILED, [])


def test_service_is_restarted_after_failed_stop_despite_silent_peer_while_lease_is_valid():
    """The peer would have to acquire the lease first."""
    assert verbs(last_try(silent(switching(links=("net", "dio"))))[1]) == [ActionVerb.START]


def test_node_leave_is_cancelled_if_a_service_does_not_stop():
    state, _ = last_try(step(running(), DaemonStopping(StopKind.TRY_LEAVE, 7), NOW)[0])
    state, effects = end(state, WELL)
    assert [(reply.command_id, reply.code) for reply in answers(effects)] == [(7, ExitCode.FAILED)]
    assert (state.phase, own(state).state) == (Phase.RUNNING, State.STARTED)


@pytest.mark.parametrize(
    ("signal", "phase"), [(StopKind.LEAVE, Phase.LEFT), (StopKind.RESTART, Phase.RESTARTING)]
)
def test_signal_during_a_leave_ends_the_daemon_despite_failed_stop(signal, phase):
    """systemd waits for the daemon's exit."""
    state, _ = step(running(), DaemonStopping(StopKind.TRY_LEAVE, 7), NOW)
    state, _ = last_try(step(state, DaemonStopping(signal), NOW)[0])
    assert (state.phase, own(state).state) == (phase, State.STOP_FAILED)


def test_stop_whose_worker_process_was_killed_is_repeated_once():
    state, _ = command(running(), Verb.FREEZE_STOP, now=NOW - 0.01)
    state, effects = end(state, KILLED)
    assert verbs(effects) == [ActionVerb.STOP]
    assert verbs(end(state, KILLED)[1]) == [ActionVerb.VERIFY]


def test_service_is_not_restarted_when_stop_ordered_by_resource_monitor_fails():
    state = switching()
    state = with_own(
        state, replace(own(state), pending_stop=replace(own(state).pending_stop, is_recovery=True))
    )
    assert own(end(state, BUSY)[0]).state is State.STOP_FAILED

"""Which node could take a service now, or why none could, and how each command uses that result."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.core.model.events import (
    ActionFinished,
    ActionResult,
    DaemonStopping,
    ResourcesReported,
    StopKind,
    Ticked,
)
from opensvc_hb.core.model.messages import CANNOT_START
from opensvc_hb.core.model.node_state import Lease, Liveness
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Status, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.peers.restart_promises import counted_from
from opensvc_hb.core.queries.summarise import summary_of
from opensvc_hb.core.queries.takeover_candidates import TakeoverReadiness, candidates, start_obstacles
from opensvc_hb.core.step import step
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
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

STOPPED = make_entry(State.STOPPED)
WRONG = replace(STOPPED, file_digest=CANNOT_START)
SCRIPT = "app#1: script /srv/web does not exist on this node"
HELD_OFF = "its lease expired, and not all that ran there has ended"
FROZEN = make_entry(State.FROZEN_STOP)
BLOCKED = [
    (Liveness.ALIVE, None, "deb2 does not have it, or has it disabled; there: hbmgr check"),
    (
        Liveness.ALIVE,
        WRONG,
        "deb2 cannot start it: its file there is gone or wrong, or another service has what it wants; "
        "there: hbmgr check",
    ),
    (
        Liveness.ALIVE,
        replace(WRONG, problem=SCRIPT),
        f"deb2 cannot start it: {SCRIPT}; there: hbmgr check",
    ),
    (
        Liveness.ALIVE,
        replace(STOPPED, problem=HELD_OFF),
        f"deb2 cannot start it: {HELD_OFF}; there: hbmgr status svc1",
    ),
    (Liveness.ALIVE, FROZEN, "it is frozen on deb2; there: hbmgr unfreeze svc1"),
    (
        Liveness.ALIVE,
        replace(FROZEN, problem="it is frozen in the agent"),
        "deb2: it is frozen in the agent; there: svcmgr -s svc1 thaw",
    ),
    (
        Liveness.ALIVE,
        make_entry(State.START_FAILED),
        "deb2 has it START_FAILED; there: hbmgr retry svc1",
    ),
    (Liveness.ALIVE, make_entry(State.STOP_FAILED), "deb2 has it STOP_FAILED; there: hbmgr retry svc1"),
    (Liveness.ALIVE, make_entry(State.UNKNOWN), "deb2 has it UNKNOWN; there: hbmgr status svc1"),
    (Liveness.ONE_WAY, STOPPED, "deb2 does not hear this node"),
    (Liveness.UNKNOWN, STOPPED, "deb2 is not heard"),
    (Liveness.LEFT, STOPPED, "deb2 has left"),
    (Liveness.RESTARTING, STOPPED, "deb2 is not heard while its daemon restarts"),
]
"""How the other node is, and why it cannot take the service."""


def runs_here(liveness, entry, **rest):
    """A node that runs a service, with the other one."""
    config = make_config(**rest)
    peer = make_peer(config, [] if entry is None else [entry], liveness)
    return make_node(config, [make_instance(State.STARTED)], settled(peer))


def stops(effects):
    """Whether a service is being stopped."""
    return [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.STOP]


def ended(state):
    """The stop that runs has succeeded: return the replies."""
    action_id = state.instances["svc1"].action.action_id
    done = ActionFinished("svc1", action_id, ActionVerb.STOP, ActionResult.DONE, Avail.DOWN)
    return step(state, done, NOW + 1.0)[1]


def test_switch_stops_nothing_for_a_node_whose_daemon_has_just_ended():
    state = runs_here(Liveness.ALIVE, STOPPED)
    peer = replace(state.peers["deb2"], promise=counted_from(NOW, 60.0))
    _, effects = command(replace(state, peers={"deb2": peer}), Verb.SWITCH)
    (reply,) = answers(effects)
    assert (reply.code, stops(effects)) == (ExitCode.REFUSED, False)
    assert "deb2 is not heard while its daemon restarts" in reply.text


@pytest.mark.parametrize(("liveness", "entry", "why"), BLOCKED)
def test_impossible_switch_stops_nothing_and_gives_reason(liveness, entry, why):
    state, effects = command(runs_here(liveness, entry), Verb.SWITCH)
    if entry is None:  # its file may be on its way there
        state, effects = step(state, ResourcesReported("svc1", Avail.UP), NOW + 6.0)
        assert state.instances["svc1"].state is State.STARTED
        return
    (reply,) = answers(effects)
    assert (reply.code, stops(effects)) == (ExitCode.REFUSED, False)
    assert reply.text == f"svc1: it stays here, since nobody could take it: {why}"


@pytest.mark.parametrize(("liveness", "entry", "why"), BLOCKED)
def test_freeze_stop_command_stops_service_and_warns_if_no_node_can_take_over(liveness, entry, why):
    """Scripts rely on it."""
    state, effects = command(runs_here(liveness, entry), Verb.FREEZE_STOP)
    assert stops(effects)
    (reply,) = answers(ended(state))
    assert reply.code is ExitCode.DONE
    assert reply.text.endswith(f"; nobody takes it now: {why}")


@pytest.mark.parametrize(("liveness", "entry", "why"), BLOCKED)
def test_leave_warns_of_services_that_will_be_down_before_stopping_them(liveness, entry, why):
    _state, effects = step(runs_here(liveness, entry), DaemonStopping(StopKind.LEAVE), NOW)
    assert stops(effects)
    entries = [e for e in only(effects, fx.Journal) if e.service == "svc1" and e.kind == "alarm"]
    assert entries[0].text == "it will be down: this node leaves, and no other takes it"
    assert entries[0].reason == why


@pytest.mark.parametrize(("liveness", "entry", "why"), BLOCKED)
@pytest.mark.parametrize("action", [MonitorAction.FREEZE_STOP, MonitorAction.SWITCH, MonitorAction.REBOOT])
def test_resource_monitor_stops_nothing_without_takeover_candidate(liveness, entry, why, action):
    state = runs_here(liveness, entry)
    service = state.config.services["svc1"]
    watched = replace(service, monitoring=Monitoring((Monitored("app#1"),), action))
    state = replace(state, config=replace(state.config, services={"svc1": watched}))
    dead = ResourcesReported("svc1", Avail.MIXED, (ResourceStatus("app#1", Status.DOWN),))
    for _ in range(3):
        state, effects = step(state, dead, NOW)
        assert not only(effects, (fx.RunAction, fx.ResetNode)), why
    assert state.instances["svc1"].state is State.STARTED


def test_node_with_service_stopped_and_nothing_blocking_start_is_takeover_candidate():
    state = runs_here(Liveness.ALIVE, STOPPED)
    assert [each.readiness for each in candidates(state, "svc1")] == [TakeoverReadiness.READY]
    assert start_obstacles(state, state.instances["svc1"]) == {"deb1": "", "deb2": ""}
    assert stops(command(state, Verb.SWITCH)[1])


def test_missing_start_prerequisite_is_announced_to_peer_but_does_not_block_start():
    state = make_node(make_config(), [make_instance(State.STOPPED)], make_peer(make_config(), [STOPPED]))
    state = replace(state, instances={"svc1": replace(state.instances["svc1"], state=State.FROZEN_STOP)})
    report = ResourcesReported("svc1", Avail.DOWN, failed=(), missing=SCRIPT)
    state, effects = step(state, report, NOW)
    (sent,) = only(effects, fx.SendNow)
    assert (sent.beat.table[0].file_digest, sent.beat.table[0].problem) == (CANNOT_START, SCRIPT)
    state, _ = step(state, replace(report, missing=""), NOW)
    assert state.instances["svc1"].health.missing_prerequisite == ""


def test_node_blocked_by_stuck_stop_announces_that_it_cannot_start_services():
    config = make_config(services=("svc1", "svc2"))
    failed = make_instance(State.STOP_FAILED, resources=Avail.UP)
    state = make_node(config, [failed, make_instance(State.STOPPED, "svc2")], make_peer(config))
    assert [entry.problem for entry in summary_of(state).table] == ["", ""]
    state = replace(state, lease=Lease(NOW - 1.0, is_expired=True), summary=summary_of(state))
    assert [entry.problem for entry in summary_of(state).table] == ["", HELD_OFF]
    assert start_obstacles(state, state.instances["svc2"])["deb1"] == HELD_OFF
    ended = {**state.instances, "svc1": make_instance(State.STOPPED)}
    state, _effects = step(replace(state, instances=ended), Ticked(), NOW)
    assert [entry.problem for entry in summary_of(state).table] == ["", ""]

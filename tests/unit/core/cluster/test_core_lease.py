"""The lease, step by step: what renews it, what its end does, how a silent peer's is claimed."""

from dataclasses import replace

import pytest

from opensvc_hb.core.lease.renewal import guarded_services
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import LeasePolicy, Policies, TakeoverPolicy
from opensvc_hb.core.model.events import (
    ActionFinished,
    ActionResult,
    ConfigurationChanged,
    DaemonStarted,
    DaemonStopping,
    GuardianActed,
    LinkDrained,
    PeerConfirmedDead,
    ResourcesReported,
    SlotView,
    SlotWritten,
    StopKind,
    Stored,
    StoredInstance,
    Ticked,
)
from opensvc_hb.core.model.guardian_schedule import END_SHARE, RECHECK_S
from opensvc_hb.core.model.instance import PendingStop, Purpose, RunningAction
from opensvc_hb.core.model.messages import repeat_beat, table_digest
from opensvc_hb.core.model.node_state import Lease, Liveness, PeerAck, Phase, Sent, SlotWrite, new_node
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Verb
from opensvc_hb.core.queries.silence_times import claimable_at
from opensvc_hb.core.services.negotiation import apply_verdict, matching_rule
from opensvc_hb.core.step import step, steps
from opensvc_hb.core.turn import Turn
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    TIMEOUT_S,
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
    settled,
)

LINKS = ("net", "dio")
OWN_SLOT = "dio:/dev/shared:0"
PEER_SLOT = "dio:/dev/shared:10"
PEER_NET = "net:eth0:239.131.50.10:1244"
HOLD_S = END_SHARE * TIMEOUT_S


def config(**policies):
    """Two nodes with a network and a disk."""
    return make_config(links=LINKS, policies=Policies(wait_for_peer_s=0.0, **policies))


def awake(state, now):
    """The state of a daemon that was not stalled until `now`."""
    return replace(state, step_at=now - 0.01)


def tick(state, now):
    return step(awake(state, now), Ticked(), now)


def running(until=NOW + HOLD_S, peer_liveness=Liveness.UNKNOWN, state=State.STARTED, policies=None, **rest):
    """A node that runs svc1, its lease good until `until`."""
    made = config(**(policies or {}))
    entries = [make_entry(State.STOPPED)] if peer_liveness is Liveness.ALIVE else []
    peer = make_peer(made, entries, peer_liveness, ack=PeerAck(150))
    instance = make_instance(state, epoch=3, highest_epoch=3)
    return make_node(made, [instance], peer, lease=Lease(until, until - HOLD_S, "its slot"), **rest)


def seen(read_at, unchanged_since=NOW - 100 * TIMEOUT_S, digest=b"same", problem="", timeout_s=0.0):
    """What a listener tells of the peer's slot."""
    return SlotView(read_at, unchanged_since, digest, problem, timeout_s)


def idle(slot=None, peer=None, **policies):
    """A node without svc1, whose peer has been silent for long."""
    made = config(**policies)
    peer = peer or make_peer(made, [make_entry(State.STARTED, 3)], Liveness.UNKNOWN, slot=slot)
    return make_node(made, [make_instance(State.STOPPED)], peer, lease=Lease(NOW + 1, NOW, "its slot"))


def rule_of(state, now=NOW):
    """The row that holds svc1."""
    return matching_rule(state, state.instances["svc1"], now).id


def drained(state, slot, now, effects):
    """Both listeners answer the question in `effects`."""
    token = only(effects, fx.DrainLinks)[-1].token
    return steps(state, (LinkDrained(PEER_NET, token), LinkDrained(PEER_SLOT, token, slot)), now)


# -- ours ---------------------------------------------------------------------------------------


def test_verified_disk_write_renews_lease_counted_from_when_write_began():
    state, effects = step(running(), SlotWritten(OWN_SLOT, 7, 200, NOW + 0.9), NOW + 1.0)
    assert state.lease.until == NOW + 0.9 + HOLD_S
    assert only(effects, fx.ArmGuardian)[0].until == state.lease.until


@pytest.mark.parametrize(
    "event",
    [
        SlotWritten(PEER_SLOT, 7, 200, NOW + 0.9),
        SlotWritten(OWN_SLOT, 6, 200, NOW + 0.9),
        SlotWritten("dio:/dev/other:0", 7, 200, NOW + 0.9),
    ],
    ids=["another slot", "an earlier life", "another disk"],
)
def test_lease_is_renewed_only_by_own_disk_heartbeat_written_by_current_daemon(event):
    state, _ = step(running(), event, NOW + 1.0)
    assert state.lease.until == NOW + HOLD_S


def test_acknowledged_heartbeat_renews_lease_from_its_send_time():
    state = running(
        peer_liveness=Liveness.ALIVE, sent_beats=(Sent(198, NOW - 1.5), Sent(200, NOW)), sequence=200
    )
    state = replace(state, lease=Lease(NOW + 0.5, NOW - 2.5, "before"))
    beat = make_beat(state.config, [make_entry(State.STOPPED)], acked=199)
    after, _ = receive(state, beat, NOW + 0.1)
    assert after.lease.until == pytest.approx(NOW - 1.5 + HOLD_S)


def test_an_older_acknowledgement_never_shortens_the_lease():
    state = running(peer_liveness=Liveness.ALIVE, sent_beats=(Sent(150, NOW - 2.0), Sent(200, NOW)))
    beat = make_beat(state.config, [make_entry(State.STOPPED)], acked=160)
    after, _ = receive(state, beat, NOW + 0.1)
    assert after.lease.until == NOW + HOLD_S


def test_lease_expiry_stops_local_services():
    state, effects = tick(running(), NOW + HOLD_S)
    assert announced(effects) is State.STOPPING
    (action,) = only(effects, fx.RunAction)
    assert action.verb is ActionVerb.STOP
    assert state.instances["svc1"].action.purpose is Purpose.LEASE
    entry = next(e for e in only(effects, fx.Journal) if e.rule == "L1")
    assert ("lease", "3.0 s old, by its slot") in entry.inputs
    (guard,) = only(effects, fx.ArmGuardian)
    assert guard.ending == ("svc1",)
    assert guard.until == NOW + HOLD_S


@pytest.mark.parametrize(("share", "verb"), [(0.86, ActionVerb.STOP), (0.88, ActionVerb.VERIFY)])
def test_daemon_begins_no_service_stop_after_self_fencing_deadline_has_passed(share, verb):
    """The peer may start the service before such a stop has ended."""
    _state, effects = tick(running(), NOW + share * TIMEOUT_S)
    assert [action.verb for action in only(effects, fx.RunAction)] == [verb]


@pytest.mark.parametrize(("share", "verb"), [(0.86, ActionVerb.STOP), (0.88, ActionVerb.VERIFY)])
@pytest.mark.parametrize("typed", [Verb.STOP, Verb.FREEZE_STOP])
def test_operator_stop_after_self_fencing_deadline_only_probes_service_status(typed, share, verb):
    state, _ = step(running(), Ticked(), NOW)
    now = NOW + share * TIMEOUT_S
    _state, effects = command(awake(state, now), typed, now)
    assert [action.verb for action in only(effects, fx.RunAction)] == [verb]


def test_timer_is_set_for_lease_expiry():
    _, effects = step(running(next_beat_at=NOW + 100.0), Ticked(), NOW + 0.1)
    assert only(effects, fx.ArmTimer)[0].at <= NOW + HOLD_S


def test_events_queued_during_node_pause_do_not_renew_expired_lease():
    """The write that is reported after the pause may be older than the peer's claim."""
    events = (SlotWritten(OWN_SLOT, 7, 200, NOW + HOLD_S - 0.1),)
    state, effects = steps(running(), events, NOW + HOLD_S + 0.5)
    assert state.lease.is_expired
    state, effects = step(state, Ticked(), NOW + HOLD_S + 0.5 + RECHECK_S)
    assert announced(effects) is State.STOPPING
    assert state.lease.is_expired


def test_expired_lease_is_renewed_only_after_services_stopped():
    state, effects = tick(running(), NOW + HOLD_S)
    (action,) = only(effects, fx.RunAction)
    state, _ = step(state, SlotWritten(OWN_SLOT, 7, 220, NOW + HOLD_S + 0.1), NOW + HOLD_S + 0.2)
    assert state.lease.is_expired
    ended = ActionFinished("svc1", action.action_id, ActionVerb.STOP, ActionResult.DONE, Avail.DOWN)
    state, effects = step(state, ended, NOW + HOLD_S + 0.5)
    assert state.instances["svc1"].state is State.STOPPED
    assert not state.lease.is_expired
    assert only(effects, fx.ArmGuardian)[-1].services == ()
    state, _ = step(state, SlotWritten(OWN_SLOT, 7, 221, NOW + HOLD_S + 0.6), NOW + HOLD_S + 0.7)
    assert state.lease.until == NOW + HOLD_S + 0.6 + HOLD_S


def test_disk_writes_made_while_services_stop_renew_lease_once_they_have_stopped():
    now = NOW + HOLD_S
    state, effects = tick(running(), now)
    (action,) = only(effects, fx.RunAction)
    for number in range(10):  # the stop takes its time, and beats go on
        now += 1.0
        state, _ = step(state, SlotWritten(OWN_SLOT, 7, 220 + number, now - 0.1), now)
    ended = ActionFinished("svc1", action.action_id, ActionVerb.STOP, ActionResult.DONE, Avail.DOWN)
    state, effects = step(state, ended, now + 0.01)
    assert state.lease.until == now - 0.1 + HOLD_S
    state, effects = drained(state, seen(now + 0.02), now + 0.02, effects)
    assert [e.verb for e in only(effects, fx.RunAction)] == [ActionVerb.START]
    assert only(effects, fx.CancelAction) == []


@pytest.mark.parametrize(("links", "is_dead"), [(("net",), False), (("net",), True), (("net", "dio"), True)])
def test_without_disk_peer_acks_received_while_services_stop_renew_lease(links, is_dead):
    made = make_config(links=links)
    peer = make_peer(made, [make_entry(State.STARTED, 2)], Liveness.UNKNOWN, confirmed_dead=is_dead)
    own = make_instance(State.STARTED, epoch=3, highest_epoch=3)
    now = NOW + HOLD_S + 0.1
    state = make_node(made, [own], peer, lease=Lease(NOW + HOLD_S, NOW, "a beat"), next_beat_at=now + 0.1)
    state, effects = step(state, Ticked(), now)
    (stop,) = only(effects, fx.RunAction)
    assert stop.at_once
    while now < NOW + 20.0:
        now += 0.25
        state, _ = step(state, Ticked(), now)
    ended = ActionFinished("svc1", stop.action_id, ActionVerb.STOP, ActionResult.DONE, Avail.DOWN)
    state, effects = step(state, ended, now + 0.2)
    assert state.instances["svc1"].state is State.STARTING
    assert only(effects, fx.CancelAction) == []


def test_nothing_starts_while_own_lease_is_expired():
    made = config()
    peer = settled(make_peer(made, [make_entry(State.STOPPED)], Liveness.ALIVE))
    old = Lease(NOW - 1, NOW - 1 - HOLD_S, "its slot")
    turn = Turn(make_node(made, [make_instance(State.START_READY)], peer, lease=old), NOW)
    apply_verdict(turn, "svc1")
    state, effects = turn.close()
    assert only(effects, fx.RunAction) == []
    state, _ = step(state, SlotWritten(OWN_SLOT, 7, 201, NOW + 0.02), NOW + 0.03)
    state, effects = step(state, Ticked(), NOW + 0.01 + made.beat_interval_s)
    assert [e.verb for e in only(effects, fx.RunAction)] == [ActionVerb.START]
    assert only(effects, fx.CancelAction) == []


def test_stop_action_killed_by_guardian_process_counts_as_success_if_resources_are_down():
    state, effects = tick(running(), NOW + HOLD_S)
    (action,) = only(effects, fx.RunAction)
    ended = ActionFinished(
        "svc1", action.action_id, ActionVerb.STOP, ActionResult.FAILED, Avail.DOWN, 137, "killed"
    )
    state, _ = step(state, ended, NOW + HOLD_S + 1.0)
    assert state.instances["svc1"].state is State.STOPPED


@pytest.mark.parametrize(
    ("avail", "state"),
    [(Avail.DOWN, State.STOPPED), (Avail.UP, State.STOP_FAILED), (Avail.UNKNOWN, State.STOP_FAILED)],
)
def test_stop_action_killed_by_guardian_process_is_followed_by_status_probe(avail, state):
    ending, _ = tick(running(), NOW + HOLD_S)
    killed = ActionFinished(
        "svc1", ending.instances["svc1"].action.action_id, ActionVerb.STOP, ActionResult.FAILED, Avail.UNKNOWN
    )
    after, effects = step(ending, killed, NOW + HOLD_S + 0.5)
    (action,) = only(effects, fx.RunAction)
    assert (action.verb, after.instances["svc1"].state) == (ActionVerb.VERIFY, State.STOPPING)
    seen_then = ActionFinished("svc1", action.action_id, ActionVerb.VERIFY, ActionResult.DONE, avail)
    after, _ = step(after, seen_then, NOW + HOLD_S + 1.0)
    assert after.instances["svc1"].state is state


@pytest.mark.parametrize("is_stopping", [True, False])
def test_verify_that_began_before_guardian_stopped_service_is_replaced(is_stopping):
    """Its outdated result made the instance STOP_FAILED, and the peer alarmed that it ran on both nodes."""
    state = running(state=State.STOPPING)
    action = RunningAction(41, ActionVerb.VERIFY, Purpose.LEASE, State.STOPPED, NOW)
    if not is_stopping:
        state = stop_failed(Purpose.LEASE)
        action = replace(action, purpose=Purpose.PROBE, success_state=State.STOP_FAILED)
    state = replace(state, instances={"svc1": replace(state.instances["svc1"], action=action)})
    acted = GuardianActed(("svc1",), "the guardian has stopped svc1 in 0.6 s", alarm=False)
    state, effects = step(state, acted, NOW + 0.2)
    assert only(effects, fx.CancelAction) == [fx.CancelAction("svc1", 41)]
    (verify,) = only(effects, fx.RunAction)
    outdated = ActionFinished("svc1", 41, ActionVerb.VERIFY, ActionResult.DONE, Avail.MIXED)
    state, _ = step(state, outdated, NOW + 0.3)
    assert state.instances["svc1"].state is (State.STOPPING if is_stopping else State.STOP_FAILED)
    state, _ = step(state, replace(outdated, action_id=verify.action_id, avail=Avail.DOWN), NOW + 0.4)
    assert state.instances["svc1"].state is State.STOPPED


def stop_failed(purpose):
    """svc1 whose stop for this purpose has left something here."""
    state = running(state=State.STOPPING)
    action = RunningAction(41, ActionVerb.STOP, purpose, State.STOPPED, NOW - 1)
    ends_as = None if purpose is Purpose.OPERATOR else State.STOPPED
    stopping = replace(state.instances["svc1"], action=action, pending_stop=PendingStop(final_state=ends_as))
    ended = ActionFinished("svc1", 41, ActionVerb.STOP, ActionResult.FAILED, Avail.MIXED, 1, "killed")
    return step(replace(state, instances={"svc1": stopping}), ended, NOW + 0.1)[0]


@pytest.mark.parametrize(
    "news",
    [
        GuardianActed(("svc1",), "the guardian has stopped svc1 in 4.7 s", alarm=False),
        GuardianActed(("svc1",), "the guardian finds nothing left of svc1", alarm=False),
        ResourcesReported("svc1", Avail.DOWN),
    ],
)
def test_service_found_down_after_failed_stop_becomes_stopped(news):
    state = stop_failed(Purpose.LEASE)
    state, effects = step(state, news, NOW + 0.2)
    (action,) = only(effects, fx.RunAction)
    assert (action.verb, state.instances["svc1"].state) == (ActionVerb.VERIFY, State.STOP_FAILED)
    seen_then = ActionFinished("svc1", action.action_id, ActionVerb.VERIFY, ActionResult.DONE, Avail.DOWN)
    assert step(state, seen_then, NOW + 0.3)[0].instances["svc1"].state is State.STOPPED


@pytest.mark.parametrize("verified", [True, False])
@pytest.mark.parametrize(("after_s", "state"), [(0.5, State.STOPPED), (30.0, State.START_FAILED)])
def test_start_action_killed_by_guardian_process_is_retried(after_s, state, verified):
    node = running(state=State.STOPPING)
    before = replace(node.instances["svc1"], verified=verified)
    node = replace(node, instances={"svc1": before})
    killed = GuardianActed(("svc1",), "the guardian kills svc1")
    node, _ = step(node, killed, NOW + 0.1)
    action = RunningAction(41, ActionVerb.START, Purpose.RULE, State.STARTED, NOW + 0.2)
    starting = replace(node.instances["svc1"], state=State.STARTING, action=action, verified=True)
    lease = replace(node.lease, until=NOW + 60.0, is_expired=False)
    node = replace(node, instances={"svc1": starting}, lease=lease)
    failed = ActionFinished("svc1", 41, ActionVerb.START, ActionResult.FAILED, Avail.UNKNOWN, 1, "killed")
    after, _ = step(node, failed, NOW + after_s)
    assert after.instances["svc1"].state is State.STOPPING
    assert after.instances["svc1"].action.success_state is state


def test_failed_operator_stop_is_not_retried_automatically():
    state = stop_failed(Purpose.OPERATOR)
    assert guarded_services(state)
    acted = GuardianActed(("svc1",), "the guardian has stopped svc1 in 4.7 s", alarm=False)
    state, effects = step(state, acted, NOW + 0.2)
    (action,) = only(effects, fx.RunAction)
    seen_then = ActionFinished("svc1", action.action_id, ActionVerb.VERIFY, ActionResult.DONE, Avail.DOWN)
    state, _ = step(state, seen_then, NOW + 0.4)
    assert (state.instances["svc1"].state, guarded_services(state)) == (State.STOP_FAILED, ())


def test_lease_expiry_cancels_running_start_and_stops_service():
    state = running(state=State.STARTING)
    action = RunningAction(41, ActionVerb.START, Purpose.RULE, State.STARTED, NOW - 1)
    starting = replace(state.instances["svc1"], action=action)
    state = replace(state, instances={"svc1": starting})
    state, effects = tick(state, NOW + HOLD_S)
    assert [e.action_id for e in only(effects, fx.CancelAction)] == [41]
    ended = ActionFinished("svc1", 41, ActionVerb.START, ActionResult.TIMED_OUT, Avail.MIXED, 1, "cancelled")
    state, effects = step(state, ended, NOW + HOLD_S + 0.1)
    assert only(effects, fx.RunAction)[0].verb is ActionVerb.STOP
    assert state.instances["svc1"].action.purpose is Purpose.LEASE


def test_without_lease_disk_self_fencing_deadline_is_extended_by_each_sent_heartbeat():
    made = make_config()
    instance = make_instance(State.STARTED)
    state = make_node(made, [instance], make_peer(made, liveness=Liveness.UNKNOWN), next_beat_at=NOW)
    state, effects = step(state, Ticked(), NOW)
    assert only(effects, fx.ArmGuardian)[0].until == NOW + HOLD_S
    assert rule_of(state, NOW + HOLD_S + 0.1) == "L2"
    _, effects = tick(state, NOW + HOLD_S + 0.1)
    assert announced(effects) is State.STOPPING


def test_service_stopped_by_guardian_becomes_stopped_despite_late_lease_renewal():
    state = running(NOW + 2 * HOLD_S)
    acted = GuardianActed(("svc1",), "not renewed for 0.2 s of 0.3 s: the guardian stops svc1")
    state, effects = step(state, acted, NOW)
    assert announced(effects) is State.STOPPING
    (action,) = only(effects, fx.RunAction)
    assert action.verb is ActionVerb.STOP
    assert next(e.text for e in only(effects, fx.Journal) if e.kind == "alarm") == acted.text
    again, effects = step(state, acted, NOW + 0.1)
    assert not only(effects, fx.RunAction)
    done = ActionFinished("svc1", action.action_id, ActionVerb.STOP, ActionResult.DONE, Avail.DOWN, 0, "")
    state, _ = step(again, done, NOW + 0.2)
    assert state.instances["svc1"].state is State.STOPPED


@pytest.mark.parametrize("state", [State.STOPPED, State.FROZEN_STOP, State.STOP_FAILED])
def test_guardian_report_about_already_stopped_service_is_only_logged(state):
    after, effects = step(running(state=state), GuardianActed(("svc1",), "it killed them"), NOW)
    assert after.instances["svc1"].state is state
    assert not only(effects, fx.RunAction)
    assert "it killed them" in [e.text for e in only(effects, fx.Journal)]


def test_successful_stop_by_guardian_process_is_logged_without_alarm():
    event = GuardianActed(("svc1",), "the guardian has stopped svc1 in 0.1 s", alarm=False)
    after, effects = step(running(), event, NOW)
    assert after.instances["svc1"].state is State.STARTED
    assert not only(effects, fx.RunAction)


def test_heartbeats_renew_lease_when_all_peers_are_confirmed_dead():
    state = running()
    peer = replace(state.peers["deb2"], confirmed_dead=True)
    state = replace(state, peers={"deb2": peer}, next_beat_at=NOW + 1.0)
    state, effects = step(state, Ticked(), NOW + 1.0)
    assert state.instances["svc1"].state is State.STARTED
    assert only(effects, fx.ArmGuardian)[0].until == NOW + 1.0 + HOLD_S


def test_start_after_peer_is_confirmed_dead_is_not_cancelled_by_earlier_lease_expiry():
    state = replace(idle(), lease=Lease(NOW - 100.0, NOW - 103.0, "its slot"))
    state, effects = step(state, PeerConfirmedDead(1, "deb2", "root", "seen dead"), NOW + 0.1)
    assert announced(effects) is State.STARTING
    assert only(effects, fx.CancelAction) == []


def test_lease_can_be_disabled_in_config():
    assert config(lease=LeasePolicy.NO).lease_links == {}
    assert set(config().lease_links) == {"deb1", "deb2"}


def test_without_lease_self_fencing_deadline_is_extended_only_after_heartbeat_is_sent():
    """A daemon that stands still between the two has been silent since its beat before."""
    services = ("svc1", "svc2")
    made = make_config(services=services)
    entries = [make_entry(State.STOPPED, service=name) for name in services]
    state = make_node(
        made, [make_instance(State.STARTED, name) for name in services], make_peer(made, entries)
    )
    state, effects = step(state, Ticked(), NOW + 0.6)
    first = only(effects, fx.ArmGuardian)[-1]
    assert first.until == NOW + 0.6 + HOLD_S
    made = make_config(services=(*services, "svc3"))
    state, effects = step(state, ConfigurationChanged(made), NOW + 0.9)
    behind = only(effects, fx.ArmGuardian)[-1]
    assert first.until < behind.until
    assert behind.until == NOW + 0.9 + HOLD_S
    assert effects.index(only(effects, fx.SendNow)[0]) < effects.index(behind)


# -- another T ------------------------------------------------------------------------------------


def with_timeout(state, timeout_s, now):
    """The monitor file has another timeout."""
    return step(state, ConfigurationChanged(make_config(links=LINKS, timeout_s=timeout_s)), now)


def test_reduced_heartbeat_timeout_shortens_own_lease_before_it_is_announced():
    state, effects = with_timeout(running(), 1.0, NOW + 0.1)
    assert state.lease.until == pytest.approx(NOW + 0.1 + END_SHARE * 1.0)
    kinds = [type(effect) for effect in effects]
    assert kinds.index(fx.ArmGuardian) < kinds.index(fx.SendNow)
    (order,) = only(effects, fx.ArmGuardian)
    assert (order.until, order.timeout_s) == (state.lease.until, 1.0)


@pytest.mark.parametrize("by", ["acknowledgement", "slot"])
def test_longer_timeout_applies_from_first_heartbeat_that_announces_it(by):
    state, effects = with_timeout(running(peer_liveness=Liveness.ALIVE), 50.0, NOW + 0.1)
    (order,) = only(effects, fx.ArmGuardian) or [state.guarded]
    assert (order.until, order.timeout_s) == (NOW + HOLD_S, TIMEOUT_S)

    def renewed(sequence, now):
        if by == "slot":
            return step(state, SlotWritten(OWN_SLOT, 7, sequence, NOW + 0.1), now)
        return receive(state, make_beat(state.config, [make_entry(State.STOPPED)], acked=sequence), now)

    before, _ = renewed(200, NOW + 0.2)
    assert before.lease.until <= NOW + 0.1 + HOLD_S
    after, effects = renewed(201, NOW + 0.2)
    assert after.lease.until == pytest.approx(NOW + 0.1 + END_SHARE * 50.0, abs=0.3)
    assert only(effects, fx.ArmGuardian)[-1].timeout_s == 50.0


def test_restarted_daemon_keeps_previous_timeout_for_inherited_self_fencing_deadline():
    made = make_config(links=LINKS, timeout_s=50.0)
    stored = Stored(6, {"svc1": StoredInstance(State.STARTED, 9, 3, 3)})
    event = DaemonStarted(made, stored, False, NOW + 1.0, TIMEOUT_S, (("svc1", "svc1"),))
    _, effects = step(new_node(made), event, NOW)
    (order,) = only(effects, fx.ArmGuardian)
    assert (order.until, order.timeout_s) == (NOW + 1.0, TIMEOUT_S)


def test_restarted_node_waits_out_peer_timeout_it_had_acknowledged_before_taking_lease():
    """The other's slot may be older than that: its disk hangs."""
    state = idle(peer=make_peer(config(), [make_entry(State.STARTED, 3)]))
    beat = make_beat(state.config, [make_entry(State.STARTED, 3)], longest_timeout_s=50.0)
    _, effects = receive(state, beat, NOW + 0.1)
    (persist,) = only(effects, fx.Persist)
    begun, _ = step(new_node(state.config), DaemonStarted(state.config, persist.stored, False), NOW + 1.0)
    assert claimable_at(begun, begun.peers["deb2"]) == NOW + 51.0


# -- maintenance and restarts ---------------------------------------------------------------------


def frozen(**rest):
    """svc1 frozen started; the peer is alive."""
    state = running(peer_liveness=Liveness.ALIVE)
    instance = make_instance(State.FROZEN_START, epoch=3, highest_epoch=3, **rest)
    return replace(state, instances={"svc1": instance})


def make_beat_table(state):
    """Our table, as a node with svc1 in this state announces it."""
    return (make_entry(state, 3, sequence=0, highest_epoch=3),)


def acknowledging(made, sequence, digest):
    """A beat of the peer, which has svc1 stopped, processed ours of `sequence` and holds that table of us."""
    beat = make_beat(made, [make_entry(State.STOPPED)], acked=sequence)
    return replace(beat, acks=tuple(replace(each, table_digest=digest) for each in beat.acks))


def test_service_in_maintenance_acknowledged_by_all_peers_survives_lease_expiry():
    state = frozen(freeze_seq=199)
    beat = acknowledging(state.config, 199, table_digest(make_beat_table(State.FROZEN_START)))
    state, effects = receive(state, beat, NOW + 0.1)
    assert only(effects, fx.Persist)[0].stored.instances["svc1"].lease_exempt
    assert not any(guard.services for guard in only(effects, fx.ArmGuardian))
    state, _ = step(state, Ticked(), NOW + 10 * TIMEOUT_S)
    assert state.instances["svc1"].state is State.FROZEN_START


def test_service_in_maintenance_needs_lease_if_peer_acknowledged_only_an_earlier_state():
    before = running(peer_liveness=Liveness.ALIVE)
    before, effects = step(before, Ticked(), NOW + 1.0)
    (announcement,) = only(effects, fx.SendNow)
    state, effects = command(before, Verb.FREEZE_START, NOW + 1.1)
    repeated = repeat_beat(announcement.beat, only(effects, fx.SendNow)[0].beat)
    state, _ = receive(
        state, acknowledging(state.config, repeated.sequence, repeated.table_digest), NOW + 1.2
    )
    assert state.peers["deb2"].ack.sequence >= state.instances["svc1"].freeze_seq
    assert not state.instances["svc1"].lease_exempt


def test_service_in_maintenance_needs_lease_until_newly_added_node_acknowledges_it():
    """That node would take over a service that it does not know to be frozen."""
    state = frozen(freeze_seq=150, lease_exempt=True)
    wider = make_config(links=LINKS, nodes=("deb1", "deb2", "deb3"))
    state, effects = step(state, ConfigurationChanged(wider), NOW + 0.1)
    assert not state.instances["svc1"].lease_exempt
    assert only(effects, fx.ArmGuardian)[-1].services == (("svc1", "svc1"),)


def test_service_whose_maintenance_peer_never_acknowledged_stops_at_lease_expiry_and_stays_frozen():
    """The peer does not know of it and would take over."""
    state, _ = tick(frozen(freeze_seq=199), NOW + HOLD_S)
    assert state.instances["svc1"].action.success_state is State.FROZEN_STOP


def test_service_in_maintenance_stops_at_lease_expiry_if_peers_may_take_over_frozen_services():
    """The peer would take over what is frozen, too."""
    state = frozen(lease_exempt=True)
    state = replace(state, config=config(takeover_frozen=True))
    state, effects = tick(state, NOW + HOLD_S)
    assert state.instances["svc1"].state is State.STOPPING
    assert ordered_verbs(effects) == [ActionVerb.STOP]


def test_unfreeze_is_refused_while_node_has_no_valid_lease():
    state = replace(frozen(lease_exempt=True), lease=Lease(NOW - 1.0, NOW - 4.0, "its slot"))
    after, effects = command(state, Verb.UNFREEZE)
    assert reply_code(effects) is ExitCode.REFUSED
    assert after.instances["svc1"].state is State.FROZEN_START


def begin(lease_until, stored=State.STARTED, links=LINKS, **record):
    """A daemon of a node that was not booted begins."""
    made = make_config(links=links)
    event = DaemonStarted(
        made, Stored(6, {"svc1": StoredInstance(stored, 9, 3, 3, **record)}), False, lease_until
    )
    return step(new_node(made), event, NOW)


def verified(state, effects, now, avail=Avail.UP):
    """The agent answers what runs here."""
    (action,) = only(effects, fx.RunAction)
    event = ActionFinished("svc1", action.action_id, action.verb, ActionResult.DONE, avail)
    return step(state, event, now)


def test_restarted_daemon_inherits_self_fencing_deadline_and_services_keep_running():
    state, effects = begin(NOW + 2.0)
    assert only(effects, fx.ArmGuardian)[0].until == NOW + 2.0
    assert only(effects, fx.SendNow)
    state, _ = verified(state, effects, NOW + 0.1)
    assert state.instances["svc1"].state is State.STARTED


@pytest.mark.parametrize("until", [None, NOW - 0.1], ids=["unknown", "past"])
def test_restarted_daemon_stops_services_if_inherited_lease_is_unknown_or_expired(until):
    """The peer may have taken over; no write of ours makes that undone."""
    state, effects = begin(until)
    state, _ = step(state, SlotWritten(OWN_SLOT, 7, 1, NOW + 0.05), NOW + 0.06)
    state, effects = verified(state, effects, NOW + 0.1)
    assert announced(effects) is State.STOPPING
    assert ordered_verbs(effects) == [ActionVerb.STOP]


def test_first_heartbeat_of_new_daemon_ends_restart_grace_period():
    state, _ = begin(NOW + 50.0)
    assert state.lease.until == NOW + HOLD_S


def test_restarted_daemon_without_lease_disk_adopts_running_services():
    state, effects = begin(None, links=("net",))
    state, _ = verified(state, effects, NOW + 0.1)
    assert state.instances["svc1"].state is State.STARTED


def test_service_in_acknowledged_maintenance_still_needs_no_lease_after_daemon_restart():
    state, effects = begin(None, State.FROZEN_START, lease_exempt=True)
    state, _ = verified(state, effects, NOW + 0.1)
    assert state.instances["svc1"].state is State.FROZEN_START
    assert state.instances["svc1"].lease_exempt


def test_newly_found_running_service_is_not_stopped_before_first_lease_renewal():
    """The speed of the agent's answer must not decide whether a new service is stopped."""
    state, effects = begin(None, State.FROZEN_STOP)
    state, effects = verified(state, effects, NOW + 0.05)
    assert state.instances["svc1"].state is State.FROZEN_START
    assert only(effects, fx.ArmGuardian)[0].until == NOW + HOLD_S
    late, _ = step(state, Ticked(), NOW + HOLD_S)
    assert late.instances["svc1"].state is State.STOPPING
    renewed, _ = step(state, SlotWritten(OWN_SLOT, 7, 1, NOW + 0.1), NOW + 0.2)
    assert renewed.lease.until == NOW + 0.1 + HOLD_S


def test_guardian_keeps_watching_service_while_agent_cannot_list_services():
    made = make_config(links=LINKS, services=())
    guarded = (("svc1", "svc1"),)
    event = DaemonStarted(made, Stored(6), False, NOW + 2.0, TIMEOUT_S, guarded)
    state, effects = step(new_node(made), event, NOW)
    assert only(effects, fx.ArmGuardian)[0].services == guarded
    state, effects = step(state, SlotWritten(OWN_SLOT, 7, 1, NOW + 0.5), NOW + 0.6)
    assert only(effects, fx.ArmGuardian)[0].until == NOW + 0.5 + HOLD_S
    state, _ = step(state, Ticked(), NOW + 0.5 + HOLD_S)
    state, _ = step(state, SlotWritten(OWN_SLOT, 7, 2, NOW + 4.0), NOW + 4.1)
    assert state.lease.is_expired


def test_guardian_keeps_watching_service_while_its_file_is_unreadable():
    made = make_config(links=LINKS, services=("db", "web"))
    torn = replace(made, services={"db": made.services["db"]})
    records = {name: StoredInstance(State.STARTED, 3, 5, 5) for name in ("db", "web")}
    event = DaemonStarted(
        torn,
        Stored(6, records),
        False,
        NOW + 2.0,
        TIMEOUT_S,
        (("db", "db"), ("web", "web")),
        is_complete=False,
    )
    state, effects = step(new_node(torn), event, NOW)
    assert set(only(effects, fx.Persist)[-1].stored.instances) == {"db", "web"}
    verify = only(effects, fx.RunAction)[0]
    ended = ActionFinished("db", verify.action_id, ActionVerb.VERIFY, ActionResult.DONE, Avail.UP)
    state, _ = step(state, ended, NOW + 0.1)
    state, effects = step(state, SlotWritten(OWN_SLOT, 7, state.sequence, NOW + 0.5), NOW + 0.6)
    assert state.phase is Phase.RUNNING
    assert only(effects, fx.ArmGuardian)[-1].services == (("db", "db"), ("web", "web"))
    lines = [alarm.line for alarm in alarms(AlarmInput(state, NOW + 0.6)) if alarm.service == "web"]
    assert lines[0].startswith("it ran here when this daemon started, and its file cannot be read")

    mended, effects = step(state, ConfigurationChanged(made), NOW + 0.7)
    assert (mended.instances["web"].state, mended.instances["web"].epoch) == (State.STARTED, 5)
    assert [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.VERIFY]
    gone, _ = step(state, ConfigurationChanged(torn), NOW + 0.7)
    assert gone.guard_order.services == (("db", "db"), ("web", "web")), "it may run here, file or no file"
    removed, effects = step(state, ConfigurationChanged(torn, is_final=True), NOW + 0.7)
    assert removed.guard_order.services == (("db", "db"),)
    assert set(only(effects, fx.Persist)[-1].stored.instances) == {"db"}


def test_after_stored_state_is_lost_guardian_watches_service_until_its_status_is_probed():
    made = make_config(links=LINKS)
    event = DaemonStarted(made, Stored(), False, NOW + 2.0, TIMEOUT_S, (("svc1", "svc1"), ("gone", "gone")))
    begun, effects = step(new_node(made), event, NOW)
    assert only(effects, fx.ArmGuardian)[0].services == (("svc1", "svc1"),)
    state, _ = step(begun, SlotWritten(OWN_SLOT, 1, 1, NOW + 0.5), NOW + 0.6)
    state, _ = verified(state, effects, NOW + 0.7)
    assert state.instances["svc1"].state is State.FROZEN_START
    late, _ = step(begun, Ticked(), NOW + 2.0)
    late, _ = step(late, SlotWritten(OWN_SLOT, 1, 2, NOW + 2.1), NOW + 2.2)
    late, _ = verified(late, effects, NOW + 2.3)
    assert late.instances["svc1"].action.verb is ActionVerb.STOP
    down, _ = verified(begun, effects, NOW + 0.1, Avail.DOWN)
    assert down.guard_order.services == ()


def restarting(before):
    """A node whose daemon was asked to stop, and the beat that promises to be back."""
    state, effects = step(before, DaemonStopping(StopKind.RESTART), NOW + 0.1)
    return state, only(effects, fx.SendNow)[0].beat


def test_shutdown_heartbeat_announces_restart_grace_period_even_if_storing_state_fails():
    """The peer would take over long before the guardian ends what runs here."""
    before, effects = step(running(peer_liveness=Liveness.ALIVE), Ticked(), NOW + 1.0)
    state, farewell = restarting(before)
    repeated = repeat_beat(only(effects, fx.SendNow)[0].beat, farewell)
    assert repeated.sequence == state.last_seq
    assert repeated.restarting_for_s == farewell.restarting_for_s > 0


def test_shutdown_heartbeat_is_sent_again_when_restart_grace_period_changes():
    state, first = restarting(running(peer_liveness=Liveness.ALIVE))
    longer = Policies(wait_for_peer_s=0.0, restart_within_s=600.0)
    state, effects = step(state, ConfigurationChanged(make_config(links=LINKS, policies=longer)), NOW + 0.11)
    promise = only(effects, fx.SendNow)[0].beat
    assert promise.restarting_for_s == 600.0
    state, _ = receive(state, make_beat(state.config, acked=first.sequence), NOW + 0.12)
    assert state.phase is Phase.RESTARTING
    state, _ = receive(state, make_beat(state.config, sequence=61, acked=promise.sequence), NOW + 0.13)
    assert state.phase is Phase.EXITED


# -- a silent peer's ------------------------------------------------------------------------------


def test_taking_lease_reads_peer_disk_heartbeat_writes_own_and_rereads_before_service_starts():
    state, effects = step(idle(slot=seen(NOW - 0.1)), Ticked(), NOW)
    assert only(effects, fx.SendNow)[0].beat.claimed_node == "deb2"
    sequence = only(effects, fx.SendNow)[0].beat.sequence
    assert rule_of(state) == "U11"
    state, effects = step(state, SlotWritten(OWN_SLOT, 7, sequence, NOW + 0.01), NOW + 0.02)
    assert only(effects, fx.DrainLinks)
    state, effects = drained(state, seen(NOW + 0.03), NOW + 0.04, effects)
    assert announced(effects) is State.STARTING
    (action,) = only(effects, fx.RunAction)
    assert action.begin_by == NOW + 0.01 + HOLD_S
    assert state.lease.until == NOW + 0.01 + HOLD_S
    kinds = [type(effect) for effect in effects]
    assert kinds.index(fx.Persist) < kinds.index(fx.ArmGuardian) < kinds.index(fx.RunAction)
    starting = next(e for e in only(effects, fx.Journal) if e.rule == "U12")
    assert any(name == "our claim" for name, _ in starting.inputs)


def written(began_at, known_at, sequence=200):
    """A node whose slot was written by an ordinary beat, and read back."""
    return replace(idle(slot=seen(NOW - 0.1)), last_write=SlotWrite(sequence, began_at, known_at))


def test_taking_lease_needs_only_one_disk_read_after_regular_heartbeat_write():
    _, effects = step(written(NOW - 0.5, NOW - 0.4), Ticked(), NOW)
    assert announced(effects) is State.STARTING
    (action,) = only(effects, fx.RunAction)
    assert action.begin_by == NOW - 0.5 + HOLD_S


@pytest.mark.parametrize(
    ("sequence", "seen_s", "is_one"),
    [(50, 0.005, True), (51, 0.005, False), (50, 0.5, False)],
    ids=["the same beat", "a beat that no network brought", "much later"],
)
def test_peer_lease_expiry_is_counted_from_its_last_disk_heartbeat(sequence, seen_s, is_one):
    made = config()
    peer = make_peer(made, [make_entry(State.STARTED, 3)], now=NOW - TIMEOUT_S)
    state = make_node(made, [make_instance(State.STOPPED)], peer, lease=Lease(NOW + 1, NOW, "its slot"))
    state, effects = step(replace(state, last_write=SlotWrite(200, NOW - 0.5, NOW - 0.4)), Ticked(), NOW)
    slot = replace(seen(NOW + 0.001, NOW - TIMEOUT_S + seen_s), incarnation=3, sequence=sequence)
    state, effects = drained(state, slot, NOW + 0.002, effects)
    assert (announced(effects) is State.STARTING) is is_one
    assert is_one or only(effects, fx.ArmTimer)[0].at <= NOW + seen_s


@pytest.mark.parametrize("digest", [b"other", None], ids=["it lives", "it is silent"])
def test_taking_lease_rereads_peer_disk_heartbeat_if_own_write_is_newer_than_last_read(digest):
    """If two nodes both read first and wrote afterwards, neither would see a change."""
    state, effects = step(written(NOW - 0.5, NOW - 0.05), Ticked(), NOW)
    assert rule_of(state) == "U11"
    assert not any(beat.beat.claims for beat in only(effects, fx.SendNow))
    slot = seen(NOW + 0.01) if digest is None else seen(NOW + 0.01, digest=digest)
    state, effects = drained(state, slot, NOW + 0.02, effects)
    assert announced(effects) is (State.STARTING if digest is None else None)


def test_taking_lease_writes_to_disk_again_if_own_last_write_is_too_old():
    """A start inherits the age of the write, and must have begun before that is as old as a lease may be."""
    state, effects = step(written(NOW - 0.31 * TIMEOUT_S, NOW - 0.4), Ticked(), NOW)
    assert rule_of(state) == "U11"
    assert only(effects, fx.SendNow)[0].beat.claimed_node == "deb2"


def test_regular_disk_heartbeat_followed_by_a_read_is_enough_to_take_lease():
    before = replace(written(NOW - 0.5, NOW - 0.4), peers=idle(slot=seen(NOW - TIMEOUT_S)).peers)
    state, effects = step(before, Ticked(), NOW)
    assert only(effects, fx.RunAction) == []
    state, effects = drained(state, seen(NOW + 0.01), NOW + 0.02, effects)
    assert announced(effects) is State.STARTING


def test_disk_write_announcing_shorter_timeout_does_not_count_for_taking_lease():
    """The peer would count our lease with that one."""
    _, effects = step(replace(written(NOW - 0.5, NOW - 0.4), longer_t_sequence=201), Ticked(), NOW)
    assert only(effects, fx.RunAction) == []


def test_disk_write_from_before_lease_acquisition_began_does_not_complete_it():
    state, effects = step(idle(slot=seen(NOW - 0.1)), Ticked(), NOW)
    sequence = only(effects, fx.SendNow)[0].beat.sequence
    state, effects = step(state, SlotWritten(OWN_SLOT, 7, sequence - 1, NOW + 0.01), NOW + 0.02)
    assert not only(effects, fx.DrainLinks)


def test_taking_lease_rereads_peer_disk_heartbeat_if_last_read_is_too_old():
    state, effects = step(idle(slot=seen(NOW - TIMEOUT_S)), Ticked(), NOW)
    assert not any(beat.beat.claims for beat in only(effects, fx.SendNow))
    state, effects = drained(state, seen(NOW + 0.01), NOW + 0.02, effects)
    assert only(effects, fx.SendNow)[0].beat.claimed_node == "deb2"


def claimed():
    """A node whose claim was written and read back, and the question it then asked."""
    state, effects = step(idle(slot=seen(NOW - 0.1)), Ticked(), NOW)
    sequence = only(effects, fx.SendNow)[0].beat.sequence
    return step(state, SlotWritten(OWN_SLOT, 7, sequence, NOW + 0.01), NOW + 0.02)


@pytest.mark.parametrize(
    ("slot", "word"),
    [
        (seen(NOW + 0.03, digest=b"other"), "changed"),
        (seen(NOW + 0.03, unchanged_since=NOW + 0.03), "changed"),
        (seen(NOW + 0.03, problem="torn"), "torn"),
        (None, "cannot be read"),
    ],
    ids=["other content", "seen anew", "torn", "unreadable"],
)
def test_taking_lease_fails_if_peer_disk_heartbeat_changed_or_is_unreadable(slot, word):
    state, effects = claimed()
    state, effects = drained(state, slot, NOW + 0.04, effects)
    assert state.instances["svc1"].state is State.STOPPED
    assert rule_of(state, NOW + 0.05) == "U13"
    assert any(word in entry.reason for entry in only(effects, fx.Journal))
    again = state.peers["deb2"].claim.retry_at
    assert again > NOW + 0.04
    assert rule_of(state, again) == "U10"


@pytest.mark.parametrize("heard", [True, False], ids=["heard", "known from an earlier daemon"])
def test_no_takeover_if_peer_disk_heartbeat_never_changed_while_peer_was_alive(heard):
    """That node writes to another disk with the same name."""
    life = 4
    for written_in, rule in ((life - 1, "U13"), (life, "U11")):
        slot = replace(seen(NOW - 0.1), incarnation=written_in)
        peer = make_peer(
            config(),
            [make_entry(State.STARTED, 3)],
            Liveness.UNKNOWN,
            slot=slot,
            incarnation=life,
            heard=heard,
        )
        state, _ = step(idle(peer=peer), Ticked(), NOW)
        assert rule_of(state) == rule
    assert state.instances["svc1"].state is State.STOPPED


def test_heartbeat_from_peer_cancels_attempt_to_take_its_lease():
    state, effects = claimed()
    beat = make_beat(state.config, [make_entry(State.STARTED, 3)])
    state, _ = receive(state, beat, NOW + 0.03)
    assert state.peers["deb2"].claim is None
    state, _ = drained(state, seen(NOW + 0.03), NOW + 0.04, effects)
    assert state.instances["svc1"].state is State.STOPPED


def test_stall_of_local_node_cancels_attempt_to_take_peer_lease():
    state, _ = claimed()
    state, _ = step(state, Ticked(), NOW + 3.0)
    assert state.peers["deb2"].claim is None
    assert rule_of(state, NOW + 3.0) in ("U1", "U9")


def test_taking_lease_fails_if_disk_does_not_answer():
    state, _ = claimed()
    for tenth in range(1, 40):
        state, _ = step(state, Ticked(), NOW + 0.02 + tenth / 10)
        if state.peers["deb2"].claim.refusal:
            break
    assert "does not answer" in state.peers["deb2"].claim.refusal
    assert rule_of(state, NOW + 0.02 + tenth / 10) == "U13"


@pytest.mark.parametrize(
    "peer_slot",
    [seen(NOW - 0.1, unchanged_since=NOW - 3.0), seen(NOW - 0.1, unchanged_since=NOW - 7.0, timeout_s=9.0)],
    ids=["changed lately", "its own T is larger"],
)
def test_takeover_waits_until_peer_lease_has_surely_expired(peer_slot):
    state, effects = step(idle(slot=peer_slot), Ticked(), NOW)
    assert rule_of(state) == "U9"
    until = peer_slot.unchanged_since + max(TIMEOUT_S, peer_slot.longest_timeout_s)
    assert only(effects, fx.ArmTimer)[0].at <= until


def test_service_in_maintenance_on_silent_peer_is_not_taken_over():
    made = config()
    peer = make_peer(made, [], Liveness.UNKNOWN, maintenance=frozenset({"svc1"}), slot=seen(NOW - 0.1))
    state, effects = step(idle(peer=peer), Ticked(), NOW)
    assert rule_of(state) == "U6"
    assert not any(beat.beat.claims for beat in only(effects, fx.SendNow))


def test_takeover_requested_by_operator_still_takes_peer_lease_first():
    state = idle(slot=seen(NOW - 0.1), takeover=TakeoverPolicy.ASK)
    assert rule_of(state) == "U7"
    state, effects = command(state, Verb.START)
    sequence = only(effects, fx.SendNow)[0].beat.sequence
    assert reply_code(effects) is None
    state, effects = step(state, SlotWritten(OWN_SLOT, 7, sequence, NOW + 0.01), NOW + 0.02)
    refused, answers = drained(state, None, NOW + 0.04, effects)
    assert reply_code(answers) is ExitCode.REFUSED
    assert rule_of(refused, NOW + 10.0) == "U7"
    state, effects = drained(state, seen(NOW + 0.03), NOW + 0.04, effects)
    assert announced(effects) is State.STARTING


def test_node_booting_alone_stops_waiting_for_peer_once_peer_lease_expires():
    made = make_config(links=LINKS, policies=Policies(wait_for_peer_s=90.0))
    peer = make_peer(made, [], Liveness.WAITING, heard=False, incarnation=0, silent_from=NOW - 6.0)
    peer = replace(peer, slot=seen(NOW - 0.1, unchanged_since=NOW - 5.9))
    state = make_node(made, [make_instance(State.STOPPED)], peer, started_at=NOW - 6.0)
    assert rule_of(state) == "U10"


@pytest.mark.parametrize(
    ("links", "end"),
    [
        (LINKS, "its lease decides which services start here"),
        (LINKS[:1], "waiting for it for another 84 s"),
    ],
)
def test_node_booting_alone_reports_that_it_waits_for_peer_lease(links, end):
    made = make_config(links=links, policies=Policies(wait_for_peer_s=90.0))
    peer = make_peer(made, [], Liveness.WAITING, heard=False, incarnation=0, silent_from=NOW - 6.0)
    state = make_node(made, [make_instance(State.STOPPED)], peer, started_at=NOW - 6.0)
    texts = [alarm.line for alarm in alarms(AlarmInput(state, NOW))]
    shown = status_document(state, {}, DaemonProblems(), NOW)["peers"][peer.node]
    assert shown["waiting_for_s"] == (None if made.lease_links else 84.0)
    begin = f"{peer.node} was not heard since this daemon started: {end}"
    assert f"{begin}; if its daemon is down, run there: systemctl start opensvc-hb" in texts

"""A booted node sends no heartbeat until it knows that no other machine uses its name."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Policies, Protocol
from opensvc_hb.core.model.events import (
    ActionFinished,
    ActionResult,
    DaemonStarted,
    DaemonStopping,
    DuplicateNodeDetected,
    OwnLinkListening,
    OwnSlotUnchanged,
    SlotFound,
    StopKind,
    Stored,
    StoredInstance,
    Ticked,
)
from opensvc_hb.core.model.instance import Purpose, RunningAction
from opensvc_hb.core.model.messages import Ack, LinkAck, link_tag
from opensvc_hb.core.model.node_state import (
    DuplicateSigns,
    Lease,
    Liveness,
    PeerAck,
    Phase,
    SlotWrite,
    new_node,
)
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Verb
from opensvc_hb.core.peers.duplicate_node import GRACE_TIMEOUTS, SHORT_CHECK_SHARE
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.core.step import step
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    TIMEOUT_S,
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

BEFORE = 5
"""The incarnation in the store."""
LEASE = Lease(NOW + 2.0, NOW - 1.0, "its slot")


def begun(links=("net",), avail=Avail.DOWN, was_off=True, wait_for_peer_s=0.0, before=BEFORE, **event):
    """A node whose daemon started at `NOW` and has learnt what runs here."""
    config = make_config(links=links, policies=Policies(wait_for_peer_s=wait_for_peer_s))
    config = replace(config, protocol=event.pop("protocol", Protocol.NATIVE))
    stored = Stored(before, {"svc1": StoredInstance(State.STOPPED, 1, 1, 1)})
    started = DaemonStarted(config, stored, was_off, first_start=was_off, **event)
    state, effects = step(new_node(config), started, NOW)
    asked = only(effects, fx.RunAction)[0].action_id
    finished = ActionFinished("svc1", asked, ActionVerb.VERIFY, ActionResult.DONE, avail)
    return step(state, finished, NOW + 0.01)


def run(state, until, every_s=0.1):
    """Let time pass up to a moment after `NOW`; return the state and all effects."""
    effects, now = [], state.step_at
    while now < NOW + until:
        now = min(now + every_s, NOW + until)
        state, more = step(state, Ticked(), now)
        effects += more
    return state, effects


def ack_of_our_name(state, number, hears, incarnation=BEFORE, holds=b"their"):
    """What the peer's beat says of a node of our name."""
    tags = [LinkAck(tag, number) for tag in ([1] if hears else [])]
    return Ack(state.config.node, incarnation, number, holds, tuple(tags))


def tell(state, at, number, hears=True, sequence=None, **hearing):
    """A beat of the peer, `at` seconds after `NOW`, that speaks of a node of our name."""
    beat = make_beat(state.config, [make_entry(State.STOPPED)], sequence or int(60 + at * 100))
    return receive(
        state, replace(beat, acks=(ack_of_our_name(state, number, hears, **hearing),)), now=NOW + at
    )


def rule(state):
    """The row that holds the service."""
    return matching_rule(state, state.instances["svc1"], state.step_at).id


def test_booted_node_sends_no_heartbeat_for_one_timeout():
    """A beat of a clone would be newer than its original's, and say that nothing runs."""
    state, effects = begun()
    state, more = run(state, TIMEOUT_S - 0.1)
    assert only([*effects, *more], fx.SendNow) == []
    assert rule(state) == "T2"
    state, effects = run(state, TIMEOUT_S + 0.1)
    assert only(effects, fx.SendNow)[0].beat.incarnation == BEFORE + 1
    assert rule(state) != "T2"


@pytest.mark.parametrize(("meets_clone", "expected"), [(False, State.STARTING), (True, State.START_READY)])
def test_booted_node_starts_only_after_three_heartbeats_without_a_clone_in_its_slot(meets_clone, expected):
    """A clone may end its check at the same moment, and the peer's acknowledgement then fits both."""
    state, _ = run(begun(links=("net", "dio"))[0], TIMEOUT_S)
    interval_s = state.config.beat_interval_s
    own_slot = state.config.lease_links[state.config.node]

    def acknowledged(state, beats):
        at = TIMEOUT_S + beats * interval_s
        state, _ = run(state, at)
        beat = make_beat(state.config, [make_entry(State.STOPPED)], int(100 * at))
        links = (LinkAck(link_tag(own_slot.id), state.sequence),)
        ack = Ack(state.config.node, state.incarnation, state.sequence, b"their", links)
        return receive(state, replace(beat, acks=(ack,)), now=NOW + at)[0]

    for beats in (0.1, 0.5, 2.0):
        state = acknowledged(state, beats)
    assert (rule(state), state.instances["svc1"].state) == ("N1", State.START_READY)
    if meets_clone:
        state, _ = step(state, DuplicateNodeDetected(own_slot.id), state.step_at)
    assert acknowledged(state, 3.0).instances["svc1"].state is expected


def test_node_broadcasts_its_name_while_checking_for_duplicate_node():
    state, _ = begun()
    state, effects = run(state, TIMEOUT_S - 0.1)
    calls = [effect.beat for effect in only(effects, fx.SendNameQuery)]
    assert len(calls) >= 8
    assert {(call.is_name_query, call.incarnation, call.sequence) for call in calls} == {(True, 0, 0)}


@pytest.mark.parametrize(
    "event",
    [
        {"was_off": False},
        {"lease_until": NOW + 1.0, "lease_services": (("svc1", "svc1"),)},
        {"protocol": Protocol.BOTH},
        {"before": 0, "links": ("net", "dio")},
    ],
    ids=["restarted", "guarded", "with the C program", "new"],
)
def test_node_that_needs_no_duplicate_node_check_sends_heartbeats_at_once(event):
    state, _ = begun(**event)
    _, effects = run(state, 1.1)
    assert only(effects, fx.SendNow)


def test_duplicate_node_check_is_shorter_if_a_service_already_runs_locally():
    state, _ = begun(avail=Avail.UP)
    state, effects = run(state, SHORT_CHECK_SHARE * TIMEOUT_S - 0.1)
    assert only(effects, fx.SendNow) == []
    _, effects = run(state, SHORT_CHECK_SHARE * TIMEOUT_S + 0.1)
    assert only(effects, fx.SendNow)


def test_peer_acks_for_heartbeats_we_never_sent_reveal_duplicate_node():
    state, _ = begun()
    state, _ = tell(state, 0.5, 100)
    assert rule(state) == "T2", "these may have been our own, before the power failed"
    state, effects = tell(state, 1.0, 101)
    assert rule(state) == "T1"
    (entry,) = [entry for entry in only(effects, fx.Journal) if entry.kind == "alarm"]
    assert entry.text == "another machine uses the name deb1"
    texts = [alarm.line for alarm in alarms(AlarmInput(state, NOW + 1.0))]
    assert any(text.startswith("another machine uses the name deb1 (deb2 hears it)") for text in texts)


def test_node_starts_using_its_name_once_duplicate_node_is_silent_for_timeout():
    state, _ = begun()
    for at, number in ((0.5, 100), (1.0, 101)):
        state, _ = tell(state, at, number, incarnation=BEFORE + 3)
    state, effects = run(state, 1.0 + TIMEOUT_S - 0.1)
    assert only(effects, fx.SendNow) == []
    state, effects = run(state, 1.0 + TIMEOUT_S + 0.1)
    assert only(effects, fx.SendNow)[0].beat.incarnation == BEFORE + 4
    assert only(effects, fx.Persist)[-1].stored.incarnation == BEFORE + 4


def test_duplicate_check_continues_while_peer_still_hears_or_expects_a_node_with_our_name():
    state, _ = begun()
    for tenth in range(1, 80):
        state, effects = tell(state, tenth / 10, 100)
        assert only(effects, fx.SendNow) == []
    _, effects = tell(state, 8.0, 100, hears=False)
    assert only(effects, fx.SendNow)


def test_duplicate_check_ends_once_peer_reports_our_node_name_as_silent():
    state, _ = begun()
    state, _ = tell(state, 0.5, 100, hears=False)
    state, effects = run(state, SHORT_CHECK_SHARE * TIMEOUT_S + 0.1)
    assert only(effects, fx.SendNow)


def test_peer_that_never_heard_our_name_does_not_end_duplicate_check():
    """The peer has just started too, and a duplicate may have stalled for a moment."""
    state, _ = begun()
    state, _ = tell(state, 0.5, 0, hears=False, holds=b"")
    _, effects = run(state, TIMEOUT_S - 0.1)
    assert only(effects, fx.SendNow) == []


def test_duplicate_check_timer_of_link_starts_only_when_its_listener_is_up():
    state, _ = begun(wait_for_peer_s=90.0)
    line = state.config.links_from("deb1")[0].id
    state, _ = step(state, OwnLinkListening(line, is_listening=False), NOW + 0.1)
    state, effects = run(state, 3 * TIMEOUT_S, every_s=0.5)
    assert only(effects, fx.SendNow) == []
    state, _ = step(state, OwnLinkListening(line, is_listening=True), NOW + 3 * TIMEOUT_S)
    state, effects = run(state, 4 * TIMEOUT_S - 0.1, every_s=0.5)
    assert only(effects, fx.SendNow) == []
    _, effects = run(state, 4 * TIMEOUT_S + 0.1, every_s=0.5)
    assert only(effects, fx.SendNow)


def test_duplicate_check_ends_eventually_without_any_network():
    state, _ = begun(wait_for_peer_s=20.0)
    state, _ = step(
        state, OwnLinkListening(state.config.links_from("deb1")[0].id, is_listening=False), NOW + 0.1
    )
    _, effects = run(state, 20.1, every_s=0.5)
    assert only(effects, fx.SendNow)


def found_in_slot():
    """A booted node that has just seen its duplicate write to its slot, and the slot's link."""
    state, _ = begun(links=("net", "dio"))
    slot = state.config.lease_links["deb1"].id
    state, _ = step(state, OwnLinkListening(slot, is_listening=True), NOW + 0.1)
    return step(state, DuplicateNodeDetected(slot), NOW + 1.0)[0], slot


def test_duplicate_counts_as_silent_only_after_a_read_of_the_slot_has_shown_that():
    """While the disk hangs, the duplicate may write there unseen."""
    state, slot = found_in_slot()
    assert rule(state) == "T1"
    state, _ = step(state, OwnSlotUnchanged(slot), NOW + 1.5)
    state, _ = run(state, 5 * TIMEOUT_S)
    assert rule(state) == "T1"
    state, _ = step(state, OwnSlotUnchanged(slot), state.step_at)
    assert state.dup_check is None


def test_node_that_cannot_read_its_slot_believes_a_peer_that_misses_the_duplicate():
    """A dead disk must not keep the node silent for ever."""
    state, slot = found_in_slot()
    state, _ = step(state, OwnLinkListening(slot, is_listening=False), NOW + 1.1)
    for at in range(2, int(2 * TIMEOUT_S) + 3):
        assert state.dup_check is not None or at > 2 * TIMEOUT_S + 1
        state, _ = tell(state, float(at), 100, hears=False, sequence=1000 + at)
    assert state.dup_check is None


def test_duplicate_check_waits_out_restart_grace_period_found_in_own_disk_heartbeat():
    state, _ = begun(links=("net", "dio"))
    slot = state.config.lease_links["deb1"].id
    state, _ = step(state, OwnLinkListening(slot, True, restarting_for_s=30.0), NOW + 0.1)
    state, effects = run(state, 30.0, every_s=0.5)
    assert only(effects, fx.SendNow) == []
    _, effects = run(state, 30.2)
    assert only(effects, fx.SendNow)


def test_daemon_asked_to_stop_during_duplicate_check_exits_at_once():
    state, _ = begun()
    _, effects = step(state, DaemonStopping(StopKind.RESTART), NOW + 1.0)
    assert only(effects, fx.Exit)


# -- on the others ---------------------------------------------------------------------------


def original(own=State.STARTED, **peer):
    """A node in the middle of its life."""
    config = make_config()
    return make_node(config, [make_instance(own)], make_peer(config, [make_entry(State.STOPPED)], **peer))


def test_original_node_learns_of_duplicate_from_peer_and_keeps_running():
    state = original()
    after, effects = receive(state, make_beat(state.config, [make_entry(State.STOPPED)], sees_duplicate=True))
    assert (after.instances["svc1"].state, after.dup_check, after.duplicates.seen_at) == (
        State.STARTED,
        None,
        NOW,
    )
    (entry,) = [entry for entry in only(effects, fx.Journal) if entry.kind == "alarm"]
    assert entry.text == "another machine was switched on as deb1"
    texts = [alarm.line for alarm in alarms(AlarmInput(after, NOW))]
    assert (
        "another machine sends heartbeats as deb1: rename it; first run there: systemctl stop opensvc-hb"
        in texts
    )


def test_duplicate_check_probe_bearing_name_of_running_peer_reveals_a_clone_of_that_peer():
    state = original()
    link = state.config.links_from("deb2")[0].id
    state, _ = step(state, DuplicateNodeDetected(link), NOW)
    again, effects = receive(state, make_beat(state.config, [make_entry(State.STOPPED)]))
    assert again.peers["deb2"].duplicate_at == NOW
    assert [e for e in only(effects, fx.Journal) if e.text == "two machines use the name deb2"]
    _, effects = run(again, 2.0)
    assert only(effects, fx.SendNow)[0].beat.sees_duplicate
    anew, _ = receive(state, make_beat(state.config, [make_entry(State.STOPPED)], incarnation=4))
    assert (anew.peers["deb2"].duplicate_at, anew.peers["deb2"].name_queries.last_at) == (None, None)


@pytest.mark.parametrize(("delay_s", "is_clone"), [(0.1, False), (TIMEOUT_S, True)])
def test_name_query_that_a_first_beat_has_overtaken_on_another_link_is_no_clone(delay_s, is_clone):
    config = make_config(links=("net", "unicast"))
    entries = [make_entry(State.STOPPED)]
    state = make_node(config, [make_instance(State.STARTED)], make_peer(config, entries))
    state, _ = receive(state, make_beat(config, entries, sequence=1, incarnation=4))
    state, _ = step(state, DuplicateNodeDetected(config.links_from("deb2")[1].id), NOW + delay_s)
    state, _ = receive(state, make_beat(config, entries, sequence=2, incarnation=4), NOW + delay_s)
    assert (state.peers["deb2"].duplicate_at is not None) == is_clone


def test_duplicate_check_probe_from_peer_never_heard_before_counts_as_sign_of_life():
    link = make_config().links_from("deb2")[0].id
    for heard, since in ((False, NOW), (True, 0.0)):
        state, _ = step(original(heard=heard, liveness=Liveness.UNKNOWN), DuplicateNodeDetected(link), NOW)
        assert state.peers["deb2"].silent_from == since


def test_replayed_duplicate_check_probes_delay_takeover_only_briefly():
    state = original(own=State.STOPPED, heard=False, liveness=Liveness.UNPROVEN, silent_from=NOW)
    link = state.config.links_from("deb2")[0].id
    silent_at = None
    for number in range(50):
        now = NOW + 0.1 * number * TIMEOUT_S
        state, _ = step(state, DuplicateNodeDetected(link), now)
        state, _ = run(state, now + 0.05 * TIMEOUT_S - NOW)
        if silent_at is None and state.peers["deb2"].liveness is Liveness.UNKNOWN:
            silent_at = now - NOW
    assert silent_at == pytest.approx((GRACE_TIMEOUTS + 1) * TIMEOUT_S, abs=0.3 * TIMEOUT_S)
    assert state.peers["deb2"].liveness is Liveness.UNKNOWN


@pytest.mark.parametrize(("own", "is_silent"), [(State.STOPPED, True), (State.STARTED, False)])
def test_outdated_duplicate_node_without_services_stops_sending_heartbeats(own, is_silent):
    state = original(own, ack=PeerAck(150))
    after, effects = receive(state, make_beat(state.config, [make_entry(State.STOPPED)], us=9, acked=3))
    assert (after.dup_check is not None) is is_silent
    assert bool(only(effects, fx.SendNow)) is not is_silent
    assert after.incarnation == (7 if is_silent else 10)


@pytest.mark.parametrize("purpose", [Purpose.FORCE_STOP, Purpose.PROBE])
def test_duplicate_node_stops_sending_heartbeats_even_while_status_probe_is_pending(purpose):
    look = RunningAction(41, ActionVerb.VERIFY, purpose, State.STOPPED, NOW)
    state = original(State.START_FAILED, ack=PeerAck(150))
    state = replace(state, instances={"svc1": replace(state.instances["svc1"], action=look)})
    after, effects = receive(state, make_beat(state.config, [make_entry(State.STOPPED)], us=9, acked=3))
    assert (after.dup_check is not None, after.incarnation) == (True, 7)
    assert only(effects, fx.SendNow) == []


def test_node_running_services_raises_alarm_when_its_disk_heartbeat_is_overwritten():
    config = make_config(links=("net", "dio"))
    slot = config.lease_links["deb1"].id
    for own, is_silent in ((State.STARTED, False), (State.STOPPED, True)):
        peer = make_peer(config, [make_entry(State.STOPPED)])
        state = make_node(config, [make_instance(own)], peer, lease=LEASE)
        after, _ = step(state, DuplicateNodeDetected(slot), NOW)
        assert (after.dup_check is not None, after.duplicates.seen_at is not None) == (
            is_silent,
            not is_silent,
        )


def test_node_that_runs_a_service_starts_no_other_until_its_duplicate_is_silent_for_the_timeout():
    """The peer's acknowledgements and the slot cannot tell the two machines apart."""
    config = make_config(links=("net", "dio"))
    peer = make_peer(config, [make_entry(State.STOPPED)])
    state = make_node(config, [make_instance(State.STARTED)], peer, lease=LEASE)
    state, _ = step(state, DuplicateNodeDetected(config.lease_links["deb1"].id), NOW)
    idle = make_instance(State.STOPPED)
    assert state.dup_check is None
    assert matching_rule(state, idle, NOW).id == "T1"
    state, _ = step(state, Ticked(), NOW + TIMEOUT_S - 0.1)
    assert matching_rule(state, idle, state.step_at).id == "T1"
    state, _ = step(state, Ticked(), NOW + TIMEOUT_S)
    assert matching_rule(state, idle, state.step_at).id != "T1"


def test_node_replaced_by_duplicate_during_stall_sends_no_heartbeats():
    """Its lease has expired, so its services end. Its STOPPED would let the peer start them once more."""
    config = make_config(links=("net", "dio"))
    peer = make_peer(config, [make_entry(State.STOPPED)])
    state = make_node(config, [make_instance(State.STARTED)], peer, lease=LEASE)
    back_at = NOW + 2 * TIMEOUT_S
    state, effects = step(state, DuplicateNodeDetected(config.lease_links["deb1"].id), back_at)
    (stop,) = only(effects, fx.RunAction)
    ended = ActionFinished("svc1", stop.action_id, stop.verb, ActionResult.DONE, Avail.DOWN)
    state, more = step(state, ended, back_at + 0.1)
    assert state.instances["svc1"].state is State.STOPPED
    beat = make_beat(config, [make_entry(State.STOPPED)], us=9, acked=3)
    state, last = receive(state, beat, back_at + 0.2)
    assert only([*effects, *more, *last], fx.SendNow) == []
    assert rule(state) == "T1"


WRITTEN = SlotWrite(sequence=3, began_at=NOW - 0.2, verified_at=NOW - 0.1)


@pytest.mark.parametrize(
    ("looked_at", "written", "listens"),
    [(NOW - 0.1, WRITTEN, True), (NOW - 60.0, WRITTEN, False), (NOW - 60.0, None, True), (None, None, False)],
)
def test_higher_sequence_number_in_own_disk_heartbeat_just_after_boot_suggests_duplicate_node(
    looked_at, written, listens
):
    config = make_config(links=("dio",))
    parts = {"duplicates": DuplicateSigns(check_ended_at=looked_at), "last_write": written}
    state = make_node(config, [make_instance(State.STOPPED)], make_peer(config), **parts)
    after, _ = step(state, SlotFound(config.lease_links["deb1"].id, 9, 4), NOW)
    assert (after.dup_check is not None, after.duplicates.check_ended_at) == (
        listens,
        None if listens else looked_at,
    )
    assert after.incarnation == (7 if listens else 10)


def test_restarted_idle_daemon_checks_for_duplicate_node_before_writing_disk_heartbeat():
    config = make_config(links=("net", "dio"))
    state = make_node(
        config, [make_instance(State.STOPPED)], make_peer(config), duplicates=DuplicateSigns(check_done=False)
    )
    found = SlotFound(config.lease_links["deb1"].id, 9, 4)
    after, effects = step(state, found, NOW)
    assert (after.dup_check is not None, after.incarnation, only(effects, fx.SendNow)) == (True, 7, [])
    asking = replace(state, phase=Phase.VERIFYING)
    after, _ = step(asking, found, NOW)
    assert (after.dup_check, after.incarnation) == (None, 7)


def test_start_that_is_typed_during_the_name_check_waits_and_is_refused_if_a_clone_is_found():
    """The check ends within seconds, so a refusal before its end would break a script after a boot."""
    state, _ = tell(begun()[0], 0.1, 7)
    state, effects = command(state, Verb.START, now=NOW + 0.2)
    assert (rule(state), answers(effects)) == ("T2", [])
    assert state.instances["svc1"].pending
    _, effects = tell(state, 0.3, 8)
    [answer] = answers(effects)
    assert answer.code is ExitCode.REFUSED
    assert "another machine has this node's name" in answer.text


def test_start_that_is_typed_during_the_name_check_succeeds_after_it():
    state, _ = tell(begun()[0], 0.1, 7, hears=False)
    state, _ = command(state, Verb.START, now=NOW + 0.2)
    state, effects = run(state, 4 * TIMEOUT_S)
    [start] = [action for action in only(effects, fx.RunAction) if action.verb is ActionVerb.START]
    started = ActionFinished("svc1", start.action_id, ActionVerb.START, ActionResult.DONE, Avail.UP)
    _, effects = step(state, started, state.step_at)
    assert [answer.code for answer in answers(effects)] == [ExitCode.DONE]

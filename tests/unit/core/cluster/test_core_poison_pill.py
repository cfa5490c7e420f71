"""The poison pill for a node that missed its own takeover: when it is sent, obeyed and ignored."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Policies
from opensvc_hb.core.model.events import (
    ActionFinished,
    ActionResult,
    DaemonStarted,
    LinkDrained,
    NodeNotReset,
    SlotView,
    Stored,
    StoredInstance,
    StoredPeer,
    Ticked,
)
from opensvc_hb.core.model.guardian_schedule import (
    END_SHARE,
    GuardianMemory,
    GuardOrder,
    KillInstance,
    apply_order,
    next_actions,
)
from opensvc_hb.core.model.instance import InstanceHealth
from opensvc_hb.core.model.messages import repeat_beat
from opensvc_hb.core.model.node_state import AcquiredLease, Lease, Liveness, SlotWrite, new_node
from opensvc_hb.core.model.states import ActionVerb, Avail, State
from opensvc_hb.core.queries.summarise import _table_entry
from opensvc_hb.core.step import step, steps
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.daemon.alarms.peers import TAKEOVER_ALARM_S, takeovers
from opensvc_hb.daemon.store.format import copy_size_for, decode_copy, encode_copy
from opensvc_hb.links.wire.head import decode_head, encode_head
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
    ordered_verbs,
    receive,
    rule_ids,
)

LINKS = ("net", "dio")
PEER_NET, PEER_SLOT = "net:eth0:239.131.50.10:1244", "dio:/dev/shared:10"
THEIR_LIFE = 3
FRESH = Lease(NOW + END_SHARE * TIMEOUT_S, NOW, "its slot")


def config(**policies):
    """Two nodes with a network and a disk."""
    return make_config(links=LINKS, policies=Policies(wait_for_peer_s=0.0, **policies))


def node(state=State.STARTED, lease=FRESH, taken=None, policies=None, **instance):
    """A node with svc1, to whose clock all is well; its peer was silent for as long as it knows."""
    made = config(**(policies or {}))
    peer = make_peer(made, [make_entry(State.STOPPED)], acquired=taken)
    return make_node(made, [make_instance(state, epoch=3, highest_epoch=3, **instance)], peer, lease=lease)


def word(state, taken=True, theirs=State.STARTED, **beat):
    """The peer's next beat, which says that it has had our lease."""
    made = make_beat(state.config, [make_entry(theirs, 4)], **beat)
    return replace(made, acks=(replace(made.acks[0], lease_acquired=taken),))


def says_so(effects):
    """What the beats in these effects say of the peer's lease."""
    return [hearing.lease_acquired for sent in only(effects, fx.SendNow) for hearing in sent.beat.acks]


# -- who takes over ------------------------------------------------------------------------------


def taking_over(problem="", life=THEIR_LIFE):
    """A node that looks at a silent peer's slot for the last time; its state and the effects of that."""
    made = config()
    slot = SlotView(NOW, NOW - 100 * TIMEOUT_S, b"same", "", TIMEOUT_S, life)
    peer = make_peer(made, [make_entry(State.STARTED, 3)], Liveness.UNKNOWN, slot=slot)
    lease = Lease(NOW - 0.2 + END_SHARE * TIMEOUT_S, NOW - 0.2, "its slot")
    written = SlotWrite(200, NOW - 0.2, NOW - 0.1)
    state = make_node(made, [make_instance(State.STOPPED)], peer, last_write=written, lease=lease)
    state, effects = step(
        state, LinkDrained(PEER_SLOT, 0, replace(slot, read_at=NOW + 0.1, problem=problem)), NOW + 0.1
    )
    for _ in range(3):
        asked = only(effects, fx.DrainLinks)
        if not asked:
            break
        at = state.step_at + 0.01
        answers = (
            LinkDrained(PEER_NET, asked[-1].token),
            LinkDrained(PEER_SLOT, asked[-1].token, replace(slot, read_at=at, problem=problem)),
        )
        state, effects = steps(state, answers, at)
    return state, effects


def test_poison_pill_is_resent_until_acknowledged():
    state, effects = taking_over()
    assert state.instances["svc1"].state is State.STARTING
    assert says_so(effects) == [True]
    since = state.sequence
    state, _ = receive(
        state, make_beat(state.config, [make_entry(State.STOPPED)], acked=since - 1), NOW + 1.0
    )
    assert state.peers["deb2"].acquired is not None
    state, effects = receive(
        state, make_beat(state.config, [make_entry(State.STOPPED)], sequence=61, acked=since), NOW + 1.1
    )
    assert state.peers["deb2"].acquired is None
    assert only(effects, fx.Persist), "not reported again after a restart"
    assert True not in says_so(effects)


def test_no_poison_pill_is_sent_without_acquiring_peer_lease():
    state, effects = taking_over(problem="torn")
    assert state.instances["svc1"].state is State.STOPPED
    assert state.peers["deb2"].acquired is None
    assert True not in says_so(effects)


def test_poison_pill_targets_peer_incarnation_number_found_in_its_disk_heartbeat():
    state, _ = taking_over(life=THEIR_LIFE + 2)
    assert state.peers["deb2"].acquired.incarnation == THEIR_LIFE + 2


def test_heartbeat_repeating_old_states_also_carries_poison_pill():
    """While the store is slow, old states go out with new numbers: who acknowledges them has read it."""
    made = make_beat(config(), sequence=70)
    newest = replace(made, sequence=71, acks=(replace(made.acks[0], lease_acquired=True),))
    assert repeat_beat(made, newest).acks[0].lease_acquired


@pytest.mark.parametrize("is_read", [True, False])
def test_restarted_daemon_sends_stored_poison_pill_only_after_peer_stays_silent(is_read):
    stored = Stored(5, {}, {"deb2": StoredPeer(THEIR_LIFE, acquired_incarnation=THEIR_LIFE)})
    made = config()
    booted, _ = step(new_node(made), DaemonStarted(made, stored, booted=True), NOW)
    assert booted.peers["deb2"].acquired is None
    state, effects = step(new_node(made), DaemonStarted(made, stored, booted=False), NOW)
    sent = says_so(effects)
    while state.step_at < NOW + 2 * TIMEOUT_S:
        state, effects = step(state, Ticked(), state.step_at + 0.25)
        asked = only(effects, fx.DrainLinks)
        sent += says_so(effects)
        if asked:
            seen = SlotView(state.step_at, NOW, b"same", incarnation=THEIR_LIFE) if is_read else None
            token = asked[-1].token
            answers = [LinkDrained(PEER_NET, token), LinkDrained(PEER_SLOT, token, seen)]
            state, effects = steps(state, answers, state.step_at)
            sent += says_so(effects)
    assert sent == sorted(sent)
    assert {*sent} == {False, is_read}


def test_outdated_stored_poison_pill_is_never_sent():
    stored = Stored(5, {}, {"deb2": StoredPeer(THEIR_LIFE, acquired_incarnation=THEIR_LIFE)})
    made = config()
    state, effects = step(new_node(made), DaemonStarted(made, stored, booted=False), NOW)
    sent = says_so(effects)
    for place in range(1, 4):
        beat = make_beat(made, [], sequence=60 + place, acked=state.sequence, us=state.incarnation)
        state, effects = receive(state, beat, NOW + 0.5 * place)
        sent += says_so(effects)
    assert state.peers["deb2"].acquired is None
    assert True not in sent


def test_node_resuming_from_suspend_gets_poison_pill_from_restarted_peer_daemon():
    stored = Stored(5, {}, {"deb2": StoredPeer(THEIR_LIFE, acquired_incarnation=THEIR_LIFE, sequence=60)})
    made = config()
    for sequence, is_reported in ((61, True), (90, False)):
        state, _ = step(new_node(made), DaemonStarted(made, stored, booted=False), NOW)
        beat = make_beat(made, [make_entry(State.STARTED)], sequence=sequence, us=5)
        state, _ = receive(state, beat, NOW + 0.5)
        assert state.peers["deb2"].acquired.announced is is_reported


@pytest.mark.parametrize("ours", [State.STARTED, State.STARTING, State.STOPPING])
@pytest.mark.parametrize("is_long", [False, True])
@pytest.mark.parametrize("theirs", [State.STARTED, State.STOPPING])
def test_node_restored_from_old_snapshot_gets_poison_pill_when_it_reports_services(is_long, ours, theirs):
    """A long table comes behind the first beat of that life; and what stops here still writes for a while."""
    state = node(ours)
    beat = make_beat(state.config, [make_entry(theirs, 2)], incarnation=THEIR_LIFE + 1)
    if is_long:
        state, effects = receive(state, replace(beat, table=None))
        assert True not in says_so(effects)
    _, effects = receive(state, beat, NOW + 0.001)
    assert says_so(effects) == [True]


def test_node_that_stops_what_its_crash_has_left_raises_no_alarm():
    booted = node(State.STOPPING, health=InstanceHealth(after_boot=True))
    assert _table_entry(booted, booted.instances["svc1"], hides_stopped=False).after_boot
    state = node()
    entry = make_entry(State.STOPPING, 2, after_boot=True)
    state, effects = receive(state, make_beat(state.config, [entry], incarnation=THEIR_LIFE + 1))
    assert True not in says_so(effects)
    assert state.takeover is None


def test_force_start_sends_no_poison_pill():
    """After `force-start` this node has the higher epoch, and had nobody's lease: else both would stop."""
    state = node(health=InstanceHealth(force_started=True), resources=Avail.DOWN)
    beat = make_beat(state.config, [make_entry(State.STARTED, 2)], incarnation=THEIR_LIFE + 1)
    state, effects = receive(state, beat)
    assert state.instances["svc1"].state is State.STOPPING
    assert says_so(effects) == [False]


# -- who was taken over from ---------------------------------------------------------------------


def test_poison_pill_stops_services_at_once_despite_valid_lease():
    state, effects = receive(node(), word(node()))
    assert state.instances["svc1"].state is State.STOPPING
    assert ordered_verbs(effects) == [ActionVerb.VERIFY], "the guardian kills; the daemon verifies"
    assert "P1" in [entry.rule for entry in only(effects, fx.Journal)]
    guard = only(effects, fx.ArmGuardian)[0]
    order = GuardOrder(guard.until, guard.timeout_s, guard.services, guard.ending)
    _, deeds, _ = next_actions(apply_order(GuardianMemory(), order, order.until), {}, NOW)
    assert KillInstance("svc1", "svc1") in deeds
    assert not only(effects, fx.ResetNode)


def test_after_poison_pill_lease_is_not_renewed_until_all_services_stopped():
    state, _ = receive(node(), word(node()))
    state, _ = receive(state, word(state, taken=False, sequence=61, acked=200), NOW + 0.5)
    assert state.lease.is_expired
    ended = replace(state, instances={"svc1": make_instance(State.STOPPED)}, summary=None)
    state, _ = receive(ended, word(ended, taken=False, sequence=62, acked=200), NOW + 0.6)
    assert not state.lease.is_expired
    assert not state.lease.taken_over_by


@pytest.mark.parametrize(
    ("state", "instance"),
    [(State.STOPPED, {}), (State.FROZEN_STOP, {}), (State.FROZEN_START, {"lease_exempt": True})],
    ids=["stopped", "frozen stopped", "maintenance that the other node leaves alone"],
)
def test_poison_pill_spares_services_that_need_no_lease(state, instance):
    before = node(state, policies={"resets_at_once": True}, **instance)
    after, effects = receive(before, word(before, theirs=State.STOPPED))
    assert after.instances["svc1"].state is not State.STOPPING
    assert not after.lease.is_expired
    assert not only(effects, fx.ResetNode)


def test_poison_pill_stops_service_in_maintenance_on_node_restored_from_old_snapshot():
    before = node(State.FROZEN_START, lease_exempt=True)
    after, effects = receive(before, word(before))
    assert after.instances["svc1"].state is State.STOPPING
    assert ordered_verbs(effects) == [ActionVerb.VERIFY], "the guardian kills; the daemon verifies"
    assert "P1" in [entry.rule for entry in only(effects, fx.Journal)]


def test_poison_pill_resets_node_by_watchdog_before_any_further_heartbeat_or_service_stop():
    before = node(policies={"resets_at_once": True})
    state, effects = receive(before, word(before))
    kinds = [type(effect) for effect in effects]
    assert kinds.index(fx.Persist) < kinds.index(fx.ResetNode) < kinds.index(fx.RunAction)
    assert kinds.index(fx.ResetNode) < kinds.index(fx.SendNow)
    stored = only(effects, fx.Persist)[0].stored
    booted, effects = step(new_node(state.config), DaemonStarted(state.config, stored, booted=True), NOW)
    assert "this node was reset" in [entry.text for entry in only(effects, fx.Journal)]
    assert not only(effects, fx.Persist)[0].stored.peers["deb2"].has_reset_us, "reported once"
    (alarm,) = takeovers(AlarmInput(booted, NOW + 5.0))
    assert alarm.line.startswith("deb2 had taken over, so this node was reset")


def test_note_of_node_reset_is_removed_from_stored_state_when_reset_is_refused():
    before = node(policies={"resets_at_once": True})
    state, _ = receive(before, word(before))
    state, effects = step(state, NodeNotReset("", "this node is a container"), NOW + 0.1)
    assert not only(effects, fx.Persist)[0].stored.peers["deb2"].has_reset_us
    assert state.instances["svc1"].state is State.STOPPING


def test_poison_pill_does_not_reset_node_that_already_noticed_its_lease_loss():
    before = node(
        State.STOPPING,
        Lease(NOW - 1.0, NOW - 4.0, "its slot", is_expired=True),
        policies={"resets_at_once": True},
    )
    state, effects = receive(before, word(before))
    assert not only(effects, fx.ResetNode)
    assert state.takeover is None
    assert only(effects, fx.ArmGuardian)[0].until < NOW - 1.0


@pytest.mark.parametrize("disk", ["reserved", "replicated", "plain"])
@pytest.mark.parametrize("theirs", [State.STARTED, State.STOPPING, State.STOP_FAILED])
def test_returning_peer_has_run_the_service_unless_it_has_waited_for_its_disk(disk, theirs):
    before = node(taken=AcquiredLease(THEIR_LIFE, (1, 1)))
    service = replace(before.config.services["svc1"], replicates=disk == "replicated")
    before = replace(before, config=replace(before.config, services={"svc1": service}))
    entry = make_entry(theirs, 2, sequence=2, locks_out=disk == "reserved")
    state, _ = receive(before, make_beat(before.config, [entry]))
    assert (state.takeover is not None) is (disk == "plain" or theirs is State.STARTED)


# -- words that are old --------------------------------------------------------------------------


def test_poison_pill_in_out_of_order_heartbeat_is_ignored():
    state, _ = receive(node(), word(node(), taken=False, theirs=State.STOPPED, sequence=62))
    state, _ = receive(state, word(node(), sequence=61), NOW + 0.1, link=1)
    assert state.instances["svc1"].state is State.STARTED


def test_when_both_nodes_took_over_from_each_other_later_takeover_wins():
    before = node(taken=AcquiredLease(THEIR_LIFE, (7, 200)))
    state, _ = receive(before, word(before, theirs=State.STOPPED, acked=199))
    assert state.instances["svc1"].state is State.STARTED
    state, _ = receive(state, word(state, theirs=State.STOPPED, sequence=61, acked=200), NOW + 0.1)
    assert state.instances["svc1"].state is State.STARTED, "it reads that, and has not heard yet that we know"
    state = replace(state, sequence=state.sequence + 5)
    later = word(state, theirs=State.STOPPED, sequence=62, acked=state.sequence)
    state, _ = receive(state, later, NOW + 0.2)
    assert state.instances["svc1"].state is State.STOPPING, "it knows all of that, and took over later"


def test_own_poison_pill_is_dropped_when_peer_took_our_lease_later():
    before = node(taken=AcquiredLease(THEIR_LIFE, (7, 200)))
    state, _ = receive(before, word(before, taken=False, theirs=State.STOPPED, acked=199))
    assert state.peers["deb2"].acquired is not None, "it has not heard us"
    state, effects = receive(state, word(state, sequence=61, acked=199), NOW + 0.1)
    assert state.instances["svc1"].state is State.STOPPING
    assert says_so(effects) == [False]


def test_repeated_poison_pill_spares_services_started_after_first_one():
    before = node(State.STOPPED)
    leaves = replace(word(before, theirs=State.STOPPED, acked=200), left=True)
    state, _ = receive(before, leaves)
    assert state.instances["svc1"].state is State.STARTING
    state, _ = receive(state, replace(leaves, sequence=61), NOW + 0.1)
    assert state.instances["svc1"].state is State.STARTING
    state, _ = receive(state, word(state, sequence=62, acked=state.sequence), NOW + 0.2)
    assert state.lease.taken_over_by == "deb2", "it has heard us since, and says it anew"


@pytest.mark.parametrize("was_guarded", [False, True])
def test_poison_pill_spares_service_started_manually_before_daemon(was_guarded):
    made = config()
    record = StoredInstance(State.STARTED, 4, 3, 3, "", "", "")
    guarded = (("svc1", "svc1"),) if was_guarded else ()
    lease = (NOW + 1.0, TIMEOUT_S, guarded) if was_guarded else ()
    begun = DaemonStarted(made, Stored(5, {"svc1": record}, {"deb2": StoredPeer(3)}), not was_guarded, *lease)
    state, effects = step(new_node(made), begun, NOW)
    verify = only(effects, fx.RunAction)[0]
    up = ActionFinished("svc1", verify.action_id, verify.verb, ActionResult.DONE, Avail.UP)
    state, _ = step(state, up, NOW + 0.1)
    for sequence in (60, 61):
        message = word(state, theirs=State.FROZEN_STOP, us=5, sequence=sequence)
        state, _ = receive(state, message, NOW + 0.2)
    assert state.instances["svc1"].state is (State.STOPPING if was_guarded else State.STARTED)
    later = word(state, theirs=State.STARTED, us=6, sequence=62, acked=state.sequence)
    state, _ = receive(state, later, NOW + 0.3)
    assert state.lease.taken_over_by == "deb2", "it has heard us since, and says it anew"


def test_poison_pill_from_peer_that_has_since_restarted_overrides_ours():
    before = node(taken=AcquiredLease(THEIR_LIFE, (7, 200)))
    state, effects = receive(before, word(before, incarnation=THEIR_LIFE + 1, sequence=5))
    assert state.instances["svc1"].state is State.STOPPING
    assert says_so(effects) == [False], "else both would end it"


# -- what people and files say -------------------------------------------------------------------


def test_both_nodes_show_alarm_about_poison_pill_for_one_hour():
    woken, _ = receive(node(), word(node()))
    (alarm,) = takeovers(AlarmInput(woken, NOW + 60.0))
    assert "deb2 had taken over" in alarm.line
    assert "60 s ago" in alarm.line
    assert not list(takeovers(AlarmInput(woken, NOW + TAKEOVER_ALARM_S)))
    taker = node(taken=AcquiredLease(THEIR_LIFE, (7, 250)))
    taker, _ = receive(taker, word(taker, taken=False))
    (alarm,) = takeovers(AlarmInput(taker, NOW + 1.0))
    assert alarm.line.startswith("deb2 came back 1 s ago, and still ran")
    assert "paused" not in alarm.line, "it may have been cut off"


def test_poison_pill_is_one_flag_bit_that_older_releases_ignore():
    beat = replace(make_beat(config()), table=None)
    with_pill = replace(beat, acks=(replace(beat.acks[0], lease_acquired=True),))
    plain, marked = encode_head(beat), encode_head(with_pill)
    assert len(plain) == len(marked)
    assert sum(bin(a ^ b).count("1") for a, b in zip(plain, marked)) == 1
    assert decode_head(marked, "deb2") == with_pill
    assert decode_head(plain, "deb2") == beat


@pytest.mark.parametrize(
    "peer", [StoredPeer(4, acquired_incarnation=4), StoredPeer(4, has_reset_us=True), StoredPeer(4)]
)
def test_poison_pill_survives_storing_and_reloading_state(peer):
    stored = Stored(5, {}, {"deb2": peer})
    assert decode_copy(encode_copy(stored, 1, copy_size_for(1))).stored == stored


def test_status_shows_poison_pill_as_reason_until_service_has_stopped():
    state, _ = receive(node(), word(node()))
    assert rule_ids(state, NOW) == {"O3"}

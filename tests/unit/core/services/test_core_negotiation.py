"""May this node start a service? Offers, acknowledgements, and what a verdict does."""

import itertools
from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Policies, TakeoverPolicy
from opensvc_hb.core.model.events import ActionFinished, ActionResult, ConfigurationChanged, Ticked
from opensvc_hb.core.model.instance import Offer
from opensvc_hb.core.model.messages import LinkAck
from opensvc_hb.core.model.node_state import Liveness, PeerAck, Phase
from opensvc_hb.core.model.states import FROZEN, PERMISSIVE, ActionVerb, Avail, Role, State
from opensvc_hb.core.rules.situation import Verdict
from opensvc_hb.core.services.negotiation import apply_verdict, is_start_acked, matching_rule
from opensvc_hb.core.step import step
from opensvc_hb.core.turn import Turn
from tests.core_builders import (
    NOW,
    ROLE_NODES,
    TIMEOUT_S,
    announced,
    make_beat,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    ordered_verbs,
    receive,
    settled,
)

ANNOUNCED = [None, *State]
"""What a peer says of a service; None when its table does not have it."""

OWN_EPOCH, PEER_EPOCH, SEEN_EPOCH = 3, 4, 6


def look(own, peer_state, role, liveness, acknowledged=False, **policies):
    """Have a node look at its one service; return the state before, after, and the effects."""
    config = make_config(ROLE_NODES[role], policies=Policies(wait_for_peer_s=0.0, **policies))
    entries = () if peer_state is None else (make_entry(peer_state, PEER_EPOCH),)
    peer = make_peer(config, entries, liveness)
    instance = make_instance(own, epoch=OWN_EPOCH, highest_epoch=SEEN_EPOCH)
    before = make_node(config, [instance], settled(peer) if acknowledged else peer)
    turn = Turn(before, NOW)
    apply_verdict(turn, "svc1")
    after, effects = turn.close()
    return before, after, effects


EVERYTHING = list(itertools.product(State, ANNOUNCED, Role, Liveness, (False, True)))


STATE_AFTER = {
    Verdict.START: State.STARTING,
    Verdict.OFFER: State.START_READY,
    Verdict.WITHDRAW: State.STOPPED,
    Verdict.YIELD: State.STOPPING,
}
VERBS_OF = {Verdict.START: [ActionVerb.START], Verdict.YIELD: [ActionVerb.STOP]}


def assert_start_is_stored_first(case, effects):
    kept = effects[0].stored.instances["svc1"]
    epoch = SEEN_EPOCH + (2 if case[3] is Liveness.UNKNOWN else 1)  # a silent one may have begun, too
    assert (kept.state, kept.epoch, kept.highest_epoch) == (State.STARTING, epoch, epoch), case
    kinds = [type(effect) for effect in effects]
    assert kinds.index(fx.Persist) < kinds.index(fx.RunAction) < kinds.index(fx.SendNow), case
    entry = only(effects, fx.SendNow)[0].beat.table[0]
    assert (entry.state, entry.epoch) == (State.STARTING, epoch), case


@pytest.mark.slow
def test_negotiation_follows_decision_table_and_stores_each_change_before_it_is_announced():
    starts = 0
    for case in EVERYTHING:
        own, peer_state, _role, liveness, _acknowledged = case
        before, after, effects = look(*case)
        verdict = matching_rule(before, before.instances["svc1"], NOW).verdict
        assert after.instances["svc1"].state is STATE_AFTER.get(verdict, own), case
        assert ordered_verbs(effects) == VERBS_OF.get(verdict, []), case
        if after.instances["svc1"].state is own:
            assert not only(effects, (fx.SendNow, fx.RunAction)), case
            continue
        assert isinstance(effects[0], fx.Persist), case
        assert effects[0].stored.instances["svc1"].state is announced(effects), case
        if verdict is Verdict.START:
            starts += 1
            assert_start_is_stored_first(case, effects)
        if own in FROZEN:  # only a double start changes it
            assert own is State.FROZEN_START, case
            assert liveness in (Liveness.ALIVE, Liveness.ONE_WAY), case
            assert peer_state in (State.STARTED, State.STARTING, State.FROZEN_START), case
    assert starts > 50


def test_no_decision_is_made_for_service_before_its_status_is_verified():
    config = make_config()
    peer = make_peer(config, [make_entry(State.STOPPED)])
    state = make_node(config, [make_instance(State.STOPPED, verified=False)], peer)
    turn = Turn(state, NOW)
    apply_verdict(turn, "svc1")
    assert turn.effects == []


# -- the acknowledgement ---------------------------------------------------------------------

OFFER = Offer(incarnation=7, sequence=200, made_at=NOW)


def acknowledging(**changes):
    """A peer whose newest beat makes a start of `OFFER`, but for the changes."""
    peer = settled(make_peer(make_config(), [make_entry(State.STOPPED)]))
    return replace(peer, **changes)


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"ack": PeerAck(199)}, "it has processed our beats up to the one before the offer"),
        ({"table_current": False}, "its states are of an older beat than its acknowledgement"),
        ({"trusted_until": NOW}, "what it heard of us is 0.6 of the timeout old: it may count us out"),
    ],
)
def test_start_request_does_not_lead_to_start_if_any_precondition_fails(changes, why):
    assert is_start_acked(OFFER, 7, acknowledging(), NOW)
    assert not is_start_acked(OFFER, 7, acknowledging(**changes), NOW), why


def test_ack_from_before_daemon_restart_does_not_approve_start_request():
    assert not is_start_acked(OFFER, 8, acknowledging(), NOW)


def offering(role=Role.PRIMARY, peer_state=State.STOPPED):
    """A node whose offer is out, in its newest beat."""
    config = make_config(ROLE_NODES[role])
    return make_node(config, [make_instance(State.START_READY)], make_peer(config, [make_entry(peer_state)]))


@pytest.mark.parametrize("peer_state", sorted(PERMISSIVE))
@pytest.mark.parametrize("role", Role)
def test_service_starts_without_delay_when_peer_approves_start_request(role, peer_state):
    state = offering(role, peer_state)
    beat = make_beat(state.config, [make_entry(peer_state)], acked=200)
    after, effects = receive(state, beat)
    assert after.instances["svc1"].state is State.STARTING
    assert announced(effects) is State.STARTING


@pytest.mark.parametrize("acked", [0, 199])
def test_heartbeat_that_does_not_acknowledge_start_request_starts_no_service(acked):
    state = offering()
    after, _ = receive(state, make_beat(state.config, [make_entry(State.STOPPED)], acked=acked))
    assert after.instances["svc1"].state is State.START_READY


@pytest.mark.parametrize(
    "peer_state", [s for s in State if s not in PERMISSIVE and s is not State.START_READY]
)
def test_start_request_is_withdrawn_when_peer_acknowledges_but_does_not_permit_it(peer_state):
    state = offering()
    after, effects = receive(state, make_beat(state.config, [make_entry(peer_state)], acked=200))
    assert after.instances["svc1"].state is not State.STARTING
    assert State.STOPPED in [announced(effects), after.instances["svc1"].state]


def test_expired_start_permission_is_renewed_by_next_heartbeat():
    """A permission counts from our own beat's sending, and is void at 0.6 of the timeout."""
    state = offering()
    beat = make_beat(state.config, [make_entry(State.STOPPED)], acked=200)
    after, _ = receive(replace(state, step_at=NOW + 3.0), beat, NOW + 3.0)
    assert after.instances["svc1"].state is State.START_READY
    again = make_beat(state.config, [make_entry(State.STOPPED)], sequence=61, acked=after.sequence)
    after, _ = receive(after, again, NOW + 3.1)
    assert after.instances["svc1"].state is State.STARTING


def test_start_must_begin_before_peer_permission_expires():
    """Storing the state takes time, and the peer may count this node as dead meanwhile."""
    state = offering()
    beat = make_beat(state.config, [make_entry(State.STOPPED)], acked=200)
    after, effects = receive(state, beat, NOW + 1.0)
    (run,) = only(effects, fx.RunAction)
    assert run.begin_by == after.peers["deb2"].trusted_until == NOW + 3.0


def test_takeover_start_is_valid_only_for_short_time_after_peer_was_found_silent():
    _, _, effects = look(State.STOPPED, State.STARTED, Role.PRIMARY, Liveness.UNKNOWN)
    assert [run.begin_by for run in only(effects, fx.RunAction)] == [NOW + 0.6 * TIMEOUT_S]


def test_service_whose_start_action_never_began_becomes_stopped_and_start_is_requested_again():
    state = offering()
    beat = make_beat(state.config, [make_entry(State.STOPPED)], acked=200)
    state, effects = receive(state, beat)
    (run,) = only(effects, fx.RunAction)
    late = ActionFinished("svc1", run.action_id, run.verb, ActionResult.NOT_RUN, Avail.UNKNOWN, 1, "too late")
    state, effects = step(state, late, NOW + 1.0)
    assert state.instances["svc1"].state is State.STOPPED
    assert only(effects, fx.ArmTimer)[0].at <= NOW + 2.0
    state, _ = step(state, Ticked(), NOW + 2.0)
    assert state.instances["svc1"].state is State.START_READY
    assert state.instances["svc1"].next_start.offer.made_at == NOW + 2.0


def test_degraded_node_waits_a_timeout_after_a_start_that_never_began():
    """The daemon has real-time priority, so a retry at each beat would starve a slow guardian's start."""
    state = replace(offering(), degraded_reason="the guardian is being started again")
    state, effects = receive(state, make_beat(state.config, [make_entry(State.STOPPED)], acked=200))
    (run,) = only(effects, fx.RunAction)
    refused = ActionFinished("svc1", run.action_id, run.verb, ActionResult.NOT_RUN, Avail.UNKNOWN, 1, "")
    state, _ = step(state, refused, NOW + 1.0)
    assert state.instances["svc1"].next_start.paused_until == NOW + 1.0 + TIMEOUT_S


def test_start_is_retried_and_not_counted_as_failed_if_state_cannot_be_stored():
    """A disk that was full for a moment must not keep a service down until somebody comes."""
    state = offering()
    beat = make_beat(state.config, [make_entry(State.STOPPED)], acked=200)
    state, effects = receive(state, beat)
    (run,) = only(effects, fx.RunAction)
    unstored = ActionFinished(
        "svc1", run.action_id, run.verb, ActionResult.UNSTORED, Avail.UNKNOWN, 1, "disk full"
    )
    state, effects = step(state, unstored, NOW + 1.0)
    assert state.instances["svc1"].state is State.STOPPED
    state, _ = receive(state, replace(beat, sequence=beat.sequence + 1), NOW + TIMEOUT_S)
    assert state.instances["svc1"].state is State.STOPPED  # each attempt has its lines in the journal
    state, _ = receive(state, replace(beat, sequence=beat.sequence + 2), NOW + 1.0 + TIMEOUT_S)
    assert state.instances["svc1"].state is State.START_READY


def test_ack_of_heartbeat_never_sent_grants_no_start_permission():
    state = offering()
    beat = make_beat(state.config, [make_entry(State.STOPPED)], acked=200)
    (hearing,) = beat.acks
    links = tuple(LinkAck(heard.tag, 5000) for heard in hearing.links)
    beat = replace(beat, acks=(replace(hearing, links=links),))
    after, _ = receive(state, beat)
    assert after.peers["deb2"].trusted_until == 0.0
    assert after.instances["svc1"].state is State.START_READY


def test_ack_permits_no_start_until_service_states_of_peer_are_received():
    state = offering()
    beat = make_beat(state.config, [make_entry(State.STOPPED, sequence=2)], acked=200)
    after, _ = receive(state, replace(beat, table=None))
    assert after.instances["svc1"].state is State.START_READY
    after, _ = receive(after, beat)
    assert after.instances["svc1"].state is State.STARTING


def test_secondary_withdraws_its_start_request_on_seeing_that_of_primary():
    state = offering(Role.SECONDARY)
    after, effects = receive(state, make_beat(state.config, [make_entry(State.START_READY)], acked=200))
    assert announced(effects) is State.STOPPED
    assert after.instances["svc1"].next_start.offer is None


def test_primary_starts_service_only_after_secondary_has_withdrawn_its_start_request():
    state = offering(Role.PRIMARY)
    after, _ = receive(state, make_beat(state.config, [make_entry(State.START_READY)], acked=200))
    assert after.instances["svc1"].state is State.START_READY
    again = make_beat(state.config, [make_entry(State.STOPPED, sequence=2)], sequence=61, acked=200)
    after, _ = receive(after, again)
    assert after.instances["svc1"].state is State.STARTING


def test_primary_answers_start_request_of_secondary_with_its_own_start_request():
    config = make_config(ROLE_NODES[Role.PRIMARY])
    peer = make_peer(config, [make_entry(State.STARTED)])
    state = make_node(config, [make_instance(State.STOPPED)], peer)
    after, effects = receive(state, make_beat(config, [make_entry(State.START_READY, sequence=2)]))
    sent = only(effects, fx.SendNow)[0].beat
    assert announced(effects) is State.START_READY
    assert sent.ack_for("deb2").sequence == 60
    assert after.instances["svc1"].next_start.offer == Offer(7, sent.sequence, NOW)


# -- policies, phases ------------------------------------------------------------------------


def test_manual_takeover_mode_raises_alarm_instead_of_starting_service():
    _, after, effects = look(
        State.STOPPED, State.STARTED, Role.SECONDARY, Liveness.UNKNOWN, takeover=TakeoverPolicy.ASK
    )
    assert after.instances["svc1"].state is State.STOPPED
    assert [(j.kind, j.rule) for j in only(effects, fx.Journal)] == [("alarm", "U7")]


def maintained(**policies):
    """A node whose silent peer froze the service started."""
    config = make_config(policies=Policies(wait_for_peer_s=0.0, **policies))
    peer = make_peer(config, [make_entry(State.FROZEN_START)], Liveness.UNKNOWN)
    return make_node(config, [make_instance(State.STOPPED)], replace(peer, maintenance=frozenset({"svc1"})))


def actions_after_reload(state):
    """A reload makes the core decide about each service."""
    _, effects = step(state, ConfigurationChanged(state.config), NOW)
    return [action.verb for action in only(effects, fx.RunAction)]


@pytest.mark.parametrize(
    ("takes_over", "rule", "verbs"), [(False, "U6", []), (True, "U8", [ActionVerb.START])]
)
def test_maintenance_on_silent_peer_blocks_takeover_unless_the_option_allows_it(takes_over, rule, verbs):
    """The peer's operator froze it started: silence of that node is no failure."""
    state = maintained(takeover_frozen=takes_over)
    assert matching_rule(state, state.instances["svc1"], NOW).id == rule
    assert actions_after_reload(state) == verbs


@pytest.mark.parametrize("unended", [True, False])
@pytest.mark.parametrize(
    ("links", "fenced", "row"),
    [(("net",), (), "U6"), (("net", "dio"), (), "U10"), (("net",), ("deb2",), "U16")],
    ids=["networks", "lease", "fence"],
)
def test_service_left_running_by_leaving_node_starts_on_peer_once_proven_stopped(links, fenced, row, unended):
    config = replace(make_config(links=links), fenced=frozenset(fenced))
    names = frozenset({"svc1"})
    peer = make_peer(
        config, [], Liveness.UNKNOWN, maintenance=names, failed_to_stop=names if unended else frozenset()
    )
    state = make_node(config, [make_instance(State.STOPPED)], peer)
    assert matching_rule(state, state.instances["svc1"], NOW).id == (row if unended else "U6")


def test_confirming_node_dead_allows_takeover_despite_maintenance_and_manual_takeover_mode():
    state = maintained(takeover=TakeoverPolicy.ASK)
    peer = replace(state.peers["deb2"], confirmed_dead=True)
    state = replace(state, peers={"deb2": peer})
    assert matching_rule(state, state.instances["svc1"], NOW).id == "U8"
    assert actions_after_reload(state) == [ActionVerb.START]


@pytest.mark.parametrize("phase", [Phase.RESTARTING, Phase.LEAVING, Phase.LEFT])
@pytest.mark.parametrize("own", [State.STOPPED, State.UNKNOWN, State.START_READY])
@pytest.mark.parametrize("liveness", [Liveness.ALIVE, Liveness.UNKNOWN, Liveness.LEFT])
def test_stopping_daemon_starts_nothing(phase, own, liveness):
    config = make_config()
    peer = settled(make_peer(config, [make_entry(State.STOPPED)], liveness))
    state = make_node(config, [make_instance(own)], peer, phase=phase)
    turn = Turn(state, NOW)
    apply_verdict(turn, "svc1")
    assert only(turn.effects, fx.RunAction) == []
    assert turn.instances["svc1"].state in (State.STOPPED, State.UNKNOWN)


def test_reason_for_not_starting_is_journaled_once_with_rule_and_inputs():
    config = make_config()
    state = make_node(config, [make_instance(State.STOPPED)], make_peer(config, [make_entry(State.STARTED)]))
    turn = Turn(state, NOW)
    apply_verdict(turn, "svc1")
    (entry,) = only(turn.effects, fx.Journal)
    assert (entry.kind, entry.rule, entry.text) == ("hold", "S4", "stays STOPPED")
    assert ("deb2 state", "STARTED") in entry.inputs
    assert [name for name, _ in entry.inputs if name.startswith("last heartbeat net:")]
    apply_verdict(turn, "svc1")
    assert len(only(turn.effects, fx.Journal)) == 1


def test_slow_action_of_one_service_does_not_delay_another():
    services = ("slow", "swift")
    config = make_config(services=services)
    peer = make_peer(config, [make_entry(State.STARTED, service=name) for name in services])
    silent = {i: replace(link, heard_at=NOW - 5.0) for i, link in peer.links.items()}
    state = make_node(
        config, [make_instance(State.STOPPED, n) for n in services], replace(peer, links=silent)
    )
    state, effects = step(state, Ticked(), NOW)
    (asked,) = only(effects, fx.DrainLinks)
    state, effects = step(state, Ticked(), NOW + 0.3)
    assert asked.token > 0
    assert [action.service for action in only(effects, fx.RunAction)] == ["slow", "swift"]

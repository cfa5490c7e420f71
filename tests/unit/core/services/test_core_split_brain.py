"""Both nodes run a service: which instance stays, and what happens to the one that yields."""

import itertools
from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import HealPolicy, Policies, Service
from opensvc_hb.core.model.events import ActionFinished, ActionResult, CommandGiven, ResourcesReported, Ticked
from opensvc_hb.core.model.instance import Freeze, Purpose, RunningAction
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import ACTIVE, ActionVerb, Avail, State, Verb
from opensvc_hb.core.queries.summarise import resources_up
from opensvc_hb.core.rules.situation import Precedence
from opensvc_hb.core.services.split_brain import goes_first, precedence
from opensvc_hb.core.step import step
from tests.core_builders import (
    NODES,
    NOW,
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
)

START = RunningAction(5, ActionVerb.START, Purpose.RULE, State.STARTED, NOW)


def node(own=State.STARTED, epoch=3, peer_epoch=4, peer_state=State.STARTED, heal=HealPolicy.FREEZE, **rest):
    """A node that runs a service which its peer, heard, runs with another claim."""
    config = make_config(policies=Policies(wait_for_peer_s=0.0, heal=heal))
    action = START if own is State.STARTING else None
    instance = make_instance(own, epoch=epoch, highest_epoch=9, **{"action": action, **rest})
    return make_node(config, [instance], make_peer(config, [make_entry(peer_state, peer_epoch)]), next_id=10)


def look(state, now=NOW):
    """Let the node look at its services, as a configuration change or a new beat makes it do."""
    service = state.instances["svc1"]
    entry = state.peers["deb2"].table["svc1"]
    again = replace(entry, state_sequence=entry.state_sequence + 1)
    beat = make_beat(state.config, [again], sequence=state.peers["deb2"].sequence + 1, acked=state.sequence)
    assert service is not None
    return receive(state, beat, now)


def end(state, effects, outcome=ActionResult.DONE, avail=Avail.DOWN, now=NOW):
    """Let the last action that was asked for end."""
    action = only(effects, fx.RunAction)[-1]
    return step(state, ActionFinished("svc1", action.action_id, action.verb, outcome, avail), now)


def own_state(state):
    """The state of the one instance."""
    return state.instances["svc1"].state


# -- the order -------------------------------------------------------------------------------

CLAIMS = list(
    itertools.product(sorted(ACTIVE), (1, 2), (Avail.UP, Avail.DOWN, Avail.UNKNOWN, Avail.NOT_EVALUATED))
)


@pytest.mark.parametrize("has_lease", [False, True])
def test_exactly_one_node_has_precedence_in_every_double_start(has_lease):
    service = make_config().services["svc1"]
    for here, there in itertools.product(CLAIMS, CLAIMS):
        sides = []
        for (state, epoch, avail), (other, other_epoch, other_avail), (me, them) in (
            (here, there, NODES),
            (there, here, NODES[::-1]),
        ):
            own = make_instance(state, epoch=epoch, resources=avail)
            peer = make_instance(other, epoch=other_epoch, resources=other_avail)
            entry = make_entry(other, other_epoch, resources_up=resources_up(peer))
            entry = replace(entry, highest_epoch=max(epoch, other_epoch))
            sides.append(precedence(service, me, own, them, entry, has_lease=has_lease))
        assert set(sides) == {Precedence.HIGHER, Precedence.LOWER}, (here, there)


def test_exactly_one_node_has_precedence_even_if_node_lists_differ():
    """Two primaries would both stay, or wait for each other for ever; their names decide."""
    lists = {"deb1": ("deb1", "deb2"), "deb2": ("deb2", "deb1")}
    firsts = []
    for node, peer in (NODES, NODES[::-1]):
        service = Service("svc1", "svc1", lists[node])
        firsts.append(goes_first(service, node, peer, agreed=False))
        assert goes_first(service, node, peer, agreed=True)
    assert firsts == [True, False]


@pytest.mark.parametrize(("own", "peer"), list(itertools.product(State, State)))
def test_precedence_is_computed_only_when_both_nodes_run_service(own, peer):
    service = make_config().services["svc1"]
    found = precedence(service, "deb1", make_instance(own), "deb2", make_entry(peer))
    assert (found is not Precedence.NONE) == (own in ACTIVE and peer in ACTIVE)


def test_primary_keeps_service_after_double_start_when_start_counters_are_equal():
    assert own_state(look(node(epoch=3, peer_epoch=3))[0]) is State.STARTED
    config = make_config("deb2")
    peer = make_peer(config, [make_entry(State.STARTED, 3)])
    state = make_node(config, [make_instance(State.STARTED, epoch=3, highest_epoch=3)], peer)
    beat = make_beat(config, [make_entry(State.STARTED, 3, sequence=2)])
    assert own_state(receive(state, beat)[0]) is State.STOPPING


def test_node_with_resources_down_loses_double_start_even_if_it_started_later():
    assert own_state(look(node(epoch=5, peer_epoch=4, resources=Avail.DOWN))[0]) is State.STOPPING


@pytest.mark.parametrize("avail", [Avail.UP, Avail.MIXED, Avail.UNKNOWN, Avail.NOT_EVALUATED])
def test_only_definite_down_status_lowers_precedence_in_double_start(avail):
    assert own_state(look(node(epoch=5, peer_epoch=4, resources=avail))[0]) is State.STARTED


def test_resources_reported_down_are_announced_to_peer():
    state = node(peer_state=State.STOPPED)
    after, effects = step(state, ResourcesReported("svc1", Avail.DOWN), NOW)
    assert [e.resources_up for e in only(effects, fx.SendNow)[0].beat.table] == [False]
    assert own_state(after) is State.STARTED
    _, effects = step(after, ResourcesReported("svc1", Avail.UNKNOWN), NOW)
    assert only(effects, fx.SendNow) == []


# -- a start against a healthy owner ---------------------------------------------------------


@pytest.mark.parametrize(
    ("highest_epoch", "reserves", "expected"),
    [(5, False, Precedence.LOWER), (3, False, Precedence.HIGHER), (5, True, Precedence.HIGHER)],
    ids=["the owner stays", "the owner may still yield", "the owner may have lost its disks"],
)
def test_start_gives_way_only_to_an_owner_that_is_known_to_stay(highest_epoch, reserves, expected):
    """Otherwise both nodes might stop."""
    service = replace(make_config().services["svc1"], reserves=reserves)
    entry = replace(make_entry(State.STARTED, 3), highest_epoch=highest_epoch)
    assert precedence(service, "deb1", make_instance(State.STARTING, epoch=5), "deb2", entry) is expected


def test_owner_yields_at_once_to_a_start_under_a_lease():
    """That start has a proof, and may write to the shared disk."""
    service = make_config().services["svc1"]
    own = make_instance(State.STARTED, epoch=3)
    entry = make_entry(State.STARTING, 5)
    assert precedence(service, "deb1", own, "deb2", entry, has_lease=True) is Precedence.LOWER


def test_owner_with_dead_resources_yields_to_a_start_and_is_not_frozen():
    """If the start fails, this node must be able to try again."""
    state, effects = look(node(peer_state=State.STARTING, resources=Avail.DOWN))
    assert "H5" in [entry.rule for entry in only(effects, fx.Journal)]
    assert own_state(end(state, effects)[0]) is State.STOPPED


@pytest.mark.parametrize(("unready", "expected"), [("", State.STOPPED), ("app#1", State.FROZEN_STOP)])
def test_cancelled_start_is_frozen_only_if_it_had_launched_the_application(unready, expected):
    state, _ = look(node(State.STARTING, action=replace(START, unready=unready), resources=Avail.DOWN))
    cancelled = ActionFinished("svc1", 5, ActionVerb.START, ActionResult.TIMED_OUT, Avail.UNKNOWN)
    assert own_state(end(*step(state, cancelled, NOW))[0]) is expected


# -- a table from before the partition -------------------------------------------------------


def heal(state, entries):
    """Hear the silent peer again: first a piece of its beat without the table, then the table."""
    peer = replace(state.peers["deb2"], liveness=Liveness.UNKNOWN)
    state = replace(state, peers={"deb2": peer})
    beat = make_beat(state.config, entries, acked=state.sequence)
    after_piece, piece_effects = receive(state, replace(beat, table=None))
    after_table, table_effects = receive(after_piece, beat)
    assert after_piece.peers["deb2"].liveness is Liveness.ALIVE
    rules = [
        [j.rule for j in only(e, fx.Journal) if j.kind == "alarm"] for e in (piece_effects, table_effects)
    ]
    return own_state(after_table), rules


@pytest.mark.parametrize("avail", [Avail.UP, Avail.DOWN], ids=["higher claim", "lower claim"])
def test_old_table_of_returning_peer_is_no_double_start(avail):
    """The peer stopped the service while it was cut off; its new table comes just after its first packet."""
    state = node(epoch=6, peer_epoch=4, resources=avail)
    assert heal(state, [make_entry(State.STOPPED, 4, sequence=2)]) == (State.STARTED, [[], []])


@pytest.mark.parametrize(
    ("epoch", "end_state", "rule"), [(3, State.STOPPING, "H1"), (6, State.STARTED, "H2")]
)
def test_double_start_is_judged_when_table_arrives_even_if_its_entry_is_unchanged(epoch, end_state, rule):
    state = node(epoch=epoch, peer_epoch=4)
    same = state.peers["deb2"].table["svc1"]
    other = replace(same, service="other")
    table = {"svc1": same, "other": other}
    peer = replace(state.peers["deb2"], table=table, services=frozenset(table))
    healed = heal(replace(state, peers={"deb2": peer}), [same, replace(other, state=State.STOPPED)])
    assert healed == (end_state, [[], [rule]])


# -- the side that yields --------------------------------------------------------------------


def test_loser_of_double_start_raises_alarm_and_stops_service():
    state, effects = look(node())
    assert own_state(state) is State.STOPPING
    assert [(each.verb, each.at_once) for each in only(effects, fx.RunAction)] == [(ActionVerb.STOP, True)]
    assert ("alarm", "H1") in [(j.kind, j.rule) for j in only(effects, fx.Journal)]
    assert announced(effects) is State.STOPPING


def test_loser_of_double_start_stops_service_even_if_peer_does_not_hear_it():
    state = node()
    state = replace(state, peers={"deb2": replace(state.peers["deb2"], liveness=Liveness.ONE_WAY)})
    entries = [make_entry(State.STARTED, 4, sequence=2)]
    state, effects = receive(state, make_beat(state.config, entries, hears=False))
    assert own_state(state) is State.STOPPING
    assert ordered_verbs(effects) == [ActionVerb.STOP]


@pytest.mark.parametrize("heal", HealPolicy)
def test_heal_setting_decides_whether_loser_is_frozen_or_only_stopped(heal):
    state, effects = look(node(heal=heal))
    state, effects = end(state, effects)
    expected = {HealPolicy.FREEZE: State.FROZEN_STOP, HealPolicy.STOP: State.STOPPED}
    assert own_state(state) is expected[heal]
    freeze = state.instances["svc1"].freeze
    assert (freeze.who if freeze else "") == {
        HealPolicy.FREEZE: "healing of a double start",
        HealPolicy.STOP: "",
    }.get(heal)


def test_loser_with_scsi_reservations_stays_ready_for_takeover():
    state = node()
    service = replace(state.config.services["svc1"], reserves=True)
    state = replace(state, config=replace(state.config, services={"svc1": service}))
    state, _ = end(*look(state))
    assert own_state(state) is State.FROZEN_STOP
    rules = []
    for later_s in range(1, int(state.config.longest_timeout_s) + 2):
        state, effects = look(state, NOW + later_s)
        rules += [entry.rule for entry in only(effects, fx.Journal)]
    assert own_state(state) is State.STOPPED
    assert "K2" in rules


def test_loser_is_not_frozen_if_winner_fell_silent_meanwhile():
    state, effects = look(node())
    action = only(effects, fx.RunAction)[0]
    now = NOW
    for _ in range(12):
        now += 0.5
        state, _ = step(state, Ticked(), now)
    assert state.peers["deb2"].liveness is Liveness.UNKNOWN
    state, effects = step(
        state, ActionFinished("svc1", action.action_id, action.verb, ActionResult.DONE, Avail.DOWN), now
    )
    assert own_state(state) is State.STARTING, "stopped, and taken over again in the same step"
    assert State.FROZEN_STOP not in [e.state for s in only(effects, fx.SendNow) for e in s.beat.table]


def test_failed_stop_on_loser_of_double_start_is_announced():
    state, effects = look(node())
    state, _ = end(state, effects, ActionResult.FAILED, Avail.UP)
    assert own_state(state) is State.STOP_FAILED


def test_losing_double_start_cancels_running_start_and_stops_service():
    state, effects = look(node(State.STARTING))
    assert [cancel.action_id for cancel in only(effects, fx.CancelAction)] == [5]
    assert own_state(state) is State.STARTING
    state, effects = look(state)
    assert only(effects, fx.CancelAction) == [], "once"
    state, effects = step(
        state, ActionFinished("svc1", 5, ActionVerb.START, ActionResult.TIMED_OUT, Avail.MIXED), NOW
    )
    assert own_state(state) is State.STOPPING
    state, _ = end(state, effects)
    assert own_state(state) is State.FROZEN_STOP


def test_operator_freeze_is_kept_when_node_loses_double_start():
    freeze = Freeze("joe", "work on it", "")
    state, effects = look(node(State.FROZEN_START, heal=HealPolicy.STOP, freeze=freeze))
    state, _ = end(state, effects)
    assert (own_state(state), state.instances["svc1"].freeze) == (State.FROZEN_STOP, freeze)


@pytest.mark.parametrize(("epoch", "until_on"), [(0, True), (3, False)])
def test_freeze_caused_by_double_start_of_new_service_is_cleared_when_it_is_first_turned_on(epoch, until_on):
    """A package starts its unit on each node when it is installed, so no data need a check."""
    freeze = Freeze("", "new", "", until_on=True)
    state, effects = look(node(State.FROZEN_START, epoch, peer_state=State.FROZEN_START, freeze=freeze))
    state, _ = end(state, effects)
    after = state.instances["svc1"]
    assert (after.state, after.freeze.until_on) == (State.FROZEN_STOP, until_on)


def test_gratuitous_arp_does_not_delay_stop_on_loser_of_double_start():
    announcing = RunningAction(5, ActionVerb.ANNOUNCE, Purpose.ANNOUNCE, State.STARTED, NOW)
    state, _ = look(node(action=announcing))
    assert own_state(state) is State.STOPPING
    after, _ = step(state, ActionFinished("svc1", 5, ActionVerb.ANNOUNCE, ActionResult.DONE, Avail.UP), NOW)
    assert own_state(after) is State.STOPPING


# -- the side that stays ---------------------------------------------------------------------


def test_winner_of_double_start_keeps_service_and_raises_alarm():
    state, effects = look(node(epoch=5))
    assert own_state(state) is State.STARTED
    assert ("alarm", "H2") in [(j.kind, j.rule) for j in only(effects, fx.Journal)]
    assert only(effects, fx.RunAction) == []


@pytest.mark.parametrize(
    ("peer_state", "settled"),
    [
        (State.STARTED, False),
        (State.STARTING, False),
        (State.STOPPING, False),
        (State.STOPPED, True),
        (State.FROZEN_STOP, True),
        (State.STOP_FAILED, True),
    ],
)
def test_winner_of_double_start_announces_its_ip_addresses_once_loser_has_stopped(peer_state, settled):
    """Switches and hosts remember the loser until the addresses are announced."""
    state, _ = look(node(epoch=5))
    beat = make_beat(state.config, [make_entry(peer_state, 4, sequence=9)], sequence=70, acked=state.sequence)
    state, effects = receive(state, beat)
    verbs = [action.verb for action in only(effects, fx.RunAction)]
    assert verbs == ([ActionVerb.ANNOUNCE] if settled else [])
    if settled:
        state, effects = end(state, effects, avail=Avail.UP)
        assert own_state(state) is State.STARTED
        _, effects = look(state)
        assert only(effects, fx.RunAction) == [], "once"


def test_service_that_ran_while_peer_was_silent_announces_its_ip_addresses_when_peer_returns():
    """The peer may have run it meanwhile, and stopped before it was heard again."""
    state = node(peer_state=State.STOPPED)
    now = NOW
    for _ in range(12):
        now += 0.5
        state, _ = step(state, Ticked(), now)
    beat = make_beat(state.config, [make_entry(State.STOPPED, 4, sequence=2)], acked=state.sequence)
    _, effects = receive(state, beat, now)
    assert [action.verb for action in only(effects, fx.RunAction)] == [ActionVerb.ANNOUNCE]


def test_operator_stop_cancels_running_ip_address_announcement():
    running = RunningAction(5, ActionVerb.ANNOUNCE, Purpose.ANNOUNCE, State.STARTED, NOW)
    state = node(peer_state=State.STOPPED, action=running)
    state, effects = step(state, CommandGiven(1, "svc1", Verb.STOP), NOW)
    assert only(effects, fx.CancelAction) == [fx.CancelAction("svc1", 5)]
    assert [run.verb for run in only(effects, fx.RunAction)] == [ActionVerb.STOP]
    assert own_state(state) is State.STOPPING

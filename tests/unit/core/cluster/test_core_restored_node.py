"""A node that has gone back in time learns that from another machine, and starts nothing."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import DaemonStarted, RunTimeFound, RunTimeStored, Ticked
from opensvc_hb.core.model.node_state import Liveness, new_node
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.run_time import RUN_TIME_STEP_S, RunTime
from opensvc_hb.core.model.states import State, Verb
from opensvc_hb.core.peers.restored_node import next_run_time_s
from opensvc_hb.core.queries.snapshot import make_beat as beat_of
from opensvc_hb.core.queries.snapshot import make_stored_state
from opensvc_hb.core.step import step
from opensvc_hb.core.takeover_forecast import Readiness, forecast_takeovers
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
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

CONFIG = make_config()
OWN_S = 5000


def node(own_s=OWN_S, own=State.STOPPED, other=State.STARTED, liveness=Liveness.ALIVE):
    peer = make_peer(CONFIG, [make_entry(other)], liveness)
    return make_node(CONFIG, [make_instance(own)], peer, run_time=RunTime(own_s))


def reminded(state, remembered_s, other=State.STARTED):
    beat = make_beat(CONFIG, [make_entry(other, sequence=2)], acked=200)
    return receive(state, replace(beat, acks=(replace(beat.acks[0], run_time_s=remembered_s),)))


@pytest.mark.parametrize(
    ("remembered_s", "is_restored"),
    [(0, False), (OWN_S, False), (OWN_S + RUN_TIME_STEP_S, False), (OWN_S + 2 * RUN_TIME_STEP_S, True)],
)
def test_node_is_restored_if_peer_or_slot_remembers_more_than_one_lost_write(remembered_s, is_restored):
    by_peer, _ = reminded(node(), remembered_s)
    by_slot, _ = step(node(), RunTimeFound("link", remembered_s), NOW)
    assert (by_peer.run_time.is_restored, by_slot.run_time.is_restored) == (is_restored, is_restored)


def test_node_without_a_run_time_is_new_and_goes_on_from_the_remembered_one():
    state, _ = reminded(node(own_s=None), 9000)
    assert not state.run_time.is_restored
    assert next_run_time_s(state) == 9000 + RUN_TIME_STEP_S


@pytest.mark.parametrize(("remembered_s", "expected"), [(OWN_S, State.STARTING), (9000, State.STOPPED)])
def test_beat_that_acknowledges_an_offer_permits_no_start_if_it_shows_the_restore(remembered_s, expected):
    state, _ = reminded(node(own=State.START_READY, other=State.STOPPED), remembered_s, State.STOPPED)
    assert state.instances["svc1"].state is expected


def test_restored_node_is_not_ready_and_refuses_a_forced_start():
    state, _ = reminded(node(), 9000)
    assert forecast_takeovers(state, NOW, {})["svc1"].readiness is Readiness.NOT_READY
    assert beat_of(state).table[0].problem
    state, effects = command(reminded(node(), 9000, State.STOPPED)[0], Verb.START, force=True)
    assert (reply_code(effects), ordered_verbs(effects)) == (ExitCode.REFUSED, [])


def test_restored_node_keeps_the_evidence_in_its_beats_and_its_store():
    state, effects = reminded(node(), 9000)
    (sent,), (record,) = only(effects, fx.SendNow), only(effects, fx.Persist)
    assert (sent.beat.run_time_s, sent.beat.is_restored) == (9000, True)
    assert next_run_time_s(state) is None
    booted, _ = step(new_node(CONFIG), DaemonStarted(CONFIG, record.stored, True, run_time_s=OWN_S), 1.0)
    assert booted.run_time.is_restored


def test_node_that_has_rejoined_offers_a_start_again():
    state, _ = reminded(node(), 9000, State.STOPPED)
    state, effects = step(state, RunTimeStored(9000), NOW)
    assert state.instances["svc1"].state is State.START_READY
    assert only(effects, fx.Persist)[0].stored.remembered_run_time_s == 0


def test_run_time_grows_only_after_another_machine_has_answered():
    state = node()
    assert next_run_time_s(state) is None
    answered = replace(state, peers={"deb2": settled(state.peers["deb2"])})
    assert next_run_time_s(answered) == OWN_S + RUN_TIME_STEP_S


def test_power_cuts_in_a_row_that_each_lose_the_last_write_are_no_restore():
    remembered_s = OWN_S + RUN_TIME_STEP_S
    for _boot in range(3):
        state, _ = reminded(node(), remembered_s)
        assert not state.run_time.is_restored
        state, _ = step(state, RunTimeStored(next_run_time_s(state)), NOW)
        remembered_s = beat_of(state).run_time_s
    assert next_run_time_s(state) == remembered_s + RUN_TIME_STEP_S


def test_peer_keeps_the_highest_run_time_and_tells_it_to_a_node_that_may_lack_it():
    state, _ = receive(node(), make_beat(CONFIG, run_time_s=700))
    assert beat_of(state).acks[0].run_time_s == 0
    gone_back, _ = receive(state, make_beat(CONFIG, incarnation=4, run_time_s=300))
    silent, _ = step(state, Ticked(), NOW + 60)
    assert [beat_of(each).acks[0].run_time_s for each in (gone_back, silent)] == [700, 700]
    booted, _ = step(new_node(CONFIG), DaemonStarted(CONFIG, make_stored_state(gone_back), True), 1.0)
    assert beat_of(booted).acks[0].run_time_s == 700

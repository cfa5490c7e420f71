"""The running node says since when a spare has had no copy, and a spare with a long gap does not start."""

import pytest

from opensvc_hb.core.model.events import ActionFinished, ActionResult, ResourcesReported
from opensvc_hb.core.model.instance import Copies
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.run_time import RunTime
from opensvc_hb.core.model.states import Avail, State, Verb
from opensvc_hb.core.queries.newest_data import MISSED_MAX_S, MissedData, missed_data
from opensvc_hb.core.queries.snapshot import make_beat, make_stored_state
from opensvc_hb.core.step import step
from opensvc_hb.core.writers.instance_health import with_copies
from opensvc_hb.errors import NOT_COPIED
from tests.core_builders import NOW, command, make_entry, make_instance
from tests.unit.core.services.copying_node import node

RUN_TIME_S = 5000
GAP = (("deb2", 4000),)


def running(gaps=(), liveness=Liveness.ALIVE):
    instance = with_copies(make_instance(State.STARTED, epoch=3, highest_epoch=3), Copies(gaps))
    return replace(node(instance, liveness=liveness), run_time=RunTime(RUN_TIME_S))


def reported(state, *stamps, is_late=False):
    for stamp in stamps:
        status = ResourcesReported("svc1", Avail.UP, copy_stamps=stamp, is_copy_late=is_late)
        state, _ = step(state, status, NOW)
    return state


def announced_gap(state):
    return make_beat(state).table[0].copy_gap_since_s("deb2")


@pytest.mark.parametrize(
    ("liveness", "is_late", "since_s"),
    [(Liveness.ALIVE, False, None), (Liveness.ALIVE, True, RUN_TIME_S), (Liveness.LEFT, False, RUN_TIME_S)],
)
def test_gap_opens_if_the_spare_is_away_or_the_copy_is_late(liveness, is_late, since_s):
    state = reported(running(liveness=liveness), {"deb2": 1.0}, is_late=is_late)
    assert announced_gap(state) == since_s
    assert dict(make_stored_state(state).instances["svc1"].copy_gaps).get("deb2") == since_s


def test_status_without_stamps_opens_no_gap_because_nothing_could_close_it():
    assert announced_gap(reported(running(liveness=Liveness.LEFT), None)) is None


@pytest.mark.parametrize(
    ("stamps", "is_closed"),
    [
        ([{"deb2": 9.0}], False),
        ([{"deb2": 9.0}, {}, {"deb2": 9.0}], False),
        ([{"deb2": 9.0}, {"deb2": None}], False),
        ([{"deb2": None}, {"deb2": 9.0}], True),
        ([{"deb2": 9.0}, {}, {"deb2": 2.0}], True),
    ],
    ids=["first status", "same stamp", "stamp is gone", "first copy", "clock was set back"],
)
def test_only_a_changed_stamp_closes_a_gap(stamps, is_closed):
    assert announced_gap(reported(running(GAP), *stamps)) == (None if is_closed else 4000)


@pytest.mark.parametrize(
    ("outcome", "exit_status", "since_s"),
    [(ActionResult.DONE, 0, None), (ActionResult.FAILED, NOT_COPIED, 4000)],
)
def test_last_copy_of_a_stop_closes_a_gap(outcome, exit_status, since_s):
    state, _ = command(running(GAP), Verb.FREEZE_STOP)
    action = state.instances["svc1"].action
    result = ActionFinished("svc1", action.action_id, action.verb, outcome, Avail.DOWN, exit_status)
    state, _ = step(state, result, NOW)
    assert (state.instances["svc1"].state, announced_gap(state)) == (State.FROZEN_STOP, since_s)


def spare(gap_s=3600, heard_s=None, own_epoch=1, is_restored=False, **entry_fields):
    """The peer's entry was found in its slot, unless the peer has been heard for `heard_s`."""
    state = node(make_instance(State.STOPPED, epoch=own_epoch, highest_epoch=max(3, own_epoch)))
    table = {"svc1": make_entry(State.STARTED, 3, copy_gaps=f"deb1={RUN_TIME_S - gap_s}", **entry_fields)}
    peer = replace(state.peers["deb2"], run_time_s=RUN_TIME_S, is_restored=is_restored)
    if heard_s is None:
        return replace(state, peers={"deb2": replace(peer, found_table=table)})
    return replace(state, peers={"deb2": replace(peer, table=table, heard_since=NOW - heard_s)})


@pytest.mark.parametrize(
    ("state", "missed_s"),
    [
        (spare(), 3600),
        (spare(heard_s=5), 3600),
        (spare(gap_s=MISSED_MAX_S), None),
        (spare(gap_s=600, heard_s=900), None),
        (spare(own_epoch=5), None),
        (spare(switchover_to="deb1"), None),
        (spare(is_restored=True), None),
    ],
    ids=[
        "booted alone",
        "just back",
        "a minute",
        "copies fail",
        "ran later",
        "forced switch",
        "restored peer",
    ],
)
def test_spare_has_old_data_if_it_has_missed_more_than_a_minute_out_of_contact(state, missed_s):
    assert missed_data(state, "svc1") == (missed_s and MissedData("deb2", missed_s))


def test_copy_with_a_slow_schedule_or_a_backup_never_blocks_a_takeover():
    state = spare()
    assert missed_data(state, "svc1")
    services = {"svc1": replace(state.config.services["svc1"], copies_may_lag=True)}
    assert missed_data(replace(state, config=replace(state.config, services=services)), "svc1") is None

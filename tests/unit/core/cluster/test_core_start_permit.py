"""Starts and stops that wait in the runner: may they begin when their turn comes?"""

from dataclasses import replace

import pytest

from opensvc_hb.core.model.effects import RunAction
from opensvc_hb.core.model.guardian_schedule import ABORT_SHARE, GuardOrder
from opensvc_hb.core.model.node_state import Lease, Liveness
from opensvc_hb.core.model.start_permit import StartPermit, may_begin
from opensvc_hb.core.model.states import ActionVerb, State, Verb
from opensvc_hb.core.peers.start_permit import renew_permit
from tests.core_builders import (
    NOW,
    TIMEOUT_S,
    command,
    make_config,
    make_instance,
    make_node,
    make_peer,
    only,
)

UNTIL = NOW + 6.0
FIRST_ID = 8
"""Of what a turn decides; 7 was decided in an earlier one."""


def leave(before, liveness, until=UNTIL, is_broken=False, **peer):
    """The leave behind another turn of a node whose peer is like this, and whose own lease lasts so long."""
    config = make_config(links=("net", "disk"))
    state = make_node(config, [], replace(make_peer(config, [], liveness), **peer))
    return renew_permit(before, replace(state, lease=Lease(until, is_expired=is_broken)), FIRST_ID)


def may(given, now, action_id=7, begin_by=NOW + 1.0):
    return may_begin(given, RunAction("svc1", "svc1", action_id, ActionVerb.START, 60.0, begin_by), now)


def test_takeover_from_silent_peer_may_begin_while_own_lease_is_valid():
    """A thousand starts take longer than one lease lasts."""
    before = leave(StartPermit(silent=frozenset({"deb2"})), Liveness.UNKNOWN)
    given = leave(before, Liveness.UNKNOWN, UNTIL + 2.0)
    assert (may(given, UNTIL + 1.0), may(given, UNTIL + 3.0)) == (True, False)
    assert not may(leave(before, Liveness.UNKNOWN, is_broken=True), NOW)


@pytest.mark.parametrize("now", [Liveness.ALIVE, Liveness.ONE_WAY, Liveness.RESTARTING, Liveness.LEFT])
def test_queued_starts_lose_permission_when_silent_peer_returns(now):
    before = StartPermit(UNTIL, silent=frozenset({"deb2"}))
    given = leave(before, now, trusted_until=UNTIL, left_until=UNTIL)
    assert (may(given, NOW), may(given, NOW, FIRST_ID)) == (False, True)
    assert not may(leave(given, now, trusted_until=UNTIL, left_until=UNTIL), NOW), "that is final"
    assert may(given, NOW, begin_by=None), "it rests on nobody"


def test_start_permission_from_peer_lasts_as_long_as_its_ack_is_valid():
    before = leave(StartPermit(), Liveness.ALIVE, trusted_until=NOW + 1.0)
    assert not may(before, NOW + 1.5)
    assert may(leave(before, Liveness.ALIVE, trusted_until=NOW + 2.0), NOW + 1.5)
    assert may(leave(before, Liveness.LEFT, left_until=NOW + 2.0), NOW + 1.5)
    assert not may(leave(before, Liveness.UNKNOWN), NOW)


def test_start_permission_based_only_on_peer_silence_expires_quickly():
    config = make_config()
    state = replace(make_node(config, [], make_peer(config, [], Liveness.UNKNOWN)), step_at=NOW)
    given = renew_permit(StartPermit(silent=frozenset({"deb2"})), state, FIRST_ID)
    assert (may(given, NOW + 0.5), may(given, NOW + config.longest_timeout_s)) == (True, False)


def test_stop_may_begin_only_within_the_guardians_time_which_each_renewal_extends():
    """A thousand stops take longer than one lease lasts."""
    config = make_config(links=("net", "disk"))
    order = GuardOrder(NOW + 3.0, TIMEOUT_S, (("svc1", "svc1"),))
    instances = [make_instance(State.STARTED)]
    state = make_node(config, instances, make_peer(config), lease=Lease(order.until), guard_order=order)
    state, effects = command(state, Verb.FREEZE_STOP)
    (stop,) = only(effects, RunAction)
    too_late = order.at(ABORT_SHARE)
    permit = renew_permit(StartPermit(), state, FIRST_ID)
    assert may_begin(permit, stop, too_late - 0.01)
    assert not may_begin(permit, stop, too_late)
    renewed = replace(state, guard_order=replace(order, until=order.until + 1.0))
    assert may_begin(renew_permit(permit, renewed, FIRST_ID), stop, too_late)


@pytest.mark.parametrize("verb", [ActionVerb.RESTART, ActionVerb.PREPARE])
@pytest.mark.parametrize("liveness", [Liveness.ALIVE, Liveness.ONE_WAY, Liveness.UNKNOWN])
def test_action_of_the_monitor_may_begin_as_long_as_the_lease_is_renewed(verb, liveness):
    action = RunAction("svc1", "svc1", 7, verb, 60.0, begin_by=NOW + 1.0)
    renewed = leave(StartPermit(), liveness, until=NOW + 62.0)
    assert may_begin(renewed, action, NOW + 60.0)
    assert not may_begin(renewed, action, NOW + 62.0)
    expired = leave(renewed, liveness, until=NOW + 62.0, is_broken=True)
    assert not may_begin(expired, action, NOW + 60.0)

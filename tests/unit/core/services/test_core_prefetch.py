"""When are the addresses of a service probed ahead of its start?"""

from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Policies
from opensvc_hb.core.model.events import DaemonStopping, StopKind, Ticked
from opensvc_hb.core.model.states import State
from opensvc_hb.core.services.prefetch import LEAD_MAX_S, LEAD_TIMEOUT_SHARE, PROBE_VALID_S, PROBES_MAX
from opensvc_hb.core.step import step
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
    receive,
)

ASKED_AT = NOW + TIMEOUT_S - min(LEAD_TIMEOUT_SHARE * TIMEOUT_S, LEAD_MAX_S)


def node(names=("svc1",), asks_ahead=True):
    config = make_config("deb1", services=names, policies=Policies(wait_for_peer_s=0.0))
    services = {name: replace(each, asks_ahead=asks_ahead) for name, each in config.services.items()}
    config = replace(config, services=services)
    idle = [make_instance(State.STOPPED, name, highest_epoch=4) for name in names]
    return make_node(config, idle, make_peer(config, [make_entry(State.STARTED, 4, name) for name in names]))


def tick(state, at):
    effects = ()
    while state.step_at < at:
        state, effects = step(state, Ticked(), min(at, state.step_at + 0.5))
    return state, effects


def test_address_conflict_is_probed_once_shortly_before_peer_times_out():
    state, effects = tick(node(), ASKED_AT - 0.01)
    assert only(effects, fx.ArmTimer)[0].at == pytest.approx(ASKED_AT)
    state, effects = step(state, Ticked(), ASKED_AT)
    assert only(effects, fx.PrefetchServices) == [
        fx.PrefetchServices((state.config.services["svc1"].svcname,))
    ]
    state, effects = step(state, Ticked(), ASKED_AT + 0.1)
    assert not only(effects, fx.PrefetchServices)
    assert state.prefetched == {"svc1": pytest.approx(ASKED_AT)}


@pytest.mark.parametrize(
    ("asks_ahead", "expected"), [(True, [PROBES_MAX, 50, 0]), (False, [PROBES_MAX + 50, 0, 0])]
)
def test_only_services_with_slow_preconditions_are_probed_before_takeover(asks_ahead, expected):
    """Questions for a thousand other services would still run when the starts begin."""
    state, _ = tick(node([f"svc{number}" for number in range(PROBES_MAX + 50)], asks_ahead), ASKED_AT - 0.01)
    asked = []
    for later_s in (0.0, 0.1, 0.2):
        state, effects = step(state, Ticked(), ASKED_AT + later_s)
        asked.append(sum(len(effect.svcnames) for effect in only(effects, fx.PrefetchServices)))
    assert asked == expected
    assert len(state.prefetched) == PROBES_MAX + 50


def test_address_conflict_is_probed_while_live_peer_stops_service():
    state = node()
    beat = make_beat(state.config, [make_entry(State.STOPPING, 4, "svc1")], acked=state.sequence)
    state, effects = receive(state, beat, NOW + 0.1)
    assert len(only(effects, fx.PrefetchServices)) == 1
    assert PROBE_VALID_S > 5


def test_address_is_probed_while_the_peer_waits_for_its_link_and_again_before_its_timeout():
    """The link may have returned between the two, and the silent peer then still has the address."""
    state = node()
    waiting = make_entry(State.STARTED, 4, "svc1", sequence=2, disk_question=2)
    state, effects = receive(state, make_beat(state.config, [waiting], acked=state.sequence), NOW)
    assert len(only(effects, fx.PrefetchServices)) == 1
    assert not only(effects, fx.RunAction)
    state, effects = tick(state, ASKED_AT - 0.01)
    assert not only(effects, fx.PrefetchServices)
    assert len(only(step(state, Ticked(), ASKED_AT)[1], fx.PrefetchServices)) == 1


def running_node(leave_within_s=600.0):
    config = make_config("deb1", policies=Policies(leave_within_s=leave_within_s))
    peer = make_peer(config, [make_entry(State.STOPPED, 0, "svc1")])
    return make_node(config, [make_instance(State.STARTED, "svc1")], peer)


def test_start_uses_its_prefetch_up():
    state, _ = step(replace(running_node(), prefetched={"svc1": NOW}), Ticked(), NOW + 0.1)
    assert state.prefetched == {}


@pytest.mark.parametrize(("leave_within_s", "gives_notice"), [(600.0, True), (5.0, False)])
def test_node_that_leaves_lets_the_next_one_prepare_if_it_has_time(leave_within_s, gives_notice):
    """Without the notice, the probe of the addresses would be a part of the outage."""
    _, effects = step(running_node(leave_within_s), DaemonStopping(StopKind.LEAVE, None), NOW)
    assert [action.gives_notice for action in only(effects, fx.RunAction)] == [gives_notice]

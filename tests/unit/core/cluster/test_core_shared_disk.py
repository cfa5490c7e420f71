"""A shared disk is never mounted twice: the takeover that waits for a person, and the first `on`."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import FenceFallback, Policies, TakeoverPolicy
from opensvc_hb.core.model.events import PeerConfirmedDead
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import State, Verb
from opensvc_hb.core.queries.summarise import summary_of
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.core.step import step
from opensvc_hb.core.takeover_forecast import Readiness, forecast_takeovers
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    command,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
)

LEASE = ("net", "dio")
UNTRIED = {"awaits_trial": True, "needs_write_guard": True}
ASK = Policies(wait_for_peer_s=0.0, takeover=TakeoverPolicy.ASK)


def cluster(links=("net",), fenced=(), policies=None, **facts):
    config = make_config(links=links, policies=policies)
    service = replace(config.services["svc1"], **{"has_shared_disk": True, **facts})
    return replace(config, services={"svc1": service}, fenced=frozenset(fenced))


def spare_of_silent_peer(config):
    peer = make_peer(config, [make_entry(State.STARTED, epoch=1)], Liveness.UNKNOWN)
    return make_node(config, [make_instance(State.STOPPED, highest_epoch=1)], peer)


@pytest.mark.parametrize(
    ("config", "waits"),
    [
        (cluster(), True),
        (cluster(has_shared_disk=False), False),
        (cluster(reserves=True), False),
        (cluster(LEASE), False),
        (cluster(fenced=["deb2"]), False),
    ],
)
def test_takeover_waits_only_if_nothing_keeps_the_silent_node_from_the_disk(config, waits):
    state = spare_of_silent_peer(config)
    assert (matching_rule(state, state.instances["svc1"], NOW).id == "U23") is waits


@pytest.mark.parametrize("verb", [Verb.ON, Verb.START, Verb.RETRY])
def test_only_a_confirmed_death_ends_the_wait(verb):
    state, _ = command(spare_of_silent_peer(cluster()), verb)
    assert state.instances["svc1"].state is State.STOPPED
    state, _ = step(state, PeerConfirmedDead(2, "deb2", "root", "powered off"), NOW)
    assert state.instances["svc1"].state is State.STARTING


@pytest.mark.parametrize(
    ("config", "cause"),
    [
        (cluster(), "waits for a person"),
        (cluster(LEASE), "could not write to the disk"),
        (cluster(fenced=["deb2"]), "could not write to the disk"),
    ],
)
def test_spare_that_does_not_know_of_the_reservation_is_not_ready(config, cause):
    reserving = replace(config, services={"svc1": replace(config.services["svc1"], reserves=True)})
    active = make_node(reserving, [make_instance(State.STARTED)], make_peer(reserving, []))
    (entry,) = summary_of(active).table
    peer = make_peer(config, [make_entry(State.STARTED, epoch=1, locks_out=entry.locks_out)])
    state = make_node(config, [make_instance(State.STOPPED, highest_epoch=1)], peer)
    answer = forecast_takeovers(state, NOW, {})["svc1"]
    assert answer.readiness is Readiness.NOT_READY
    assert cause in answer.cause


def refusal_of_on(config, highest_epoch=0, own=State.FROZEN_STOP):
    instance = make_instance(own, highest_epoch=highest_epoch)
    state = make_node(config, [instance], make_peer(config, [make_entry(State.FROZEN_STOP)]))
    state, effects = command(state, Verb.ON)
    if state.instances["svc1"].target is not None:
        return ""
    (reply,) = only(effects, fx.Reply)
    assert reply.code == ExitCode.REFUSED
    return reply.text


@pytest.mark.parametrize(
    ("config", "remedy"),
    [
        (cluster(), "add a heartbeat disk"),
        (cluster(LEASE, **UNTRIED), "hbmgr protect svc1"),
        (cluster(LEASE, ["deb2"], Policies(fence_fallback=FenceFallback.LEASE), **UNTRIED), "hbmgr protect"),
    ],
)
def test_first_on_is_refused_with_the_remedy_but_not_a_later_one(config, remedy):
    assert remedy in refusal_of_on(config)
    assert remedy in refusal_of_on(config, own=State.FROZEN_START)  # its unit is up already
    assert refusal_of_on(config, highest_epoch=1) == refusal_of_on(config, own=State.STARTED) == ""


@pytest.mark.parametrize(
    "config",
    [
        cluster(LEASE),  # as with the tutorial's `scsireserv = false`
        cluster(reserves=True),
        cluster(fenced=["deb2"], **UNTRIED),
        cluster(policies=ASK, **UNTRIED),
    ],
)
def test_first_on_is_accepted_for_a_protected_disk_or_a_stated_choice(config):
    assert refusal_of_on(config) == ""

"""A service that was switched away: what ends the time in which the other node goes first."""

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionFinished, ActionResult, Ticked
from opensvc_hb.core.model.instance import Switchover
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import Avail, State, Verb
from opensvc_hb.core.step import step
from opensvc_hb.errors import ExitCode
from tests.core_builders import (
    NOW,
    answers,
    command,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
)


@pytest.mark.parametrize(("left_s", "is_looked_at"), [(30.0, False), (0.0, True)])
def test_pending_switch_is_reevaluated_at_its_deadline_and_not_on_every_event(left_s, is_looked_at):
    """A node that switches a thousand services away has as many turns meanwhile."""
    config = make_config()
    peer = make_peer(config, [make_entry(State.STOPPED)])
    instance = replace(make_instance(State.STOPPED), switchover=Switchover(until=NOW + left_s))
    after = step(make_node(config, [instance], peer), Ticked(), NOW)[0].instances["svc1"]
    assert (after.holding_rule_id != "") is is_looked_at  # whoever looks notes the row that holds it
    assert (after.switchover.until is None) is is_looked_at


@pytest.mark.parametrize(
    ("lands_on", "code", "message"),
    [
        ("deb3", ExitCode.DONE, "svc1: STARTED on deb3"),
        ("deb2", ExitCode.FAILED, "svc1: STARTED on deb2, but it was to go to deb3"),
    ],
)
def test_switch_to_named_node_reports_it_if_service_ended_up_on_another_node(lands_on, code, message):
    config = make_config(nodes=("deb1", "deb2", "deb3"))
    first = make_peer(config, [make_entry(State.STOPPED)])
    last = {
        link.id: replace(next(iter(first.links.values())), link_id=link.id)
        for link in config.links_from("deb3")
    }
    peers = {"deb2": first, "deb3": replace(first, node="deb3", links=last)}
    state = make_node(config, [make_instance(State.STARTED)], peers=peers)
    state, effects = command(state, Verb.SWITCH, to="deb3")
    [stop] = only(effects, fx.RunAction)
    state, _ = step(
        state, ActionFinished("svc1", stop.action_id, stop.verb, ActionResult.DONE, Avail.DOWN), NOW
    )
    there = {"svc1": make_entry(State.STARTED, epoch=9)}
    peers = {**state.peers, lands_on: replace(state.peers[lands_on], table=there)}
    over = replace(state.instances["svc1"], switchover=Switchover("deb2", until=NOW))
    _, effects = step(replace(state, peers=peers, instances={"svc1": over}), Ticked(), NOW)
    assert [(reply.code, reply.text) for reply in answers(effects)] == [(code, message)]

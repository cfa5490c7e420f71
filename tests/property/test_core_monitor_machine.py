"""Invariants of the resource monitor, for reports in any order and restarts with any result."""

from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.core.model.events import ActionFinished, ActionResult, BeatReceived, ResourcesReported, Ticked
from opensvc_hb.core.model.instance import Purpose
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.step import step
from tests.core_builders import (
    make_beat,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    settled,
)

BEGIN = 1000.0
PEER_STATES = (State.STOPPED, State.STOPPED, State.FROZEN_STOP, State.START_FAILED, State.UNKNOWN)

EVENTS = st.lists(
    st.tuples(
        st.sampled_from(["up", "down", "down", "down", "unknown", "end", "peer", "wait"]), st.integers(0, 9)
    ),
    max_size=60,
)


class Watched:
    """A node that runs a service with one monitored resource, its peer, and what the monitor may do."""

    def __init__(self, restarts, moves_max, action):
        config = make_config(timeout_s=50.0)
        self.monitoring = Monitoring((Monitored("app#1", restarts),), action, 60.0, moves_max, 60.0)
        service = replace(config.services["svc1"], monitoring=self.monitoring)
        config = replace(config, services={"svc1": service})
        peer = settled(make_peer(config, [make_entry(State.STOPPED)], now=BEGIN), BEGIN)
        instance = make_instance(State.STARTED, epoch=4, highest_epoch=4)
        self.state = make_node(config, [instance], peer, BEGIN)
        self.now = BEGIN
        self.beats = 60
        self.there = State.STOPPED
        self.reports = []
        self.restarts = []
        self.moves = []

    def give(self, event):
        """Give an event to core, and check what it asks for."""
        self.state, effects = step(self.state, event, self.now)
        for effect in only(effects, fx.RunAction):
            if effect.verb is ActionVerb.RESTART:
                self.restart()
            elif effect.verb is ActionVerb.STOP:
                purpose = self.state.instances["svc1"].action.purpose
                assert purpose in (Purpose.MONITOR, Purpose.SWITCHOVER)
                self.move()
        for _ in only(effects, fx.ResetNode):
            self.move()

    def restart(self):
        assert self.reports[-1] is Status.DOWN
        self.restarts = [at for at in self.restarts if self.now - at < 60.0] + [self.now]
        assert len(self.restarts) <= self.monitoring.resources[0].restart_count_max

    def move(self):
        assert self.reports[-2:] == [Status.DOWN, Status.DOWN]
        assert self.there is State.STOPPED
        assert self.monitoring.action is not MonitorAction.NONE
        self.moves = [at for at in self.moves if self.now - at < 60.0] + [self.now]
        assert len(self.moves) <= self.monitoring.moves_max

    def report(self, answer):
        """An evaluation ends, unless an action runs: then it would be thrown away."""
        action = self.state.instances["svc1"].action
        if action is None:
            self.reports.append(answer)
            self.give(ResourcesReported("svc1", Avail.MIXED, (ResourceStatus("app#1", answer),)))

    def end(self, number):
        """The action that runs ends, well or not; after a stop the service is started again by hand."""
        action = self.state.instances["svc1"].action
        if action is None:
            return
        outcome = (ActionResult.DONE, ActionResult.FAILED, ActionResult.TIMED_OUT)[number % 3]
        if action.verb is ActionVerb.STOP:
            outcome = ActionResult.DONE
        avail = Avail.DOWN if action.verb is ActionVerb.STOP else Avail.UNKNOWN
        self.give(ActionFinished("svc1", action.action_id, action.verb, outcome, avail))
        if action.verb is ActionVerb.STOP:
            watching = self.state.instances["svc1"].monitored
            again = replace(make_instance(State.STARTED, epoch=4, highest_epoch=4), monitored=watching)
            self.state = replace(self.state, instances={"svc1": again})
            self.reports.clear()

    def hear(self, state):
        """A beat of the peer, which acknowledges our newest."""
        self.beats += 1
        self.there = state
        entries = [make_entry(state, sequence=self.beats)]
        beat = make_beat(self.state.config, entries, self.beats, acked=self.state.sequence)
        self.give(BeatReceived(self.state.config.links_from("deb2")[0].id, beat))


@pytest.mark.slow
@settings(max_examples=150, deadline=None)
@given(
    events=EVENTS,
    restarts=st.integers(0, 2),
    moves_max=st.integers(0, 2),
    action=st.sampled_from(list(MonitorAction)),
)
def test_resource_monitor_restarts_or_moves_only_on_confirmed_failures_and_within_rate_limits(
    events, restarts, moves_max, action
):
    watched = Watched(restarts, moves_max, action)
    for word, number in events:
        watched.now += 0.3 if word != "wait" else 1.0 + number
        watched.hear(watched.there)  # never silent for long: else there are other reasons to stop
        if word in ("up", "down", "unknown"):
            watched.report(Status[word.upper()])
        elif word == "end":
            watched.end(number)
        elif word == "peer":
            watched.hear(PEER_STATES[number % len(PEER_STATES)])
        else:
            watched.give(Ticked())

"""A service leaves a disk that does not answer only after its time limit, and for a node that has read it."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import MonitorAction
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.states import ActionVerb, Avail, Cause, State, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.services.action_results import needs_processing
from opensvc_hb.core.step import step
from tests.core_builders import (
    NOW,
    make_beat,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    receive,
    settled,
)
from tests.unit.core.services.monitored_node import DOWN, UP, actions, graces, watched_config

CONFIG = watched_config(rids=("fs#1",), restarts=2, action=MonitorAction.SWITCH)
END = NOW + CONFIG.services["svc1"].monitoring.disk_wait_s


def status(answer, cause=None):
    return ResourcesReported("svc1", Avail.MIXED, (ResourceStatus("fs#1", answer, (), cause),))


WAITS = status(DOWN, Cause.DISK_WAITS)


class Node:
    """A node that has just heard its peer at each step."""

    def __init__(self, config=CONFIG):
        self.config = config
        self.instance = make_instance(State.STARTED, epoch=4, highest_epoch=4)
        self.peer_entry = make_entry(State.STOPPED)

    def at(self, now, event, **of_peer):
        self.peer_entry = replace(self.peer_entry, **of_peer)
        peer = settled(make_peer(self.config, [self.peer_entry], now=now), now)
        state, effects = step(make_node(self.config, [self.instance], peer, now), event, now)
        self.instance = state.instances["svc1"]
        return effects

    @property
    def question(self):
        return self.instance.health.disk_question


def node_that_has_asked(config=CONFIG):
    node = Node(config=config)
    for now in (NOW, END - 0.01):
        assert (actions(node.at(now, WAITS)), node.question.sent) == ([], 0)
    assert actions(node.at(END, WAITS)) == []
    assert node.question.sent
    return node


def test_service_moves_without_a_freeze_when_the_spare_node_has_read_the_disk():
    node = node_that_has_asked()
    assert graces(node.at(END + 1, WAITS, disk_answer=node.question.sent)) == [10.0]
    assert node.instance.action.success_state is State.STOPPED


def test_service_waits_for_ever_without_an_answer():
    """The spare node's status hangs on the same array, or the node has an older release."""
    node = node_that_has_asked()
    for now in (END + 1, END + 3600):
        assert actions(node.at(now, WAITS)) == []


def test_spare_node_that_could_not_read_the_disk_must_be_ready_for_the_whole_time_and_answer_again():
    """After a restart of the array, its paths may come back first."""
    node = node_that_has_asked()
    first = node.question.sent
    assert actions(node.at(END + 1, WAITS, disk_answer=first, problem="no path")) == []
    assert actions(node.at(END + 100, WAITS, problem="")) == []
    assert actions(node.at(END + 130, WAITS)) == []
    assert node.question.sent > first
    assert actions(node.at(END + 131, WAITS, disk_answer=node.question.sent)) == [ActionVerb.STOP]


def test_disk_that_answers_again_ends_the_question():
    node = node_that_has_asked()
    assert actions(node.at(END + 1, status(UP), disk_answer=node.question.sent)) == []
    assert node.question.sent == 0


def test_question_is_repeated_after_a_status_without_a_result():
    node = node_that_has_asked()
    node.at(END + 1, status(Status.UNKNOWN))
    node.at(END + 2, WAITS)
    node.at(END + 32, WAITS)
    assert actions(node.at(END + 33, WAITS, disk_answer=node.question.sent)) == [ActionVerb.STOP]


@pytest.mark.parametrize("action", [MonitorAction.CRASH, MonitorAction.REBOOT])
def test_stated_reset_also_waits_for_the_answer(action):
    node = node_that_has_asked(watched_config(rids=("fs#1",), action=action))
    assert not only(node.at(END + 1, WAITS), fx.ResetNode)
    assert only(node.at(END + 2, WAITS, disk_answer=node.question.sent), fx.ResetNode)


@pytest.mark.parametrize("avail", [Avail.DOWN, Avail.MIXED, Avail.UNKNOWN])
def test_spare_node_answers_with_a_new_status_and_what_that_has_found(avail):
    """The sum is UNKNOWN if a resource only warns, as a volume group does that is active on a spare node."""
    running = make_entry(State.STARTED)
    peer = settled(make_peer(CONFIG, [running], now=NOW), NOW)
    state = make_node(CONFIG, [make_instance(State.STOPPED)], peer, NOW)
    asking = replace(running, state_sequence=running.state_sequence + 1, disk_question=7)
    state, effects = receive(state, make_beat(CONFIG, [asking]))
    assert [probe.discards_running for probe in only(effects, fx.ProbeService)] == [True]
    assert state.instances["svc1"].health.disk_question.answered == 0
    idle = ResourcesReported("svc1", avail, (), missing="", is_idle=True)
    timed_out = (ResourceStatus("vg#1", Status.UNKNOWN, ()),)
    for unchecked in (replace(idle, is_idle=False), replace(idle, failed=timed_out)):
        assert step(state, unchecked, NOW)[0].instances["svc1"].health.disk_question.answered == 0
    assert needs_processing(state, idle)
    state, _ = step(state, replace(idle, missing="fs#1: no path"), NOW)
    health = state.instances["svc1"].health
    assert (health.disk_question.answered, health.missing_prerequisite) == (7, "fs#1: no path")
    recovered = replace(running, state_sequence=running.state_sequence + 2)
    state, _ = receive(state, make_beat(CONFIG, [recovered], sequence=61))
    assert state.instances["svc1"].health.disk_question.answered == 0

"""The core of a node whose service is monitored, and the reports of its resources."""

from dataclasses import replace

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.core.model.events import ActionFinished, ActionResult, ResourcesReported
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import ActionVerb, Avail, State, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.step import step
from tests.core_builders import (
    NOW,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    settled,
)


def watched_config(restarts=0, action=MonitorAction.FREEZE_STOP, links=("net",), rids=("app#1",), **rest):
    """A cluster whose service has monitored resources."""
    config = make_config(links=links)
    monitoring = Monitoring(tuple(Monitored(rid, restarts) for rid in rids), action, **rest)
    service = replace(config.services["svc1"], monitoring=monitoring)
    return replace(config, services={"svc1": service})


def running_node(config, peer_state=State.STOPPED, now=NOW, liveness=Liveness.ALIVE, **rest):
    """A node that runs the service, and a peer that has just acknowledged its newest beat."""
    peer = settled(make_peer(config, [make_entry(peer_state)], liveness, now), now)
    instance = make_instance(State.STARTED, epoch=4, highest_epoch=4, **rest)
    return make_node(config, [instance], peer, now)


DOWN, UP, UNKNOWN = Status.DOWN, Status.UP, Status.UNKNOWN
STOPPED, UPGRADING, ENDED = Status.STOPPED, Status.UPGRADING, Status.ENDED


def actions(effects):
    """The verbs of the actions asked for."""
    return [effect.verb for effect in only(effects, fx.RunAction)]


def graces(effects):
    return [action.grace_s for action in only(effects, fx.RunAction) if action.verb is ActionVerb.STOP]


class Node:
    """A node that runs the service, and keeps hearing its peer; it records its actions and its journal."""

    def __init__(self, *resources, peer_state=State.FROZEN_STOP, **instance_fields):
        config = make_config(links=("net",))
        service = replace(config.services["svc1"], monitoring=Monitoring(resources))
        self.peer_state = peer_state
        self.state = running_node(replace(config, services={"svc1": service}), peer_state, **instance_fields)
        self.now = NOW
        self.actions = []
        self.journal = []

    def give(self, event, after_s=0.1):
        self.now += after_s
        fresh = running_node(self.state.config, self.peer_state, self.now)
        fresh = replace(fresh, instances=self.state.instances, step_at=self.now - min(after_s, 0.1))
        self.state, effects = step(fresh, event, self.now)
        self.actions += [(self.now, action.verb) for action in only(effects, fx.RunAction)]
        self.journal += [entry for entry in only(effects, fx.Journal) if entry.service]
        return effects

    def report(self, *reports, after_s=0.1):
        avail = Avail.UP if all(report.status is UP for report in reports) else Avail.MIXED
        self.give(ResourcesReported("svc1", avail, reports), after_s)

    def see(self, status, after_s=0.1, **fields):
        self.report(ResourceStatus("app#1", status, **fields), after_s=after_s)

    def finish(self, outcome=ActionResult.DONE):
        action = self.state.instances["svc1"].action
        if action is not None:
            self.give(ActionFinished("svc1", action.action_id, action.verb, outcome, Avail.UNKNOWN))

    def crash_after(self, seconds):
        self.see(UP)
        self.see(DOWN, seconds)
        if self.state.instances["svc1"].action is None:
            self.see(DOWN)
        self.finish()

    def fail_each_start(self, seconds):
        end = self.now + seconds
        while self.now < end:
            self.see(DOWN, 1.0)
            self.finish(ActionResult.FAILED)

    @property
    def verbs(self):
        return [verb for _at, verb in self.actions]

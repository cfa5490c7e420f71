"""The agents of a simulated cluster, which probe services periodically or on request.

`actions` has the true effects of actions; this module reports them, and the probes' results, to the daemons.
"""

from __future__ import annotations

from opensvc_hb.core.events import ActionFinished, ResourceReport, ResourcesReported
from opensvc_hb.core.states import ActionVerb, Avail, ProbeStatus
from opensvc_hb.sim.actions import Action
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.stage import Stage

LOOK_AFTER_S = 0.3  # the agent probes a service this long after the guardian acted on it
LOOK_TAKES_S = 0.05  # from the order to probe a service to the report


def action_ended(stage: Stage, node: str, action: Action, event: ActionFinished) -> None:
    """Report the end of an action to the daemon that ordered it, unless that daemon has exited."""
    host = stage.hosts[node]
    owners = [n for n, h in stage.hosts.items() if event.service in h.running]
    if len(owners) > 1:
        stage.overlaps.append((stage.now, event.service))
    if host.openha is not None:
        host.openha.action_ended(event)
    elif action.life == host.life:
        stage.give(node, event)
        if event.verb is ActionVerb.RESTART:
            look_again(stage, node, event.service)


def look_again(stage: Stage, node: str, service: str, after_s: float = LOOK_TAKES_S) -> None:
    stage.timeline.after(after_s, _look_at, stage, node, service)


def evaluate(stage: Stage, node: str) -> None:
    """Probe every service of a node, and schedule the next round."""
    every_s = stage.nature.evaluate_every_s
    assert every_s is not None, "asked by who makes the host"
    for service in stage.hosts[node].config.services:
        _look_at(stage, node, service)
    stage.timeline.after(every_s, evaluate, stage, node)


def _look_at(stage: Stage, node: str, service: str) -> None:
    host = stage.hosts[node]
    if host.core is not None and not host.asleep and not host.runner.is_acting(service):
        stage.give(node, report(host, service))


def report(host: Host, service: str) -> ResourcesReported:
    configured = host.config.services.get(service)
    resources = configured.monitoring.resources if configured is not None else ()
    answers = tuple(ResourceReport(resource.rid, host.runner.answer(service)) for resource in resources[:1])
    avail = host.runner.avail(service)
    words = {Avail.MIXED: ProbeStatus.DOWN, Avail.DOWN: ProbeStatus.DOWN, Avail.UNKNOWN: ProbeStatus.UNKNOWN}
    # A broken service reports its monitored resource, if it has one; a partly up service reports another
    # resource.
    rid = resources[0].rid if resources and service not in host.runner.mixed else "fs#1"
    ailing = (ResourceReport(rid, words[avail]),) if avail in words else ()
    return ResourcesReported(service, avail, answers, ailing=ailing, whole=avail is Avail.UP)

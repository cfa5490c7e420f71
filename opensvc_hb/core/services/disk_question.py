"""Asks whether another node can read a service's disk that does not answer here.

No event tells a spare node that the array has stalled, and its last status may be a minute old. So the
running node announces a numbered question. Each spare node takes a new status, which reads the disk, and
announces the number together with what a start would lack.
For a link, the answer also proves that the heartbeats have not gone with it.
"""

import math

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.turn import Turn
from opensvc_hb.core.writers.instance_health import with_disk_question


def send(turn: Turn, instance: Instance) -> Instance:
    """The number of the announcement is the number of the question, so no daemon of this node repeats it."""
    question = replace(instance.health.disk_question, sent=instance.state_sequence + 1, sent_at=turn.now)
    return turn.announce(with_disk_question(instance, question))


def has_answered(state: NodeState, instance: Instance, node: str, since: float) -> bool:
    """Tell whether a node has answered a question that was asked at `since` or later."""
    question = instance.health.disk_question
    return (
        question.sent_at >= since and state.peers[node].table[instance.service].disk_answer == question.sent
    )


def follow_questions(turn: Turn, name: str) -> None:
    """Take a status for a peer's new question; withdraw a question or an answer that is over."""
    instance = turn.instances[name]
    question = instance.health.disk_question
    if question.sent and not instance.monitored.is_waiting:
        question = replace(question, sent=0, sent_at=-math.inf)
        instance = turn.announce(with_disk_question(instance, question))
    heard = 0
    for peer in turn.peers.values():
        if peer.liveness is Liveness.ALIVE and name in peer.table:
            heard = max(heard, peer.table[name].disk_question)
    if heard == question.heard:
        return
    changed = with_disk_question(instance, replace(question, heard=heard, answered=0))
    (turn.announce if question.answered else turn.put_quiet)(changed)
    if heard:
        turn.effects.append(fx.ProbeService(name, turn.config.services[name].svcname, discards_running=True))


def on_status(turn: Turn, event: ResourcesReported) -> None:
    """Answer by a status that has looked for what a start would lack."""
    instance = turn.instances.get(event.service)
    if instance is None or instance.action is not None or not instance.verified:
        return
    question = instance.health.disk_question
    has_unknown = any(report.status is Status.UNKNOWN for report in event.failed or ())
    if question.answered != question.heard and event.is_idle and not has_unknown:
        turn.announce(with_disk_question(instance, replace(question, answered=question.heard)))

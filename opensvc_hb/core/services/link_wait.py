"""An address has lost its link, or a disk does not answer: from when on may the service move?

The link must stay away for one timeout, and another node must have been able to take the service for that
time. So neither a short drop nor the reboot of a switch moves anything. A disk has `disk_timeout`. After that
time a spare node must also have read the disk (`disk_question`).
Called by `resource_monitor`.
"""

from __future__ import annotations

import math
from typing import Iterator

from opensvc_hb.core.model.config import Monitored
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import AWAITED_FAULTS, Cause
from opensvc_hb.core.queries.summarise import summary_of
from opensvc_hb.core.queries.takeover_candidates import TakeoverReadiness, candidates
from opensvc_hb.core.services import disk_question
from opensvc_hb.core.turn import Turn

WAIT_MIN_S = 2.0  # with a shorter timeout, a peer could not report in time that its own link is gone too


def ends_at(state: NodeState, instance: Instance, resource: Monitored) -> float:
    """Return when the wait for a resource ends: in the past without such a fault, never without a spare."""
    timed_end = _timed_end(state, instance, resource)
    if instance.monitored.resource(resource.rid).cause is not Cause.DISK_WAITS:
        return timed_end
    return timed_end if disk_question.has_spare_read(state, instance, timed_end) else math.inf


def _timed_end(state: NodeState, instance: Instance, resource: Monitored) -> float:
    record = instance.monitored.resource(resource.rid)
    spare_since = instance.monitored.spare_since
    if record.link_lost_at is None:
        return -math.inf
    if spare_since is None:
        return math.inf
    if record.cause is Cause.DISK_WAITS:
        disk_wait_s = state.config.services[instance.service].monitoring.disk_wait_s
        return max(record.link_lost_at, spare_since) + disk_wait_s
    wait_s = max(WAIT_MIN_S, state.config.longest_timeout_s)
    return max(record.link_lost_at + max(wait_s, resource.link_wait_s), spare_since + wait_s)


def update(turn: Turn, instance: Instance) -> Instance:
    """Note since when a spare node exists, and have each wait end with a new probe."""
    records = instance.monitored
    lacks_link = any(record.cause in AWAITED_FAULTS for record in records.resources)
    if not lacks_link and records.spare_since is None:
        return instance
    state = turn.current()
    has_spare = any(peer.readiness is TakeoverReadiness.READY for peer in candidates(state, instance.service))
    if not (lacks_link and has_spare):
        records = replace(records, spare_since=None)
    elif records.spare_since is None:
        records = replace(records, spare_since=turn.now)
    instance = replace(instance, monitored=records)
    for resource in turn.config.services[instance.service].monitoring.resources:
        is_disk = records.resource(resource.rid).cause is Cause.DISK_WAITS
        if (
            is_disk
            and instance.health.disk_question.sent_at < _timed_end(state, instance, resource) <= turn.now
        ):
            instance = disk_question.send(turn, instance)
        if turn.now < ends_at(state, instance, resource):
            # A probe during the wait does not confirm that the link is still away at its end.
            records = records.with_resource(replace(records.resource(resource.rid), downs_count=1))
    return turn.put_quiet(replace(instance, monitored=records))


def changes_at(state: NodeState) -> Iterator[float]:
    for name in summary_of(state).pausing:
        for resource in state.config.services[name].monitoring.resources:
            yield _timed_end(state, state.instances[name], resource)

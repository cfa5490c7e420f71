"""Decides from when on a service may move whose address has lost its link, or whose disk does not answer.

A link may stay away for as long as a move would take, so a client waits at most twice the unavoidable time.
A spare node must have had its own link for one timeout, and confirm it after the loss (`disk_question`).
Without that answer, or if the cost of a move is unknown, the link may stay away for one timeout.
The spare nodes are also asked when the wait begins, so that they prepare the start meanwhile (`prefetch`).

A disk has `disk_timeout`. After that time a spare node must have read the disk.
Called by `resource_monitor`.
"""

import math
from collections.abc import Iterator

from opensvc_hb.core.model.config import MonitorAction, Monitored
from opensvc_hb.core.model.effects import NOTICE_S, PROBE_S
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.monitored_resources import MoveTimes, NodeSight
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import PERMISSIVE, UP, Cause, State
from opensvc_hb.core.queries.groups import running_group
from opensvc_hb.core.queries.summarise import summary_of
from opensvc_hb.core.queries.takeover_candidates import Candidate, TakeoverReadiness, candidates
from opensvc_hb.core.services import disk_question
from opensvc_hb.core.turn import Turn

WAIT_MIN_S = 1.0
TIMEOUT_MIN_S = 2.0  # with a shorter timeout, a peer could not report in time that its own link is gone too
QUESTION_LEAD_S = 0.5  # the spare node is asked so long before the wait ends
FLAP_MEMORY_S = 600.0  # for so long, a node whose link has flapped gets the service only after the timeout


def watch_nodes(turn: Turn, name: str) -> None:
    """Time the service's stops and starts on any node, and note since when each peer has its link."""
    instance = turn.instances[name]
    if not instance.verified or not turn.config.services[name].monitoring.resources:
        return
    sights = {turn.config.node: instance.monitored.sights.get(turn.config.node, NodeSight())}
    states = {turn.config.node: instance.state}
    for peer in candidates(turn.current(), name):
        if peer.readiness is not TakeoverReadiness.UNHEARD and name in turn.peers[peer.node].table:
            sights[peer.node] = _note_health(turn, instance, peer)
            states[peer.node] = turn.peers[peer.node].table[name].state
    times = instance.monitored.move_times
    has_address = any(resource.is_address for resource in turn.config.services[name].monitoring.resources)
    for node, state in states.items():
        sight = sights[node]
        if state is not sight.state:
            times = _with_ended_action(times, sight, state, turn.now)
            # The stop of a failed start may have little to do, and an action may be older than this sight.
            is_timed = sight.state in UP if state is State.STOPPING else sight.state is not None
            lead_s = _lead_s(turn, instance, node, state, sight) if has_address else 0.0
            sights[node] = replace(
                sight, state=state, entered_at=turn.now if is_timed else None, lead_s=lead_s
            )
    if (sights, times) != (instance.monitored.sights, instance.monitored.move_times):
        turn.put_quiet(
            replace(instance, monitored=replace(instance.monitored, sights=sights, move_times=times))
        )


def _lead_s(turn: Turn, instance: Instance, node: str, state: State, sight: NodeSight) -> float:
    """Return the part of a stop or start with an address that a failover does not spend."""
    if node != turn.config.node:
        return NOTICE_S if state is State.STOPPING and sight.failed_at is None else 0.0
    if state is State.STOPPING and not instance.pending_stop.is_recovery:
        return NOTICE_S
    return PROBE_S if state is State.STARTING and instance.service not in turn.state.prefetched else 0.0


def _with_ended_action(times: MoveTimes, sight: NodeSight, state: State, now: float) -> MoveTimes:
    if sight.entered_at is None:
        return times
    took_s = now - sight.entered_at
    if took_s >= sight.lead_s and state is not State.FROZEN_STOP:  # a stop that freezes gives no notice
        took_s -= sight.lead_s
    if sight.state is State.STOPPING and state in (*PERMISSIVE, State.START_READY):
        return replace(times, stop_s=round(took_s, 2))
    if sight.state is State.STARTING and state in UP:
        return replace(times, start_s=round(took_s, 2))
    return times


def _note_health(turn: Turn, instance: Instance, peer: Candidate) -> NodeSight:
    sight = instance.monitored.sights.get(peer.node, NodeSight())
    entry = turn.peers[peer.node].table[instance.service]
    runs_well = peer.readiness is TakeoverReadiness.BUSY and not entry.problem and instance.state not in UP
    if peer.readiness is not TakeoverReadiness.READY and not runs_well:
        has_just_failed = sight.failed_at is None and entry.failed_resources
        return replace(sight, fit_since=None, failed_at=turn.now if has_just_failed else sight.failed_at)
    if sight.fit_since is not None:
        return sight
    # The peer reports its link again only after its stop.
    flap_s = _timeout_s(turn.state) + (instance.monitored.move_times.stop_s or 0.0)
    has_flapped = sight.failed_at is not None and turn.now - sight.failed_at < flap_s
    flapped_at = turn.now if has_flapped else sight.flapped_at
    return replace(sight, fit_since=turn.now, failed_at=None, flapped_at=flapped_at)


def _timeout_s(state: NodeState) -> float:
    return max(TIMEOUT_MIN_S, state.config.longest_timeout_s)


def _move_cost_s(state: NodeState, name: str) -> float:
    """Return how long a move would take; infinite if that is unknown, or if a move costs more than time."""
    monitoring = state.config.services[name].monitoring
    if monitoring.action is not MonitorAction.SWITCH or monitoring.prepares:
        return math.inf
    cost_s = 0.0
    for member in running_group(state, name, state.config.node):
        service = state.config.services[member]
        times = state.instances[member].monitored.move_times
        # The data may be replicated over the lost link, and the spare node learns that only later.
        if times.stop_s is None or times.start_s is None or service.replicates or service.copy_limit_s:
            return math.inf
        cost_s += times.stop_s + times.start_s
    return cost_s


def _spares(state: NodeState, instance: Instance) -> Iterator[tuple[str, float]]:
    """Yield each node that could take the service, and since when."""
    for peer in candidates(state, instance.service):
        fit_since = instance.monitored.sights.get(peer.node, NodeSight()).fit_since
        if peer.readiness is TakeoverReadiness.READY and fit_since is not None:
            yield peer.node, fit_since


def _ends(state: NodeState, instance: Instance, resource: Monitored) -> tuple[dict[str, float], float]:
    """Return when the wait ends if a spare node answers, by node, and when it ends without an answer."""
    record = instance.monitored.resource(resource.rid)
    lost_at = record.link_lost_at
    if lost_at is None:
        return {}, -math.inf
    spares = dict(_spares(state, instance))
    if record.cause is Cause.DISK_WAITS:
        disk_wait_s = state.config.services[instance.service].monitoring.disk_wait_s
        return {node: max(lost_at, since) + disk_wait_s for node, since in spares.items()}, math.inf
    timeout_s = _timeout_s(state)
    settled_at = min(spares.values(), default=math.inf) + timeout_s
    late_end = max(lost_at + max(timeout_s, resource.link_wait_s), settled_at)
    wait_s = max(WAIT_MIN_S, _move_cost_s(state, instance.service), resource.link_wait_s)
    sights = instance.monitored.sights
    early_ends = {
        node: max(lost_at + wait_s, since + timeout_s, sights[node].flapped_at + FLAP_MEMORY_S)
        for node, since in spares.items()
    }
    return {node: end for node, end in early_ends.items() if end < late_end}, late_end


def _question_at(instance: Instance, resource: Monitored, end: float) -> float:
    is_disk = instance.monitored.resource(resource.rid).cause is Cause.DISK_WAITS
    return end if is_disk else end - QUESTION_LEAD_S


def ends_at(state: NodeState, instance: Instance, resource: Monitored) -> float:
    """Return when the wait for a resource ends: in the past without such a fault, never without a spare."""
    ends, late_end = _ends(state, instance, resource)
    confirmed_ends = [
        end
        for node, end in ends.items()
        if disk_question.has_answered(state, instance, node, _question_at(instance, resource, end))
    ]
    return min([late_end, *confirmed_ends])


def update(turn: Turn, instance: Instance) -> Instance:
    """Ask the spare nodes when that is due, and have each wait end with a new probe."""
    records = instance.monitored
    if not records.is_waiting:
        return instance
    state = turn.current()
    for resource in turn.config.services[instance.service].monitoring.resources:
        for end in _ends(state, instance, resource)[0].values():
            if instance.health.disk_question.sent_at < _question_at(instance, resource, end) <= turn.now:
                instance = disk_question.send(turn, instance)
        if turn.now < ends_at(state, instance, resource):
            if not instance.health.disk_question.sent and _is_move_likely(state, instance, resource):
                instance = disk_question.send(turn, instance)
            # A probe during the wait does not confirm that the link is still away at its end.
            records = records.with_resource(replace(records.resource(resource.rid), downs_count=1))
    return turn.put_quiet(replace(instance, monitored=records))


def _is_move_likely(state: NodeState, instance: Instance, resource: Monitored) -> bool:
    """Tell whether a spare node will get the service, unless this resource's link returns."""
    has_lost_link = instance.monitored.resource(resource.rid).cause is Cause.NO_LINK
    is_moved = (
        resource.moves and state.config.services[instance.service].monitoring.action is not MonitorAction.NONE
    )
    return has_lost_link and is_moved and any(_spares(state, instance))


def reason_for_haste(state: NodeState, instance: Instance, resource: Monitored, now: float) -> str | None:
    """Return why a service leaves before its link was away for the timeout; None if it does not."""
    ends, late_end = _ends(state, instance, resource)
    if not (ends and now < late_end < math.inf):
        return None
    return f"its last stop and start took only {_move_cost_s(state, instance.service):.1f} s"


def changes_at(state: NodeState) -> Iterator[float]:
    for name in summary_of(state).pausing:
        instance = state.instances[name]
        for resource in state.config.services[name].monitoring.resources:
            ends, late_end = _ends(state, instance, resource)
            yield late_end
            for end in ends.values():
                yield from (_question_at(instance, resource, end), end)

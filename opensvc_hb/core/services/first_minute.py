"""Detects an application that dies on this node within a minute of its start, but runs on another node.

Then its start has failed here, whatever the start action said. The node is not ready for the service until
the service has stayed up on it, or an operator has said `retry`. Only the verdict reads that: no rule does,
so the node still tries the service in an emergency.

One death counts only if no restart has repaired it. Called by `resource_monitor` and `target_sync`.
"""

from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.monitored_resources import STABLE_S, FirstMinute, WatchedResource
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import NODE_FAULTS, STORAGE_FAULTS, State, Status
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.core.turn import Turn

ROUND_S = 3 * STABLE_S  # enough for a move away, an early death there, and the first minute here


def note_probes(turn: Turn, instance: Instance, restarted: frozenset[str]) -> None:
    """Judge a running service by its new probes; a manager has just restarted the resources `restarted`."""
    record = instance.monitored.first_minute
    is_early = record.follows_start and turn.now < instance.since + STABLE_S
    if not is_early and record.died_at is None and record.error is None:
        return
    monitoring = turn.config.services[instance.service].monitoring
    resources = [resource for resource in monitoring.resources if resource.moves]  # no side tool counts
    probes = [instance.monitored.resource(resource.rid) for resource in resources]
    programs = [instance.monitored.resource(resource.rid) for resource in resources if resource.is_program]
    dead = [probe for probe in programs if probe.status is Status.DOWN or probe.rid in restarted]
    has_other_cause = any(_is_fault_of_base(probe, programs) for probe in probes)
    if dead and not has_other_cause:
        is_shared = _has_come_back_by_failure(turn, instance)
        record = FirstMinute() if is_shared else _with_death(record, dead[0], turn.now)
    elif all(probe.status is Status.UP for probe in probes):
        up_since = max(instance.since, record.died_at or instance.since)
        record = FirstMinute() if turn.now >= up_since + STABLE_S else replace(record, unrepaired=None)
    _put(turn, instance, record)


def _is_fault_of_base(probe: WatchedResource, programs: list[WatchedResource]) -> bool:
    """A lost disk or link has its own finding, which ends with the fault."""
    is_base_down = probe.status is Status.DOWN and probe not in programs
    return is_base_down or probe.cause in NODE_FAULTS | STORAGE_FAULTS


def _has_come_back_by_failure(turn: Turn, instance: Instance) -> bool:
    """Tell whether the monitor has just moved the service away, and a peer's monitor has moved it back."""
    has_just_left = any(
        turn.now - ROUND_S < moved_at < instance.since for moved_at in instance.monitored.moves
    )
    entries = [peer.table.get(instance.service) for peer in listed_peers(turn.current(), instance.service)]
    return has_just_left and any(
        entry is not None and entry.monitor_moves > 0 and entry.epoch == instance.epoch - 1
        for entry in entries
    )


def _with_death(record: FirstMinute, probe: WatchedResource, now: float) -> FirstMinute:
    text = f"{probe.rid}: {probe.detail or 'it is down'}"
    was_repaired = record.died_at is not None and record.unrepaired is None
    if was_repaired or probe.series.count > 1:
        record = replace(record, error=text, may_be_shared=True)
    return replace(record, died_at=now, unrepaired=None if probe.status is Status.UP else text)


def follow_state(turn: Turn, instance: Instance) -> Instance:
    """Follow a service that does not run here: it starts, or has left."""
    record = instance.monitored.first_minute
    is_starting = instance.state is State.STARTING
    if record == FirstMinute() and not is_starting:
        return instance
    if record.unrepaired is not None:
        record = replace(record, error=record.unrepaired, may_be_shared=True)
    record = replace(record, follows_start=is_starting, died_at=None, unrepaired=None)
    if record.may_be_shared and _dies_on_next_node(turn, instance):
        record = FirstMinute(follows_start=is_starting)
    return _put(turn, instance, record)


def _dies_on_next_node(turn: Turn, instance: Instance) -> bool:
    """Tell whether the service fails on a peer too, just after it has left: then the cause is its own."""
    if turn.now >= instance.since + STABLE_S:
        return False
    for peer in listed_peers(turn.current(), instance.service):
        entry = peer.table.get(instance.service)
        if entry is None or peer.liveness is not Liveness.ALIVE or entry.epoch <= instance.epoch:
            continue
        if entry.state is State.START_FAILED or entry.has_down_resource:
            return True
    return False


def forget(turn: Turn, instance: Instance) -> Instance:
    """Forget a death, because an operator has repaired its cause, or will have to."""
    return _put(turn, instance, FirstMinute(follows_start=instance.monitored.first_minute.follows_start))


def _put(turn: Turn, instance: Instance, record: FirstMinute) -> Instance:
    former = instance.monitored.first_minute
    if record == former:
        return instance
    if record.error != former.error:
        turn.persist()
    return turn.put_quiet(replace(instance, monitored=replace(instance.monitored, first_minute=record)))

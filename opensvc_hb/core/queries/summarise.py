"""Compute the summary of all instances that each turn needs, updating only the changed ones.

With a thousand services an idle turn takes 0.04 ms instead of 13, and one in which a start ends 0.4 instead
of 16. The summary belongs to one mapping of instances, by identity, and can be computed from it at any time.
"""

import math
from collections.abc import Iterable, Mapping
from typing import Any

from opensvc_hb.core.model import messages
from opensvc_hb.core.model.config import Protocol, Service
from opensvc_hb.core.model.edge import encode_unproven_check
from opensvc_hb.core.model.instance import Freeze, Instance, check_without_result, is_switching, obstacle
from opensvc_hb.core.model.messages import CANNOT_START, COPY_IS_OLD, PROBING, STAYED, Entry, Table
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.relations import RelationKind
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import (
    FAILED,
    FROZEN_BY_AGENT,
    PERMISSIVE,
    RUNS_OR_CHANGES,
    UP,
    ActionVerb,
    Avail,
    Cause,
    State,
    Status,
)
from opensvc_hb.core.model.stored_state import StoredInstance
from opensvc_hb.core.model.summary import InstanceSummary, Summary
from opensvc_hb.core.model.target import TargetState, allows_running, one_line
from opensvc_hb.core.queries.health import summary

_BOOT_LEFTOVER_STATES = frozenset({State.STOP_FAILED, State.STOPPING})


def _has_boot_leftovers(instance: Instance) -> bool:
    return instance.health.after_boot and instance.state in _BOOT_LEFTOVER_STATES


def needs_lease(state: NodeState, instance: Instance) -> bool:
    """Tell whether an instance may be active here and must be stopped when the lease expires."""
    # A service in FROZEN_START that every peer has acknowledged needs no lease, since no peer takes over.
    # Resources that the boot activated need none either, unless their stop failed: a reset would not help.
    if _has_boot_leftovers(instance):
        return False
    if instance.state in RUNS_OR_CHANGES:
        is_lease_exempt = instance.state is State.FROZEN_START and instance.lease_exempt
        may_be_active = not is_lease_exempt or state.config.policies.takeover_frozen
    else:
        may_be_active = instance.state in FAILED and instance.resources is not Avail.DOWN
    return may_be_active and is_shared(state, instance.service)


def is_shared(state: NodeState, name: str) -> bool:
    """Tell whether another node could run a service."""
    config = state.config
    has_peer = name not in config.local or name in state.disputed
    return bool(state.peers) and name in config.services and has_peer


def peer_may_ignore_targets(state: NodeState) -> bool:
    """Tell whether a peer may be OpenHA, which ignores targets and starts stopped services."""
    # Heartbeats then report FORCE_STOP for a service that must stay stopped, because in that state OpenHA
    # does not start it.
    may_be_legacy = state.config.protocol is not Protocol.NATIVE
    for peer in state.peers.values():  # noqa: SIM110  # a dozen times in a turn, a generator takes too long
        if not peer.follows_targets or (may_be_legacy and not peer.heard):
            return True
    return False


def resources_up(instance: Instance) -> bool:
    """Tell whether beats report the instance's resources as up."""
    # A running service counts as down only if the agent reports exactly "down": an unknown status must not
    # move a service, and during a start nothing is known. A stopped service counts as up only if the agent
    # reports exactly "up", which means that somebody started all of it by hand.
    if instance.state in PERMISSIVE:
        return instance.resources is Avail.UP
    return instance.state is State.STARTING or instance.resources is not Avail.DOWN


def summary_of(state: NodeState) -> Summary:
    """Return the summary of this state, from the cache if that is still valid."""
    cache = state.summary
    if cache is not None and is_summary_current(cache, state, state.instances):
        return cache
    if cache is not None and _has_same_inputs(cache, state) and cache.parts.keys() == state.instances.keys():
        return _update_summary(cache, state)
    hide_stopped = peer_may_ignore_targets(state)
    parts = {name: _part(state, state.instances[name], hide_stopped) for name in sorted(state.instances)}
    groups = _group_members(parts, {group for summary in parts.values() for group in summary.groups})
    table, digest = _table_and_digest(state, parts)
    return Summary(
        instances=state.instances,
        config=state.config,
        confirmed=state.unconfirmed_from is None,
        lease_expired=state.lease.is_expired,
        disputed=state.disputed,
        peer_may_ignore_targets=hide_stopped,
        lacks_guardian=state.lacks_guardian,
        is_restored=state.run_time.is_restored,
        standby=state.standby,
        parts=parts,
        table=table,
        digest=digest,
        **groups,
    )


def is_summary_current(summary: Summary, state: NodeState, instances: Mapping[str, Instance]) -> bool:
    return summary.instances is instances and _has_same_inputs(summary, state)


def _has_same_inputs(summary: Summary, state: NodeState) -> bool:
    """Tell whether an earlier summary is still valid for all instances that have not changed."""
    return (
        summary.config is state.config
        and summary.confirmed is (state.unconfirmed_from is None)
        and summary.lease_expired is state.lease.is_expired
        and summary.disputed == state.disputed
        and summary.lacks_guardian is state.lacks_guardian
        and summary.is_restored is state.run_time.is_restored
        and summary.standby is state.standby
        and summary.peer_may_ignore_targets is peer_may_ignore_targets(state)
    )


def _update_summary(old: Summary, state: NodeState) -> Summary:
    old_parts = old.parts
    dirty = [name for name, instance in state.instances.items() if old_parts[name].instance is not instance]
    parts = dict(old_parts)
    parts.update((name, _part(state, state.instances[name], old.peer_may_ignore_targets)) for name in dirty)
    stale = set()
    for name in dirty:
        stale.update(old_parts[name].groups.keys() ^ parts[name].groups.keys())
    is_same_table = all(old_parts[name].entry == parts[name].entry for name in dirty)
    table, digest = (old.table, old.digest) if is_same_table else _table_and_digest(state, parts)
    groups = _group_members(parts, stale)
    return replace(old, instances=state.instances, parts=parts, table=table, digest=digest, **groups)


def _table_and_digest(state: NodeState, summaries: Mapping[str, InstanceSummary]) -> tuple[Table, bytes]:
    state_table = tuple([summary.entry for summary in summaries.values() if summary.entry is not None])
    digest_lines = [summary.line for summary in summaries.values() if summary.entry is not None]
    return state_table, messages.digest_of_lines(digest_lines, state.standby)


def _group_members(summaries: Mapping[str, InstanceSummary], groups: Iterable[str]) -> dict[str, Any]:
    return {
        name: tuple([part.groups[name] for part in summaries.values() if name in part.groups])
        for name in groups
    }


# States from which a decision may start an instance.
IDLE = frozenset({State.STOPPED, State.UNKNOWN, State.START_READY})


# Actions that change nothing, so that no other action has to wait for them.
PROBING_ACTIONS = frozenset({ActionVerb.VERIFY, ActionVerb.ANNOUNCE})


def _part(state: NodeState, instance: Instance, hides_stopped: bool) -> InstanceSummary:
    # The store may name a service that ran while this node had no peer. Without its entry, beats are partial.
    is_sendable = len(instance.service.encode()) <= messages.SERVICE_NAME_MAX_BYTES or not state.config.peers
    table_entry = _table_entry(state, instance, hides_stopped) if instance.verified and is_sendable else None
    line = "" if table_entry is None else messages.digest_line(table_entry)
    return InstanceSummary(instance, table_entry, line, _stored_record(instance), _groups_of(state, instance))


def _groups_of(state: NodeState, instance: Instance) -> dict[str, Any]:
    """Return the fields of `Summary` that name an instance, each with what it has of the instance."""
    name = instance.service
    next_start = instance.next_start
    service = state.config.services.get(name)
    both_names = (name, service.svcname if service is not None else "")
    requires_lease = needs_lease(state, instance)
    is_started = instance.state is State.STARTED and instance.verified
    # No event reports that a lost disk is back.
    may_change = is_started or instance.health.missing_prerequisite
    failure = next_start.failure
    awaits_manager = failure is not None and failure.undo_at is not None and failure.has_program_ended
    is_in = {
        "guarded": requires_lease,
        "ending": requires_lease and instance.state is State.STOPPING,
        "ending_late": requires_lease and instance.action is not None and instance.action.is_late,
        "starting": instance.state is State.STARTING,
        "starting_from_down": requires_lease and _starts_from_down(instance),
        "awaiting_place": next_start.awaits_place,
        "being_probed": instance.action is not None and instance.action.verb in PROBING_ACTIONS,
        "queued_stops": instance.action is not None and instance.action.awaited_child is not None,
        "offering": next_start.offer is not None and not next_start.awaits_place,
        "handing": instance.switchover.until is not None,
        "requesting": instance.switchover.request is not None,
        "paused": next_start.paused_until or instance.disk_loss.unsure_until or next_start.waits_for,
        "pausing": instance.monitored.pause_ends or instance.monitored.is_waiting,
        "restarted": service is not None and any(each.restarts for each in instance.monitored.resources),
        "moving": instance.move,
        "moved": instance.monitored.moves,
        "watched": service is not None
        and (service.check_timeout_s or awaits_manager or (may_change and service.monitoring.resources)),
        "idle": instance.state in IDLE,
        "in_maintenance": instance.state is State.FROZEN_START,
        "awaiting_exemption": instance.state is State.FROZEN_START and not instance.lease_exempt,
        "awaiting_lease": instance.state is State.FROZEN_START and _is_target_on_or_off(instance),
        "awaiting_retry": instance.state is State.START_FAILED and instance.next_start.failure is not None,
        "with_waiters": instance.pending,
        "with_uninformed_peers": instance.uninformed,
    }
    return {group: both_names if group in ("guarded", "watched") else name for group in is_in if is_in[group]}


def _starts_from_down(instance: Instance) -> bool:
    """Tell whether this daemon has ordered a start, and nothing of the service was active before."""
    has_start = instance.action is not None and instance.action.verb is ActionVerb.START
    return has_start and instance.state is State.STARTING and instance.resources is Avail.DOWN


def _is_target_on_or_off(instance: Instance) -> bool:
    return instance.target is not None and instance.target.state is not TargetState.HELD


def _table_entry(node: NodeState, instance: Instance, hides_stopped: bool) -> Entry:
    service = node.config.services.get(instance.service)
    state = State.UNKNOWN if instance.health.status_unknown else instance.state
    request, refusal = instance.switchover.request, instance.switchover.refusal
    if hides_stopped and state in PERMISSIVE and not allows_running(instance.target):
        state = State.FORCE_STOP
    stay_reason = instance.pending_stop.why_stayed and one_line(STAYED + instance.pending_stop.why_stayed)
    return Entry(
        service=instance.service,
        state=state,
        state_sequence=instance.state_sequence,
        epoch=instance.epoch,
        highest_epoch=instance.highest_epoch,
        resources_up=resources_up(instance),
        confirmed=node.unconfirmed_from is None,
        target=instance.target,
        file_digest=_file_digest(service, instance),
        problem=_problem_text(instance, "" if service is None else obstacle(service, instance))
        or start_delay(node, instance)
        or one_line(instance.health.failed_check)
        or ("it is in maintenance mode" if instance.state in IDLE and node.in_standby() else ""),
        monitor_moves=len(instance.monitored.moves),
        start_failed=instance.next_start.last_error is not None,
        file_mtime=0 if service is None else service.file_at,
        file_unsent_to="" if service is None else " ".join(service.file_unsent_to),
        switchover_to=instance.switchover.to if announces_switchover(service, instance) else "",
        switch_request=stay_reason
        if request is None or request.is_accepted
        else f"{request.epoch} {request.to} {request.who}",
        refused_node=refusal.node if refusal else "",
        refused_sequence=refusal.sequence if refusal else 0,
        why_refused=refusal.why if refusal else "",
        unproven_check=""
        if service is None
        else encode_unproven_check(check_without_result(service, instance)),
        check_request=instance.health.check_round.requested,
        check_answer=instance.health.check_round.answered,
        disk_question=instance.health.disk_question.sent,
        disk_answer=instance.health.disk_question.answered,
        has_down_resource=_has_down_resource(instance),
        has_copies=service is not None and service.copy_limit_s > 0,
        locks_out=service is not None and service.reserves,
        copy_gaps=" ".join(f"{spare}={since_s}" for spare, since_s in instance.health.copies.gaps),
        replica_stamps=_replica_stamps(service, instance),
        followers=" ".join(node.config.relations.naming(instance.service, RelationKind.WITH)),
        stops_children=instance.pending_stop.stops_children,
        after_boot=_has_boot_leftovers(instance),
    )


def announces_switchover(service: Service | None, instance: Instance) -> bool:
    """Tell whether beats must name the node to which a service was switched."""
    if instance.switchover.until is None or service is None:
        return False
    return service.has_start_order or bool(instance.switchover.group) or service.copy_limit_s > 0


def _replica_stamps(service: Service | None, instance: Instance) -> str:
    if service is None or not service.replicates:
        return ""
    return PROBING if instance.replica is None else instance.replica.report.stamps


def _file_digest(service: Service | None, instance: Instance) -> str:
    if service is None:
        return ""
    replica = instance.replica
    if service.replicates and replica is not None and replica.report.lacks:
        return COPY_IS_OLD
    health = instance.health
    start_blocker = obstacle(service, instance) or health.missing_prerequisite or health.failed_check
    return CANNOT_START if start_blocker and not failed_resources_text(instance) else service.file


def _problem_text(instance: Instance, start_blocker: str) -> str:
    """Return an entry's `problem`: why the instance cannot start here, or which resources are down."""
    if instance.next_start.retry_requested and instance.state in UP:
        return PROBING
    if (
        instance.state is State.STARTED
        and instance.action is not None
        and not allows_running(instance.target)
    ):
        return PROBING
    frozen_by_agent = instance.freeze is not None and instance.freeze.who == FROZEN_BY_AGENT
    reason = failed_resources_text(instance) or start_blocker or instance.health.missing_prerequisite
    return one_line("it is frozen in the agent" if frozen_by_agent else reason)


def start_delay(state: NodeState, instance: Instance) -> str:
    """Return why this node's past, lease or guardian delays the start of an instance; "" if none does."""
    if instance.state not in IDLE or not is_shared(state, instance.service):
        return ""
    if state.run_time.is_restored:
        return "it was restored from a snapshot or a backup, and has not rejoined"
    if state.lease.is_expired:
        return "its lease expired, and not all that ran there has ended"
    return "its guardian does not answer" if state.lacks_guardian else ""


def _has_down_resource(instance: Instance) -> bool:
    if instance.state is State.STARTING:
        return instance.action is not None and instance.action.has_program_ended
    reports = [report for report in instance.health.failed_resources if report.cause is not Cause.STOPPED]
    return instance.state in UP and any(report.status is Status.DOWN for report in reports)


def failed_resources_text(instance: Instance) -> str:
    """Return the resources of a running instance that are down or unknown, as text; "" for none."""
    return summary(instance.health.failed_resources) if instance.state in UP else ""


_NO_FREEZE = Freeze("", "", "")


def _stored_record(instance: Instance) -> StoredInstance:
    final_state = instance.pending_stop.final_state
    action = instance.action
    if instance.state is State.STOPPING and action is not None and action.success_state is State.FROZEN_STOP:
        final_state = action.success_state  # an ordered freeze must survive a restart or a power cut
    freeze = (instance.freeze if final_state is None else instance.pending_stop.freeze) or _NO_FREEZE
    is_moving = is_switching(instance) or not instance.verified
    has_good_replica = instance.replica is not None and not instance.replica.report.lacks
    return StoredInstance(
        state=instance.state,
        state_sequence=instance.state_sequence,
        epoch=instance.epoch,
        highest_epoch=instance.highest_epoch,
        frozen_by=freeze.who,
        frozen_reason=freeze.reason,
        frozen_wall=freeze.wall,
        frozen_taken=freeze.disks_lost,
        lease_exempt=instance.lease_exempt,
        until_on=freeze.until_on,
        target=instance.target,
        ends_as=final_state,
        start_error=instance.next_start.last_error,
        seen_up=tuple(sorted(instance.monitored.seen_up)),
        early_death=instance.monitored.first_minute.error,
        moves=tuple(map(math.ceil, instance.monitored.moves)),
        owed_to=tuple(sorted(instance.monitored.owed_to)),
        uninformed_peers=tuple(sorted(instance.uninformed)),
        failbacks=tuple(map(math.ceil, instance.monitored.failbacks)),
        moving_to=instance.switchover.to if is_moving and instance.switchover.group else "",
        stops_children=instance.pending_stop.stops_children,
        runs_on_good_replica=instance.state is State.STARTED and has_good_replica,
        copy_gaps=instance.health.copies.gaps,
        stop_s=instance.monitored.move_times.stop_s,
        start_s=instance.monitored.move_times.start_s,
    )

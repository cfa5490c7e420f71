"""Finds out which services run here when a daemon starts or a service is added, whatever the store says.

The agent probes every service before a beat announces its state. Until then the service is not in the table,
which permits nothing. The daemon's shell distinguishes a boot from a restart. A node never announces STOPPED
or FROZEN_STOP while an instance may be active here, since these states permit a start elsewhere.
"""

import dataclasses
from collections.abc import Mapping

from opensvc_hb.core.lease import pledge, poison_pill
from opensvc_hb.core.lifecycle.service_removal import FILE_GONE
from opensvc_hb.core.lifecycle.shutdown import resume_deferred
from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.events import DaemonStarted
from opensvc_hb.core.model.instance import Copies, Freeze, Instance, LastOwner, Purpose
from opensvc_hb.core.model.journal_entry import BOOTED, RESTARTED, Facts
from opensvc_hb.core.model.monitored_resources import FirstMinute, MonitoredResources, MoveTimes
from opensvc_hb.core.model.node_state import Lease, NodeState, Peer, Phase
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import FROZEN, PERMISSIVE, RUNNING, UP, ActionVerb, Avail, State
from opensvc_hb.core.model.stored_state import StoredInstance
from opensvc_hb.core.model.target import allows_running
from opensvc_hb.core.peers import duplicate_node, restart_promises, restored_node
from opensvc_hb.core.peers.membership import new_peer
from opensvc_hb.core.queries.owners import uninformed_peers
from opensvc_hb.core.rules import retry
from opensvc_hb.core.storage.reservations import loss_freeze, merge_freezes
from opensvc_hb.core.turn import Turn, order_stop, plan_copy, stop_verb
from opensvc_hb.core.writers import disk_loss, instance_health, pending_stop
from opensvc_hb.core.writers.next_start import postpone_undo, with_last_error

VERIFY_LIMIT_S = 60.0  # time limit of the agent's probe; after it the status is unknown

# The reason recorded for the freeze of a new service. Stores have this text, so it stays.
NEW_SERVICE_REASON = "a new service is frozen"


def adopted_state(stored_state: State, avail: Avail) -> State:
    """Return the state of an instance from its record `stored_state` and the agent's answer."""
    was_running = stored_state in (State.STARTED, State.STARTING, State.STOPPING)
    if avail in (Avail.UP, Avail.MIXED) and stored_state in FROZEN:
        return State.FROZEN_START
    if avail is Avail.UP:
        return stored_state if stored_state in (State.START_FAILED, State.STOP_FAILED) else State.STARTED
    if avail is Avail.MIXED:
        if was_running:
            return State.STARTED
        return stored_state if stored_state is State.START_FAILED else State.STOP_FAILED
    if avail is Avail.DOWN:
        return stored_state if stored_state in _STATES_KEPT_IF_DOWN else State.STOPPED
    if was_running:
        return State.STARTED
    if avail is Avail.UNKNOWN and stored_state in (State.STOPPED, State.START_READY, State.UNKNOWN):
        return State.UNKNOWN
    return State.STOPPED if stored_state in (State.START_READY, State.UNKNOWN) else stored_state


# States that an operator must clear even though the resources are down.
_STATES_KEPT_IF_DOWN = frozenset(
    {State.FROZEN_STOP, State.FROZEN_START, State.START_FAILED, State.STOP_FAILED, State.FORCE_STOP}
)


def on_start(turn: Turn, event: DaemonStarted) -> None:
    """Initialise a new daemon: take a new incarnation, and probe all instances."""
    # While a probe hangs, or waits for an earlier daemon's start action, this node decides nothing but still
    # sends heartbeats. Its first heartbeat ends the peers' wait for the restart.
    check = duplicate_node.initial_name_check(event, turn.now)
    state = NodeState(
        config=event.config,
        started_at=turn.now,
        step_at=turn.now,
        phase=Phase.VERIFYING,
        incarnation=event.stored.incarnation + 1,
        lease=_inherited_lease(event, turn.now),
        inherited=event.lease_services,
        # Running services need the lease renewed soon, so the first beat does not wait.
        next_beat_at=turn.now
        + (event.config.beat_interval_s if event.lease_until is None and not check else 0.0),
        dup_check=check,
        duplicates=duplicate_node.initial_signs(event),
        standby=event.stored.standby,
        run_time=restored_node.initial_run_time(event),
    )
    turn.state = state
    turn.instances = {}
    turn.peers = {
        node: _stored_peer(new_peer(state, node, turn.now), event, turn.now) for node in event.config.peers
    }
    reason = "the node was booted" if event.booted else "the daemon was restarted, the node was not"
    facts = Facts(after=BOOTED if event.booted else RESTARTED, life=state.incarnation)
    turn.journal("", "node", f"daemon started, incarnation {state.incarnation}", reason, facts=facts)
    poison_pill.report_reset(turn, event.stored, event.booted)
    records = {
        name: _after_boot(record, turn.now) if event.booted else record
        for name, record in event.stored.instances.items()
    }
    keep_orphans(turn, records, event.is_complete)
    for name in event.config.services:
        add_service(turn, name, event.stored.instances.get(name), event.booted)
    prune_inherited(turn)
    poison_pill.on_daemon_start(turn)
    turn.persist()
    finish_probing(turn)


def _inherited_lease(event: DaemonStarted, now: float) -> Lease:
    """Return our lease as the guardian kept it."""
    # With a lease disk, an unknown or past deadline stops the services here. Without a lease disk, an unknown
    # deadline does not: no further proof could be obtained.
    until = event.lease_until
    leased = bool(event.config.lease_links)
    is_unknown = leased if until is None else now >= until
    renewed_by = "the guardian kept it" if until is not None else ""
    # `timeout_s` is the heartbeat timeout that the guardian uses; 0 means the configured one.
    return Lease(until, None, renewed_by, is_expired=is_unknown, timeout_s=event.lease_timeout_s)


def _stored_peer(peer: Peer, event: DaemonStarted, now: float) -> Peer:
    """Return the peer, completed with what an earlier daemon stored about it."""
    # A stored `confirm-dead` may be outdated. It applies only after this daemon has not heard the peer for
    # the timeout, and never after a boot of this node, since the peer may be back by then.
    record = event.stored.peers.get(peer.node)
    if record is None:
        return peer
    return replace(
        peer,
        incarnation=record.incarnation,
        stored_sequence=record.sequence,
        promise=restart_promises.counted_from(now, record.restarting_for_s),
        pledge=pledge.stored_pledge(record.pledge, now),
        maintenance=frozenset(record.maintenance),
        failed_to_stop=frozenset(record.failed_to_stop),
        confirmed_dead=record.confirmed_dead and not event.booted,
        longest_timeout_s=record.longest_timeout_s,
        acquired=poison_pill.stored_acquisition(record, event.booted),
        run_time_s=record.run_time_s,
    )


def _after_boot(record: StoredInstance, now: float) -> StoredInstance:
    """Return a stored record as it applies after a boot: STOPPED, or FROZEN_STOP if it was frozen."""
    # As in OpenHA, a boot resets every state to STOPPED, except that frozen services stay frozen. An instance
    # that was frozen while running becomes FROZEN_STOP.
    ends_frozen = record.state in FROZEN or record.ends_as is State.FROZEN_STOP
    state = State.FROZEN_STOP if ends_frozen else State.STOPPED
    sequence = record.state_sequence + (state is not record.state)
    moves = (now,) * len(record.moves)  # the downtime is unknown, so count all earlier moves as made now
    record = replace(record, failbacks=(now,) * len(record.failbacks), moving_to="", stops_children=False)
    return replace(record, state=state, state_sequence=sequence, ends_as=None, moves=moves)


def add_service(turn: Turn, name: str, record: StoredInstance | None, booted: bool) -> None:
    """Begin to manage a service; it is announced only after the agent has probed it."""
    is_new_svc = record is None
    if record is None:
        record = StoredInstance(State.FROZEN_STOP, 0, 0, 0, "", NEW_SERVICE_REASON, "")
    if booted:
        record = _after_boot(record, turn.now)
    stored_state = record.state
    # A peer may have announced the service before this node knew it.
    peer_entries = [peer.table[name] for peer in turn.peers.values() if name in peer.table]
    highest_epoch = max(
        [record.highest_epoch, *(max(entry.epoch, entry.highest_epoch) for entry in peer_entries)]
    )
    freeze = None
    will_freeze = record.ends_as is State.FROZEN_STOP
    if stored_state in FROZEN or will_freeze:
        until_on = record.until_on or (record.frozen_by, record.frozen_reason) == ("", NEW_SERVICE_REASON)
        freeze_texts = (record.frozen_by, record.frozen_reason, record.frozen_wall)
        freeze = Freeze(*freeze_texts, until_on, record.frozen_taken)
    move_times = tuple(min(move_at, turn.now) for move_at in record.moves)
    instance = Instance(
        service=name,
        state=stored_state,
        state_sequence=record.state_sequence,
        epoch=record.epoch,
        highest_epoch=highest_epoch,
        since=turn.now,
        verified=False,
        freeze=None if will_freeze else freeze,
        lease_exempt=record.lease_exempt and stored_state is State.FROZEN_START,
        target=record.target,
        monitored=MonitoredResources(
            moves=move_times,
            owed_to=frozenset(record.owed_to),
            failbacks=record.failbacks,
            move_times=MoveTimes(record.stop_s, record.start_s),
            seen_up=frozenset(record.seen_up),
            first_minute=FirstMinute(record.early_death),
        ),
        uninformed=frozenset(record.uninformed_peers) | uninformed_peers(turn.current(), name, is_new_svc),
    )
    instance = pending_stop.set_outcome(instance, record.ends_as, freeze if will_freeze else None)
    instance = pending_stop.stop_children_first(instance, record.stops_children)
    instance = instance_health.note_adoption(with_last_error(instance, record.start_error), after_boot=booted)
    instance = instance_health.with_copies(instance, Copies(record.copy_gaps))
    if booted and record.runs_on_good_replica:
        instance = instance_health.note_last_owner(instance, LastOwner.RECORDED)
    turn.run(instance, ActionVerb.VERIFY, Purpose.ADOPT, stored_state, VERIFY_LIMIT_S)


def adopt(turn: Turn, instance: Instance, avail: Avail) -> None:
    """Set an instance's state from the agent's probe, and announce it from now on."""
    stored_state = instance.state
    ends_as = instance.pending_stop.final_state
    end_state = _state_after_old_stop(instance, avail)
    new_state = adopted_state(stored_state, avail) if end_state is None else end_state
    if instance.health.after_boot and avail is Avail.MIXED:
        # The boot activated a reserved disk, a volume group or a mount. No node may start the service until
        # rule O12 has stopped these resources.
        ends_as = State.FROZEN_STOP if stored_state in FROZEN else State.STOPPED
        new_state = State.STOP_FAILED
    is_half_stopped = _is_half_stopped(instance, avail)
    new_state = State.STOPPING if is_half_stopped else new_state
    failed = new_state is State.STOP_FAILED
    start_failed = new_state is State.START_FAILED
    freeze = instance.freeze or instance.pending_stop.freeze
    loss = _loss_without_daemon(turn, instance, new_state)
    if loss is not None:
        freeze = merge_freezes(freeze, loss) if freeze and new_state in FROZEN else loss
        new_state = State.FROZEN_STOP
        instance = disk_loss.distrust_heartbeats(instance, turn.now + turn.config.longest_timeout_s)
    instance = pending_stop.set_outcome(instance, ends_as if failed else None, freeze if failed else None)
    instance = pending_stop.stop_children_first(
        instance, is_half_stopped and instance.pending_stop.stops_children
    )
    if start_failed:
        instance = retry.note_failure(turn.current(), instance, turn.now)
        if avail is Avail.MIXED:
            limit_s = turn.config.services[instance.service].start_limit_s
            instance = postpone_undo(instance, turn.now + limit_s)
    elif avail is Avail.UP and new_state in UP:
        instance = with_last_error(instance, None)
    after_boot = instance.health.after_boot and avail in (Avail.MIXED, Avail.UNKNOWN)
    is_unknown = avail is Avail.UNKNOWN and new_state is State.FROZEN_STOP
    # The peers must read the entry again: the last daemon's results of checks are gone.
    is_news = new_state is not stored_state or bool(turn.config.services[instance.service].required_checks)
    # An adopted running instance keeps its epoch, because this is no new start.
    instance = replace(
        instance_health.note_adoption(instance, after_boot, is_unknown),
        verified=True,
        state=new_state,
        state_sequence=instance.state_sequence + is_news,
        resources=avail,
        freeze=freeze if new_state in FROZEN else None,
        freeze_seq=turn.next_sequence if new_state is State.FROZEN_START else None,
        lease_exempt=instance.lease_exempt and new_state is State.FROZEN_START,
        since=turn.now,
    )
    turn.put(instance)
    text = new_state.name if stored_state is new_state else f"{stored_state.name} -> {new_state.name}"
    detail = f": {instance.health.detail}" if instance.health.detail else ""
    reason = f"stored {stored_state.name}, the agent reports resources as {avail.value}{detail}"
    facts = Facts(before=stored_state.name, after=new_state.name)
    turn.journal(instance.service, "adopt", text, reason, facts=facts)
    if is_half_stopped:
        verb = stop_verb(turn, instance, Purpose.SWITCHOVER)
        if instance.epoch == instance.highest_epoch:  # no other node has run the service since
            instance = plan_copy(turn, instance, Purpose.SWITCHOVER, is_required=False)
        order_stop(turn, instance, verb, Purpose.SWITCHOVER, State.STOPPED, is_planned=True)
    prune_inherited(turn)
    turn.persist()
    turn.send()
    finish_probing(turn)


def _loss_without_daemon(turn: Turn, instance: Instance, new_state: State) -> Freeze | None:
    """Return the freeze for a service that has ended while no daemon watched its reserved disks."""
    if instance.state not in RUNNING or new_state not in PERMISSIVE:
        return None
    return loss_freeze(turn.current(), instance, turn.now, permitted=False)


def _is_half_stopped(instance: Instance, avail: Avail) -> bool:
    """Tell whether an operator's stop was interrupted by the daemon's exit and must be finished."""
    # The stop action died with the daemon. Part of the service may be down, or may still be going down, like
    # a systemd unit whose stop was already requested.
    wants_on = allows_running(instance.target)  # else a rule stops it
    by_operator = instance.state is State.STOPPING and instance.pending_stop.final_state is None
    return by_operator and not instance.health.after_boot and wants_on and avail in (Avail.UP, Avail.MIXED)


def _state_after_old_stop(instance: Instance, avail: Avail) -> State | None:
    """Return the state of an instance that an earlier daemon or the guardian has stopped; else None."""
    if instance.pending_stop.final_state is not None and avail is Avail.DOWN:
        return instance.pending_stop.final_state
    was_killed = instance.next_start.guardian_killed_at is not None
    if was_killed and instance.state is State.FROZEN_START and avail is Avail.DOWN:
        return State.FROZEN_STOP
    ends_frozen = instance.pending_stop.final_state is State.FROZEN_STOP and instance.state is State.STOPPING
    return State.FROZEN_START if ends_frozen else None


def keep_orphans(
    turn: Turn, stored_records: Mapping[str, StoredInstance], config_complete: bool, is_final: bool = False
) -> None:
    """Keep the records of unconfigured services while their files may merely be unreadable."""
    # A typing error in a file, or an agent that does not answer, must not make a service lose its freeze, its
    # epoch or the guardian's protection. An empty list of services is distrusted too: the directory may be
    # missing. `config_complete` means that every service's file was read. `is_final` means that an operator
    # wants the records dropped, even of running services.
    orphans = {name: record for name, record in stored_records.items() if name not in turn.config.services}
    if config_complete and not turn.config.services:
        config_complete = False
        orphans = {name: _left_to_peers(turn, record) for name, record in orphans.items()}
    turn.state = replace(
        turn.state, orphans={} if config_complete else orphans, config_is_complete=config_complete
    )
    if config_complete and not is_final:
        for name, record in orphans.items():
            if record.state in RUNNING:
                _manage_without_file(turn, name, record)


def _left_to_peers(turn: Turn, record: StoredInstance) -> StoredInstance:
    """Return the record of a stopped service such that it starts here only after all peers know of it."""
    # A node may have no service for good. Its beats must then say so, or the peers would wait for ever.
    if record.state not in PERMISSIVE:
        return record
    return replace(record, uninformed_peers=tuple(sorted(turn.peers)))


def _manage_without_file(turn: Turn, name: str, record: StoredInstance) -> None:
    """Keep managing a service that an earlier daemon ran here, although its file is gone or invalid."""
    # Heartbeats must keep reporting the service, or another node would start it while it may run here.
    svcname = dict(turn.state.inherited).get(name, name)
    service = Service(name, svcname, (turn.config.node,), obstacle=FILE_GONE)
    services = {**turn.config.services, name: service}
    turn.state = replace(turn.state, config=dataclasses.replace(turn.config, services=services))
    turn.journal(name, "alarm", f"it was {record.state.name} here, and stays protected", FILE_GONE)
    add_service(turn, name, record, False)


def prune_inherited(turn: Turn) -> None:
    """Drop the inherited guardian entries of services that are now probed or no longer configured."""
    instances = turn.instances
    config_complete = turn.state.config_is_complete

    def awaits_probe(name: str) -> bool:
        return not instances[name].verified if name in instances else not config_complete

    if turn.state.inherited:
        turn.state = replace(
            turn.state, inherited=tuple(pair for pair in turn.state.inherited if awaits_probe(pair[0]))
        )


def finish_probing(turn: Turn) -> None:
    """Enter the RUNNING phase once all services have been probed."""
    if turn.state.phase is Phase.VERIFYING and all(instance.verified for instance in turn.instances.values()):
        turn.state = replace(turn.state, phase=Phase.RUNNING)
        turn.journal("", "node", "ready", f"{len(turn.instances)} services verified")
        turn.send()
        turn.mark_all_dirty()
        resume_deferred(turn)

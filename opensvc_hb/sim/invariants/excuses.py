"""The facts of the simulated world that excuse a node for not running a service.

Each fact comes from the machines, the disks or the `witness`. None comes from a core's state or functions.
`allowed_holds` says which row needs which fact, and `takeover` asks for them when a node is late.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from opensvc_hb.core.model.config import MonitorAction, Service, TakeoverPolicy
from opensvc_hb.core.model.messages import node_tag, service_tag
from opensvc_hb.core.model.relations import HARD, RelationKind
from opensvc_hb.core.model.standby import Stage
from opensvc_hb.core.model.states import RUNNING, Avail, State, Verb
from opensvc_hb.sim.cluster.disk_threads import beat_in_slot
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.world import World
from opensvc_hb.sim.invariants.witness import STORE_FAULTS, Witness, entry_of

_STANDBY_STAGES = frozenset(Stage) - {Stage.ONLINE}
# The commands of a schedule that can make a claim fail although the peer's slot is sound now.
_CLAIM_FAULTS = ("disk", "timeout", *STORE_FAULTS)
# A copy is old after a minute, but the steps of the run time can make a shorter gap look so long.
_SHORTEST_OLD_S = 35.0


@dataclass(frozen=True)
class Excuses:
    """The facts about one service on one machine."""

    witness: Witness
    host: Host
    name: str  # the service's name

    @property
    def _world(self) -> World:
        return self.witness.world

    @property
    def _service(self) -> Service:
        return self.host.config.services[self.name]

    def _elsewhere(self) -> list[Excuses]:
        """Return the facts about the same service on its other nodes."""
        others = [self._world.hosts[node] for node in self.host.config.peers]
        return [replace(self, host=other) for other in others if self.name in other.config.services]

    # -- what operators have ordered ---------------------------------------------------------

    def is_frozen_by_operator(self) -> bool:
        freezes = {Verb.FREEZE_STOP, Verb.FREEZE_START}
        return self.host.name in self.witness.ordering_nodes(self.name, freezes, Verb.UNFREEZE)

    def is_frozen_in_agent(self) -> bool:
        return self.name in self.host.frozen

    def is_off_or_held(self) -> bool:
        return bool(self.witness.ordering_nodes(self.name, {Verb.OFF, Verb.HOLD}, Verb.ON))

    def is_new(self) -> bool:
        """Tell whether no operator has let the service run here, or the node may have forgotten that."""
        if self.witness.has_seen("configure", "services", *STORE_FAULTS):
            return True
        return not self.witness.was_done(self.name, Verb.UNFREEZE, self.host.name)

    def is_in_standby(self) -> bool:
        return bool(self.witness.ordering_nodes(self.host.config.node, _STANDBY_STAGES, Stage.ONLINE))

    def was_sent_to_standby(self) -> bool:
        """Tell whether a standby was ever ordered; a node that was cut off may not know of its end."""
        return bool(self.witness.ordering_nodes(self.host.config.node, _STANDBY_STAGES))

    def is_takeover_manual(self) -> bool:
        return self.host.config.policies.takeover is TakeoverPolicy.ASK

    def _was_declared_started(self) -> bool:
        return self.host.name in self.witness.ordering_nodes(self.name, {Verb.FORCE_START})

    # -- what has happened to the service ----------------------------------------------------

    def was_damaged(self) -> bool:
        """Tell whether resources have ended behind the daemon's back, or were never started."""
        return (self.host.name, self.name) in self.witness.damaged or self._was_declared_started()

    def has_died(self) -> bool:
        return self.was_damaged() and self.host.runner.avail(self.name) is not Avail.UP

    def has_died_unwatched(self) -> bool:
        return self.has_died() and (not self._service.monitoring.resources or self._was_declared_started())

    def has_died_elsewhere(self) -> bool:
        return any(other.has_died() for other in self._elsewhere())

    def is_up_elsewhere(self) -> bool:
        return any(other.host.runner.avail(self.name) is Avail.UP for other in self._elsewhere())

    def was_started_twice(self) -> bool:
        """Tell whether two machines had the service at once, or one had it only in name."""
        if self.name in self.witness.double_runs:
            return True
        return any(place.was_damaged() for place in [self, *self._elsewhere()])

    def has_failed_start(self) -> bool:
        return (
            self.host.name,
            self.name,
        ) in self.witness.failed_starts or self.name in self.host.runner.failed

    def has_start_to_repair(self) -> bool:
        """Tell whether a start has failed, and either left resources active or must not be repeated."""
        is_status_clear = self.host.runner.probe(self.name) in (Avail.UP, Avail.DOWN)
        if self.name in self.host.runner.failed and not is_status_clear:
            return True
        is_up = self.host.runner.probe(self.name) is Avail.UP
        return self.has_failed_start() and self.is_off_or_held() and not is_up

    def may_be_active(self) -> bool:
        """Tell whether resources are active, or a stop that an operator ordered has left some."""
        # After a forced stop has failed, the daemon must clear the failure itself once nothing is active.
        if self.host.runner.probe(self.name) is not Avail.DOWN:
            return True
        return self._had_leftovers() and self.name not in self.host.force_stopped

    def _had_leftovers(self) -> bool:
        return (self.host.name, self.name) in self.witness.leftovers

    def is_stuck_elsewhere(self) -> bool:
        """Tell whether another node could not stop the service. A failed start alone must be stopped."""
        return any(other.may_be_active() and other._had_leftovers() for other in self._elsewhere())

    def may_be_active_elsewhere(self) -> bool:
        return any(other.may_be_active() for other in self._elsewhere())

    def retry_must_wait(self) -> bool:
        is_taken = self.may_be_active_elsewhere() or self.has_died_elsewhere()
        return self.has_failed_start() and (is_taken or self.is_in_standby())

    def retry_needs_consent(self) -> bool:
        """Tell whether a retry would take a silent peer's disks, or an operator must decide."""
        needs_consent = self.is_takeover_manual() or self._service.reserves
        return self.retry_must_wait() or (self.has_failed_start() and needs_consent)

    def has_unmet_relation(self) -> bool:
        for relation in self.host.config.relations.named(self.name, *HARD):
            other = replace(self, name=relation.other)
            is_up = self.host.runner.avail(other.name) is Avail.UP
            if relation.kind is RelationKind.APART:
                if other.may_be_active() or other.has_died():
                    return True
            elif not is_up or other._had_leftovers():
                return True
        return False

    def cannot_start(self) -> bool:
        """Tell whether the service's file or its replica forbids a start here."""
        if self.host.files_gone or self.host.agent_is_mute or self.name not in self.host.config.services:
            return True
        if self.name in self.host.invalid_services:
            return True
        return bool(self._service.replicates) and self._world.replicas.may_be_old(self.host.name, self.name)

    def was_restored(self) -> bool:
        return self.host.name in self.witness.gone_back

    def may_have_old_copy(self) -> bool:
        """Tell whether a peer's daemon has run for long without a regular copy to this node."""
        if not self._world.settings.copy_every_s:
            return False
        if self.witness.has_seen("disk", *STORE_FAULTS) or self.name in self.host.config.relations.tied:
            return True  # the end of a gap may be lost, or the gap is that of a follower
        for other in self._elsewhere():
            peer = other.host
            copied_at = self._world.copied_data.regular_copy_at.get(
                (peer.name, self.host.name, self.name), 0.0
            )
            if (peer.ended_at if peer.core is None else self._world.now) > copied_at + _SHORTEST_OLD_S:
                return True
        return False

    def may_have_met_obstacle(self) -> bool:
        return self.witness.has_seen("file", "services", "configure") or bool(self._service.replicates)

    def were_disks_stolen(self) -> bool:
        return (self.host.name, self.name) in self._world.reservations.theft_times

    def has_peer_the_disks(self) -> bool:
        return self._world.reservations.holder(self.name) in self.host.config.peers

    # -- why the resource monitor moves nothing ----------------------------------------------

    def may_not_be_retried(self) -> bool:
        return not all(resource.is_retried for resource in self._service.monitoring.resources)

    def may_not_move(self) -> bool:
        return self._service.monitoring.action is MonitorAction.NONE

    def has_one_node(self) -> bool:
        return len(self._service.nodes) == 1

    def has_silent_peer(self) -> bool:
        return any(other.host.core is None for other in self._elsewhere())

    def may_be_frozen_elsewhere(self) -> bool:
        return any(other.may_be_frozen() for other in self._elsewhere())

    def may_be_frozen(self) -> bool:
        is_ordered = self.is_frozen_by_operator() or self.is_frozen_in_agent() or self.is_off_or_held()
        had_fault = self.was_damaged() or self.were_disks_stolen() or self.name in self.witness.double_runs
        return is_ordered or had_fault or self.is_new()

    def has_failed_elsewhere(self) -> bool:
        return any(other.has_failed_start() or other.may_be_active() for other in self._elsewhere())

    def is_unwelcome_elsewhere(self) -> bool:
        """Tell whether a relation, a standby or a check keeps the service from another node."""
        bad_checks = {*self._world.faults.unfit, *self._world.faults.broken_checks}
        if self.name in self.host.config.relations.neighbours:
            return True
        others = self._elsewhere()
        return any(other.is_in_standby() or (other.host.name, self.name) in bad_checks for other in others)

    def was_moved_often(self) -> bool:
        return self.witness.start_counts[self.name] >= self._service.monitoring.moves_max

    # -- why a silent peer may still run the service -----------------------------------------

    def was_left_running(self) -> bool:
        """Tell whether a peer's final beat did not show the service as stopped."""
        for peer in self.host.config.peers:
            for beat in self.witness.last_words(self.host.name, peer, self.name):
                entry = entry_of(beat, self.name)
                if beat.left and (entry is None or entry.state not in (State.STOPPED, State.FROZEN_STOP)):
                    return True
        return False

    def is_pinned(self) -> bool:
        """Tell whether a peer has said that the service outlives its daemon, and nothing overrules that."""
        return any(self._is_pinned_to(peer) for peer in self.host.config.peers)

    def _is_pinned_to(self, peer: str) -> bool:
        config = self.host.config
        is_guarded = bool(config.lease_links) or peer in config.fenced
        for beat in self.witness.last_words(self.host.name, peer, self.name):
            entry = entry_of(beat, self.name)
            state = None if entry is None else entry.state
            if state is State.FROZEN_START or service_tag(self.name) in beat.maintenance_tags:
                ack = self.witness.last_ack(self.host.name, peer)
                has_read_it = ack is not None and ack.table_digest == beat.table_digest
                if not (config.policies.takeover_frozen and has_read_it and state is State.FROZEN_START):
                    return True
            elif beat.left and state in RUNNING and not is_guarded:
                return True
        return False

    def promised_s(self, peer: str) -> float:
        """Return for how long a peer may have asked this node to wait for its daemon."""
        beats = self.witness.last_words(self.host.name, peer, self.name)
        return max((beat.restarting_for_s for beat in beats), default=0.0)

    def was_restart_promised(self) -> bool:
        return any(self.promised_s(peer) > 0 for peer in self.host.config.peers)

    def has_other_files(self) -> bool:
        """Tell whether one of several peers has announced another configuration."""
        config = self.host.config
        if len(config.nodes) <= 2:
            return False
        for peer in config.peers:
            beats = self.witness.last_words(self.host.name, peer, self.name)
            if any(beat.config_digest != config.digest for beat in beats):
                return True
        return False

    def may_be_unknown_to_peer(self) -> bool:
        """Tell whether a peer may not know that this node has the service."""
        if self.has_other_files() or self.witness.has_seen("configure", "services", "timeout", *STORE_FAULTS):
            return True
        return any((self.host.name, peer) not in self.witness.acquainted for peer in self.host.config.peers)

    def is_slot_stale(self) -> bool:
        """Tell whether a peer's slot is empty, torn, or older than a daemon that this node has heard."""
        for peer in self.host.config.lease_links.keys() - {self.host.config.node}:
            beat = beat_in_slot(self._world, peer)
            ack = self.witness.last_ack(self.host.name, peer)
            if beat is None or (ack is not None and beat.incarnation < ack.incarnation):
                return True
        return False

    def may_claim_have_failed(self) -> bool:
        """Tell whether anything has happened that can make a claim fail."""
        if any((self.host.name, peer) in self.witness.unread_slots for peer in self.host.config.peers):
            return True
        return self.witness.has_seen(*_CLAIM_FAULTS) or self.is_slot_stale() or self.is_waived()

    def is_waived(self) -> bool:
        """Tell whether a peer's slot has a waiver for this node with good cause, or a pledge binds it."""
        if any(self._is_pledge_needed(peer) for peer in self.host.stored.peers):
            return True
        beats = [beat_in_slot(self._world, peer) for peer in self.host.config.peers]
        tag = node_tag(self.host.config.node)
        return self.may_be_waived() and any(beat and tag in beat.dead_node_tags for beat in beats)

    def _is_pledge_needed(self, peer: str) -> bool:
        """Tell whether this node has pledged, and the peer's slot does not show the end of that outage."""
        record = self.host.stored.peers[peer]
        if record.pledge is None:
            return False
        beat = beat_in_slot(self._world, peer)
        if beat is None or beat.has_lost_slot:
            return True
        return (beat.incarnation, beat.sequence) <= (record.incarnation, record.pledge.sequence)

    def may_be_waived(self) -> bool:
        if self.host.config.replicated or any(record.pledge for record in self.host.stored.peers.values()):
            return True
        return self.host.config.node in self.witness.confirmed_dead or self.was_sent_to_standby()

    def can_lease_stand_in(self, peer: str) -> bool:
        """Tell whether both nodes have the lease as their last level, and the peer's slot has no waiver."""
        beat = beat_in_slot(self._world, peer)
        both_agree = self.host.config.has_lease_level and beat is not None and beat.has_lease_level
        return both_agree and beat is not None and node_tag(self.host.config.node) not in beat.dead_node_tags

    def has_fencing_failed(self) -> bool:
        return any((self.host.name, peer) in self.witness.unfenced for peer in self.host.config.peers)

    def got_unreadable_beats(self) -> bool:
        return self.witness.unreadable_at[self.host.name] >= 0.0

    def could_not_listen(self) -> bool:
        return self.witness.has_seen("listeners", "disk", "cut", "timeout")

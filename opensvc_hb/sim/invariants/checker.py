"""The invariants that must hold in every step of a simulated cluster, and their checker.

Give `Checker` a world before its first boot. It checks every step's effects, every beat, and every
instance that comes up; a broken invariant raises `Violation`. It believes the world, never a core: two
instances at once are two machines on which resources of a service are really up.

The invariants of steps, starts and stops are here; those of beats, takeovers and targets have their own
files.
"""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import TakeoverPolicy
from opensvc_hb.core.model.events import Event
from opensvc_hb.core.model.instance import Instance, Purpose
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.core.model.node_state import OVERDUE, Liveness, NodeState, Peer, Phase, is_stopping
from opensvc_hb.core.model.standby import Stage, order_for
from opensvc_hb.core.model.states import (
    CANCELLABLE,
    FROZEN,
    RUNNING,
    UP,
    ActionVerb,
    Avail,
    State,
    Status,
)
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.rules.placement_rules import PLACEMENT_RULES
from opensvc_hb.errors import ExitCode
from opensvc_hb.sim.cluster.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.cluster.clones import has_clone_heard, is_undetectable_clone
from opensvc_hb.sim.cluster.world import World
from opensvc_hb.sim.invariants.backlog import BacklogChecker
from opensvc_hb.sim.invariants.evaluations import EvaluationChecker
from opensvc_hb.sim.invariants.failback import FailbackChecker
from opensvc_hb.sim.invariants.heartbeats import BeatChecker
from opensvc_hb.sim.invariants.moves import MoveChecker
from opensvc_hb.sim.invariants.needless import NeedChecker
from opensvc_hb.sim.invariants.old_data import OldDataChecker
from opensvc_hb.sim.invariants.relations import check_relations
from opensvc_hb.sim.invariants.replies import ReplyChecker
from opensvc_hb.sim.invariants.reservations import ReservationChecker
from opensvc_hb.sim.invariants.restores import RestoreChecker
from opensvc_hb.sim.invariants.stalls import StallChecker
from opensvc_hb.sim.invariants.suspend import SuspendChecker
from opensvc_hb.sim.invariants.takeover import TakeoverChecker
from opensvc_hb.sim.invariants.targets import RUNNING_STATES, check_targets, known_target, may_lift_freeze
from opensvc_hb.sim.invariants.witness import Witness
from opensvc_hb.sim.invariants.writes import WriteChecker

LOG_TAIL_LINES = 60
AWAKE_S = 1.0  # a daemon that has been awake this long has had time to act
LIVELOCK_WINDOW_S = 0.001
LOOP_STEPS = 2000  # more steps than this within the window mean a livelock

ONE_INSTANCE = "two instances"  # the name of the main invariant: no service runs on two nodes


@dataclass(eq=False)
class Violation(AssertionError):
    """An invariant was violated."""

    invariant: str  # the invariant's name, the same for the same kind of failure
    sentence: str  # a description of the violation
    at: float  # the simulated time of the violation, in seconds
    lines: tuple[str, ...] = ()  # the end of the world's log

    def __str__(self) -> str:
        return "\n".join([f"{self.invariant}: {self.sentence} (at {self.at:.3f})", *self.lines])


def log_lines(world: World) -> tuple[str, ...]:
    """Return the last `LOG_TAIL_LINES` lines of a world's log."""
    return tuple(f"{line.at:9.4f} {line.node} {line.text}" for line in world.log[-LOG_TAIL_LINES:])


class Checker:
    """Checks each step."""

    # `one_instance` tells whether two instances at once are a violation. They are if the lease's assumptions
    # hold, or, without a lease, if the network is never silent for the timeout.
    def __init__(self, world: World, forbid_double_run: bool) -> None:
        self.world = world
        self.one_instance = forbid_double_run
        self.failed = False  # an invariant was violated: the world stopped in the middle of a step
        self.rules: dict[str, int] = {}  # how often each rule was journaled, by rule ID
        # how often a node took a service over, and how often one stopped a service because its lease expired
        self.takeover_count = 0
        self.lease_ends = 0
        self.in_liveness_phase = False  # whether the faults have ended, and recovery is being checked
        # the true time of the last fault or command; None if the caller does not record it
        self.calm_since: float | None = None
        self.late_s = 0.0  # the longest delay that a beat may have had
        self._last_states: dict[str, tuple[int, NodeState | None]] = {}
        self._move_times: dict[str, list[tuple[str, float]]] = {}  # each node's automatic moves, with times
        # how often the resource monitor restarted a resource, and how often it moved a service
        self.restarts = 0
        self.monitor_moves = 0
        # By fenced node: the node that powered it off, and the victim's `run_id` at that time.
        self._fenced_by: dict[str, tuple[str, int]] = {}
        # By node, the services in its guardian's last order.
        self._guarded_by_node: dict[str, frozenset[tuple[str, str]]] = {}
        self._by_admin = False
        self._livelock_window_at = 0.0
        self._steps_before_window = 0
        self.witness = Witness(world)
        self._beat_checker = BeatChecker(world, forbid_double_run, self.must)
        self._takeover_checker = TakeoverChecker(
            self.witness, self._beat_checker.announced_timeouts, self.must
        )
        self._suspend_checker = SuspendChecker(self.witness, forbid_double_run, self.must)
        self._stall_checker = StallChecker(world, self.must)
        self.needs = NeedChecker(self.witness, self.must)  # checks the reasons for stops and resets
        self.writes = WriteChecker(world, self.must)  # checks the writes to shared disks
        self._disk_checker = ReservationChecker(world, self.must)
        self._backlog_checker = BacklogChecker(self.must)
        self._evaluation_checker = EvaluationChecker(self.must)
        self._failback_checker = FailbackChecker(world, self.must)
        self._move_checker = MoveChecker(world, self.must)
        self.replies = ReplyChecker(world, self.must)  # checks the replies to operators
        self.restores = RestoreChecker(self.witness, self.must)
        self._old_data_checker = OldDataChecker(self.witness, self.must)
        world.on_step = self._check_step
        world.on_events = self._on_events
        world.on_written = self._old_data_checker.on_written
        world.on_rejoin = self.restores.on_rejoin
        world.on_send = self._on_send
        world.on_notice = self.witness.on_send
        world.on_occupied = self._on_service_up
        world.on_guardian = self._check_guardian_action
        world.on_guardian_reset = self._check_guardian_reset
        world.on_fence_order = self._check_fence_order
        world.on_switched_off = self._check_power_off

    @contextlib.contextmanager
    def operator(self) -> Iterator[None]:
        """Attribute all changes inside the `with` block to an operator."""
        self._by_admin = True
        try:
            yield
        finally:
            self._by_admin = False

    def forget_node_history(self, node: str) -> None:
        """Forget a node's beat numbers and moves, because its store was lost or replaced."""
        self._move_times.pop(node, None)
        self._beat_checker.forget(node)

    def on_revert(self, node: str, snapshot_at: float) -> None:
        """Reset the checks for a node that was restored from a snapshot."""
        host = self.world.hosts[node]
        self._last_states[node] = (host.run_id, host.core)
        order = None if host.core is None else host.core.guard_order
        self._guarded_by_node[node] = frozenset(() if order is None else order.services)
        self._beat_checker.allow_silence(node)
        self._suspend_checker.on_revert(node, snapshot_at)

    def must(self, holds: bool, error_text: str, invariant: str = "") -> None:
        """Unless `holds`, raise a `Violation` with the sentence and the end of the log."""
        if not holds:
            self.failed = True
            raise Violation(invariant or error_text, error_text, self.world.now, log_lines(self.world))

    # -- callbacks from the world -------------------------------------------------------------

    def _on_events(self, node: str, events: tuple[Event, ...]) -> None:
        self.witness.on_events(node, events)
        if self.world.settings.has_run_time:
            self.restores.on_events(node, events)
            self._old_data_checker.on_events(node, events)

    def _on_send(self, node: str, beat: Beat) -> None:
        self.restores.on_send(node, beat)
        self._old_data_checker.on_send(node, beat)
        self.witness.on_send(node, beat)
        self._beat_checker.on_send(node, beat)

    def _on_service_up(self, node: str, service: str) -> None:
        self.witness.on_service_up(service)
        self._old_data_checker.on_service_up(node, service)
        host = self.world.hosts[node]
        instance = host.core.instances.get(service) if host.core is not None else None
        if instance is not None and instance.state is State.STARTING:
            on_disk = host.stored.instances.get(service)
            epoch_saved = on_disk is not None and instance.epoch in (on_disk.epoch, on_disk.highest_epoch)
            self.must(epoch_saved, f"{node} starts {service} before its epoch is stored", "epoch not stored")
        self._suspend_checker.on_service_up(node, service)
        if self.one_instance:
            running_nodes = self.world.nodes_running(service)
            if len(running_nodes) > 1 and not is_undetectable_clone(self.world, service):
                is_allowed = self._allows_double_run(node, service, running_nodes)
                self.must(is_allowed, f"{service} is up on {' and '.join(running_nodes)}", ONE_INSTANCE)
            for peer, other_host in self.world.hosts.items():
                # A stop on a paused machine touches nothing, and is killed when the machine resumes.
                stops_late = peer != node and other_host.runner.is_stopping(service) and not other_host.asleep
                if stops_late and not self._allows_double_run(node, service, [node, peer]):
                    self.must(False, f"{peer} still stops {service}, which {node} starts", "late stop")
        self.writes.on_service_up(node, service)

    def _allows_double_run(self, node: str, service: str, nodes: list[str]) -> bool:
        if self._suspend_checker.allows_double_run(service, nodes):
            return True
        return self._stall_checker.allows_double_run(node, service, nodes)

    def _check_guardian_reset(self, node: str) -> None:
        if self.calm_since is not None:
            self.needs.check_reset(node)

    def _check_fence_order(self, node: str, peer_name: str) -> None:
        """Check that a node does not order the fencing of a peer that it hears."""
        host = self.world.hosts[node]
        if host.core is None or host.is_busy or host.effects:
            return
        is_silent = host.core.peers[peer_name].liveness in OVERDUE
        self.must(is_silent, f"{node} hears {peer_name}, and has it switched off", "switched off while heard")

    def _check_power_off(self, node: str, other_node: str) -> None:
        """Check that two nodes do not fence each other, and that the victim tried to defend its services."""
        self._fenced_by[other_node] = (node, self.world.hosts[other_node].run_id)
        is_mutual_fence = self._fenced_by.get(node) == (other_node, self.world.hosts[node].run_id - 1)
        self.must(not is_mutual_fence, f"{node} and {other_node} switched each other off", "both off")
        core = self.world.hosts[other_node].core
        if core is None or core.phase is not Phase.RUNNING or core.config.lease_links:
            return
        peer = core.peers[node]
        needs_consent = core.config.policies.takeover is TakeoverPolicy.ASK
        acts_on_fence = peer.fence is not None or peer.confirmed_dead or needs_consent
        may_act = peer.liveness is Liveness.UNKNOWN and peer.heard
        is_peer_gone = peer.left_until is not None or peer.promise.within_s > 0
        running_services = (name for name, instance in core.instances.items() if instance.state in RUNNING)
        shares_service = any(node in core.config.services[name].nodes for name in running_services)
        error_message = (
            f"{other_node} runs what {node} may, and does nothing against it, which switches it off"
        )
        self.must(
            acts_on_fence or is_peer_gone or not (shares_service and may_act), error_message, "defenceless"
        )

    def _check_guardian_action(self, node: str, service: str) -> None:
        """Check that a responsive daemon stops services without a lease before its guardian has to."""
        host = self.world.hosts[node]
        if service and self.calm_since is not None:
            self.needs.check_stop(node, service)
        instance = host.core.instances.get(service) if host.core is not None else None
        if instance is None or host.is_busy or host.asleep or host.guardian.is_unreachable:
            return
        if host.core is not None and host.core.lease.taken_over_by and service in host.core.backlog:
            return  # after a takeover the guardian kills at once, before the daemon's next turn
        awake_s = self.world.now - host.woke_at
        is_running = instance.state in (State.STARTED, State.FROZEN_START) and instance.action is None
        if is_running and instance.verified and awake_s > AWAKE_S:
            self.must(False, f"{node} leaves it to the guardian to end {service}", "left to the guardian")

    def _check_step(self, node: str, effects: tuple[fx.Effect, ...], was_performed: bool) -> None:
        if was_performed:
            self._stall_checker.check(node)
            self.writes.check()
            return
        self.needs.observe(node)
        host = self.world.hosts[node]
        last_run_id, last_state = self._last_states.get(node, (0, None))
        core_state = host.core
        assert core_state is not None, "it has just made a step"
        last_state = last_state if last_run_id == host.run_id else None
        if last_state is None:
            self._guarded_by_node.pop(node, None)
            self._failback_checker.on_daemon_start(node)
        # A raised incarnation must be stored before it is sent, and the peers ignore the old one.
        has_reincarnated = last_state is not None and last_state.incarnation != core_state.incarnation
        if core_state.dup_check is not None or has_reincarnated:
            self._beat_checker.allow_silence(node)
        self._check_time_advances()
        commanded = self._check_effect_order(node, core_state, effects)
        self.replies.check(node, effects)
        self._check_actions(node, core_state, last_state, effects, commanded)
        if last_state is not None and commanded:
            self._check_stop_cancels(node, last_state, effects)
            self._check_freeze_stop(node, core_state, effects)
            self.replies.check_switch_has_target(node, core_state, effects)
        self.replies.check_start_intent_rate(core_state, effects)
        if last_state is not None and core_state.instances is not last_state.instances:
            for name, instance in core_state.instances.items():
                old_instance = last_state.instances.get(name)
                if (
                    old_instance is not None
                    and old_instance.state is not instance.state
                    and name not in commanded
                ):
                    self._check_freeze_kept(name, old_instance, instance)
        self._backlog_checker.check(node, core_state)
        self._evaluation_checker.check(node, core_state, effects, self.world.now)
        self._check_standby(node, core_state)
        if last_state is not None and core_state.config.relations.neighbours:
            check_relations(last_state, core_state, effects, self.must)
        self._last_states[node] = (host.run_id, core_state)
        self._failback_checker.check(node, core_state)
        if core_state.phase in (Phase.RUNNING, Phase.RESTARTING, Phase.LEAVING):
            check_targets(node, core_state, self.must)
        for error_text in self.world.replicas.errors:
            self.must(False, error_text, "copies")
        if self.calm_since is not None:
            self._takeover_checker.check_reasons(node, effects)
            self._takeover_checker.check(node, core_state, self.calm_since, self.late_s)
            self._disk_checker.check(node, core_state, self.calm_since)
            self._move_checker.check(node, core_state, effects, self.calm_since)

    def _check_actions(
        self,
        node: str,
        core_state: NodeState,
        last_state: NodeState | None,
        effects: tuple[fx.Effect, ...],
        commanded: list[str],
    ) -> None:
        """Check each start, stop, restart, fencing and reset that a step has ordered."""
        for effect in effects:
            match effect:
                case fx.RunAction() if effect.verb is ActionVerb.START:
                    assert last_state is not None, "a daemon's first step starts nothing"
                    self._check_start(node, core_state, last_state, effect, effect.service in commanded)
                    has_silent_peer = any(
                        peer.liveness is Liveness.UNKNOWN for peer in core_state.peers.values()
                    )
                    self.takeover_count += has_silent_peer
                case fx.RunAction() if effect.verb is ActionVerb.STOP:
                    self._check_stop(node, core_state, effect.service)
                case fx.RunAction() if effect.verb is ActionVerb.RESTART:
                    self._check_restart(node, core_state, effect.service)
                case fx.FenceNode() if not effect.status_only:
                    knows_peer = core_state.peers[effect.node].heard or bool(core_state.config.lease_links)
                    error_message = (
                        f"{node} has {effect.node} switched off, and does not know what that one runs"
                    )
                    self.must(knows_peer, error_message, "shot back")
                case fx.ResetNode() if effect.service:
                    self._check_move(node, core_state, effect.service)

    def _check_standby(self, node: str, core_state: NodeState) -> None:
        """Check that a node keeps its standby order, and that its services leave."""
        order = order_for(core_state.standby, node)
        stored_order = order_for(self.world.hosts[node].stored.standby, node)
        if order < stored_order:
            self.must(False, f"{node} has lost {stored_order}", "standby forgotten")
        peers_known = all(peer.liveness is not Liveness.UNPROVEN for peer in core_state.peers.values())
        if order.is_entering and peers_known and core_state.lease.recheck is None:
            for name, instance in core_state.instances.items():
                stays = (
                    core_state.phase is Phase.RUNNING
                    and instance.state is State.STARTED
                    and instance.action is None
                    and name not in core_state.backlog
                )
                goes = instance.move is not None and (
                    instance.move.to != "" or not instance.move.rule_id.startswith("Y")
                )
                self.must(goes or not stays, f"{name} stays on {node}", "standby stalls")

    def _check_time_advances(self) -> None:
        """Check that the core does not set its timer to the present moment again and again."""
        world = self.world
        if world.now > self._livelock_window_at + LIVELOCK_WINDOW_S:
            self._livelock_window_at = world.now
            self._steps_before_window = world.steps_count
        is_livelock = world.steps_count - self._steps_before_window > LOOP_STEPS
        self.must(not is_livelock, f"{LOOP_STEPS} steps within {LIVELOCK_WINDOW_S} s", "no time passes")

    def _check_effect_order(self, node: str, core: NodeState, effects: tuple[fx.Effect, ...]) -> list[str]:
        """Check the order of a step's effects; return the services that operators gave commands for."""
        commanded_services = []
        send_count = 0
        change_verbs = CANCELLABLE | {ActionVerb.STOP}
        by_id = {e.action_id: e for e in effects if isinstance(e, fx.RunAction) and e.verb in change_verbs}
        for index, effect in enumerate(effects):
            match effect:
                case fx.Journal():
                    if effect.kind == "operator":
                        # Record the command by its journal entry: it may be handled steps after it was given.
                        commanded_services.append(effect.service)
                    if effect.rule:
                        self.rules[effect.rule] = self.rules.get(effect.rule, 0) + 1
                        is_forced = order_for(core.standby, node).stage is not Stage.ENTERING
                        self.must(is_forced or effect.rule != "Y7", "only a forced standby stops a service")
                    self._suspend_checker.on_journal_entry(node, effect)
                case fx.Persist():
                    self.must(index == 0, "what must be stored is stored before anything else")
                case fx.SendNow():
                    send_count += 1
                case fx.CancelAction() if effect.action_id in by_id:
                    action = by_id[effect.action_id]
                    error_message = (
                        f"{node} begins a {action.verb.value} of {action.service}, and cancels it at once"
                    )
                    self.must(False, error_message, "begun and cancelled")
                case fx.ArmGuardian():
                    acts = any(isinstance(e, (fx.SendNow, fx.RunAction)) for e in effects[:index])
                    adds_guard = not set(effect.services) <= self._guarded_by_node.get(node, frozenset())
                    self.must(
                        not (acts and adds_guard), "the guardian is told before anything is sent or begun"
                    )
                    self._guarded_by_node[node] = frozenset(effect.services)
        last_effect = effects[-1]
        self.must(isinstance(last_effect, fx.ArmTimer), "one timer, at the end")
        is_timer_in_future = isinstance(last_effect, fx.ArmTimer) and last_effect.at > core.step_at
        self.must(is_timer_in_future, "a timer in the past never lets time pass")
        self.must(send_count <= 1, "one beat a step at most")
        return commanded_services

    def _check_stop_cancels(self, node: str, last_state: NodeState, effects: tuple[fx.Effect, ...]) -> None:
        """Check that an operator's stop at once cancels a start that only waits for readiness."""
        if is_stopping(last_state.phase):
            return  # such a daemon refuses every command, so nothing waits
        cancelled_ids = {effect.action_id for effect in effects if isinstance(effect, fx.CancelAction)}
        for effect in _commands_in(effects):
            old_instance = last_state.instances.get(effect.service)
            action = old_instance.action if old_instance is not None else None
            is_stop = effect.text.startswith(("stop by", "freeze-stop by"))
            if is_stop and action is not None and action.unready and not _ends_before(effect, effects):
                violation_text = f"{node} has a stop of {effect.service} wait for its start"
                self.must(action.action_id in cancelled_ids, violation_text, "stop that waits")

    def _check_freeze_stop(self, node: str, core: NodeState, effects: tuple[fx.Effect, ...]) -> None:
        """Check that `freeze-stop` leaves a service unable to start on that node, whatever its target."""
        verbs = [(e.service, e.text.partition(" by ")[0]) for e in _commands_in(effects) if " by " in e.text]
        for name, verb in verbs:
            only_cmd = [service for service, _ in verbs].count(name) == 1
            if verb == "freeze-stop" and only_cmd and core.phase is Phase.RUNNING and name in core.instances:
                if _is_force_stop_probe(core.instances[name]) and _is_refused(name, effects):
                    continue  # the operator was told to wait for the probe, so nothing was promised
                is_startable = core.instances[name].state in (State.STOPPED, State.START_READY)
                violation_text = f"{node} may start {name}, which was frozen"
                self.must(not is_startable, violation_text, "freeze without effect")

    def _check_start(
        self, node: str, core: NodeState, last_state: NodeState, effect: fx.RunAction, forced: bool
    ) -> None:
        name = effect.service
        instance = core.instances[name]
        old = last_state.instances[name]
        blocker = core.config.services[name].obstacle
        self.must(not blocker, f"{node} starts {name}, although {blocker}", "started against its file")
        if instance.action is not None and instance.action.purpose is Purpose.REPAIR:
            violation_text = f"{node} restarts parts of what does not run there"
            self.must(instance.state is State.STARTED, violation_text, "start")
            runs_twice = old.state is State.STOPPING and set(self.world.nodes_running(name)) - {node}
            self.must(not runs_twice, f"{node} starts {name} again, which is up elsewhere", "back too late")
            return
        violation_text = f"{node} starts what it does not announce as STARTING"
        self.must(instance.state is State.STARTING, violation_text, "start")
        violation_text = f"{node} starts {name}, and knows of {core.standby}"
        self.must(not core.in_standby(), violation_text, "started in standby")
        self.restores.check_start(node, name)
        self._old_data_checker.check_start(node, name)
        target = known_target(core, name)
        is_target_on = target is None or target.state is TargetState.ON
        self.must(is_target_on, f"{node} starts {name}, and knows of {target}", "started against a wish")
        violation_text = f"{node} starts something while {core.phase.value}"
        self.must(core.phase is Phase.RUNNING, violation_text, "start while going")
        may_unfreeze = self._by_admin or forced or _is_force_stop_probe(old) or may_lift_freeze(old, instance)
        text = f"{node} starts {name}, which is frozen"
        self.must(may_unfreeze or old.state not in FROZEN, text, "frozen start")
        peer_entries = [peer.table[name] for peer in core.peers.values() if name in peer.table]
        highest = max([old.epoch, old.highest_epoch] + [max(e.epoch, e.highest_epoch) for e in peer_entries])
        self.must(instance.epoch > highest, f"{node} starts {name} without a new epoch", "epoch")
        nodes = core.config.services[name].nodes
        for peer in core.peers.values():
            if peer.node in nodes and peer.liveness is Liveness.ALIVE:
                self._check_intent_seen(node, old, peer)

    def _check_intent_seen(self, node: str, old_instance: Instance, peer: Peer) -> None:
        """Check that a live peer has really seen the offer before the node starts the service."""
        intent = old_instance.next_start.offer
        error_prefix = f"{node} starts {old_instance.service}"
        self.must(intent is not None, f"{error_prefix} against {peer.node} without an offer", "offer")
        assert intent is not None, "just checked"
        peer_core = self.world.hosts[peer.node].core
        if peer_core is None or node not in peer_core.peers or peer.incarnation != peer_core.incarnation:
            return  # the daemon that acknowledged the offer is dead
        made_at = self.world.hosts[node].clock.true_time(intent.made_at)
        if self._suspend_checker.was_reverted_since(peer.node, made_at):
            return  # the agreement was true when it was given, before the snapshot erased it
        offered_at = (intent.incarnation, intent.sequence)
        if peer_core.dup_check is not None or has_clone_heard(self.world, peer.node, node, offered_at):
            # A clone of the peer has agreed, and nobody can tell the two apart. The original hears nobody, so
            # it needs the same proof for a start as any isolated node.
            return
        peer_view = peer_core.peers[node]
        peer_saw_intent = (peer_view.incarnation, peer_view.sequence) >= offered_at
        self.must(peer_saw_intent, f"{error_prefix}: {peer.node} has not seen its offer", "offer")
        is_timed_out = peer_view.liveness in OVERDUE and not self._suspend_checker.has_just_resumed(node)
        self.must(not is_timed_out, f"{error_prefix}: {peer.node} takes it for dead", "offer")

    def _check_stop(self, node: str, core_state: NodeState, name: str) -> None:
        instance = core_state.instances[name]
        action = instance.action
        assert action is not None, "it was just asked for"
        if action.purpose is Purpose.LEASE:
            self.lease_ends += 1
            if self.calm_since is not None:
                self.needs.check_stop(node, name)
            self._failback_checker.on_lease_stop(node, name)
        elif action.purpose is Purpose.SPLIT_BRAIN:
            self._check_split_brain_stop(node, core_state, instance)
        elif action.purpose is Purpose.MONITOR or instance.monitored.moves[-1:] == (action.started_at,):
            self._check_move(node, core_state, name)  # the resource monitor began the move, not an operator

    def _check_restart(self, node: str, core_state: NodeState, name: str) -> None:
        instance = core_state.instances[name]
        self.restarts += 1
        self.must(instance.state is State.STARTED, f"{node} restarts a resource of {name}", "restart")
        probe_results = self.world.hosts[node].probes.get(name, ())
        is_down = probe_results[-1:] in ((Status.DOWN,), (Status.ENDED,))
        self.must(is_down, f"{node} restarts what it was told is {probe_results}", "restart")
        monitoring = core_state.config.services[name].monitoring
        for resource in monitoring.resources:
            count = len(instance.monitored.resource(resource.rid).restarts)
            is_allowed = resource.is_retried or count <= resource.restart_count_max
            self.must(is_allowed, f"{node} restarts {name} more often than its file allows", "restart")

    def _check_move(self, node: str, core: NodeState, name: str) -> None:
        """Check that the monitor moves only a service seen down twice, to a ready node, and not too often."""
        self.monitor_moves += 1
        probes = self.world.hosts[node].probes.get(name, ())
        error_head = f"{node} moves {name}"
        twice = probes[-2:] == (Status.DOWN, Status.DOWN)
        twice = twice or core.instances[name].switchover.rule_id in PLACEMENT_RULES  # no failure is needed
        self.must(twice, f"{error_head} and was told {[a.value for a in probes]}", "moved without being down")
        up_peers = [peer for peer in core.peers.values() if peer.liveness is Liveness.ALIVE]
        takers = [peer for peer in up_peers if name in peer.table and peer.table[name].state is State.STOPPED]
        self.must(bool(takers), f"{error_head} and nobody can take it", "moved to nobody")
        monitoring = core.config.services[name].monitoring
        move_window_s = monitoring.move_window_s / RATE_RATIO_MAX
        nodes = [node, *(peer.node for peer in takers)]
        stamps = []
        for mover in nodes:
            for service, at in self._move_times.get(mover, ()):
                if service == name:
                    stamps.append(at)
        count = sum(self.world.now - at < move_window_s for at in stamps)
        self.must(count < monitoring.moves_max, f"{error_head} for the {count + 1}. time", "moved too often")
        host = self.world.hosts[node]
        if not (host.store.fails or host.store.takes_s or host.writing or host.crash):  # the move is stored
            self._move_times.setdefault(node, []).append((name, self.world.now))

    def _check_split_brain_stop(self, node: str, core: NodeState, instance: Instance) -> None:
        """Check that the right node yields in a split brain: by resources, then epoch, then node order."""
        # With more than two nodes, node names break a tie, because the lists of nodes may differ for a while.
        name = instance.service
        _, last_state = self._last_states[node]
        old = instance if last_state is None else last_state.instances.get(name, instance)
        has_two_nodes = len(core.config.nodes) <= 2
        nodes = core.config.services[name].nodes if has_two_nodes else tuple(sorted(core.config.nodes))
        own_rank = (instance.resources is not Avail.DOWN, instance.epoch, -nodes.index(node))
        peer_ranks = {}
        for peer in core.peers.values():
            peer_entry = peer.table.get(name)
            if peer_entry is not None and peer_entry.state in RUNNING_STATES:
                if peer.config_digest != core.config.digest:
                    return
                if not core.config.lease_links and peer_entry.resources_up:
                    if old.state is State.STARTING and peer_entry.state in UP:
                        return  # a start gives way to the owner
                    is_healthy = old.state in UP and old.action is None and own_rank[0]
                    yields_early = is_healthy and has_two_nodes and peer_entry.state is State.STARTING
                    self.must(not yields_early, f"{node} yields {name} to a mere start", "wrong side yields")
                peer_ranks[peer.node] = (peer_entry.resources_up, peer_entry.epoch, -nodes.index(peer.node))
        ranks_lower = not peer_ranks or own_rank < max(peer_ranks.values())
        self.must(ranks_lower, f"{node} yields {name} {own_rank} to {peer_ranks}", "wrong side yields")

    def _check_freeze_kept(self, name: str, old: Instance, instance: Instance) -> None:
        """Check that only an operator, a split brain, a leave or a lost lease ends a freeze."""
        if not old.verified or old.state not in FROZEN or self._by_admin or _is_force_stop_probe(old):
            return
        if may_lift_freeze(old, instance):
            return
        may_end_freeze = instance.action is not None and instance.action.purpose in _FREEZE_ENDING_PURPOSES
        begins_stop = old.state is State.FROZEN_START and instance.state is State.STOPPING
        violation_text = f"{name} was {old.state.name} and is {instance.state.name}"
        self.must(may_end_freeze and begins_stop, violation_text, "frozen moved")


_FREEZE_ENDING_PURPOSES = frozenset({Purpose.SPLIT_BRAIN, Purpose.LEAVE, Purpose.LEASE})


def _commands_in(effects: tuple[fx.Effect, ...]) -> list[fx.Journal]:
    return [effect for effect in effects if isinstance(effect, fx.Journal) and effect.kind == "operator"]


def _ends_before(command: fx.Journal, effects: tuple[fx.Effect, ...]) -> bool:
    """Tell whether the start of a command's service has ended earlier in the same step."""
    entries = [effect for effect in effects[: effects.index(command)] if isinstance(effect, fx.Journal)]
    ended = [(entry.service, entry.facts.part) for entry in entries if entry.kind == "action"]
    return (command.service, ActionVerb.START.value) in ended


def _is_refused(name: str, effects: tuple[fx.Effect, ...]) -> bool:
    """Tell whether a step refuses a command for this service."""
    replies = [effect for effect in effects if isinstance(effect, fx.Reply)]
    return any(reply.code is ExitCode.REFUSED and reply.text.startswith(f"{name}: ") for reply in replies)


def _is_force_stop_probe(instance: Instance) -> bool:
    """Tell whether the instance is being probed for an operator's `force-stop` or `freeze-stop`."""
    return instance.action is not None and instance.action.purpose is Purpose.FORCE_STOP

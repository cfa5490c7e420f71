"""Invariants of the moves that nothing forces. Called by `checker` after every step."""

from collections.abc import Callable, Sequence

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.instance import Purpose
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.standby import Stage, order_for
from opensvc_hb.core.model.states import PERMISSIVE, Status
from opensvc_hb.core.queries.takeover_candidates import could_take, failed_check
from opensvc_hb.sim.cluster.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.cluster.world import World

_RECOVERY_RULES = ("A4", "A5", "R11", "R13")  # by R11 a member follows any move of its group


class MoveChecker:
    """Keeps its own record of which peers each node has seen able to take a service."""

    def __init__(self, world: World, assert_that: Callable[[bool, str, str], None]) -> None:
        self._world = world
        self._must = assert_that
        self._able_since: dict[tuple[str, str, str], float] = {}  # since when a peer can take a service over
        self._unready: set[tuple[str, str, str]] = set()  # peers unable to take a service since it started
        # by (node, service), the true beginning of the failure of a check that the node knows of
        self._failing_since: dict[tuple[str, str], float] = {}
        self._passed_at: dict[tuple[str, str], float] = {}  # by (node, service), when it last knew of a pass
        self._failback_times: dict[tuple[str, int, str], list[float]] = {}  # by node, its run and service

    def check(self, node: str, core: NodeState, effects: Sequence[fx.Effect], stable_since: float) -> None:
        now = self._world.now
        services = core.config.services
        self._note_failed_checks(node, core)
        for name, service in services.items():
            if service.failback_s:
                self._note_readiness(node, core, name)
        for log in effects:
            if not (isinstance(log, fx.Journal) and log.text.endswith("-> STOPPING")):
                continue
            name = log.service
            to_node = core.instances[log.service].switchover.to
            error_message = f"{node} moves {name} to {to_node} by {log.rule}"
            if to_node and services[name].required_checks and _is_unforced_move(core, name, effects):
                self._must(
                    self._has_passed(core, name, to_node), error_message, "moved without a passed check"
                )
            is_planned = log.rule not in _RECOVERY_RULES and _is_unforced_move(core, name, effects)
            if is_planned and to_node in services[name].file_unsent_to:
                has_file = core.peers[to_node].table[name].file_digest == services[name].file
                self._must(has_file, error_message, "moved to an old file")
            if log.rule in ("A4", "A5") and (to_node, name) in self._world.faults.unfit:
                # The target's check fails too, which it had time to notice unless a fault interfered.
                has_fault_interfered = stable_since > self._failing_since.get((node, name), now)
                self._must(has_fault_interfered, error_message, "moved to an unfit node")
            elif log.rule == "A6":
                peer_ready_s = (now - self._able_since.get((node, name, to_node), now)) * RATE_RATIO_MAX
                self._must(peer_ready_s >= services[name].failback_s, error_message, "failback too early")
                self._must(
                    (node, name, to_node) in self._unready, error_message, "failback against an operator"
                )
                self._count_failback(core, name)

    def _count_failback(self, core: NodeState, name: str) -> None:
        """Check that one daemon returns a service no more often than `max_moves` allows."""
        node = core.config.node
        limits = core.config.services[name].monitoring
        times = self._failback_times.setdefault((node, self._world.hosts[node].run_id, name), [])
        count = sum(core.step_at - at < limits.move_window_s for at in times)
        self._must(count < limits.moves_max, f"{node} returns {name} once more", "moved too often")
        times.append(core.step_at)

    def _has_passed(self, core: NodeState, name: str, node: str) -> bool:
        """Tell whether a peer reports a pass, which answers a recent request of this node.

        If the check fails on both nodes, the move needs no pass.
        """
        entry = core.peers[node].table[name]
        if entry.failed_check and core.instances[name].health.failed_check:
            return True
        check_round = core.instances[name].health.check_round
        if entry.failed_check or entry.unproven_check or not 0 < check_round.requested <= entry.check_answer:
            return False
        age_s = core.step_at - check_round.requested_at
        asked_at = self._world.now - RATE_RATIO_MAX * min(age_s, 2 * core.config.check_limit_s(name))
        return self._passed_at.get((node, name), -1.0) >= asked_at

    def _note_readiness(self, node: str, core: NodeState, name: str) -> None:
        """Record since when each peer could take a service, and whether it was unready during this run."""
        for peer in core.peers:
            key = (node, name, peer)
            if could_take(core, name, peer):
                self._able_since.setdefault(key, self._world.now)
            else:
                self._able_since.pop(key, None)
                self._unready.add(key)
            if any(failed_check(core, member, peer) for member in core.config.relations.tied.get(name, ())):
                self._unready.add(key)  # the node was unfit for the service's group
            if core.instances[name].state in PERMISSIVE:
                self._unready.discard(key)

    def _note_failed_checks(self, node: str, core: NodeState) -> None:
        """Record since when a failure is true; a node knows only the result of a check's last run."""
        for name, instance in core.instances.items():
            if instance.health.checks and instance.health.checks[0].status is Status.UP:
                self._passed_at[node, name] = self._world.now
            if instance.health.failed_check:
                began_at = self._world.faults.unfit.get((node, name), self._world.now)
                self._failing_since.setdefault((node, name), began_at)
            else:
                self._failing_since.pop((node, name), None)


def _is_unforced_move(core: NodeState, name: str, effects: Sequence[fx.Effect]) -> bool:
    action = core.instances[name].action
    if action is None or order_for(core.standby, core.config.node).stage is Stage.FORCED:
        return False
    stops = [effect for effect in effects if isinstance(effect, fx.RunAction) and effect.service == name]
    return action.purpose is Purpose.SWITCHOVER and (
        action.checks_first or any(stop.checks_first for stop in stops)
    )

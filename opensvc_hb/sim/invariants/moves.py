"""Invariants of the moves that a failed check or failback causes. Called by `checker` after every step."""

from __future__ import annotations

from itertools import product
from typing import Callable, Sequence

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.states import PERMISSIVE
from opensvc_hb.core.queries.takeover_candidates import could_take
from opensvc_hb.sim.cluster.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.cluster.world import World


class MoveChecker:
    """Keeps its own record of which peers each node has seen able to take a service."""

    def __init__(self, world: World, assert_that: Callable[[bool, str, str], None]) -> None:
        self._world, self._must = world, assert_that
        self._able_since: dict[tuple[str, str, str], float] = {}  # since when a peer can take a service over
        self._unready: set[tuple[str, str, str]] = set()  # peers unable to take a service since it started
        # by (node, service), the true beginning of the failure of a check that the node knows of
        self._failing_since: dict[tuple[str, str], float] = {}

    def check(self, node: str, core: NodeState, effects: Sequence[fx.Effect], stable_since: float) -> None:
        now, services = self._world.now, core.config.services
        self._note_failed_checks(node, core)
        for key in product([node], [name for name in services if services[name].failback_s], core.peers):
            if could_take(core, *key[1:]):
                self._able_since.setdefault(key, now)
            else:
                self._able_since.pop(key, None)
                self._unready.add(key)
            if core.instances[key[1]].state in PERMISSIVE:
                self._unready.discard(key)
        for log in (e for e in effects if isinstance(e, fx.Journal) and e.text.endswith("-> STOPPING")):
            name, to_node = log.service, core.instances[log.service].switchover.to
            error_msg = f"{node} moves {name} to {to_node} by {log.rule}"
            if log.rule in ("A4", "A5") and (to_node, name) in self._world.faults.unfit:
                # The target's check fails too, which it had time to notice unless a fault interfered.
                has_fault_interfered = stable_since > self._failing_since.get((node, name), now)
                self._must(has_fault_interfered, error_msg, "moved to an unfit node")
            elif log.rule == "A6":
                peer_ready_s = (now - self._able_since.get((node, name, to_node), now)) * RATE_RATIO_MAX
                self._must(peer_ready_s >= services[name].failback_s, error_msg, "failback too early")
                self._must((node, name, to_node) in self._unready, error_msg, "failback against an operator")

    def _note_failed_checks(self, node: str, core: NodeState) -> None:
        """Record since when a failure is true; a node knows only the result of a check's last run."""
        for name, instance in core.instances.items():
            if instance.health.failed_check:
                began_at = self._world.faults.unfit.get((node, name), self._world.now)
                self._failing_since.setdefault((node, name), began_at)
            else:
                self._failing_since.pop((node, name), None)

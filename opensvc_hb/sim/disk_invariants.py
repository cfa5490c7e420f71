"""Invariants of reserved disks: a node that loses them stops, and nodes do not preempt each other in turn.

Nor does a service stay away from a node for longer than it must.

Called by `invariants` after every step.
"""

from __future__ import annotations

from typing import Callable, Dict, Tuple

from opensvc_hb.core.node_state import Liveness, NodeState, Phase
from opensvc_hb.core.owners import rivals
from opensvc_hb.core.reservations_lost import STRANGER_MAX, is_lost
from opensvc_hb.core.states import HAS_DISKS
from opensvc_hb.sim.world import World

# The time that a running daemon has to learn that its disks were taken, on top of the poll interval.
MOMENT_S = 0.5


class DisksWatch:
    """Checks the nodes whose disks were preempted."""

    # `must`: see `InvariantChecker.must`.
    def __init__(self, world: World, must: Callable[[bool, str, str], None]) -> None:
        self._world = world
        self._must = must
        # By node and service, until when the daemon was still probing the service.
        self._asked_until: Dict[Tuple[str, str], float] = {}
        # By node and service, since when it is frozen for its disks, which may be since another freeze was
        # lifted.
        self._away_from: Dict[Tuple[str, str], float] = {}

    def look(self, node: str, core: NodeState, calm_since: float) -> None:
        """Check a node that has just made a step."""
        # `calm_since`: the true time of the last fault or command.
        world = self._world
        reservations, host = world.reservations, world.hosts[node]
        asked = [(node, name) for name, instance in core.instances.items() if not instance.verified]
        self._asked_until.update(dict.fromkeys(asked, world.now))
        if core.phase not in (Phase.VERIFYING, Phase.RUNNING) or host.is_busy:
            return
        for (loser, service), (lost_at, epoch) in reservations.lost_at.items():
            instance = core.instances.get(service) if loser == node else None
            if instance is None or instance.epoch != epoch or instance.state not in HAS_DISKS:
                continue
            from_s = max(lost_at, host.woke_at, self._asked_until.get((node, service), 0.0))
            over_s = world.now - from_s - 2 * world.nature.watch_s - MOMENT_S
            ends = instance.action is not None and instance.pending_stop.cancelled_for is not None
            what = f"{node} goes on with {service}, whose disks another node has"
            self._must(over_s < 0 or ends, what, "runs without its disks")
        if core.phase is Phase.VERIFYING:
            return
        for name, instance in core.instances.items():
            if not is_lost(instance) or instance.action is not None:
                self._away_from.pop((node, name), None)
                continue
            away_from = max(
                self._away_from.setdefault((node, name), world.now), host.clock.true(instance.since)
            )
            away = f"{name} stays away from {node}, which"
            others = rivals(core, instance)
            heard = bool(others) and all(peer.liveness is Liveness.ALIVE for peer in others)
            is_sure = instance.disk_loss.unsure_until is None
            self._must(not (heard and is_sure), f"{away} hears the other node", "stays away in vain")
            free_at = reservations.free_since.get(name, world.now)
            free_s = world.now - max(free_at, host.woke_at, away_from)
            free = free_s > 2 * world.nature.watch_s + MOMENT_S
            self._must(not free, f"{away} nobody keeps from its disks", "stays away in vain")
        turns_max = len(core.config.nodes)  # one for each other node, and one for a node that boots
        for service, moments in reservations.taken_at.items():
            turns = sum(moment > calm_since for moment in moments)
            what = f"the disks of {service} have changed hands {turns} times by themselves"
            self._must(turns <= turns_max, what, "taken in turns")
        for (loser, service), moments in reservations.stolen_at.items():
            times = sum(moment > max(calm_since, world.turned_at) for moment in moments)
            what = f"{loser} takes the disks of {service} back from a stranger, {times} times"
            self._must(times <= STRANGER_MAX, what, "fought without end")
        for service, lost_at in reservations.taken_back.items():
            what = f"{service} was started by a node from which another one had taken its disks"
            self._must(lost_at <= max(calm_since, world.turned_at), what, "taken in turns")

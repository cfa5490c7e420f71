"""Invariant: if a service stopped for a takeover and fails to start on the other node, it comes back.

Called by `invariants` after every step.
"""

from __future__ import annotations

from typing import Callable, Dict, Tuple

from opensvc_hb.core.node_state import Liveness, NodeState, Phase
from opensvc_hb.core.states import State
from opensvc_hb.core.target import TargetState
from opensvc_hb.sim.wish_invariants import known_wish
from opensvc_hb.sim.world import World

_ENDED = frozenset({State.STOPPING, State.STOPPED, State.FROZEN_STOP, State.START_READY})


class ReturnWatch:
    """Checks nodes that stopped a service because another node had started it, or could have."""

    # `must`: see `InvariantChecker.must`.
    def __init__(self, world: World, must: Callable[[bool, str, str], None]) -> None:
        self._world = world
        self._must = must
        # By (node, service) that was stopped for a takeover, the run of the daemon that stopped it.
        self._ended: Dict[Tuple[str, str], int] = {}

    def ended(self, node: str, service: str) -> None:
        """Record that a node stops a service because its permission to run has expired."""
        self._ended[node, service] = self._world.hosts[node].life

    def begins(self, node: str) -> None:
        """At a daemon's start, track the services that the previous daemon was running."""
        host = self._world.hosts[node]
        for service, record in host.stored.instances.items():
            if record.state in (State.STARTED, State.FROZEN_START):
                self._ended[node, service] = host.life

    def look(self, node: str, core: NodeState) -> None:
        """Check a node that has just made a step."""
        host = self._world.hosts[node]
        for (ender, service), life in list(self._ended.items()):
            if ender != node:
                continue
            instance = core.instances.get(service)
            entries = [(p, p.table[service]) for p in core.peers.values() if service in p.table]
            has_it = any(entry.state in (State.STARTED, State.FROZEN_START) for _, entry in entries)
            if life != host.life or instance is None or instance.state not in _ENDED or has_it:
                del self._ended[ender, service]
                continue
            wish = known_wish(core, service)
            may_start = (
                core.phase is Phase.RUNNING
                and instance.state is State.STOPPED
                and instance.next_start.paused_until is None
                and not core.lease.is_broken
                and core.look is None
                and not core.config.services[service].obstacle
                and (wish is None or wish.word is TargetState.ON)
            )
            failed = [
                peer.node
                for peer, entry in entries
                if peer.liveness is Liveness.ALIVE
                and entry.state is State.START_FAILED
                and not entry.resources_up
            ]
            may_start = may_start and len(failed) == len(entries)  # else another node may start it first
            what = f"{node} made room for {service}, which has failed to start on {', '.join(failed)}"
            self._must(not (may_start and failed), what, "does not come back")

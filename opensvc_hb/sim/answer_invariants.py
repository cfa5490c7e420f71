"""Invariants for operators: every command gets exactly one answer, and a switch leaves no service down.

Called by `invariants` after every step, and by `healing` when all is at rest.
"""

from __future__ import annotations

from typing import Callable, Dict, FrozenSet, List, Tuple

from opensvc_hb.core import effects as fx
from opensvc_hb.core.instance import Purpose
from opensvc_hb.core.messages import UNABLE
from opensvc_hb.core.node_state import Liveness, NodeState, is_going
from opensvc_hb.core.states import ActionVerb, State
from opensvc_hb.sim.world import World

# Offers within one timeout: a start that fails, and is tried elsewhere, causes several in a row.
OFFERS_MAX = 8


class AnswerWatch:
    """Checks the replies of each run of a daemon."""

    # `must`: see `InvariantChecker.must`.
    def __init__(self, world: World, must: Callable[[bool, str, str], None]) -> None:
        self._world = world
        self._must = must
        self._answered: Dict[Tuple[str, int], FrozenSet[int]] = {}
        self._offered: Dict[str, List[float]] = {}

    def look(self, node: str, effects: Tuple[fx.Effect, ...]) -> None:
        life = (node, self._world.hosts[node].life)
        for reply in (effect for effect in effects if isinstance(effect, fx.Reply)):
            answered = self._answered.get(life, frozenset())
            is_new = reply.command_id not in answered
            self._must(is_new, f"{node} answers once more: {reply.text}", "answered twice")
            self._answered[life] = answered | {reply.command_id}

    def stops_nothing_in_vain(self, node: str, core: NodeState, effects: Tuple[fx.Effect, ...]) -> None:
        """Check that a switch stops a service only if another node reports that it could start it."""
        # Other stops are fine: of a service without a permit, on a leaving node, or by an operator in the
        # same step.
        if core.lease.is_broken or is_going(core.phase):
            return
        told = [e for e in effects if isinstance(e, fx.Journal) and e.text.startswith("switch by")]
        stopped = [e.service for e in effects if isinstance(e, fx.RunAction) and e.verb is ActionVerb.STOP]
        for name in {entry.service for entry in told} & set(stopped):
            action = core.instances[name].action
            if action is None or action.purpose is not Purpose.HAND_OVER:
                continue
            heard = [peer for peer in core.peers.values() if peer.liveness is Liveness.ALIVE]
            theirs = [peer.table[name] for peer in heard if name in peer.table]
            takes = any(each.state is State.STOPPED and each.file not in UNABLE for each in theirs)
            self._must(takes, f"{node} stops {name}, which nobody can take", "stopped in vain")

    def offers_in_turn(self, core: NodeState, effects: Tuple[fx.Effect, ...]) -> None:
        """Check that a service with more than two nodes is not offered too often within one timeout."""
        for entry in (e for e in effects if isinstance(e, fx.Journal) and e.text.endswith("-> START_READY")):
            if len(core.config.services[entry.service].nodes) > 2:
                since = self._world.now - core.config.longest_timeout_s
                times = [at for at in self._offered.get(entry.service, ()) if at > since]
                self._offered[entry.service] = [*times, self._world.now]
                what = f"{entry.service} was offered {len(times) + 1} times within a timeout"
                self._must(len(times) < OFFERS_MAX, what, "offered again and again")

    def all_are_told(self) -> None:
        """Check that every command to a daemon that still runs has been answered."""
        for number, (node, life, order) in self._world.orders.items():
            lives = self._world.hosts[node].life == life and self._world.hosts[node].core is not None
            is_told = number in self._answered.get((node, life), ())
            self._must(is_told or not lives, f"{node} owes an answer to {order}", "never answered")

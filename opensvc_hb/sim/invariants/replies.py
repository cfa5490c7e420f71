"""Invariants for operators: every command gets exactly one answer, and a switch leaves no service down.

Called by `checker` after every step, and by `liveness` when all is at rest.
"""

from __future__ import annotations

from typing import Callable

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.instance import Purpose
from opensvc_hb.core.model.messages import UNABLE_MARKS
from opensvc_hb.core.model.node_state import Liveness, NodeState, is_stopping
from opensvc_hb.core.model.states import ActionVerb, State
from opensvc_hb.sim.cluster.world import World

# Offers within one timeout: a start that fails, and is tried elsewhere, causes several in a row.
OFFERS_MAX = 8


class ReplyChecker:
    """Checks the replies of each run of a daemon."""

    # `must`: see `Checker.must`.
    def __init__(self, world: World, must: Callable[[bool, str, str], None]) -> None:
        self._world = world
        self._must = must
        self._answered: dict[tuple[str, int], frozenset[int]] = {}
        self._offered: dict[str, list[float]] = {}

    def check(self, node: str, effects: tuple[fx.Effect, ...]) -> None:
        daemon_run = (node, self._world.hosts[node].run_id)
        for reply in (effect for effect in effects if isinstance(effect, fx.Reply)):
            answered = self._answered.get(daemon_run, frozenset())
            is_new = reply.command_id not in answered
            self._must(is_new, f"{node} answers once more: {reply.text}", "answered twice")
            self._answered[daemon_run] = answered | {reply.command_id}

    def check_switch_has_taker(self, node: str, core: NodeState, effects: tuple[fx.Effect, ...]) -> None:
        """Check that a switch stops a service only if another node reports that it could start it."""
        # Other stops are fine: of a service without a permit, on a leaving node, or by an operator in the
        # same step.
        if core.lease.is_expired or is_stopping(core.phase):
            return
        switches = [e for e in effects if isinstance(e, fx.Journal) and e.text.startswith("switch by")]
        stopped = [e.service for e in effects if isinstance(e, fx.RunAction) and e.verb is ActionVerb.STOP]
        for name in {entry.service for entry in switches} & set(stopped):
            action = core.instances[name].action
            if action is None or action.purpose is not Purpose.SWITCHOVER:
                continue
            heard = [peer for peer in core.peers.values() if peer.liveness is Liveness.ALIVE]
            entries = [peer.table[name] for peer in heard if name in peer.table]
            idle = [entry for entry in entries if entry.state is State.STOPPED]
            has_taker = any(entry.file_digest not in UNABLE_MARKS or entry.failed_check for entry in idle)
            self._must(has_taker, f"{node} stops {name}, which nobody can take", "stopped in vain")

    def check_offer_rate(self, core: NodeState, effects: tuple[fx.Effect, ...]) -> None:
        """Check that a service with more than two nodes is not offered too often within one timeout."""
        for entry in (e for e in effects if isinstance(e, fx.Journal) and e.text.endswith("-> START_READY")):
            if len(core.config.services[entry.service].nodes) > 2:
                since = self._world.now - core.config.longest_timeout_s
                times = [at for at in self._offered.get(entry.service, ()) if at > since]
                self._offered[entry.service] = [*times, self._world.now]
                text = f"{entry.service} was offered {len(times) + 1} times within a timeout"
                self._must(len(times) < OFFERS_MAX, text, "offered again and again")

    def check_all_answered(self) -> None:
        """Check that every command to a daemon that still runs has been answered."""
        for command_id, (node, run_id, order) in self._world.orders.items():
            is_alive = self._world.hosts[node].run_id == run_id and self._world.hosts[node].core is not None
            is_answered = command_id in self._answered.get((node, run_id), ())
            self._must(is_answered or not is_alive, f"{node} owes an answer to {order}", "never answered")

"""Builds the simulated machines: their runner, guardian and clock, and the callbacks between them.

Called by `world` when a node, or a copy of one, is there for the first time, and when it boots.
"""

from __future__ import annotations

from typing import Callable

from opensvc_hb.core.config import Config
from opensvc_hb.core.events import ActionFinished, Event, GuardianActed, StartAwaits
from opensvc_hb.sim.actions import Action, Runner
from opensvc_hb.sim.agents import Agents
from opensvc_hb.sim.clocks import Clock
from opensvc_hb.sim.guardian import Guardian
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.reservations import Reservations
from opensvc_hb.sim.stage import Stage


class Machines:
    """Makes machines."""

    def __init__(
        self,
        stage: Stage,
        agents: Agents,
        reservations: Reservations,
        give: Callable[[str, Event], None],  # puts an event into a daemon's inbox
        reset: Callable[[str], None],  # ends a machine, as its guardian asks
    ) -> None:
        self._stage = stage
        self._agents = agents
        self._reservations = reservations
        self._give = give
        self._reset = reset

    def new_host(self, config: Config, node: str) -> Host:
        """Return a machine that is off."""
        stage = self._stage

        def finished(action: Action, event: ActionFinished) -> None:
            self._agents.action_ended(node, action, event)

        def occupied(service: str) -> None:
            self._reservations.begin(node, service)
            if stage.on_occupied is not None:
                stage.on_occupied(node, service)

        def freed(service: str) -> None:
            self._reservations.end(node, service)

        def lasts(seconds: float) -> float:
            return stage.hosts[node].clock.lasts(seconds)

        def awaits(action: Action, ready_s: float) -> None:
            asked = action.request
            event = StartAwaits(asked.service, asked.action_id, "app#1", stage.local(node) + ready_s)
            if action.life == stage.hosts[node].life:
                self._give(node, event)

        runner = Runner(node, stage.timeline, stage.manners, finished, awaits, occupied, freed, lasts)
        runner.has_others_begin = stage.nature.has_others_begin
        host = Host(config, runner, self.new_guardian(node, runner), node)
        host.has_spoken = not stage.nature.has_twins
        if stage.nature.evaluate_every_s is not None:
            stage.timeline.after(stage.nature.evaluate_every_s, self._agents.evaluate, node)
        return host

    def new_clock(self, node: str) -> Clock:
        stage = self._stage
        rate = stage.nature.rates.get(node)
        if rate is None:
            return Clock()
        return Clock(stage.now, stage.chance.uniform(f"clock {node}", 1.0, 1000.0), rate)

    def new_guardian(self, node: str, runner: Runner) -> Guardian:
        stage = self._stage

        def acted(service: str, text: str) -> None:
            stage.say(node, text)
            if stage.on_guardian is not None:
                stage.on_guardian(node, service)
            self._give(node, GuardianActed((service,) if service else (), text))
            if service:
                self._agents.look_behind_the_guardian(node, service)

        def true(reading: float) -> float:
            return stage.hosts[node].clock.true(reading)

        guardian = Guardian(
            stage.timeline, runner, lambda: stage.local(node), true, acted, lambda: self._reset(node)
        )
        guardian.kill_s = stage.nature.kill_s
        guardian.watchdog_s = stage.nature.watchdog_s
        guardian.holds_more = stage.nature.holds_more
        return guardian

"""Builds the simulated machines: their runner, guardian and clock, and the callbacks between them.

Called by `world` when a node, or a copy of one, is there for the first time, and when it boots.
"""

from __future__ import annotations

from functools import partial

from opensvc_hb.core.config import Config
from opensvc_hb.core.events import GuardianActed, StartAwaits
from opensvc_hb.sim import agents
from opensvc_hb.sim.actions import Action, Runner
from opensvc_hb.sim.clocks import Clock
from opensvc_hb.sim.guardian import Guardian
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.reservations import Reservations
from opensvc_hb.sim.stage import Stage


def new_host(stage: Stage, reservations: Reservations, config: Config, node: str) -> Host:
    """Return a machine that is off."""

    def occupied(service: str) -> None:
        reservations.begin(node, service)
        stage.on_occupied(node, service)

    def lasts(seconds: float) -> float:
        return stage.hosts[node].clock.lasts(seconds)

    def awaits(action: Action, ready_s: float) -> None:
        asked = action.request
        event = StartAwaits(asked.service, asked.action_id, "app#1", stage.local(node) + ready_s)
        if action.life == stage.hosts[node].life:
            stage.give(node, event)

    finished, freed = partial(agents.action_ended, stage, node), partial(reservations.end, node)
    runner = Runner(node, stage.timeline, stage.manners, finished, awaits, occupied, freed, lasts)
    runner.has_others_begin = stage.nature.has_others_begin
    host = Host(config, runner, new_guardian(stage, node, runner), node)
    host.has_spoken = not stage.nature.has_twins
    if stage.nature.evaluate_every_s is not None:
        stage.timeline.after(stage.nature.evaluate_every_s, agents.evaluate, stage, node)
    return host


def new_clock(stage: Stage, node: str) -> Clock:
    rate = stage.nature.rates.get(node)
    if rate is None:
        return Clock()
    return Clock(stage.now, stage.chance.uniform(f"clock {node}", 1.0, 1000.0), rate)


def new_guardian(stage: Stage, node: str, runner: Runner) -> Guardian:
    def acted(service: str, text: str) -> None:
        stage.say(node, text)
        stage.on_guardian(node, service)
        stage.give(node, GuardianActed((service,) if service else (), text))
        if service:
            agents.look_again(stage, node, service, agents.LOOK_AFTER_S)

    def true(reading: float) -> float:
        return stage.hosts[node].clock.true(reading)

    clock, reset, nature = partial(stage.local, node), partial(stage.reset, node), stage.nature
    return Guardian(
        stage.timeline, runner, clock, true, acted, reset, nature.kill_s, nature.holds_more, nature.watchdog_s
    )

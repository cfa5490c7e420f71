"""Builds the simulated machines: their runner, guardian and clock, and the callbacks between them.

Called by `world` when a node, or a copy of one, is there for the first time, and when it boots.
"""

from __future__ import annotations

from functools import partial

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.events import GuardianActed, StartWaits
from opensvc_hb.sim.cluster import agents
from opensvc_hb.sim.cluster.actions import Action, Runner
from opensvc_hb.sim.cluster.clocks import Clock
from opensvc_hb.sim.cluster.guardian import Guardian
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.reservations import Reservations
from opensvc_hb.sim.cluster.shared_state import Shared


def new_host(shared: Shared, reservations: Reservations, config: Config, node: str) -> Host:
    """Return a machine that is off."""

    def occupied(service: str) -> None:
        reservations.reserve(node, service)
        shared.on_occupied(node, service)

    def true_duration(seconds: float) -> float:
        return host.clock.true_duration(seconds)

    def awaits(action: Action, ready_s: float) -> None:
        request = action.request
        event = StartWaits(request.service, request.action_id, "app#1", shared.local_time(node) + ready_s)
        if action.run_id == shared.hosts[node].run_id:
            shared.post(node, event)

    finished, freed = partial(agents.action_ended, shared, node), partial(reservations.release, node)
    runner = Runner(node, shared.timeline, shared.faults, finished, awaits, occupied, freed, true_duration)
    runner.starts_indirectly = shared.settings.has_others_begin
    host = Host(config, runner, new_guardian(shared, node, runner), node)
    host.has_sent_beat = not shared.settings.has_twins
    if shared.settings.evaluate_every_s is not None:
        shared.timeline.after(shared.settings.evaluate_every_s, agents.evaluate, shared, node)
    return host


def new_clock(shared: Shared, node: str) -> Clock:
    rate = shared.settings.rates.get(node)
    if rate is None:
        return Clock()
    return Clock(shared.now, shared.random.uniform(f"clock {node}", 1.0, 1000.0), rate)


def new_guardian(shared: Shared, node: str, runner: Runner) -> Guardian:
    def acted(service: str, text: str) -> None:
        shared.log_line(node, text)
        shared.on_guardian(node, service)
        shared.post(node, GuardianActed((service,) if service else (), text))
        if service:
            agents.probe_next(shared, node, service, agents.PROBE_AFTER_S)

    def real_time(reading: float) -> float:
        return shared.hosts[node].clock.true_time(reading)

    clock, reset, conf = partial(shared.local_time, node), partial(shared.reset, node), shared.settings
    return Guardian(
        shared.timeline, runner, clock, real_time, acted, reset, conf.kill_s, conf.holds_more, conf.watchdog_s
    )

"""How long until the other node starts the services: after a power cut, a halt, a switch.

Each measurement is a function of a cluster that runs its services on one node and leaves them
on the other, so that it can be repeated; times are seconds of CLOCK_BOOTTIME, the same for
all nodes, since they share a kernel.
"""

from __future__ import annotations

import random
import time
from dataclasses import dataclass

from tests.bench.clusters import READY_LIMIT_S, Cluster, now_s
from tests.bench.wire import Wire

HALT_LIMIT_S = 120.0


@dataclass(frozen=True)
class PowerCut:
    """One takeover, seconds.

    Args:
        from_beat_s: from the last beat to the first start action, minus the detection time.
        spread_s: from the first start action to the last one.
    """

    from_beat_s: float
    spread_s: float


@dataclass(frozen=True)
class Move:
    """One planned move of all services, in seconds."""

    whole_s: float  # from the end of the first stop to the last start
    away_s: tuple[float, ...]  # for each service, from the end of its stop to its start


def cut_power(cluster: Cluster, owner: str, chance: random.Random) -> PowerCut:
    """Kill the owner of all services at a random moment of its beat's period. It stays dead."""
    lab = cluster.lab
    victim, survivor = lab.node(owner), lab.peer_of(owner)
    with Wire(lab.switch.machine) as wire:
        time.sleep(2 * cluster.beat_interval_s + chance.random() * cluster.beat_interval_s)
        killed_at = now_s()
        victim.kill()
        cluster.after_power_cut()
        limit_s = cluster.timeout_s + READY_LIMIT_S
        starts = cluster.stamps.wait(killed_at, survivor.name, "start", cluster.count, limit_s)
    first, last = starts[0].at, starts[-1].at
    return PowerCut(from_beat_s=first - cluster.timeout_ended_at(wire, victim), spread_s=last - first)


def cold_start(cluster: Cluster) -> float:
    """Start the software for the first time; return the seconds until the last service is started."""
    begun_at = cluster.begin_cold()
    return cluster.stamps.wait(begun_at, "n1", "start", cluster.count, READY_LIMIT_S)[-1].at - begun_at


def halt(cluster: Cluster, owner: str) -> float:
    """Have the owner leave in order; return the seconds from its last stop to the first start."""
    lab = cluster.lab
    leaving, survivor = lab.node(owner), lab.peer_of(owner)
    begun_at = now_s()
    cluster.stop_in_order(leaving)
    stops = cluster.stamps.wait(begun_at, owner, "stopped", cluster.count, HALT_LIMIT_S)
    starts = cluster.stamps.wait(begun_at, survivor.name, "start", cluster.count, HALT_LIMIT_S)
    leaving.kill()
    cluster.return_node(owner)
    return starts[0].at - stops[-1].at


def planned_switch(cluster: Cluster, owner: str) -> Move:
    """Move all services in order."""
    survivor = cluster.lab.peer_of(owner)
    begun_at = now_s()
    cluster.switch(cluster.lab.node(owner))
    stops = cluster.stamps.wait(begun_at, owner, "stopped", cluster.count, HALT_LIMIT_S)
    starts = cluster.stamps.wait(begun_at, survivor.name, "start", cluster.count, HALT_LIMIT_S)
    cluster.after_switch(cluster.lab.node(owner))
    stopped_at = {stop.service: stop.at for stop in stops}
    away_s = tuple(start.at - stopped_at[start.service] for start in starts)
    return Move(starts[-1].at - stops[0].at, away_s)

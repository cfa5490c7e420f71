"""A virtual machine is reverted to a snapshot that includes its memory.

Its daemon, guardian, services, clock and local disks continue from the moment of the snapshot. The shared
disk, the networks and the other node stay in the present.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Dict, FrozenSet, Optional, Tuple

from opensvc_hb.core.guardian import GuardianMemory
from opensvc_hb.core.node_state import NodeState, Phase
from opensvc_hb.core.stored_state import Stored
from opensvc_hb.sim.hosts import Host


@dataclass(frozen=True)
class Snapshot:
    """A machine at one moment, while no action runs there and nothing is on its way to its store."""

    core: NodeState
    stored: Stored
    timer: Optional[float]
    # newest_beats, forced_stops: as in `Host`
    newest: Dict[str, Tuple[int, int]]
    # the runner's sets of services: running, mixed, broken, hidden
    parts: Tuple[FrozenSet[str], ...]
    guardian: GuardianMemory
    reading: float  # the machine's clock at the snapshot
    unasked: FrozenSet[str]


def taken(host: Host, now: float) -> Optional[Snapshot]:
    """Return a snapshot of a machine; None if it is in the middle of a step, or was just restored."""
    core, runner = host.core, host.runner
    at_work = host.is_busy or host.effects or host.waiting or host.writing is not None or runner.actions
    if core is None or core.phase is not Phase.RUNNING or at_work or host.store.fails:
        return None
    if core.look is not None or core.duplicates.raised_by_peer_at is not None:
        return None
    parts = tuple(frozenset(known) for known in (runner.running, runner.mixed, runner.broken, runner.hidden))
    watch, reading = host.guardian.watch, host.clock.reads(now)
    ended = frozenset(host.unasked)
    return Snapshot(core, host.stored, host.timer, dict(host.newest), parts, watch, reading, ended)


def put_back(host: Host, snapshot: Snapshot) -> None:
    """Load a snapshot's memory and store into a machine, which stays paused."""
    runner = host.runner
    host.core, host.stored, host.timer = snapshot.core, snapshot.stored, snapshot.timer
    host.config = snapshot.core.config  # its files are reverted too
    host.newest.update(snapshot.newest)
    for known, then in zip((runner.running, runner.mixed, runner.broken, runner.hidden), snapshot.parts):
        known.update(then)
    host.guardian.watch = snapshot.guardian
    host.unasked = set(snapshot.unasked)
    host.stopped_at_s = snapshot.reading

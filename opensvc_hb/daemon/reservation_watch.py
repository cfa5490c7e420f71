"""Are the reserved disks of running services still this node's, and replicated disks whole?

A process (`agent/disk_watch`) checks that while services with such disks run here, or stay away because
another node has their disks. The core stops a service whose disks were taken. An unknown result is only an
alarm.

Runs in: `follow` in the monitor thread; the thread that keeps the process (`linux/child.Child`).
"""

from __future__ import annotations

import json
import logging
import sys
import time
from dataclasses import dataclass
from typing import Callable, Dict, Mapping, Optional, Sequence, Tuple, Union

from opensvc_hb.core.config import Config
from opensvc_hb.core.events import DisksGivenBack, DisksTaken, ReplicaTold
from opensvc_hb.core.instance import Instance
from opensvc_hb.core.node_state import NodeState
from opensvc_hb.core.reservations_lost import is_lost
from opensvc_hb.core.states import HAS_DISKS, State
from opensvc_hb.linux.child import Child

log = logging.getLogger("disks")

ARGV = (sys.executable, "-m", "opensvc_hb.agent.disk_watch")
AGAIN_S = 5.0  # a process that has ended by itself is restarted after this time


@dataclass(frozen=True)
class WatchedDisks:
    """The disks to watch: hb name, svcname, epoch and mode, as `agent/disk_watch` expects them."""

    every_s: float = 0.0
    services: Tuple[Tuple[str, str, int, str], ...] = ()

    @property
    def line(self) -> bytes:
        services = [[svcname, epoch, how] for _, svcname, epoch, how in self.services]
        return json.dumps({"every_s": self.every_s, "services": services}).encode() + b"\n"


def wanted_now(state: NodeState, names: Sequence[str]) -> WatchedDisks:
    """Return the disks to watch: replicated disks, and reservations that this node holds or has lost."""
    found = []
    for name in names:
        instance = state.instances.get(name)
        if instance is None:
            continue
        service = state.config.services[name]
        if service.replicates:
            is_old = instance.replica is not None and instance.replica.is_given_up
            found.append((name, service.svcname, service.file_at, "old" if is_old else "copy"))
        if not service.reserves or not instance.verified or instance.health.force_started:
            continue
        if instance.state in HAS_DISKS or is_lost(instance):
            how = _HOW.get(instance.state, "started")
            found.append((name, service.svcname, instance.epoch, how))
    return WatchedDisks(state.config.beat_interval_s, tuple(found)) if found else WatchedDisks()


_OF_COPIES = ("copy", "old")
_HOW = {State.STARTING: "starting", State.FROZEN_STOP: "away"}


class DiskKeys:
    """The watch of all reserved disks of this node."""

    def __init__(
        self,
        # puts an event into the event loop's queue
        tell: Callable[[Union[DisksTaken, DisksGivenBack, ReplicaTold]], None],
        environment: Mapping[str, str],  # the watcher process's environment
        argv: Sequence[str] = ARGV,  # the watcher's command; tests replace it
        again_s: float = AGAIN_S,  # see `RESTART_AFTER_S`
    ) -> None:
        self._tell = tell
        self._seen: Tuple[Optional[Config], Mapping[str, Instance]] = (None, {})
        self._names: Tuple[str, ...] = ()
        self._wanted = WatchedDisks()
        self._told: Optional[WatchedDisks] = None  # the last order to the watcher process
        self._troubles: Mapping[str, str] = {}
        self._child = Child("reservations", argv, environment, self._order, self._take, self._fails, again_s)

    def start(self) -> None:
        self._child.start()

    def follow(self, state: NodeState) -> None:
        """Update the watched disks from the services that run here now. Never blocks."""
        config, instances = self._seen
        if state.config is config and state.instances is instances:
            return
        if state.config is not config:
            services = sorted(state.config.services.items())
            self._names = tuple(
                name for name, each in services if each.replicates or (each.reserves and len(each.nodes) > 1)
            )
        self._seen = (state.config, state.instances)
        wanted = wanted_now(state, self._names) if self._names else WatchedDisks()
        if wanted != self._wanted:
            self._wanted = wanted
            self._child.wake()

    def close(self) -> None:
        self._wanted = WatchedDisks()
        self._child.close()

    @property
    def troubles(self) -> Mapping[str, str]:
        """By hb name, why the disks of a running service may not be reserved for this node."""
        running = {name for name, _, _, how in self._wanted.services if how in ("starting", "started")}
        return {name: why for name, why in self._troubles.items() if name in running}

    # -- the thread that supervises the process ---------------------------------------------------

    def _order(self) -> Optional[bytes]:
        """Return the next line for the watcher process: b"" if unchanged, None if nothing is watched."""
        wanted, told = self._wanted, self._told
        self._told = wanted if wanted.services else None
        if not wanted.services:
            return None
        if told is None:
            self._troubles = {}
        return b"" if wanted == told else wanted.line

    def _fails(self, why: str) -> None:
        self._told = None
        log.error("the disks of services: their watch %s", why)
        self._troubles = {name: f"their watch {why}" for name, _, _, _ in self._wanted.services}

    def _take(self, line: bytes) -> None:
        """Process the result of a check; ignore it if its service is no longer watched."""
        said: Mapping[str, object] = json.loads(line)
        names: Dict[Tuple[object, ...], str] = {
            (svcname, epoch, how): name for name, svcname, epoch, how in self._wanted.services
        }
        name = names.get((said["svcname"], said["epoch"], said["how"]))
        if name is None:
            return
        what, epoch = str(said["what"]), int(str(said["epoch"]))
        if said["how"] in _OF_COPIES and what.startswith("{"):
            wall = time.strftime("%Y-%m-%d %H:%M")
            self._tell(ReplicaTold(name, wall=wall, **json.loads(what)))
            return  # an unreadable replica keeps its last known state: DRBD is queried before each use
        if said["is_news"]:
            self._tell(
                DisksGivenBack(name, epoch) if said["how"] == "away" else DisksTaken(name, epoch, what)
            )
            return
        if what:
            log.warning("%s: %s", name, what)
        others = {other: why for other, why in self._troubles.items() if other != name}
        self._troubles = {**others, name: what} if what else others

"""The reserved disks of the services in a simulated cluster, and each node's watch on them.

A start takes the disks of its service from their holder. A stop, or a failed start that leaves nothing,
releases them; the death of a machine does not. At its next poll a node learns that its disks were taken, if
its daemon believes that it has them, or that they are free, if the service is frozen for their loss. A paused
machine does not poll.
"""

from __future__ import annotations

from typing import Dict, Set, Tuple

from opensvc_hb.core.events import DisksGivenBack, DisksTaken
from opensvc_hb.core.reservations_lost import is_lost
from opensvc_hb.core.states import HAS_DISKS
from opensvc_hb.sim.stage import Stage

STRANGER = "a stranger"


class Reservations:
    """Who has the disks of each service."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._holders: Dict[str, str] = {}
        # by (node, service): when the node lost the disks, true seconds, and the epoch of its instance then
        self.lost_at: Dict[Tuple[str, str], Tuple[float, int]] = {}
        self.taken_at: Dict[str, Tuple[float, ...]] = {}  # by service, when its disks changed hands
        # by service, when the node that took the disks last had itself lost them; 0: never
        self.taken_back: Dict[str, float] = {}
        # by service, since when no node has its disks
        self.free_since: Dict[str, float] = {}
        self._forgotten: Set[str] = set()  # services whose disks are reserved by a node that has booted since
        # by service, how long after each start a host outside of the cluster takes its disks
        self.strangers: Dict[str, float] = {}
        # by (node, service), when a host outside of the cluster took the disks from that node
        self.stolen_at: Dict[Tuple[str, str], Tuple[float, ...]] = {}
        self._is_looking = False

    def go(self, service: str) -> None:
        """Remove the host outside the cluster, and release the disks that it took."""
        self.strangers.pop(service, None)
        self.end(STRANGER, service)

    def _steal(self, node: str, service: str) -> None:
        host = self._stage.hosts[node]
        if service not in self.strangers or self._holders.get(service) != node or host.core is None:
            return
        self._holders[service] = STRANGER
        self.stolen_at[node, service] = (*self.stolen_at.get((node, service), ()), self._stage.now)
        self.lost_at[node, service] = (self._stage.now, host.core.instances[service].epoch)

    def booted(self, node: str) -> None:
        """Record that a booted node still holds its earlier reservations without knowing of them."""
        self._forgotten.update(service for service, holder in self._holders.items() if holder == node)

    def begin(self, node: str, service: str) -> None:
        """Reserve a service's disks for the node that starts it, preempting any other holder."""
        stage = self._stage
        if not stage.nature.watch_s or service in stage.hosts[node].running:
            return
        before, self._holders[service] = self._holders.get(service), node
        lost_at, _ = self.lost_at.pop((node, service), (0.0, 0))
        self.free_since.pop(service, None)
        if service in self.strangers:
            stage.timeline.after(self.strangers[service], self._steal, node, service)
        if before not in (None, node, STRANGER):
            assert before is not None, "just checked"
            self.taken_at[service] = (*self.taken_at.get(service, ()), stage.now)
            is_stolen = lost_at in self.stolen_at.get((node, service), ())
            self.taken_back[service] = 0.0 if is_stolen else lost_at
            host = stage.hosts[before]
            instances = host.core.instances if host.core is not None else host.stored.instances
            if service in instances and service not in self._forgotten:
                self.lost_at[before, service] = (stage.now, instances[service].epoch)
        self._forgotten.discard(service)
        if not self._is_looking:
            self._is_looking = True
            stage.timeline.after(stage.nature.watch_s, self._look)

    def end(self, node: str, service: str) -> None:
        """Release the disks of a service that has ended on a node."""
        if self._holders.get(service) == node:
            del self._holders[service]
            self.free_since[service] = self._stage.now

    def _look(self) -> None:
        stage = self._stage
        for node, host in stage.hosts.items():
            if host.core is None or host.asleep:
                continue
            for name in tuple(self.free_since):
                lost = host.core.instances.get(name)
                if lost is not None and is_lost(lost):
                    stage.give(node, DisksGivenBack(name, lost.epoch))
        for (node, service), (_, epoch) in tuple(self.lost_at.items()):
            host = stage.hosts[node]
            instance = host.core.instances.get(service) if host.core is not None else None
            if instance is None or host.asleep or not instance.verified or instance.epoch != epoch:
                continue
            if instance.state in HAS_DISKS:
                stage.give(node, DisksTaken(service, epoch, self._whose(service)))
        stage.timeline.after(stage.nature.watch_s, self._look)

    def _whose(self, service: str) -> str:
        holder = self._holders.get(service)
        return "another node has had its disks" if holder is None else f"{holder} has its disks"

"""The replicated disks of the services in a simulated cluster: two replicas each, and a link of their own.

Every replica counts its writes. While both are connected they count together. A node writes to a disconnected
replica only after its daemon has given a proof, as with DRBD's handler, and waits until then. A machine that
was off does not know whether its replica is the newest, unless it wrote alone before. On reconnection the
older replica catches up; if both have grown meanwhile, that is a violation.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Dict, List, Optional, Tuple

from opensvc_hb.core.events import ReplicaTold
from opensvc_hb.core.node_state import Liveness, NodeState, Phase
from opensvc_hb.core.replica import EXIT_STATUS, proof
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.stage import Stage

# Two nodes that hear each other agree on the valid replica within this many beats plus this time.
WAITS_INTERVALS, WAITS_S = 4.0, 0.5
# Exit statuses of DRBD's handler; only the first lets a possibly outdated replica be used.
PROVEN_OLD, PROVEN_GONE = 4, 5


@dataclass
class Copy:
    """One node's copy of a service's disk."""

    # since when a write is blocked although the nodes hear each other; None if none is
    waits_from: Optional[float] = None
    writes: int = 0  # the number of writes in this replica
    alone: int = 0  # writes since the other replica was last connected
    is_old: bool = False  # marked as outdated
    may_be_old: bool = False  # its machine was off, and did not write alone before
    knows_other_old: bool = False  # the other copy is known to be older
    # this node's clock at the last poll that found both replicas connected, in this run of its daemon
    connected_at: Optional[float] = None
    life: int = 0  # that run's number
    told: Optional[ReplicaTold] = None  # the last report to that daemon


class Replicas:
    """The copies of all disks."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._copies: Dict[Tuple[str, str], Copy] = {}
        self._connected: Dict[str, bool] = {}
        # broken invariants: a replica was written to that lacks a confirmed write, or both replicas diverged
        self.wrong: List[str] = []
        self.is_cut = False  # the link between the copies does not work
        if stage.nature.copies_s:
            stage.timeline.after(stage.nature.copies_s, self._look)

    def booted(self, node: str) -> None:
        """After a boot, mark a node's replicas as possibly outdated, unless the peer's are known to be."""
        for (where, _), copy in self._copies.items():
            if where == node:
                copy.may_be_old = not copy.knows_other_old

    def _look(self) -> None:
        stage = self._stage
        names = sorted({name for host in stage.hosts.values() for name in host.config.replicated})
        for name in names:
            hosts = {node: host for node, host in stage.hosts.items() if name in host.config.services}
            copies = {node: self._copies.setdefault((node, name), Copy()) for node in hosts}
            self._connect(name, hosts, copies)
            for node, host in hosts.items():
                if host.is_on and not host.asleep:
                    self._write(node, host, name, copies)
                    self._say(node, host, name, copies[node])
        stage.timeline.after(stage.nature.copies_s, self._look)

    def _connect(self, name: str, hosts: Dict[str, Host], copies: Dict[str, Copy]) -> None:
        """Connect the copies if possible, and update the older one."""
        can_be = not self.is_cut and len(hosts) == 2
        can_be = can_be and all(host.is_on and not host.asleep for host in hosts.values())
        if not can_be or self._connected.get(name):
            self._connected[name] = can_be
            return
        newest = max(copies.values(), key=lambda copy: copy.writes)
        for node, copy in copies.items():
            if copy.writes < newest.writes and name in hosts[node].running:
                return  # a replica in use is not resynchronised
        if all(copy.alone for copy in copies.values()):
            self.wrong.append(f"both copies of {name} have grown")
        for copy in copies.values():
            copy.writes, copy.alone = newest.writes, 0
            copy.is_old = copy.may_be_old = copy.knows_other_old = False
        self._connected[name] = True

    def _write(self, node: str, host: Host, name: str, copies: Dict[str, Copy]) -> None:
        """Simulate a write by the node that runs a service; without a proof a disconnected write waits."""
        copy = copies[node]
        waits_from, copy.waits_from = copy.waits_from, None
        if name not in host.running:
            return
        if copy.is_old:
            self.wrong.append(f"{node} has started {name} from a copy that is marked as old")
        if self._connected[name]:
            for each in copies.values():
                each.writes += 1
        elif copy.knows_other_old:
            if copy.writes < max(each.writes for each in copies.values()):
                self.wrong.append(f"{node} writes to a copy of {name} that lacks what was written")
            copy.writes += 1
            copy.alone += 1
        elif host.core is not None and not host.is_busy and name in host.core.instances:
            status = EXIT_STATUS.get(proof(host.core, name, host.local(self._stage.now)), 0)
            if status == PROVEN_OLD or (status == PROVEN_GONE and not copy.may_be_old):
                copy.knows_other_old, copy.may_be_old = True, False
                self._stage.say(node, f"writes to {name} go on without the other copy: exit {status}")
            elif self._talk():
                copy.waits_from = self._stage.now if waits_from is None else waits_from
                waits_s = self._stage.now - copy.waits_from - WAITS_S - 2 * self._stage.nature.copies_s
                if waits_s > WAITS_INTERVALS * host.config.beat_interval_s:
                    self.wrong.append(f"writes to {name} wait on {node}, although the nodes hear each other")

    def _talk(self) -> bool:
        """Tell whether all daemons are running, responsive, and hear each other."""
        hosts = self._stage.hosts.values()
        cores = [host.core for host in hosts if host.core is not None and not host.is_busy]
        return len(cores) == len(hosts) and all(map(_hears, cores))

    def _say(self, node: str, host: Host, name: str, copy: Copy) -> None:
        """Report the state of its replica to a daemon, if the state has changed."""
        if host.core is None:
            return
        instance = host.core.instances.get(name)
        is_given_up = instance is not None and instance.replica is not None and instance.replica.is_given_up
        if is_given_up and not self._connected[name] and name not in host.running:
            copy.is_old = True
        if copy.life != host.life:
            copy.life, copy.connected_at, copy.told = host.life, None, None
        if self._connected[name]:
            copy.connected_at = host.clock.reads(self._stage.now)
        lacks = "it is old" if copy.is_old else "it may be old" if copy.may_be_old else ""
        is_cut = not (self._connected[name] or lacks or copy.knows_other_old)
        before = copy.told
        if before is None or (before.lacks, before.is_cut) != (lacks, is_cut):
            copy.told = ReplicaTold(name, lacks, is_cut, connected_at=copy.connected_at)
            self._stage.give(node, copy.told)


def _hears(core: NodeState) -> bool:
    """Tell whether a node and all its peers have heard each other within two beat intervals."""
    lately = core.last_at - 2 * core.config.beat_interval_s
    return core.phase is Phase.RUNNING and all(
        peer.liveness is Liveness.ALIVE and (peer.hears_us_at or 0.0) > lately for peer in core.peers.values()
    )

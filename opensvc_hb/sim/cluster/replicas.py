"""The replicated disks of the services in a simulated cluster: two replicas each, and a link of their own.

Every replica counts its writes. While both are connected they count together. A node writes to a disconnected
replica only after its daemon has given a proof, as with DRBD's handler, and waits until then. A machine that
was off does not know whether its replica is the newest, unless it wrote alone before. On reconnection the
older replica catches up; if both have grown meanwhile, that is a violation.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Optional

from opensvc_hb.core.model.events import ReplicaReported
from opensvc_hb.core.model.node_state import Liveness, NodeState, Phase
from opensvc_hb.core.storage.replica import EXIT_STATUS, write_proof
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.shared_state import Shared

# Two nodes that hear each other agree on the valid replica within this many beats plus this time.
WAIT_INTERVALS, EXTRA_S = 4.0, 0.5
# Exit statuses of DRBD's handler; only the first lets a possibly outdated replica be used.
PROVEN_OLD, PROVEN_GONE = 4, 5


@dataclass
class SimReplica:
    """One node's copy of a service's disk."""

    # since when a write is blocked although the nodes hear each other; None if none is
    wait_since: Optional[float] = None
    writes: int = 0  # the number of writes in this replica
    solo_writes: int = 0  # writes since the other replica was last connected
    is_old: bool = False  # marked as outdated
    may_be_old: bool = False  # its machine was off, and did not write alone before
    knows_other_old: bool = False  # the other copy is known to be older
    # this node's clock at the last poll that found both replicas connected, in this run of its daemon
    connected_at: Optional[float] = None
    daemon_run: int = 0  # that run's number
    last_report: Optional[ReplicaReported] = None  # the last report to that daemon


class Replicas:
    """The copies of all disks."""

    def __init__(self, shared: Shared) -> None:
        self._shared = shared
        self._replicas: dict[tuple[str, str], SimReplica] = {}
        self._connected: dict[str, bool] = {}
        # broken invariants: a replica was written to that lacks a confirmed write, or both replicas diverged
        self.errors: list[str] = []
        self.is_cut = False  # the link between the copies does not work
        if shared.settings.copies_s:
            shared.timeline.after(shared.settings.copies_s, self._poll)

    def on_boot(self, node: str) -> None:
        """After a boot, mark a node's replicas as possibly outdated, unless the peer's are known to be."""
        for (owner, _), replica in self._replicas.items():
            if owner == node:
                replica.may_be_old = not replica.knows_other_old

    def _poll(self) -> None:
        shared = self._shared
        names = sorted({name for host in shared.hosts.values() for name in host.config.replicated})
        for name in names:
            hosts = {node: host for node, host in shared.hosts.items() if name in host.config.services}
            replicas = {node: self._replicas.setdefault((node, name), SimReplica()) for node in hosts}
            self._connect(name, hosts, replicas)
            for node, host in hosts.items():
                if host.is_on and not host.asleep:
                    self._write(node, host, name, replicas)
                    self._report(node, host, name, replicas[node])
        shared.timeline.after(shared.settings.copies_s, self._poll)

    def _connect(self, name: str, hosts: dict[str, Host], replicas: dict[str, SimReplica]) -> None:
        """Connect the copies if possible, and update the older one."""
        can_connect = not self.is_cut and len(hosts) == 2
        can_connect = can_connect and all(host.is_on and not host.asleep for host in hosts.values())
        if not can_connect or self._connected.get(name):
            self._connected[name] = can_connect
            return
        newest = max(replicas.values(), key=lambda replica: replica.writes)
        for node, replica in replicas.items():
            if replica.writes < newest.writes and name in hosts[node].running:
                return  # a replica in use is not resynchronised
        if all(replica.solo_writes for replica in replicas.values()):
            self.errors.append(f"both copies of {name} have grown")
        for replica in replicas.values():
            replica.writes, replica.solo_writes = newest.writes, 0
            replica.is_old = replica.may_be_old = replica.knows_other_old = False
        self._connected[name] = True

    def _write(self, node: str, host: Host, name: str, replicas: dict[str, SimReplica]) -> None:
        """Simulate a write by the node that runs a service; without a proof a disconnected write waits."""
        copy = replicas[node]
        waiting_since, copy.wait_since = copy.wait_since, None
        if name not in host.running:
            return
        if copy.is_old:
            self.errors.append(f"{node} has started {name} from a copy that is marked as old")
        if self._connected[name]:
            for item in replicas.values():
                item.writes += 1
        elif copy.knows_other_old:
            if copy.writes < max(item.writes for item in replicas.values()):
                self.errors.append(f"{node} writes to a copy of {name} that lacks what was written")
            copy.writes += 1
            copy.solo_writes += 1
        elif host.core is not None and not host.is_busy and name in host.core.instances:
            status = EXIT_STATUS.get(write_proof(host.core, name, host.local_time(self._shared.now)), 0)
            if status == PROVEN_OLD or (status == PROVEN_GONE and not copy.may_be_old):
                copy.knows_other_old, copy.may_be_old = True, False
                self._shared.log_line(node, f"writes to {name} go on without the other copy: exit {status}")
            elif self._nodes_in_contact():
                copy.wait_since = self._shared.now if waiting_since is None else waiting_since
                waits_s = self._shared.now - copy.wait_since - EXTRA_S - 2 * self._shared.settings.copies_s
                if waits_s > WAIT_INTERVALS * host.config.beat_interval_s:
                    self.errors.append(f"writes to {name} wait on {node}, although the nodes hear each other")

    def _nodes_in_contact(self) -> bool:
        """Tell whether all daemons are running, responsive, and hear each other."""
        hosts = self._shared.hosts.values()
        cores = [host.core for host in hosts if host.core is not None and not host.is_busy]
        return len(cores) == len(hosts) and all(map(_hears_all_peers, cores))

    def _report(self, node: str, host: Host, name: str, replica: SimReplica) -> None:
        """Report the state of its replica to a daemon, if the state has changed."""
        if host.core is None:
            return
        instance = host.core.instances.get(name)
        must_outdate = instance is not None and instance.replica is not None and instance.replica.must_outdate
        if must_outdate and not self._connected[name] and name not in host.running:
            replica.is_old = True
        if replica.daemon_run != host.run_id:
            replica.daemon_run, replica.connected_at, replica.last_report = host.run_id, None, None
        if self._connected[name]:
            replica.connected_at = host.clock.reading_at(self._shared.now)
        problem = "it is old" if replica.is_old else "it may be old" if replica.may_be_old else ""
        is_cut = not (self._connected[name] or problem or replica.knows_other_old)
        previous = replica.last_report
        if previous is None or (previous.lacks, previous.is_cut) != (problem, is_cut):
            replica.last_report = ReplicaReported(name, problem, is_cut, connected_at=replica.connected_at)
            self._shared.post(node, replica.last_report)


def _hears_all_peers(core: NodeState) -> bool:
    """Tell whether a node and all its peers have heard each other within two beat intervals."""
    since = core.step_at - 2 * core.config.beat_interval_s
    return core.phase is Phase.RUNNING and all(
        peer.liveness is Liveness.ALIVE and (peer.acked_at or 0.0) > since for peer in core.peers.values()
    )

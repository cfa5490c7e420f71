"""What must hold when a node is off: the other one takes its services over, within a bound.

Called by `checker` after every step.
"""

from __future__ import annotations

from typing import AbstractSet, Callable, Mapping, Optional

from opensvc_hb.core.model.config import TakeoverPolicy
from opensvc_hb.core.model.instance import obstacle
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer, Phase
from opensvc_hb.core.model.states import State
from opensvc_hb.core.peers.fencing import is_pinned_to_peer
from opensvc_hb.core.queries.silence_times import last_readable_at
from opensvc_hb.sim.cluster.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.world import World


class TakeoverChecker:
    """Checks that the services of a dead peer are taken over."""

    # `timeouts` has each timeout that a node has announced; `must` raises a violation if its condition fails.
    def __init__(
        self, world: World, timeouts: Mapping[str, AbstractSet[float]], must: Callable[[bool, str, str], None]
    ) -> None:
        self._world = world
        self._announced_s = timeouts
        self._require = must
        self._probing_until: dict[str, float] = {}

    def check(self, node: str, core: NodeState, calm_since: float, late_s: float) -> None:
        """Check that a node has taken over in time from peers that are off, unless something prevents it."""
        # `calm_since`: the true time of the last fault or command. `late_s`: the longest delay that a beat
        # may have had.
        hosts = self._world.hosts
        if core.phase is not Phase.RUNNING:
            self._probing_until[node] = self._world.now  # the services are still being probed
            return
        off = {name: host for name, host in hosts.items() if not host.is_on}
        if not off or core.in_standby() or len(hosts) != len(core.config.nodes):
            return
        if any(_may_run_anything(peer) for peer in core.peers.values()):
            return
        late_by = {name: self._late_by_s(node, core, calm_since, late_s, host) for name, host in off.items()}
        overdue_s = {name: seconds for name, seconds in late_by.items() if seconds is not None}
        for name in core.instances:
            others = [other for other in core.config.services[name].nodes if other != node]
            if others and overdue_s.keys() >= set(others) and self._could_start(core, name, others):
                seconds = min(overdue_s[other] for other in others)
                self._require(False, f"{node} has not taken {name} {seconds:.1f} s too late", "no takeover")

    def _could_start(self, core: NodeState, name: str, other_nodes: list[str]) -> bool:
        """Tell whether an instance has been idle for a while, and nothing excuses that."""
        instance = core.instances[name]
        service = core.config.services[name]
        if obstacle(service, instance) or name in self._world.reservations.steal_delays_s:
            return False
        if service.relations or instance.switchover.until is not None:
            return False  # such services are checked elsewhere, as are those in a switch
        if any(is_pinned_to_peer(core, core.peers[other], name) for other in other_nodes):
            return False
        is_idle = instance.state is State.STOPPED and instance.verified and instance.action is None
        return is_idle and core.step_at > instance.since + 0.2 * core.config.longest_timeout_s

    def _late_by_s(
        self, node: str, core: NodeState, stable_since: float, beat_delay_s: float, victim: Host
    ) -> Optional[float]:
        """Return by how many seconds a takeover is overdue; None if it is not overdue or is excused."""
        host = self._world.hosts[node]
        peer = core.peers[victim.config.node]
        policies = core.config.policies
        # The node may not have heard the peer's newest timeout, so allow for any earlier one that it knows.
        timeouts_s = (peer.longest_timeout_s, peer.slot.longest_timeout_s if peer.slot is not None else 0.0)
        timeouts = [timeout for timeout in timeouts_s if timeout in self._announced_s.get(peer.node, ())]
        timeout_s = max(core.config.longest_timeout_s, victim.config.longest_timeout_s, *timeouts)
        limit_s = RATE_RATIO_MAX * (timeout_s + max(policies.wait_for_peer_s, 0.0)) + 0.2 * timeout_s
        if peer.node in core.config.fenced:
            # A device says at once that the peer is off, so no turn is awaited.
            limit_s += self._world.settings.fence_s
        limit_s += beat_delay_s + host.reads_late_s + 0.5  # the last beat may have been delayed or unread
        since = max(stable_since, self._world.switched_at, host.woke_at, self._probing_until.get(node, 0.0))
        overdue_s = self._world.now - since - limit_s
        if overdue_s < 0 or policies.takeover is TakeoverPolicy.ASK or not _is_fault_free(host):
            return None
        if peer.promise.until is not None and core.step_at < peer.promise.until + limit_s:
            return None
        if len(core.config.nodes) > 2 and peer.config_digest not in (b"", core.config.digest):
            return None  # the peer's configuration differs, which rightly blocks a takeover
        if not core.config.lease_links and _may_be_sending(peer, core.step_at, timeout_s):
            return None
        if peer.claim is not None and (peer.claim.refusals > 0 or peer.claim.refusal):
            return None
        if peer.fence is not None and (peer.fence.refusals > 0 or peer.node in self._world.faults.power):
            return None
        return overdue_s


def _may_run_anything(peer: Peer) -> bool:
    """Tell whether a peer's services are unknown, and it is unreadable or not known to be off."""
    is_unfenced = peer.fence is not None and peer.fence.refusals > 0 and not peer.confirmed_dead
    return peer.services is None and (peer.liveness is Liveness.NOT_UNDERSTOOD or is_unfenced)


def _may_be_sending(peer: Peer, now: float, timeout_s: float) -> bool:
    """Tell whether unreadable messages in a peer's name may come from the peer itself."""
    # Messages that arrived for a whole timeout together with readable heartbeats are not from the peer.
    window_s = 1.7 * timeout_s
    bad_links = [k for k in peer.links.values() if k.refused_at is not None and now < k.refused_at + window_s]
    return any(last_readable_at(peer) < link.refused_since + 1.1 * timeout_s for link in bad_links)


def _is_fault_free(host: Host) -> bool:
    """Tell whether a machine is free of faults that would prevent a start."""
    path = host.path
    is_faulty = path.fails or path.is_read_only or path.hangs or path.loses or path.tears or path.slow_s > 0
    is_faulty = is_faulty or path.other is not None
    is_faulty = is_faulty or host.store.fails or host.store.takes_s > 0 or host.guardian.is_unreachable
    return not is_faulty and not host.is_busy and not host.is_deaf

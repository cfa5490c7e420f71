"""What must hold when a node is off: the other one takes its services over, within a bound.

Called by `invariants` after every step.
"""

from __future__ import annotations

from typing import AbstractSet, Callable, Dict, Mapping, Optional

from opensvc_hb.core.config import TakeoverPolicy
from opensvc_hb.core.fencing import is_kept_there, waits_s
from opensvc_hb.core.instance import obstacle
from opensvc_hb.core.node_state import NodeState, Peer, Phase
from opensvc_hb.core.silence_times import understood_at
from opensvc_hb.core.states import State
from opensvc_hb.sim.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.world import World


class TakeoverWatch:
    """Checks that the services of a dead peer are taken over."""

    # `announced_s`: by node, every T that it has announced. `must`: see `InvariantChecker.must`.
    def __init__(
        self, world: World, told_s: Mapping[str, AbstractSet[float]], must: Callable[[bool, str, str], None]
    ) -> None:
        self._world = world
        self._told_s = told_s
        self._must = must
        self._asked_until: Dict[str, float] = {}

    def look(self, node: str, core: NodeState, calm_since: float, late_s: float) -> None:
        """Check that a node has taken over in time from peers that are off, unless something prevents it."""
        # `calm_since`: the true time of the last fault or command. `late_s`: the longest delay that a beat
        # may have had.
        hosts = self._world.hosts
        if core.phase is not Phase.RUNNING:
            self._asked_until[node] = self._world.now  # the services are still being probed
            return
        off = {name: host for name, host in hosts.items() if not host.is_on}
        if not off or len(hosts) != len(core.config.nodes):
            return
        over_s = {name: self._over_s(node, core, calm_since, late_s, host) for name, host in off.items()}
        for name, instance in core.instances.items():
            service = core.config.services[name]
            rivals = [other for other in service.nodes if other != node]
            overs = [over_s.get(other) for other in rivals]
            if (
                not rivals
                or None in overs
                or obstacle(service, instance)
                or instance.switchover.until is not None
            ):
                continue
            waits = instance.state is State.STOPPED and instance.verified and instance.action is None
            waits = waits and core.last_at > instance.since + 0.2 * core.config.longest_timeout_s
            held = any(is_kept_there(core, core.peers[other], name) for other in rivals)
            if waits and not held and name not in self._world.reservations.strangers:
                what = f"{node} has not taken {name} {min(s for s in overs if s is not None):.1f} s too late"
                self._must(False, what, "no takeover")

    def _over_s(
        self, node: str, core: NodeState, calm_since: float, late_s: float, other: Host
    ) -> Optional[float]:
        """Return by how many seconds a takeover is overdue; None if it is not overdue or is excused."""
        host, peer, policies = self._world.hosts[node], core.peers[other.config.node], core.config.policies
        # The peer's newest T may not have been announced or heard: an earlier one that it announced counts
        # too.
        read = (peer.longest_timeout_s, peer.slot.longest_timeout_s if peer.slot is not None else 0.0)
        told = [told_s for told_s in read if told_s in self._told_s.get(peer.node, ())]
        timeout_s = max(core.config.longest_timeout_s, other.config.longest_timeout_s, *told)
        bound_s = RATE_RATIO_MAX * (timeout_s + max(policies.wait_for_peer_s, 0.0)) + 0.2 * timeout_s
        if peer.node in core.config.fenced:
            bound_s += RATE_RATIO_MAX * max(policies.fence_delay_s, waits_s(core, peer))
            bound_s += self._world.nature.fence_s
        bound_s += late_s + host.reads_late_s + 0.5  # the last beat may have been delayed or unread
        said_at = max(calm_since, self._world.turned_at, host.woke_at, self._asked_until.get(node, 0.0))
        over_s = self._world.now - said_at - bound_s
        if over_s < 0 or policies.takeover is TakeoverPolicy.ASK or not _works(host):
            return None
        if peer.promise.until is not None and core.last_at < peer.promise.until + bound_s:
            return None
        if len(core.config.nodes) > 2 and peer.config_digest not in (b"", core.config.digest):
            return None  # row U20
        if not core.config.lease_links and _may_speak(peer, core.last_at, timeout_s):
            return None
        if peer.claim is not None and (peer.claim.tries > 0 or peer.claim.refused):
            return None
        if peer.fence is not None and (peer.fence.tries > 0 or peer.node in self._world.manners.power):
            return None
        return over_s


def _may_speak(peer: Peer, now: float, timeout_s: float) -> bool:
    """Tell whether unreadable messages in a peer's name may come from the peer itself."""
    # Not if they came for a whole timeout next to the peer's readable beats.
    unread = [
        k for k in peer.links.values() if k.refused_at is not None and now < k.refused_at + 1.7 * timeout_s
    ]
    return any(understood_at(peer) < link.refused_from + 1.1 * timeout_s for link in unread)


def _works(host: Host) -> bool:
    """Tell whether a machine is free of faults that would prevent a start."""
    path = host.path
    broken = path.fails or path.is_read_only or path.hangs or path.loses or path.tears or path.slow_s > 0
    broken = broken or path.other is not None
    broken = broken or host.store.fails or host.store.takes_s > 0 or host.guardian.is_unreachable
    return not broken and not host.is_busy and not host.is_deaf

"""Invariants of suspended machines: for how long may two instances run after a resume?

While n1 is suspended, n2 takes over, as it must; the frozen services on n1 do no harm. Once n1 has resumed
and both run a service, n1 has `STOP_WITHIN_S` to read n2's poison pill and to stop. After n1's next beat its
lease is accurate again, and nothing is excused any more.

A node must not obey a pill that is older than the start of its service.

Called by `invariants`.
"""

from __future__ import annotations

from typing import Callable, Dict, List, Set, Tuple

from opensvc_hb.core import effects as fx
from opensvc_hb.core.guardian import LOOK_MAX_S
from opensvc_hb.core.node_state import Phase
from opensvc_hb.core.turn import FOLLOWER_SHARE
from opensvc_hb.sim.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.disks import READ_PAUSE_MAX_S, TRANSFER_MAX_S
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.inboxes import LAG_MAX_S
from opensvc_hb.sim.world import World

# A resumed daemon reads its peer's slot within this time.
READS_S = LAG_MAX_S + RATE_RATIO_MAX * READ_PAUSE_MAX_S + 10 * TRANSFER_MAX_S
# Services that are not dead by then are reset with their node; the time of a kill comes on top.
ENDS_S = READS_S + RATE_RATIO_MAX * LOOK_MAX_S + 0.02


class SuspendWatch:
    """Tolerates two instances only until a resumed node can know of the takeover."""

    # `one_instance`, `must`: as in `InvariantChecker`.
    def __init__(self, world: World, one_instance: bool, must: Callable[[bool, str, str], None]) -> None:
        self._world = world
        self._one_instance = one_instance
        self._must = must
        # Resumed nodes that have not learned of the lost time from a peer yet, with the count of their
        # resumes.
        self._unaware: Dict[str, int] = {}
        self._looks: Dict[str, int] = {}
        self._had_at: Dict[str, float] = {}  # by node, when a peer last acquired its lease
        self._back_at: Dict[str, float] = {}  # by node, when it was last reverted to a snapshot
        # Nodes that were reverted to an older incarnation than their peers have heard.
        self._outdone: Set[str] = set()
        self._began_at: Dict[Tuple[str, str], float] = {}
        world.on_resumed = self._resumed

    def excuses(self, service: str, where: List[str]) -> bool:
        """Tell whether a suspend excuses two instances for now; if so, schedule another check."""
        hosts = self._world.hosts
        excused = any(hosts[node].stopped_at_s is not None or node in self._unaware for node in where)
        if excused:
            self._look_later(service)
        return excused

    def is_unaware(self, node: str) -> bool:
        """Tell whether a node has just resumed, and does not know yet how much time has passed."""
        return node in self._unaware

    def began(self, node: str, service: str) -> None:
        """Record when a service comes up on a node."""
        self._began_at[node, service] = self._world.now

    def goes_back(self, node: str) -> None:
        """Record that a node is reverted to a snapshot, and whether peers know a newer incarnation."""
        self._back_at[node] = self._world.now
        core = self._world.hosts[node].core
        others = [host.core for name, host in self._world.hosts.items() if name != node]
        lives = [
            other.peers[node].incarnation for other in others if other is not None and node in other.peers
        ]
        self._outdone.discard(node)
        if core is not None and max(lives, default=0) > core.incarnation:
            self._outdone.add(node)

    def noted(self, node: str, entry: fx.Journal) -> None:
        """Record acquired leases from the journal, and check that no node obeys an outdated poison pill."""
        now, service = self._world.now, entry.service
        if entry.rule == "U10" and entry.text.endswith("is ours"):
            self._had_at[entry.text.split()[3]] = now
        elif entry.rule == "P1" and service and len(self._world.hosts) <= 2:  # else a third may send it
            is_older = self._had_at.get(node, 0.0) <= self._began_at.get((node, service), 0.0)
            others = [other for other in self._world.where(service) if other != node]
            is_aware = node not in self._unaware
            what = f"{node} ends {service}, which it began after it was last taken over from"
            self._must(not is_older or bool(others) or not is_aware, what, "old word obeyed")
            since = max(self._had_at.get(node, 0.0), self._back_at.get(node, 0.0))
            is_last = all(since >= at for other, at in self._had_at.items() if other != node)
            self._must(
                is_last, f"{node} ends {service}, and was the last one to take over", "old word obeyed"
            )

    def _resumed(self, node: str) -> None:
        host = self._world.hosts[node]
        self._unaware[node] = self._unaware.get(node, 0) + 1
        self._aware_later(node)
        for service in host.config.services:
            if len(self._world.where(service)) > 1:
                self._look_later(service)

    def _aware_later(self, node: str) -> None:
        """Schedule the end of a resumed node's grace period: one beat interval plus one slot read."""
        host = self._world.hosts[node]
        beat_s = RATE_RATIO_MAX * FOLLOWER_SHARE * host.config.beat_interval_s
        self._world.timeline.after(beat_s + READS_S, self._is_aware, node, self._unaware[node], host.life)

    def _is_aware(self, node: str, number: int, life: int) -> None:
        host = self._world.hosts[node]
        if number != self._unaware.get(node):
            return  # the node was suspended again
        if host.is_on and _begins(host, life):
            self._aware_later(node)
        else:
            del self._unaware[node]

    def _look_later(self, service: str) -> None:
        """Schedule a check for two instances at the end of the grace period."""
        number = self._looks[service] = self._looks.get(service, 0) + 1
        lives = {node: host.life for node, host in self._world.hosts.items()}
        after_s = ENDS_S + self._world.nature.kill_s
        if self._outdone & set(self._world.where(service)):
            # Its first beat is too old for the peer: it raises its incarnation, and waits for the answer.
            after_s += 2 * READS_S
        self._world.timeline.after(after_s, self._look, service, number, lives)

    def _look(self, service: str, number: int, lives: Dict[str, int]) -> None:
        where = self._world.where(service)
        hosts = {node: self._world.hosts[node] for node in where}
        if number != self._looks[service] or len(where) < 2 or not self._one_instance:
            return
        if any(host.asleep for host in hosts.values()):
            return  # checked again when that machine resumes
        if any(_begins(host, lives[node]) for node, host in hosts.items()):
            self._look_later(service)  # a daemon that has just started has read nothing yet
            return
        what = f"{service} is up on {' and '.join(where)}, which are both awake for {ENDS_S:.2f} s"
        self._must(False, what, "two instances after waking")


def _begins(host: Host, life: int) -> bool:
    """Tell whether a host's daemon is down, has restarted since `life`, or is still probing."""
    return host.core is None or host.life != life or host.core.phase is Phase.VERIFYING

"""Invariants of suspended machines: for how long may two instances run after a resume?

While one is suspended the other node takes over, as it must; what stands still on the first harms nobody.
Once that is awake, it has `ENDS_S` from the moment at which both run to read what the other one says, and to
end. Its own lease is true again after its next beat: from then on nothing is excused.

Nobody ends what was started since by leave: a word that is older than that start is old.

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

# A daemon that goes on has read the other one's slot within this.
READS_S = LAG_MAX_S + RATE_RATIO_MAX * READ_PAUSE_MAX_S + 10 * TRANSFER_MAX_S
# What is not dead by then is reset with its node; a kill takes its own time.
ENDS_S = READS_S + RATE_RATIO_MAX * LOOK_MAX_S + 0.02


class SuspendWatch:
    """Tolerates two instances only until a resumed node can know of the takeover."""

    # `one_instance`, `must`: as of `InvariantWatch`.
    def __init__(self, world: World, one_instance: bool, must: Callable[[bool, str, str], None]) -> None:
        self._world = world
        self._one_instance = one_instance
        self._must = must
        # Nodes that were resumed, and have not told the time from the other one yet; how often they were.
        self._unaware: Dict[str, int] = {}
        self._looks: Dict[str, int] = {}
        self._had_at: Dict[str, float] = {}  # by node, when another one had its lease last
        self._back_at: Dict[str, float] = {}  # by node, when it was put back to a snapshot last
        # Nodes that were put back to a boot before the newest one that the other node has heard.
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
        elif entry.rule == "P1" and service and len(self._world.hosts) <= 2:  # of more a third one may tell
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
            return  # suspended once more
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
            # Its first word is below all that was heard of it: it says another, and waits for the answer.
            after_s += 2 * READS_S
        self._world.timeline.after(after_s, self._look, service, number, lives)

    def _look(self, service: str, number: int, lives: Dict[str, int]) -> None:
        where = self._world.where(service)
        hosts = {node: self._world.hosts[node] for node in where}
        if number != self._looks[service] or len(where) < 2 or not self._one_instance:
            return
        if any(host.asleep for host in hosts.values()):
            return  # looked at when that one goes on
        if any(_begins(host, lives[node]) for node, host in hosts.items()):
            self._look_later(service)  # a daemon that was not there all the time has read nothing
            return
        what = f"{service} is up on {' and '.join(where)}, which are both awake for {ENDS_S:.2f} s"
        self._must(False, what, "two instances after waking")


def _begins(host: Host, life: int) -> bool:
    """Tell whether a host's daemon is down, has restarted since `life`, or is still probing."""
    return host.core is None or host.life != life or host.core.phase is Phase.VERIFYING

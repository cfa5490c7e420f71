"""One cluster to be tried: its links, timeouts, services, policies, clocks; and as a line of text.

A scene says all that a world begins with. Drawn from a seed by `faults`, written into and read
from conversations, so that a failure found by chance can be kept as a text.
"""

from __future__ import annotations

from dataclasses import dataclass, fields, replace
from typing import Dict, List, Mapping, Tuple

from opensvc_hb.core.config import (
    NOTHING_WATCHED,
    Config,
    HealPolicy,
    LeasePolicy,
    Link,
    LinkType,
    MonitorAction,
    Monitored,
    Monitoring,
    Policies,
    Service,
    TakeoverPolicy,
)
from opensvc_hb.sim.network import Network
from opensvc_hb.sim.stage import Nature
from opensvc_hb.sim.world import World

NODES = ("deb1", "deb2")  # of most clusters


@dataclass(frozen=True)
class Scene:
    """A cluster of two or more nodes. Durations are in seconds; texts use the syntax of conversations."""

    seed: int = 1  # of delays and losses
    nodes: int = 2  # how many there are
    links: str = "net:5"  # types with their timeouts, `net:2,dio:3`
    uneven: float = 1.0  # deb2's monitor file gives so many times these timeouts
    services: str = "svc1"  # names, each with its nodes in order: `svc1,svc2@deb2+deb1`
    later: int = 0  # how many of them, from the end, are configured later only
    rates: str = "1.0,1.0"  # seconds that each clock counts in a true one
    judged: bool = True  # two instances at once are a violation
    silence_max_s: float = 0.0  # the networks are never silent for longer; 0 for no such promise
    start_s: float = 0.5  # what a start or stop takes of which no deed says anything
    limit_s: float = 600.0  # their limits
    ready_s: float = 60.0  # what a start brought up has so long to be ready
    wait_for_peer_s: float = 0.0
    takeover: str = "automatic"
    takeover_frozen: bool = False
    heal: str = "freeze"
    lease: str = "auto"
    restart_within_s: float = 20.0
    leave_within_s: float = 30.0
    evaluate_every_s: float = 5.0
    reboot_s: float = 5.0
    kill_s: float = 0.0
    holds_more: bool = False
    has_others_begin: bool = False
    resets: bool = True
    # the monitor action of all services, which then have a monitored resource; "": none has
    monitor: str = ""
    restarts: int = 0  # restarts of it before that
    # max_moves, move_window_s: as in a service's file
    max_moves: int = 2
    move_window_s: float = 3600.0
    has_twins: bool = False  # as of `Nature`
    watchdog: bool = False  # a node is reset when it reads that it was taken over from
    # each node can have the other switched off, which takes so long; 0: there is no such device
    fence_s: float = 0.0
    # the disks of all services are reserved, and each node looks so often at those that it has
    watch_s: float = 0.0
    copies_s: float = 0.0  # the disks of all services are replicated; as of `Nature`
    fence_delay_s: float = 0.0  # as in `hb.conf`; 0: as long as a device takes, and a timeout
    watchdog_s: float = 0.0  # as of `Nature`
    # as the faults end, this is done to a node, `kill@deb1`, and it stays away for long; "": to none
    gone: str = ""

    @property
    def timeout_s(self) -> float:
        """The timeout T in the monitor file of node deb1."""
        return max(float(word.partition(":")[2]) for word in self.links.split(","))

    @property
    def longest_timeout_s(self) -> float:
        """The largest T of any node."""
        return self.timeout_s * max(1.0, self.uneven)

    @property
    def node_names(self) -> Tuple[str, ...]:
        """The names of all nodes, in their configured order."""
        return tuple(f"deb{number + 1}" for number in range(self.nodes))

    @property
    def is_leased(self) -> bool:
        """Tell whether the nodes hold leases."""
        return bool(self.config(self.node_names[0]).lease_links)

    @property
    def service_names(self) -> Tuple[str, ...]:
        """All services, those configured later included."""
        return tuple(word.partition("@")[0] for word in self.services.split(","))

    def all_services(self) -> Mapping[str, Service]:
        made: Dict[str, Service] = {}
        for word in self.services.split(","):
            name, _, order = word.partition("@")
            nodes = tuple(order.split("+")) if order else self.node_names
            limits = (self.limit_s, self.limit_s)
            made[name] = Service(
                name,
                name,
                nodes,
                *limits,
                self._monitoring(),
                reserves=self.watch_s > 0,
                replicates=("data",) if self.copies_s else (),
            )
        return made

    def _monitoring(self) -> Monitoring:
        if not self.monitor:
            return NOTHING_WATCHED
        return Monitoring(
            resources=(Monitored("app#1", self.restarts),),
            action=MonitorAction(self.monitor),
            restart_window_s=self.move_window_s / 2,
            moves_max=self.max_moves,
            move_window_s=self.move_window_s,
            prepares=self.restarts == 1,
        )

    def config(self, node: str) -> Config:
        links: List[Link] = []
        for place, sender in enumerate(self.node_names):
            for number, word in enumerate(self.links.split(",")):
                kind_text, _, timeout_text = word.partition(":")
                timeout_s = float(timeout_text) * (self.uneven if node == self.node_names[1] else 1.0)
                kind = LinkType(kind_text)
                disk = kind.is_slot
                device = "/dev/shared" if disk else f"eth{number}"
                address = str(10 * place + 100 * number) if disk else f"10.0.{number}.{place}"
                links.append(
                    Link(sender, kind, device, address, 0 if disk else 1234, timeout_s, len(links) + 1)
                )
        services = self.all_services()
        names = list(services)[: len(services) - self.later]
        policies = Policies(
            self.wait_for_peer_s,
            TakeoverPolicy(self.takeover),
            self.takeover_frozen,
            LeasePolicy(self.lease),
            HealPolicy(self.heal),
            self.restart_within_s,
            self.leave_within_s,
            fence_delay_s=self.fence_delay_s or self.fence_s + self.longest_timeout_s,
            resets_at_once=self.watchdog,
        )
        digest = b"same    " if self.uneven == 1.0 else node.ljust(8).encode()
        fenced = frozenset(self.node_names) - {node} if self.fence_s else frozenset()
        named = {name: services[name] for name in names if node in services[name].nodes}
        return Config(node, self.node_names, tuple(links), named, policies, digest, fenced=fenced)

    def world(self) -> Tuple[World, Network]:
        """Return a world in which nothing has happened yet."""
        rates = dict(zip(self.node_names, (float(rate) for rate in self.rates.split(","))))
        alike = {field.name: getattr(self, field.name) for field in fields(Nature)}
        nature = replace(Nature(**alike), rates=rates, evaluate_every_s=self.evaluate_every_s or None)
        world = World(tuple(self.config(node) for node in self.node_names), nature)
        world.manners.default_s = self.start_s
        world.manners.ready_s = self.ready_s
        network = Network(world.chance, lambda: world.now, self.silence_max_s or None)
        world.on_deliver = network
        world.on_bare = network.bares
        return world, network

    def line(self) -> str:
        """Return the scene as the words of a conversation's `scene` line."""
        usual = Scene()
        words = []
        for field in fields(self):
            value = getattr(self, field.name)
            if value != getattr(usual, field.name):
                words.append(f"{field.name}={value}")
        return " ".join(["scene", *words])


def parsed(words: List[str]) -> Scene:
    usual = Scene()
    values: Dict[str, object] = {}
    for word in words:
        name, _, text = word.partition("=")
        kind = type(getattr(usual, name))
        values[name] = text == "True" if kind is bool else kind(text)
    return Scene(**values)  # type: ignore[arg-type]  # each value has the type of its field's default

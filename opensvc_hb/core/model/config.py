"""The configuration as core needs it: nodes, links, services, policies. All frozen."""

from __future__ import annotations

import enum
import math
from dataclasses import dataclass
from functools import cached_property
from typing import Mapping, Sequence

from opensvc_hb.core.model.relations import DEFAULT_PRIORITY, SOFT, Relation, RelationGraph, make_graph
from opensvc_hb.core.model.states import Role


class LinkType(enum.Enum):
    """The heartbeat types of a monitor file."""

    NET = "net"
    UNICAST = "unicast"
    DIO = "dio"
    DISK = "disk"
    ETCD = "etcd"

    @property
    def is_disk(self) -> bool:
        """Tell whether a link of this type uses a local device whose blocks hold the slots."""
        return self in (LinkType.DIO, LinkType.DISK)

    @property
    def is_slot(self) -> bool:
        """Tell whether this type of link writes its beats to a slot, and so can carry a lease."""
        return self.is_disk or self is LinkType.ETCD


BEAT_INTERVAL_MAX_S = 1.0
# A link is DOWN only after at least this many lost beats in a row: an outage of 0.8 of the timeout that
# begins right before a beat still leaves time for one more beat.
BEATS_PER_TIMEOUT = 9


def beat_interval_for(timeouts_s: Sequence[float]) -> float:
    # The longest timeout decides when a node is dead. The last beat before that moment is due half an
    # interval earlier, so that it cannot arrive in the very moment in which it is missed.
    if not timeouts_s:
        return BEAT_INTERVAL_MAX_S
    longest_s = max(timeouts_s)
    limit_s = min(BEAT_INTERVAL_MAX_S, min(timeouts_s) / BEATS_PER_TIMEOUT)
    return longest_s / (math.ceil(longest_s / limit_s - 0.5 - _ROUNDING_ERROR) + 0.5)


_ROUNDING_ERROR = 1e-6


@dataclass(frozen=True)
class Link:
    """One line of the monitor file: a sender on `node`, a listener on every other node."""

    node: str  # the sending node, lower case
    type: LinkType
    device: str  # interface name, path of the device or image file, URLs of etcd
    address: str  # multicast group or destination address; the block offset as text; a key
    port: int  # UDP port; 0 for a slot
    timeout_s: float  # seconds of silence after which a listener is DOWN, 0.2 to 3,600
    line: int = 0  # 1-based line in the monitor file

    @property
    def id(self) -> str:
        """Name of the link, the same on every node: `type:device:address[:port]`."""
        port_suffix = f":{self.port}" if self.port else ""
        return f"{self.type.value}:{self.device}:{self.address}{port_suffix}"


class Protocol(enum.Enum):
    """What beats look like on the wire."""

    NATIVE = "native"
    OPENHA = "openha"  # only OpenHA's packet
    # An OpenHA packet followed by a native beat: C nodes and native nodes read the same datagram.
    BOTH = "both"


class HealPolicy(enum.Enum):
    """What the node that loses a split brain does after its stop, if it still hears the winner."""

    FREEZE = "freeze"
    STOP = "stop"


class LeasePolicy(enum.Enum):
    """Whether services need a lease on the shared disk or in etcd to run here."""

    AUTO = "auto"  # use a lease if every node has a link with a slot
    NO = "no"
    YES = "yes"  # as AUTO, and a monitor file without such links is an error


class ResetKind(enum.Enum):
    """The keyword `reset` of hb.conf."""

    AUTO = "auto"  # by the watchdog when one is named, and sysrq; none where sysrq is refused
    WATCHDOG = "watchdog"
    SYSRQ = "sysrq"
    PROCESS1 = "process1"
    NONE = "none"


class TakeoverPolicy(enum.Enum):
    """Whether a takeover from a silent peer needs an operator."""

    AUTOMATIC = "automatic"
    ASK = "ask"


class MonitorAction(enum.Enum):
    """What happens to a service if a monitored resource is down and restarts did not help."""

    FREEZE_STOP = "freezestop"  # stop and freeze the service here; another node may start it
    SWITCH = "switch"  # stop the service here and let another node start it; no freeze
    REBOOT = "reboot"  # reset this node, so that all its services are taken over
    CRASH = "crash"  # as REBOOT, by a crash of the kernel, which may leave a dump
    NONE = "none"  # nothing but an alarm


@dataclass(frozen=True)
class Monitored:
    """A resource that is watched while its service runs here."""

    rid: str  # the section's name
    restart_count_max: int = 0  # how often it is restarted before the monitor action
    moves: bool = True  # False without `monitor`: the cluster only replaces a container's restart policy


@dataclass(frozen=True)
class Monitoring:
    """How the resources of a service are watched on this node."""

    # the monitored resources, in their start order; () turns monitoring off
    resources: tuple[Monitored, ...] = ()
    action: MonitorAction = MonitorAction.FREEZE_STOP
    restart_window_s: float = 600.0  # how long a restart counts towards `restart_count_max`
    moves_max: int = 2  # how often the monitors of all nodes together may move it within `move_window_s`
    move_window_s: float = 3600.0
    prepares: bool = False  # the service has a `pre_monitor_action`


NO_MONITORING = Monitoring()


@dataclass(frozen=True)
class Service:
    """A service that the heartbeat manages."""

    name: str  # the hb name (wire, OpenHA's commands)
    svcname: str  # the agent's name of the service
    nodes: tuple[str, ...]  # the nodes that may run it, the primary first
    # start_limit_s, stop_limit_s: time limits of its actions, seconds
    start_limit_s: float = 600.0
    stop_limit_s: float = 600.0
    monitoring: Monitoring = NO_MONITORING  # the resource monitor's settings on this node
    # why the service cannot start here; "" if it can. Its file is gone or invalid, or it conflicts with
    # another service here. A running instance keeps running.
    obstacle: str = ""
    # short digest of the service's file, equal for equal settings; "" if the service has no file
    file: str = ""
    # when the file was written, wall clock seconds, for display; 0 if unknown or over a month ago
    file_at: int = 0
    fences: tuple[tuple[str, ...], ...] = ()  # the service's commands that power the other node off
    reserves: bool = False  # the service has disks that are reserved for the node that runs it
    # names of the service's DRBD resources, of which each node has a replica; see `replica`
    replicates: tuple[str, ...] = ()
    # the service's file disables it, or its hb resource, while it runs here: the agent then refuses the
    # daemon's actions
    is_disabled: bool = False
    asks_ahead: bool = False  # one of its drivers has slow checks that can run before a start (prefetch)
    required_checks: tuple[str, ...] = ()  # the IDs of the checks that are not optional
    check_timeout_s: float = 0.0  # the longest timeout of a check; 0 without checks
    failback_s: float = 0.0  # 0 for no failback
    relations: tuple[Relation, ...] = ()  # as its file states them; `Config.relations` has those in force
    priority: int = DEFAULT_PRIORITY  # of starts that are due together, the smallest goes first

    @property
    def has_start_order(self) -> bool:
        """Whether a node lets better nodes start first; otherwise the offers of the two nodes decide."""
        has_soft = any(relation.kind in SOFT for relation in self.relations)
        return len(self.nodes) > 2 or bool(self.required_checks) or has_soft

    def role(self, node: str) -> Role:
        return Role.PRIMARY if self.nodes[0] == node else Role.SECONDARY


@dataclass(frozen=True)
class Policies:
    """Settings of `hb.conf`; durations are in seconds."""

    wait_for_peer_s: float = 90.0
    takeover: TakeoverPolicy = TakeoverPolicy.AUTOMATIC
    takeover_frozen: bool = False
    lease: LeasePolicy = LeasePolicy.AUTO
    heal: HealPolicy = HealPolicy.FREEZE
    restart_within_s: float = 60.0
    leave_within_s: float = 600.0
    fence_delay_s: float = 5.0
    # reset this node if a peer has acquired its lease unnoticed (poison pill)
    resets_at_once: bool = False
    monitor_interval_s: float = 10.0


@dataclass(frozen=True)
class Config:
    """Everything core knows of the cluster's configuration, as read on one node."""

    node: str  # this node
    nodes: tuple[str, ...]  # all nodes, this one included, as listed
    links: tuple[Link, ...]  # the monitor file, in file order
    services: Mapping[str, Service]  # by hb name; only those that list this node
    policies: Policies = Policies()
    digest: bytes = b""  # digest of the shared part (links, services, protocol), `DIGEST_BYTES` bytes
    # the wire format; there is no lease unless it is native, because the C program has none
    protocol: Protocol = Protocol.NATIVE
    fenced: frozenset[str] = frozenset()  # the peers that this node can power off

    @cached_property
    def peers(self) -> tuple[str, ...]:
        return tuple(node for node in self.nodes if node != self.node)

    @cached_property
    def local(self) -> tuple[str, ...]:
        """The services that only this node may run, by hb name."""
        peer_names = frozenset(self.peers)
        return tuple(name for name, service in self.services.items() if peer_names.isdisjoint(service.nodes))

    @cached_property
    def replicated(self) -> tuple[str, ...]:
        """The services whose data are copied to another node, by hb name."""
        return tuple(name for name, service in self.services.items() if service.replicates)

    @cached_property
    def relations(self) -> RelationGraph:
        written = {name: service.relations for name, service in self.services.items() if service.relations}
        return make_graph(written, {service.svcname: name for name, service in self.services.items()})

    @cached_property
    def has_priorities(self) -> bool:
        return any(service.priority != DEFAULT_PRIORITY for service in self.services.values())

    @cached_property
    def longest_timeout_s(self) -> float:
        """The longest timeout of the monitor file: the T of `lease` and `guardian`."""
        return max((link.timeout_s for link in self.links), default=10.0)

    @cached_property
    def beat_interval_s(self) -> float:
        """Seconds between steady beats: about 1, or a ninth of the shortest timeout if that is less."""
        return beat_interval_for([link.timeout_s for link in self.links if link.node == self.node])

    @cached_property
    def lease_links(self) -> Mapping[str, Link]:
        """Each node's first link with a slot, which carries its lease; empty if any node has none."""
        if self.policies.lease is LeasePolicy.NO or len(self.nodes) < 2:
            return {}
        if self.protocol is not Protocol.NATIVE:
            return {}
        slot_by_node: dict[str, Link] = {}
        for link in self.links:
            if link.type.is_slot:
                slot_by_node.setdefault(link.node, link)
        return slot_by_node if all(node in slot_by_node for node in self.nodes) else {}

    def reaches_one_peer(self, link: Link) -> bool:
        """Tell whether a link reaches only one of several peers: unicast, with more than two nodes."""
        return link.type is LinkType.UNICAST and len(self.nodes) > 2

    def links_from(self, node: str) -> tuple[Link, ...]:
        return tuple(link for link in self.links if link.node == node)

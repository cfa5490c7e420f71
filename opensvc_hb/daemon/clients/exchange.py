"""Sends this node's list of clients and keeps those of its peers, so that the next node knows them.

The list is a document that the heartbeats carry (`links/wire/documents`). The core learns nothing of this,
and no start or stop waits for it. On a node that runs no service with an address, only events wake the
thread. Runs in: its own thread.
"""

import functools
import ipaddress
import math
import time
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import ACTIVE, RUNNING, UP, State
from opensvc_hb.daemon.clients.connection_list import bounded, decode, encode
from opensvc_hb.daemon.clients.kernel import Kernel
from opensvc_hb.daemon.published_state import PublishedState
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.links.wire.documents import CLIENTS_TOPIC, Documents
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.network.addresses import IpRecord, all_records
from opensvc_hb.linux.network.connections import Connection
from opensvc_hb.node.ownership import Holding, addresses_of

REFRESH_S = 1.0  # the kernel reports no new connection, so its counters are polled
REFRESH_PER_CPU_S = 50  # a long list is refreshed less often, and so takes a fiftieth of one processor
REFRESH_MAX_S = 30.0
SETTLE_S = 0.1  # this pause after an event batches a burst, and leaves the processor to a short start or stop
# A tickle or its answer may be lost. Linux answers once in 0.5 s. The later rounds follow the repeated
# announcements of the address, for a client that has missed the first one.
ROUNDS_AFTER_S = (0.0, 0.6, 2.5, 8.0, 31.0, 55.0)
LISTENER_POLL_S = 0.2  # the kernel reports no new listener
# The list is kept this long after the start on another node. A disk link is slow, or that node may fail too.
KEPT_S = 300.0


# -- on which nodes the services' addresses are in use ---------------------------------------------
# The addresses are those of the services' holdings, so the answer is the same with each kind of agent.


@dataclass(frozen=True)
class AddressUse:
    """Sets of packed addresses."""

    configured: frozenset[bytes] = frozenset()
    running: frozenset[bytes] = frozenset()  # the service is active or stopping here
    active: frozenset[bytes] = frozenset()  # the service is starting or up here
    up: frozenset[bytes] = frozenset()  # the service has finished its start here
    up_on_peer: Mapping[str, frozenset[bytes]] = field(default_factory=dict)  # only peers that are heard


def addresses_by_svcname(
    holdings: Mapping[str, Sequence[Holding]], records: Iterable[IpRecord]
) -> dict[str, set[bytes]]:
    """Return the packed addresses. `records` are read only for a host name; no name server is asked."""
    addresses: dict[str, set[bytes]] = {svcname: set() for svcname in holdings}
    svcname_by_host = {}
    for svcname, service_holdings in holdings.items():
        for name in addresses_of(service_holdings):
            address = _packed(name)
            if address is None:
                svcname_by_host[name] = svcname
            else:
                addresses[svcname].add(address)
    if svcname_by_host:
        for record in records:
            if record.name in svcname_by_host:
                addresses[svcname_by_host[record.name]].add(record.address.packed)
    return addresses


def address_use(state: NodeState, addresses: Mapping[str, Set[bytes]]) -> AddressUse:
    def addresses_in(states: Mapping[str, State], wanted: Set[State]) -> frozenset[bytes]:
        found: set[bytes] = set()
        for name, service in state.config.services.items():
            if states.get(name) in wanted:
                found.update(addresses.get(service.svcname, ()))
        return frozenset(found)

    up_on_peer = {}
    for node, peer in state.peers.items():
        if peer.liveness in (Liveness.ALIVE, Liveness.ONE_WAY):
            up_on_peer[node] = addresses_in({name: entry.state for name, entry in peer.table.items()}, UP)
    own_states = {name: instance.state for name, instance in state.instances.items()}
    return AddressUse(
        configured=frozenset().union(*addresses.values()),
        running=addresses_in(own_states, RUNNING),
        active=addresses_in(own_states, ACTIVE),
        up=addresses_in(own_states, UP),
        up_on_peer=up_on_peer,
    )


@functools.lru_cache(maxsize=4096)
def _packed(name: str) -> bytes | None:
    try:
        return ipaddress.ip_address(name).packed
    except ValueError:
        return None


# -- the clients of this node's services -----------------------------------------------------------
# While a service is active here, the list follows the kernel. From the beginning of its stop, the list only
# grows: if the cable is out, a socket may vanish without a word to its client.


class OwnClients:
    """The list of this node; `connections` is replaced as a whole."""

    def __init__(self, kernel: Kernel) -> None:
        self.connections: frozenset[Connection] = frozenset()
        self._kernel = kernel
        self._use = AddressUse()
        self._listed_activity: object | None = None
        self._forget_at: dict[bytes, float] = {}  # by address

    @property
    def due_at(self) -> float:
        """When `forget_moved` has work."""
        return min(self._forget_at.values(), default=math.inf)

    def follow(self, use: AddressUse, now: float) -> None:
        """Take note of new states. If a stop has begun or ended, look for the last clients."""
        former = self._use
        self._use = use
        if former.active - use.active or former.running - use.running:
            self._list(former.running | use.running)
        if use.active - former.active:
            self._listed_activity = None
        forget_at = {}
        for address in {connection.address for connection in self.connections} - use.running:
            is_served = any(address in addresses for addresses in use.up_on_peer.values())
            if is_served or address not in use.configured:
                forget_at[address] = self._forget_at.get(address, now + KEPT_S)
        self._forget_at = forget_at

    def refresh(self) -> None:
        self._list(self._use.running)

    def forget_moved(self, now: float) -> None:
        due = {address for address, forget_at in self._forget_at.items() if forget_at <= now}
        if due:
            self.connections = frozenset(each for each in self.connections if each.address not in due)
        for address in due:
            del self._forget_at[address]

    def _list(self, addresses: frozenset[bytes]) -> None:
        activity = self._kernel.activity(addresses)
        if activity is not None and activity == self._listed_activity:
            return
        kept = {connection for connection in self.connections if connection.address not in self._use.active}
        self.connections = bounded(self._kernel.connections_to(addresses) | kept, self.connections)
        self._listed_activity = activity


# Tickles the clients that a service had on another node. As soon as a client could connect again: when its
# port has a listener, or else when the start has finished. A list that arrives after the start is used at
# once.


class _Round(NamedTuple):
    """Connections that are tickled together."""

    due_at: float
    connections: frozenset[Connection]


class InheritedClients:
    """The peers' connections to the addresses that are active here."""

    def __init__(self, kernel: Kernel) -> None:
        self._kernel = kernel
        self._use = AddressUse()
        self._known: set[Connection] = set()
        self._unserved: set[Connection] = set()  # the known connections that have no rounds yet
        self._rounds: list[_Round] = []

    def follow(self, use: AddressUse, lists_by_node: Mapping[str, Mapping[str, str]]) -> None:
        """Take note of new states, and of the peers' encoded lists."""
        inherited: set[Connection] = set()
        for node, texts in lists_by_node.items():
            # If the peer still runs the service, it may keep the service, and with it the clients.
            for address in use.active.difference(use.up_on_peer.get(node, ())):
                inherited.update(decode(texts, address))
        unserved = self._unserved | (inherited - self._known)
        self._unserved = {connection for connection in unserved if connection.address in use.active}
        self._known = inherited
        self._use = use

    def tickle_due(self, now: float) -> float:
        """Send the tickles that are due; return when to call again."""
        self._plan_rounds(now)
        due_rounds = [each.connections for each in self._rounds if each.due_at <= now]
        self._rounds = [each for each in self._rounds if each.due_at > now]
        due = [each for each in frozenset().union(*due_rounds) if each.address in self._use.active]
        if due:
            self._kernel.tickle(due)
        if self._unserved:
            return now + LISTENER_POLL_S
        return min((each.due_at for each in self._rounds), default=math.inf)

    def _plan_rounds(self, now: float) -> None:
        served = frozenset(connection for connection in self._unserved if connection.address in self._use.up)
        if served != self._unserved:
            served |= self._kernel.with_listener(self._unserved)
        if served:
            self._unserved -= served
            self._rounds += [_Round(now + after_s, served) for after_s in ROUNDS_AFTER_S]


# Follows the connections that a service has left on this node, and those that clients have replaced. A server
# that keeps running, such as that of NFS, keeps its sockets when the address moves. Its client may connect to
# the next node from the same port. If the service then returns, the old socket takes the client's packets and
# rejects their numbers, so that the client gets neither data nor a reset.


class StaleConnections:
    """This node's connections to addresses that have moved to a peer."""

    def __init__(self, kernel: Kernel) -> None:
        self.connections: dict[Connection, int | None] = {}  # each with the cookie of its socket, if any
        self._kernel = kernel
        self._moved: frozenset[bytes] = frozenset()

    def follow(self, use: AddressUse) -> None:
        """Take note of new states. If a service is now up on a peer, list what it has left here."""
        moved = frozenset().union(*use.up_on_peer.values()) - use.running
        if moved - self._moved:
            left = self._kernel.connections_to(moved - self._moved)
            cookies = self._kernel.cookies(left) if left else {}
            if cookies is not None:
                self.connections.update({connection: cookies.get(connection) for connection in left})
        self._moved = moved
        away = use.configured - use.up
        self.connections = {
            connection: cookie
            for connection, cookie in self.connections.items()
            if connection.address in away
        }

    def close_replaced(self, lists_by_node: Mapping[str, Mapping[str, str]]) -> None:
        """Close the connections that a peer lists too. Any other may work again if the service returns."""
        replaced: set[Connection] = set()
        for address in {connection.address for connection in self.connections}:
            for texts in lists_by_node.values():
                replaced |= self.connections.keys() & decode(texts, address)
        if not replaced:
            return
        # If the service is starting here again, a new socket may have the addresses and ports of an old one.
        cookies = self._kernel.cookies(replaced)
        if cookies is None:
            return
        renewed = {
            connection for connection in cookies if cookies[connection] != self.connections[connection]
        }
        self._kernel.close(replaced - renewed)
        for connection in replaced:
            del self.connections[connection]


class ClientExchange(Worker):
    """The thread that sends this node's connections, and tickles those that this node has inherited."""

    def __init__(self, published: PublishedState, runtime_dir: str, kernel: Kernel) -> None:
        self._published = published
        self._runtime_dir = runtime_dir
        self._own = OwnClients(kernel)
        self._inherited = InheritedClients(kernel)
        self._stale = StaleConnections(kernel)
        self._use = AddressUse()
        self._refresh_at = 0.0
        self._sent: object = None  # the contents of this node's document; None before the first
        self._has_news = False
        super().__init__("clients")
        self.documents = Documents(self.wake, CLIENTS_TOPIC)

    def wake(self) -> None:
        self._has_news = True
        super().wake()

    def take_news(self, state: NodeState, holdings: Mapping[str, Sequence[Holding]], now: float) -> None:
        """Take note of the services' states and addresses, and of the lists that have arrived."""
        self._use = address_use(state, addresses_by_svcname(holdings, all_records(self._runtime_dir)))
        self._stale.follow(self._use)
        received = self.documents.received() if self._use.active or self._stale.connections else {}
        lists = {node: document.get("connections", {}) for node, (_, document) in received.items()}
        self._stale.close_replaced(lists)
        self._inherited.follow(self._use, lists)
        self._own.follow(self._use, now)

    def do_due_work(self, state: NodeState, now: float) -> float:
        """Tickle, refresh and send what is due; return when to call again."""
        tickle_at = self._inherited.tickle_due(now)
        began_cpu_s = time.thread_time()
        is_refresh_due = bool(self._use.running) and now >= self._refresh_at
        # If each list replaced the last one on its way, a slow link would never complete any.
        if is_refresh_due and self.documents.is_sent():
            self._own.refresh()
        self._own.forget_moved(now)
        self._publish(state)
        if is_refresh_due:
            pause_s = REFRESH_PER_CPU_S * (time.thread_time() - began_cpu_s)
            self._refresh_at = now + min(max(REFRESH_S, pause_s), REFRESH_MAX_S)
        return min(tickle_at, self._own.due_at, self._refresh_at if self._use.running else math.inf)

    def _publish(self, state: NodeState) -> None:
        connections = self._own.connections
        if self._sent is None and not connections:
            return  # after a crash of this node, its peers may still need the list of the last daemon
        # This value changes when a peer returns, so that the peer gets the list at once.
        receivers = [(peer.incarnation, peer.liveness.value) for peer in state.peers.values()]
        if (connections, receivers) != self._sent:
            self.documents.publish({"connections": encode(connections), "to": receivers})
        self._sent = (connections, receivers)

    def work(self) -> float | None:
        has_news = self._has_news
        if has_news:
            self.pause(SETTLE_S)
            self._has_news = False
        state = self._published.state
        if state is None:
            return None
        if has_news:
            self.take_news(state, self._published.loaded.holdings, boottime())
        due_at = self.do_due_work(state, boottime())
        return None if due_at == math.inf else due_at - boottime()

    def discard(self) -> None:
        self._has_news = True  # the failed round may have taken only a part of them

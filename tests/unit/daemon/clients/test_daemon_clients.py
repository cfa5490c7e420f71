"""A node sends the list of its services' connections, and the next node tickles them."""

import ipaddress
import math
import random
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.clients.connection_list import CONNECTIONS_MAX, bounded, decode, encode
from opensvc_hb.daemon.clients.exchange import (
    KEPT_S,
    REFRESH_MAX_S,
    ROUNDS_AFTER_S,
    ClientExchange,
    addresses_by_svcname,
)
from opensvc_hb.links.wire.documents import Documents
from opensvc_hb.linux.network.addresses import IpRecord
from opensvc_hb.linux.network.connections import Connection
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.core_builders import make_config, make_entry, make_instance, make_node, make_peer

ADDRESS = bytes([192, 0, 2, 50])
HOLDINGS = {"svc1": [Holding(HoldingKind.ADDRESS, "192.0.2.50 on eth0")]}
FIRST = Connection(ADDRESS, 6379, bytes([192, 0, 2, 60]), 40_000)
SECOND = FIRST._replace(port=80)


class FakeKernel:
    def __init__(self):
        self.connections = set()
        self.listening_ports = set()
        self.cookie = 1
        self.listings = 0
        self.tickled = []

    def activity(self, _addresses):
        return frozenset(self.connections)

    def connections_to(self, addresses):
        self.listings += 1
        return {connection for connection in self.connections if connection.address in addresses}

    def cookies(self, connections):
        if self.cookie is None:
            return None
        return dict.fromkeys(self.connections & connections, self.cookie)

    def with_listener(self, connections):
        return {connection for connection in connections if connection.port in self.listening_ports}

    def close(self, connections):
        self.connections -= connections

    def tickle(self, connections):
        self.tickled.append(set(connections))


class Node:
    def __init__(self, name, incarnation=1):
        self.config = make_config(name)
        self.kernel = FakeKernel()
        self.exchange = ClientExchange(None, "/nonexistent", self.kernel)
        self.beat = SimpleNamespace(sender=name, incarnation=incarnation, sequence=0)
        self.now = 0.0
        self.sees(State.STOPPED, State.STOPPED)

    def sees(self, own_state, peer_state, **peer_fields):
        peer = make_peer(self.config, [make_entry(peer_state)], **peer_fields)
        self.state = make_node(self.config, [make_instance(own_state)], peer)
        self.wakes()

    def wakes(self):
        self.exchange.take_news(self.state, HOLDINGS, self.now)
        self.waits(0)

    def waits(self, seconds=REFRESH_MAX_S):
        self.now += seconds
        self.due_at = self.exchange.do_due_work(self.state, self.now)

    def sends_to(self, other, beats=2, room_bytes=1000):
        for _ in range(beats):
            self.beat.sequence += 1
            piece = next(self.exchange.documents.pieces(0, self.beat, room_bytes), None)
            if piece:
                other.exchange.documents.add_piece(self.beat, piece)
                other.wakes()

    def takes_over(self):
        self.sees(State.STARTED, State.STARTED, liveness=Liveness.UNPROVEN)


@pytest.fixture
def spare():
    return Node("deb2")


@pytest.fixture
def owner(spare):
    """A node that runs the service with one client, and has sent the list to the spare node."""
    node = Node("deb1")
    node.kernel.connections = {FIRST, FIRST._replace(address=bytes([192, 0, 2, 1]))}
    node.sees(State.STARTED, State.STOPPED)
    node.sends_to(spare)
    return node


def test_spare_node_sleeps_until_its_start_and_then_tickles_a_few_times(owner, spare):
    assert (spare.due_at, spare.kernel.listings, spare.kernel.tickled) == (math.inf, 0, [])
    spare.takes_over()
    while spare.now < 2 * ROUNDS_AFTER_S[-1]:
        spare.waits(0.5)
        spare.wakes()
    assert spare.kernel.tickled == [{FIRST}] * len(ROUNDS_AFTER_S)


def test_idle_owner_lists_and_sends_nothing_new(owner):
    """A listing is expensive, so unchanged counters spare it."""
    document = owner.exchange.documents.own
    owner.waits()
    owner.wakes()
    assert owner.kernel.listings == 1
    assert owner.exchange.documents.own == document


def test_closed_connection_leaves_the_list(owner, spare):
    owner.kernel.connections = set()
    owner.waits()
    owner.sends_to(spare)
    spare.takes_over()
    assert spare.kernel.tickled == []


def test_during_a_long_start_a_client_is_tickled_when_its_port_listens(owner, spare):
    """An earlier reset would only lead to a refused connection."""
    spare.sees(State.STARTING, State.STOPPED)
    assert spare.kernel.tickled == []
    spare.kernel.listening_ports = {FIRST.port}
    spare.waits(spare.due_at - spare.now)
    assert spare.kernel.tickled == [{FIRST}]


def test_stop_keeps_vanished_connections_and_adds_the_newest(owner, spare):
    """If the cable is out, the client of a closed socket still waits."""
    owner.kernel.connections = {SECOND}
    owner.sees(State.STOPPED, State.STOPPED)
    owner.waits(2 * KEPT_S)
    owner.sends_to(spare)
    spare.sees(State.STARTED, State.STOPPED)
    assert spare.kernel.tickled == [{FIRST, SECOND}]


def test_list_that_arrives_after_the_start_is_used_at_once(owner, spare):
    owner.kernel.connections.add(SECOND)
    owner.sees(State.STOPPED, State.STOPPED)
    spare.sees(State.STARTED, State.STOPPED)
    owner.sends_to(spare)
    assert spare.kernel.tickled == [{FIRST}, {SECOND}]


def test_former_owner_forgets_its_clients_after_the_service_has_run_elsewhere(owner, spare):
    owner.sees(State.STOPPED, State.STARTED)
    owner.waits(KEPT_S)
    owner.sends_to(spare)
    spare.takes_over()
    assert (owner.due_at, spare.kernel.tickled) == (math.inf, [])


def test_in_a_split_brain_clients_are_tickled_only_when_their_node_has_yielded(owner, spare):
    """A reset would be in vain if the other node keeps the service."""
    spare.sees(State.STARTED, State.STARTED)
    assert spare.kernel.tickled == []
    spare.sees(State.STARTED, State.STOPPED)
    assert spare.kernel.tickled == [{FIRST}]


@pytest.mark.parametrize("state_at_arrival", [State.STOPPED, State.STARTING])
def test_former_owner_closes_only_the_connections_that_the_new_owner_has_too(owner, spare, state_at_arrival):
    owner.kernel.connections = {FIRST, SECOND}
    owner.sees(State.STOPPED, State.STARTED)
    owner.sees(state_at_arrival, State.STOPPED)
    spare.kernel.connections = {FIRST}
    spare.sees(State.STARTED, State.STOPPED)
    spare.sends_to(owner)
    assert owner.kernel.connections == {SECOND}


def test_late_list_closes_no_new_socket_that_has_the_ports_of_an_old_one(owner, spare):
    owner.sees(State.STOPPED, State.STARTED)
    owner.sees(State.STARTING, State.STOPPED)
    owner.kernel.cookie += 1
    spare.kernel.connections = {FIRST}
    spare.sees(State.STARTED, State.STOPPED)
    spare.sends_to(owner)
    assert FIRST in owner.kernel.connections


def test_old_socket_is_closed_only_when_the_kernel_identifies_it(owner, spare):
    owner.sees(State.STOPPED, State.STARTED)
    cookie = owner.kernel.cookie
    owner.kernel.cookie = None
    spare.kernel.connections = {FIRST}
    spare.sees(State.STARTED, State.STOPPED)
    spare.sends_to(owner)
    assert FIRST in owner.kernel.connections
    owner.kernel.cookie = cookie
    owner.wakes()
    assert FIRST not in owner.kernel.connections


@pytest.mark.parametrize("has_moved", [False, True])
def test_node_on_which_the_service_is_up_closes_no_connection(owner, spare, has_moved):
    if has_moved:
        owner.sees(State.STOPPED, State.STARTED)
    owner.sees(State.STARTED, State.STARTED)
    spare.kernel.connections = {FIRST}
    spare.sees(State.STARTED, State.STARTED)
    spare.sends_to(owner)
    assert FIRST in owner.kernel.connections


def test_stop_ends_the_tickles(owner, spare):
    """The address may be on another node by the next round."""
    spare.takes_over()
    spare.sees(State.STOPPING, State.STOPPED)
    spare.waits()
    assert spare.kernel.tickled == [{FIRST}]


def test_owner_that_reboots_before_the_takeover_does_not_erase_its_list(owner, spare):
    """A takeover without a guard waits for the dead node's return."""
    Node("deb1", incarnation=2).sends_to(spare)
    spare.sees(State.STARTED, State.STOPPED)
    assert spare.kernel.tickled == [{FIRST}]


def test_restarted_spare_node_gets_the_list_at_once(owner):
    """An unchanged document would be repeated only after a minute."""
    restarted = Node("deb2")
    owner.sees(State.STARTED, State.STOPPED, incarnation=99)
    owner.sends_to(restarted)
    restarted.takes_over()
    assert restarted.kernel.tickled == [{FIRST}]


def test_slow_link_completes_a_list_although_the_connections_keep_changing(owner, spare):
    for client_port in range(20):
        owner.kernel.connections = {SECOND, SECOND._replace(client_port=client_port)}
        owner.waits()
        owner.sends_to(spare, beats=1, room_bytes=30)
    spare.takes_over()
    assert SECOND in spare.kernel.tickled[0]


def test_longest_list_fits_a_document_and_keeps_quiet_services_and_old_connections():
    """Random IPv6 addresses and ports are the worst case for the compression."""
    chance = random.Random(1)
    busy = [
        Connection(bytes(16), chance.getrandbits(16), chance.randbytes(16), chance.getrandbits(16))
        for _ in range(CONNECTIONS_MAX + 2000)
    ]
    chosen = bounded({*busy, FIRST}, listed=set(busy[:100]))
    assert len(chosen) == CONNECTIONS_MAX
    assert chosen >= {*busy[:100], FIRST}
    texts = encode(chosen)
    assert Documents().publish(texts)
    assert set(decode(texts, bytes(16))) == chosen - {FIRST}


@pytest.mark.parametrize("text", ["A", "AAAA", 7, None, "é"])
def test_malformed_list_names_no_connection(text):
    """An error would keep the clients of all other addresses waiting."""
    assert decode({ADDRESS.hex(): text}, ADDRESS) == []


@pytest.mark.parametrize("name", ["192.0.2.50", "192.0.2.50 on eth0", "web.example.com on eth0"])
def test_address_is_found_in_the_holdings_of_each_agent(name):
    """An installed agent names no interface, and the embedded one may name a host."""
    record = IpRecord("web.example.com", ipaddress.ip_address(ADDRESS), "eth0")
    assert addresses_by_svcname({"web": [Holding(HoldingKind.ADDRESS, name)]}, [record]) == {"web": {ADDRESS}}

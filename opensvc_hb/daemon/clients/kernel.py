"""All that this folder asks of the kernel. A failure is logged once, and never names a client."""

import itertools
import logging
from collections.abc import Iterable, Set

from opensvc_hb.daemon.clients.connection_list import by_address
from opensvc_hb.linux.network.addresses import read_network
from opensvc_hb.linux.network.connections import (
    Connection,
    activity_counters,
    close_sockets,
    socket_connections,
    sockets_of,
)
from opensvc_hb.linux.network.conntrack import forget_connections, translated_connections
from opensvc_hb.linux.network.sockets import IPV4_BYTES, TcpState, tcp_sockets
from opensvc_hb.linux.network.tickle import tickle

log = logging.getLogger("daemon")

EXAMINED_MAX = 100_000  # the most sockets, and the most translated connections, that one listing examines


class Kernel:
    """The connections of this node."""

    def __init__(self) -> None:
        self._logged: set[str] = set()

    def activity(self, addresses: Set[bytes]) -> object | None:
        """Return a value that changes if `connections_to` may have changed; None if that is unknown."""
        return activity_counters(with_ipv6=any(len(address) != IPV4_BYTES for address in addresses))

    def connections_to(self, addresses: Set[bytes]) -> set[Connection]:
        found = set()
        listings = {"sockets": socket_connections(), "published ports' clients": translated_connections()}
        for subject, listing in listings.items():
            try:
                for connection in itertools.islice(listing, EXAMINED_MAX):
                    if connection.address in addresses and connection.client_address != connection.address:
                        found.add(connection)
            except OSError as error:
                self._warn(f"the kernel does not list the {subject}", error)
        return found

    def cookies(self, connections: Set[Connection]) -> dict[Connection, int] | None:
        """Return the kernel's unique number for each connection that has a socket; None if unknown."""
        try:
            return {connection: found.cookie for connection, found in sockets_of(connections).items()}
        except OSError as error:
            self._warn("the kernel does not list the sockets", error)
            return None

    def with_listener(self, connections: Iterable[Connection]) -> set[Connection]:
        """Return the connections whose address is on this node, and whose port has a listener."""
        try:
            present = _interface_by_address()
            listeners = list(tcp_sockets([TcpState.LISTEN]))
        except OSError as error:
            self._warn("the kernel does not list the sockets", error)
            return set()
        served: set[Connection] = set()
        for address, group in by_address(connections).items():
            if address in present:
                ports = {each.port for each in listeners if each.address == address or not any(each.address)}
                served.update(connection for connection in group if connection.port in ports)
        return served

    def tickle(self, connections: Iterable[Connection]) -> None:
        """Tickle the connections whose address is on this node."""
        present = _interface_by_address()
        groups = [group for address, group in by_address(connections).items() if address in present]
        for group in sorted(groups, key=len):  # a busy service must not delay a quiet one
            try:
                tickle(group, present[group[0].address])
            except OSError as error:
                self._warn("the kernel refuses a raw socket", error)

    def close(self, connections: Set[Connection]) -> None:
        """Close the sockets of dead connections, and have the packet filter forget them."""
        for remove in (close_sockets, forget_connections):
            try:
                remove(connections)
            except OSError as error:
                self._warn("the kernel does not close the old connections of a service that has moved", error)

    def _warn(self, problem: str, error: OSError) -> None:
        if problem not in self._logged:
            self._logged.add(problem)
            log.warning("waiting clients may not learn of a move: %s: %s", problem, error)


def _interface_by_address() -> dict[bytes, int]:
    network = read_network()
    indexes = {interface.name: interface.index for interface in network.interfaces}
    return {entry.address.packed: indexes.get(entry.interface, 0) for entry in network.addresses}

"""Routes the replies of an address to its own gateway, by a routing table that only this address uses.

The node's own routes stay as they are, and its specific ones still come first. The kernel drops the table's
route when the interface goes down, and keeps the address. So each status of the running service sets the
route again.
"""

import zlib
from typing import NamedTuple

from opensvc_hb.agent.resource import ResourceContext
from opensvc_hb.linux.network.addresses import Address, NetState, in_subnet
from opensvc_hb.node.state_file import StateFile

from .._commands import os_errors_as, require_ok

IP_LIMIT_S = 10.0
_PRIORITY = 32000  # before the main table's rule, and after those that an administrator usually adds
_FIRST_TABLE = 1 << 24


class GatewayRoute(NamedTuple):
    """The route of one address."""

    address: str
    interface: str
    gateway: str

    @property
    def _ip(self) -> list[str]:
        return ["ip", "-6" if ":" in self.address else "-4"]

    @property
    def _table(self) -> str:
        return str(_FIRST_TABLE + zlib.crc32(self.address.encode()) % _FIRST_TABLE)

    def _rules(self) -> dict[int, list[str]]:
        source = ["from", self.address, "lookup"]
        return {
            _PRIORITY: [*source, "main", "suppress_prefixlength", "0"],
            _PRIORITY + 1: [*source, self._table],
        }

    def add(self, context: ResourceContext) -> None:
        """Add what is missing; raises ActionError."""
        route = ["default", "via", self.gateway, "dev", self.interface, "onlink", "table", self._table]
        require_ok(context.run([*self._ip, "route", "replace", *route], IP_LIMIT_S))
        listed = require_ok(context.run([*self._ip, "rule", "show"], IP_LIMIT_S)).stdout.split("\n")
        for priority, rule in self._rules().items():
            if not any(line.split()[:3] == [f"{priority}:", "from", self.address] for line in listed):
                require_ok(context.run([*self._ip, "rule", "add", "pref", str(priority), *rule], IP_LIMIT_S))

    def remove(self, context: ResourceContext) -> None:
        """A part may be gone already, and a rule without its address does nothing."""
        for priority, rule in self._rules().items():
            context.run([*self._ip, "rule", "del", "pref", str(priority), *rule], IP_LIMIT_S)
        context.run([*self._ip, "route", "flush", "table", self._table], IP_LIMIT_S)


def has_own_gateway(network: NetState, address: Address, interface: str) -> bool:
    """In a subnet of the node, the node's routes serve the address, whatever `gateway` says."""
    entries = [
        entry for entry in network.addresses if entry.interface == interface and entry.address != address
    ]
    of_node = [entry for entry in entries if not entry.label.startswith(f"{interface}:")]
    return not any(in_subnet(address, entry) and not entry.is_secondary for entry in of_node)


class KeptRoute:
    """The route that a start has set; the service's file may name another one by the time of the stop."""

    def __init__(self, context: ResourceContext, rid: str) -> None:
        self._context = context
        path = f"{context.runtime}/{context.svcname}.{rid}.gateway"
        self._file = StateFile(path, tuple[str, str, str], as_words=True)

    def set(self, route: GatewayRoute) -> None:
        if self._file.read(None) != route:
            self.remove()
        self._context.info(f"route the replies of {route.address} via {route.gateway}")
        with os_errors_as(f"cannot write {self._file.path}"):
            self._file.write(route)
        route.add(self._context)

    def restore(self) -> None:
        fields = self._file.read(None)
        if fields:
            GatewayRoute(*fields).add(self._context)

    def remove(self) -> None:
        fields = self._file.read(None)
        if fields:
            self._file.remove()
            GatewayRoute(*fields).remove(self._context)

"""Which other host has or wants an address, and does that prevent taking it?

The kernel of a hung node still answers. Once that node is proven to run no service, its answer is ignored.
For this the nodes exchange the hardware addresses of their interfaces.
An answer from any other host prevents the start, and the host is named. That includes a router that answers
for every address (proxy ARP), and a switch that keeps probing for an address without taking it.
"""

from __future__ import annotations

from typing import Dict, FrozenSet, NamedTuple, Optional, Sequence

from opensvc_hb.agent.resource import ResourceContext
from opensvc_hb.linux.addresses import Address, Interface, Snapshot, subnet_of

from ._network import KernelNetwork
from ._probe import PING, OtherHost, Probe

# Offsets from the end of a subnet. A host that also answers for both addresses is taken to answer for all.
UNLIKELY_HOSTS = (5, 23)


class Node(NamedTuple):
    """The node that has a hardware address: proven to be gone, leaving, or possibly running services."""

    name: str
    is_gone: bool
    leaves: bool = False


def leaving_cards(context: ResourceContext) -> FrozenSet[str]:
    return frozenset(card for card, node in _nodes_by_card(context).items() if node.leaves)


def objection(
    network: KernelNetwork,
    context: ResourceContext,
    here: Snapshot,
    interface: Interface,
    address: Address,
    beside: Sequence[Probe] = (),
) -> str:
    """Probe for an address; return why it cannot be taken, or "" while the probe keeps listening."""
    other = network.other_host(here, interface, address, beside=beside)
    if other is None:
        return ""
    if other.name == PING:  # its ARP reply follows a moment later
        other = network.other_host(here, interface, address, frozenset()) or other
    context.info(f"{address} is {other}")
    nodes = _nodes_by_card(context)
    known = nodes.get(other.name)
    if known is not None and known.is_gone:
        gone = frozenset(card for card, node in nodes.items() if node.is_gone)
        context.info(f"that is {known.name}, which is gone: its card may answer on, and has no right to it")
        other = network.other_host(here, interface, address, gone)
        if other is None:
            return ""
        context.info(f"{address} is {other}, too")
        known = nodes.get(other.name)
    if not other.has_it:
        who = "a switch that probes, if it never takes it" if known is None else known.name
        return f"{address} is {other}: {who}"
    if known is not None:
        return f"{address} is already up on another host: {known.name} ({other.name})"
    if _answers_for_all(network, here, interface, address, other):
        return (
            f"{address} is {other}, and so are addresses that nobody has: that is a router with proxy ARP, "
            f"to be turned off there for the network of {interface.name}"
        )
    strange = ", which is none of this cluster's nodes" if nodes and other.name != PING else ""
    return f"{address} is already up on another host: {other.name}{strange}"


def _nodes_by_card(context: ResourceContext) -> Dict[str, Node]:
    """Return the other nodes by hardware address, as the daemon knows them."""
    answer = context.ask_daemon({"request": "instance", "service": context.svcname})
    cards = answer.get("cards", {})
    return {
        card: Node(str(known["node"]), bool(known["gone"]), bool(known.get("leaves")))
        for card, known in cards.items()
    }


def _answers_for_all(
    network: KernelNetwork, here: Snapshot, interface: Interface, address: Address, other: OtherHost
) -> bool:
    """Tell whether a host also answers for probably unused addresses, as with proxy ARP."""
    beside = (subnet_of(held) for held in here.addresses if held.interface == interface.name)
    around = next((subnet for subnet in beside if address in subnet), None)
    if around is None or around.num_addresses <= 2 * max(UNLIKELY_HOSTS):
        return False
    for place in UNLIKELY_HOSTS:
        nobodys = around.broadcast_address - place
        answer: Optional[OtherHost] = None
        if not here.holding(nobodys) and nobodys != address:
            answer = network.other_host(here, interface, nobodys)
            network.heard_since(nobodys)
        if answer is None or answer.name != other.name:
            return False
    return True

"""Is this the node's own address, which somebody configured for a service by mistake?

A stop would take the node off the network. An address that a service took is known by its record, and by its
label (DEV:N, which the OpenSVC agents also give).

An address with neither is the node's if it has a limited lifetime, or if the hosts file has it for the node's
name. It is not the node's if another address of its subnet was there before it. Otherwise it is the node's,
unless a release that wrote no records has started the service since the boot.
"""

from __future__ import annotations

import ipaddress
from pathlib import Path
from typing import FrozenSet, List, Optional, Tuple

from opensvc_hb.linux.addresses import Address, InterfaceAddress, Snapshot, is_beside
from opensvc_hb.linux.kernel_files import text_of


def why_the_nodes(
    place: InterfaceAddress, network: Snapshot, node: str, hosts: Path, was_started: bool
) -> str:
    """Return why an unrecorded address is the node's own; "" if it may be the service's."""
    interface = network.interface(place.interface)
    if interface is not None and interface.is_loopback:
        return "every host has it" if place.address.is_loopback else ""
    if place.label.startswith(f"{place.interface}:"):
        return ""
    if place.expires:
        return "it was given to the node for a time, as by DHCP"
    if place.address in _addresses_of_node(node, hosts):
        return f"{hosts} has it for {node}"
    if was_started or place.is_secondary or (place.address.version == 6 and _has_neighbour(place, network)):
        return ""
    return f"{place.interface} had it before this service was ever started here"


def _has_neighbour(place: InterfaceAddress, network: Snapshot) -> bool:
    return any(
        held.interface == place.interface and held.address != place.address and is_beside(held.address, place)
        for held in network.addresses
        if held.address.version == place.address.version
    )


def hosts_of(name: str, hosts: Path) -> List[Address]:
    """Return the addresses that a hosts(5) file gives a name, in its order."""
    return [address for address, names in _rows(hosts) if name.lower() in names]


def _addresses_of_node(node: str, hosts: Path) -> List[Address]:
    """Return the addresses of the node's name, with and without its domain."""
    short = node.lower().partition(".")[0]
    rows = _rows(hosts)
    return [address for address, names in rows if short in (name.partition(".")[0] for name in names)]


def _rows(hosts: Path) -> List[Tuple[Address, FrozenSet[str]]]:
    rows = [line.partition("#")[0].lower().split() for line in text_of(hosts).splitlines()]
    found = [(parsed(row[0]), frozenset(row[1:])) for row in rows if row]
    return [(address, names) for address, names in found if address is not None]


def parsed(text: str) -> Optional[Address]:
    """Parse an IP address; None for any other text, and for an IPv4-mapped IPv6 address."""
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        return None
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped is not None:
        return None
    return address

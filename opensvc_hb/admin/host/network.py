"""Which addresses does this node have? Changes nothing."""

from __future__ import annotations

from typing import NamedTuple

from opensvc_hb.linux.network.addresses import read_network


class Address(NamedTuple):
    """An address of a node."""

    interface: str
    address: str
    prefix_length: int
    expires: bool = False  # the address has a limited lifetime (DHCP)


def addresses_here() -> list[Address]:
    """Return the addresses by which other machines could reach this one, in the kernel's order."""
    network_info = read_network()
    usable_interfaces = {nic.name for nic in network_info.interfaces if nic.is_up and not nic.is_loopback}
    return [
        Address(address.interface, str(address.address), address.prefix_length, address.expires)
        for address in sorted(network_info.addresses, key=lambda address: address.is_secondary)
        if address.interface in usable_interfaces and not address.address.is_link_local
    ]

"""Which addresses does this node have, on which interfaces, and which of them were added for a service?

The kernel lists the addresses. Each resource writes a record in the runtime directory before it adds one, so
that a crash loses none: a name, or the service's file, may mean another address by now.
"""

from __future__ import annotations

import contextlib
import functools
import ipaddress
import socket
from dataclasses import dataclass
from pathlib import Path
from typing import Iterator, Optional, Tuple, Union

from opensvc_hb.linux import netlink
from opensvc_hb.linux.kernel_files import names_in

Address = Union[ipaddress.IPv4Address, ipaddress.IPv6Address]

IFF_UP = 0x1
IFF_LOOPBACK = 0x8
IFF_NOARP = 0x80
IFF_LOWER_UP = 0x10000
ARPHRD_ETHER = 1
IFA_F_SECONDARY = 0x01
IFA_F_PERMANENT = 0x80

# The suffix of the folder SVC.addresses in the runtime directory, which has a record for each resource.
_NOTES = ".addresses"


@dataclass(frozen=True)
class Interface:
    """A network interface."""

    index: int
    name: str
    is_up: bool  # administratively up; says nothing about the cable
    is_loopback: bool
    has_arp: bool  # an Ethernet interface that resolves addresses
    mac: bytes
    has_carrier: bool = True  # the cable, or the underlying interface, has a link
    is_port: bool = False  # a port of a bridge or a bond, which answers ARP instead of the port


@dataclass(frozen=True)
class InterfaceAddress:
    """An address on an interface."""

    interface: str
    address: Address
    prefix_length: int
    is_secondary: bool  # the kernel removes the address together with the subnet's primary address
    label: str = ""  # the IPv4 label; by default the interface's name
    expires: bool = False  # the address has a lifetime, from DHCP or a router

    def __str__(self) -> str:
        return f"{self.address} on {self.interface}"


def subnet_of(held: InterfaceAddress) -> Union[ipaddress.IPv4Network, ipaddress.IPv6Network]:
    return ipaddress.ip_network(f"{held.address}/{held.prefix_length}", strict=False)


def is_beside(address: Address, held: InterfaceAddress) -> bool:
    host_bits = held.address.max_prefixlen - held.prefix_length
    is_alike = address.version == held.address.version
    return is_alike and int(address) >> host_bits == int(held.address) >> host_bits


@dataclass(frozen=True)
class Snapshot:
    """All interfaces and addresses at one moment, in the kernel's order."""

    interfaces: Tuple[Interface, ...]
    addresses: Tuple[InterfaceAddress, ...]

    def interface(self, name: str) -> Optional[Interface]:
        return next((interface for interface in self.interfaces if interface.name == name), None)

    def holding(self, address: Address) -> Tuple[InterfaceAddress, ...]:
        return tuple(held for held in self.addresses if held.address == address)

    def place(self, address: Address, interface: str) -> Optional[InterfaceAddress]:
        return next((held for held in self.holding(address) if held.interface == interface), None)


CARDS_MAX = 16
CARD_BYTES = 6


def cards_of(network: Snapshot) -> bytes:
    """Return the concatenated MAC addresses that may answer for this node, the likely ones first."""
    speaking = {
        held.interface
        for held in network.addresses
        if not (held.address.is_link_local or held.address.is_loopback)
    }
    # Linux answers for its addresses on each interface that is up, even on one without an address.
    answering = [
        each
        for each in network.interfaces
        if each.has_arp and (each.name in speaking or (each.is_up and not each.is_port))
    ]
    cards = dict.fromkeys(each.mac for each in sorted(answering, key=lambda each: each.name not in speaking))
    return b"".join([card for card in cards if len(card) == CARD_BYTES][:CARDS_MAX])


def read_network(within_s: float = netlink.ANSWER_WITHIN_S) -> Snapshot:
    interfaces = tuple(
        Interface(
            index=index,
            name=known.get(netlink.IFLA_IFNAME, b"").rstrip(b"\0").decode(errors="replace"),
            is_up=bool(flags & IFF_UP),
            is_loopback=bool(flags & IFF_LOOPBACK),
            has_arp=kind == ARPHRD_ETHER and not flags & IFF_NOARP,
            mac=known.get(netlink.IFLA_ADDRESS, b""),
            has_carrier=bool(flags & IFF_LOWER_UP),
            is_port=netlink.IFLA_MASTER in known,
        )
        for index, flags, kind, known in netlink.links(within_s)
    )
    names = {interface.index: interface.name for interface in interfaces}
    found = (_held(body, names.get(netlink.index_in(body), "")) for body in netlink.raw_addresses(within_s))
    return Snapshot(interfaces, tuple(held for held in found if held is not None))


@functools.lru_cache(maxsize=4096)
def _held(body: bytes, interface: str) -> Optional[InterfaceAddress]:
    """Parse a netlink address message; cached, because the messages rarely change."""
    family, _index, length, flags, known = netlink.address_in(body)
    if family not in (socket.AF_INET, socket.AF_INET6):
        return None
    return InterfaceAddress(
        interface=interface,
        address=ipaddress.ip_address(known.get(netlink.IFA_LOCAL) or known[netlink.IFA_ADDRESS]),
        prefix_length=length,
        is_secondary=family == socket.AF_INET and bool(flags & IFA_F_SECONDARY),
        label=known.get(netlink.IFA_LABEL, b"").rstrip(b"\0").decode(errors="replace"),
        expires=not flags & IFA_F_PERMANENT,
    )


@dataclass(frozen=True)
class TakenAddress:
    """The record of an address that was added for a resource."""

    name: str  # as written in the service's file then: an address or a host name
    address: Address
    interface: str
    is_here: bool = True  # False once the address was released
    at: float = 0.0  # when the address was announced, in clock seconds

    def __str__(self) -> str:
        return f"{self.address} on {self.interface}"


def note_of(runtime: str, svcname: str, rid: str) -> Path:
    return Path(runtime) / f"{svcname}{_NOTES}" / rid


def read_note(path: Path) -> Optional[TakenAddress]:
    """Read the record of a taken address; None if it is missing or incomplete."""
    try:
        name, address, interface, is_here, at = path.read_text(encoding="utf-8").split()
        return TakenAddress(name, ipaddress.ip_address(address), interface, is_here == "here", float(at))
    except (OSError, ValueError):
        return None


def write_note(path: Path, taken: TakenAddress) -> None:
    """Record a taken address; raises OSError. No fsync: a power cut also removes the address."""
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f".{path.name}.new")
    state = "here" if taken.is_here else "gone"
    new.write_text(f"{taken.name} {taken.address} {taken.interface} {state} {taken.at}\n", encoding="utf-8")
    new.rename(path)


def remove_note(path: Path) -> None:
    with contextlib.suppress(OSError):
        path.unlink()
        path.parent.rmdir()


def all_notes(runtime: str) -> Iterator[TakenAddress]:
    for folder in names_in(runtime):
        if not folder.endswith(_NOTES):
            continue
        for rid in names_in(f"{runtime}/{folder}"):
            taken = None if rid.startswith(".") else read_note(Path(runtime, folder, rid))
            if taken is not None:
                yield taken

"""Lists this node's addresses with their interfaces, and those that were added for a service.

The kernel lists the addresses. Each resource writes a record in the runtime directory before it adds one, so
that a crash loses none: a name, or the service's file, may mean another address by now.
"""

import contextlib
import functools
import ipaddress
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.network import netlink
from opensvc_hb.linux.readings import shared
from opensvc_hb.node.state_file import StateFile

Address = ipaddress.IPv4Address | ipaddress.IPv6Address

IFF_UP = 0x1
IFF_LOOPBACK = 0x8
IFF_NOARP = 0x80
IFF_LOWER_UP = 0x10000
ARPHRD_ETHER = 1
IFA_F_SECONDARY = 0x01
IFA_F_PERMANENT = 0x80

# The suffix of the folder SVC.addresses in the runtime directory, which has a record for each resource.
_RECORDS_SUFFIX = ".addresses"


@dataclass(frozen=True)
class Interface:
    """A network interface."""

    index: int
    name: str
    is_up: bool  # administratively up; says nothing about the cable
    is_loopback: bool
    has_arp: bool  # True for an Ethernet interface that uses ARP
    mac: bytes
    has_carrier: bool = True  # the cable, or the underlying interface, has a link
    is_port: bool = False  # True for a bridge or bond port; its master answers ARP for it


@dataclass(frozen=True)
class InterfaceAddress:
    """An address on an interface."""

    interface: str
    address: Address
    prefix_length: int
    is_secondary: bool  # the kernel removes the address together with the subnet's primary address
    label: str = ""  # the IPv4 label; by default the interface's name
    expires: bool = False  # True if the address has a limited lifetime, set by DHCP or a router

    def __str__(self) -> str:
        return f"{self.address} on {self.interface}"


def subnet_of(ip_entry: InterfaceAddress) -> ipaddress.IPv4Network | ipaddress.IPv6Network:
    return ipaddress.ip_network(f"{ip_entry.address}/{ip_entry.prefix_length}", strict=False)


def in_subnet(address: Address, ip_entry: InterfaceAddress) -> bool:
    host_bits = ip_entry.address.max_prefixlen - ip_entry.prefix_length
    same_family = address.version == ip_entry.address.version
    return same_family and int(address) >> host_bits == int(ip_entry.address) >> host_bits


@dataclass(frozen=True)
class NetState:
    """All interfaces and addresses at one moment, in the kernel's order."""

    interfaces: tuple[Interface, ...]
    addresses: tuple[InterfaceAddress, ...]

    def interface(self, name: str) -> Interface | None:
        return next((interface for interface in self.interfaces if interface.name == name), None)

    def entries_of(self, address: Address) -> tuple[InterfaceAddress, ...]:
        return self._entries_by_address.get(address, ())

    @functools.cached_property
    def _entries_by_address(self) -> dict[Address, tuple[InterfaceAddress, ...]]:
        entries: dict[Address, tuple[InterfaceAddress, ...]] = {}
        for entry in self.addresses:
            entries[entry.address] = (*entries.get(entry.address, ()), entry)
        return entries

    def is_advertised(self, entry: InterfaceAddress) -> bool:
        """Tell whether an address draws clients to this node, whichever interface it was meant for.

        Servers behind a load balancer keep its address on `lo` or on a dummy interface, which have no ARP.
        """
        interface = self.interface(entry.interface)
        return interface is not None and interface.has_arp and not entry.address.is_link_local

    def entry_on(self, address: Address, interface: str) -> InterfaceAddress | None:
        return next((entry for entry in self.entries_of(address) if entry.interface == interface), None)


def has_secondaries(network: NetState, ip_entry: InterfaceAddress) -> bool:
    """Tell whether the kernel would delete other addresses of the subnet with this one."""
    if ip_entry.address.version != 4 or ip_entry.is_secondary:
        return False
    return any(
        entry.is_secondary
        and entry.interface == ip_entry.interface
        and entry.prefix_length == ip_entry.prefix_length
        and in_subnet(entry.address, ip_entry)
        for entry in network.addresses
    )


MAC_ADDRESSES_MAX = 16
MAC_BYTES = 6


def mac_addresses_of(network: NetState) -> bytes:
    """Return the concatenated MAC addresses that may answer for this node, the likely ones first."""
    routable = (ip for ip in network.addresses if not (ip.address.is_link_local or ip.address.is_loopback))
    nics_with_ip = {ip_entry.interface for ip_entry in routable}
    # Linux answers for its addresses on each interface that is up, even on one without an address.
    arp_nics = (nic for nic in network.interfaces if nic.has_arp)
    live_nics = [nic for nic in arp_nics if nic.name in nics_with_ip or (nic.is_up and not nic.is_port)]
    macs = dict.fromkeys(nic.mac for nic in sorted(live_nics, key=lambda nic: nic.name not in nics_with_ip))
    return b"".join([mac for mac in macs if len(mac) == MAC_BYTES][:MAC_ADDRESSES_MAX])


@shared
def read_network(within_s: float = netlink.REPLY_LIMIT_S) -> NetState:
    interfaces = tuple(
        Interface(
            index=index,
            name=netlink.link_name(attributes),
            is_up=bool(flags & IFF_UP),
            is_loopback=bool(flags & IFF_LOOPBACK),
            has_arp=hardware_type == ARPHRD_ETHER and not flags & IFF_NOARP,
            mac=attributes.get(netlink.IFLA_ADDRESS, b""),
            has_carrier=bool(flags & IFF_LOWER_UP),
            is_port=netlink.IFLA_MASTER in attributes,
        )
        for index, flags, hardware_type, attributes in netlink.links(within_s)
    )
    ifnames = {interface.index: interface.name for interface in interfaces}
    ips = (_to_ip(body, ifnames.get(netlink.ifindex(body), "")) for body in netlink.raw_addresses(within_s))
    return NetState(interfaces, tuple(ip_entry for ip_entry in ips if ip_entry is not None))


@functools.lru_cache(maxsize=4096)
def _to_ip(message: bytes, interface: str) -> InterfaceAddress | None:
    """Parse a netlink address message; cached, because the messages rarely change."""
    family, _index, prefix_bits, flags, attributes = netlink.parse_address(message)
    if family not in (socket.AF_INET, socket.AF_INET6):
        return None
    return InterfaceAddress(
        interface=interface,
        address=ipaddress.ip_address(attributes.get(netlink.IFA_LOCAL) or attributes[netlink.IFA_ADDRESS]),
        prefix_length=prefix_bits,
        is_secondary=family == socket.AF_INET and bool(flags & IFA_F_SECONDARY),
        label=attributes.get(netlink.IFA_LABEL, b"").rstrip(b"\0").decode(errors="replace"),
        expires=not flags & IFA_F_PERMANENT,
    )


@dataclass(frozen=True)
class IpRecord:
    """The record of an address that was added for a resource."""

    name: str  # the address or host name, as the service's file had it when the address was added
    address: Address
    interface: str
    is_active: bool = True  # False once the address was released
    sent_at: float = 0.0  # when the address was announced to the network, on the boot clock

    def __str__(self) -> str:
        return f"{self.address} on {self.interface}"


def record_path(runtime_dir: str, svcname: str, rid: str) -> Path:
    return Path(runtime_dir) / f"{svcname}{_RECORDS_SUFFIX}" / rid


@shared
def read_record(path: Path) -> IpRecord | None:
    """Read the record of a taken address; None if it is missing or incomplete."""
    try:
        name, address, interface, active_word, sent_at = path.read_text(encoding="utf-8").split()
        return IpRecord(name, ipaddress.ip_address(address), interface, active_word == "here", float(sent_at))
    except (OSError, ValueError):
        return None


def write_record(path: Path, record: IpRecord) -> None:
    """Record a taken address; raises OSError. No fsync: a power cut also removes the address."""
    presence = "here" if record.is_active else "gone"
    line = f"{record.name} {record.address} {record.interface} {presence} {record.sent_at}\n"
    StateFile(path, str).write(line)


def remove_record(path: Path) -> None:
    with contextlib.suppress(OSError):
        path.unlink()
        path.parent.rmdir()


def all_records(runtime_dir: str) -> Iterator[IpRecord]:
    for records_dir in names_in(runtime_dir):
        if not records_dir.endswith(_RECORDS_SUFFIX):
            continue
        for rid in names_in(f"{runtime_dir}/{records_dir}"):
            ip_record = None if rid.startswith(".") else read_record(Path(runtime_dir, records_dir, rid))
            if ip_record is not None:
                yield ip_record

"""Reads a multicast line of our own as packets, before the kernel looks at addresses.

A clone has its original's addresses, and the kernel drops datagrams from its own addresses. A packet socket
receives them, and not what this machine sends; a filter passes only the line's datagrams. It is open only
while this node is silent.

Runs in: the thread of one link.
Source: packet(7), and the kernel's Documentation/networking/filter.rst.
"""

import errno
import fcntl
import ipaddress
import socket
import struct

from opensvc_hb.links.carrier import LinkRole, Received
from opensvc_hb.links.network import socket_filter as bpf
from opensvc_hb.links.network.datagram import RECV_MAX_BYTES, SocketCarrier
from opensvc_hb.links.network.multicast import MulticastCarrier

CARRIER_POLL_SHARE = 0.1  # the interface is checked for a pulled cable at this fraction of the timeout

# From linux/if_ether.h, linux/sockios.h and linux/if.h.
_ETH_P_IP = 0x0800
_ETH_P_IPV6 = 0x86DD
_SIOCGIFFLAGS = 0x8913
_IFF_RUNNING = 0x40

# BPF instructions: load after the IPv4 header, load the length of that header, test bits.
_BPF_LD_HALF_IND = 0x48
_BPF_LDX_IP_LEN = 0xB1
_BPF_JSET = 0x45

_UDP = 17
_UDP_HEADER_BYTES = 8
_IPV6_HEADER_BYTES = 40


class PacketCarrier(SocketCarrier):
    """Listens for one multicast line of our own."""

    def __init__(self, net_carrier: MulticastCarrier) -> None:
        super().__init__(net_carrier.link, net_carrier.cluster_tag, net_carrier.wire_format)
        self._multicast_carrier = net_carrier
        self.poll_interval_s = CARRIER_POLL_SHARE * net_carrier.link.timeout_s

    def open(self, role: LinkRole) -> None:
        """Join the multicast group, so that switches forward it here, and listen; raises OSError."""
        self.close()
        self._multicast_carrier.open(role)
        self.refresh()
        sock = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC, 0)
        try:
            sock.setblocking(False)
            bpf.attach_filter(sock, udp_port_filter(self.link.address, self.link.port))
            sock.bind((self.link.device, _ETH_P_IPV6 if self._multicast_carrier.is_ipv6 else _ETH_P_IP))
        except OSError:
            sock.close()
            raise
        self._socket = sock

    def read(self) -> Received | None:
        """Return the next datagram that another machine sent, None when there is none."""
        assert self._socket is not None, "opened before"
        try:
            packet = self._socket.recv(RECV_MAX_BYTES)
        except BlockingIOError:
            return None
        ip_header_bytes = _IPV6_HEADER_BYTES if self._multicast_carrier.is_ipv6 else 4 * (packet[0] & 0x0F)
        return Received(packet[ip_header_bytes + _UDP_HEADER_BYTES :])

    def close(self) -> None:
        """Leave the group, and stop listening."""
        self._multicast_carrier.close()
        super().close()

    def refresh(self) -> None:
        """Raise OSError if the interface is missing, down, or has no carrier."""
        self._multicast_carrier.refresh()
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as ioctl_sock:
            ifreq = struct.pack("16sH14x", self.link.device.encode(), 0)
            (interface_flags,) = struct.unpack_from("H", fcntl.ioctl(ioctl_sock, _SIOCGIFFLAGS, ifreq), 16)
        if not interface_flags & _IFF_RUNNING:
            raise OSError(errno.ENETDOWN, f"interface {self.link.device} has no connection")


def udp_port_filter(address: str, port: int) -> list[bpf.BpfInstruction]:
    """Return the filter that passes whole UDP datagrams to one address and port."""
    multicast_group = ipaddress.ip_address(address)
    if multicast_group.version == 4:
        bpf_code = bpf.require(bpf.LOAD_BYTE, 9, _UDP) + bpf.require(bpf.LOAD_WORD, 16, int(multicast_group))
        # drop fragments
        bpf_code += [(bpf.LOAD_HALF, 0, 0, 6), (_BPF_JSET, 0, 1, 0x3FFF), (bpf.RETURN, 0, 0, 0)]
        bpf_code += [(_BPF_LDX_IP_LEN, 0, 0, 0), *bpf.require(_BPF_LD_HALF_IND, 2, port)]
    else:
        bpf_code = bpf.require(bpf.LOAD_BYTE, 6, _UDP)
        for index, address_word in enumerate(struct.unpack("!4I", multicast_group.packed)):
            bpf_code += bpf.require(bpf.LOAD_WORD, 24 + 4 * index, address_word)
        bpf_code += bpf.require(bpf.LOAD_HALF, _IPV6_HEADER_BYTES + 2, port)
    return [*bpf_code, (bpf.RETURN, 0, 0, RECV_MAX_BYTES)]

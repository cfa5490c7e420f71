"""The `net` link: multicast on one interface.

It sends with a TTL of 6 as OpenHA does, and with loopback, so that two daemons on one machine hear each
other. A listener is bound to the group, and joins it again every minute, because switches that snoop IGMP
forget members if there is no querier.

Runs in: the thread of one link.
Source: OpenHA heartd/heartc (SO_BINDTODEVICE, IP_MULTICAST_IF, TTL 6, source port as the other).
"""

import socket
import struct

from opensvc_hb.core.model.messages import link_tag
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.network.datagram import REFRESH_MAX_S, DatagramCarrier
from opensvc_hb.linux.libc import last_error, libc

MULTICAST_TTL = 6

_IP_MULTICAST_ALL = 49  # from linux/in.h; the socket module does not name it


class MulticastCarrier(DatagramCarrier):
    """Multicast, IPv4 or IPv6."""

    interface_roles = (LinkRole.SENDER, LinkRole.LISTENER)
    _refresh_count = 0

    def set_up_sender(self, sock: socket.socket, interface_index: int) -> None:
        """Send only on the link's interface, regardless of routing."""
        self.bind_to_device(sock)
        if self.wire_format.sends_from_port:
            self._bind_to_port(sock)
        if self.is_ipv6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_IF, interface_index)
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, MULTICAST_TTL)
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 1)
        else:
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, self._pack_mreq(interface_index))
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_TTL, MULTICAST_TTL)
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_LOOP, 1)

    def set_up_listener(self, sock: socket.socket, interface_index: int) -> None:
        """Bind to the group and join it on the interface."""
        # Rejoining the group loses datagrams for a moment, so each link rejoins at a different time.
        self._refresh_count = link_tag(self.link.id) % int(REFRESH_MAX_S / self.refresh_every_s)
        self.bind_to_device(sock)
        if not self.is_ipv6:
            # Receive only the groups that this socket joined, not those of every socket on the machine.
            sock.setsockopt(socket.IPPROTO_IP, _IP_MULTICAST_ALL, 0)
        sock.bind(self.address())
        self._set_membership(sock, is_member=True)

    def _bind_to_port(self, sock: socket.socket) -> None:
        """Use the destination port as source port, as OpenHA does.

        No receiver requires that, so a failure only sets the link's note.
        """
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        # This socket is never read, so it gets a minimal receive buffer and receives no multicast groups.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
        if not self.is_ipv6:
            sock.setsockopt(socket.IPPROTO_IP, _IP_MULTICAST_ALL, 0)
        try:
            sock.bind(("::" if self.is_ipv6 else "0.0.0.0", self.link.port))  # noqa: S104 - as C does
        except OSError as error:
            self.note = f"does not send from port {self.link.port}: {error.strerror}"

    def refresh(self) -> None:
        """Check that the interface still exists; once a minute, leave the group and join it again."""
        super().refresh()
        self._refresh_count += 1
        if self._socket is not None and self._refresh_count * self.refresh_every_s >= REFRESH_MAX_S:
            self._refresh_count = 0
            self._set_membership(self._socket, is_member=False)
            self._set_membership(self._socket, is_member=True)

    def _set_membership(self, sock: socket.socket, is_member: bool) -> None:
        """Join or leave the group, and release the GIL during the call."""
        # Call libc directly, which releases the GIL. Joining a group takes a kernel lock shared by all
        # interfaces, and may block on a busy machine. `socket.setsockopt` would hold the GIL meanwhile, and
        # stall all threads of this daemon, including the heartbeat senders.
        if self.is_ipv6:
            ip_level = socket.IPPROTO_IPV6
            add_op = socket.IPV6_JOIN_GROUP
            drop_op = socket.IPV6_LEAVE_GROUP
        else:
            ip_level = socket.IPPROTO_IP
            add_op = socket.IP_ADD_MEMBERSHIP
            drop_op = socket.IP_DROP_MEMBERSHIP
        mreq = self._pack_mreq(self._interface_index)
        if libc().setsockopt(sock.fileno(), ip_level, add_op if is_member else drop_op, mreq, len(mreq)) != 0:
            raise last_error()

    def _pack_mreq(self, interface_index: int) -> bytes:
        """Return the kernel's ip_mreqn or ipv6_mreq: a group and an interface, by number."""
        if self.is_ipv6:
            return struct.pack("@16sI", socket.inet_pton(socket.AF_INET6, self.link.address), interface_index)
        return struct.pack("@4s4si", socket.inet_aton(self.link.address), bytes(4), interface_index)

"""What the two network carriers share: one UDP socket, never blocking.

`multicast` and `unicast` say only how their sockets are made.

Runs in: the thread of one link.
"""

import contextlib
import errno
import ipaddress
import logging
import socket
import struct
import time
from abc import abstractmethod
from collections.abc import Sequence

from opensvc_hb.core.lease.arrival import BACKDATE_MAX_S
from opensvc_hb.core.model.config import Link
from opensvc_hb.core.model.messages import link_tag
from opensvc_hb.links.carrier import (
    NATIVE_FORMAT,
    CarrierFormat,
    ForeignKind,
    LinkEnd,
    LinkRole,
    Received,
)
from opensvc_hb.links.network import socket_filter

LOG = logging.getLogger("opensvc_hb.links")

RECEIVE_BUFFER_BYTES = 1 << 20
# This exceeds every valid datagram of both protocols. A longer datagram is truncated, and then rejected.
RECV_MAX_BYTES = 16384

# Each datagram, however short, uses at least this much of the kernel's receive buffer.
MIN_SKB_BYTES = 512

SO_TIMESTAMPNS = 35  # from asm-generic/socket.h; the socket module does not name it
_TIMESPEC = struct.Struct("@ll")
_ANCILLARY_BYTES = socket.CMSG_SPACE(_TIMESPEC.size)

REFRESH_MIN_S = 1.0
REFRESH_MAX_S = 60.0
# The socket is rechecked at this fraction of the timeout. It is below 1 so that the check does not occupy
# this thread just when the last heartbeat times out, which would delay a takeover.
REFRESH_TIMEOUT_SHARE = 0.95


def datagram_age_s(ancillary: Sequence[tuple[int, int, bytes]], wall_now_s: float) -> float:
    """Return how long before `wall_now_s` the kernel received a datagram; 0 if that is unknown."""
    # The kernel's timestamp uses the wall clock, which can jump, so an implausible age is ignored.
    # `ancillary` is the datagram's ancillary data; `wall_now_s` is the wall clock just after the read.
    for cmsg_level, cmsg_type, cmsg_data in ancillary:
        if (cmsg_level, cmsg_type, len(cmsg_data)) == (socket.SOL_SOCKET, SO_TIMESTAMPNS, _TIMESPEC.size):
            seconds, nanoseconds = _TIMESPEC.unpack(cmsg_data)
            age_s = wall_now_s - seconds - nanoseconds / 1e9
            return age_s if 0.0 <= age_s <= BACKDATE_MAX_S else 0.0
    return 0.0


SocketAddress = tuple[str, int] | tuple[str, int, int, int]


class SocketCarrier(LinkEnd):
    """A carrier that has one socket while it is open."""

    _socket: socket.socket | None = None

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def fileno(self) -> int | None:
        """Return the socket's descriptor; safe in other threads, even while the socket is being closed."""
        sock = self._socket
        socket_fd = -1 if sock is None else sock.fileno()
        return None if socket_fd < 0 else socket_fd


class DatagramCarrier(SocketCarrier):
    """A UDP socket on one interface."""

    interface_roles: tuple[LinkRole, ...]  # which ends (sender, listener) use the link's interface

    def __init__(self, link: Link, cluster_tag: bytes, wire_format: CarrierFormat = NATIVE_FORMAT) -> None:
        super().__init__(link, cluster_tag, wire_format)
        self._interface_index = 0
        self._drop_count = 0
        self.backlog_max = 1  # the most datagrams that can be waiting, so this many reads fetch all of them
        self.is_ipv6 = ipaddress.ip_address(link.address).version == 6
        self.refresh_every_s = min(REFRESH_MAX_S, max(REFRESH_MIN_S, REFRESH_TIMEOUT_SHARE * link.timeout_s))

    def open(self, role: LinkRole) -> None:
        """Create the socket for sending or for listening; raises OSError."""
        self.close()
        self.note = ""
        self._interface_index = self._find_interface() if role in self.interface_roles else 0
        family = socket.AF_INET6 if self.is_ipv6 else socket.AF_INET
        sock = socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC)
        try:
            sock.setblocking(False)
            if role is LinkRole.SENDER:
                self.set_up_sender(sock, self._interface_index)
            else:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                with contextlib.suppress(OSError):  # without kernel timestamps, the time of the read is used
                    sock.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
                rcvbuf_bytes = sock.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF)
                self.backlog_max = rcvbuf_bytes // MIN_SKB_BYTES + 1
                self.set_up_listener(sock, self._interface_index)
        except OSError:
            sock.close()
            raise
        self._socket = sock
        self._drop_count = 0

    def set_up_sender(self, sock: socket.socket, interface_index: int) -> None:
        """Prepare a socket for `write`; by default routing chooses the interface."""

    @abstractmethod
    def set_up_listener(self, sock: socket.socket, interface_index: int) -> None:
        """Bind a socket to the address where the link's datagrams arrive."""

    def read(self) -> Received | None:
        """Return the next datagram, None when there is none."""
        assert self._socket is not None, "opened before"
        try:
            datagram, ancillary, _flags, _sender = self._socket.recvmsg(RECV_MAX_BYTES, _ANCILLARY_BYTES)
        except BlockingIOError:
            return None
        return Received(datagram, age_s=datagram_age_s(ancillary, time.time()))

    def set_filter(self, dropped_kinds: ForeignKind | None) -> int:
        """Have the kernel drop junk and these datagrams; if that fails, they are read as before."""
        # None removes the filter, and returns how many datagrams were dropped since the previous call.
        sock = self._socket
        if sock is None:
            return 0
        try:
            old_drop_count = self._drop_count
            self._drop_count = socket_filter.drop_count(sock)
            if dropped_kinds is None:
                socket_filter.detach_filter(sock)
                return (self._drop_count - old_drop_count) % (1 << 32)
            tags = (self.cluster_tag, link_tag(self.link.id))
            accepts_openha = self.wire_format.accepts_openha
            bpf_program = socket_filter.build_filter(*tags, self.link.node, dropped_kinds, accepts_openha)
            socket_filter.attach_filter(sock, bpf_program)
        except OSError as error:
            LOG.debug("%s: no filter: %s", self.link.id, error.strerror)
        return 0

    def write(self, datagram: bytes) -> None:
        assert self._socket is not None, "opened before"
        self._socket.sendto(datagram, self.address())

    def refresh(self) -> None:
        """Raise OSError if our interface is gone or was replaced."""
        # A socket is bound to the index of an interface. If the interface is removed and added again, its
        # index changes, and the socket never receives anything again.
        if self._interface_index and self._find_interface() != self._interface_index:
            raise OSError(errno.ENODEV, f"interface {self.link.device} was replaced")

    def address(self) -> SocketAddress:
        if self.is_ipv6:
            return (self.link.address, self.link.port, 0, self._scope_id())
        return (self.link.address, self.link.port)

    def bind_to_device(self, sock: socket.socket) -> None:
        """Bind the socket to the link's interface; if that is not permitted, set the link's note."""
        # Kernels before 5.7 require a privilege for SO_BINDTODEVICE.
        try:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, self.link.device.encode() + b"\0")
        except PermissionError:
            self.note = f"not bound to {self.link.device}: not permitted"

    def _scope_id(self) -> int:
        """Return the interface number that a link-local address needs, 0 for other addresses."""
        address = ipaddress.ip_address(self.link.address)
        if not (address.is_link_local or address.is_multicast):
            return 0
        return self._interface_index or self._find_interface()

    def _find_interface(self) -> int:
        try:
            return socket.if_nametoindex(self.link.device)
        except OSError:
            raise OSError(errno.ENODEV, f"interface {self.link.device} does not exist") from None

"""The kernel's interfaces and addresses by rtnetlink, in the few messages that an address needs.

A general library is megabytes to import, paid by every `print status` and every worker.

Source: netlink(7), rtnetlink(7), linux/rtnetlink.h, linux/if_addr.h.
"""

from __future__ import annotations

import os
import socket
import struct
from typing import Iterator

NEW_ADDRESS, DELETE_ADDRESS, GET_ADDRESS, GET_LINK = 20, 21, 22, 18
ERROR, DONE = 2, 3
REQUEST, ACKNOWLEDGE, EXCLUSIVE, CREATE = 0x1, 0x4, 0x200, 0x400
DUMP, DUMP_INTERRUPTED = 0x300, 0x10
IFLA_ADDRESS, IFLA_IFNAME, IFLA_MASTER = 1, 3, 10
IFA_ADDRESS, IFA_LOCAL, IFA_LABEL, IFA_LIFETIMES, IFA_FLAGS = 1, 2, 3, 6, 8

_HEADER = struct.Struct("=IHHII")  # struct nlmsghdr: length, type, flags, sequence, port
_LINK = struct.Struct("=BxHiII")  # struct ifinfomsg: family, hardware type, index, flags, change
_ADDRESS = struct.Struct("=BBBBI")  # struct ifaddrmsg: family, prefix length, flags, scope, index
_ATTRIBUTE = struct.Struct("=HH")
_CODE = struct.Struct("=i")
_FLAGS = struct.Struct("=I")
# struct ifa_cacheinfo: preferred and valid lifetimes, and two timestamps that the kernel sets.
_LIFETIMES = struct.Struct("=IIII")
_FOR_EVER = 0xFFFFFFFF
_RECEIVE_BYTES = 1 << 16  # more than the kernel puts into one datagram of a listing
_TYPE_MASK = 0x3FFF  # without the bits that say how an attribute is nested
REPLY_LIMIT_S = 10.0  # only a safeguard: the kernel replies at once
_ATTEMPTS = 10  # a listing is repeated if something changed during it

Attributes = dict[int, bytes]


class NetlinkError(OSError):
    """The kernel refused a request; `errno` says why."""


class InterruptedListing(NetlinkError):
    """Something changed while the kernel was listing."""


def links(within_s: float = REPLY_LIMIT_S) -> list[tuple[int, int, int, Attributes]]:
    """Return (index, flags, hardware type, attributes) of every interface, in the kernel's order."""
    parsed = []
    for body in _listing(GET_LINK, _LINK.pack(socket.AF_UNSPEC, 0, 0, 0, 0), within_s):
        _family, kind, index, flags, _change = _LINK.unpack_from(body)
        parsed.append((index, flags, kind, attributes(body[_LINK.size :])))
    return parsed


def ifindex(body: bytes) -> int:
    return int(_ADDRESS.unpack_from(body)[4])


def parse_address(body: bytes) -> tuple[int, int, int, int, Attributes]:
    """Return (family, interface index, prefix length, flags, attributes) of one of `raw_addresses`."""
    family, prefix_length, flags, _scope, index = _ADDRESS.unpack_from(body)
    attrs = attributes(body[_ADDRESS.size :])
    if IFA_FLAGS in attrs:
        flags = _FLAGS.unpack(attrs[IFA_FLAGS])[0]
    return family, index, prefix_length, flags, attrs


def raw_addresses(within_s: float = REPLY_LIMIT_S) -> list[bytes]:
    return _listing(GET_ADDRESS, _ADDRESS.pack(socket.AF_UNSPEC, 0, 0, 0, 0), within_s)


def add_address(
    index: int,
    family: int,
    packed: bytes,
    prefix_length: int,
    flags: int = 0,
    label: str = "",
    is_preferred: bool = True,
) -> None:
    """Add an address, given in network order; raises NetlinkError.

    Unless `is_preferred`, it is a source address only for programs that bind it, or if there is no other.
    """
    body = _ADDRESS.pack(family, prefix_length, 0, 0, index) + _address_attributes(packed)
    body += _attribute(IFA_FLAGS, _FLAGS.pack(flags))
    if label:
        body += _attribute(IFA_LABEL, label.encode() + b"\0")
    if not is_preferred:
        body += _attribute(IFA_LIFETIMES, _LIFETIMES.pack(0, _FOR_EVER, 0, 0))
    _request(NEW_ADDRESS, REQUEST | ACKNOWLEDGE | CREATE | EXCLUSIVE, body)


def delete_address(index: int, family: int, packed: bytes, prefix_length: int) -> None:
    body = _ADDRESS.pack(family, prefix_length, 0, 0, index) + _address_attributes(packed)
    _request(DELETE_ADDRESS, REQUEST | ACKNOWLEDGE, body)


def attributes(data: bytes) -> Attributes:
    """Return a message's attributes by type; parsing stops at the first malformed attribute."""
    parsed: Attributes = {}
    offset = 0
    while offset + _ATTRIBUTE.size <= len(data):
        length, kind = _ATTRIBUTE.unpack_from(data, offset)
        if length < _ATTRIBUTE.size or offset + length > len(data):
            break
        parsed[kind & _TYPE_MASK] = data[offset + _ATTRIBUTE.size : offset + length]
        offset += _aligned(length)
    return parsed


def _address_attributes(packed: bytes) -> bytes:
    """Encode an address as both IFA_LOCAL and IFA_ADDRESS, which differ only on a tunnel."""
    return _attribute(IFA_LOCAL, packed) + _attribute(IFA_ADDRESS, packed)


def _attribute(kind: int, value: bytes) -> bytes:
    length = _ATTRIBUTE.size + len(value)
    return _ATTRIBUTE.pack(length, kind) + value + bytes(_aligned(length) - length)


def _aligned(length: int) -> int:
    return (length + 3) & ~3


def _listing(kind: int, body: bytes, limit_s: float) -> list[bytes]:
    for _ in range(_ATTEMPTS - 1):
        try:
            return _request(kind, REQUEST | DUMP, body, limit_s)
        except InterruptedListing:
            continue
    return _request(kind, REQUEST | DUMP, body, limit_s)


def _request(kind: int, flags: int, body: bytes, limit_s: float = REPLY_LIMIT_S) -> list[bytes]:
    """Return the body of each message of the kernel's answer; raises NetlinkError if it refuses."""
    bodies: list[bytes] = []
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as sock:
        sock.settimeout(limit_s)
        sock.bind((0, 0))
        sock.send(_HEADER.pack(_HEADER.size + len(body), kind, flags, 1, 0) + body)
        while True:
            for reply_kind, reply in _messages(sock.recv(_RECEIVE_BYTES)):
                if reply_kind in (ERROR, DONE):
                    code = -_CODE.unpack_from(reply)[0] if len(reply) >= _CODE.size else 0
                    if code:
                        raise NetlinkError(code, os.strerror(code))
                    return bodies
                bodies.append(reply)


def _messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the kind and the body of each message in one datagram from the kernel."""
    offset = 0
    while offset + _HEADER.size <= len(data):
        length, kind, flags, _sequence, _port = _HEADER.unpack_from(data, offset)
        if flags & DUMP_INTERRUPTED:
            raise InterruptedListing(4, "changed during the listing")
        yield kind, data[offset + _HEADER.size : offset + length]
        offset += _aligned(max(length, _HEADER.size))

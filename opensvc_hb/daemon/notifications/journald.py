"""How does a line reach the system's journal with fields of its own?

By a datagram to journald's socket: `NAME=value` lines, a value of several lines with its length in front.
If journald does not accept an entry at once, the caller logs it another way.

Runs in: any thread that logs.

Source: "Native Journal Protocol" of systemd's documentation.
"""

from __future__ import annotations

import socket
import struct
from typing import Iterable

SOCKET = "/run/systemd/journal/socket"


def encode_fields(fields: Iterable[tuple[str, str]]) -> bytes:
    """Return the datagram of one entry; a field name may be repeated."""
    parts = []
    for name, value in fields:
        encoded = value.encode("utf-8", "backslashreplace")
        if b"\n" in encoded:
            parts.append(name.encode() + b"\n" + struct.pack("<Q", len(encoded)) + encoded + b"\n")
        else:
            parts.append(name.encode() + b"=" + encoded + b"\n")
    return b"".join(parts)


class Journald:
    """Sends to journald, which may be unavailable at times."""

    # `address`: path of its socket.
    def __init__(self, address: str = SOCKET) -> None:
        self._address = address

    def send(self, fields: Iterable[tuple[str, str]]) -> bool:
        """Send an entry without waiting; tell whether journald has accepted it."""
        datagram = encode_fields(fields)
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.setblocking(False)
                sender.sendto(datagram, self._address)
        except OSError:
            return False
        return True

"""Stands between a service's own docker daemon and the system bus, and gives that daemon chains of its own.

    python _firewalld_relay.py SOCKET BUS PREFIX

If firewalld runs, dockerd calls no iptables, so `packet-filter` sees nothing. It sends the arguments to
firewalld's method `passthrough` instead. This program renames the chains in those calls, as `packet-filter`
does. All other messages pass unchanged, so docker still puts its bridges into their zone, and hears of a
reload. The program serves until it is killed with its daemon.

Runs as a process of its own, with the standard library only.
Source: the D-Bus specification, "Message Format"; firewalld.dbus(5).
"""

from __future__ import annotations

import contextlib
import os
import socket
import struct
import sys
import threading
from collections.abc import Callable, Iterator
from functools import partial
from io import BufferedReader
from typing import NamedTuple

_FIXED_HEADER_BYTES = 16
_METHOD_CALL = 1
_METHOD_RETURN = 2
# Header fields of the type "signature": field code 8, the variant's type g, the length, and the types.
_STRING_AND_ARRAY = b"\x08\x01g\x00\x03sas\x00"
_ONE_STRING = b"\x08\x01g\x00\x01s\x00"
_DOCKER = b"DOCKER"
_SHARED_CHAIN = b"DOCKER-USER"  # the administrator's chain, for the containers of all daemons


class Message(NamedTuple):
    """One message of D-Bus."""

    header: bytes  # with its padding
    body: bytes

    @property
    def number_format(self) -> str:
        return _number_format(self.header)

    def with_body(self, body: bytes) -> Message:
        length = struct.pack(self.number_format, len(body))
        return Message(self.header[:4] + length + self.header[8:], body)


def _number_format(header: bytes) -> str:
    return "<I" if header.startswith(b"l") else ">I"


def read_messages(stream: BufferedReader, first_byte: bytes) -> Iterator[Message]:
    fixed = first_byte + stream.read(_FIXED_HEADER_BYTES - len(first_byte))
    while len(fixed) == _FIXED_HEADER_BYTES:
        [body_bytes] = struct.unpack_from(_number_format(fixed), fixed, 4)
        [field_bytes] = struct.unpack_from(_number_format(fixed), fixed, 12)
        header = fixed + stream.read(field_bytes + -field_bytes % 8)
        yield Message(header, stream.read(body_bytes))
        fixed = stream.read(_FIXED_HEADER_BYTES)


def _read_string(message: Message, offset: int) -> tuple[bytes, int]:
    """Return the string at an offset of the body, and the offset of the next value."""
    [length] = struct.unpack_from(message.number_format, message.body, offset)
    end = offset + 4 + length + 1
    return message.body[offset + 4 : end - 1], end + -end % 4


def _padded(values: bytes) -> bytes:
    return values + bytes(-len(values) % 4)


def _string(message: Message, text: bytes) -> bytes:
    return struct.pack(message.number_format, len(text)) + text + b"\0"


def rename_in_call(prefix: bytes, message: Message) -> Message:
    """Give docker's chains the daemon's own prefix, if the message is a call of `passthrough`."""
    is_passthrough = b"passthrough\0" in message.header and _STRING_AND_ARRAY in message.header
    if message.header[1] != _METHOD_CALL or not is_passthrough:
        return message
    family, offset = _read_string(message, 0)
    offset += 4  # the array's length
    array = b""
    while offset < len(message.body):
        word, offset = _read_string(message, offset)
        if word != _SHARED_CHAIN and word.partition(b"-")[0] == _DOCKER:
            word = prefix + word[len(_DOCKER) :]
        array = _padded(array) + _string(message, word)
    array_length = struct.pack(message.number_format, len(array))
    return message.with_body(_padded(_string(message, family)) + array_length + array)


def rename_in_reply(prefix: bytes, message: Message) -> Message:
    """Show docker its own names in the output of iptables."""
    if message.header[1] != _METHOD_RETURN or _ONE_STRING not in message.header:
        return message
    output, _ = _read_string(message, 0)
    return message.with_body(_string(message, output.replace(prefix, _DOCKER)))


def _forward(source: socket.socket, target: socket.socket, rename: Callable[[Message], Message]) -> None:
    with contextlib.suppress(OSError, struct.error), source.makefile("rb") as stream:
        # The lines of the authentication come first. None of them begins as a message does.
        beginning = stream.read(1)
        while beginning and not _is_message(beginning, stream):
            target.sendall(beginning if beginning == b"\0" else beginning + stream.readline())
            beginning = stream.read(1)
        for message in map(rename, read_messages(stream, beginning)):
            target.sendall(message.header + message.body)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


def _is_message(first_byte: bytes, stream: BufferedReader) -> bool:
    """Tell a message, which begins with its byte order, from the line BEGIN."""
    return first_byte == b"l" or (first_byte == b"B" and not stream.peek(1).startswith(b"E"))


def relay(client: socket.socket, bus_path: str, prefix: bytes) -> None:
    with client, socket.socket(socket.AF_UNIX) as bus:
        try:
            bus.connect(bus_path)
        except OSError:
            return  # docker then calls iptables, as on a node without a bus
        replies = threading.Thread(target=_forward, args=(bus, client, partial(rename_in_reply, prefix)))
        replies.start()
        _forward(client, bus, partial(rename_in_call, prefix))
        replies.join()


def main(socket_path: str, bus_path: str, prefix: str) -> None:
    os.umask(0o177)  # the bus takes each client of the socket for root
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(socket_path)
        listener.listen()
        while True:
            client, _ = listener.accept()
            threading.Thread(target=relay, args=(client, bus_path, prefix.encode())).start()


if __name__ == "__main__":
    main(*sys.argv[1:])

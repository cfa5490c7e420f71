"""Lets two of our processes exchange lines without ever blocking each other.

`Channel` is one end of the socket between them. The content of the lines is up to its users; most are JSON.
"""

import itertools
import select
import socket
from collections import deque

_RECEIVE_BYTES = 65536
_RECVS_PER_CALL = 16
_LINES_PER_SEND = 64


class LineSplitter:
    """Cuts a stream of bytes into lines; one that is longer than `longest` comes in pieces."""

    def __init__(self, longest: int | None = None) -> None:
        self._max_bytes = longest
        self._partial_line = bytearray()

    def feed(self, chunk: bytes) -> list[bytes]:
        """Return the lines that `chunk` completes, without their line ends."""
        lines: list[bytes] = []
        self._partial_line += chunk
        if b"\n" in chunk:
            *lines, partial_line = bytes(self._partial_line).split(b"\n")
            self._partial_line = bytearray(partial_line)
        max_bytes = self._max_bytes
        if max_bytes is None:
            return lines
        pieces = []
        for line in lines:
            for offset in range(0, len(line) or 1, max_bytes):
                pieces.append(line[offset : offset + max_bytes])
        lines = pieces
        while len(self._partial_line) > max_bytes:
            lines.append(bytes(self._partial_line[:max_bytes]))
            del self._partial_line[:max_bytes]
        return lines

    @property
    def partial_bytes(self) -> int:
        return len(self._partial_line)

    def take_partial(self) -> bytes:
        partial_line = bytes(self._partial_line)
        self._partial_line.clear()
        return partial_line


class Channel:
    """One end of a socket, of one thread; never blocks, and tells when it is `at_end`, or `broken`."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self._socket = connection
        self._splitter = LineSplitter()
        self._send_queue: deque[bytes] = deque()
        self._send_offset = 0
        self.queued_bytes = 0
        self.at_end = False
        self.broken = False

    def fileno(self) -> int:
        return self._socket.fileno()

    @property
    def unread_bytes(self) -> int:
        """The length of the incomplete last line received so far."""
        return self._splitter.partial_bytes

    def send_lines(self, lines: bytes) -> None:
        """Queue lines; they are dropped if the channel is broken."""
        if lines and not self.broken:
            self._send_queue.append(lines)
            self.queued_bytes += len(lines)

    def flush(self, wait_s: float = 0.0) -> None:
        """Send queued lines until the socket stays full for `wait_s`; by default never wait."""
        while self._send_queue:
            first_line, *more_lines = itertools.islice(self._send_queue, _LINES_PER_SEND)
            try:
                sent_bytes = self._socket.sendmsg([memoryview(first_line)[self._send_offset :], *more_lines])
            except BlockingIOError:
                if wait_s and select.select([], [self._socket], [], wait_s)[1]:
                    continue
                return
            except OSError:
                self.broken = True
                self._send_queue.clear()
                self._send_offset = self.queued_bytes = 0
                return
            self.queued_bytes -= sent_bytes
            self._send_offset += sent_bytes
            while self._send_queue and self._send_offset >= len(self._send_queue[0]):
                self._send_offset -= len(self._send_queue.popleft())

    def receive_lines(self) -> list[bytes]:
        """Return the complete lines that have arrived, reading a limited amount per call."""
        lines: list[bytes] = []
        for _ in range(_RECVS_PER_CALL):
            try:
                chunk = self._socket.recv(_RECEIVE_BYTES)
            except BlockingIOError:
                break
            except OSError:
                chunk = b""
            if not chunk:
                self.at_end = True
                break
            lines.extend(self._splitter.feed(chunk))
        return lines

    def is_open(self) -> bool:
        """Tell whether the other end still listens; sets `broken` if it does not."""
        if not self.broken:
            poller = select.poll()
            poller.register(self._socket, 0)
            self.broken = any(event & select.POLLHUP for _, event in poller.poll(0))
        return not self.broken

    def close_write(self) -> None:
        """Tell the other end that no more requests follow; it may still answer."""
        if not self.broken:
            try:
                self._socket.shutdown(socket.SHUT_WR)
            except OSError:
                self.broken = True

    def close(self) -> None:
        self._socket.close()

"""How do two of our processes exchange lines without ever blocking each other?

`Channel` is one end of the socket between them. The content of the lines is up to its users; most are JSON.
"""

from __future__ import annotations

import itertools
import select
import socket
from collections import deque
from typing import Deque, List, Optional

_RECEIVE_BYTES = 65536
_RECEIVES_PER_TURN = 16
_LINES_PER_SEND = 64


class LineSplitter:
    """Cuts a stream of bytes into lines; one that is longer than `longest` comes in pieces."""

    def __init__(self, longest: Optional[int] = None) -> None:
        self._longest = longest
        self._rest = bytearray()

    def feed(self, data: bytes) -> List[bytes]:
        """Return the lines that `data` completes, without their line ends."""
        lines: List[bytes] = []
        self._rest += data
        if b"\n" in data:
            *lines, rest = bytes(self._rest).split(b"\n")
            self._rest = bytearray(rest)
        longest = self._longest
        if longest is None:
            return lines
        lines = [line[at : at + longest] for line in lines for at in range(0, len(line) or 1, longest)]
        while len(self._rest) > longest:
            lines.append(bytes(self._rest[:longest]))
            del self._rest[:longest]
        return lines

    @property
    def rest_bytes(self) -> int:
        return len(self._rest)

    def rest(self) -> bytes:
        """Return the incomplete last line, and clear it."""
        rest = bytes(self._rest)
        self._rest.clear()
        return rest


class Channel:
    """One end of a socket, of one thread; never blocks, and tells when it is `at_end`, or `broken`."""

    def __init__(self, end: socket.socket) -> None:
        end.setblocking(False)
        self._end = end
        self._splitter = LineSplitter()
        self._queue: Deque[bytes] = deque()
        self._sent_of_first = 0
        self.waiting_bytes = 0
        self.at_end = False
        self.broken = False

    def fileno(self) -> int:
        return self._end.fileno()

    @property
    def unread_bytes(self) -> int:
        """The length of the incomplete last line received so far."""
        return self._splitter.rest_bytes

    def say(self, lines: bytes) -> None:
        """Queue lines; they are dropped if the channel is broken."""
        if lines and not self.broken:
            self._queue.append(lines)
            self.waiting_bytes += len(lines)

    def flush(self, wait_s: float = 0.0) -> None:
        """Send queued lines until the socket stays full for `wait_s`; by default never wait."""
        while self._queue:
            first, *others = itertools.islice(self._queue, _LINES_PER_SEND)
            try:
                count = self._end.sendmsg([memoryview(first)[self._sent_of_first :], *others])
            except BlockingIOError:
                if wait_s and select.select([], [self._end], [], wait_s)[1]:
                    continue
                return
            except OSError:
                self.broken = True
                self._queue.clear()
                self._sent_of_first = self.waiting_bytes = 0
                return
            self.waiting_bytes -= count
            self._sent_of_first += count
            while self._queue and self._sent_of_first >= len(self._queue[0]):
                self._sent_of_first -= len(self._queue.popleft())

    def hear(self) -> List[bytes]:
        """Return the complete lines that have arrived, reading a limited amount per call."""
        lines: List[bytes] = []
        for _ in range(_RECEIVES_PER_TURN):
            try:
                data = self._end.recv(_RECEIVE_BYTES)
            except BlockingIOError:
                break
            except OSError:
                data = b""
            if not data:
                self.at_end = True
                break
            lines.extend(self._splitter.feed(data))
        return lines

    def is_heard(self) -> bool:
        """Tell whether the other end still listens; sets `broken` if it does not."""
        if not self.broken:
            poll = select.poll()
            poll.register(self._end, 0)
            self.broken = any(event & select.POLLHUP for _, event in poll.poll(0))
        return not self.broken

    def say_no_more(self) -> None:
        """Tell the other end that no more requests follow; it may still answer."""
        if not self.broken:
            try:
                self._end.shutdown(socket.SHUT_WR)
            except OSError:
                self.broken = True

    def close(self) -> None:
        self._end.close()

"""Files on disks that may hang, read and written by a separate process: see `disk_file`.

A caller here only waits for a socket, so it can be killed. One process serves all files of a daemon, and is
restarted if it has ended. Runs in: any thread; each file belongs to one thread.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import subprocess
import sys
import threading
from typing import Mapping, Optional

from opensvc_hb.linux import disk_file
from opensvc_hb.linux.child import Start, start_program
from opensvc_hb.linux.disk_file import ANSWER, FORGET, OPEN, QUESTION, READ, SYNC, WRITE, DiskFile

_END_WITHIN_S = 0.1
_READ_BYTES_MAX = 128 << 10  # per request: enough for any slot, and fits in one message


class FarDisks:
    """The disk I/O process, started on demand."""

    def __init__(self, environment: Mapping[str, str], start: Start = start_program) -> None:
        self._environment = environment
        self._start = start
        self._lock = threading.Lock()
        self._process: Optional[subprocess.Popen[bytes]] = None
        self._control: Optional[socket.socket] = None

    def file(self) -> DiskFile:
        return FarFile(self)

    def reach(self) -> socket.socket:
        """Return a new socket to the disk process, for one file; start the process if necessary."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        try:
            with theirs, self._lock:
                if self._control is not None:
                    with contextlib.suppress(OSError):
                        socket.send_fds(self._control, [b"!"], [theirs.fileno()])
                        return ours
                self._begin()
                assert self._control is not None, "it has just begun"
                socket.send_fds(self._control, [b"!"], [theirs.fileno()])
        except OSError:
            ours.close()
            raise
        return ours

    def close(self) -> None:
        with self._lock:
            self._end()

    def _begin(self) -> None:
        self._end()
        ours, theirs = socket.socketpair()
        with theirs:
            # The options avoid needless imports; the variable makes all threads share one heap.
            words = [sys.executable, "-I", "-S", disk_file.__file__, str(theirs.fileno())]
            variables = {**self._environment, "MALLOC_ARENA_MAX": "1"}
            try:
                self._process = self._start(words, [theirs.fileno()], variables)
            except OSError:
                ours.close()
                raise
        self._control = ours

    def _end(self) -> None:
        control, self._control = self._control, None
        process, self._process = self._process, None
        if control is not None:
            control.close()
        if process is not None:
            process.kill()
            with contextlib.suppress(subprocess.TimeoutExpired):  # the process hangs in the kernel
                process.wait(_END_WITHIN_S)


class FarFile(DiskFile):
    """A file that is read and written by the process."""

    def __init__(self, disks: FarDisks) -> None:
        self._disks = disks
        self._end: Optional[socket.socket] = None

    def open(self, path: str, flags: int) -> None:
        self.close()
        self._end = self._disks.reach()
        try:
            self._ask(OPEN, flags, 0, os.fsencode(path))
        except OSError:
            self.close()
            raise

    def close(self) -> None:
        """Tell the process to close the file, without waiting, because the disk may hang."""
        end, self._end = self._end, None
        if end is not None:
            end.close()

    def read(self, at: int, size: int) -> bytes:
        """Read `size` bytes at `offset`; fewer at the end of the file."""
        found = b""
        while len(found) < size:
            wanted = min(size - len(found), _READ_BYTES_MAX)
            piece = self._ask(READ, at + len(found), wanted)
            found += piece
            if len(piece) < wanted:
                break
        return found

    def write(self, at: int, content: bytes) -> int:
        """Write once; return how many bytes were written."""
        return int(ANSWER.unpack(self._ask(WRITE, at, ANSWER.size, content))[0])

    def sync(self) -> None:
        self._ask(SYNC)

    def forget(self, at: int, size: int) -> None:
        self._ask(FORGET, at, size)

    def _ask(self, what: int, at: int = 0, size: int = 0, content: bytes = b"") -> bytes:
        end = self._end
        if end is None:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        end.sendall(QUESTION.pack(what, at, size) + content)
        answer = end.recv(ANSWER.size + size)
        if not answer:
            raise OSError(errno.EIO, "the process that reads and writes disks has ended")
        (number,) = ANSWER.unpack_from(answer)
        if number:
            raise OSError(number, os.strerror(number))
        return answer[ANSWER.size :]

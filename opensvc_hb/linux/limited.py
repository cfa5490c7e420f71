"""How are answers from other programs read? Always with a limit on their size and on the total time.

A sender that trickles times out as soon as a silent one, and an endless answer costs no more memory than any
other. Runs in: any thread.
"""

from __future__ import annotations

import contextlib
import io
import os
import select
import signal
from typing import TYPE_CHECKING, Any, Callable, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.linux.processes import boottime

if TYPE_CHECKING:
    import socket
    import subprocess  # imported late, because a status runs no tool

    from _typeshed import WriteableBuffer

OUTPUT_BYTES_MAX = 4 << 20  # how much of a program's stdout, and of its stderr, is kept
# How long output is still read after the program has exited: a process that it left behind may hold the pipe.
LEFT_PIPE_S = 1.0
_READ_BYTES = 65536


class CommandResult(NamedTuple):
    """How a command ended: exit status (negative: killed by that signal), and its output."""

    argv: Tuple[str, ...]
    status: int
    stdout: str
    stderr: str


class TooLongError(OSError):
    """An answer exceeds its size limit."""

    def __init__(self, most_bytes: int) -> None:
        super().__init__(f"answers with more than {most_bytes >> 20} MiB")


class LimitedStream(io.RawIOBase):
    """What arrives at a socket, for one answer: too much, or too late, raises an error."""

    def __init__(self, end: socket.socket, left_s: Callable[[], Optional[float]], most_bytes: int) -> None:
        self._end = end
        self._raw = end.makefile("rb", buffering=0)
        self._left_s = left_s
        self._most_bytes = most_bytes
        self._read_bytes = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> Optional[int]:
        """Read the next bytes; raises an error if the time or size limit is exceeded."""
        self._end.settimeout(self._left_s())
        count = self._raw.readinto(buffer)
        self._read_bytes += count or 0
        if self._read_bytes > self._most_bytes:
            raise TooLongError(self._most_bytes)
        return count

    def close(self) -> None:
        """Close the stream, but leave the socket open for its owner."""
        self._raw.close()
        super().close()


class _Kept:
    """The beginning and the end of what a program prints; what is between them is counted."""

    def __init__(self, most_bytes: int) -> None:
        self._half = most_bytes // 2
        self._head = bytearray()
        self._tail = bytearray()
        self.missing = 0

    def add(self, data: bytes) -> None:
        room = self._half - len(self._head)
        self._head += data[:room]
        self._tail += data[room:]
        if len(self._tail) > 2 * self._half:
            self._cut()

    def _cut(self) -> None:
        excess = len(self._tail) - self._half
        if excess > 0:
            self.missing += excess
            del self._tail[:excess]

    def content(self) -> bytes:
        """Return the kept output; if bytes were dropped, a line in the middle says how many."""
        self._cut()
        gap = b"\n(%d bytes are left out here)\n" % self.missing if self.missing else b""
        return bytes(self._head) + gap + bytes(self._tail)


def hear_out(
    process: subprocess.Popen[bytes],  # its pipes are closed when it has exited
    limit_s: float,
    words: str = "",
    most_bytes: int = OUTPUT_BYTES_MAX,  # the beginning and the end of each output are kept
    is_cut: bool = True,  # if False, longer output raises TooLongError
    undecoded: str = "replace",  # the `errors` argument of `bytes.decode`
) -> Tuple[str, str]:
    """Send `words` to a program's input, and return its stdout and stderr when it has ended.

    If it does not end in time, or this is interrupted, it is killed: with its process group, if it leads one.

    Raises:
        subprocess.TimeoutExpired, TooLongError.
    """
    try:
        said = _heard_out(process, limit_s, words.encode(), most_bytes, is_cut)
    except BaseException:
        _kill(process)
        raise
    return said[0].decode("utf-8", undecoded), said[1].decode("utf-8", undecoded)


def _heard_out(
    process: subprocess.Popen[bytes], limit_s: float, words: bytes, most_bytes: int, is_cut: bool
) -> Tuple[bytes, bytes]:
    import subprocess

    deadline = boottime() + limit_s
    kept = {stream.fileno(): _Kept(most_bytes) for stream in (process.stdout, process.stderr) if stream}
    unsaid = memoryview(words)
    poll = select.poll()
    open_ends = set(kept)
    for descriptor in kept:
        poll.register(descriptor, select.POLLIN)
    if process.stdin is not None:
        os.set_blocking(process.stdin.fileno(), False)
        poll.register(process.stdin, select.POLLOUT)
    try:
        life = os.pidfd_open(process.pid)
    except ProcessLookupError:  # another thread has reaped the process
        life = -1
        deadline = boottime() + LEFT_PIPE_S
    else:
        poll.register(life, select.POLLIN)
        open_ends.add(life)
    try:
        while open_ends:
            left_s = deadline - boottime()
            if left_s <= 0:
                if process.poll() is None:
                    raise subprocess.TimeoutExpired(process.args, limit_s)
                break  # a leftover process holds the pipe
            for descriptor, _ in poll.poll(1000 * left_s + 1):
                if descriptor == life:
                    deadline = min(deadline, boottime() + LEFT_PIPE_S)
                elif descriptor in kept:
                    data = os.read(descriptor, _READ_BYTES)
                    kept[descriptor].add(data)
                    if kept[descriptor].missing and not is_cut:
                        raise TooLongError(most_bytes)
                    if data:
                        continue
                else:
                    unsaid = _said(descriptor, unsaid)
                    if unsaid:
                        continue
                    assert process.stdin is not None, "nothing else is watched"
                    process.stdin.close()
                poll.unregister(descriptor)
                open_ends.discard(descriptor)
    finally:
        if life >= 0:
            os.close(life)
    process.wait()
    output, errors = (
        b"" if stream is None else kept[stream.fileno()].content()
        for stream in (process.stdout, process.stderr)
    )
    _close_pipes(process)
    return output, errors


def _said(descriptor: int, words: memoryview) -> memoryview:
    """Write as much as the pipe accepts now, and return the rest."""
    try:
        return words[os.write(descriptor, words) :]
    except BlockingIOError:
        return words
    except BrokenPipeError:
        return words[:0]


def _kill(process: subprocess.Popen[bytes]) -> None:
    """Kill the program, with its process group if it leads one, and wait only briefly for its end."""
    import subprocess

    if process.poll() is None:  # a reaped process's pid may have been reused
        is_leader = os.getpgid(process.pid) == process.pid
        (os.killpg if is_leader else os.kill)(process.pid, signal.SIGKILL)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(LEFT_PIPE_S)
    _close_pipes(process)


def _close_pipes(process: subprocess.Popen[bytes]) -> None:
    for stream in (process.stdin, process.stdout, process.stderr):
        if stream is not None:
            with contextlib.suppress(BrokenPipeError):
                stream.close()


def finished(
    argv: Sequence[str],
    limit_s: float,
    words: str = "",
    most_bytes: int = OUTPUT_BYTES_MAX,
    undecoded: str = "replace",
    **how: Any,
) -> subprocess.CompletedProcess[str]:
    """Run a program; raises OSError, also for output beyond `most_bytes`, or subprocess.TimeoutExpired."""
    import subprocess

    pipe = subprocess.PIPE
    process = subprocess.Popen(
        list(argv), **{"stdin": pipe if words else subprocess.DEVNULL, "stdout": pipe, "stderr": pipe, **how}
    )
    said = hear_out(process, limit_s, words, most_bytes, is_cut=False, undecoded=undecoded)
    return subprocess.CompletedProcess(list(argv), process.returncode, *said)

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
from typing import TYPE_CHECKING, Any, Callable, NamedTuple, Optional, Sequence

from opensvc_hb.linux.clock import boottime

if TYPE_CHECKING:
    import socket
    import subprocess  # for annotations only: importing subprocess would slow down a status query

    from _typeshed import WriteableBuffer

OUTPUT_BYTES_MAX = 4 << 20  # how much of a program's stdout, and of its stderr, is kept
# How long output is still read after the program has exited: a process that it left behind may hold the pipe.
DRAIN_S = 1.0
_READ_CHUNK_BYTES = 65536


class CommandResult(NamedTuple):
    """How a command ended: exit status (negative: killed by that signal), and its output."""

    argv: tuple[str, ...]
    status: int
    stdout: str
    stderr: str

    @property
    def error_text(self) -> str:
        """The error output as one line."""
        return " ".join(self.stderr.split())


class TooLongError(OSError):
    """An answer exceeds its size limit."""

    def __init__(self, max_bytes: int) -> None:
        super().__init__(f"answers with more than {max_bytes >> 20} MiB")


class LimitedStream(io.RawIOBase):
    """What arrives at a socket, for one answer: too much, or too late, raises an error."""

    def __init__(self, sock: socket.socket, left_s: Callable[[], Optional[float]], max_bytes: int) -> None:
        self._socket = sock
        self._raw = sock.makefile("rb", buffering=0)
        self._get_time_left_s = left_s
        self._max_bytes = max_bytes
        self._total_read_bytes = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> Optional[int]:
        """Read the next bytes; raises an error if the time or size limit is exceeded."""
        self._socket.settimeout(self._get_time_left_s())
        byte_count = self._raw.readinto(buffer)
        self._total_read_bytes += byte_count or 0
        if self._total_read_bytes > self._max_bytes:
            raise TooLongError(self._max_bytes)
        return byte_count

    def close(self) -> None:
        """Close the stream, but leave the socket open for its owner."""
        self._raw.close()
        super().close()


class _Output:
    """The beginning and the end of what a program prints; what is between them is counted."""

    def __init__(self, max_bytes: int) -> None:
        self._half_max_bytes = max_bytes // 2
        self._head = bytearray()
        self._tail = bytearray()
        self.dropped = 0

    def add(self, chunk: bytes) -> None:
        free_bytes = self._half_max_bytes - len(self._head)
        self._head += chunk[:free_bytes]
        self._tail += chunk[free_bytes:]
        if len(self._tail) > 2 * self._half_max_bytes:
            self._trim_tail()

    def _trim_tail(self) -> None:
        excess_bytes = len(self._tail) - self._half_max_bytes
        if excess_bytes > 0:
            self.dropped += excess_bytes
            del self._tail[:excess_bytes]

    def content(self) -> bytes:
        """Return the kept output; if bytes were dropped, a line in the middle says how many."""
        self._trim_tail()
        cut_note = b"\n(%d bytes are left out here)\n" % self.dropped if self.dropped else b""
        return bytes(self._head) + cut_note + bytes(self._tail)


def communicate(
    process: subprocess.Popen[bytes],  # the child, whose pipes are closed when it has exited
    limit_s: float,
    words: str = "",
    most_bytes: int = OUTPUT_BYTES_MAX,  # the size limit per output; its head and its tail are kept
    is_cut: bool = True,  # True truncates longer output; False raises TooLongError
    undecoded: str = "replace",  # the `stderr_bytes` argument of `bytes.decode`
    before_kill: Callable[[], None] = lambda: None,  # called while its descendants can still be found
) -> tuple[str, str]:
    """Send `words` to a program's input, and return its stdout and stderr when it has ended.

    If it does not end in time, or this is interrupted, it is killed: with its process group, if it leads one.

    Raises:
        subprocess.TimeoutExpired, TooLongError.
    """
    try:
        outputs = _pump_pipes(process, limit_s, words.encode(), most_bytes, is_cut)
    except BaseException:
        before_kill()
        _kill_process(process)
        raise
    return outputs[0].decode("utf-8", undecoded), outputs[1].decode("utf-8", undecoded)


def _pump_pipes(
    process: subprocess.Popen[bytes], limit_s: float, stdin_data: bytes, max_bytes: int, truncate: bool
) -> tuple[bytes, bytes]:
    import subprocess

    deadline = boottime() + limit_s
    buffers = {stream.fileno(): _Output(max_bytes) for stream in (process.stdout, process.stderr) if stream}
    unsent_input = memoryview(stdin_data)
    poller = select.poll()
    open_fds = set(buffers)
    for pipe_fd in buffers:
        poller.register(pipe_fd, select.POLLIN)
    if process.stdin is not None:
        os.set_blocking(process.stdin.fileno(), False)
        poller.register(process.stdin, select.POLLOUT)
    try:
        pidfd = os.pidfd_open(process.pid)
    except ProcessLookupError:  # another thread has reaped the process
        pidfd = -1
        deadline = boottime() + DRAIN_S
    else:
        poller.register(pidfd, select.POLLIN)
        open_fds.add(pidfd)
    try:
        while open_fds:
            time_left_s = deadline - boottime()
            if time_left_s <= 0:
                if process.poll() is None:
                    raise subprocess.TimeoutExpired(process.args, limit_s)
                break  # a leftover process holds the pipe
            for pipe_fd, _ in poller.poll(1000 * time_left_s + 1):
                if pipe_fd == pidfd:
                    deadline = min(deadline, boottime() + DRAIN_S)
                elif pipe_fd in buffers:
                    chunk = os.read(pipe_fd, _READ_CHUNK_BYTES)
                    buffers[pipe_fd].add(chunk)
                    if buffers[pipe_fd].dropped and not truncate:
                        raise TooLongError(max_bytes)
                    if chunk:
                        continue
                else:
                    unsent_input = _write_some(pipe_fd, unsent_input)
                    if unsent_input:
                        continue
                    assert process.stdin is not None, "nothing else is watched"
                    process.stdin.close()
                poller.unregister(pipe_fd)
                open_fds.discard(pipe_fd)
    finally:
        if pidfd >= 0:
            os.close(pidfd)
    process.wait()
    stdout_bytes, stderr_bytes = (
        b"" if stream is None else buffers[stream.fileno()].content()
        for stream in (process.stdout, process.stderr)
    )
    _close_pipes(process)
    return stdout_bytes, stderr_bytes


def _write_some(pipe_fd: int, stdin_data: memoryview) -> memoryview:
    """Write as much as the pipe accepts now, and return the rest."""
    try:
        return stdin_data[os.write(pipe_fd, stdin_data) :]
    except BlockingIOError:
        return stdin_data
    except BrokenPipeError:
        return stdin_data[:0]


def _kill_process(process: subprocess.Popen[bytes]) -> None:
    """Kill the program, with its process group if it leads one, and wait only briefly for its end."""
    import subprocess

    if process.poll() is None:  # kill only if not yet reaped: the pid may have been reused
        is_group_leader = os.getpgid(process.pid) == process.pid
        (os.killpg if is_group_leader else os.kill)(process.pid, signal.SIGKILL)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(DRAIN_S)
    _close_pipes(process)


def _close_pipes(process: subprocess.Popen[bytes]) -> None:
    for stream in (process.stdin, process.stdout, process.stderr):
        if stream is not None:
            with contextlib.suppress(BrokenPipeError):
                stream.close()


def run_bounded(
    argv: Sequence[str],
    limit_s: float,
    words: str = "",
    most_bytes: int = OUTPUT_BYTES_MAX,
    undecoded: str = "replace",
    **opts: Any,
) -> subprocess.CompletedProcess[str]:
    """Run a program; raises OSError, also for output beyond `most_bytes`, or subprocess.TimeoutExpired."""
    import subprocess

    pipe = subprocess.PIPE
    process = subprocess.Popen(
        list(argv), **{"stdin": pipe if words else subprocess.DEVNULL, "stdout": pipe, "stderr": pipe, **opts}
    )
    outputs = communicate(process, limit_s, words, most_bytes, is_cut=False, undecoded=undecoded)
    return subprocess.CompletedProcess(list(argv), process.returncode, *outputs)

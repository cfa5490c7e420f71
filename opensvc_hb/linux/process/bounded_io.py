"""Reads the answers of other programs, always with a limit on their size and on the total time.

A sender that trickles times out as soon as a silent one, and an endless answer costs no more memory than any
other. Runs in: any thread.
"""

from __future__ import annotations

import contextlib
import io
import os
import select
import signal
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.libc import pidfd_open
from opensvc_hb.linux.process.secret_words import without_secrets
from opensvc_hb.linux.process.table import Process, list_processes, signal_process, with_descendants

if TYPE_CHECKING:
    import socket
    import subprocess  # for annotations only: importing subprocess would slow down a status query

    from _typeshed import WriteableBuffer

OUTPUT_BYTES_MAX = 4 << 20  # how much of a program's stdout, and of its stderr, is kept
# How long output is still read after the program has exited: a process that it left behind may hold the pipe.
DRAIN_S = 1.0
_READ_CHUNK_BYTES = 65536
_POLL_MAX_S = 86400.0  # poll(2) refuses a wait of more than 24 days


class CommandResult(NamedTuple):
    """How a command ended: exit status (negative: killed by that signal), and its output."""

    argv: tuple[str, ...]
    status: int
    stdout: str
    stderr: str

    @property
    def error_text(self) -> str:
        """The error output as one line, without the passwords that have a name."""
        return " ".join(without_secrets(self.stderr).split())


class TooLongError(OSError):
    """An answer exceeds its size limit."""

    def __init__(self, max_bytes: int) -> None:
        super().__init__(f"answers with more than {max_bytes >> 20} MiB")


class LimitedStream(io.RawIOBase):
    """What arrives at a socket, for one answer: too much, or too late, raises an error."""

    def __init__(self, sock: socket.socket, left_s: Callable[[], float | None], max_bytes: int) -> None:
        self._socket = sock
        self._raw = sock.makefile("rb", buffering=0)
        self._get_time_left_s = left_s
        self._max_bytes = max_bytes
        self._total_read_bytes = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: WriteableBuffer) -> int | None:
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

    def is_too_long(self) -> bool:
        return self.dropped > 0 or len(self._tail) > self._half_max_bytes

    def ends_with(self, mark: bytes) -> bool:
        return (self._head[-len(mark) :] + self._tail[-len(mark) :]).endswith(mark)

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
    undecoded: str = "replace",  # the `errors` argument of `bytes.decode`
    before_kill: Callable[[], None] = lambda: None,  # called while its descendants can still be found
    end_mark: bytes = b"",  # if given, its input stays open, and it runs on once its stdout ends with this
) -> tuple[str, str]:
    """Send `words` to a program's input, and return its stdout and stderr when it has ended.

    If it does not end in time, or this is interrupted, it is killed with its descendants.

    Raises:
        subprocess.TimeoutExpired, TooLongError.
    """
    try:
        pipes = _Pipes(process, words.encode(), most_bytes, is_cut, end_mark)
        pipes.transfer(limit_s)
        if not pipes.has_end_mark:
            process.wait()
    except BaseException:
        before_kill()
        _kill_process(process)
        raise
    if not pipes.has_end_mark:
        _close_pipes(process)
    stdout = pipes.stdout.content().decode("utf-8", undecoded)
    stderr = pipes.stderr.content().decode("utf-8", undecoded)
    return stdout, stderr


def dismiss(process: subprocess.Popen[bytes]) -> None:
    """End the input of a program, and kill it unless it then exits by itself."""
    import subprocess

    _close_pipes(process)
    try:
        process.wait(DRAIN_S)
    except subprocess.TimeoutExpired:
        _kill_process(process)


class _Pipes:
    """The pipes to and from a running program."""

    def __init__(
        self,
        process: subprocess.Popen[bytes],
        stdin_data: bytes,
        max_bytes: int,
        truncate: bool,
        end_mark: bytes,
    ) -> None:
        self.stdout = _Output(max_bytes)
        self.stderr = _Output(max_bytes)
        self._process = process
        self._max_bytes = max_bytes
        self._truncate = truncate
        self._end_mark = end_mark
        self._unsent_input = memoryview(stdin_data)
        self._open_outputs: dict[int, _Output] = {}
        self._poller = select.poll()
        for stream, output in ((process.stdout, self.stdout), (process.stderr, self.stderr)):
            if stream is not None:
                self._open_outputs[stream.fileno()] = output
                self._poller.register(stream, select.POLLIN)
        if process.stdin is not None:
            os.set_blocking(process.stdin.fileno(), False)
            self._poller.register(process.stdin, select.POLLOUT)

    @property
    def has_end_mark(self) -> bool:
        return bool(self._end_mark) and self.stdout.ends_with(self._end_mark)

    def transfer(self, limit_s: float) -> None:
        """Write and read until the end mark, or until the program's exit and at most DRAIN_S after it."""
        import subprocess

        deadline = boottime() + limit_s
        try:
            pidfd = pidfd_open(self._process.pid)
        except ProcessLookupError:  # another thread has reaped the process
            self._drain(boottime() + DRAIN_S)
            return
        try:
            self._poller.register(pidfd, select.POLLIN)
            has_exited = False
            while not has_exited and boottime() < deadline:
                has_exited = pidfd in self._serve_pipes(deadline)
                if self.has_end_mark:
                    return
            self._poller.unregister(pidfd)
        finally:
            os.close(pidfd)
        if not has_exited and self._process.poll() is None:
            raise subprocess.TimeoutExpired(self._process.args, limit_s)
        self._drain(min(deadline, boottime() + DRAIN_S))

    def _drain(self, deadline: float) -> None:
        while self._open_outputs and boottime() < deadline:
            self._serve_pipes(deadline)

    def _serve_pipes(self, deadline: float) -> list[int]:
        """Wait until a descriptor is ready, and serve the pipes that are; return all ready descriptors."""
        wait_s = min(max(0.0, deadline - boottime()), _POLL_MAX_S)
        ready_fds = []
        for fd, _event in self._poller.poll(1000 * wait_s + 1):
            ready_fds.append(fd)
            if fd in self._open_outputs:
                self._read(fd)
        stdin = self._process.stdin
        if stdin is not None and not stdin.closed and stdin.fileno() in ready_fds:
            self._unsent_input = _write_some(stdin.fileno(), self._unsent_input)
            if not self._unsent_input:
                self._poller.unregister(stdin)
                if not self._end_mark:
                    stdin.close()
        return ready_fds

    def _read(self, pipe_fd: int) -> None:
        output = self._open_outputs[pipe_fd]
        chunk = os.read(pipe_fd, _READ_CHUNK_BYTES)
        output.add(chunk)
        if output.is_too_long() and not self._truncate:
            raise TooLongError(self._max_bytes)
        if not chunk:
            self._poller.unregister(pipe_fd)
            del self._open_outputs[pipe_fd]


def _write_some(pipe_fd: int, stdin_data: memoryview) -> memoryview:
    try:
        return stdin_data[os.write(pipe_fd, stdin_data) :]
    except BlockingIOError:
        return stdin_data
    except BrokenPipeError:
        return stdin_data[:0]


def _kill_process(process: subprocess.Popen[bytes]) -> None:
    """Kill the program, its descendants, and its process group if it leads one; wait only briefly."""
    import subprocess

    if process.poll() is None:  # kill only if not yet reaped: the pid may have been reused
        descendants = _descendants_of(process.pid)  # after the kill they have another parent
        if os.getpgid(process.pid) == process.pid:
            os.killpg(process.pid, signal.SIGKILL)
        else:
            os.kill(process.pid, signal.SIGKILL)
        for descendant in descendants:
            signal_process(descendant, signal.SIGKILL)
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(DRAIN_S)
    _close_pipes(process)


def _descendants_of(pid: int) -> list[Process]:
    try:
        processes = list_processes()
    except OSError:  # for example, no descriptor is free; the program itself must still be killed
        return []
    return [processes[other] for other in with_descendants([pid], processes) if other != pid]


def _close_pipes(process: subprocess.Popen[bytes]) -> None:
    for stream in (process.stdin, process.stdout, process.stderr):
        if stream is not None:
            with contextlib.suppress(BrokenPipeError):
                stream.close()

"""The guardian's stop actions, and how it forks its other children. No child is ever waited for.

A stop action is the command that the daemon named, run as an ordinary process in its own session. The child
reads the program from disk, so a hung disk hangs only the child. Many services are stopped a few at a time,
in the order of their deadlines.

Runs in: the guardian process.
"""

from __future__ import annotations

import contextlib
import os
import selectors
import signal
from collections import deque
from dataclasses import dataclass
from pathlib import Path
from typing import AbstractSet, Callable, Optional, Sequence

from opensvc_hb.guardian.wire import SERVICE_PLACEHOLDER, Know
from opensvc_hb.linux.process import priority as realtime
from opensvc_hb.node.ownership import STOP_ACTION, action_tags

STOPS_MAX = 32  # stop actions at a time: most of them wait for a script
OUTPUT_BYTES_MAX = 8192
_READ_BYTES = 4096


@dataclass(frozen=True)
class StopResult:
    """A stop action has ended: its exit status, negative for a signal, and its last output."""

    service: str
    svcname: str
    status: int
    took_s: float
    last_line: str


@dataclass(eq=False)
class _Stop:
    """One stop action, from its request to its end. Owned by `Stops`."""

    service: str
    svcname: str
    limit_s: float
    pid: int = 0
    pidfd: int = -1
    output: int = -1
    output_tail: bytes = b""
    began_at: float = 0.0
    kill_at: float = 0.0
    is_cancelled: bool = False


@dataclass(eq=False)
class Stops:
    """Runs stop actions."""

    top: Path  # the root directory, for the tags of the processes that the actions start
    selector: selectors.BaseSelector
    on_finished: Callable[[StopResult], None]
    clock: Callable[[], float]

    def __post_init__(self) -> None:
        self._queue: deque[_Stop] = deque()
        self._running: dict[int, _Stop] = {}
        self._killed: list[int] = []

    @property
    def busy(self) -> bool:
        return bool(self._queue or self._running)

    def is_stopping(self, service: str) -> bool:
        return any(stop.service == service for stop in (*self._queue, *self._running.values()))

    def next_at(self) -> Optional[float]:
        """Return when the first running stop action times out; None if none is running."""
        return min((stop.kill_at for stop in self._running.values()), default=None)

    def add(self, service: str, svcname: str, limit_s: float) -> None:
        self._queue.append(_Stop(service, svcname, limit_s))

    def drop_waiting(self, keep: AbstractSet[str] = frozenset()) -> None:
        if self._queue:
            self._queue = deque(stop for stop in self._queue if stop.service in keep)

    def cancel(self, services: AbstractSet[str]) -> None:
        """Cancel stop actions of services that the daemon has stopped itself."""
        for stop in self._running.values():
            if stop.service in services and not stop.is_cancelled:
                stop.is_cancelled = True
                _kill(stop.pid)

    def advance(self, config: Know) -> None:
        """Kill stop actions that have timed out, and start queued ones up to `STOPS_MAX`."""
        now = self.clock()
        # Reap killed children whose exit nobody awaits. A child that hangs in the kernel is polled again
        # later.
        self._killed = [pid for pid in self._killed if not os.waitpid(pid, os.WNOHANG)[0]]
        for stop in self._running.values():
            if now >= stop.kill_at:
                stop.kill_at = now + 1.0  # kill again then: a process in the kernel dies late
                _kill(stop.pid)
        while self._queue and len(self._running) < STOPS_MAX:
            self._begin(self._queue.popleft(), config)

    def _begin(self, stop: _Stop, config: Know) -> None:
        argv = [stop.svcname if argument == SERVICE_PLACEHOLDER else argument for argument in config.stop]
        environment = {**config.environment, **action_tags(self.top, stop.svcname, STOP_ACTION)}
        child_output = -1
        try:
            stop.output, child_output = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
            os.set_blocking(child_output, True)
            stop.pid = fork(lambda: _execute(argv, config.directory, environment, child_output))
            stop.pidfd = os.pidfd_open(stop.pid)
            self.selector.register(stop.pidfd, selectors.EVENT_READ, lambda: self._on_exit(stop))
            self.selector.register(stop.output, selectors.EVENT_READ, lambda: self._on_output(stop))
        except OSError as error:
            self._clean_up(stop)
            self.on_finished(StopResult(stop.service, stop.svcname, 1, 0.0, f"no process: {error.strerror}"))
            return
        finally:
            if child_output >= 0:
                os.close(child_output)
        stop.began_at = self.clock()
        stop.kill_at = stop.began_at + stop.limit_s
        self._running[stop.pid] = stop

    def _clean_up(self, stop: _Stop) -> None:
        """Clean up after a stop action that could not be started."""
        for descriptor in (stop.pidfd, stop.output):
            if descriptor >= 0:
                with contextlib.suppress(KeyError):
                    self.selector.unregister(descriptor)
                os.close(descriptor)
        if stop.pid:
            _kill(stop.pid)
            self._killed.append(stop.pid)

    def _on_output(self, stop: _Stop) -> None:
        """Read the available output of a stop action; close the pipe at end of file."""
        while stop.output >= 0:
            try:
                data = os.read(stop.output, _READ_BYTES)
            except BlockingIOError:
                return
            stop.output_tail = (stop.output_tail + data)[-OUTPUT_BYTES_MAX:]
            if not data:
                self._close_output(stop)

    def _close_output(self, stop: _Stop) -> None:
        self.selector.unregister(stop.output)
        os.close(stop.output)
        stop.output = -1

    def _on_exit(self, stop: _Stop) -> None:
        _, wait_status = os.waitpid(stop.pid, 0)
        self._on_output(stop)
        if stop.output >= 0:
            self._close_output(stop)  # a leftover process may keep the pipe open for ever
        self.selector.unregister(stop.pidfd)
        os.close(stop.pidfd)
        del self._running[stop.pid]
        if stop.is_cancelled:
            return
        status = os.waitstatus_to_exitcode(wait_status)
        lines = stop.output_tail.decode("utf-8", "replace").split("\n")
        tail = next((line.strip() for line in reversed(lines) if line.strip()), "")
        self.on_finished(StopResult(stop.service, stop.svcname, status, self.clock() - stop.began_at, tail))


def _kill(pid: int) -> None:
    """Kill a child that is not reaped yet, and its process group if it has created one."""
    with contextlib.suppress(OSError):
        os.killpg(pid, signal.SIGKILL)
    os.kill(pid, signal.SIGKILL)


def fork(child: Callable[[], None]) -> int:
    """Run a function in a forked, single-threaded process that exits afterwards; return its pid."""
    pid = os.fork()
    if pid == 0:
        status = 127
        try:
            child()
            status = 0
        finally:
            os._exit(status)
    return pid


def _execute(argv: Sequence[str], directory: str, environment: dict[str, str], output: int) -> None:
    os.setsid()
    realtime.drop_priority()
    for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM, signal.SIGPIPE):
        signal.signal(number, signal.SIG_DFL)
    os.dup2(output, 1)
    os.dup2(output, 2)
    close_all()
    try:
        os.chdir(directory)
        os.execve(argv[0], list(argv), environment)  # noqa: S606  # never through a shell
    except OSError as error:
        os.write(2, f"{argv[0]}: {error.strerror}\n".encode())
        raise


def close_all() -> None:
    """Close all descriptors above 2, so that a hung child cannot keep the guardian's lock and socket."""
    try:
        end = max(int(name) for name in os.listdir("/proc/self/fd")) + 1  # noqa: PTH208  # names only
    except OSError:  # no descriptor is free for the listing, so all up to the limit are open
        end = os.sysconf("SC_OPEN_MAX")  # only then: the limit may be a billion, closed one by one
    os.closerange(3, end)

"""Reads the output and the reports of workers, and notices their exit.

Everything that a worker has written is read before its exit or its next order is handled (`drain`).

Most actions finish in a moment, and their output is read at the end: reading each line as it comes would wake
this process and the daemon again and again. The output of a longer action is streamed.

Runs in: the runner process.
"""

from __future__ import annotations

import os
import selectors
from dataclasses import dataclass
from typing import Callable, Optional

from opensvc_hb.runner.server.pool import Worker, WorkerExit

_READ_BYTES = 65536
_DRAIN_BYTES = 1 << 20  # a process that an action left behind may write for ever
_STREAM_AFTER_S = 0.1  # an action's output is not read for this long; most actions take less

LinesHandler = Callable[[Worker, list[bytes]], None]


@dataclass(eq=False)
class WorkerListener:
    """Listens to workers; `handle_exit` gets a worker that has exited, and is a zombie until it is reaped."""

    selector: selectors.BaseSelector
    handle_output: LinesHandler
    handle_reports: LinesHandler
    handle_exit: Callable[[Worker, WorkerExit], None]
    clock: Callable[[], float]

    def __post_init__(self) -> None:
        # By pid, earliest first: when to begin streaming the worker's output.
        self._stream_at: dict[int, tuple[float, Worker]] = {}
        self._watched: set[int] = set()  # output and result pipes that are in the selector
        self._batched: set[int] = set()  # pids of the workers whose reports are read in batches

    def listen_to(self, worker: Worker) -> None:
        self.selector.register(worker.pidfd, selectors.EVENT_READ, lambda _mask: self._on_exit(worker))

    def expect(self, worker: Worker, is_batched: bool = False) -> None:
        """Listen to a worker that gets an order; with `is_batched` its reports are read in batches."""
        if is_batched:
            self._batched.add(worker.pid)
            self._unwatch(worker.result)
        else:
            self._watch(worker.result, self._on_result, worker)
        self._stream_at[worker.pid] = self.clock() + _STREAM_AFTER_S, worker

    def next_stream_at(self) -> Optional[float]:
        return next((at for at, _worker in self._stream_at.values()), None)

    def stream_due(self) -> None:
        """Start streaming the output of actions that take longer, and read batched reports."""
        now = self.clock()
        for at, worker in list(self._stream_at.values()):
            if now < at:
                return
            del self._stream_at[worker.pid]
            self._watch(worker.output, self._on_output, worker)
            if worker.pid in self._batched:
                self._stream_at[worker.pid] = now + _STREAM_AFTER_S, worker
                self._on_result(worker)

    def drain(self, worker: Worker) -> None:
        """Read a worker's remaining reports and output, and stop watching its output."""
        self._forget(worker)
        self._unwatch(worker.output)
        while self._on_result(worker):
            pass
        total = 0
        while total < _DRAIN_BYTES and (count := self._on_output(worker)):
            total += count
        if rest := worker.output_lines.take_partial():
            self.handle_output(worker, [rest])

    def close(self, worker: Worker) -> None:
        """Close a worker's pipes; only its exit is still watched."""
        self._forget(worker)
        worker.output, worker.result = self._close_pipe(worker.output), self._close_pipe(worker.result)

    def _forget(self, worker: Worker) -> None:
        self._stream_at.pop(worker.pid, None)
        self._batched.discard(worker.pid)

    def _watch(self, descriptor: int, read: Callable[[Worker], object], worker: Worker) -> None:
        if descriptor >= 0 and descriptor not in self._watched:
            self._watched.add(descriptor)
            self.selector.register(descriptor, selectors.EVENT_READ, lambda _mask: read(worker))

    # The next two are called when a pipe is readable, and return the number of bytes read. A job that
    # finished in the same turn may have drained and closed the pipe since.

    def _on_output(self, worker: Worker) -> int:
        data = _read(worker.output)
        if data is None:
            return 0
        if not data:
            worker.output = self._close_pipe(worker.output)
        self.handle_output(worker, worker.output_lines.feed(data))
        return len(data)

    def _on_result(self, worker: Worker) -> int:
        data = _read(worker.result)
        if data is None:
            return 0
        if not data:
            worker.result = self._close_pipe(worker.result)
        self.handle_reports(worker, worker.result_lines.feed(data))
        return len(data)

    def _on_exit(self, worker: Worker) -> None:
        self.selector.unregister(worker.pidfd)
        exit_info = os.waitid(os.P_PID, worker.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        assert exit_info is not None, "the handle of a process becomes readable when it has ended"
        self._on_result(worker)  # the reports that the worker wrote before its exit
        worker.exit = WorkerExit(exit_info)
        self.handle_exit(worker, worker.exit)

    def _close_pipe(self, descriptor: int) -> int:
        """Stop watching a descriptor and close it; return -1 for the caller to store."""
        self._unwatch(descriptor)
        if descriptor >= 0:
            os.close(descriptor)
        return -1

    def _unwatch(self, descriptor: int) -> None:
        if descriptor in self._watched:
            self._watched.remove(descriptor)
            self.selector.unregister(descriptor)


def _read(descriptor: int) -> Optional[bytes]:
    """Return what can be read from a pipe: empty at its end, None if there is nothing yet."""
    if descriptor < 0:
        return None
    try:
        return os.read(descriptor, _READ_BYTES)
    except BlockingIOError:
        return None

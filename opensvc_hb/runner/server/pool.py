"""The runner's pool of worker processes.

A worker is forked when none is free, and is free again if it reports so (`runner/worker/main`). A few free
workers are kept briefly: each costs 5 MiB. A worker that has prefetched services is taken first, then the
most recently freed: what they need is in their memory already. 200 starts take 0.7 to 1.1 s this way on two
processors, and 2.4 to 3.9 s with a fork for each.

A worker that has run a round of checks stays for the next rounds, with the services and units that it has
read, and gets no other request.

A worker exits when its order socket closes, so it also exits with the runner.

Runs in: the runner process.
"""

import contextlib
import os
import resource
import socket
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from opensvc_hb.linux.libc import pidfd_open
from opensvc_hb.linux.process.line_channel import LineSplitter
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.runner.protocol.messages import Request, decode, encode
from opensvc_hb.runner.worker.action import AgentAdapter
from opensvc_hb.runner.worker.main import Descriptors, run_worker
from opensvc_hb.runner.worker.settings import WorkerSettings

IDLE_S = 1.0  # how long a free worker is kept
PREFETCH_S = 30.0  # a worker that has prefetched services for expected starts is kept this much longer
CHECKER_IDLE_S = 60.0  # how long a worker waits for its next round: the default `status_interval`, and more
REQUEST_BYTES_MAX = 60000  # the largest request that a worker's socket can buffer without blocking
_OUTPUT_LINE_BYTES_MAX = 8192
_FDS_PER_WORKER = 5
_RESERVED_FILES = 32  # descriptors kept free, because a fork needs six and /proc must stay readable


def max_workers() -> int:
    open_files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return max(1, (open_files_max - _RESERVED_FILES) // _FDS_PER_WORKER)


class WorkerRequestQueue:
    """The queue of orders for one worker; orders that the worker has not taken can be taken back."""

    def __init__(self) -> None:
        self._runner_end, self._worker_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._runner_end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * REQUEST_BYTES_MAX)

    def descriptors(self) -> tuple[int, int]:
        return self._runner_end.fileno(), self._worker_end.fileno()

    def send(self, request: Request) -> None:
        """Queue a request for the worker."""
        self._runner_end.send(encode(request))

    def take_back_unread(self) -> set[int]:
        """Return the ids of the requests that a dead worker had not taken."""
        request_ids: set[int] = set()
        with contextlib.suppress(BlockingIOError):
            while True:
                packet = self._worker_end.recv(REQUEST_BYTES_MAX, socket.MSG_DONTWAIT)
                if not packet:
                    break
                request = decode(packet)
                assert isinstance(request, Request), "nothing else is given"
                request_ids.add(request.request_id)
        return request_ids

    def end(self) -> None:
        """Close the queue, which makes the worker exit."""
        self._runner_end.close()

    def close(self) -> None:
        self._runner_end.close()
        self._worker_end.close()


@dataclass(eq=False)
class Worker:
    """One worker process, and our ends of what it writes (-1: closed). Owned by the loop.

    `exit` is its wait status once it has ended.
    """

    pid: int
    started_ticks: int
    pidfd: int
    output: int
    result: int
    orders: WorkerRequestQueue

    def __post_init__(self) -> None:
        self.output_lines = LineSplitter(_OUTPUT_LINE_BYTES_MAX)
        self.report_lines = LineSplitter()
        self.exit: WorkerExit | None = None
        self.idle_since = 0.0
        self.prefetched: set[str] = set()


class WorkerExit:
    """How a process ended: `signal_number` is 0 when it ended by itself."""

    def __init__(self, exit_info: os.waitid_result) -> None:
        killed_by_signal = exit_info.si_code != os.CLD_EXITED
        self.status = 0 if killed_by_signal else exit_info.si_status
        self.signal_number = exit_info.si_status if killed_by_signal else 0


@dataclass(eq=False)
class WorkerPool:
    """The workers of one runner."""

    adapter: AgentAdapter
    settings: WorkerSettings
    max_workers: int
    free_max: int  # how many free workers are kept while no request waits
    clock: Callable[[], float]
    on_new_worker: Callable[[Worker], None]  # called with each new worker, before it gets a request

    def __post_init__(self) -> None:
        self._worker_by_pid: dict[int, Worker] = {}
        self._idle: list[Worker] = []
        self._checkers: list[Worker] = []  # the free workers of the rounds, the oldest first
        self._max_fd = max(int(name) for name in os.listdir("/proc/self/fd"))  # noqa: PTH208  # only names

    @property
    def has_capacity(self) -> bool:
        return len(self._worker_by_pid) < self.max_workers

    @property
    def has_idle_worker(self) -> bool:
        return bool(self._idle)

    @property
    def next_prefetched(self) -> Collection[str]:
        """The services that the worker which `take` returns next has read in advance."""
        return self._idle[-1].prefetched if self._idle else ()

    def take(self, for_action: bool = True) -> Worker:
        """Return a free worker, or a new one; raises OSError if it cannot be forked.

        While few workers are free, one that waits for starts takes no question, which might hold it.
        """
        if not for_action and self.next_prefetched and len(self._idle) < self.free_max:
            if not self._idle[0].prefetched:
                return self._idle.pop(0)
            if self.has_capacity:
                with contextlib.suppress(OSError):  # if the fork fails, use the prefetching worker after all
                    return self._fork()
        return self._idle.pop() if self._idle else self._fork()

    def take_checker(self) -> Worker:
        """Like `take`, for a round of checks."""
        return self._checkers.pop(0) if self._checkers else self.take(for_action=False)

    def keep_checker(self, worker: Worker) -> None:
        worker.idle_since = self.clock()
        self._checkers.append(worker)
        self._checkers.sort(key=lambda checker: checker.started_ticks)

    def retire_checkers(self) -> None:
        while self._checkers:
            self._checkers.pop().orders.end()

    def mark_idle(self, worker: Worker, svcnames: Sequence[str] = ()) -> None:
        """Put a worker into the pool of free workers; one that has prefetched `svcnames` is kept longer."""
        worker.prefetched.update(svcnames)
        worker.idle_since = self.clock() + (PREFETCH_S if svcnames else 0.0)
        self._idle.append(worker)
        self._idle.sort(key=lambda free_worker: (bool(free_worker.prefetched), free_worker.idle_since))

    def retire_idle(self) -> None:
        """End the free workers that exceed the limit or have been idle too long."""
        while self._idle and (
            len(self._idle) > self.free_max or self.clock() >= self._idle[0].idle_since + IDLE_S
        ):
            self._idle.pop(0).orders.end()
        while self._checkers and self.clock() >= self._checkers[-1].idle_since + CHECKER_IDLE_S:
            self._checkers.pop().orders.end()

    def next_retire_at(self) -> float:
        times = [worker.idle_since + IDLE_S for worker in self._idle[:1]]
        times += [checker.idle_since + CHECKER_IDLE_S for checker in self._checkers[-1:]]
        return min(times, default=float("inf"))

    def retire_all(self) -> None:
        self.retire_checkers()
        while self._idle:
            self._idle.pop().orders.end()

    def reap(self, worker: Worker) -> None:
        """Reap a worker that has ended, and close our ends of its pipes."""
        for worker_fd in (worker.pidfd, worker.output, worker.result):
            if worker_fd >= 0:
                os.close(worker_fd)
        worker.orders.close()
        os.waitpid(worker.pid, 0)
        del self._worker_by_pid[worker.pid]
        for free_workers in (self._idle, self._checkers):
            if worker in free_workers:
                free_workers.remove(worker)

    def _fork(self) -> Worker:
        with contextlib.ExitStack() as exit_stack:
            output, stdout_fd = _open_pipe(exit_stack)
            report_fd, child_result = _open_pipe(exit_stack)
            request_queue = WorkerRequestQueue()
            exit_stack.callback(request_queue.close)
            runner_end, child_in = request_queue.descriptors()
            self._max_fd = max(self._max_fd, output, stdout_fd, report_fd, child_result, runner_end, child_in)
            pid = os.fork()
            if pid == 0:
                child_fds = Descriptors(stdout_fd, child_result, child_in, self._max_fd)
                run_worker(self.adapter, child_fds, self.settings)
            try:
                pidfd = pidfd_open(pid)
            except OSError:
                exit_stack.close()  # this closes the worker's request socket, so the worker exits
                os.waitpid(pid, 0)
                raise
            exit_stack.pop_all()
        for pipe_fd in (stdout_fd, child_result):
            os.close(pipe_fd)
        for pipe_fd in (output, report_fd):
            os.set_blocking(pipe_fd, False)
        self._max_fd = max(self._max_fd, pidfd)
        process = read_pid(pid)
        assert process is not None, "an unreaped child is in the list of processes"
        worker = Worker(pid, process.started_ticks, pidfd, output, report_fd, request_queue)
        self._worker_by_pid[pid] = worker
        self.on_new_worker(worker)
        return worker


def _open_pipe(exit_stack: contextlib.ExitStack) -> tuple[int, int]:
    pipe_fds = os.pipe()
    for pipe_fd in pipe_fds:
        exit_stack.callback(os.close, pipe_fd)
    return pipe_fds

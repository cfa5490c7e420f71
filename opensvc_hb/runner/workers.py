"""The runner's pool of worker processes.

A worker is forked when none is free, and is free again if it reports so (`runner/worker`). A few free workers
are kept briefly: each costs 5 MiB. A worker that has prefetched services is taken first, then the most
recently freed: what they need is in their memory already. 200 starts take 0.7 to 1.1 s this way on two
processors, and 2.4 to 3.9 s with a fork for each.

A worker exits when its order socket closes, so it also exits with the runner.

Runs in: the runner process.
"""

from __future__ import annotations

import contextlib
import os
import resource
import socket
from dataclasses import dataclass
from typing import Callable, Collection, Dict, List, Optional, Sequence, Set, Tuple

from opensvc_hb.linux.lines import LineSplitter
from opensvc_hb.linux.processes import look_at
from opensvc_hb.runner.action import AgentAdapter
from opensvc_hb.runner.wire import Request, decode, encode
from opensvc_hb.runner.worker import Descriptors, run_worker
from opensvc_hb.runner.worker_settings import WorkerSettings

FREE_S = 1.0  # how long a free worker is kept
EXPECTED_S = 30.0  # extra time for a worker that has prefetched services for expected starts
ORDER_BYTES_MAX = 60000  # the most that a worker's socket accepts at once, even if the worker does not read
_LONGEST_LINE = 8192
_FILES_PER_WORKER = 5
_FILES_OF_OUR_OWN = 32  # not used for workers' pipes: a fork takes six, and /proc must stay readable


def most_workers() -> int:
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return max(1, (files_max - _FILES_OF_OUR_OWN) // _FILES_PER_WORKER)


class Orders:
    """The queue of orders for one worker; orders that the worker has not taken can be taken back."""

    def __init__(self) -> None:
        self._ours, self._its = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * ORDER_BYTES_MAX)

    def descriptors(self) -> Tuple[int, int]:
        return self._ours.fileno(), self._its.fileno()

    def give(self, order: Request) -> None:
        """Queue a request for the worker."""
        self._ours.send(encode(order))

    def take_back(self) -> Set[int]:
        """Return the ids of the requests that a dead worker had not taken."""
        found: Set[int] = set()
        with contextlib.suppress(BlockingIOError):
            while text := self._its.recv(ORDER_BYTES_MAX, socket.MSG_DONTWAIT):
                order = decode(text)
                assert isinstance(order, Request), "nothing else is given"
                found.add(order.request_id)
        return found

    def end(self) -> None:
        """Close the queue, which makes the worker exit."""
        self._ours.close()

    def close(self) -> None:
        self._ours.close()
        self._its.close()


@dataclass(eq=False)
class Worker:
    """One worker process, and our ends of what it writes (-1: closed). Owned by the loop.

    `exit` is its wait status once it has ended.
    """

    pid: int
    started_ticks: int
    handle: int
    output: int
    result: int
    orders: Orders

    def __post_init__(self) -> None:
        self.output_lines = LineSplitter(_LONGEST_LINE)
        self.result_lines = LineSplitter()
        self.exit: Optional[WorkerExit] = None
        self.free_since = 0.0
        self.has_read: Set[str] = set()


class WorkerExit:
    """How a process ended: `signal_number` is 0 when it ended by itself."""

    def __init__(self, ended: os.waitid_result) -> None:
        by_signal = ended.si_code != os.CLD_EXITED
        self.status = 0 if by_signal else ended.si_status
        self.signal_number = ended.si_status if by_signal else 0


@dataclass(eq=False)
class Workers:
    """The workers of one runner."""

    adapter: AgentAdapter
    settings: WorkerSettings
    places: int
    free_max: int  # how many free workers are kept while no request waits
    clock: Callable[[], float]
    watch: Callable[[Worker], None]  # called with each new worker, before it has an order

    def __post_init__(self) -> None:
        self._all: Dict[int, Worker] = {}
        self._free: List[Worker] = []
        self._highest = max(int(name) for name in os.listdir("/proc/self/fd"))  # noqa: PTH208  # names only

    @property
    def has_place(self) -> bool:
        return len(self._all) < self.places

    @property
    def has_free(self) -> bool:
        return bool(self._free)

    @property
    def next_has_read(self) -> Collection[str]:
        """The services that the worker which `take` returns next has read in advance."""
        return self._free[-1].has_read if self._free else ()

    def take(self, for_action: bool = True) -> Worker:
        """Return a free worker, or a new one; raises OSError if it cannot be forked.

        While few workers are free, one that waits for starts takes no question, which might hold it.
        """
        if not for_action and self.next_has_read and len(self._free) < self.free_max:
            if not self._free[0].has_read:
                return self._free.pop(0)
            if self.has_place:
                with contextlib.suppress(OSError):  # if the fork fails, the waiting worker is used
                    return self._fork()
        return self._free.pop() if self._free else self._fork()

    def set_free(self, worker: Worker, is_kept: bool = True, has_read: Sequence[str] = ()) -> None:
        """Put a worker into the pool of free workers.

        Args:
            is_kept: for a moment; otherwise it is only for what waits already.
            has_read: services that it has just read for starts to come; it is then kept for longer.
        """
        worker.has_read.update(has_read)
        worker.free_since = self.clock() - (0.0 if is_kept else FREE_S) + (EXPECTED_S if has_read else 0.0)
        self._free.append(worker)
        self._free.sort(key=lambda each: (bool(each.has_read), each.free_since))

    def retire(self) -> None:
        """End the free workers that exceed the limit or have been idle too long."""
        while self._free and (len(self._free) > self.free_max or self.clock() >= self.retires_at()):
            self._free.pop(0).orders.end()

    def retires_at(self) -> float:
        return self._free[0].free_since + FREE_S if self._free else float("inf")

    def send_all_away(self) -> None:
        while self._free:
            self._free.pop().orders.end()

    def bury(self, worker: Worker) -> None:
        """Reap a worker that has ended, and close our ends of its pipes."""
        for descriptor in (worker.handle, worker.output, worker.result):
            if descriptor >= 0:
                os.close(descriptor)
        worker.orders.close()
        os.waitpid(worker.pid, 0)
        del self._all[worker.pid]
        if worker in self._free:
            self._free.remove(worker)

    def _fork(self) -> Worker:
        with contextlib.ExitStack() as opened:
            output, its_output = _pipe(opened)
            result, its_result = _pipe(opened)
            orders = Orders()
            opened.callback(orders.close)
            ours, its_orders = orders.descriptors()
            self._highest = max(self._highest, output, its_output, result, its_result, ours, its_orders)
            pid = os.fork()
            if pid == 0:
                its_ends = Descriptors(its_output, its_result, its_orders, self._highest)
                run_worker(self.adapter, its_ends, self.settings)
            try:
                handle = os.pidfd_open(pid)
            except OSError:
                opened.close()  # the worker sees its order socket close, and exits
                os.waitpid(pid, 0)
                raise
            opened.pop_all()
        for end in (its_output, its_result):
            os.close(end)
        for end in (output, result):
            os.set_blocking(end, False)
        self._highest = max(self._highest, handle)
        process = look_at(pid)
        assert process is not None, "an unreaped child is in the list of processes"
        worker = Worker(pid, process.started_ticks, handle, output, result, orders)
        self._all[pid] = worker
        self.watch(worker)
        return worker


def _pipe(opened: contextlib.ExitStack) -> Tuple[int, int]:
    ends = os.pipe()
    for end in ends:
        opened.callback(os.close, end)
    return ends

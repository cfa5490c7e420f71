"""How are many tasks run at once, each with a time limit that really holds?

By forked children: a thread that hangs in the kernel (a dead file system) would keep the whole process from
exiting. A child that hangs is killed with its process group. If the parent is dead by then, the child kills
itself soon after.

A child for each task would cost a fork, and a second copy of every page that it writes. So each child runs
one task after another, and another child is forked if none becomes free for a moment. A task without a limit
is an action, and has a child of its own.

Runs in: a process without other threads (a command, or the runner's child).
"""

from __future__ import annotations

import contextlib
import gc
import json
import os
import selectors
import signal
import sys
import threading
from typing import Any, Callable, Dict, List, NamedTuple, NoReturn, Optional, Sequence

from opensvc_hb.linux.ending import ended_within
from opensvc_hb.linux.processes import boottime

_CHUNK_BYTES = 65536
_SELF_DESTRUCT_S = 1.0  # how much longer than its limit a child may live if its parent does not kill it
_DEATH_S = 1.0  # how long to wait for a killed child; only an uninterruptible sleep takes longer
_CHILDREN_PER_PROCESSOR = 2  # initially: one child works while the other waits for its script
_PATIENCE_S = 0.03  # if no child becomes free for this long, another one is forked

# A function that returns a JSON-serialisable result; it may leave hung threads behind.
Task = Callable[[], Any]


class TaskAnswer(NamedTuple):
    """The result of one task: its value, or the reason why it has none."""

    value: Any = None
    problem: str = ""
    trace: str = ""


class _Child:
    """One child: `index` is that of its task, None while it is idle; `deadline` in monotonic seconds."""

    def __init__(self, pid: int, orders: int, answers: int) -> None:
        self.pid = pid
        self.orders = orders
        self.answers = answers
        self.index: Optional[int] = None
        self.deadline = 0.0
        self.received = b""


def answer_all(
    tasks: Sequence[Task],
    # seconds for each task. Without a limit each has a child of its own, which stays in our process group, so
    # that a kill of our group also ends it.
    limit_s: Optional[float],
    parallel_max: int = 32,
    # called with (index, pid) for each task that begins
    started: Optional[Callable[[int, int], None]] = None,
) -> List[TaskAnswer]:
    """Run tasks in children; return one answer per task, in their order."""
    return _Questions(tasks, limit_s, parallel_max, started).answered()


class _Questions:
    def __init__(
        self,
        tasks: Sequence[Task],
        limit_s: Optional[float],
        children_max: int,
        started: Optional[Callable[[int, int], None]],
    ) -> None:
        self._tasks = tasks
        self._limit_s = limit_s
        self._children_max = children_max
        self._started = started
        self._answers: List[TaskAnswer] = [TaskAnswer(problem="not asked")] * len(tasks)
        self._waiting = list(range(len(tasks)))[::-1]
        self._children: Dict[int, _Child] = {}
        self._selector = selectors.DefaultSelector()

    def answered(self) -> List[TaskAnswer]:
        wanted = self._children_max
        if self._limit_s is not None:
            wanted = min(wanted, _CHILDREN_PER_PROCESSOR * len(os.sched_getaffinity(0)))
        try:
            while self._waiting or self._busy():
                while self._waiting and len(self._children) < wanted:
                    if not self._fork():
                        break
                if not self._children:
                    break  # no child exists, and none can be forked
                events = self._selector.select(self._pause_s())
                for key, _ in events:
                    self._hear(self._children[key.fd])
                self._cut_off()
                if not events and self._waiting:
                    wanted = min(self._children_max, len(self._children) + 1)
        finally:
            for child in list(self._children.values()):
                self._end(child, kill=child.index is not None)
            self._selector.close()
        return self._answers

    def _busy(self) -> List[_Child]:
        return [child for child in self._children.values() if child.index is not None]

    def _pause_s(self) -> Optional[float]:
        if self._limit_s is None:
            return None
        until_cut_s = min(child.deadline for child in self._busy()) - boottime()
        can_join = self._waiting and len(self._children) < self._children_max
        return max(0.0, min(until_cut_s, _PATIENCE_S) if can_join else until_cut_s)

    def _fork(self) -> bool:
        """Fork a child and give it a task; tell whether that succeeded."""
        sys.stdout.flush()
        sys.stderr.flush()
        if self._limit_s is not None:
            gc.freeze()  # a child that collects garbage would write into every page that it shares with us
        opened: List[int] = []
        try:
            opened += os.pipe()
            opened += os.pipe()
            pid = os.fork()
        except OSError as error:
            for descriptor in opened:
                os.close(descriptor)
            if not self._children:
                for index in self._waiting:
                    self._answers[index] = TaskAnswer(problem=f"no child process: {error.strerror}")
            return False
        for_orders, orders, answers, for_answers = opened
        if pid == 0:
            for child in self._children.values():  # a sibling must see EOF when the parent closes its pipe
                os.close(child.orders)
                os.close(child.answers)
            os.close(orders)
            os.close(answers)
            _answer_orders(self._tasks, self._limit_s, for_orders, for_answers)
        os.close(for_orders)
        os.close(for_answers)
        if self._limit_s is not None:
            _own_group(pid)
        child = _Child(pid, orders, answers)
        self._children[answers] = child
        self._selector.register(answers, selectors.EVENT_READ)
        self._ask_next(child)
        return True

    def _ask_next(self, child: _Child) -> None:
        index = self._waiting.pop() if self._waiting else None
        child.index = index
        if index is not None:
            child.deadline = boottime() + (self._limit_s or 0.0)
            with contextlib.suppress(BrokenPipeError):  # the child died: its result pipe shows that too
                os.write(child.orders, b"%d\n" % index)
            if self._started is not None:
                self._started(index, child.pid)

    def _hear(self, child: _Child) -> None:
        data = os.read(child.answers, _CHUNK_BYTES)
        child.received += data
        if data and not data.endswith(b"\n"):
            return
        if not data:
            index, status = child.index, self._end(child)
            if index is not None:
                self._answers[index] = TaskAnswer(problem=f"ended without an answer (exit status {status})")
            return
        result, child.received = json.loads(child.received), b""
        assert child.index is not None, "an answer without a question"
        self._answers[child.index] = TaskAnswer(*result["answer"])
        child.index = None
        if result["hangs"]:
            self._end(child, kill=True)
        elif self._limit_s is None:
            self._end(child)
        else:
            self._ask_next(child)

    def _cut_off(self) -> None:
        now = boottime()
        for child in self._busy() if self._limit_s is not None else ():
            if child.deadline <= now and child.index is not None:
                self._answers[child.index] = TaskAnswer(problem=f"no answer within {self._limit_s:g} s")
                self._end(child, kill=True)

    def _end(self, child: _Child, kill: bool = False) -> Optional[int]:
        """Return the child's exit status, None if it did not end in time."""
        self._selector.unregister(child.answers)
        del self._children[child.answers]
        os.close(child.orders)
        os.close(child.answers)
        if kill:
            for send in (os.kill,) if self._limit_s is None else (os.killpg, os.kill):
                with contextlib.suppress(ProcessLookupError):
                    send(child.pid, signal.SIGKILL)
        ended_within(child.pid, _DEATH_S)
        ended, status = os.waitpid(child.pid, os.WNOHANG)
        return os.waitstatus_to_exitcode(status) if ended else None


def _answer_orders(tasks: Sequence[Task], limit_s: Optional[float], orders: int, answers: int) -> NoReturn:
    """In a child, run one task after another, until none is left or a thread hangs."""
    status = 1
    try:
        if limit_s is not None:
            _own_group(0)
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            gc.disable()  # the child exits soon anyway
        hangs = False
        while not hangs:
            order = os.read(orders, _CHUNK_BYTES)  # a single request, written atomically
            if not order:
                break
            signal.setitimer(signal.ITIMER_REAL, 0 if limit_s is None else limit_s + _SELF_DESTRUCT_S)
            answer = answer_of(tasks[int(order)])
            signal.setitimer(signal.ITIMER_REAL, 0)
            sys.stdout.flush()
            sys.stderr.flush()
            hangs = threading.active_count() > 1
            data = json.dumps({"answer": answer, "hangs": hangs}).encode("utf-8") + b"\n"
            while data:
                data = data[os.write(answers, data) :]
        status = 0
    finally:
        os._exit(status)


def answer_of(task: Task) -> TaskAnswer:
    try:
        return TaskAnswer(task())
    except (Exception, SystemExit) as error:  # a driver may raise anything
        import traceback

        return TaskAnswer(None, f"{type(error).__name__}: {error}", traceback.format_exc())


def _own_group(pid: int) -> None:
    """Put a child in its own process group; pid 0 means the calling process."""
    with contextlib.suppress(PermissionError, ProcessLookupError):  # parent and child both call this
        os.setpgid(pid, 0)

"""Probes the resources of one service inside a process that its parent can kill.

Each in a thread, with a time limit. A process for each (`parallel`) would cost a child of the daemon's runner
a fork, and a second copy of every page that it then writes. A hung thread ends with the process: `os._exit`
leaves none behind, except one that hangs in the kernel, which the child reports (`WorkerReport.hangs`).

Runs in: a process that ends with `os._exit`. Never in a command.
"""

import queue
import threading
from collections.abc import Sequence

from opensvc_hb.agent.support.parallel import Task, TaskResult, run_task
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.wakeup import TimedQueue

MAX_THREADS = 32


def run_in_threads(tasks: Sequence[Task], limit_s: float) -> list[TaskResult]:
    """Run each task in a thread; a thread that does not answer in time is abandoned."""
    results: list[TaskResult] = [TaskResult(problem="not asked")] * len(tasks)
    pending_indexes = list(range(len(tasks)))
    deadlines: dict[int, float] = {}
    done_queue: TimedQueue[tuple[int, TaskResult]] = TimedQueue()
    while pending_indexes or deadlines:
        while pending_indexes and len(deadlines) < MAX_THREADS:
            index = pending_indexes.pop(0)
            deadlines[index] = boottime() + limit_s
            threading.Thread(target=_run_and_put, args=(index, tasks[index], done_queue), daemon=True).start()
        try:
            index, task_result = done_queue.get(timeout=max(0.0, min(deadlines.values()) - boottime()))
        except queue.Empty:
            for index in [index for index, deadline in deadlines.items() if deadline <= boottime()]:
                del deadlines[index]
                results[index] = TaskResult(problem=f"no answer within {limit_s:g} s")
        else:
            if deadlines.pop(index, None) is not None:
                results[index] = task_result
    return results


def _run_and_put(index: int, task: Task, done_queue: TimedQueue[tuple[int, TaskResult]]) -> None:
    done_queue.put((index, run_task(task)))

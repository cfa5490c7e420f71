"""How are the resources of one service probed inside a process that its parent can kill?

Each in a thread, with a time limit. A process for each (`parallel`) would cost a child of the daemon's runner
a fork, and a second copy of every page that it then writes. A hung thread ends with the process: `os._exit`
leaves none behind, except one that hangs in the kernel, which the child reports (`Report.hangs`).

Runs in: a process that ends with `os._exit`. Never in a command.
"""

from __future__ import annotations

import queue
import threading
from typing import Dict, List, Sequence, Tuple

from opensvc_hb.agent.status.parallel import Task, TaskAnswer, answer_of
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.wakeup import TimedQueue

PARALLEL_MAX = 32


def answer_in_threads(
    tasks: Sequence[Task], limit_s: float, parallel_max: int = PARALLEL_MAX
) -> List[TaskAnswer]:
    """Run each task in a thread; a thread that does not answer in time is abandoned."""
    answers: List[TaskAnswer] = [TaskAnswer(problem="not asked")] * len(tasks)
    waiting = list(range(len(tasks)))
    deadlines: Dict[int, float] = {}
    finished: TimedQueue[Tuple[int, TaskAnswer]] = TimedQueue()
    while waiting or deadlines:
        while waiting and len(deadlines) < parallel_max:
            index = waiting.pop(0)
            deadlines[index] = boottime() + limit_s
            threading.Thread(target=_answer, args=(index, tasks[index], finished), daemon=True).start()
        try:
            index, answer = finished.get(timeout=max(0.0, min(deadlines.values()) - boottime()))
        except queue.Empty:
            for index in [index for index, deadline in deadlines.items() if deadline <= boottime()]:
                del deadlines[index]
                answers[index] = TaskAnswer(problem=f"no answer within {limit_s:g} s")
        else:
            if deadlines.pop(index, None) is not None:
                answers[index] = answer
    return answers


def _answer(index: int, task: Task, finished: TimedQueue[Tuple[int, TaskAnswer]]) -> None:
    finished.put((index, answer_of(task)))

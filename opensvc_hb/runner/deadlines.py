"""When must a job have ended? Ends what passes its time limit, step by step (`runner/sessions`).

A worker that has done everything, and says that a thread of it hangs in the kernel, is reaped when it can
be.

Runs in: the runner process. Called by the dispatcher.
"""

from __future__ import annotations

from typing import Callable, Mapping, Optional

from opensvc_hb.core.events import ActionResult
from opensvc_hb.linux.processes import Processes, list_processes
from opensvc_hb.runner.job import Job, has_ended

_NEVER = float("inf")


class Deadlines:
    """The deadlines of all jobs.

    Args:
        done: told of one whose worker does nothing for it any more.
        warn: told where not even SIGKILL ends one.

    Attributes:
        due_at: when `keep` has something to do; never, while there is nothing.
    """

    def __init__(
        self,
        jobs: Mapping[int, Job],
        end: Callable[[Job, ActionResult, str], None],
        done: Callable[[Job], None],
        warn: Callable[[str], None],
        clock: Callable[[], float],
    ) -> None:
        self._jobs = jobs
        self._end = end
        self._done = done
        self._warn = warn
        self._clock = clock
        self.due_at = _NEVER

    def look_at(self, moment: float) -> None:
        self.due_at = min(self.due_at, moment)

    def keep(self) -> None:
        now = self._clock()
        if now < self.due_at:
            return
        processes: Optional[Processes] = None
        for job in list(self._jobs.values()):
            if job.ending is None and now >= job.deadline and job.hangs:
                self._done(job)
                continue
            if job.ending is None and now >= job.deadline:
                self._end(job, ActionResult.TIMED_OUT, f"its time limit of {job.request.limit_s:g} s passed")
            if job.ending is None or now < job.ending.look_at_s:
                continue
            if processes is None:
                processes = list_processes()
            if has_ended(job, now, processes, self._warn):
                self._done(job)
        moments = (job.ending.look_at_s if job.ending else job.deadline for job in self._jobs.values())
        self.due_at = min(moments, default=_NEVER)

"""The runner's dispatcher: hands requests to workers, and collects the results.

A slow action delays no other: each has its own process (`runner/workers`), and as many run at once as are
useful (`runner/pace`).

A service has one start or stop at a time; a second is refused. A verify waits for that action on the
service's lock; announcements and queries run alongside.

A start has two halves with one time limit. The second half, the check of the result, yields to waiting starts
for a while (`runner/waiting`), and is repeated until all resources are ready or their time is over.

`Finished` is sent once, when the worker is free or has exited. If the worker was terminated or died of a
signal, its whole session must be gone first (within a bound). The worker stays a zombie until then, so that
its pid names no other session.

An action's output is read before its end is reported. The pipe is closed when the worker exits, because a
daemon that the action started may hold it open for ever.

A job that exceeds its time limit is terminated in steps (`runner/sessions`). A worker that has finished, but
has a thread hung in the kernel, is reaped when possible.
"""

from __future__ import annotations

import errno
import selectors
import signal
from typing import Callable, Dict, Optional, Sequence, Set

from opensvc_hb.core.events import ActionResult
from opensvc_hb.core.states import CHANGING, ActionVerb
from opensvc_hb.linux.processes import Processes, list_processes, ticks_now
from opensvc_hb.runner.action import AgentAdapter
from opensvc_hb.runner.job import LATE, Job, has_ended
from opensvc_hb.runner.listener import WorkerListener
from opensvc_hb.runner.orders import Report, read_report
from opensvc_hb.runner.output import Output
from opensvc_hb.runner.pace import Pace
from opensvc_hb.runner.sessions import Session, SessionEnd
from opensvc_hb.runner.waiting import Waiting
from opensvc_hb.runner.wire import Channel, Evaluated, Request, encode
from opensvc_hb.runner.worker_settings import WorkerSettings
from opensvc_hb.runner.workers import ORDER_BYTES_MAX, Worker, WorkerExit, Workers, most_workers

_BEGINS_PER_TURN = 8
# Free workers that are kept briefly on top of the busy ones: some of them wait for an expected start.
_WAITING = 4
_HANGING_EXIT_S = 1.0  # how long to wait for the exit of a worker that reports a hung thread
_NEVER = float("inf")


class Dispatcher:
    """All pending requests, and the workers that handle them."""

    def __init__(
        self,
        channel: Channel,
        selector: selectors.BaseSelector,
        adapter: AgentAdapter,
        settings: WorkerSettings,
        max_parallel: Optional[int],
        clock: Callable[[], float],
    ) -> None:
        self._channel = channel
        self._max_parallel = max_parallel
        self._taken: Set[int] = set()  # request IDs of the unfinished actions
        self._changing: Set[str] = set()  # services with a queued or running change
        self._clock = clock
        self._jobs: Dict[int, Job] = {}
        self._at_work: Dict[int, Job] = {}  # each worker's current job
        self._waiting = Waiting(clock)
        self._output = Output(channel, self._jobs, clock)
        self._due_at = _NEVER  # when `_check_deadlines` next has work
        self._places = most_workers()
        self._pace = Pace(clock)
        hears = (self._output.take, self._take_reports, self._has_exited)
        self._listener = WorkerListener(selector, *hears, clock)
        self._workers = Workers(
            adapter, settings, self._places, self._pace.most + _WAITING, clock, self._listener.listen_to
        )
        self._no_room = False
        self._draining = False

    @property
    def is_clear(self) -> bool:
        return not self._jobs and not self._waiting.notices

    def turn(self) -> None:
        self._listener.hear_more()
        self._keep_deadlines()
        self._waiting.take_up()
        self._begin_waiting()
        if not self._draining and self._waiting.is_empty(self._may_act()):
            self._workers.retire()
        self._output.let_go(is_quiet=not (self._waiting.actions or self._pace.is_busy))

    def wait_s(self) -> Optional[float]:
        moments = [self._due_at, self._output.goes_at()]
        hears_more_at = self._listener.hears_more_at()
        later_at = self._waiting.later_at()
        moments.extend(at for at in (hears_more_at, later_at) if at is not None)
        if not self._waiting.is_empty(self._may_act()):
            if self._has_place():  # otherwise a finishing worker wakes the loop
                moments.append(0.0 if self._pace.has_room() else self._pace.changes_at())
        elif not self._draining:
            moments.append(self._workers.retires_at())
        first = min(moments)
        return None if first == _NEVER else max(0.0, first - self._clock())

    def drain(self) -> None:
        """Fail queued requests and end running queries, as the daemon ends; notifications still go out."""
        self._draining = True
        self._waiting.notices.end()
        for request in self._waiting.take_out_requests():
            self._finish_unbegun(request, ActionResult.FAILED, "the daemon ended before the action began")
        for job in list(self._jobs.values()):
            is_question = not (job.request.is_action or job.request.verb is ActionVerb.NOTIFY)
            if is_question and job.ending is None:
                # nobody is left to read the answer
                self._end(job, ActionResult.TIMED_OUT, "the daemon ended")

    def abandon(self) -> None:
        """Drop the checks of finished starts, whose result only the daemon wanted."""
        for job in list(self._jobs.values()):
            if job.worker is None and job.order.verb is ActionVerb.EXAMINE:
                self._waiting.take_out_look_back(job)
                self._finish(job)

    def close(self) -> None:
        self._workers.send_all_away()

    # --- from a request to an order --------------------------------------------------------

    def take(self, request: Request) -> None:
        refusal = self._refusal(request)
        if refusal:
            self._output.unbegun(request, ActionResult.FAILED, refusal)
        else:
            if request.is_action:
                self._taken.add(request.request_id)
            if request.verb in CHANGING:
                self._changing.add(request.svcname)
            self._waiting.add(request)

    def _refusal(self, request: Request) -> str:
        if not request.is_action and len(self._at_work) >= self._places:
            return "too many actions run for a question to be asked"
        if request.others and len(encode(request)) > ORDER_BYTES_MAX:
            return "too many services are asked for at once"
        if request.verb in CHANGING and request.svcname in self._changing:
            return f"refused: another action of {request.svcname} has not ended"
        return ""

    def answer_void(self, up_to: int) -> None:
        """Drop queued starts up to action id `up_to`, whose permit is void; report them as not begun."""

        def is_void(request: Request) -> bool:
            is_bound = request.verb is ActionVerb.START and request.begin_by is not None
            return is_bound and request.action_id <= up_to

        for request in self._waiting.take_out_actions(is_void):
            self._finish_unbegun(request, ActionResult.NOT_BEGUN, LATE)

    def _may_act(self) -> bool:
        under_way = len(self._taken) - self._waiting.actions
        return self._max_parallel is None or under_way < self._max_parallel

    def _has_place(self) -> bool:
        return self._workers.has_free or (self._workers.has_place and not self._no_room)

    def _begin_waiting(self) -> None:
        """Hand a few queued requests to workers, as far as there is capacity."""
        for _ in range(_BEGINS_PER_TURN):
            if not (self._has_place() and self._pace.has_room()):
                return
            read = self._workers.next_has_read if self._max_parallel is None else ()
            first = self._waiting.next(self._may_act(), read)
            if first is None:
                return
            self._begin(self._job_of(first) if isinstance(first, Request) else first)

    def _job_of(self, request: Request) -> Job:
        job = self._jobs[request.request_id] = Job(request, self._clock() + request.limit_s)
        return job

    def _begin(self, job: Job) -> None:
        try:
            worker = self._workers.take(job.request.is_action)
        except OSError as error:
            self._not_forked(job, error)
            return
        is_patient = job.request.verb is ActionVerb.STATUS and bool(job.request.others)
        self._listener.expect(worker, is_patient)
        job.worker = worker
        job.session = Session(worker.pid, worker.started_ticks, ticks_now())
        self._at_work[worker.pid] = job
        self._pace.began(job.request.request_id)
        self._look_at(job.deadline)
        worker.orders.give(job.order)

    def _not_forked(self, job: Job, error: OSError) -> None:
        """Handle a failed fork: requeue an action until a busy worker is free, else fail the request."""
        no_room = error.errno in (errno.ENFILE, errno.EAGAIN, errno.ENOMEM)
        waits = no_room and bool(self._at_work) and job.request.is_action
        self._no_room = self._no_room or waits
        if job.order.verb is ActionVerb.EXAMINE:
            if waits:
                self._waiting.put_back(job)
            else:
                self._end(job, ActionResult.FAILED, f"what became of the start cannot be looked at: {error}")
            return
        del self._jobs[job.request.request_id]
        if waits:
            self._waiting.put_back(job.request)
        else:
            self._finish_unbegun(job.request, ActionResult.FAILED, f"cannot begin: {error}")

    # --- reports of workers ----------------------------------------------------------------

    def _take_reports(self, worker: Worker, lines: Sequence[bytes]) -> None:
        for line in lines:
            job = self._at_work.get(worker.pid)
            if job is None:
                return
            try:
                told = read_report(line)
            except (ValueError, TypeError) as error:
                job.unreadable = f"unreadable report: {error}"  # the job will fail with this text
                continue
            if told.svcname is None:
                self._take_report(worker, job, told)
            else:
                reason, request_id = told.failure or "", job.request.request_id
                self._channel.send(Evaluated(request_id, told.svcname, told.status, reason))

    def _take_report(self, worker: Worker, job: Job, told: Report) -> None:
        was_complete = job.is_complete
        job.take(told)
        if was_complete or not job.is_complete:
            return
        if told.free and job.ending is None and worker.exit is None:
            self._done(job)
        elif job.hangs:
            job.deadline = min(job.limit_at, self._clock() + _HANGING_EXIT_S)
            self._look_at(job.deadline)

    def _has_exited(self, worker: Worker, how: WorkerExit) -> None:
        unbegun = worker.orders.take_back()
        job = self._at_work.get(worker.pid)
        if job is None:
            self._bury(worker)
        elif job.ending is not None:
            job.ending.look_at_s = self._clock()  # other processes may remain in the session
            self._look_at(job.ending.look_at_s)
        elif how.signal_number and job.request.request_id in unbegun:
            self._begin_again(job, worker)
        elif how.signal_number:
            name = signal.Signals(how.signal_number).name
            if self._draining:
                self._waiting.notices.end(0.0)  # the node is shutting down: do not delay that
            self._end(job, ActionResult.FAILED, f"the action's process was killed by {name}")
        else:
            self._done(job)

    def _begin_again(self, job: Job, worker: Worker) -> None:
        """Requeue a job whose worker was killed before it took the order."""
        self._pace.ended(job.request.request_id)
        self._part_with(worker)
        if job.order.verb is ActionVerb.EXAMINE:
            job.worker = job.session = None
            self._waiting.put_back(job)
        else:
            del self._jobs[job.request.request_id]
            self._waiting.put_back(job.request)

    # --- limits, cancellation, and the end -------------------------------------------------

    def _look_at(self, moment: float) -> None:
        self._due_at = min(self._due_at, moment)

    def _keep_deadlines(self) -> None:
        now = self._clock()
        if now < self._due_at:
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
            if has_ended(job, now, processes, self._output.warn):
                self._done(job)
        moments = (job.ending.look_at_s if job.ending else job.deadline for job in self._jobs.values())
        self._due_at = min(moments, default=_NEVER)

    def cancel(self, request_id: int) -> None:
        request = self._waiting.take_out(request_id)
        if request is not None:
            self._finish_unbegun(request, ActionResult.TIMED_OUT, "cancelled before it began")
            return
        job = self._jobs.get(request_id)
        if job is not None and job.ending is None:
            self._end(job, ActionResult.TIMED_OUT, "cancelled")

    def _end(self, job: Job, outcome: ActionResult, detail: str) -> None:
        job.outcome, job.detail = outcome, detail
        if job.session is None:
            self._waiting.take_out_look_back(job)
            self._finish(job)
            return
        job.ending = SessionEnd(job.session, self._clock())
        self._look_at(job.ending.look_at_s)

    def _done(self, job: Job) -> None:
        """Release a job's worker; then finish the job, or queue the check of a start's result."""
        worker = job.worker
        assert worker is not None, "only a worker can be done"
        self._pace.ended(job.request.request_id)
        self._no_room = False
        job.exit = worker.exit
        self._part_with(worker)
        self._output.end(job)
        now = self._clock()
        if job.begin_second_half(now):
            self._waiting.add_look_back(job)
            return
        awaits = None if self._draining else job.awaits(now)
        if awaits is None:
            self._finish(job)
            return
        self._channel.send(awaits)
        self._waiting.add_later(job)

    def _part_with(self, worker: Worker) -> None:
        job = self._at_work[worker.pid]
        self._listener.drain(worker)
        del self._at_work[worker.pid]
        if worker.exit is not None:
            self._bury(worker)
        elif job.hangs:
            self._listener.close(worker)
            worker.orders.end()  # the worker's pidfd reports its exit
        elif job.request.verb is ActionVerb.AHEAD:
            self._workers.set_free(worker, has_read=(job.request.svcname, *job.request.others))
        else:
            # Status queries come now and then, all day long, so their worker is not kept for the next one.
            self._workers.set_free(worker, job.request.verb is not ActionVerb.STATUS)

    def _finish(self, job: Job) -> None:
        request = job.request
        del self._jobs[request.request_id]
        self._forget(request)
        self._output.finished(job)

    def _bury(self, worker: Worker) -> None:
        """Reap a worker that has ended."""
        self._listener.close(worker)
        self._output.forget(worker)
        self._workers.bury(worker)

    def _finish_unbegun(self, request: Request, outcome: ActionResult, detail: str) -> None:
        self._forget(request)
        self._output.unbegun(request, outcome, detail)

    def _forget(self, request: Request) -> None:
        self._taken.discard(request.request_id)
        self._waiting.notices.has_ended(request.request_id)
        if request.verb in CHANGING:
            self._changing.discard(request.svcname)

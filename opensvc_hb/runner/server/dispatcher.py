"""The runner's dispatcher: hands requests to workers, and collects the results.

A slow action delays no other: each has its own process (`runner/server/pool`), and as many run at once as are
useful (`runner/server/throttle`).

A service has one start or stop at a time; a second is refused. A verify waits for that action on the
service's lock; announcements and queries run alongside.

A start has two halves with one time limit. The second half, the check of the result, yields to waiting starts
for a while (`runner/server/queue`), and is repeated until all resources are ready or their time is over.

`Finished` is sent once, when the worker is free or has exited. If the worker was terminated or died of a
signal, its whole session must be gone first (within a bound). The worker stays a zombie until then, so that
its pid names no other session.

An action's output is read before its end is reported. The pipe is closed when the worker exits, because a
daemon that the action started may hold it open for ever.

A job that exceeds its time limit is terminated in steps (`runner/protocol/sessions`). A worker that has
finished, but has a thread hung in the kernel, is reaped when possible.
"""

import errno
import functools
import selectors
import signal
from collections.abc import Callable, Sequence

from opensvc_hb.core.model.events import ActionResult
from opensvc_hb.core.model.states import CHANGING_VERBS, ActionVerb
from opensvc_hb.linux.managers.slow_start import last_wait_at
from opensvc_hb.linux.process.table import list_processes, ticks_now
from opensvc_hb.linux.tracking.started_flag import issue_ticket
from opensvc_hb.runner.protocol.messages import Channel, Evaluated, Request, encode
from opensvc_hb.runner.protocol.sessions import Session, SessionTerminator
from opensvc_hb.runner.protocol.worker_messages import WorkerReport, read_report
from opensvc_hb.runner.server.job import PERMIT_EXPIRED_TEXT, Job, continue_termination, stop_yielding
from opensvc_hb.runner.server.listener import WorkerListener
from opensvc_hb.runner.server.output import OutputForwarder
from opensvc_hb.runner.server.pool import REQUEST_BYTES_MAX, Worker, WorkerExit, WorkerPool, max_workers
from opensvc_hb.runner.server.queue import RequestQueue
from opensvc_hb.runner.server.throttle import Throttle
from opensvc_hb.runner.worker.action import AgentAdapter
from opensvc_hb.runner.worker.settings import WorkerSettings

_JOB_STARTS_PER_LOOP = 8
# The pool may keep this many idle workers beyond `max_busy_actions`, because some wait for an expected start.
_SPARE_WORKERS = 4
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
        max_parallel: int | None,
        clock: Callable[[], float],
    ) -> None:
        self._channel = channel
        self._max_parallel_actions = max_parallel
        self._action_ids: set[int] = set()  # request IDs of the unfinished actions
        self._changing_services: set[str] = set()  # services with a queued or running action
        self._clock = clock
        self._runtime_dir = settings.runtime_dir
        self._jobs: dict[int, Job] = {}
        self._job_by_pid: dict[int, Job] = {}  # each worker's current job
        self._queue = RequestQueue(clock)
        self._output_forwarder = OutputForwarder(channel, self._jobs, clock)
        self._next_deadline_at = _NEVER  # the earliest time at which a job's deadline must be checked
        self._pool_size = max_workers()
        self._throttle = Throttle(clock)
        listener_callbacks = (self._output_forwarder.feed, self._on_reports, self._on_exit)
        self._listener = WorkerListener(selector, *listener_callbacks, clock)
        max_idle = self._throttle.max_busy_actions + _SPARE_WORKERS
        self._pool = WorkerPool(adapter, settings, self._pool_size, max_idle, clock, self._listener.listen_to)
        self._cannot_fork = False
        self._is_draining = False

    @property
    def is_idle(self) -> bool:
        return not self._jobs and not self._queue.notices

    def turn(self) -> None:
        self._listener.stream_due_output()
        self._check_deadlines()
        self._queue.queue_due_rechecks()
        self._begin_queued_jobs()
        if not self._is_draining and self._queue.is_empty(self._may_begin_action()):
            self._pool.retire_idle()
        self._output_forwarder.flush_if_due(is_quiet=not (self._queue.action_count or self._throttle.is_busy))

    def wait_s(self) -> float | None:
        due_times = [self._next_deadline_at, self._output_forwarder.next_flush_at()]
        output_stream_at = self._listener.next_stream_at()
        queue_due_at = self._queue.next_due_at()
        due_times.extend(due_at for due_at in (output_stream_at, queue_due_at) if due_at is not None)
        if not self._queue.is_empty(self._may_begin_action()):
            if self._can_get_worker():  # otherwise a finishing worker wakes the loop
                due_times.append(0.0 if self._throttle.may_begin_more() else self._throttle.changes_at())
        elif not self._is_draining:
            due_times.append(self._pool.next_retire_at())
        earliest_at = min(due_times)
        return None if earliest_at == _NEVER else max(0.0, earliest_at - self._clock())

    def drain(self) -> None:
        """Fail queued requests and end running queries, as the daemon ends; notifications still go out."""
        self._is_draining = True
        self._queue.notices.drain()
        for request in self._queue.remove_requests():
            self._reject_request(request, ActionResult.FAILED, "the daemon ended before the action began")
        for job in list(self._jobs.values()):
            is_query = not (job.request.is_action or job.request.verb is ActionVerb.NOTIFY)
            if is_query and job.terminator is None:
                # the daemon is ending, so nobody would read this query's answer
                self._kill(job, ActionResult.TIMED_OUT, "the daemon ended")

    def drop_start_checks(self) -> None:
        """Drop the checks of finished starts, whose result only the daemon wanted."""
        for job in list(self._jobs.values()):
            if job.worker is None and job.order.verb is ActionVerb.EXAMINE:
                self._queue.remove_start_check(job)
                self._finish_job(job)

    def close(self) -> None:
        self._pool.retire_all()

    # --- from a request to a worker --------------------------------------------------------

    def submit(self, request: Request) -> None:
        refusal_text = self._refusal_text(request)
        if refusal_text:
            self._output_forwarder.send_rejection(request, ActionResult.FAILED, refusal_text)
        else:
            if request.is_action:
                self._action_ids.add(request.request_id)
            if request.verb in CHANGING_VERBS:
                self._changing_services.add(request.svcname)
            if request.verb is ActionVerb.START:
                issue_ticket(self._runtime_dir, request.svcname)
            self._queue.add(request)

    def _refusal_text(self, request: Request) -> str:
        if not request.is_action and len(self._job_by_pid) >= self._pool_size:
            return "too many actions run for a question to be asked"
        if request.others and len(encode(request)) > REQUEST_BYTES_MAX:
            return "too many services are asked for at once"
        if request.verb in CHANGING_VERBS and request.svcname in self._changing_services:
            return f"refused: another action of {request.svcname} has not ended"
        return ""

    def revoke_starts(self, last_action_id: int) -> None:
        """Drop queued starts up to `last_action_id`, whose permit is void; report them as not begun."""

        def is_revoked(request: Request) -> bool:
            needs_permit = request.verb is ActionVerb.START and request.begin_by is not None
            return needs_permit and request.action_id <= last_action_id

        for request in self._queue.remove_actions(is_revoked):
            self._reject_request(request, ActionResult.NOT_RUN, PERMIT_EXPIRED_TEXT)

    def _may_begin_action(self) -> bool:
        running_actions = len(self._action_ids) - self._queue.action_count
        return self._max_parallel_actions is None or running_actions < self._max_parallel_actions

    def _can_get_worker(self) -> bool:
        return self._pool.has_idle_worker or (self._pool.has_capacity and not self._cannot_fork)

    def _begin_queued_jobs(self) -> None:
        """Hand a few queued requests to workers, as far as there is capacity."""
        for _ in range(_JOB_STARTS_PER_LOOP):
            if not self._can_get_worker():
                self._pool.retire_checkers()  # they must not take the place of an action
            if not (self._can_get_worker() and self._throttle.may_begin_more()):
                return
            prefetched_svcnames = self._pool.next_prefetched if self._max_parallel_actions is None else ()
            request_or_job = self._queue.next(self._may_begin_action(), prefetched_svcnames)
            if request_or_job is None:
                return
            if isinstance(request_or_job, Request):
                request_or_job = Job(request_or_job, self._clock() + request_or_job.limit_s)
                self._jobs[request_or_job.request.request_id] = request_or_job
            self._assign_worker(request_or_job)

    def _assign_worker(self, job: Job) -> None:
        is_round = job.request.verb is ActionVerb.STATUS
        if job.request.verb is ActionVerb.DECLARE:
            self._pool.retire_checkers()  # a reload renews all that they remember
        try:
            worker = self._pool.take_checker() if is_round else self._pool.take(job.request.is_action)
        except OSError as error:
            self._on_fork_error(job, error)
            return
        self._listener.expect(worker, is_round and bool(job.request.others))
        job.attach_worker(worker, Session(worker.pid, worker.started_ticks, ticks_now()), self._clock())
        self._job_by_pid[worker.pid] = job
        self._throttle.on_begin(job.request.request_id, job.request.is_action and job.request.at_once)
        self._advance_next_deadline(job.due_at)
        worker.orders.send(job.order)

    def _on_fork_error(self, job: Job, error: OSError) -> None:
        """Handle a failed fork: requeue an action until a busy worker is free, else fail the request."""
        out_of_resources = error.errno in (errno.ENFILE, errno.EAGAIN, errno.ENOMEM)
        should_requeue = out_of_resources and bool(self._job_by_pid) and job.request.is_action
        self._cannot_fork = self._cannot_fork or should_requeue
        if should_requeue:
            self._requeue_job(job)
        elif job.order.verb is ActionVerb.EXAMINE:
            self._kill(job, ActionResult.FAILED, f"what became of the start cannot be looked at: {error}")
        else:
            del self._jobs[job.request.request_id]
            self._reject_request(job.request, ActionResult.FAILED, f"cannot begin: {error}")

    # --- reports of workers ----------------------------------------------------------------

    def _on_reports(self, worker: Worker, report_lines: Sequence[bytes]) -> None:
        for line in report_lines:
            job = self._job_by_pid.get(worker.pid)
            if job is None:
                return
            try:
                report = read_report(line)
            except (ValueError, TypeError) as error:
                job.unreadable = f"unreadable report: {error}"  # the job will fail with this text
                continue
            if report.svcname is None:
                self._on_report(worker, job, report)
            else:
                failure_text = report.failure or ""
                request_id = job.request.request_id
                self._channel.send(Evaluated(request_id, report.svcname, report.status, failure_text))

    def _on_report(self, worker: Worker, job: Job, report: WorkerReport) -> None:
        was_complete = job.is_complete
        job.merge_report(report)
        if was_complete or not job.is_complete:
            return
        if report.free and job.terminator is None and worker.exit is None:
            self._on_job_done(job)
        elif job.hangs:
            job.deadline = min(job.limit_at, self._clock() + _HANGING_EXIT_S)
            self._advance_next_deadline(job.deadline)

    def _on_exit(self, worker: Worker, worker_exit: WorkerExit) -> None:
        unread_request_ids = worker.orders.take_back_unread()
        job = self._job_by_pid.get(worker.pid)
        if job is None:
            self._reap_worker(worker)
        elif job.terminator is not None:
            job.terminator.poll_at = self._clock()  # other processes may remain in the session
            self._advance_next_deadline(job.terminator.poll_at)
        elif worker_exit.signal_number and job.request.request_id in unread_request_ids:
            self._throttle.on_finish(job.request.request_id)  # the worker died before it read the request
            self._release_worker(worker)
            self._requeue_job(job)
        elif worker_exit.signal_number:
            signal_name = signal.Signals(worker_exit.signal_number).name
            if self._is_draining:
                self._queue.notices.drain(0.0)  # at shutdown, drop queued notifications at once
            self._kill(job, ActionResult.FAILED, f"the action's process was killed by {signal_name}")
        else:
            self._on_job_done(job)

    def _requeue_job(self, job: Job) -> None:
        """Queue a job again that no worker has begun."""
        if job.order.verb is ActionVerb.EXAMINE:
            job.worker = job.session = None
            self._queue.put_back(job)
        else:
            del self._jobs[job.request.request_id]
            self._queue.put_back(job.request)

    # --- limits, cancellation, and the end -------------------------------------------------

    def _advance_next_deadline(self, due_at: float) -> None:
        self._next_deadline_at = min(self._next_deadline_at, due_at)

    def _check_deadlines(self) -> None:
        now = self._clock()
        if now < self._next_deadline_at:
            return
        processes = functools.cache(list_processes)  # the table is read once at most
        for job in list(self._jobs.values()):
            if now >= job.yields_until:
                stop_yielding(job, now, processes())
            if job.terminator is None and now >= job.deadline and job.hangs:
                self._on_job_done(job)
                continue
            if job.terminator is None and now >= job.deadline:
                job.allow_for_slow_unit(last_wait_at(self._runtime_dir, job.request.svcname))
            if job.terminator is None and now >= job.deadline:
                self._kill(job, ActionResult.TIMED_OUT, f"its time limit of {job.request.limit_s:g} s passed")
            if job.terminator is None or now < job.terminator.poll_at:
                continue
            if continue_termination(job, now, processes(), self._output_forwarder.warn):
                self._on_job_done(job)
        self._next_deadline_at = min((job.due_at for job in self._jobs.values()), default=_NEVER)

    def cancel(self, request_id: int) -> None:
        request = self._queue.remove(request_id)
        if request is not None:
            outcome = ActionResult.NOT_RUN if request.verb is ActionVerb.START else ActionResult.TIMED_OUT
            self._reject_request(request, outcome, "cancelled before it began")
            return
        job = self._jobs.get(request_id)
        if job is not None and job.terminator is None:
            self._kill(job, ActionResult.TIMED_OUT, "cancelled")

    def _kill(self, job: Job, outcome: ActionResult, detail_text: str) -> None:
        job.outcome = outcome
        job.detail = detail_text
        if job.session is None:
            self._queue.remove_start_check(job)
            self._finish_job(job)
            return
        job.terminator = SessionTerminator(job.session, self._clock())
        self._advance_next_deadline(job.terminator.poll_at)

    def _on_job_done(self, job: Job) -> None:
        """Release a job's worker; then finish the job, or queue the check of a start's result."""
        worker = job.worker
        assert worker is not None, "only a worker can be done"
        self._throttle.on_finish(job.request.request_id)
        self._cannot_fork = False
        job.exit = worker.exit
        self._release_worker(worker)
        self._output_forwarder.end_job(job)
        now = self._clock()
        if job.begin_start_check(now):
            self._queue.add_start_check(job)
            return
        wait_notice = None if self._is_draining else job.schedule_recheck(now)
        if wait_notice is None:
            self._finish_job(job)
            return
        self._channel.send(wait_notice)
        self._queue.add_recheck(job)

    def _release_worker(self, worker: Worker) -> None:
        job = self._job_by_pid[worker.pid]
        self._listener.drain(worker)
        del self._job_by_pid[worker.pid]
        if worker.exit is not None:
            self._reap_worker(worker)
        elif job.hangs:
            self._listener.close(worker)
            worker.orders.end()  # closing makes the worker exit; its pidfd reports that
        elif job.request.verb is ActionVerb.AHEAD:
            self._pool.mark_idle(worker, svcnames=(job.request.svcname, *job.request.others))
        elif job.request.verb is ActionVerb.STATUS:
            self._pool.keep_checker(worker)
        else:
            self._pool.mark_idle(worker)

    def _finish_job(self, job: Job) -> None:
        del self._jobs[job.request.request_id]
        self._forget_request(job.request)
        self._output_forwarder.send_result(job)

    def _reap_worker(self, worker: Worker) -> None:
        """Reap a worker that has ended."""
        self._listener.close(worker)
        self._output_forwarder.forget(worker)
        self._pool.reap(worker)

    def _reject_request(self, request: Request, outcome: ActionResult, detail_text: str) -> None:
        self._forget_request(request)
        self._output_forwarder.send_rejection(request, outcome, detail_text)

    def _forget_request(self, request: Request) -> None:
        self._action_ids.discard(request.request_id)
        self._queue.notices.on_finished(request.request_id)
        if request.verb in CHANGING_VERBS:
            self._changing_services.discard(request.svcname)

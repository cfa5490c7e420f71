"""One worker of the runner: how it becomes an ordinary process, takes orders, and ends.

It is forked with everything imported, and must shed what it inherited: the runner's descriptors, session,
signal handling, priority and protection from the kernel's out-of-memory killer. It writes what it knows to
the result pipe as it learns it, so that an action ended at its limit has still said how far it came.

It takes another order only if the last one ended in perfect order, and if it is as it was before
(`runner/worker/baseline`). It ends after a declaration, since drivers may remember what they read, and after
a number of orders.

What a start brings up must outlive the daemon and its control group, so under systemd the worker is in the
service's own while it acts (`linux/process/cgroups`).

Runs in: a worker process. It never returns into the runner's code.
"""

import contextlib
import os
import resource
import select
import signal
import sys
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import NoReturn

from opensvc_hb.core.model.states import CHANGING_VERBS, ActionVerb
from opensvc_hb.linux.libc import libc
from opensvc_hb.linux.process.cgroups import Groups
from opensvc_hb.linux.process.table import read_pid, ticks_now
from opensvc_hb.linux.wakeup import poll_one
from opensvc_hb.runner.protocol.inflight_log import log_request_start, log_start_succeeded
from opensvc_hb.runner.protocol.messages import Request, decode
from opensvc_hb.runner.protocol.sessions import Session
from opensvc_hb.runner.protocol.worker_messages import WorkerReport, separator_line, write_line
from opensvc_hb.runner.worker.action import AgentAdapter, error_text, run_request
from opensvc_hb.runner.worker.baseline import Baseline
from opensvc_hb.runner.worker.leftovers import StrayProcessDetector
from opensvc_hb.runner.worker.settings import OOM_SCORE_ADJ_FILE, WorkerSettings

REQUESTS_PER_WORKER = 600  # a worker exits after this many requests, which releases what drivers leak
_IDLE_PROCESS_NAME = "idle worker"
_READ_BYTES = 65536
_PR_SET_NAME = 15  # from prctl(2)


@dataclass(frozen=True)
class Descriptors:
    """A worker's ends of the pipes and the socket that connect it to the runner."""

    output: int  # the pipe that becomes the worker's stdout and stderr
    result: int  # the pipe for `WorkerReport` lines
    orders: int  # the socket for requests; the worker exits when it closes
    highest: int  # no open descriptor of the process is higher than this


def run_worker(adapter: AgentAdapter, worker_fds: Descriptors, settings: WorkerSettings) -> NoReturn:
    """Run a worker's main loop right after the fork; exits the process instead of returning."""
    exit_status = 1
    try:
        _reset_inherited_state(worker_fds, settings)
        process_baseline = Baseline(StrayProcessDetector(os.getpid(), settings.ancestor_pids))
        own_process = read_pid(os.getpid())
        assert own_process is not None, "it runs"
        requests_left = REQUESTS_PER_WORKER
        request_packet = _next_order(worker_fds.orders, settings.groups)
        while request_packet:
            request = decode(request_packet)
            assert isinstance(request, Request), "it is given nothing else"
            if request.verb is not ActionVerb.EXAMINE:
                session = Session(own_process.pid, own_process.started_ticks, ticks_now())
                log_request_start(settings.inflight_log_fd, request.request_id, session)
            if poll_one(worker_fds.orders, 0, 0):  # the socket hung up, so the runner is gone
                break  # do not act: the daemon may have missed our log entry, and will retry
            requests_left -= 1
            has_more = requests_left > 0
            reusable = _handle_order(request, adapter, settings, worker_fds, process_baseline, has_more)
            request_packet = _next_order(worker_fds.orders, settings.groups) if reusable else b""
        exit_status = 0
    except (Exception, SystemExit) as error:  # a driver's code may raise anything
        with contextlib.suppress(Exception):  # writing the report may fail too, if the pipe is broken
            write_line(worker_fds.result, WorkerReport(failure=error_text(error)).encode())
    finally:
        with contextlib.suppress(Exception):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(exit_status)


def _next_order(request_fd: int, cgroups: Groups | None) -> bytes:
    """Return the next order, waiting outside any service's control group; b"" if the worker must end."""
    poll_events = poll_one(request_fd, select.POLLIN, 0)
    if not poll_events:
        if cgroups is not None and not cgroups.leave():
            return b""
        _set_process_name(_IDLE_PROCESS_NAME)
        poll_events = poll_one(request_fd, select.POLLIN, None)
    return b"" if poll_events & select.POLLHUP else os.read(request_fd, _READ_BYTES)


def _handle_order(
    request: Request,
    adapter: AgentAdapter,
    settings: WorkerSettings,
    worker_fds: Descriptors,
    process_baseline: Baseline,
    may_serve_more: bool,
) -> bool:
    _set_process_name(f"{request.verb.value}:{request.svcname}")
    write_line(1, separator_line(request))
    process_baseline.begin_action(request.svcname, request.nice_value)

    def send_report(report: WorkerReport) -> None:
        write_line(worker_fds.result, report.encode())

    cgroups = settings.groups
    if cgroups is not None and request.verb not in CHANGING_VERBS:
        cgroups.leave()
    result = run_request(request, adapter, send_report, settings)
    if request.verb is ActionVerb.START and result.report.exit_status == 0:
        log_start_succeeded(settings.inflight_log_fd, request.request_id)
    sys.stdout.flush()
    sys.stderr.flush()
    can_leave_group = cgroups is None or cgroups.can_leave or cgroups.leave()
    is_last = not may_serve_more or request.verb in (ActionVerb.DECLARE, ActionVerb.COMPARE)
    only_checks = request.verb is ActionVerb.STATUS  # the pool then gives this worker no action
    is_free = not is_last and can_leave_group and result.is_clean
    is_free = is_free and process_baseline.restore(result.is_kept, may_leave_processes=only_checks)
    has_threads = threading.active_count() > 1
    send_report(result.report._replace(complete=True, free=is_free or None, hangs=has_threads or None))
    return is_free


def _reset_inherited_state(worker_fds: Descriptors, settings: WorkerSettings) -> None:
    os.setsid()
    os.dup2(worker_fds.output, 1)
    os.dup2(worker_fds.output, 2)
    kept_fds = (worker_fds.result, worker_fds.orders, settings.inflight_log_fd, settings.permit)
    _close_other_fds((0, 1, 2, *kept_fds), worker_fds.highest)
    for signum in settings.changed_signals:
        with contextlib.suppress(OSError):  # the C library reserves some real-time signals
            signal.signal(signum, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    os.umask(0o022)
    os.chdir("/")
    # These calls fail for an unprivileged daemon, which has no raised priority to drop anyway.
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, 0)  # the new session's autogroup needs no reset
    with contextlib.suppress(OSError):
        if settings.is_oom_protected and int(OOM_SCORE_ADJ_FILE.read_text()) < 0:
            OOM_SCORE_ADJ_FILE.write_text("0")
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (settings.files_max, hard_limit))


def _close_other_fds(kept_fds: Sequence[int], highest_fd: int) -> None:
    """Close all descriptors up to `highest_fd`, except those in `kept_fds`."""
    first_fd = 0
    for kept_fd in (*sorted(kept_fds), highest_fd + 1):
        if first_fd < kept_fd:
            os.closerange(first_fd, kept_fd)
        first_fd = kept_fd + 1


def _set_process_name(name: str) -> None:
    libc().prctl(_PR_SET_NAME, name.encode())


def rebind_streams() -> None:
    """Rebind Python's standard streams to the descriptors 0, 1 and 2, which each worker redirects."""
    sys.stdin = open(0, closefd=False)  # noqa: SIM115  # stays open until the process exits
    open_text_stream = partial(open, buffering=1, encoding="utf-8", errors="backslashreplace", closefd=False)
    sys.stdout = open_text_stream(1, "w")
    sys.stderr = open_text_stream(2, "w")


def warm_up_threading() -> None:
    """Run one empty thread before any fork, so that the C library installs its signal handler now."""
    thread = threading.Thread(target=int)
    thread.start()
    thread.join()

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

from __future__ import annotations

import contextlib
import os
import resource
import select
import signal
import sys
import threading
from dataclasses import dataclass
from functools import partial
from typing import NoReturn, Optional, Sequence

from opensvc_hb.core.model.states import CHANGING, ActionVerb
from opensvc_hb.linux.libc import libc
from opensvc_hb.linux.process.cgroups import Groups
from opensvc_hb.linux.process.table import read_pid, ticks_now
from opensvc_hb.linux.wakeup import poll_one
from opensvc_hb.runner.protocol.inflight_log import log_begin, log_started
from opensvc_hb.runner.protocol.messages import Request, decode
from opensvc_hb.runner.protocol.sessions import Session
from opensvc_hb.runner.protocol.worker_messages import Report, separator_line, write_line
from opensvc_hb.runner.worker.action import AgentAdapter, error_text, run_order
from opensvc_hb.runner.worker.baseline import Baseline
from opensvc_hb.runner.worker.leftovers import Leftovers
from opensvc_hb.runner.worker.settings import OOM_ADJUSTMENT, WorkerSettings

ORDERS_MAX = 600  # per worker, so that whatever a driver leaks is released in the end
# A starting daemon waits for the declarations, so they come first. Checks and status queries yield to actions
# (nice 0), and to the services that are coming up.
_NICE = {ActionVerb.DECLARE: -10, ActionVerb.EXAMINE: 5, ActionVerb.STATUS: 10, ActionVerb.COMPARE: 10}
_IDLE_NAME = "idle worker"
_READ_BYTES = 65536
_PR_SET_NAME = 15  # prctl(2)


@dataclass(frozen=True)
class Descriptors:
    """A worker's ends of the pipes and the socket that connect it to the runner."""

    output: int  # becomes stdout and stderr
    result: int  # the pipe for `Report` lines
    orders: int  # the socket for orders; the worker exits when it closes
    highest: int  # an upper bound on the open descriptors of the process


def run_worker(adapter: AgentAdapter, worker_fds: Descriptors, settings: WorkerSettings) -> NoReturn:
    """Run a worker's main loop right after the fork; exits the process instead of returning."""
    status = 1
    try:
        _reset_inherited_state(worker_fds, settings)
        process_baseline = Baseline(Leftovers(os.getpid(), settings.ancestors))
        process = read_pid(os.getpid())
        assert process is not None, "it runs"
        orders_left = ORDERS_MAX
        packet = _next_order(worker_fds.orders, settings.groups)
        while packet:
            order = decode(packet)
            assert isinstance(order, Request), "it is given nothing else"
            if order.verb is not ActionVerb.EXAMINE:
                session = Session(process.pid, process.started_ticks, ticks_now())
                log_begin(settings.inflight_log, order.request_id, session)
            if poll_one(worker_fds.orders, 0, 0):  # hung up: the runner is gone
                break  # the daemon may have read the log before our entry, and will retry
            orders_left -= 1
            is_free = _handle_order(order, adapter, settings, worker_fds, process_baseline, orders_left > 0)
            packet = _next_order(worker_fds.orders, settings.groups) if is_free else b""
        status = 0
    except (Exception, SystemExit) as error:  # the driver boundary: arbitrary driver code runs here
        with contextlib.suppress(Exception):  # stdout or the pipe may be what failed
            write_line(worker_fds.result, Report(failure=error_text(error)).encode())
    finally:
        with contextlib.suppress(Exception):
            sys.stdout.flush()
            sys.stderr.flush()
        os._exit(status)


def _next_order(order_fd: int, cgroups: Optional[Groups]) -> bytes:
    """Return the next order, waiting outside any service's control group; b"" if the worker must end."""
    events = poll_one(order_fd, select.POLLIN, 0)
    if not events:
        if cgroups is not None and not cgroups.leave():
            return b""
        _set_name(_IDLE_NAME)
        events = poll_one(order_fd, select.POLLIN, None)
    return b"" if events & select.POLLHUP else os.read(order_fd, _READ_BYTES)


def _handle_order(
    order: Request,
    adapter: AgentAdapter,
    settings: WorkerSettings,
    worker_fds: Descriptors,
    process_baseline: Baseline,
    may_continue: bool,
) -> bool:
    _set_name(f"{order.verb.value}:{order.svcname}")
    write_line(1, separator_line(order))
    process_baseline.begin_action(order.svcname, _NICE.get(order.verb, 0))

    def send_report(report: Report) -> None:
        write_line(worker_fds.result, report.encode())

    cgroups = settings.groups
    if cgroups is not None and order.verb not in CHANGING:
        cgroups.leave()
    result = run_order(order, adapter, send_report, settings)
    if order.verb is ActionVerb.START and result.report.exit_status == 0:
        log_started(settings.inflight_log, order.request_id)
    sys.stdout.flush()
    sys.stderr.flush()
    can_leave_group = cgroups is None or cgroups.can_leave or cgroups.leave()
    is_last = not may_continue or order.verb in (ActionVerb.DECLARE, ActionVerb.COMPARE)
    is_free = not is_last and can_leave_group and result.is_clean and process_baseline.restore(result.is_kept)
    has_threads = threading.active_count() > 1
    send_report(result.report._replace(complete=True, free=is_free or None, hangs=has_threads or None))
    return is_free


def _reset_inherited_state(worker_fds: Descriptors, settings: WorkerSettings) -> None:
    os.setsid()
    os.dup2(worker_fds.output, 1)
    os.dup2(worker_fds.output, 2)
    own_fds = (worker_fds.result, worker_fds.orders, settings.inflight_log, settings.permit)
    _close_others((0, 1, 2, *own_fds), worker_fds.highest)
    for signum in settings.changed_signals:
        with contextlib.suppress(OSError):  # real-time signals kept by the C library
            signal.signal(signum, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    os.umask(0o022)
    os.chdir("/")
    # These calls fail for an unprivileged daemon, which has no raised priority to drop anyway.
    with contextlib.suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PROCESS, 0, 0)  # the new session has an autogroup of its own
    with contextlib.suppress(OSError):
        if settings.is_protected and int(OOM_ADJUSTMENT.read_text()) < 0:
            OOM_ADJUSTMENT.write_text("0")
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (settings.files_max, hard_limit))


def _close_others(kept_fds: Sequence[int], highest_fd: int) -> None:
    """Close all descriptors up to `highest_fd`, except those in `kept_fds`."""
    first_fd = 0
    for kept_fd in (*sorted(kept_fds), highest_fd + 1):
        if first_fd < kept_fd:
            os.closerange(first_fd, kept_fd)
        first_fd = kept_fd + 1


def _set_name(name: str) -> None:
    libc().prctl(_PR_SET_NAME, name.encode())


def rebind_streams() -> None:
    """Rebind Python's standard streams to the descriptors 0, 1 and 2, which each worker redirects."""
    sys.stdin = open(0, closefd=False)  # noqa: SIM115  # the process's own, open until it ends
    text_writer = partial(open, buffering=1, encoding="utf-8", errors="backslashreplace", closefd=False)
    sys.stdout, sys.stderr = text_writer(1, "w"), text_writer(2, "w")


def make_first_thread() -> None:
    """Run one empty thread before any fork, so that the C library installs its signal handler now."""
    thread = threading.Thread(target=int)
    thread.start()
    thread.join()

"""What a worker does for an order: it calls the agent, and reports each result at once.

A start has two halves, each an order of its own: the start itself, and the check of its result
(`ActionVerb.EXAMINE`), which can wait until other services are started. A stop and its check stay together,
because the peer waits for that answer.
Runs in: a worker of the runner.
"""

import contextlib
import fcntl
import os
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures.thread import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.effects import DataCopy
from opensvc_hb.core.model.states import ActionVerb, Avail
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.core.queries.health import ProbeResult
from opensvc_hb.errors import NOT_COPIED, HbError, plain_text
from opensvc_hb.linux.locks import is_held_by_ours, open_existing, open_lock_in_new_folder, try_lock
from opensvc_hb.linux.tracking.busy import THAW_WAIT_S
from opensvc_hb.linux.tracking.started_flag import use_ticket
from opensvc_hb.node.finding.encoding import encode_reported
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.json_records import to_json
from opensvc_hb.runner.protocol.messages import Request
from opensvc_hb.runner.protocol.start_permit import may_still_begin
from opensvc_hb.runner.protocol.worker_messages import WorkerReport
from opensvc_hb.runner.worker.notifications import run_notify_command
from opensvc_hb.runner.worker.settings import WorkerSettings

PREFETCH_THREADS = 32  # a probe of an address mostly waits, and a process for each would cost far more

Send = Callable[[WorkerReport], None]
MayBegin = Callable[[], bool]


class DeclaredServiceList(Protocol):
    """The services that register themselves, with what each `holds`, and errors of those not read."""

    @property
    def services(self) -> Sequence[Service]: ...  # the services that the heartbeat manages
    @property
    def findings(self) -> Sequence[Finding]: ...
    @property
    def disabled(self) -> Sequence[str]: ...  # services whose files disable the heartbeat


class AgentAdapter(Protocol):
    """What the runner needs of an agent; a worker calls one method after another, each for an order.

    `start`, `stop`, `announce`, `restart` and `prepare` print what they do and return an exit status. A stop
    `at_once` gives processes only moments to end, not their `stop_timeout`; a stop that `gives_notice` lets
    another node prepare before anything is released; a stop with `grace_s` kills them after that time;
    for `failed_rids` see `RunAction`. A stop with `copy` sends the service's data once its programs have
    ended, and returns `NOT_COPIED` if that fails. `copy_data` sends them while the service runs.
    `verify` tells whether the service runs here, and `held` whether anything is left after a stop. `examine`
    checks the result of a start, usually another worker's, and is told whether that exited with 0.
    `prefetch` reads the service and probes the network for a start, which may never follow.
    `start` and `restart` call `may_begin` after all waiting, and do nothing if it returns False.
    `declare` with `at_once` does not wait long for systemd: the daemon is starting.
    `keep_units` ensures that only the declared services start their units, and returns any problems.
    `round_of` encloses the `status` of these services, one after the other. Each method rereads what
    may have changed on disk: it must behave as in a new process.
    `is_kept` is True if no driver that the last `start` called changes the process that it runs in.
    """

    @property
    def is_kept(self) -> bool: ...  # the last start left this process unchanged

    def note_reason(self, reason: str) -> None: ...
    def declare(self, at_once: bool = False) -> DeclaredServiceList: ...  # lists the services to manage
    def keep_units(self, declarations: DeclaredServiceList) -> Sequence[Finding]: ...
    def start(self, svcname: str, may_begin: MayBegin = lambda: True) -> int: ...
    def prefetch(self, svcname: str) -> None: ...
    def stop(
        self,
        svcname: str,
        at_once: bool = False,
        gives_notice: bool = False,
        grace_s: float | None = None,
        failed_rids: Sequence[str] | None = None,
        copy: DataCopy | None = None,
    ) -> int: ...
    def copy_data(self, svcname: str, copy: DataCopy) -> bool: ...  # tells whether all nodes have them
    def stop_obstacles(self, svcname: str, thaw_wait_s: float) -> Sequence[str]: ...
    def announce(self, svcname: str) -> int: ...
    def restart(self, svcname: str, rid: str, attempt: str, may_begin: MayBegin = lambda: True) -> int: ...
    def prepare(self, svcname: str) -> int: ...
    def verify(self, svcname: str) -> ProbeResult: ...
    def held(self, svcname: str) -> ProbeResult: ...
    def examine(self, svcname: str, was_started: bool) -> ProbeResult: ...
    def round_of(self, svcnames: Sequence[str]) -> contextlib.AbstractContextManager[None]: ...
    def status(self, svcname: str) -> ServiceStatus: ...
    def compare(self) -> dict[str, Any]: ...


class RunResult(NamedTuple):
    """How an order ended."""

    report: WorkerReport
    is_clean: bool = True  # no step failed, and no result was unexpected or unknown
    is_kept: bool = False  # none of the drivers that were called changes this process's state


def run_request(request: Request, adapter: AgentAdapter, send: Send, settings: WorkerSettings) -> RunResult:
    verb = request.verb
    svcname = request.svcname
    if verb is ActionVerb.STATUS:
        svcnames = (svcname, *request.others)
        with adapter.round_of(svcnames):
            status_successes = [_report_status(name, adapter, send) for name in svcnames]
        return RunResult(WorkerReport(), all(status_successes))
    if verb is ActionVerb.DECLARE:
        declarations = adapter.declare(request.at_once)
        findings = (*declarations.findings, *adapter.keep_units(declarations))
        document = {
            "services": declarations.services,
            "findings": [encode_reported(finding) for finding in findings],
            "disabled": declarations.disabled,
        }
        return RunResult(WorkerReport(document=document))
    if verb is ActionVerb.COMPARE:
        return RunResult(WorkerReport(document=adapter.compare()))
    if verb is ActionVerb.NOTIFY:
        return RunResult(WorkerReport(failure=run_notify_command(request) or None))
    if verb is ActionVerb.VERIFY:
        wait_for_action(settings.locks, svcname)
        return _result_from_probe(WorkerReport(), adapter.verify(svcname))
    if verb is ActionVerb.AHEAD:
        with ThreadPoolExecutor(PREFETCH_THREADS) as pool:
            list(pool.map(adapter.prefetch, (svcname, *request.others)))
        return RunResult(WorkerReport())
    if verb is ActionVerb.ANNOUNCE:
        return _result_from_exit(adapter.announce(svcname))
    if verb is ActionVerb.PREPARE:
        return _run_gated(request, settings, lambda may_begin: adapter.prepare(svcname) if may_begin() else 1)
    if verb is ActionVerb.EXAMINE:
        return _result_from_probe(WorkerReport(), adapter.examine(svcname, request.was_started))
    if verb is ActionVerb.START and not _begin_start(request, settings):
        return RunResult(WorkerReport(late=True), is_kept=True)
    return _change_and_probe(request, adapter, send, settings)


def _begin_start(request: Request, settings: WorkerSettings) -> bool:
    """Tell whether a start begins. One without a permit keeps its ticket, as a proof for the guardian."""
    return may_still_begin(settings.permit, request) and use_ticket(settings.runtime_dir, request.svcname)


def _change_and_probe(
    request: Request, adapter: AgentAdapter, send: Send, settings: WorkerSettings
) -> RunResult:
    """Run an action that changes a service; unless it is a start, then probe what the service still holds."""
    verb = request.verb
    svcname = request.svcname
    lock_fd = lock_action_file(f"{settings.locks}/.{svcname}.begun")
    try:
        cgroup_warning = settings.groups.enter(svcname) if settings.groups is not None else ""
        if cgroup_warning:
            send(WorkerReport(warning=cgroup_warning))
        adapter.note_reason(request.reason)
        run_result = _run_state_change(request, adapter, settings)
        run_result = run_result._replace(is_kept=verb is ActionVerb.START and adapter.is_kept)
    finally:
        if lock_fd >= 0:
            os.close(lock_fd)  # release the lock now, because the probe below may hang
    if verb in (ActionVerb.START, ActionVerb.RESTART) or run_result.report.late:
        return run_result
    send(run_result.report)
    if not run_result.is_clean:
        wait_for_action(settings.locks, svcname)  # the holder of the lock may be starting the service
    probe_result = _result_from_probe(run_result.report, adapter.held(svcname))
    return RunResult(probe_result.report, run_result.is_clean and probe_result.is_clean)


def _run_state_change(request: Request, adapter: AgentAdapter, settings: WorkerSettings) -> RunResult:
    thaw_wait_s = min(THAW_WAIT_S, 1 + request.limit_s / 20)  # leave most of the time limit for the stop
    if request.checks_first:
        stop_blockers = adapter.stop_obstacles(request.svcname, thaw_wait_s)
        if stop_blockers:
            return RunResult(WorkerReport(late=True, because="; ".join(stop_blockers)))
    if request.verb is ActionVerb.STOP:
        return _run_stop(request, adapter, settings)
    if request.verb is ActionVerb.RESTART:
        restart_args = (request.svcname, request.rid, request.attempt)
        return _run_gated(request, settings, lambda may_begin: adapter.restart(*restart_args, may_begin))
    return _run_gated(request, settings, lambda may_begin: adapter.start(request.svcname, may_begin))


def _run_stop(request: Request, adapter: AgentAdapter, settings: WorkerSettings) -> RunResult:
    svcname = request.svcname
    copy = request.copy
    if copy is not None and copy.begins_early and not adapter.copy_data(svcname, copy) and copy.is_required:
        return RunResult(WorkerReport(NOT_COPIED, late=True))
    time.sleep(request.pause_s)
    if request.is_guarded and not may_still_begin(settings.permit, request):
        return RunResult(WorkerReport(late=True))
    return _result_from_exit(
        adapter.stop(
            svcname, request.at_once, request.gives_notice, request.grace_s, request.failed_rids, copy
        )
    )


def _run_gated(order: Request, settings: WorkerSettings, run_action: Callable[[MayBegin], int]) -> RunResult:
    """Run `run_action`, and report it as late if its permit has expired by the time it is ready to begin."""
    is_permit_expired = False

    def may_begin() -> bool:
        nonlocal is_permit_expired
        is_permit_expired = not may_still_begin(settings.permit, order)
        return not is_permit_expired

    exit_status = run_action(may_begin)
    return RunResult(WorkerReport(late=True)) if is_permit_expired else _result_from_exit(exit_status)


def _result_from_exit(exit_status: int) -> RunResult:
    return RunResult(WorkerReport(exit_status=exit_status), exit_status == 0)


def _result_from_probe(previous_report: WorkerReport, probe: ProbeResult) -> RunResult:
    report = previous_report._replace(
        avail=probe.avail.value,
        because=probe.because or None,
        awaits=[list(rid_and_limit) for rid_and_limit in probe.awaits],
        has_ended=probe.has_ended or None,
    )
    return RunResult(report, probe.avail is not Avail.UNKNOWN)


def error_text(error: BaseException) -> str:
    """Return an HbError's full text; for other errors print the traceback and return one line."""
    if isinstance(error, HbError):
        return str(error)
    traceback.print_exc()
    return plain_text(error)


def _report_status(svcname: str, adapter: AgentAdapter, send_report: Send) -> bool:
    """Report one service's status or error; return False after an unexpected exception."""
    try:
        send_report(WorkerReport(svcname=svcname, status=to_json(adapter.status(svcname))))
    except (Exception, SystemExit) as error:  # a driver's code may raise anything
        send_report(WorkerReport(svcname=svcname, failure=error_text(error)))
        return isinstance(error, HbError)
    return True


def lock_action_file(path: str) -> int:
    """Take a shared lock that shows that an action has begun; return its descriptor, or -1.

    Without it, a daemon restarted before the agent locks the service would see no sign of the action.
    """
    with contextlib.suppress(OSError):  # not fatal: the service's own lock follows soon
        lock_fd = open_lock_in_new_folder(path, os.O_RDONLY)
        fcntl.flock(lock_fd, fcntl.LOCK_SH)
        return lock_fd
    return -1


def wait_for_action(locks: Path, svcname: str) -> None:
    """Wait until no action runs on the service; only the runner's time limit bounds this wait."""
    for name in (f".{svcname}.begun", svcname):
        lock_fd = open_existing(locks / name)
        if lock_fd is None:
            continue
        try:
            if not try_lock(lock_fd) and is_held_by_ours(lock_fd):
                fcntl.flock(lock_fd, fcntl.LOCK_EX)
        finally:
            os.close(lock_fd)

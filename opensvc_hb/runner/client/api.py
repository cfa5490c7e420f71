"""The action runner, as the daemon sees it: `RunAction` goes in, `ActionFinished` comes out.

The calls only put a command into a queue and wake the runner thread (`runner/client/supervisor`); they never
wait. Callbacks are called on that thread and must be as quick.

Runs in: whichever thread calls.
"""

import logging
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.effects import CancelAction, RunAction
from opensvc_hb.core.model.events import ActionFinished, ActionResult, StartWaits
from opensvc_hb.core.model.start_permit import StartPermit
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.child import Launch, start_program
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.node.finding.encoding import decode_reported
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.json_records import read_record
from opensvc_hb.node.ownership import Holding, without_tags
from opensvc_hb.runner.client.supervisor import CloseCommand, Commands, Submit, Supervisor
from opensvc_hb.runner.protocol.messages import Awaits, Evaluated, Finished, Request, Void
from opensvc_hb.runner.protocol.start_permit import PermitShm

LISTING_LIMIT_S = 60.0
PREFETCH_LIMIT_S = 5.0
PREFETCH_WORKERS = 4  # enough to keep a small machine busy; a large machine needs no more
# Each resource has 30 s to report its status, and scripts are checked last. This limit is long enough for a
# hung script to be named in the result.
STATUS_LIMIT_S = 75.0
COMPARISON_LIMIT_S = 600.0  # for all services together; the round itself gives up a task that hangs
_CLOSE_WITHIN_S = 1.0  # how long a stopping daemon waits for its last requests to reach the runner
_SYSTEMD_VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "LISTEN_FDS", "LISTEN_PID")


@dataclass(frozen=True)
class DeclaredServices:
    """The services with an hb resource of type OpenHA, and one error line per unreadable service."""

    services: tuple[Service, ...]
    findings: tuple[Finding, ...]
    # by svcname: the resources that a service may hold on this node while it runs
    held: Mapping[str, tuple[Holding, ...]] = field(default_factory=dict)
    disabled: frozenset[str] = frozenset()  # the services whose files disable the heartbeat daemon's control


@dataclass(frozen=True)
class StatusEvaluated:
    """A service's status."""

    svcname: str
    text: str  # the `ServiceStatus` as JSON


@dataclass(frozen=True)
class QueryFailed:
    """A query that failed for `reason`; with `was_in_batch`, another service may be the cause."""

    svcname: str
    reason: str
    was_in_batch: bool = False


ListingAnswer = DeclaredServices | QueryFailed
StatusAnswer = StatusEvaluated | QueryFailed


class EventSink(Protocol):
    """Where events go: the event loop's queue."""

    def put(self, event: ActionFinished | StartWaits, /) -> None: ...


class Runner:
    """The action runner, as the daemon sees it."""

    def __init__(
        self,
        inbox: EventSink,  # gets the result events; its `put` must not block
        # the logger for the runner's own messages; the output of actions goes to `service.SVCNAME`
        log: logging.Logger,
        environment: Mapping[str, str],
        # the command line of the runner process, without `--fd`; tests use it to replace the agent
        argv: Sequence[str] | None = None,
        max_parallel: int | None = None,
        clock: Callable[[], float] = boottime,
        start: Launch = start_program,
    ) -> None:
        runner_argv = [sys.executable, "-m", "opensvc_hb.runner.process"] if argv is None else list(argv)
        if max_parallel is not None:
            runner_argv += ["--max", str(max_parallel)]
        self._inbox = inbox
        self._permit_shm = PermitShm()
        self._last_revoked_id = 0
        self._commands = Commands()
        action_env = environment_for_actions(environment)
        supervisor = Supervisor(self._commands, log, runner_argv, action_env, clock, self._permit_shm, start)
        self._thread = threading.Thread(target=supervisor.run, name="runner", daemon=True)

    def start(self) -> None:
        self._thread.start()

    def run(self, action: RunAction) -> None:
        """Queue an action; the inbox gets `ActionFinished`, for a start maybe after `StartWaits`."""
        awaits = partial(self._on_start_waiting, action)
        self._commands.put(
            Submit(Request(**vars(action)), partial(self._on_done, action), on_not_ready_yet=awaits)
        )

    def prefetch(self, svcnames: Sequence[str]) -> None:
        """Deal out services that may start soon to a few workers, which read them and wait for the starts."""
        for index, first_svcname in enumerate(svcnames[:PREFETCH_WORKERS]):
            other_svcnames = tuple(svcnames[index + PREFETCH_WORKERS :: PREFETCH_WORKERS])
            request = Request("", first_svcname, 0, ActionVerb.AHEAD, PREFETCH_LIMIT_S, others=other_svcnames)
            self._commands.put(Submit(request, lambda _finished: None))

    def update_permit(self, start_permit: StartPermit) -> None:
        self._permit_shm.write(start_permit)
        if start_permit.revoked_up_to > self._last_revoked_id:
            self._last_revoked_id = start_permit.revoked_up_to
            self._commands.put(Void(start_permit.revoked_up_to))

    def _on_done(self, action: RunAction, run_result: Finished) -> None:
        result_fields = (run_result.outcome, run_result.avail, run_result.exit_status, run_result.detail)
        self._inbox.put(
            ActionFinished(
                action.service, action.action_id, action.verb, *result_fields, run_result.was_withdrawn
            )
        )

    def _on_start_waiting(self, action: RunAction, wait_notice: Awaits) -> None:
        event = StartWaits(
            action.service, action.action_id, wait_notice.what, wait_notice.until, wait_notice.has_ended
        )
        self._inbox.put(event)

    def cancel(self, action: CancelAction) -> None:
        """Cancel an action, if it still runs."""
        self._commands.put(action)

    def declare(
        self, reply: Callable[[ListingAnswer], None], limit_s: float = LISTING_LIMIT_S, at_once: bool = False
    ) -> None:
        request = Request("", "", 0, ActionVerb.DECLARE, limit_s, at_once=at_once)
        self._commands.put(Submit(request, lambda run_result: reply(_parse_service_list(run_result))))

    def status(
        self,
        svcnames: Sequence[str],
        callback: Callable[[StatusAnswer], None],
        limit_s: float = STATUS_LIMIT_S,
        at_once: bool = False,  # the check does not yield to the node's other work
    ) -> None:
        """Request these services' statuses within `limit_s`; `callback` gets each on the runner thread."""
        pending_names = dict.fromkeys(svcnames)  # changed only on the runner thread

        def on_evaluated(status_answer: Evaluated) -> None:
            if status_answer.svcname not in pending_names:
                return
            del pending_names[status_answer.svcname]
            if status_answer.status is None:
                callback(QueryFailed(status_answer.svcname, status_answer.reason))
            else:
                callback(StatusEvaluated(status_answer.svcname, status_answer.status))

        def on_finished(run_result: Finished) -> None:
            for svcname in list(pending_names):
                callback(QueryFailed(svcname, run_result.detail, was_in_batch=len(svcnames) > 1))

        first_svcname, *other_svcnames = svcnames
        request = Request(
            "", first_svcname, 0, ActionVerb.STATUS, limit_s, at_once=at_once, others=tuple(other_svcnames)
        )
        self._commands.put(Submit(request, on_finished, on_evaluated=on_evaluated))

    def compare(self, callback: Callable[[object], None]) -> None:
        """Request a round of the comparison; `callback` gets its document, or None."""
        request = Request("", "", 0, ActionVerb.COMPARE, COMPARISON_LIMIT_S)
        self._commands.put(Submit(request, lambda run_result: callback(run_result.document)))

    def notify(self, notify_request: Request, on_finished: Callable[[Finished], None]) -> None:
        """Queue the site's notification command; `on_finished` is called on the runner thread."""
        self._commands.put(Submit(notify_request, on_finished))

    def close(self, wait_s: float = 0.0) -> None:
        """Accept no new requests, and wait up to `wait_s` for running actions, which are not ended."""
        close_command = CloseCommand()
        self._commands.put(close_command)
        if self._thread.is_alive():
            close_command.is_done.wait(_CLOSE_WITHIN_S)
            self._thread.join(wait_s)


def environment_for_actions(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the daemon's environment without systemd's variables and service marks, and with a PATH.

    OpenSVC agent 1.5 needs the PATH.
    """
    untagged_env = without_tags(environment)
    action_env = {name: value for name, value in untagged_env.items() if name not in _SYSTEMD_VARIABLES}
    action_env.setdefault("PATH", SYSTEM_PATH)
    return action_env


def _parse_service_list(run_result: Finished) -> ListingAnswer:
    if run_result.outcome is not ActionResult.DONE or run_result.document is None:
        return QueryFailed("", run_result.detail)
    services = run_result.document["services"]
    by_service = {}
    for service in services:
        by_service[service["svcname"]] = tuple(read_record(Holding, raw) for raw in service["holds"])
    return DeclaredServices(
        tuple(read_record(Service, service) for service in services),
        tuple(decode_reported(fields, "") for fields in run_result.document["findings"]),
        {svcname: holdings for svcname, holdings in by_service.items() if holdings},
        frozenset(run_result.document["disabled"]),
    )

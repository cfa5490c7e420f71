"""The base of drivers for resources that another daemon runs.

A driver says which `ExternallyManaged` its section means, and what to do before a start and around a stop.
`linux/managers/external_manager` decides when something has ended.
"""

import contextlib
import math
from collections.abc import Iterator
from typing import ClassVar

from opensvc_hb.agent.resource import ActionError, Cause, PersonNeededError, Resource, Status
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers import external_manager
from opensvc_hb.linux.managers.external_manager import ExternallyManaged, ManagerError, ReportedState
from opensvc_hb.linux.managers.unit_stop import UnprovenStopError

from ._app_check import CHECK_LIMIT_S, check_programs, checked_status

HUNG_STOP_S = 30.0  # how long a hung application may take to end before it is started again
_STATUSES = {ReportedState.UP: Status.UP, ReportedState.DOWN: Status.DOWN, ReportedState.UNKNOWN: Status.WARN}


def reply_without_manager(managed_object: ExternallyManaged, reason: str) -> external_manager.ManagerReply:
    """Return the state if the managing daemon does not answer: down without processes, otherwise unknown."""
    state = ReportedState.UNKNOWN if managed_object.processes() else ReportedState.DOWN
    return external_manager.ManagerReply(state, reason)


class ExternallyManagedResource(Resource):
    """Up while the managing daemon says so, a warning if it does not answer, held while a process lives."""

    tells_activation = True
    keeps_process = True
    query_limit_s: ClassVar[float]  # the longest time that a query of the managing daemon takes
    _state_before_start = ReportedState.UNKNOWN  # the daemon's last answer; a failed check does not change it

    @property
    def status_limit_s(self) -> float:
        return self.query_limit_s + (CHECK_LIMIT_S if self.programs() else 0.0)

    @property
    def managed(self) -> ExternallyManaged:
        raise NotImplementedError

    def prepare(self) -> None:
        """Prepare a start, even if the resource is up already; raises HbError, OSError."""

    def before_stop(self) -> None:
        """Called before each stop, even if the resource is down."""

    def after_stop(self) -> None:
        """Called at the end of a stop, when nothing of the resource runs any more."""

    @property
    def label(self) -> str:
        return self.managed.name

    def status(self) -> Status:
        """Ask the managing daemon for the status, and report leftover processes."""
        reply = external_manager.settled_state(self.managed)
        if reply.reason:
            self.say(reply.reason)
        if reply.is_stopping and self.was_just_started:
            return Status.DOWN
        if reply.is_by_hand and not self.was_just_started:  # a check would fail, and mean nothing
            self.cause = Cause.STOPPED
            return Status.DOWN if reply.state is ReportedState.DOWN else Status.WARN
        if reply.is_restarting:
            self.cause = Cause.RESTARTING
        may_have_leftovers = reply.state is ReportedState.DOWN and not self.managed.has_parts
        orphans = self.managed.processes() if may_have_leftovers else ()
        if orphans:
            self.say(
                f"{external_manager.pid_list(orphans)} is still running: the next start or stop ends that"
            )
        return self._run_check_command(_STATUSES[reply.state])

    def wait_limit_s(self) -> float:
        return 0.0 if self.managed.query().state is ReportedState.DOWN else math.inf

    def ask_before_start(self) -> Status | None:
        self._state_before_start = self._query_before_start().state
        return self._run_check_command(_STATUSES[self._state_before_start])

    def _query_before_start(self) -> external_manager.ManagerReply:
        return self.managed.query()

    def _run_check_command(self, status: Status) -> Status:
        return checked_status(self, status)

    def programs(self) -> tuple[tuple[str, str], ...]:
        return check_programs(self)

    def start(self) -> None:
        self.activated = False
        name = self.managed.name
        warn = self.context.warning
        with _as_action_errors():
            status = self.before_start or self.ask_before_start()
            if status is Status.UP and self.idle_since is not None:
                warn(f"somebody has started {name} before its data were here: started again")
                external_manager.stop(self.managed, boottime() + external_manager.GRACE_S, warn)
                status = Status.DOWN
            elif status is Status.DOWN and self._state_before_start is ReportedState.UP:
                warn(f"{name} runs, and does not answer: it is stopped and started again")
                external_manager.stop(self.managed, boottime() + HUNG_STOP_S, warn)
            self.prepare()
            if status is Status.UP:
                self.context.info(f"{name} is already started")
                return
            started_at = boottime()
            if status is Status.WARN and self.managed.is_coming_up() and self.idle_since is None:
                self.managed.order_start(self._timeout_s("start"))  # its processes are no leftovers
            else:
                external_manager.start(self.managed, self._timeout_s("start"), warn)
            self.activated = True
            self.context.info(f"{name} started in {boottime() - started_at:.1f} s")

    def stop(self) -> None:
        started_at = boottime()
        deadline = self._stop_deadline()
        with _as_action_errors():
            may_run = bool(self.managed.processes()) or self.managed.query().state is not ReportedState.DOWN
            may_run = may_run or self.managed.is_coming_up()
            self.before_stop()
            if may_run:
                external_manager.stop(self.managed, deadline, self.context.warning)
            self.after_stop()
        outcome_text = f"stopped in {boottime() - started_at:.1f} s" if may_run else "is already stopped"
        self.context.info(f"{self.managed.name} {outcome_text}")

    def _stop_deadline(self) -> float:
        """Return the deadline of a stop, after which the program is killed."""
        now = boottime()
        own_limit_s = self._option_timeout_s("stop_timeout")
        deadline = now + external_manager.GRACE_S if self.stop_by is None else self.stop_by
        if self.kill_at is not None and self.is_killable():
            deadline = min(deadline, self.kill_at)
        return min(deadline, now + own_limit_s) if own_limit_s else deadline

    def is_killable(self) -> bool:
        """Tell whether a kill leaves nothing that only the resource's own stop could end."""
        return True

    def held(self) -> tuple[str, ...]:
        return external_manager.active_parts(self.managed)

    def _timeout_s(self, verb: str) -> float:
        return self._option_timeout_s(f"{verb}_timeout") or self.context.limit_s(verb)

    def _option_timeout_s(self, keyword: str) -> float:
        return float(self.options.get(keyword) or self.options.get("timeout") or 0.0)


@contextlib.contextmanager
def _as_action_errors() -> Iterator[None]:
    """Convert errors of the external manager, and OSError, into errors of the action."""
    try:
        yield
    except (external_manager.CannotStartError, UnprovenStopError) as error:
        raise PersonNeededError(str(error)) from error
    except ManagerError as error:
        raise ActionError(str(error)) from error
    except OSError as error:
        raise ActionError(f"{error.filename}: {error.strerror}") from error

"""Drives what another daemon runs for a service: a unit of systemd's, a container, a virtual machine.

Queries, orders and the search for processes differ by daemon (`ExternallyManaged`); the answers are
interpreted in the same way for all.
If a daemon does not answer, the state is "unknown", never "down". Its "stopped" is not trusted: a stop is
over when the processes are gone. Somebody else's start may cancel our stop, so the order is checked and
repeated.
To add a daemon: a subclass of `ExternallyManaged`, as `systemd_unit`, and a driver that gives it to
`resource/_external_manager`, as `app/unit`. Processes that do not descend from ours also need
`Holding`s, by which the guardian finds them when no daemon answers (`unit_groups`). Runs in: the process of
an action, or of a question.
"""

import enum
import signal
import time
from collections.abc import Callable, Sequence
from typing import ClassVar, NamedTuple

from opensvc_hb.errors import HbError, TimedOutError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.table import Process, signal_process
from opensvc_hb.linux.process.terminate import KILLED_WITHIN_S, command_of, end_after, wait_for_exit

GRACE_S = 5.0  # seconds that an urgent stop waits before it sends SIGKILL
# The first and the longest pause between polls. The exit of a process is noticed at once.
_POLL_PAUSE_S = 0.02
_POLL_PAUSE_MAX_S = 0.5
_LAST_EXIT_PAUSE_S = 0.002  # the first pause after all processes have exited: the daemon reports that soon
# The bounds of one `await_stop`. A client that is killed sooner may not have given its order. After the
# longest wait, the order is chosen again: a halt of the node may have begun.
_AWAIT_MIN_S = 1.0
_AWAIT_MAX_S = 5.0
_RETRY_PAUSES_S = (0.2, 0.8, 1.5)
SHOWN_MAX = 4

LogLine = Callable[[str], None]


class ManagerError(HbError):
    """The daemon did not carry out an order, or the result was undone; the text gives the state now."""


class CannotStartError(ManagerError):
    """No start can succeed on this node until a person has fixed the problem in the text."""


class ReportedState(enum.Enum):
    """What a daemon tells of something that it runs."""

    UP = "up"
    DOWN = "down"
    UNKNOWN = "unknown"


class ManagerReply(NamedTuple):
    """A daemon's reply; `reason` is for people, and `is_stopping` means running but already stopping."""

    state: ReportedState
    reason: str = ""
    is_stopping: bool = False
    is_restarting: bool = False  # it is down, and the daemon is about to start it again
    is_by_hand: bool = False  # somebody has stopped it; or it is up, and paused or stopping on request


class ExternallyManaged:
    """Something that another daemon runs; each query has a time limit of its own."""

    name = ""  # the object's name in the managing daemon
    repeat_stop_s: ClassVar[float] = 2.0  # repeat an ignored stop order after this long
    # True if the object has several parts and counts as down once one part is down. A start then starts only
    # the missing parts, and does not kill the running ones.
    has_parts: ClassVar[bool] = False
    awaits_stop: ClassVar[bool] = False  # True if it has `await_stop`, so that no stop polls the daemon

    def query(self) -> ManagerReply:
        """Ask the managing daemon for the state; never raises."""
        raise NotImplementedError

    def processes(self) -> tuple[Process, ...]:
        """Return the living processes, without asking the managing daemon."""
        raise NotImplementedError

    def is_coming_up(self) -> bool:
        """Tell whether the last query has found the daemon starting it, or about to."""
        return False

    def order_start(self, limit_s: float) -> None:
        """Order the start and wait until it is done; raises HbError."""
        raise NotImplementedError

    def begin_stop(self, deadline: float) -> None:
        """Note that a stop begins, and that the rest is killed at `deadline`."""

    def order_stop(self) -> None:
        """Order the stop without waiting for it; raises HbError."""
        raise NotImplementedError

    def await_stop(self, limit_s: float) -> None:
        """Order the stop, or join one, and wait until the daemon reports its end; raises HbError."""
        raise NotImplementedError


def settled_state(managed_object: ExternallyManaged) -> ManagerReply:
    """Return the state; if it is unknown, ask again for a few seconds."""
    reply = managed_object.query()
    for pause_s in _RETRY_PAUSES_S:
        if reply.state is not ReportedState.UNKNOWN:
            break
        time.sleep(pause_s)
        reply = managed_object.query()
    return reply


def start(item: ExternallyManaged, limit_s: float, log: LogLine) -> None:
    """End leftover processes, then start `item`; raises HbError if it is down afterwards."""
    processes = () if item.has_parts else item.processes()
    if processes:
        log(f"{item.name} is not up, and has left {pid_list(processes)}: ended first")
        end_after(item.processes, 0.0, GRACE_S, log)
        processes = item.processes()
        if processes:
            survivors = pid_list(processes)
            raise ManagerError(f"{item.name} is not started next to {survivors}, which cannot be ended")
    item.order_start(limit_s)
    reply = item.query()
    if reply.state is ReportedState.DOWN:
        raise ManagerError(f"{item.name} was started, and is not up{reason_suffix(reply)}")


def stop(item: ExternallyManaged, deadline: float, log: LogLine) -> None:
    """Stop `item`, and kill it at `deadline`; raises ManagerError if it still runs."""
    item.begin_stop(deadline)
    if item.awaits_stop and _await_stop(item, deadline) and not item.processes():
        return
    problem_text = ""
    next_stop_at = 0.0
    pause_s = _POLL_PAUSE_S
    had_processes = True
    while True:
        reply = item.query()
        processes = item.processes()
        now = boottime()
        # If the state is unknown, a socket or a timer may be active without a process, and needs its order.
        may_start = reply.state is ReportedState.UNKNOWN or reply.is_restarting
        needs_order = may_start and not next_stop_at and now < deadline
        if not processes and reply.state is not ReportedState.UP and not needs_order:
            return
        if now >= deadline:
            break
        if reply.state is ReportedState.DOWN and not item.has_parts and not needs_order:
            log(f"{item.name} is down, and has left {pid_list(processes)}")
            end_after(item.processes, 0.0, deadline - now, log)
            continue
        if not reply.is_stopping and now >= next_stop_at:
            problem_text = _try_stop(item)
            next_stop_at = now + item.repeat_stop_s
        pause_s = _LAST_EXIT_PAUSE_S if had_processes and not processes else pause_s
        _wait_for_processes(processes, min(pause_s, deadline - now))
        pause_s = min(2 * pause_s, _POLL_PAUSE_MAX_S)
        had_processes = bool(processes)
    _kill_leftovers(item, processes, log)
    reply = item.query()
    processes = item.processes()
    if processes or reply.state is ReportedState.UP:
        cause = f"{item.name} is still up"
        if processes:
            cause = f"of {item.name} {pid_list(processes)} cannot be killed"
        detail = f": {problem_text}" if problem_text else reason_suffix(reply)
        raise ManagerError(f"{cause}{detail}")


def active_parts(managed_object: ExternallyManaged) -> tuple[str, ...]:
    """Describe the running processes of `managed_object`; return only its name if it is up without any."""
    live_processes = managed_object.processes()
    if live_processes:
        return (f"{managed_object.name}: {pid_list(live_processes)}",)
    return (managed_object.name,) if managed_object.query().state is ReportedState.UP else ()


def pid_list(processes: Sequence[Process]) -> str:
    """Return a list of processes for a message; beyond the first few they are only counted."""
    labels = [f"process {process.pid} ({command_of(process.pid)})" for process in processes[:SHOWN_MAX]]
    omitted_count = len(processes) - SHOWN_MAX
    return ", ".join(labels) + (f" and {omitted_count} more" if omitted_count > 0 else "")


def reason_suffix(reply: ManagerReply) -> str:
    """Return ": REASON" to append to a message, or "" if the reply has no reason."""
    return f": {reply.reason}" if reply.reason else ""


def _await_stop(item: ExternallyManaged, deadline: float) -> bool:
    """Wait for the daemon's stop while that goes on; tell whether the daemon has reported its end."""
    if not item.processes() and item.query().state is ReportedState.DOWN:
        return False  # an order would still reach the objects that depend on this one
    while deadline - boottime() >= _AWAIT_MIN_S:
        try:
            item.await_stop(min(deadline - boottime(), _AWAIT_MAX_S))
        except TimedOutError:
            if item.query().state is ReportedState.UNKNOWN and not item.processes():
                break
        except HbError:  # the next order reports a lasting error
            break
        else:
            return True
    return False


def _try_stop(managed_object: ExternallyManaged) -> str:
    """Order the stop; return the error text if that fails, otherwise ""."""
    try:
        managed_object.order_stop()
    except HbError as error:
        return str(error)
    return ""


def _wait_for_processes(processes: Sequence[Process], limit_s: float) -> None:
    """Wait up to `limit_s` for the processes to end; without processes just sleep."""
    if processes:
        wait_for_exit(processes, limit_s)
    else:
        time.sleep(limit_s)  # there is no process to wait for, so poll


def _kill_leftovers(managed_object: ExternallyManaged, processes: Sequence[Process], log: LogLine) -> None:
    """Send SIGKILL repeatedly until nothing of `managed_object` runs, for at most KILLED_WITHIN_S."""
    victims = f": {pid_list(processes)}" if processes else ""
    log(f"{managed_object.name} has not ended in its time: killed{victims}")
    give_up_at = boottime() + KILLED_WITHIN_S
    while boottime() < give_up_at:
        for process in processes:
            signal_process(process, signal.SIGKILL)
        _wait_for_processes(processes, _POLL_PAUSE_S)
        processes = managed_object.processes()
        if not processes and managed_object.query().state is not ReportedState.UP:
            return

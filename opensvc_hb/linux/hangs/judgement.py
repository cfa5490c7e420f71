"""Judges a living program that does not answer: it cannot run, its load explains that, or nothing does.

The one judgement for a port that accepts no client (`port_history`), and for a failing `check`, `status` or
HEALTHCHECK (`checked_program`). Only the kernel's word or such a check permits a restart. The signs of work
can only prevent one. Pure.
"""

import enum
from typing import NamedTuple

BUSY_SHARE = 0.05  # of one processor; the timers of a program that hangs take less
SEVERAL_CLIENTS = 4  # fewer connections may be those of the check itself, and are no overload
MANY_CLIENTS = 64  # the default limits of the usual servers are higher
PATIENCE_S = 15.0  # a check may fail for so long without an explanation
WAITING_PATIENCE_S = 120.0  # and for so long while clients wait, but no work is seen


class Condition(enum.Enum):
    """What the kernel shows of a program that does not answer; the value is the text for people."""

    STOPPED = "a signal has stopped it"
    DEADLOCKED = "its threads wait for each other"
    SERVING = "it serves other clients"
    STARTING = "it is still starting"
    BLOCKED = "it waits in the kernel, perhaps for a disk"
    BUSY = "it is full, and its work advances"
    WAITING = f"it may only be slow, and gets {WAITING_PATIENCE_S:g} s"
    IDLE = f"it may fail for {PATIENCE_S:g} s before a restart"

    @property
    def cannot_run(self) -> bool:
        return self in (Condition.STOPPED, Condition.DEADLOCKED)

    @property
    def is_at_work(self) -> bool:
        return self in (Condition.SERVING, Condition.STARTING, Condition.BLOCKED, Condition.BUSY)


class Client(NamedTuple):
    """A connection to a port of the program, which the program has not closed."""

    cookie: int
    read_bytes: int = 0
    written_bytes: int = 0
    has_left: bool = False  # the client has closed its end
    is_neglected: bool = False  # for over a second, the program has not accepted it, or not read its request
    is_unanswered: bool = False  # the program has read its request, and has not answered yet


class Activity(NamedTuple):
    """One poll of a program. A process is named by its pid and its processor time, so it has not run."""

    at: float  # seconds since boot
    stopped: tuple[tuple[int, float], ...] = ()  # its servers that a signal has stopped
    deadlocked: tuple[tuple[int, float], ...] = ()  # its workers, if in each one all threads wait for a lock
    clients: tuple[Client, ...] = ()
    closed: tuple[int, ...] = ()  # the cookies of the connections that it has closed lately
    moved_bytes: int = 0  # through its files, pipes and outgoing connections
    awaits_server: bool = False  # it has asked another server, such as a database, and has no answer yet
    # The last three are of the whole service, because a program may wait for its neighbour.
    processor_s: float = 0.0
    runnable_threads: tuple[int, ...] = ()
    blocked_threads: tuple[int, ...] = ()  # those in uninterruptible sleep


class FailureSeries(NamedTuple):
    """The failures of a check since its last pass. The times are seconds since boot."""

    since: float
    worked_at: float  # when the program was last seen at work; at first `since`
    waited_at: float  # the same, or when it was last seen WAITING
    activity: Activity  # at the last failure
    condition: Condition


def judge(former: Activity, activity: Activity, is_silent: bool, is_new: bool = False) -> Condition:
    """Return what a program has done between two polls.

    Args:
        is_silent: it has left its check or its clients waiting. Otherwise it has answered with an error.
        is_new: its check has not passed since its start, and its time to start is not over.
    """
    if set(former.stopped) & set(activity.stopped):
        return Condition.STOPPED
    if activity.deadlocked and activity.deadlocked == former.deadlocked:
        return Condition.DEADLOCKED
    if _serves(former, activity, is_silent):
        return Condition.SERVING
    is_blocked = bool(set(former.blocked_threads) & set(activity.blocked_threads))
    is_busy = _needs_processor(former, activity)
    if is_new and (is_blocked or is_busy):
        return Condition.STARTING
    is_full = any(client.is_neglected and (is_silent or not client.has_left) for client in activity.clients)
    if is_blocked and (is_full or is_silent):
        return Condition.BLOCKED
    if is_full:
        return Condition.BUSY if is_busy or _advances(former, activity) else Condition.WAITING
    is_awaited = any(client.is_unanswered and not client.has_left for client in activity.clients)
    return Condition.WAITING if is_silent and (is_busy or is_awaited) else Condition.IDLE


def extended(series: FailureSeries, activity: Activity, condition: Condition) -> FailureSeries:
    if condition.is_at_work:
        series = series._replace(worked_at=activity.at)
    if condition.is_at_work or condition is Condition.WAITING:
        series = series._replace(waited_at=activity.at)
    return series._replace(activity=activity, condition=condition)


def has_failed(former: FailureSeries, series: FailureSeries) -> bool:
    """Tell whether a program counts as down. One poll is not enough: a rush may have ended just before it."""
    if former.condition.is_at_work or series.condition.is_at_work:
        return False
    now = series.activity.at
    is_unexplained = former.condition is not Condition.WAITING and now >= series.waited_at + PATIENCE_S
    return is_unexplained or now >= series.worked_at + WAITING_PATIENCE_S


def _serves(former: Activity, activity: Activity, is_silent: bool) -> bool:
    """Only lasting connections count: a server that hangs may still accept, greet and read each client."""
    clients = {client.cookie: client for client in activity.clients}
    begun = (old for old in former.clients if old.read_bytes or old.written_bytes)
    lasting = [(old, clients[old.cookie]) for old in begun if old.cookie in clients]
    # For each connection that has advanced, whether it has done so in one direction, as a download does.
    is_one_way = [
        old.read_bytes == new.read_bytes or old.written_bytes == new.written_bytes
        for old, new in lasting
        if (old.read_bytes, old.written_bytes) != (new.read_bytes, new.written_bytes)
    ]
    if not is_silent:  # errors are traffic too, so only a server that may be at its limit is excused
        return sum(is_one_way) >= SEVERAL_CLIENTS or (bool(is_one_way) and len(lasting) >= MANY_CLIENTS)
    has_finished_late = any(
        old.is_unanswered and old.has_left and old.cookie not in clients for old in former.clients
    )
    closed_count = len(set(activity.closed) - set(former.closed))
    return bool(is_one_way) or has_finished_late or closed_count >= SEVERAL_CLIENTS


def _needs_processor(former: Activity, activity: Activity) -> bool:
    if set(former.runnable_threads) & set(activity.runnable_threads):
        return True
    return activity.processor_s - former.processor_s > BUSY_SHARE * (activity.at - former.at)


def _advances(former: Activity, activity: Activity) -> bool:
    """Only for a program that is full: one that accepts its check may log that, although it hangs."""
    former_cookies = {client.cookie for client in former.clients if client.read_bytes}
    has_taken_client = any(each.read_bytes and each.cookie not in former_cookies for each in activity.clients)
    return has_taken_client or activity.moved_bytes != former.moved_bytes or activity.awaits_server

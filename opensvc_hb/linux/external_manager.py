"""How does another daemon run something for a service: a unit of systemd's, a container, a virtual machine?

Queries, orders and the search for processes differ by daemon (`ExternallyManaged`); the answers are
interpreted in the same way for all.
If a daemon does not answer, the state is "unknown", never "down". Its "stopped" is not trusted: a stop is
over when the processes are gone. Somebody else's start may cancel our stop, so the order is checked and
repeated.
To add a daemon: a subclass of `ExternallyManaged`, as `systemd_unit`, and a driver that gives it to
`drivers/resource/_external_manager`, as `app/unit`. Processes that do not descend from ours also need
`Holding`s, by which the guardian finds them when no daemon answers (`unit_groups`). Runs in: the process of
an action, or of a question.
"""

from __future__ import annotations

import enum
import signal
import time
from typing import Callable, ClassVar, NamedTuple, Sequence, Tuple

from opensvc_hb.errors import HbError
from opensvc_hb.linux.ending import KILLED_WITHIN_S, command_of, end_those, wait_for_ends
from opensvc_hb.linux.processes import Process, boottime, signal_process

MOMENTS_S = 5.0  # the time that an urgent stop allows before it kills
# The first and the longest pause between polls. The exit of a process is noticed at once.
_PAUSE_S, _PAUSE_MAX_S = 0.02, 0.5
_SETTLES_IN_S = (0.2, 0.8, 1.5)
SHOWN_MAX = 4

Say = Callable[[str], None]


class NotDoneError(HbError):
    """The daemon did not carry out an order, or the result was undone; the text gives the state now."""


class CannotStartError(NotDoneError):
    """No start can succeed on this node until a person has fixed the problem in the text."""


class ReportedState(enum.Enum):
    """What a daemon tells of something that it runs."""

    UP = "up"
    DOWN = "down"
    UNKNOWN = "unknown"


class ManagerReply(NamedTuple):
    """A daemon's reply; `reason` is for people, and `is_stopping` means running but already stopping."""

    says: ReportedState
    why: str = ""
    is_ending: bool = False


class ExternallyManaged:
    """Something that another daemon runs; each query has a time limit of its own."""

    name = ""  # its name in the managing daemon
    order_again_s: ClassVar[float] = 2.0  # repeat an ignored stop order after this long
    # True if it is down as soon as one part is down. A start then completes it, and running parts are no
    # leftovers.
    has_parts: ClassVar[bool] = False

    def ask(self) -> ManagerReply:
        """Ask the managing daemon for the state; never raises."""
        raise NotImplementedError

    def processes(self) -> Tuple[Process, ...]:
        """Return the living processes, without asking the managing daemon."""
        raise NotImplementedError

    def order_start(self, limit_s: float) -> None:
        """Order the start and wait until it is done; raises HbError."""
        raise NotImplementedError

    def begin_stop(self, until: float) -> None:
        """Note that a stop begins, and that the rest is killed at `until`."""

    def order_stop(self) -> None:
        """Order the stop without waiting for it; raises HbError."""
        raise NotImplementedError


def settled(thing: ExternallyManaged) -> ManagerReply:
    """Return the state; if it is unknown, ask again for a few seconds."""
    answer = thing.ask()
    for pause_s in _SETTLES_IN_S:
        if answer.says is not ReportedState.UNKNOWN:
            break
        time.sleep(pause_s)
        answer = thing.ask()
    return answer


def start(thing: ExternallyManaged, limit_s: float, say: Say) -> None:
    """End leftover processes, then start `thing`; raises HbError if it is down afterwards."""
    left = () if thing.has_parts else thing.processes()
    if left:
        say(f"{thing.name} is not up, and has left {named(left)}: ended first")
        end_those(thing.processes, 0.0, MOMENTS_S, say)
        left = thing.processes()
        if left:
            raise NotDoneError(f"{thing.name} is not started next to {named(left)}, which cannot be ended")
    thing.order_start(limit_s)
    answer = thing.ask()
    if answer.says is ReportedState.DOWN:
        raise NotDoneError(f"{thing.name} was started, and is not up{because(answer)}")


def stop(thing: ExternallyManaged, until: float, say: Say) -> None:
    """Stop `thing`, and kill it at the deadline `until`; raises NotDoneError if it still runs."""
    thing.begin_stop(until)
    problem = ""
    order_at, pause_s = 0.0, _PAUSE_S
    while True:
        answer, left, now = thing.ask(), thing.processes(), boottime()
        if not left and answer.says is not ReportedState.UP:
            return
        if now >= until:
            break
        if answer.says is ReportedState.DOWN and not thing.has_parts:
            say(f"{thing.name} is down, and has left {named(left)}")
            end_those(thing.processes, 0.0, until - now, say)
            continue
        if not answer.is_ending and now >= order_at:
            problem = _ordered(thing)
            order_at = now + thing.order_again_s
        _rest(left, min(pause_s, until - now))
        pause_s = min(2 * pause_s, _PAUSE_MAX_S)
    _kill(thing, left, say)
    answer, left = thing.ask(), thing.processes()
    if left or answer.says is ReportedState.UP:
        what = f"of {thing.name} {named(left)} cannot be killed" if left else f"{thing.name} is still up"
        raise NotDoneError(f"{what}{f': {problem}' if problem else because(answer)}")


def held_of(thing: ExternallyManaged) -> Tuple[str, ...]:
    """Describe the running processes of `thing`; return only its name if it is up without any."""
    left = thing.processes()
    if left:
        return (f"{thing.name}: {named(left)}",)
    return (thing.name,) if thing.ask().says is ReportedState.UP else ()


def named(processes: Sequence[Process]) -> str:
    """Return a list of processes for a message; beyond the first few they are only counted."""
    words = [f"process {each.pid} ({command_of(each.pid)})" for each in processes[:SHOWN_MAX]]
    more = len(processes) - SHOWN_MAX
    return ", ".join(words) + (f" and {more} more" if more > 0 else "")


def because(answer: ManagerReply) -> str:
    """Return ": REASON" to append to a message, or "" if the reply has no reason."""
    return f": {answer.why}" if answer.why else ""


def _ordered(thing: ExternallyManaged) -> str:
    """Order the stop; return the error text if that fails, otherwise ""."""
    try:
        thing.order_stop()
    except HbError as error:
        return str(error)
    return ""


def _rest(processes: Sequence[Process], limit_s: float) -> None:
    """Wait up to `limit_s` for the processes to end; without processes just sleep."""
    if processes:
        wait_for_ends(processes, limit_s)
    else:
        time.sleep(limit_s)  # no process to wait for, and no event for the stop's next step


def _kill(thing: ExternallyManaged, left: Sequence[Process], say: Say) -> None:
    """Send SIGKILL repeatedly until nothing of `thing` runs, for at most KILLED_WITHIN_S."""
    say(f"{thing.name} has not ended in its time: killed{f': {named(left)}' if left else ''}")
    give_up_at = boottime() + KILLED_WITHIN_S
    while boottime() < give_up_at:
        for process in left:
            signal_process(process, signal.SIGKILL)
        _rest(left, _PAUSE_S)
        left = thing.processes()
        if not left and thing.ask().says is not ReportedState.UP:
            return

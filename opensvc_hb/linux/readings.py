"""Lets the checks of one round share what they read of the node, such as its addresses and its mounts.

Outside a round, each call reads anew. So no start, stop or proof ever sees a shared reading. Inside a round,
a reading may be a moment old, and may therefore only confirm that all is well: see `confirmed`.

Runs in: a worker of the runner, and the threads of its probes.
"""

import contextlib
import functools
import threading
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any, NamedTuple, TypeVar, cast

from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime

MAX_AGE_S = 1.0
Item = TypeVar("Item")
Reader = TypeVar("Reader", bound=Callable[..., Any])
Result = TypeVar("Result")


class _Thread(threading.local):
    """What the present thread does with the readings."""

    is_sharing = True
    use_count = 0  # how often it has got an earlier reading


class _Round(NamedTuple):
    """What the checks of a round have read, and what they have put off."""

    readings: dict[Hashable, tuple[Any, float]]  # each with its end
    errands: dict[Callable[[list[Any]], None], list[Any]]


_rounds: list[_Round] = []  # the open round, if there is one
_thread = _Thread()


@contextlib.contextmanager
def one_round() -> Iterator[None]:
    _rounds.append(_Round({}, {}))
    try:
        yield
    finally:
        errands = _rounds.pop().errands
    for errand, items in errands.items():
        with contextlib.suppress(OSError, HbError):  # the next round tries again
            errand(items)


def after_round(errand: Callable[[list[Item]], None], items: Iterable[Item]) -> None:
    """Have a function called once with the items of all checks of the round; outside a round, at once."""
    if _rounds:
        _rounds[-1].errands.setdefault(errand, []).extend(items)
    else:
        errand(list(items))


def is_sharing() -> bool:
    return bool(_rounds) and _thread.is_sharing


def shared(read: Reader, max_age_s: float = MAX_AGE_S) -> Reader:
    """Decorate a function, so that a round calls it once for the same arguments. An error is not shared."""

    @functools.wraps(read)
    def read_once(*arguments: Hashable) -> Any:
        if not is_sharing():
            return read(*arguments)
        readings = _rounds[-1].readings
        value, expires_at = readings.get((read, arguments), (None, 0.0))
        if boottime() < expires_at:
            _thread.use_count += 1
        else:
            value = read(*arguments)
            readings[read, arguments] = (value, boottime() + max_age_s)
        return value

    return cast(Reader, read_once)


def confirmed(probe: Callable[[], Result], is_failure: Callable[[Result], bool]) -> Result:
    """Call a probe; if it finds a failure by an earlier reading, call it again with readings of its own."""
    use_count = _thread.use_count
    result = probe()
    if _thread.use_count == use_count or not is_failure(result):
        return result
    _thread.is_sharing = False
    try:
        return probe()
    finally:
        _thread.is_sharing = True

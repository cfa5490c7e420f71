"""Defers signals across a fork, and turns a signal or a time limit into an exception.

Python runs hooks around each fork, and ignores an exception in them. A time limit or a SIGTERM that
came during the fork would be lost there.
"""

import contextlib
import signal
from collections.abc import Callable, Iterator

_RAISING_SIGNALS = (signal.SIGALRM, signal.SIGINT, signal.SIGTERM)


@contextlib.contextmanager
def signals_deferred() -> Iterator[Callable[[], None]]:
    """Let signals wait for the end of the block. A child never gets there, so it calls the given function."""
    old_mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())

    def allow_signals() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, old_mask)

    try:
        signal.pthread_sigmask(signal.SIG_BLOCK, _RAISING_SIGNALS)
        yield allow_signals
    finally:
        allow_signals()


@contextlib.contextmanager
def raising_on(signum: int, error: type[BaseException]) -> Iterator[None]:
    def on_signal(_signum: int, _frame: object) -> None:
        raise error

    old_handler = signal.signal(signum, on_signal)
    try:
        yield
    finally:
        signal.signal(signum, old_handler)


class Overdue(BaseException):
    """The time of `time_limit` is over. As no `Exception`, it passes the handler around a driver."""


@contextlib.contextmanager
def time_limit(limit_s: float) -> Iterator[None]:
    with raising_on(signal.SIGALRM, Overdue):
        signal.setitimer(signal.ITIMER_REAL, limit_s)
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)

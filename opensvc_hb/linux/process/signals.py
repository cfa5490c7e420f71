"""How does a process fork without losing the exception of a signal's handler?

Python runs hooks around each fork, and ignores an exception in them. A time limit or a SIGTERM that
came during the fork would be lost there.
"""

from __future__ import annotations

import contextlib
import signal
from typing import Callable, Iterator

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

"""What the daemon's other threads tell the runner thread to do.

Created by `client`, carried out by `supervisor`.
"""

from __future__ import annotations

import threading
from collections import deque
from dataclasses import dataclass, field
from typing import Callable, Iterator, Union

from opensvc_hb.core.model.effects import CancelAction
from opensvc_hb.linux.wakeup import PollableWakeup
from opensvc_hb.runner.protocol.messages import Awaits, Evaluated, Finished, Request, Void


@dataclass(frozen=True)
class Submit:
    """Command: run this request, and report its progress and its result through the callbacks."""

    request: Request
    on_finished: Callable[[Finished], None]
    on_evaluated: Callable[[Evaluated], None] = lambda _evaluated: None
    on_pending: Callable[[Awaits], None] = lambda _awaits: None


@dataclass(frozen=True)
class Close:
    """Command: send no more requests, and exit once the runner has replied to all and exited."""

    is_done: threading.Event = field(default_factory=threading.Event)  # set once all requests are sent


Command = Union[Submit, Void, CancelAction, Close]


class Commands:
    """The queue of commands from any thread to the runner thread, which watches it in its selector.

    Waking that thread costs more than queueing a command, so it is woken once for all queued commands.
    """

    def __init__(self) -> None:
        self._queue: deque[Command] = deque()
        self._wakeup = PollableWakeup()
        self._is_signalled = False

    def fileno(self) -> int:
        return self._wakeup.fileno()

    def put(self, command: Command) -> None:
        self._queue.append(command)
        if not self._is_signalled:
            self._is_signalled = True
            self._wakeup.notify()

    def take(self) -> Iterator[Command]:
        """Yield and remove all queued commands, including those added during the iteration."""
        self._wakeup.clear()
        self._is_signalled = False  # from here on, the next `put` wakes the runner thread again
        while self._queue:
            yield self._queue.popleft()

    def close(self) -> None:
        self._wakeup.close()

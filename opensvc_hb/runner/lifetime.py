"""One runner process, as the daemon sees it: started, pinged now and then, and reaped.

Runs in: runner thread.
"""

from __future__ import annotations

import contextlib
import socket
import subprocess
from typing import Mapping, Optional, Sequence

from opensvc_hb.linux.child import Start
from opensvc_hb.linux.priority import set_priority
from opensvc_hb.runner.begun_log import Book
from opensvc_hb.runner.start_permit import LeavePage
from opensvc_hb.runner.wire import Channel, Ping

_NICE = -10  # the runner must not queue behind the workers that it feeds; workers go back to 0
_PING_EVERY_S = 10.0
_PONG_WITHIN_S = 30.0


class RunnerProcess:
    """A started runner process; `reason` is the error that it reported before it exited. Raises OSError."""

    def __init__(
        self, start: Start, argv: Sequence[str], environment: Mapping[str, str], now: float, leave: LeavePage
    ) -> None:
        ours, theirs = socket.socketpair()
        self.book = Book()
        with theirs, contextlib.ExitStack() as undone:
            undone.callback(self.book.close)
            undone.callback(ours.close)
            ends = [theirs.fileno(), self.book.descriptor, leave.descriptor]
            arguments = [*argv, "--fd", str(ends[0]), "--book", str(ends[1]), "--leave", str(ends[2])]
            self._program = start(arguments, ends, environment)
            undone.pop_all()
        with contextlib.suppress(OSError):
            set_priority(_NICE, self._program.pid)  # set from here, so that its imports profit too
        self.channel = Channel(ours)
        self.pid = self._program.pid
        self.born_at = self._asked_at = self._heard_at = now
        self.is_ready = False
        self.reason = ""
        self._pings = 0
        self._owes_a_word = True  # `Ready`, or the reply to the last ping, is outstanding

    def ready(self) -> None:
        self.is_ready = True
        self._owes_a_word = False

    def heard(self, now: float) -> None:
        self._heard_at = now

    def ponged(self, number: int) -> None:
        self._owes_a_word = self._owes_a_word and number != self._pings

    def check_at(self, is_owing: bool) -> Optional[float]:
        """Return when `check` is due; None while no request or ping awaits an answer."""
        if self._owes_a_word:
            return max(self._asked_at, self._heard_at) + _PONG_WITHIN_S
        return self._asked_at + _PING_EVERY_S if is_owing else None

    def check(self, now: float, is_owing: bool) -> str:
        """Ping the runner if that is due; return the reason if it counts as hung, otherwise ""."""
        due_at = self.check_at(is_owing)
        if due_at is None or now < due_at:
            return ""
        if self._owes_a_word:
            return f"said nothing for {_PONG_WITHIN_S:g} s"
        self._pings += 1
        self._asked_at = now
        self._owes_a_word = True
        self.channel.send(Ping(self._pings))
        return ""

    def bury(self, exit_within_s: float) -> str:
        self.channel.close()
        try:
            status = self._program.wait(exit_within_s)
        except subprocess.TimeoutExpired:
            self._program.kill()
            status = self._program.wait()
        return f"was killed by signal {-status}" if status < 0 else f"ended with status {status}"

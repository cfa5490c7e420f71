"""One runner process, as the daemon sees it: started, pinged now and then, and reaped.

Runs in: runner thread.
"""

from __future__ import annotations

import contextlib
import socket
import subprocess
from typing import Mapping, Optional, Sequence

from opensvc_hb.linux.process.child import Launch
from opensvc_hb.linux.process.priority import set_priority
from opensvc_hb.runner.protocol.inflight_log import InflightLog
from opensvc_hb.runner.protocol.messages import Channel, Ping
from opensvc_hb.runner.protocol.start_permit import PermitPage

_RUNNER_NICE = -10  # the runner must not queue behind the workers that it feeds; workers go back to 0
_PING_EVERY_S = 10.0
_PONG_WITHIN_S = 30.0


class RunnerProcess:
    """A started runner process; `reason` is the error that it reported before it exited. Raises OSError."""

    def __init__(
        self, start: Launch, argv: Sequence[str], environment: Mapping[str, str], now: float, page: PermitPage
    ) -> None:
        our_end, child_end = socket.socketpair()
        self.inflight = InflightLog()
        with child_end, contextlib.ExitStack() as exit_stack:
            exit_stack.callback(self.inflight.close)
            exit_stack.callback(our_end.close)
            fds = [child_end.fileno(), self.inflight.descriptor, page.descriptor]
            arguments = [*argv, "--fd", str(fds[0]), "--book", str(fds[1]), "--leave", str(fds[2])]
            self._program = start(arguments, fds, environment)
            exit_stack.pop_all()
        with contextlib.suppress(OSError):
            set_priority(_RUNNER_NICE, self._program.pid)  # set from here, so that its imports profit too
        self.channel = Channel(our_end)
        self.pid = self._program.pid
        self.started_at = self._pinged_at = self._heard_at = now
        self.is_ready = False
        self.reason = ""
        self._pings = 0
        self._awaits_reply = True  # `Ready`, or the reply to the last ping, is outstanding

    def on_ready(self) -> None:
        self.is_ready = True
        self._awaits_reply = False

    def on_message(self, now: float) -> None:
        self._heard_at = now

    def on_pong(self, ping_number: int) -> None:
        self._awaits_reply = self._awaits_reply and ping_number != self._pings

    def check_at(self, has_requests: bool) -> Optional[float]:
        """Return when `check` is due; None while no request or ping awaits an answer."""
        if self._awaits_reply:
            return max(self._pinged_at, self._heard_at) + _PONG_WITHIN_S
        return self._pinged_at + _PING_EVERY_S if has_requests else None

    def check(self, now: float, has_requests: bool) -> str:
        """Ping the runner if that is due; return the reason if it counts as hung, otherwise ""."""
        due_at = self.check_at(has_requests)
        if due_at is None or now < due_at:
            return ""
        if self._awaits_reply:
            return f"said nothing for {_PONG_WITHIN_S:g} s"
        self._pings += 1
        self._pinged_at = now
        self._awaits_reply = True
        self.channel.send(Ping(self._pings))
        return ""

    def reap(self, exit_within_s: float) -> str:
        self.channel.close()
        try:
            status = self._program.wait(exit_within_s)
        except subprocess.TimeoutExpired:
            self._program.kill()
            status = self._program.wait()
        return f"was killed by signal {-status}" if status < 0 else f"ended with status {status}"

"""How is a child process started, talked to in lines, and restarted when it ends?

`start_program` starts a program of ours. `Child` keeps such a process as long as it is needed, in a thread.
"""

from __future__ import annotations

import logging
import select
import socket
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Mapping, Optional, Sequence

import opensvc_hb
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.line_channel import Channel
from opensvc_hb.linux.process.programs import (
    DEVNULL,
    start_detached,
)
from opensvc_hb.linux.wakeup import PollableWakeup

log = logging.getLogger("daemon")

# Our programs start in this directory: `python -m` searches it first, so they import this same package.
HOME = str(Path(opensvc_hb.__file__).parent.parent)

# The signature of `start_program`; tests pass a substitute.
Launch = Callable[[Sequence[str], Sequence[int], Mapping[str, str]], "subprocess.Popen[bytes]"]


def start_program(
    arguments: Sequence[str],
    fds: Sequence[int],
    environment: Mapping[str, str],
    stream: int = DEVNULL,
) -> subprocess.Popen[bytes]:
    """Start a program in a new session; it inherits the descriptors `fds`."""
    return start_detached(
        arguments,
        environment=environment,
        folder=HOME,
        stdin=stream,
        stdout=stream,
        stderr=None,
        inherited_fds=fds,
    )


@dataclass(eq=False)
class Child:
    """A process of ours that reads lines from its standard input and writes lines, as long as it is needed.

    If it ends or cannot be started, it is restarted after a pause. All callbacks run in this object's thread.
    """

    name: str
    argv: Sequence[str]
    environment: Mapping[str, str]
    # Returns the lines to send now. None means that the process is not needed and may exit after its pending
    # work. Called before the process is started, and after each `wake`.
    get_input: Callable[[], Optional[bytes]]
    on_line: Callable[[bytes], None]
    on_exit: Callable[[str], None]  # called with the cause if the process ends while it is still needed
    restart_s: float  # the pause before a restart
    _wakeup: Optional[PollableWakeup] = None
    _is_closed = False

    def start(self) -> None:
        """Start the thread, which starts the process once it is needed."""
        self._wakeup = PollableWakeup()
        threading.Thread(target=self._run, args=(self._wakeup,), name=self.name, daemon=True).start()

    def wake(self) -> None:
        """Make the thread call `get_input` again; never blocks."""
        if self._wakeup is not None:
            self._wakeup.notify()

    def close(self) -> None:
        """Prevent further restarts; a running process still gets the lines from `get_input`."""
        self._is_closed = True
        self.wake()

    def _run(self, wakeup: PollableWakeup) -> None:
        try:
            self._supervise(wakeup)
        except Exception:  # log an unexpected error, since no caller would see it
            log.exception("the thread that keeps a process ended: %s", " ".join(self.argv))
        finally:
            wakeup.close()

    def _supervise(self, wakeup: PollableWakeup) -> None:
        while True:
            input_lines = self.get_input()
            if input_lines is None and self._is_closed:
                return
            if input_lines is None:
                self._wait_for_wakeup(wakeup, None)
                continue
            parent_sock, child_sock = socket.socketpair()
            try:
                with child_sock:
                    process = start_program(self.argv, (), self.environment, child_sock.fileno())
            except OSError as error:
                parent_sock.close()
                error_text = f"cannot be started: {error.strerror or error}"
            else:
                error_text = self._exchange_lines(wakeup, Channel(parent_sock), process, input_lines)
            if error_text:
                self.on_exit(error_text)
                if self._is_closed:
                    return
                self._wait_for_wakeup(wakeup, self.restart_s)

    def _exchange_lines(
        self, wakeup: PollableWakeup, channel: Channel, process: subprocess.Popen[bytes], first_lines: bytes
    ) -> str:
        """Exchange lines with a process; return how it ended, or "" once it is no longer needed."""
        input_lines: Optional[bytes] = first_lines
        while not channel.at_end:
            channel.send_lines(input_lines or b"")
            channel.flush()
            if input_lines is None and not channel.queued_bytes:
                channel.close_write()
                # Reap the process in another thread, because it may be slow to exit or hang in the kernel.
                threading.Thread(target=_drain_and_reap, args=(channel, process), daemon=True).start()
                return ""
            poller = select.poll()
            poller.register(wakeup, select.POLLIN)
            poller.register(channel, select.POLLIN | (select.POLLOUT if channel.queued_bytes else 0))
            poller.poll()
            for line in channel.receive_lines():
                self.on_line(line)
            wakeup.clear()
            input_lines = self.get_input()
        channel.close()
        exit_code = process.wait()
        return f"was killed by signal {-exit_code}" if exit_code < 0 else f"has ended with status {exit_code}"

    def _wait_for_wakeup(self, wakeup: PollableWakeup, duration_s: Optional[float]) -> None:
        deadline = None if duration_s is None else boottime() + duration_s
        while not self._is_closed:
            time_left_s = None if deadline is None else max(0.0, deadline - boottime())
            was_woken = select.select([wakeup], [], [], time_left_s)[0]
            wakeup.clear()
            if deadline is None or not was_woken:
                return


def _drain_and_reap(channel: Channel, process: subprocess.Popen[bytes]) -> None:
    """Discard the process's output until it ends, then reap the process."""
    while not channel.at_end:
        select.select([channel], [], [])
        channel.receive_lines()
    channel.close()
    process.wait()

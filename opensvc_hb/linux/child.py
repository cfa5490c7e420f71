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
from opensvc_hb.linux.lines import Channel
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.wakeup import PolledBell

log = logging.getLogger("daemon")

# The working directory of our programs: -m searches it first, so the child imports this same package.
HOME = str(Path(opensvc_hb.__file__).parent.parent)

# The signature of `start_program`; tests pass a substitute.
Start = Callable[[Sequence[str], Sequence[int], Mapping[str, str]], "subprocess.Popen[bytes]"]


def start_program(
    arguments: Sequence[str],
    ends: Sequence[int],
    environment: Mapping[str, str],
    stream: int = subprocess.DEVNULL,
) -> subprocess.Popen[bytes]:
    """Start a program in a new session; it inherits the descriptors `ends`."""
    return subprocess.Popen(
        arguments,
        pass_fds=ends,
        stdin=stream,
        stdout=stream,
        start_new_session=True,
        env=environment,
        cwd=HOME,
    )


@dataclass(eq=False)
class Child:
    """A process of ours that reads lines from its standard input and writes lines, as long as it is needed.

    If it ends or cannot be started, it is restarted after a pause. All callbacks run in this object's thread.
    """

    name: str
    argv: Sequence[str]
    environment: Mapping[str, str]
    # returns the lines to send now, or None if the process is not needed; it then exits after its pending
    # work. Called before the process is started, and after each `wake`.
    says: Callable[[], Optional[bytes]]
    heard: Callable[[bytes], None]
    ended: Callable[[str], None]  # called if a needed process is gone, with a reason to append to its name
    again_s: float  # the pause before a restart
    _bell: Optional[PolledBell] = None
    _is_closed = False

    def start(self) -> None:
        """Start the thread, which starts the process once it is needed."""
        self._bell = PolledBell()
        threading.Thread(target=self._run, args=(self._bell,), name=self.name, daemon=True).start()

    def wake(self) -> None:
        """Make the thread call `says` again; never blocks."""
        if self._bell is not None:
            self._bell.ring()

    def close(self) -> None:
        """Prevent further restarts; a running process still gets the lines from `says`."""
        self._is_closed = True
        self.wake()

    def _run(self, bell: PolledBell) -> None:
        try:
            self._keep(bell)
        except Exception:  # the top of the thread
            log.exception("the thread that keeps a process ended: %s", " ".join(self.argv))
        finally:
            bell.close()

    def _keep(self, bell: PolledBell) -> None:
        while True:
            lines = self.says()
            if lines is None and self._is_closed:
                return
            if lines is None:
                self._pause(bell, None)
                continue
            ours, theirs = socket.socketpair()
            try:
                with theirs:
                    process = start_program(self.argv, (), self.environment, theirs.fileno())
            except OSError as error:
                ours.close()
                why = f"cannot be started: {error.strerror or error}"
            else:
                why = self._talk(bell, Channel(ours), process, lines)
            if why:
                self.ended(why)
                if self._is_closed:
                    return
                self._pause(bell, self.again_s)

    def _talk(
        self, bell: PolledBell, channel: Channel, process: subprocess.Popen[bytes], first: bytes
    ) -> str:
        """Exchange lines with a process; return how it ended, or "" once it is no longer needed."""
        lines: Optional[bytes] = first
        while not channel.at_end:
            channel.say(lines or b"")
            channel.flush()
            if lines is None and not channel.waiting_bytes:
                channel.say_no_more()
                # The process may be slow to exit, or hang in the kernel.
                threading.Thread(target=_see_off, args=(channel, process), daemon=True).start()
                return ""
            poll = select.poll()
            poll.register(bell, select.POLLIN)
            poll.register(channel, select.POLLIN | (select.POLLOUT if channel.waiting_bytes else 0))
            poll.poll()
            for line in channel.hear():
                self.heard(line)
            bell.hush()
            lines = self.says()
        channel.close()
        status = process.wait()
        return f"was killed by signal {-status}" if status < 0 else f"has ended with status {status}"

    def _pause(self, bell: PolledBell, for_s: Optional[float]) -> None:
        until = None if for_s is None else boottime() + for_s
        while not self._is_closed:
            left_s = None if until is None else max(0.0, until - boottime())
            has_rung = select.select([bell], [], [], left_s)[0]
            bell.hush()
            if until is None or not has_rung:
                return


def _see_off(channel: Channel, process: subprocess.Popen[bytes]) -> None:
    """Discard the process's output until it ends, then reap the process."""
    while not channel.at_end:
        select.select([channel], [], [])
        channel.hear()
    channel.close()
    process.wait()

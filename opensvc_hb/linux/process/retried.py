"""Repeats a command in a process of its own until it succeeds, while its action goes on.

That process inherits the action's tags, so the guardian ends it with the service. It holds a lock while it
lives. The command's output is dropped, because it may quote a token: only the kind of failure is recorded.
Runs in: an action or a status; `main` in the new process.
"""

import contextlib
import fcntl
import json
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.errors import ActionError, HbError
from opensvc_hb.linux.clock import boottime, wait_until
from opensvc_hb.linux.locks import open_existing, open_lock_in_new_folder, pid_in, try_lock
from opensvc_hb.linux.process.child import HOME
from opensvc_hb.linux.process.programs import DEVNULL, Program, disown, start_detached
from opensvc_hb.node.state_file import StateFile

FIRST_PAUSE_S = 1.0  # each further pause is twice as long
PAUSE_MAX_S = 60.0
QUIET_S = 2.5  # a failure is recorded only after this time, so that a quick retry raises no alarm
_END_LIMIT_S = 5.0
_DONE = "done"
_ORDER_VARIABLE = "OPENSVC_RETRIED"  # other users can read a command line, and not the environment
_BOOTSTRAP_CODE = (
    "import sys; sys.path.append(sys.argv[1]); from opensvc_hb.linux.process.retried import main; main()"
)


class RetriedCommand(NamedTuple):
    """The command of one resource."""

    runtime: str
    svcname: str
    rid: str

    @property
    def _lock_path(self) -> Path:
        return Path(self.runtime, f"{self.svcname}.{self.rid}.retrying")

    @property
    def _result(self) -> StateFile[str]:
        return StateFile(f"{self.runtime}/{self.svcname}.{self.rid}.result", str)

    @property
    def was_started(self) -> bool:
        return self._result.exists()

    @property
    def has_succeeded(self) -> bool:
        return self._result.read("") == _DONE

    @property
    def failure(self) -> str | None:
        """How the last try has failed; None if none has, or if a later one has succeeded."""
        result = self._result.read("")
        return None if result in ("", _DONE) else result

    @property
    def is_running(self) -> bool:
        lock_fd = open_existing(self._lock_path)
        if lock_fd is None:
            return False
        try:
            return not try_lock(lock_fd, fcntl.LOCK_SH)
        finally:
            os.close(lock_fd)

    def start(self, argv: Sequence[str], limit_s: float, environment: Mapping[str, str]) -> None:
        """Begin again, and return at once; raises OSError and ActionError."""
        self.end()
        lock_fd = open_lock_in_new_folder(self._lock_path)
        try:
            fcntl.flock(lock_fd, fcntl.LOCK_EX)
            self._result.write("")
            order = json.dumps([self, argv, limit_s])
            process = start_detached(
                [sys.executable, "-I", "-S", "-c", _BOOTSTRAP_CODE, HOME],
                environment={**environment, _ORDER_VARIABLE: order},
                inherited_fds=(lock_fd,),
            )
            os.write(lock_fd, b"%d\n" % disown(process))
        finally:
            os.close(lock_fd)

    def end(self) -> None:
        """Kill the process with its command, and forget the result; raises OSError and ActionError."""
        pid = pid_in(self._lock_path)
        if pid and self.is_running:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGKILL)
        if not wait_until(lambda: not self.is_running, _END_LIMIT_S, poll_s=0.005):
            raise ActionError(f"process {pid}, which repeats the command, does not end")
        self._result.remove()
        self._lock_path.unlink(missing_ok=True)

    def repeat(self, argv: Sequence[str], limit_s: float) -> None:
        began_at = boottime()
        pause_s = FIRST_PAUSE_S
        while True:
            failure = _failure_of(argv, limit_s)
            if failure is None:
                self._record(_DONE)
                return
            if boottime() >= began_at + QUIET_S:
                self._record(failure)
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_MAX_S)

    def _record(self, result: str) -> None:
        """The daemon's next status reads the result."""
        from opensvc_hb.client import request

        former_failure = self.failure
        if result == former_failure:
            return
        self._result.write(result)
        if former_failure is not None or result != _DONE:
            with contextlib.suppress(HbError):  # without a daemon, nobody waits for it
                request(f"{self.runtime}/hb.sock", {"request": "changed", "service": self.svcname})


def _failure_of(argv: Sequence[str], limit_s: float) -> str | None:
    import subprocess  # imported late for speed: a status runs no program

    try:
        status = Program(argv, stdout=DEVNULL, stderr=DEVNULL).run(limit_s).status
    except subprocess.TimeoutExpired:
        return f"has not ended within {limit_s:g} s"
    except OSError as error:
        return f"cannot be run: {error.strerror}"
    return f"has exited with {status}" if status else None


def main() -> None:
    fields, argv, limit_s = json.loads(os.environ.pop(_ORDER_VARIABLE))
    RetriedCommand(*fields).repeat(argv, limit_s)

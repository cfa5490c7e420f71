"""Runs a fence agent or a command with a timeout, and reports how it ended.

Options, including passwords, go to its standard input, because any user can read a command line.
"""

import contextlib
import os
import re
import shlex
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from opensvc_hb.linux.process.programs import (
    Program,
)
from opensvc_hb.linux.process.table import SYSTEM_PATH

# The exit statuses of a fence agent's `status` action.
IS_ON = 0
IS_OFF = 2
CANCELLED_TEXT = "called off"
PASSWORD_SCRIPT_TIMEOUT_S = 5.0
SHOWN_CHARS_MAX = 300  # the longest line of an agent's output that is shown
# Only this many characters of a line are searched for a cause, because the regex is slow on long lines.
REGEX_INPUT_CHARS_MAX = 4000
_LOG_PREFIX = re.compile(r"^[\d-]+ [\d:,]+ [A-Z]+: ")
# Matches the message by which HTTP-based agents report that the device did not answer.
_CAUSE = re.compile(
    r"\b\w+Pool\(host='(?P<host>[^']*)', port=(?P<port>\d+)\).*?Caused by \w+\("
    r"(?:<[^>]*>[:,] ?|['\"])*(?P<why>.*?)['\"]\)+$"
)
# Matches an agent's message with the command that it ran. The arguments are cut: they contain the password.
_CMD_ERR = re.compile(r"((?:Cannot run command|Unable to run) \S+).*")
# Matches a usage hint ("try --help"), which programs print after the real error, and which is skipped.
_USAGE_HINT = re.compile(r".*(\s|')(-h|--help)\b")


@dataclass(frozen=True)
class Result:
    """How a program ended; `status` is None if it had to be killed, or never started."""

    status: int | None
    output: str = ""
    errors: str = ""
    run_error: str = ""

    @property
    def last_message(self) -> str:
        """The last line of the output that is no hint on usage; "" if there is none."""
        lines = (_LOG_PREFIX.sub("", line).strip() for line in f"{self.output}\n{self.errors}".splitlines())
        messages = [line for line in lines if line and not _USAGE_HINT.match(line)]
        cause = messages[-1][:REGEX_INPUT_CHARS_MAX] if messages else ""
        return _CMD_ERR.sub(r"\1", _CAUSE.sub(r"\g<host>, port \g<port>: \g<why>", cause))[:SHOWN_CHARS_MAX]

    @property
    def why(self) -> str:
        """The reason in one line: the program's last output, or why it did not run or finish."""
        return self.run_error or f"exit status {self.status}: {self.last_message or 'it said nothing'}"


class CancelToken:
    """Lets another thread or a signal handler end the running program, and prevent later ones.

    It takes no lock, on which a handler could deadlock: the later of `attach` and `cancel` sees the other's
    work.
    """

    def __init__(self, stop_process: Callable[[subprocess.Popen[bytes]], None]) -> None:
        self.is_cancelled = False
        self._stop_process = stop_process
        self._process: subprocess.Popen[bytes] | None = None

    def attach(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process
        if self.is_cancelled:
            self._stop_if_running(process)

    def cancel(self) -> None:
        """End the running program, and prevent any further program from starting."""
        self.is_cancelled = True
        if self._process is not None:
            self._stop_if_running(self._process)

    def _stop_if_running(self, process: subprocess.Popen[bytes]) -> None:
        with contextlib.suppress(ProcessLookupError):
            if process.poll() is None:
                self._stop_process(process)


def kill_process_group(process: subprocess.Popen[bytes]) -> None:
    os.killpg(process.pid, signal.SIGKILL)


def run(
    argv: Sequence[str],
    stdin: str,
    limit_s: float,
    environment: Mapping[str, str] | None = None,
    token: CancelToken | None = None,
) -> Result:
    """Run a program; after `limit_s` seconds, kill it and all processes that it has started."""
    if token is not None and token.is_cancelled:
        return Result(None, run_error=CANCELLED_TEXT)
    program = Program(
        argv,
        environment={"PATH": SYSTEM_PATH, "LC_ALL": "C.UTF-8", **(environment or {})},
        folder="/",
        has_own_session=True,
        input_text=stdin,
        truncates_output=True,
    )
    try:
        process = program.start()
    except OSError as error:
        return Result(None, run_error=f"{argv[0]} cannot be run: {error.strerror}")
    if token is not None:
        token.attach(process)
    try:
        result = program.wait(process, limit_s)
    except subprocess.TimeoutExpired:
        return Result(None, run_error=f"{argv[0]} did not answer within {limit_s:.0f} s")
    return Result(result.status, result.stdout, result.stderr)


def script_output(command: str) -> str:
    """Run a password script and return its output; "" if it cannot be run or times out."""
    try:
        return run(shlex.split(command), "", PASSWORD_SCRIPT_TIMEOUT_S).output.strip()
    except (ValueError, IndexError):
        return ""

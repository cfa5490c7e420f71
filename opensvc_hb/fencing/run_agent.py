"""Runs a fence agent or a command with a timeout, and reports how it ended.

Options, including passwords, go to its standard input, because any user can read a command line.
"""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
import subprocess
from dataclasses import dataclass
from typing import Callable, Mapping, Optional, Sequence

from opensvc_hb.linux.limited import hear_out
from opensvc_hb.linux.processes import SYSTEM_PATH

IS_ON, IS_OFF = 0, 2  # exit statuses of an agent's action `status`
SAID_NOTHING = "it said nothing"
CALLED_OFF = "called off"
PRINT_LIMIT_S = 5.0
LONGEST = 300  # the longest line of an agent's output that is shown
# Only this much of a line is searched for a cause: the search would take long in an endless line.
LONGEST_READ = 4000
_LOGGED = re.compile(r"^[\d-]+ [\d:,]+ [A-Z]+: ")
# How the agents that use HTTP report that the device did not answer.
_CAUSE = re.compile(
    r"\b\w+Pool\(host='(?P<host>[^']*)', port=(?P<port>\d+)\).*?Caused by \w+\("
    r"(?:<[^>]*>[:,] ?|['\"])*(?P<why>.*?)['\"]\)+$"
)
# Agents print the command that they ran, with the password among its arguments.
_COMMAND = re.compile(r"((?:Cannot run command|Unable to run) \S+).*")
# Programs print a usage hint after the line that matters.
_HINT = re.compile(r".*(\s|')(-h|--help)\b")


@dataclass(frozen=True)
class ProgramEnd:
    """How a program ended; `status` is None if it had to be killed, or never started."""

    status: Optional[int]
    output: str = ""
    errors: str = ""
    trouble: str = ""

    @property
    def why(self) -> str:
        """The reason in one line: the program's last output, or why it did not run or finish."""
        lines = (_LOGGED.sub("", line).strip() for line in f"{self.output}\n{self.errors}".splitlines())
        said = [line for line in lines if line and not _HINT.match(line)]
        last = said[-1][:LONGEST_READ] if said else SAID_NOTHING
        last = _COMMAND.sub(r"\1", _CAUSE.sub(r"\g<host>, port \g<port>: \g<why>", last))[:LONGEST]
        return self.trouble or f"exit status {self.status}: {last}"


class Leash:
    """Lets another thread or a signal handler end the running program, and prevent later ones.

    It takes no lock, on which a handler could deadlock: the later of `attach` and `cancel` sees the other's
    work.
    """

    def __init__(self, ends: Callable[[subprocess.Popen[bytes]], None]) -> None:
        self.is_pulled = False
        self._ends = ends
        self._process: Optional[subprocess.Popen[bytes]] = None

    def hold(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process
        if self.is_pulled:
            self._end(process)

    def pull(self) -> None:
        """End the running program, and prevent any further program from starting."""
        self.is_pulled = True
        if self._process is not None:
            self._end(self._process)

    def _end(self, process: subprocess.Popen[bytes]) -> None:
        with contextlib.suppress(ProcessLookupError):
            if process.poll() is None:
                self._ends(process)


def end(process: subprocess.Popen[bytes]) -> None:
    """Send SIGTERM, so that the program can exit cleanly."""
    process.terminate()


def kill(process: subprocess.Popen[bytes]) -> None:
    os.killpg(process.pid, signal.SIGKILL)


def run(
    argv: Sequence[str],
    words: str,
    limit_s: float,
    environment: Optional[Mapping[str, str]] = None,
    leash: Optional[Leash] = None,
) -> ProgramEnd:
    """Run a program; after `limit_s` seconds, kill it and all processes that it has started."""
    if leash is not None and leash.is_pulled:
        return ProgramEnd(None, trouble=CALLED_OFF)
    variables = {"PATH": SYSTEM_PATH, "LC_ALL": "C.UTF-8", **(environment or {})}
    try:
        process = subprocess.Popen(
            list(argv),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=variables,
            cwd="/",
            start_new_session=True,
        )
    except OSError as error:
        return ProgramEnd(None, trouble=f"{argv[0]} cannot be run: {error.strerror}")
    if leash is not None:
        leash.hold(process)
    try:
        output, errors = hear_out(process, limit_s, words)
    except subprocess.TimeoutExpired:
        return ProgramEnd(None, trouble=f"{argv[0]} did not answer within {limit_s:.0f} s")
    return ProgramEnd(process.returncode, output, errors)


def printed(command: str) -> str:
    """Run a password script and return its output; "" if it cannot be run or times out."""
    try:
        return run(shlex.split(command), "", PRINT_LIMIT_S).output.strip()
    except (ValueError, IndexError):
        return ""

"""How is a script of OpenHA's kind run? As OpenHA runs it, with its output kept.

The path is executed as it stands, with one argument, `start` or `stop`; exit 0 is success. What it writes
goes to a file, and from there to the service's log: a daemon that it leaves behind holds no pipe of ours.

Unlike in OpenHA, signals are not ignored in the script; the working directory is /; standard
input is empty; the time limit of the whole action holds.
"""

from __future__ import annotations

import os
import signal
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Sequence, Tuple

from opensvc_hb.linux.ending import ended_within
from opensvc_hb.linux.launching import exit_code, launch, own_environment
from opensvc_hb.outputs import open_program_output

NOT_EXECUTED = 255  # exit status that stands for a script that could not be executed
LOOK_S = 0.2  # interval between reads of a running script's output
LINE_MAX_BYTES = 4096
# How many characters of a failed script's last line go into the error, which an alarm shows.
LAST_CHARS = 200
_READ_BYTES = 65536


@dataclass(frozen=True)
class ScriptEnd:
    """How a script ended."""

    status: int  # 0 for success, 1 to 255 for its exit status, 128 + number for a signal
    words: Tuple[str, ...] = ()  # error lines for the log, worded as in OpenHA; empty on success


def run_script(
    script: str, verb: str, output_path: Path, say: Callable[[str], None], look_s: float = LOOK_S
) -> ScriptEnd:
    return run_program([script, verb], output_path, say, look_s)


def run_program(
    argv: Sequence[str], output_path: Path, say: Callable[[str], None], look_s: float = LOOK_S
) -> ScriptEnd:
    """Run a program, pass each output line to `say`, and keep the output until the next run."""
    script = argv[0]
    output, _ = open_program_output(output_path, os.O_RDWR | os.O_EXCL | os.O_APPEND, say, "its output")
    try:
        try:
            pid = launch(argv, output, own_environment())
        except OSError as error:
            words = (f"Error: exec failed: {error.strerror}", f"{script} exited with {NOT_EXECUTED}")
            return ScriptEnd(NOT_EXECUTED, words)
        lines = _Lines(output, say)
        while not ended_within(pid, look_s):
            lines.pass_on()
        status = exit_code(pid)
        lines.pass_on()
        lines.close()
    finally:
        os.close(output)
    if status < 0:
        number = -status
        return ScriptEnd(128 + number, (f"{script} was terminated by signal {number}{_named(number)}",))
    said = f", and said last: {lines.last[:LAST_CHARS]}" if lines.last else ""
    return ScriptEnd(status, (f"{script} exited with {status}{said}",) if status else ())


def _named(number: int) -> str:
    try:
        return f" ({signal.Signals(number).name})"
    except ValueError:
        return ""  # a real-time signal


class _Lines:
    """Reads what a script has written so far, and passes on whole lines."""

    def __init__(self, descriptor: int, say: Callable[[str], None]) -> None:
        self._descriptor = descriptor
        self._say = say
        self._at = 0
        self._rest = b""
        self.last = ""  # the last line that was logged

    def pass_on(self) -> None:
        while True:
            try:
                data = os.pread(self._descriptor, _READ_BYTES, self._at)
            except OSError:
                return  # an unseekable device or a failing disk: the lines are lost
            if not data:
                return
            self._at += len(data)
            *whole, self._rest = (self._rest + data).split(b"\n")
            for line in whole:
                self._tell(line)
            if len(self._rest) >= LINE_MAX_BYTES:
                self.close()

    def close(self) -> None:
        """Pass on the last line, even without a line end."""
        rest, self._rest = self._rest, b""
        self._tell(rest)

    def _tell(self, line: bytes) -> None:
        for at in range(0, len(line), LINE_MAX_BYTES):
            text = line[at : at + LINE_MAX_BYTES].decode("utf-8", "backslashreplace").rstrip()
            if text:
                self._say(text)
                self.last = " ".join(text.split())

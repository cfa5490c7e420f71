"""Runs a script as OpenHA runs it, and keeps its output.

The path is executed as it stands, with one argument, `start` or `stop`; exit 0 is success. What it writes
goes to a file, and from there to a log: a daemon that it leaves behind holds no pipe of ours.

Unlike in OpenHA, signals are not ignored in the script; the working directory is /; standard
input is empty; the time limit of the whole action holds.
"""

import os
import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.linux.process.terminate import ended_within
from opensvc_hb.linux.tracking.launching import exit_code, launch, own_environment
from opensvc_hb.node.log_permissions import open_program_output

EXIT_NOT_EXECUTED = 255  # exit status that stands for a script that could not be executed
POLL_S = 0.2  # interval between reads of a running script's output
LINE_MAX_BYTES = 4096
_READ_BYTES = 65536


@dataclass(frozen=True)
class ScriptExit:
    """How a script ended."""

    status: int  # 0 for success, 1 to 255 for its exit status, 128 + number for a signal
    errors: tuple[str, ...] = ()  # error lines for the log, worded as in OpenHA; empty on success


def run_program(argv: Sequence[str], output_path: Path, log: Callable[[str], None]) -> ScriptExit:
    """Run a program, pass each output line to `log`, and keep the output until the next run."""
    script = argv[0]
    output_fd, _ = open_program_output(output_path, os.O_RDWR | os.O_EXCL | os.O_APPEND, log, "its output")
    try:
        try:
            pid = launch(argv, output_fd, own_environment())
        except OSError as error:
            errors = (f"Error: exec failed: {error.strerror}", f"{script} exited with {EXIT_NOT_EXECUTED}")
            return ScriptExit(EXIT_NOT_EXECUTED, errors)
        out_reader = _OutputReader(output_fd, log)
        while not ended_within(pid, POLL_S):
            out_reader.forward_lines()
        status = exit_code(pid)
        out_reader.forward_lines()
        out_reader.close()
    finally:
        os.close(output_fd)
    if status < 0:
        signum = -status
        return ScriptExit(128 + signum, (f"{script} was terminated by signal {signum}{_sig_name(signum)}",))
    return ScriptExit(status, (f"{script} exited with {status}",) if status else ())


def _sig_name(signum: int) -> str:
    try:
        return f" ({signal.Signals(signum).name})"
    except ValueError:
        return ""  # real-time signals have no name


class _OutputReader:
    """Reads what a script has written so far, and passes on whole lines."""

    def __init__(self, output_fd: int, log: Callable[[str], None]) -> None:
        self._output_fd = output_fd
        self._log = log
        self._read_offset = 0
        self._partial_line = b""

    def forward_lines(self) -> None:
        while True:
            try:
                if os.fstat(self._output_fd).st_size < self._read_offset:  # the file was truncated
                    self._read_offset = 0
                chunk = os.pread(self._output_fd, _READ_BYTES, self._read_offset)
            except OSError:
                return  # an unseekable device or a failing disk: the lines are lost
            if not chunk:
                return
            self._read_offset += len(chunk)
            *full_lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
            for line in full_lines:
                self._log_line(line)
            if len(self._partial_line) >= LINE_MAX_BYTES:
                self.close()

    def close(self) -> None:
        """Pass on the last line, even without a line end."""
        partial_line = self._partial_line
        self._partial_line = b""
        self._log_line(partial_line)

    def _log_line(self, line: bytes) -> None:
        for offset in range(0, len(line), LINE_MAX_BYTES):
            line_text = line[offset : offset + LINE_MAX_BYTES].decode("utf-8", "backslashreplace").rstrip()
            if line_text:
                self._log(line_text)

"""Lets one program answer many questions. It ends each answer with a mark, and waits for more input.

Each answer has the limits of `Program.run`. Runs in: one thread at a time.
"""

import weakref

from opensvc_hb.linux.process.bounded_io import CommandResult, communicate, dismiss
from opensvc_hb.linux.process.programs import Program

END_MARK = "\x04"  # the "end of transmission" of ASCII, which JSON escapes
# A line for sh that answers once, and then only keeps an ssh connection open.
WAIT_FOR_END = f"printf '\\{ord(END_MARK):03o}'; exec cat >/dev/null"


class KeptProgram:
    """A running program, which must exit at the end of its input. That input ends with this object."""

    def __init__(self, program: Program) -> None:
        """Start the program; its `input_text` precedes the first question. Raises OSError."""
        self._program = program
        self._unsent = program.input_text or ""
        self._process = program._replace(input_text="").start()
        self._dismiss = weakref.finalize(self, dismiss, self._process)

    def close(self) -> None:
        self._dismiss()

    @property
    def is_running(self) -> bool:
        """False after an exit, and after a kill that has not ended the program yet."""
        stdin = self._process.stdin
        return stdin is not None and not stdin.closed and self._process.poll() is None

    def query(self, line: str, limit_s: float) -> CommandResult:
        """Return the answer, with the status 0 unless the program has exited; raises as `Program.run`."""
        question, self._unsent = f"{self._unsent}{line}\n", ""
        stdout, stderr = communicate(
            self._process,
            limit_s,
            words=question,
            most_bytes=self._program.output_bytes_max,
            is_cut=False,
            end_mark=END_MARK.encode(),
        )
        status = self._process.returncode or 0
        return CommandResult(tuple(self._program.argv), status, stdout.removesuffix(END_MARK), stderr)

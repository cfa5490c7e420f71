"""How do `add`, `remove`, `drill` and `setup` change a cluster? By a plan that they show first.

A command checks all nodes, and lists the steps that are still missing. So the same command again continues
an interrupted one, or finds nothing to do. After a failure or a signal the steps are undone in reverse order.
"""

from __future__ import annotations

import argparse
import contextlib
import signal
import sys
from typing import Callable, Iterator, NamedTuple, Optional, Sequence

from opensvc_hb.cli.command_end import os_error_text
from opensvc_hb.cli.hbmgr.asking import print_json, print_text
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.parsing.printable import sanitize

_ABORT_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Step(NamedTuple):
    """One change of a plan."""

    text: str  # what the step does, for the printed plan, such as "stop nginx on n1"
    do: Callable[[], object]
    undo: Optional[Callable[[], object]] = None  # reverts `do`, even if `do` failed half-way
    is_final: bool = False  # True if nothing is rolled back once this step has begun


class StepsFailed(HbError):
    """A step failed or was interrupted; the text says where things stand."""


class Procedure:
    """One run of a command: its output, its result, and its steps."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._is_json: bool = options.format == "json"
        self.is_interactive = sys.stdin.isatty() and not self._is_json
        self.output: list[str] = []
        self.result: dict[str, object] = {}  # extra keys for the output of --format json
        self.changed = False

    def run(self, run_task: Callable[[], ExitCode]) -> ExitCode:
        """Run the whole command; with --format json, print one document, also for an error."""

        def run_interruptible() -> ExitCode:
            try:
                return run_task()
            except KeyboardInterrupt:  # Ctrl-C outside a step; `run_steps` handles it during one
                raise StepsFailed(f"interrupted{'' if self.changed else ': nothing was changed'}") from None

        if not self._is_json:
            return run_interruptible()
        try:
            exit_code = run_interruptible()
        except (HbError, OSError) as error:
            exit_code = error.exit_code if isinstance(error, HbError) else ExitCode.FAILED
            self.result["error"] = _reason(error)
            print(f"hbmgr: {_reason(error)}", file=sys.stderr)
        json_result = {"ok": exit_code is ExitCode.DONE, "code": int(exit_code), "changed": self.changed}
        print_json({"text": "\n".join(self.output), **self.result, **json_result})
        return exit_code

    def report(self, text: str) -> None:
        """Print a line, or keep it for the JSON document."""
        self.output.append(sanitize(text))
        if not self._is_json:
            with contextlib.suppress(OSError):  # a lost terminal must not abort a step or a rollback
                print_text(self.output[-1], sys.stdout)

    def show_plan(self, steps: Sequence[Step]) -> None:
        """Print the numbered plan."""
        self.result["plan"] = [step.text for step in steps]
        numbered = [f"{number:3}. {step.text}" for number, step in enumerate(steps, 1)]
        self.report("\n".join(["This will:", *numbered]))

    def run_steps(self, steps: Sequence[Step]) -> None:
        """Do the steps in their order; raise StepsFailed if one fails or a signal arrives."""
        started_count = 0
        try:
            with _handle_signals(signal.default_int_handler):
                for step in steps:
                    self.report(f"[{started_count + 1}/{len(steps)}] {step.text}")
                    started_count = started_count + 1
                    self.changed = True
                    step.do()
        except (HbError, OSError, KeyboardInterrupt) as error:
            with _handle_signals(lambda _signum, _frame: self.report("wait: the steps are being undone")):
                undo_result_text = self._undo_steps(steps[:started_count], len(steps))
            text = "was interrupted" if isinstance(error, KeyboardInterrupt) else f"failed: {_reason(error)}"
            failure = StepsFailed(f"step {max(started_count, 1)} {text}\n{undo_result_text}")
            failure.exit_code = error.exit_code if isinstance(error, HbError) else ExitCode.FAILED
            raise failure from error

    def _undo_steps(self, started_steps: Sequence[Step], planned_count: int) -> str:
        """Undo the steps that were begun, if that is possible; return where things stand."""
        hint = "The same command continues from there"
        if any(step.is_final for step in started_steps):
            return f"{len(started_steps) - 1} of {planned_count} steps are done, and stay so. {hint}"
        for step_number, step in reversed(list(enumerate(started_steps, 1))):
            if step.undo is not None:
                self.report(f"undoing step {step_number}: {step.text}")
                try:
                    step.undo()
                except (HbError, OSError) as error:  # stop here: it is unsafe to undo the earlier steps
                    return f"step {step_number} was not undone, nor any before it: {_reason(error)}. {hint}"
        self.changed = False
        return "all steps were undone"


@contextlib.contextmanager
def _handle_signals(handler: Callable[..., object]) -> Iterator[None]:
    """Handle the signals that would end the command; one that is ignored, as under nohup, stays so."""
    old_handlers = {signum: signal.getsignal(signum) for signum in _ABORT_SIGNALS}
    for signum in _ABORT_SIGNALS:
        if old_handlers[signum] is signal.SIG_IGN:
            continue
        signal.signal(signum, handler)
    try:
        yield
    finally:
        for signum, old_handler in old_handlers.items():
            signal.signal(signum, old_handler)


def _reason(error: BaseException) -> str:
    return os_error_text(error) if isinstance(error, OSError) else str(error)

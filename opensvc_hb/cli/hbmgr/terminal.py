"""Lets a command that changes something speak with the person or the script that has typed it."""

import argparse
import contextlib
import os
import sys
from collections.abc import Callable, Iterator, Sequence

from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.admin.plan import Step, StepsFailed, failure_text, run_steps
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.support import progress
from opensvc_hb.cli.hbmgr import questions
from opensvc_hb.cli.hbmgr.arguments import add_flag
from opensvc_hb.cli.hbmgr.asking import print_json, print_text
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import printable, sanitize


class Terminal:
    """The output, the questions and the result of one command: the `Operator` of `admin/session.py`."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._is_json: bool = options.format == "json"
        self._is_dry_run: bool = getattr(options, "dry_run", False)
        self._has_consent: bool = getattr(options, "yes", False)
        self.is_interactive = sys.stdin.isatty() and not (self._is_json or self._has_consent)
        self.output: list[str] = []
        self.result: dict[str, object] = {}  # extra keys for the output of --format json
        self.changed = False
        self._has_activity_line = progress.is_terminal(sys.stderr, os.environ)  # that of `command.run`

    def session(self, root: Root, nodes: Nodes) -> Session:
        return Session(root, nodes, self, self._is_dry_run, self._has_consent)

    def run(self, run_task: Callable[[], ExitCode | None]) -> ExitCode:
        """Run the whole command; with --format json, print one document, also for an error."""

        def run_interruptible() -> ExitCode:
            try:
                return run_task() or ExitCode.DONE
            except KeyboardInterrupt:  # Ctrl-C outside a step; `run_steps` handles it during one
                raise StepsFailed(f"interrupted{'' if self.changed else ': nothing was changed'}") from None
            finally:
                self._erase_activity()

        if not self._is_json:
            return run_interruptible()
        try:
            exit_code = run_interruptible()
        except (HbError, OSError) as error:
            exit_code = error.exit_code if isinstance(error, HbError) else ExitCode.FAILED
            self.result["error"] = failure_text(error)
            print(f"hbmgr: {failure_text(error)}", file=sys.stderr)
        json_result = {"ok": exit_code is ExitCode.DONE, "code": int(exit_code), "changed": self.changed}
        print_json({"text": "\n".join(self.output), **self.result, **json_result})
        return exit_code

    def run_local_steps(self, root: Root, steps: Sequence[Step]) -> None:
        """Do steps that concern no cluster, and so store no plan."""
        run_steps(self.session(root, Nodes({})), steps)

    def report(self, text: str) -> None:
        """Print a line, or keep it for the JSON document."""
        self._erase_activity()
        self.output.append(sanitize(text))
        if not self._is_json:
            with contextlib.suppress(OSError):  # a lost terminal must not abort a step or a rollback
                print_text(self.output[-1], sys.stdout)

    def show_activity(self, text: str) -> None:
        if not self._is_json and progress.is_terminal(sys.stderr, os.environ):
            self._has_activity_line = True
            progress.raw_writer(2)(progress.ERASE + printable(text, progress.width_getter(2)() - 1))

    def _erase_activity(self) -> None:
        if self._has_activity_line:
            self._has_activity_line = False
            progress.raw_writer(2)(progress.ERASE)

    def report_error(self, text: str) -> None:
        self._erase_activity()
        print_text(text, sys.stderr)

    def confirm(self, question: str, default: bool = True) -> bool:
        self._erase_activity()
        return questions.confirm(question, default)

    def choose(self, question: str, choices: Sequence[str], default: str | None) -> str:
        self._erase_activity()
        return questions.choose_word(question, choices, default)

    @contextlib.contextmanager
    def progress(self, label: str) -> Iterator[Callable[[str], None]]:
        display = progress.on_stderr()
        with display.display(), display.step(label):
            yield display.relabel

    def require_shell_outside(self, root: Root, service: str) -> None:
        from opensvc_hb.cli.before_stop import check_stop  # `demo` and `install` need no agent

        check_stop(root, [service])


def add_plan_options(parser: argparse.ArgumentParser, yes_help: str = "begin without a question") -> None:
    add_flag(parser, "--yes", yes_help)
    add_flag(parser, "--dry-run", "show the plan; change nothing")

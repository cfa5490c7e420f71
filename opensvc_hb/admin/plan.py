"""Shows, stores and runs the plan by which a command changes a cluster.

After a failure or a signal the steps are undone in reverse order. If that is not possible, or the command is
killed, the stored plan remains as a finding (`node/stored_plans.py`).

There is one way to resume: the same command takes the stored decisions, surveys the nodes again, and plans
the steps that are missing. Stored steps are never replayed, because the data may have changed since.
"""

from __future__ import annotations

import contextlib
import enum
import json
import signal
import subprocess
from collections.abc import Callable, Container, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from opensvc_hb.admin.daemon import give_order
from opensvc_hb.admin.nodes.request import Request
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.errors import ExitCode, HbError, plain_text
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.json_records import to_json_value
from opensvc_hb.node.paths import Root
from opensvc_hb.node.stored_plans import StoredPlan, is_plan_running, plan_lock_name, plan_path, stored_plans

if TYPE_CHECKING:
    from typing import Concatenate

    from opensvc_hb.admin.nodes.request import Arguments

STEP_ERRORS = (HbError, OSError, subprocess.TimeoutExpired)  # any other exception is a fault of ours

PLAN_VERSION = 1
_ABORT_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_LOCK_WAIT_S = 2.0  # a reader of the plans holds a lock for a moment

# What a step does. It can be repeated, and may return a result for its command.
Work = Callable[[Session], object]
Result = TypeVar("Result")


def as_work(
    function: Callable[Concatenate[Session, Arguments], object],
    *args: Arguments.args,
    **kwargs: Arguments.kwargs,
) -> Work:
    """Return the work of calling a function with the session and these arguments."""
    return lambda session: function(session, *args, **kwargs)


@dataclass(frozen=True)
class On:
    """The work of sending one request to one node."""

    node: str
    request: Request[Any]

    def __call__(self, session: Session) -> object:
        return session.nodes.send(self.node, self.request)


@dataclass(frozen=True)
class InOrder:
    """Several pieces of work as one."""

    parts: Sequence[Work]

    def __call__(self, session: Session) -> None:
        for part in self.parts:
            part(session)


@dataclass(frozen=True)
class GiveOrder:
    """The work of giving this node's daemon an order about a service."""

    verb: str
    service: str
    reason: str

    def __call__(self, session: Session) -> None:
        session.report(give_order(session.root, self.verb, self.service, self.reason))


class Impact(enum.Enum):
    """What a person must know before agreeing. The values are the first headings of a plan."""

    STOPS = "This stops:"
    ERASES = "This erases, or sets aside:"
    GRANTS = "This gives rights:"


class Step(NamedTuple):
    """One change of a plan."""

    text: str  # what the step does, for the printed plan, such as "stop nginx on n1"
    do: Work
    undo: Work | None = None  # reverts `do`, even if `do` failed half-way
    is_final: bool = False  # True if nothing is rolled back once this step has begun
    impact: Impact | None = None


class Plan(NamedTuple):
    """The steps of one command, and what it needs to be continued."""

    command: Sequence[str]  # the words after `hbmgr` that continue it; a finding shows them, so no secret
    subjects: Sequence[str]  # the services that it changes; for `setup`, the other node
    steps: Sequence[Step]
    decisions: object | None = None  # a record of what a second survey could not find out
    undoes_earlier_run: bool = False  # True if its undoing also reverts what an interrupted run has done


class StepsFailed(HbError):
    """A step failed or was interrupted; the text says where things stand."""


def as_final(steps: Sequence[Step]) -> list[Step]:
    return [step._replace(is_final=True) for step in steps]


def results_of(kind: type[Result], results: Sequence[object]) -> list[Result]:
    return [result for result in results if isinstance(result, kind)]


def show_steps(session: Session, steps: Sequence[Step]) -> None:
    """Show each step once, and those with an impact first. The numbers give their order."""
    session.operator.result["plan"] = [step.text for step in steps]
    lines: list[str] = []
    for impact in (*Impact, None):
        numbered = [
            f"{number:3}. {step.text}" for number, step in enumerate(steps, 1) if step.impact is impact
        ]
        if numbered and impact is not None:
            lines += [impact.value, *numbered]
        elif numbered:
            lines += [
                "The other steps (all run in the order of their numbers):" if lines else "This will:",
                *numbered,
            ]
    session.report("\n".join(lines))


def approve(
    session: Session,
    steps: Sequence[Step],
    question: str | None = "Do this?",  # put on a terminal only
    declined_text: str = "nothing was written",
) -> bool:
    """Show the steps; tell whether they are to be done. They are not in a dry run, or after a no."""
    show_steps(session, steps)
    operator = session.operator
    if session.is_dry_run or (question and operator.is_interactive and not operator.confirm(question)):
        session.report(declined_text)
        return False
    return True


def stored_plan(root: Root, verb: str, subject: str) -> StoredPlan | None:
    return next((plan for plan in stored_plans(root) if (plan.verb, plan.subject) == (verb, subject)), None)


def forget_plans(root: Root, subject: str, verbs: Container[str] | None = None) -> None:
    """Delete the plans that nothing is left of; the plan of a running command stays."""
    for plan in stored_plans(root):
        is_meant = plan.subject == subject and (verbs is None or plan.verb in verbs)
        if is_meant and not is_plan_running(root, plan):
            remove_file(plan.path)


def mark_finished(session: Session, verb: str, subject: str) -> None:
    """A command has found nothing to do, so an earlier run of it has come to its end."""
    if not session.is_dry_run:
        forget_plans(session.root, subject, [verb])


def run_plan(session: Session, plan: Plan) -> list[object]:
    """Run the steps, and keep the plan stored until they are done or undone; return their results."""
    root = session.root.pinned()  # beside an installed agent, the daemon's first start changes `root.var`
    verb = plan.command[0]
    is_resumed = any(stored_plan(root, verb, subject) for subject in plan.subjects)
    with contextlib.ExitStack() as locks:
        for subject in plan.subjects:
            locks.enter_context(service_lock(root, plan_lock_name(verb, subject), _LOCK_WAIT_S, verb))
            _store(replace(session, root=root), plan, subject)
        try:
            results = run_steps(session, plan.steps)
        except StepsFailed:
            if not session.operator.changed and (plan.undoes_earlier_run or not is_resumed):
                _delete(root, plan)
            raise
        _delete(root, plan)
    return results


def _store(session: Session, plan: Plan, subject: str) -> None:
    verb = plan.command[0]
    path = plan_path(session.root, verb, subject)
    document = {
        "version": PLAN_VERSION,
        "command": plan.command,
        "steps": [step.text for step in plan.steps],  # for a person who reads the file
        "decisions": plan.decisions,
    }
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, json.dumps(document, default=to_json_value, indent=1).encode(), 0o600)
    except (HbError, OSError) as error:
        if plan.decisions is not None:
            raise
        # The operator may need just this command to free a full disk.
        session.report(f"warning: if this command is killed, no finding will name it: {plain_text(error)}")


def _delete(root: Root, plan: Plan) -> None:
    for subject in plan.subjects:
        remove_file(plan_path(root, plan.command[0], subject))


def run_steps(session: Session, steps: Sequence[Step]) -> list[object]:
    """Do the steps in order, and return their results; raise StepsFailed after a failure or a signal."""
    results = []
    started_count = 0
    is_shown = session.operator.result.get("plan") == [step.text for step in steps]
    announce = session.operator.show_activity if is_shown else session.report
    try:
        with _handle_signals(signal.default_int_handler):
            for step in steps:
                announce(f"[{started_count + 1}/{len(steps)}] {step.text}")
                started_count = started_count + 1
                session.operator.changed = True
                results.append(step.do(session))
    except (*STEP_ERRORS, KeyboardInterrupt) as error:
        with _handle_signals(lambda _signum, _frame: session.report("wait: the steps are being undone")):
            undo_result_text = _undo_steps(session, steps[:started_count], len(steps))
        text = "was interrupted" if isinstance(error, KeyboardInterrupt) else f"failed: {failure_text(error)}"
        failure = StepsFailed(f"step {max(started_count, 1)} {text}\n{undo_result_text}")
        failure.exit_code = error.exit_code if isinstance(error, HbError) else ExitCode.FAILED
        raise failure from error
    return results


def _undo_steps(session: Session, started_steps: Sequence[Step], planned_count: int) -> str:
    """Undo the steps that were begun, if that is possible; return where things stand."""
    hint = "The same command continues from there"
    if any(step.is_final for step in started_steps):
        return f"{len(started_steps) - 1} of {planned_count} steps are done, and stay so. {hint}"
    for step_number, step in reversed(list(enumerate(started_steps, 1))):
        if step.undo is not None:
            session.report(f"undoing step {step_number}: {step.text}")
            try:
                step.undo(session)
            except STEP_ERRORS as error:  # stop here: it is unsafe to undo the earlier steps
                return f"step {step_number} was not undone, nor any before it: {failure_text(error)}. {hint}"
    session.operator.changed = False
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


def failure_text(error: BaseException) -> str:
    if isinstance(error, subprocess.TimeoutExpired):
        return f"{error.cmd[0]} did not end within {error.timeout:g} s: is the node busy?"
    return plain_text(error) if isinstance(error, OSError) else str(error)

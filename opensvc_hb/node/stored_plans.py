"""Lists the commands that have begun on this node, and have not finished.

A command that changes the cluster stores its plan before its first step, and deletes it after its last one.
While it runs, it holds the plan's lock. So a plan whose lock is free is an unfinished command. Only reads.

Runs in: the thread file-check, or the process of a command.
"""

import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from opensvc_hb.client import is_locked
from opensvc_hb.node.finding.record import WARNING, Finding, Fix, command
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile


class StoredPlan(NamedTuple):
    """The file of one command."""

    path: Path
    verb: str
    subject: str  # the service; for `setup`, the other node
    command: tuple[str, ...]  # the words after `hbmgr` that continue it
    decisions: Mapping[str, Any]  # what the command could not find out a second time

    @property
    def fix(self) -> Fix:
        return command("hbmgr", *self.command)

    @property
    def is_way_back(self) -> bool:
        """Whether this `remove` gives the node an application back."""
        return self.verb == "remove" and "kind" in self.decisions


def plans_folder(root: Root) -> Path:
    return root.var / "hb/adding"


def plan_path(root: Root, verb: str, subject: str) -> Path:
    return plans_folder(root) / f"{subject}.{verb}.json"


def plan_lock_name(verb: str, subject: str) -> str:
    return f"{subject}.{verb}.plan"


def is_plan_running(root: Root, plan: StoredPlan) -> bool:
    return is_locked(str(root.locks / plan_lock_name(plan.verb, plan.subject)))


def stored_plans(root: Root) -> list[StoredPlan]:
    """Return all plans. If a file cannot be read, its name still tells the command."""
    try:
        paths = sorted(plans_folder(root).iterdir())
    except OSError:  # no command has made the folder yet, or this user may not read it
        return []
    return [_read_plan(path) for path in paths if path.suffix == ".json"]


def _read_plan(path: Path) -> StoredPlan:
    subject, _, verb = path.stem.rpartition(".")
    document: dict[str, Any] = StateFile(path, dict[str, Any]).read({})  # only root may read it
    words = tuple(document.get("command", (verb, subject)))
    return StoredPlan(path, verb, subject, words, document.get("decisions") or {})


def unfinished_commands(root: Root) -> Iterator[Finding]:
    """Report each command that has ended before its last step, with the words that continue it."""
    for plan in stored_plans(root):
        if _is_interrupted(root, plan):
            yield _finding_of(plan)


def unfinished_removal(root: Root, svcname: str) -> Finding | None:
    """Report an interrupted removal of a whole service; that of a single stack leaves the service."""
    for plan in stored_plans(root):
        if plan.command == ("remove", svcname) and _is_interrupted(root, plan):
            return _finding_of(plan)
    return None


def finding_subject(verb: str, subject: str) -> str:
    return f"hbmgr {verb} {subject}"


def _is_interrupted(root: Root, plan: StoredPlan) -> bool:
    return not is_plan_running(root, plan) and os.path.lexists(plan.path)  # it may have finished just now


def _finding_of(plan: StoredPlan) -> Finding:
    facts = {"name": plan.subject, "verb": plan.verb, "path": plan.path}
    subject = finding_subject(plan.verb, plan.subject)
    # Without its plan, a command that moves data may not find them again.
    moves_data = plan.verb == "add" or bool(plan.decisions.get("text")) or plan.is_way_back
    kind = "needs-repair/unfinished-change" if moves_data else "needs-repair/unfinished"
    finding = Finding.of(kind, WARNING, plan.fix, service="", subject=subject, **facts)
    return finding if plan.verb == "add" else finding.as_advisory()

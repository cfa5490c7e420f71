"""Holds what one `hbmgr setup` has learnt of the nodes, and what it has decided to write there."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import cast

from opensvc_hb.admin.cluster.files import (
    File,
    significant_lines,
)
from opensvc_hb.admin.cluster.requests import (
    SetupFacts,
    describe_node,
    take_files_back,
    write_cluster_files,
)
from opensvc_hb.admin.cluster.wanted import (
    SetupOptions,
)
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.login import Login
from opensvc_hb.admin.plan import Step
from opensvc_hb.admin.session import Session

SHARED_FILES = ("nodes", "monitor", "key")  # files that are equal on all nodes of a cluster


@dataclass
class SetupDraft:
    """What the planning of a new or an existing cluster leaves for the rest of the command."""

    session: Session
    options: SetupOptions  # with the witness that the dialogue has chosen
    open_login: Callable[[str], Login]  # the way to a witness
    facts: dict[str, SetupFacts] = field(default_factory=dict)  # by node, in the order of their discovery
    monitor: str = ""  # the text of that file after the command
    stops: list[Step] = field(default_factory=list)  # the steps just before the start of a new node's daemon
    fills: list[Step] = field(default_factory=list)  # the steps after that start
    next_hint: str = "Next, a service: hbmgr add SVC"

    def discover(self, host: str, with_disks: bool = False) -> str:
        """Collect the facts of a node; return its name."""
        facts = self.session.nodes.send(host, describe_node(with_disks))
        if facts.node != self.session.node:
            self.session.nodes.add(facts.node, host)
        self.facts[facts.node] = facts
        return facts.node

    def require_match(self, node: str, model_node: str, files: Mapping[str, File], may_lack: bool) -> None:
        """Refuse a node of another cluster."""
        mismatches = []
        for name, text in self.facts[node].files.items():
            if name in SHARED_FILES and name in files:
                own = significant_lines(text)
                wanted = significant_lines(files[name].text)
                if not (own == wanted or (own < wanted and may_lack and name != "key")):
                    mismatches.append(name)
        if mismatches:
            raise Refused(
                f"{model_node} and {node} do not have the same {' and '.join(mismatches)} in "
                f"{self.facts[node].folder}: nothing was changed; copy what is right to the other node, "
                "then hbmgr reload there"
            )

    def missing_files(self, node: str, files: Sequence[File]) -> list[File]:
        """Return the files to write on a node that is not set up; settings of its own stay."""
        missing_files = []
        facts = self.facts[node]
        for file in sorted(files, key=lambda file: file.name == "monitor"):
            actual = significant_lines(facts.files.get(file.name, ""))
            expected = significant_lines(file.text)
            if file.name not in facts.files or actual < expected:  # the packaged hb.conf lacks lines, too
                missing_files.append(file)
            elif actual != expected and file.name in SHARED_FILES:
                raise Refused(f"{node} has another {facts.folder}/{file.name}: move it away")
            elif actual != expected:
                self.session.report(f"{node} keeps its own {file.name}, which differs")
        return missing_files

    def show(self, files: Sequence[File], shown_names: Sequence[str], warnings: Sequence[str]) -> None:
        if self.session.is_dry_run:
            self._show_files(files, shown_names)
        for warning in warnings:  # after the files, so that they stand next to the plan
            self.session.report(warning)

    def _show_files(self, files: Sequence[File], shown_names: Sequence[str]) -> None:
        """Show the generated files; list other files only by name, as they may contain passwords."""
        folder = self.facts[self.session.node].folder
        for file in files:
            is_generated = file.name.partition("/")[0] in shown_names
            self.session.report(f"\n--- {folder}/{file.name}{'' if is_generated else ' (not shown)'}")
            if is_generated:
                self.session.report(file.text.rstrip("\n"))
        self.session.report("")


def _written(session: Session) -> dict[str, Sequence[str]]:
    """Return the names of the files that the command's result lists, by node."""
    return cast(dict[str, Sequence[str]], session.operator.result.setdefault("written", {}))


def write_step(facts: SetupFacts, files: Sequence[File]) -> Step:
    before = tuple(facts.file(file.name) for file in files if file.name in facts.files)

    def write(session: Session) -> None:
        names = session.nodes.send(facts.node, write_cluster_files(tuple(files), before))
        _written(session)[facts.node] = list(names)

    def take_back(session: Session) -> None:
        session.nodes.send(facts.node, take_files_back(tuple(files), before))
        _written(session).pop(facts.node, None)

    return Step(f"write {', '.join(file.name for file in files)} on {facts.node}", write, take_back)

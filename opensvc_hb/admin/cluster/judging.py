"""Checks that each node's daemon would accept the cluster's new files. Changes nothing."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Mapping, Sequence

from opensvc_hb.admin.cluster.files import File
from opensvc_hb.admin.cluster.requests import JudgeFiles
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.plan import Step
from opensvc_hb.admin.session import Session

FilesByNode = Mapping[str, Sequence[File]]  # the files to write, by node


def judge_files(
    session: Session, files: FilesByNode, queries_etcd: bool = True, last_line: str = "nothing was written"
) -> list[str]:
    """Have each node validate its planned files; return the warnings, or raise Refused."""
    errors = []
    warnings = []
    for node, planned in files.items():
        reply = session.nodes.send(node, JudgeFiles(tuple(planned), queries_etcd))
        errors += [f"{node}: {error}" for error in reply.errors]
        warnings += [f"warning: {node}: {warning}" for warning in reply.warnings]
    if errors:
        raise Refused("\n".join([*errors, last_line]))
    return warnings


@dataclass(frozen=True)
class TryWitness:
    """The work of having each node log in to the witness, before any node relies on it."""

    files: FilesByNode

    def __call__(self, session: Session) -> None:
        remedy = "if a firewall is in between, let each node reach that TCP port"
        for warning in judge_files(session, self.files, last_line=remedy):
            session.report(warning)


def witness_test(files: FilesByNode) -> Step:
    return Step(f"test the witness from {' and '.join(sorted(files))}", TryWitness(files))

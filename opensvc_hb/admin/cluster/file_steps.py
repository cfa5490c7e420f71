"""Writes the cluster's files on a node for `hbmgr setup`, and takes them back."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Sequence, Union, cast

from opensvc_hb.admin.cluster.files import (
    File,
)
from opensvc_hb.admin.cluster.requests import (
    SetupFacts,
    TakeFilesBack,
    WriteFiles,
)
from opensvc_hb.admin.plan import Step
from opensvc_hb.admin.session import Session


@dataclass(frozen=True)
class ChangeFiles:
    """The work of writing the cluster's files on a node, or of taking them back; the result lists them."""

    node: str
    request: Union[WriteFiles, TakeFilesBack]

    def __call__(self, session: Session) -> None:
        written = cast(dict[str, Sequence[str]], session.operator.result.setdefault("written", {}))
        if isinstance(self.request, WriteFiles):
            written[self.node] = list(session.nodes.send(self.node, self.request).written)
        else:
            session.nodes.send(self.node, self.request)
            written.pop(self.node, None)


def write_step(facts: SetupFacts, files: Sequence[File]) -> Step:
    before = tuple(facts.file(file.name) for file in files if file.name in facts.files)
    write = ChangeFiles(facts.node, WriteFiles(tuple(files), before))
    take_back = ChangeFiles(facts.node, TakeFilesBack(tuple(files), before))
    return Step(f"write {', '.join(file.name for file in files)} on {facts.node}", write, take_back)

"""Makes a DRBD resource follow the cluster: to another timeout, and out of it.

The command that asks for this has other work, too. So a resource that DRBD does not adjust is a warning.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Optional

from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host import programs, replicas
from opensvc_hb.admin.host.resource_file import OUR_HANDLER, with_times, without_cluster
from opensvc_hb.admin.nodes.request import Request
from opensvc_hb.admin.plan import Step
from opensvc_hb.admin.session import Session
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root


@dataclass(frozen=True)
class Adjusted:
    """The reply to a request that edits a resource."""

    problem: Optional[str] = None


@dataclass(frozen=True)
class ReleaseResource(Request[Adjusted]):
    """Take our handlers out of a resource. Without a service they would never let it write alone."""

    verb = "replica release"

    service: str
    resource: str

    def answer(self, root: Root, node: str) -> Adjusted:
        path = replicas.resource_path(root, self.resource)
        result = _apply(path, without_cluster(path.read_text())) if path.exists() else Adjusted()
        if OUR_HANDLER.search(programs.stdout_of("drbdadm", "dump", self.resource)):
            remedy = f"remove `fencing` and our handlers in /etc/drbd.d, then: drbdadm adjust {self.resource}"
            return Adjusted(f"{self.resource} will not write without the other node: {remedy}")
        return result


@dataclass(frozen=True)
class RetimeResource(Request[Adjusted]):
    """Derive the times of a resource that `hbmgr add` has written from another timeout."""

    verb = "replica times"
    needs_same_release = False  # `setup` sends it, and may know a node only by its address

    resource: str
    timeout_s: float

    def answer(self, root: Root, node: str) -> Adjusted:
        path = replicas.resource_path(root, self.resource)
        return _apply(path, with_times(path.read_text(), self.timeout_s)) if path.exists() else Adjusted()


def _apply(path: Path, text: str) -> Adjusted:
    replace_file(path, text.encode(), 0o600)
    try:
        programs.run_ok("drbdadm", "adjust", path.stem)
    except StepFailed as error:
        return Adjusted(
            f"DRBD keeps its old settings ({error}); repair that, then: drbdadm adjust {path.stem}"
        )
    return Adjusted()


@dataclass(frozen=True)
class Adjust:
    """The work of editing one node's resource."""

    node: str
    request: Request[Adjusted]

    def __call__(self, session: Session) -> None:
        problem = session.nodes.send(self.node, self.request).problem
        if problem is not None:
            session.report(f"warning: {self.node}: {problem}")


def retiming_steps(session: Session, timeout_s: float) -> list[Step]:
    """Return the steps that give this node's resources the times for a timeout, on all nodes."""
    steps = []
    for path in sorted(session.root.top.glob("etc/drbd.d/*.res")):
        old_text = path.read_text(errors="replace")
        if not OUR_HANDLER.search(old_text) or with_times(old_text, timeout_s) == old_text:
            continue
        # This node is last, so that a repeated command finds the work again.
        for node in reversed(session.nodes.names):
            text = f"on {node}, derive the times in /etc/drbd.d/{path.name} from {timeout_s:g} s"
            steps.append(Step(text, Adjust(node, RetimeResource(path.stem, timeout_s)), is_final=True))
    return steps

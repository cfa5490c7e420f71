"""Makes a DRBD resource follow the cluster: to another timeout, and out of it.

The command that asks for this has other work, too. So a resource that DRBD does not adjust is a warning.
"""

from pathlib import Path

from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host import programs, replicas
from opensvc_hb.admin.host.resource_file import OUR_HANDLER, with_times, without_cluster
from opensvc_hb.admin.nodes.request import Request, request
from opensvc_hb.admin.plan import Step, as_work
from opensvc_hb.admin.session import Session
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root


@request("replica release")
def release_resource(root: Root, node: str, service: str, resource: str) -> str | None:
    """Take our handlers out of a resource. Without a service they would never let it write alone."""
    path = replicas.resource_path(root, resource)
    result = _apply(path, without_cluster(path.read_text())) if path.exists() else None
    if OUR_HANDLER.search(programs.stdout_of("drbdadm", "dump", resource)):
        remedy = f"remove `fencing` and our handlers in /etc/drbd.d, then: drbdadm adjust {resource}"
        return f"{resource} will not write without the other node: {remedy}"
    return result


@request("replica times", needs_same_release=False, reply_key="problem")
def retime_resource(root: Root, node: str, resource: str, timeout_s: float) -> str | None:
    """Derive the times of a resource that `hbmgr add` has written from another timeout."""
    path = replicas.resource_path(root, resource)
    return _apply(path, with_times(path.read_text(), timeout_s)) if path.exists() else None


def _apply(path: Path, text: str) -> str | None:
    replace_file(path, text.encode(), 0o600)
    try:
        programs.run_ok("drbdadm", "adjust", path.stem)
    except StepFailed as error:
        return f"DRBD keeps its old settings ({error}); repair that, then: drbdadm adjust {path.stem}"
    return None


def adjust_resource(session: Session, node: str, request: Request[str | None]) -> None:
    problem = session.nodes.send(node, request)
    if problem is not None:
        session.report(f"warning: {node}: {problem}")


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
            steps.append(
                Step(
                    text, as_work(adjust_resource, node, retime_resource(path.stem, timeout_s)), is_final=True
                )
            )
    return steps

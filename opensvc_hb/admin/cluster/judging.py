"""Checks that each daemon would accept the cluster's new files, and that the nodes share their disks."""

import secrets
from collections.abc import Mapping, Sequence

from opensvc_hb.admin.cluster.files import File, links_in
from opensvc_hb.admin.cluster.requests import SetupFacts, find_objections, probe_marker, read_disk
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.plan import Step, as_work
from opensvc_hb.admin.session import Session

_NOT_SHARED_TEXT = "each have a disk of that name, not the same one"
FilesByNode = Mapping[str, Sequence[File]]  # the files to write, by node


def judge_files(
    session: Session, files: FilesByNode, queries_etcd: bool = True, last_line: str = "nothing was written"
) -> list[str]:
    """Have each node validate its planned files; return the warnings, or raise Refused."""
    errors = []
    warnings = []
    for node, planned in files.items():
        reply = session.nodes.send(node, find_objections(tuple(planned), queries_etcd))
        errors += [f"{node}: {error}" for error in reply.errors]
        warnings += [f"warning: {node}: {warning}" for warning in reply.warnings]
    if errors:
        raise Refused("\n".join([*errors, last_line]))
    return warnings


def _try_witness(session: Session, files: FilesByNode) -> None:
    """Have each node log in to the witness, before any node relies on it."""
    remedy = "if a firewall is in between, let each node reach that TCP port"
    for warning in judge_files(session, files, last_line=remedy):
        session.report(warning)


def witness_test(files: FilesByNode) -> Step:
    return Step(f"test the witness from {' and '.join(sorted(files))}", as_work(_try_witness, files))


def verify_shared_disk(session: Session, disk: str, own_node: str, peer_node: str) -> None:
    """Verify that the disk's name refers to the same empty disk on both nodes."""
    replies = [(node, session.nodes.send(node, read_disk(disk))) for node in (own_node, peer_node)]
    for node, reply in sorted(replies, key=lambda pair: pair[1].is_unused):
        if reply.holds:
            text = f"{node}: {disk}: {reply.holds}; the heartbeat needs an empty disk, or part of one"
            erase_hint = f"; if that may be lost, on {node}: hbmgr clear-disk {disk}"
            raise Refused(text + erase_hint if reply.is_unused else text)
    if session.is_dry_run:
        return
    word = secrets.token_hex(16)
    try:
        session.nodes.send(own_node, probe_marker(disk, word, writes=True))
        peer_sees_disk = session.nodes.send(peer_node, probe_marker(disk, word, writes=False))
    finally:
        session.nodes.send(own_node, probe_marker(disk, "", writes=True))
    if not peer_sees_disk:
        raise Refused(f"{disk}: {own_node} and {peer_node} {_NOT_SHARED_TEXT}")


def verify_slots_visible(session: Session, model: SetupFacts, node: str) -> None:
    """Verify that a node sees the slots of `model`; its disk may only have the same name."""
    for link in links_in(model.files["monitor"]):
        if link.node == model.node and link.type.is_disk:
            find_blank = probe_marker(link.device, "", writes=False, at=int(link.address))
            if session.nodes.send(node, find_blank) and not session.nodes.send(model.node, find_blank):
                raise Refused(f"{link.device}: {model.node} and {node} {_NOT_SHARED_TEXT}")

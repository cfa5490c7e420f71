"""What is missing on this node, and where might a takeover fail although every node is alive?"""

from __future__ import annotations

from typing import Dict, Iterator, List

from opensvc_hb.core.config import Link
from opensvc_hb.core.node_state import Liveness, NodeState
from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput

HEARD = (Liveness.ALIVE, Liveness.ONE_WAY)


def is_for_another(state: NodeState, link: Link) -> bool:
    """Tell whether a peer's link is addressed to a third node, and was never heard here."""
    peer = state.peers.get(link.node)
    known = peer.links.get(link.id) if peer is not None else None
    if not state.config.is_for_one(link) or known is None or known.heard_at is not None:
        return False
    return not known.error or known.error.endswith(f"interface {link.device} does not exist")


def without_a_path(sight: AlarmInput) -> Iterator[Alarm]:
    """Report links that cannot be used here, each cause once."""
    causes: Dict[str, List[str]] = {}
    for link in sight.state.config.links:
        counters = sight.counters.get(link.id)
        if counters is not None and counters.failing and not is_for_another(sight.state, link):
            causes.setdefault(counters.last_error, []).append(link.id)
    for cause, links in causes.items():
        names = ", ".join(links)
        what = f"{names}: DOWN here, and tried again: {cause}; look:"
        yield Alarm("link-unusable", what, "hbmgr links", subject=names, severity=WARNING)


def ailing(sight: AlarmInput) -> Iterator[Alarm]:
    """Report why services may fail to start here, and which peers report such trouble."""
    notices = sight.notices
    if notices.room:
        what = f"programs cannot write their files here, and services may fail to start: {notices.room}"
        yield Alarm("disk-full", what)
    if notices.processes:
        yield Alarm("cannot-fork", f"{notices.processes}; look:", "systemd-cgtop --order=tasks -n 1")
    if notices.agent:
        what = f"this node can start nothing: {notices.agent}; look:"
        yield Alarm("agent-unusable", what, "hbmgr agent check")
    if notices.slow_agent:
        what = f"the agent of this node is slow, and so are its starts and stops: {notices.slow_agent}"
        yield Alarm("agent-slow", f"{what}; see what else runs:", "top -b -n 1 | head -20", severity=WARNING)
    if notices.spared and not notices.store:
        what = "states are kept in memory alone, and a power cut would undo what is ordered now"
        yield Alarm("store-in-memory", f"{what}: {notices.spared}; look:", "dmesg | tail -20")
    for peer in sight.state.peers.values():
        if peer.ails and peer.liveness in HEARD:
            what = f"services may fail to start on {peer.node}, so it says"
            yield Alarm("peer-degraded", f"{what}; there:", "hbmgr status", subject=peer.node)


def openha_runs_here(sight: AlarmInput) -> Iterator[Alarm]:
    """Report OpenHA on this node, because it may start a service a second time."""
    yield from sight.notices.openha

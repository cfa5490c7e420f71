"""Words the lines below [hb#N] about this node's lease, its peers and its links. Pure.

`control/heartbeat_status` puts an unusual state before these lines, and the verdict after them.
"""

from collections.abc import Iterator, Sequence

from opensvc_hb.core.lease import renewal
from opensvc_hb.core.model.config import Link, LinkType
from opensvc_hb.core.model.messages import link_tag
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer

_PEER_LINES = {
    Liveness.UNKNOWN: "{} is silent",
    Liveness.WAITING: "{} is silent",
    Liveness.LEFT: "{} has left the cluster",
    Liveness.ONE_WAY: "{} does not hear this node",
    Liveness.NOT_UNDERSTOOD: "the heartbeats of {} cannot be read",
    Liveness.NOT_LISTENED: "this node cannot listen to {}",
}


def heartbeat_warnings(state: NodeState, service_name: str, links_down: Sequence[str]) -> Iterator[str]:
    """Yield the lines for one service, the most important first."""
    if renewal.is_lease_known(state) and not renewal.is_lease_valid(state, state.step_at):
        yield "this node has lost its lease, and may run nothing: see hbmgr status"
    for node in state.config.services[service_name].nodes:
        peer = state.peers.get(node)
        if peer is not None and peer.liveness in _PEER_LINES and not state.in_standby(node):
            yield _PEER_LINES[peer.liveness].format(node)
    if links_down:
        yield f"{'link' if len(links_down) == 1 else 'links'} down: {', '.join(links_down)}"


def down_link_names(state: NodeState) -> list[str]:
    """Return the interfaces and disks that carry no heartbeats to or from a live peer."""
    live_peers = [peer for peer in state.peers.values() if peer.liveness is Liveness.ALIVE]
    names = set()
    for link in state.config.links:
        if any(_is_down(state, link, peer) for peer in live_peers):
            names.add("etcd" if link.type is LinkType.ETCD else link.device)
    return sorted(names)


def _is_down(state: NodeState, link: Link, peer: Peer) -> bool:
    if link.node == peer.node and link.id in peer.links:
        carried_at = peer.links[link.id].heard_at
    elif link.node == state.config.node and not peer.is_openha:  # OpenHA does not report what it hears
        carried_at = peer.acked_links.get(link_tag(link.id))
    else:
        return False
    if carried_at is None and state.config.reaches_one_peer(link):
        return False  # the link may be addressed to a third node
    # The age counts until the peer's last heartbeat, because the links of a dead peer expire one by one.
    peer_heard_at = max((peer_link.heard_at or 0.0 for peer_link in peer.links.values()), default=0.0)
    return peer_heard_at - max(carried_at or 0.0, peer.heard_since, peer.silent_from) > link.timeout_s

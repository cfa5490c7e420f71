"""Which other node is silent, deaf, not understood or different?"""

from __future__ import annotations

from typing import Iterator, Optional, Sequence

from opensvc_hb.core.config import Link
from opensvc_hb.core.fencing import guard_answer
from opensvc_hb.core.lease import is_leased
from opensvc_hb.core.node_state import Liveness, NodeState, Peer, PeerLink
from opensvc_hb.core.silence_times import refused_until
from opensvc_hb.core.situation import ProofState
from opensvc_hb.core.states import State
from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput
from opensvc_hb.daemon.alarms.service_files import absent, is_different
from opensvc_hb.links.base import LinkCounters
from opensvc_hb.links.keyring import opened_by

_START = "systemctl start opensvc-hb"


def speaks_openha(link: Link, counters: Optional[LinkCounters], now: float) -> bool:
    """Tell whether OpenHA packets arrive on a link although `protocol = native` cannot read them."""
    at = counters.structure_at if counters else None
    return at is not None and now < at + link.timeout_s


def not_understood(sight: AlarmInput) -> Iterator[Alarm]:
    """Report each node that runs OpenHA while this node has `protocol = native`."""
    links = sight.state.config.links
    # With OpenHA there is no lease, so an operator who has one must confirm its loss.
    insists = " --force" if sight.state.config.lease_links else ""
    for node in dict.fromkeys(
        link.node for link in links if speaks_openha(link, sight.counters.get(link.id), sight.now)
    ):
        what = (
            f"{node} runs OpenHA, which protocol = native does not understand. It believes that this "
            "node is dead, and starts what runs here; set protocol = both in hb.conf, then:"
        )
        yield Alarm("peer-runs-openha", what, f"hbmgr reload{insists}", subject=node)


def removed_but_running(sight: AlarmInput) -> Iterator[Alarm]:
    """Report each node that was removed from the cluster, and still sends heartbeats."""
    heard = {name: each.last_at for name, each in sight.counters.items() if each.last_at is not None}
    links = [k for k in sight.notices.former_links if k.id in heard and sight.now < heard[k.id] + k.timeout_s]
    for node in sorted({link.node for link in links} - {sight.state.config.node}):
        what = f"{node} was removed, but its daemon runs, and starts services if its networks fail; there:"
        yield Alarm("removed-node-runs", what, "hbmgr leave; rm /etc/opensvc/hb/key", subject=node)


def unheard(sight: AlarmInput) -> Iterator[Alarm]:
    """Report each node that is not heard on every link, or does not hear us."""
    for peer in sight.state.peers.values():
        alarm = _liveness(sight, peer)
        if alarm is not None:
            yield alarm._replace(subject=peer.node)
        if peer.liveness is Liveness.UNKNOWN and peer.left_until is not None:
            yield from _stands_on_a_slot(sight.state, peer)
        if is_different(sight.state, peer) and not absent(sight.state, peer):
            yield _difference(sight.state, peer)
        config = sight.state.config
        others = {link.id for link in config.links if config.is_for_one(link)}
        down = [
            name
            for name, link in peer.links.items()
            if _is_down(peer, link, sight.now) and not (name in others and link.heard_at is None)
        ]
        if down and peer.liveness is Liveness.ALIVE:
            names = ", ".join(down)
            what = f"{peer.node} is not heard on {names}{_blocked(sight, peer, down)}"
            yield Alarm("link-down", f"{what}; look:", "hbmgr links", subject=names, severity=WARNING)


def _stands_on_a_slot(state: NodeState, peer: Peer) -> Iterator[Alarm]:
    """Report that services here depend only on this node's slot, because a peer has left cleanly."""
    runs = any(instance.state is State.STARTED for instance in state.instances.values())
    if runs and is_leased(state) and not peer.confirmed_dead:
        device = state.config.lease_links[state.config.node].device
        what = f"while {peer.node} is away, what runs here is stopped if {device} hangs or fails"
        remedy = f"hbmgr confirm-dead {peer.node} --reason 'planned work'"
        what += f"; once {peer.node} is powered off, this prevents it:"
        yield Alarm("lease-on-one-device", what, remedy, subject=peer.node, severity=WARNING)


def _is_down(peer: Peer, link: PeerLink, now: float) -> bool:
    """Tell whether a link is down, not counting one that still waits for its first heartbeat."""
    was_due = link.heard_at is not None or now >= peer.heard_from_at + link.timeout_s
    return not link.up and (was_due or bool(link.error))


def _blocked(sight: AlarmInput, peer: Peer, down: Sequence[str]) -> str:
    """Return a hint about a firewall, naming the ports on which a live node was never heard."""
    never = {i for i in down if peer.links[i].heard_at is None and not peer.links[i].error}
    ports = [
        str(each.port) for each in sight.state.config.links if each.id in never and not each.type.is_slot
    ]
    return (
        f", and never was: a firewall or a switch may stop UDP {', '.join(ports)} on the way here"
        if ports
        else ""
    )


def _difference(state: NodeState, peer: Peer) -> Alarm:
    more = sorted(set(peer.table) - set(state.instances))
    if more and len(state.config.nodes) <= 2 and peer.liveness is Liveness.ALIVE:
        what = f"{peer.node} has {', '.join(more)}, which this node does not have, and cannot take over"
        return Alarm("configuration-differs", f"{what}; there:", "hbmgr status", subject=peer.node)
    if len(state.config.nodes) > 2:
        what = f"{peer.node} has other files in /etc/opensvc/hb than this node: compare nodes and monitor"
        return Alarm("configuration-differs", f"{what}, then on both:", "hbmgr reload", subject=peer.node)
    what = f"{peer.node} has another configuration: compare /etc/opensvc/hb and services on both"
    return Alarm("configuration-differs", f"{what};", "hbmgr check", subject=peer.node)


def _liveness(sight: AlarmInput, peer: Peer) -> Optional[Alarm]:
    refused = [link.refused for link in peer.links.values() if link.refused_at is not None]
    lines = (link for link in sight.state.config.links if link.node == peer.node)
    if any(speaks_openha(link, sight.counters.get(link.id), sight.now) for link in lines):
        return None  # see `not_understood`
    if refused and refused_until(sight.state, peer) > sight.now and peer.liveness is not Liveness.ALIVE:
        what = (
            f"heartbeats of {peer.node} arrive, but the key here cannot read them ({refused[0]}): copy "
            "/etc/opensvc/hb/key from one node to the other, then there:"
        )
        return Alarm("peer-key-differs", what, "hbmgr reload --force")
    if peer.liveness is Liveness.UNKNOWN and peer.confirmed_dead and peer.left_until is not None:
        what = f"{peer.node} left cleanly, and is known to be off; after the work, type there:"
        return Alarm("peer-left", what, _START)
    if peer.liveness is Liveness.UNKNOWN and peer.confirmed_dead:
        what = f"{peer.node} is known to be dead: find out why it fell silent (hbmgr events), then boot it"
        return Alarm("peer-dead", what)
    if peer.liveness is Liveness.UNKNOWN and not peer.heard:
        what = f"{peer.node} was not heard since this daemon started"
        return Alarm("peer-never-heard", f"{what}; if its daemon does not run, type there:", _START)
    if peer.liveness is Liveness.UNKNOWN and peer.left_until is not None:
        what = f"{peer.node} left cleanly, and takes nothing over until its daemon runs again; type there:"
        return Alarm("peer-left", what, _START)
    if peer.liveness is Liveness.UNKNOWN:
        what = f"{peer.node} is silent on every link: check its power and networks"
        return Alarm("peer-silent", f"{what}; there:", _START)
    if peer.liveness is Liveness.NOT_LISTENED:
        why = "; ".join(f"{i}: {link.error}" for i, link in peer.links.items() if link.error)
        what = f"this node could not listen{f' ({why})' if why else ''}"
        return Alarm("cannot-listen", f"{peer.node} is not heard, because {what}; look:", "hbmgr links")
    sealing = dict(list(sight.notices.keys.items())[:1])
    if peer.liveness is Liveness.ONE_WAY and sealing and opened_by(peer.opens, sealing) == ():
        what = f"{peer.node} cannot read this node's heartbeats, because it lacks the newest key"
        return Alarm("peer-lacks-key", f"{what}: copy /etc/opensvc/hb/key there, then there:", "hbmgr reload")
    if peer.liveness is Liveness.ONE_WAY:
        what = "is heard but does not hear this node: check this node's links and its firewall"
        return Alarm("peer-one-way", f"{peer.node} {what}; look:", "hbmgr links")
    if peer.liveness is Liveness.WAITING:
        what = "its slot tells what may start here"
        guard = guard_answer(sight.state, peer, sight.now)
        if guard in (ProofState.FENCE, ProofState.FENCING):
            what = "its device is asked whether it is off"
        elif guard is ProofState.NONE:
            left_s = sight.state.started_at + sight.state.config.policies.wait_for_peer_s - sight.now
            what = f"waiting for it for another {max(0.0, left_s):.0f} s"
        what = f"{peer.node} was not heard since this daemon started: {what}"
        return Alarm("peer-never-heard", f"{what}; if its daemon does not run, type there:", _START)
    return None

"""Which other node is silent, deaf, not understood, different, or there twice?"""

from __future__ import annotations

from typing import Iterator, Optional, Sequence

from opensvc_hb.core.lease import waiver
from opensvc_hb.core.lease.poison_pill import DID_NOT_NOTICE
from opensvc_hb.core.lease.renewal import uses_lease
from opensvc_hb.core.model.config import Link
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer, PeerLink
from opensvc_hb.core.model.states import State
from opensvc_hb.core.peers.fencing import fence_proof, wait_reason
from opensvc_hb.core.queries.silence_times import unreadable_until
from opensvc_hb.core.rules.situation import ProofState
from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput
from opensvc_hb.daemon.alarms.causes import aside
from opensvc_hb.daemon.alarms.service_files import has_other_config, missing_services
from opensvc_hb.links.manager import LinkCounters
from opensvc_hb.links.wire.keyring import accepted_key_ids

TAKEOVER_ALARM_S = 3600.0  # how long a takeover stays an alarm, so that the operator on call sees it
# How long the alarm about a duplicate node name stays after the duplicate was last heard.
DUPLICATE_ALARM_S = 60.0
_STOP = "systemctl stop opensvc-hb"
_START_DAEMON = "systemctl start opensvc-hb"


def speaks_openha(link: Link, link_counters: Optional[LinkCounters], now: float) -> bool:
    """Tell whether OpenHA packets arrive on a link although `protocol = native` cannot read them."""
    openha_seen_at = link_counters.openha_at if link_counters else None
    return openha_seen_at is not None and now < openha_seen_at + link.timeout_s


def openha_peer_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report each node that runs OpenHA while this node has `protocol = native`."""
    links = inputs.state.config.links
    # Switching to OpenHA's protocol gives up the lease, so the reload then needs --force.
    force_option = " --force" if inputs.state.config.lease_links else ""
    openha_links = (link for link in links if speaks_openha(link, inputs.counters.get(link.id), inputs.now))
    for node in dict.fromkeys(link.node for link in openha_links):
        problem = (
            f"{node} runs OpenHA, which protocol = native does not understand. It believes that this "
            "node is dead, and starts what runs here; set protocol = both in hb.conf, then:"
        )
        yield Alarm("peer-runs-openha", problem, f"hbmgr reload{force_option}", subject=node)


def removed_node_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report each node that was removed from the cluster, and still sends heartbeats."""
    heard_nodes = set()
    for link in inputs.problems.former_links:
        counters = inputs.counters.get(link.id)
        heard_at = counters.last_at if counters is not None else None
        if heard_at is not None and inputs.now < heard_at + link.timeout_s:
            heard_nodes.add(link.node)
    for node in sorted(heard_nodes - {inputs.state.config.node}):
        problem = f"{node} was removed, but its daemon runs, and starts services if its networks fail; there:"
        yield Alarm("removed-node-runs", problem, "hbmgr leave; rm /etc/opensvc/hb/key", subject=node)


def unheard_peer_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report each node that is not heard on every link, is not understood, or does not hear us."""
    yield from _unsent_table_alarms(inputs)
    for peer in inputs.state.peers.values():
        yield from _unreadable_peer_alarms(inputs, peer)
        yield from _confirmation_alarms(inputs, peer)
        if inputs.state.in_standby(peer.node) and peer.liveness in (Liveness.UNKNOWN, Liveness.WAITING):
            continue  # a node in standby may be powered off, so its silence is no alarm
        alarm = _liveness_alarm(inputs, peer)
        if alarm is not None:
            yield alarm._replace(subject=peer.node)
        if peer.liveness is Liveness.UNKNOWN and peer.left_until is not None:
            yield from _single_device_alarms(inputs.state, peer)
        if has_other_config(inputs.state, peer) and not missing_services(inputs.state, peer):
            yield _config_mismatch_alarm(inputs.state, peer)
        if peer.liveness is Liveness.ALIVE:
            yield from _down_link_alarms(inputs, peer)


def _message_error(inputs: AlarmInput, node: str) -> Optional[str]:
    """Return why the messages of a node cannot be read; None if no link reports that."""
    for link in inputs.state.config.links_from(node):
        counters = inputs.counters.get(link.id)
        if counters is not None and counters.message_error is not None:
            return counters.message_error
    return None


def _unsent_table_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    error = _message_error(inputs, inputs.state.config.node)
    if error is not None and inputs.state.peers:
        problem = f"the other nodes do not learn the states of this node's services: {error}; look:"
        yield Alarm("states-not-sent", problem, "hbmgr config check")


def _unreadable_peer_alarms(inputs: AlarmInput, peer: Peer) -> Iterator[Alarm]:
    """Report a peer that has the cluster's key, and sends what this node cannot read."""
    error = peer.table_error or _message_error(inputs, peer.node)
    is_heard = any(link.up for link in peer.links.values())
    if error is not None and (is_heard or unreadable_until(inputs.state, peer) > inputs.now):
        problem = f"messages of {peer.node} cannot be read ({error}), so its state is unknown"
        remedy = "install the same release on all nodes, then there:"
        yield Alarm("peer-unreadable", f"{problem}; {remedy}", "hbmgr config check", subject=peer.node)


def _down_link_alarms(inputs: AlarmInput, peer: Peer) -> Iterator[Alarm]:
    """Report, in one alarm, the links on which a live peer is not heard."""
    config = inputs.state.config
    unicast_link_ids = {link.id for link in config.links if config.reaches_one_peer(link)}
    down_links = []
    for link_id, link in peer.links.items():
        if not _link_down(peer, link, inputs.now):
            continue
        if link_id in unicast_link_ids and link.heard_at is None:
            continue  # the link may be addressed to a third node
        if inputs.state.in_standby(peer.node) and not _is_heard_after_timeout(peer, link):
            continue  # if the peer is powered off, its links time out one after another
        down_links.append(link_id)
    if down_links:
        link_names = ", ".join(down_links)
        problem = f"{peer.node} is not heard on {link_names}{_firewall_hint(inputs, peer, down_links)}"
        yield Alarm("link-down", f"{problem}; look:", "hbmgr links", subject=link_names, severity=WARNING)


def _confirmation_alarms(inputs: AlarmInput, peer: Peer) -> Iterator[Alarm]:
    """Report that a peer would not learn at its boot that it was confirmed dead."""
    state = inputs.state
    if waiver.is_overdue(state, peer, inputs.now):
        problem = f"{peer.node} is confirmed dead, but {waiver.risk(state, peer)}; look:"
        yield Alarm("confirmation-not-written", problem, "hbmgr links", subject=peer.node)


def _single_device_alarms(state: NodeState, peer: Peer) -> Iterator[Alarm]:
    """Report that services here depend only on this node's slot, because a peer has left cleanly."""
    runs_a_service = any(instance.state is State.STARTED for instance in state.instances.values())
    if runs_a_service and uses_lease(state) and not peer.confirmed_dead:
        lease_device = state.config.lease_links[state.config.node].device
        problem = f"while {peer.node} is away, what runs here is stopped if {lease_device} hangs or fails"
        remedy = f"hbmgr confirm-dead {peer.node} --reason 'planned work'"
        problem += f"; once {peer.node} is powered off, this prevents it:"
        yield Alarm("lease-on-one-device", problem, remedy, subject=peer.node, severity=WARNING)


def _link_down(peer: Peer, link: PeerLink, now: float) -> bool:
    """Tell whether a link is down, not counting one that still waits for its first heartbeat."""
    beat_was_due = link.heard_at is not None or now >= peer.heard_since + link.timeout_s
    return not link.up and (beat_was_due or bool(link.error))


def _is_heard_after_timeout(peer: Peer, down_link: PeerLink) -> bool:
    """Tell whether another link has heard the peer since `down_link` timed out."""
    timed_out_at = (down_link.heard_at or peer.heard_since) + down_link.timeout_s
    return any(link.heard_at is not None and link.heard_at > timed_out_at for link in peer.links.values())


def _firewall_hint(inputs: AlarmInput, peer: Peer, down_links: Sequence[str]) -> str:
    """Return a hint about a firewall, naming the ports on which a live node was never heard."""
    ports = []
    for link in inputs.state.config.links:
        if link.id not in down_links or link.type.is_slot:
            continue
        peer_link = peer.links[link.id]
        if peer_link.heard_at is None and not peer_link.error:
            ports.append(str(link.port))
    if not ports:
        return ""
    return f", and never was: a firewall or a switch may stop UDP {', '.join(ports)} on the way here"


def _config_mismatch_alarm(state: NodeState, peer: Peer) -> Alarm:
    extra = sorted(set(peer.table) - set(state.instances))
    if extra and len(state.config.nodes) <= 2 and peer.liveness is Liveness.ALIVE:
        problem = f"{peer.node} has {', '.join(extra)}, which this node does not have, and cannot take over"
        return Alarm("configuration-differs", f"{problem}; there:", "hbmgr status", subject=peer.node)
    if len(state.config.nodes) > 2:
        problem = f"{peer.node} has other files in /etc/opensvc/hb than this node: compare nodes and monitor"
        return Alarm("configuration-differs", f"{problem}, then on both:", "hbmgr reload", subject=peer.node)
    problem = f"{peer.node} has another configuration: compare /etc/opensvc/hb and services on both"
    return Alarm("configuration-differs", f"{problem};", "hbmgr check", subject=peer.node)


def _liveness_alarm(inputs: AlarmInput, peer: Peer) -> Optional[Alarm]:
    refusals = [link.refusal for link in peer.links.values() if link.refused_at is not None]
    peer_links = (link for link in inputs.state.config.links if link.node == peer.node)
    if any(speaks_openha(link, inputs.counters.get(link.id), inputs.now) for link in peer_links):
        return None  # `openha_peer_alarms` raises the alarm for a peer that runs OpenHA
    if refusals and unreadable_until(inputs.state, peer) > inputs.now and peer.liveness is not Liveness.ALIVE:
        if _message_error(inputs, peer.node) in refusals:
            return None  # the key is right: `_unreadable_peer_alarms` raises the alarm
        text = (
            f"heartbeats of {peer.node} arrive, but the key here cannot read them ({refusals[0]}): copy "
            "/etc/opensvc/hb/key from one node to the other, then there:"
        )
        return Alarm("peer-key-differs", text, "hbmgr reload --force")
    if peer.liveness is Liveness.UNKNOWN:
        return _silent_peer_alarm(inputs, peer)
    if peer.liveness is Liveness.NOT_LISTENED:
        return _cannot_listen_alarm(peer)
    if peer.liveness is Liveness.ONE_WAY:
        return _one_way_alarm(inputs, peer)
    if peer.liveness is Liveness.WAITING:
        return _awaited_peer_alarm(inputs, peer)
    return None


def _silent_peer_alarm(inputs: AlarmInput, peer: Peer) -> Alarm:
    has_left = peer.left_until is not None
    if peer.confirmed_dead and has_left:
        text = f"{peer.node} left cleanly, and is known to be off; after the work, type there:"
        return Alarm("peer-left", text, _START_DAEMON)
    if peer.confirmed_dead:
        text = f"{peer.node} is known to be dead: find out why it fell silent (hbmgr events), then boot it"
        return Alarm("peer-dead", text)
    if not peer.heard:
        text = f"{peer.node} was not heard since this daemon started"
        return Alarm("peer-never-heard", f"{text}; if its daemon does not run, type there:", _START_DAEMON)
    if has_left:
        text = f"{peer.node} left cleanly, and takes nothing over until its daemon runs again; type there:"
        return Alarm("peer-left", text, _START_DAEMON)
    text = f"{peer.node} is silent on every link: check its power and networks"
    fence = peer.fence
    if fence is not None and not fence.refusal and fence.due_at > inputs.now:
        wait_text = f"it is powered off in {fence.due_at - inputs.now:.0f} s, not earlier"
        text += f"; {wait_text} ({wait_reason(inputs.state, peer)})"
    return Alarm("peer-silent", f"{text}; there:", _START_DAEMON)


def _cannot_listen_alarm(peer: Peer) -> Alarm:
    errors = "; ".join(f"{link_id}: {link.error}" for link_id, link in peer.links.items() if link.error)
    text = f"{peer.node} is not heard, because this node could not listen{aside(errors)}; look:"
    return Alarm("cannot-listen", text, "hbmgr links")


def _one_way_alarm(inputs: AlarmInput, peer: Peer) -> Alarm:
    sealing_key = dict(list(inputs.problems.keys.items())[:1])
    if sealing_key and accepted_key_ids(peer.key_prints, sealing_key) == ():
        text = f"{peer.node} cannot read this node's heartbeats, because it lacks the newest key"
        return Alarm("peer-lacks-key", f"{text}: copy /etc/opensvc/hb/key there, then there:", "hbmgr reload")
    text = "is heard but does not hear this node: check this node's links and its firewall"
    return Alarm("peer-one-way", f"{peer.node} {text}; look:", "hbmgr links")


def _awaited_peer_alarm(inputs: AlarmInput, peer: Peer) -> Alarm:
    death_proof = fence_proof(inputs.state, peer, inputs.now)
    if death_proof in (ProofState.FENCE, ProofState.FENCING):
        next_step = "its device is asked whether it is off"
    elif death_proof is ProofState.NONE:
        wait_left_s = inputs.state.started_at + inputs.state.config.policies.wait_for_peer_s - inputs.now
        next_step = f"waiting for it for another {max(0.0, wait_left_s):.0f} s"
    else:
        next_step = "its slot tells what may start here"
    text = f"{peer.node} was not heard since this daemon started: {next_step}"
    return Alarm("peer-never-heard", f"{text}; if its daemon does not run, type there:", _START_DAEMON)


def duplicate_name_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report a duplicate node name, this node's or a peer's: both machines and their peers do."""
    state = inputs.state
    name = inputs.state.config.node
    if state.dup_check is not None and state.dup_check.evidence_at is not None:
        message = f"another machine uses the name {name} ({state.dup_check.evidence}), so nothing starts here"
        advice = "rename one of the two; first type there:"
        yield Alarm("duplicate-node", f"{message}: {advice}", _STOP, subject=name)
    elif state.duplicates.seen_at is not None and inputs.now - state.duplicates.seen_at < DUPLICATE_ALARM_S:
        message = f"another machine sends heartbeats as {name}: rename it"
        yield Alarm("duplicate-node", f"{message}; first type there:", _STOP, subject=name)
    for peer in state.peers.values():
        if peer.duplicate_at is not None and inputs.now - peer.duplicate_at < DUPLICATE_ALARM_S:
            message = f"two machines use the name {peer.node}: rename the one that runs nothing"
            yield Alarm("duplicate-node", f"{message}; first type there:", _STOP, subject=peer.node)


def takeovers(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report a takeover that the previously active node did not notice; on both, also after a reset."""
    takeover = inputs.state.takeover
    if takeover is None or inputs.now - takeover.at >= TAKEOVER_ALARM_S:
        return
    ago = f"{inputs.now - takeover.at:.0f} s ago"
    advice = "check the data, and find out why the machine was paused"
    if takeover.was_reset:
        text = f"{takeover.node} had taken over, so this node was reset, and began {ago}: it {DID_NOT_NOTICE}"
    elif takeover.was_our_lease:
        text = f"{takeover.node} had taken over, so what ran here was ended {ago}: this node {DID_NOT_NOTICE}"
    else:
        text = f"{takeover.node} came back {ago}, and still ran what runs here: it was told to end it"
        advice = "check the data, and whether the machine was stalled or its stop took too long"
    yield Alarm("takeover-unnoticed", f"{text}; {advice}", subject=takeover.node)

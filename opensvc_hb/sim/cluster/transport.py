"""The transport of beats from a sender to all listeners, over networks and disks.

Losses and delays on the way are simulated by `network`.
"""

from __future__ import annotations

from dataclasses import replace

from opensvc_hb.core.model.config import Link, LinkType
from opensvc_hb.core.model.events import BeatReceived, BeatRefused, DuplicateNodeDetected, OwnLinkListening
from opensvc_hb.core.model.link_events import REFUSAL_EVENTS_PER_TIMEOUT
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.sim.cluster.disk_threads import watch_own_slot
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.shared_state import Shared

LINK_DELAY_S = 0.001
REPLAYS_MAX = 30


def deliver(shared: Shared, node: str, beat: Beat, with_table: bool) -> None:
    """Send a beat on every link of a node."""
    host = shared.hosts[node]
    if host.pending_relinks:
        return
    host.has_sent_beat, host.reads_own = True, False
    shared.beats.append((shared.now, node, beat))
    shared.on_send(node, beat)
    sent = replace(beat, table=beat.table if with_table else None, claimed_node="")
    for link in host.config.links_from(host.config.node):
        writer = host.writers.get(link.id)
        if writer is not None:
            writer.enqueue(beat, with_table)
            continue
        for listener, other in shared.listeners(node, link.id):
            if other.config.node == link.node:
                _notify_duplicate(shared, other, link, beat.restarting_for_s)
                continue
            if other.openha is not None:
                states = {entry.service: entry.state for entry in beat.table or ()}
                shared.timeline.after(LINK_DELAY_S, other.openha.hear, link.id, states)
            if other.core is None:
                continue
            delays = shared.on_deliver(link.id, listener, sent)
            arriving = replace(sent, table=None) if shared.loses_table(link.id, listener) else sent
            for delay_s in sorted(delays):
                shared.post_after(delay_s, listener, BeatReceived(link.id, arriving))


def send_name_query(shared: Shared, node: str) -> None:
    """Send a node's duplicate name query on its networks, and have it listen on its own links."""
    host = shared.hosts[node]
    links = host.config.links_from(host.config.node)
    if not host.reads_own:
        host.reads_own = True
        for link in links:
            if link.type.is_slot:
                watch_own_slot(shared, host, link)
            elif link.type is LinkType.NET:
                shared.post_after(0.0, host.name, OwnLinkListening(link.id, True))
    for link in links:
        if link.type.is_slot or host.pending_relinks:
            continue
        for listener, other in shared.listeners(node, link.id):
            if other.config.node == link.node:
                _notify_duplicate(shared, other, link)
            elif other.core is not None:
                shared.post_after(LINK_DELAY_S, listener, DuplicateNodeDetected(link.id))


def _notify_duplicate(shared: Shared, other: Host, link: Link, restarting_for_s: float = 0.0) -> None:
    """Tell a listening machine that another machine with its name sends on its link."""
    if other.core is not None and other.reads_own and link.type is LinkType.NET:
        shared.post_after(LINK_DELAY_S, other.name, DuplicateNodeDetected(link.id, restarting_for_s))


def replay_beats(shared: Shared, node: str, listener: str) -> None:
    """Replay to `listener` old beats of a node, up to the sequence in the listener's store."""
    record = shared.hosts[listener].stored.peers.get(node)
    if record is None:
        return
    last_id = (record.incarnation, record.sequence)
    old_beats = [b for _, n, b in shared.beats if n == node and (b.incarnation, b.sequence) <= last_id]
    for index, beat in enumerate(old_beats[-REPLAYS_MAX:]):
        for link in shared.hosts[listener].config.links_from(node):
            if not link.type.is_slot:
                shared.post_after(index * beat.longest_timeout_s / 2, listener, BeatReceived(link.id, beat))


def send_unreadable(shared: Shared, node: str, listener: str, seconds: float) -> None:
    """Deliver unreadable messages in a node's name to `listener` for `seconds`."""
    for link in shared.hosts[listener].config.links_from(node):
        every_s = link.timeout_s / REFUSAL_EVENTS_PER_TIMEOUT
        for index in range(0 if link.type.is_slot else int(seconds / every_s)):
            shared.post_after(index * every_s, listener, BeatRefused(link.id, "of another cluster"))

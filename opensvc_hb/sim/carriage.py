"""The transport of beats from a sender to all listeners, over networks and disks.

Losses and delays on the way are simulated by `network`.
"""

from __future__ import annotations

from dataclasses import replace

from opensvc_hb.core.config import Link, LinkType
from opensvc_hb.core.events import BeatReceived, BeatRefused, NamesakeHeard, OwnLineHeard
from opensvc_hb.core.link_events import REFUSALS_TOLD_PER_TIMEOUT
from opensvc_hb.core.messages import Beat
from opensvc_hb.sim.disk_threads import look_at_own_slot
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.stage import Stage

LINK_DELAY_S = 0.001
ECHOES = 30


def deliver(stage: Stage, node: str, beat: Beat, with_table: bool) -> None:
    """Send a beat on every link of a node."""
    host = stage.hosts[node]
    if host.relinks:
        return
    host.has_spoken, host.listens = True, False
    stage.beats.append((stage.now, node, beat))
    stage.on_send(node, beat)
    said = beat if with_table else replace(beat, table=None)
    if said.claims:
        said = replace(said, claims="")
    for link in host.config.links_from(host.config.node):
        writer = host.writers.get(link.id)
        if writer is not None:
            writer.offer(beat, with_table)
            continue
        for listener, other in stage.hosts.items():
            if listener == node or (link.id, listener) in stage.cuts:
                continue
            if other.config.node == link.node:
                _overhear(stage, other, link, beat.restarting_for_s)
                continue
            if other.openha is not None:
                states = {entry.service: entry.state for entry in beat.table or ()}
                stage.timeline.after(LINK_DELAY_S, other.openha.hear, link.id, states)
            if other.core is None:
                continue
            delays = stage.on_deliver(link.id, listener, said)
            heard = replace(said, table=None) if stage.on_bare(link.id, listener) else said
            for delay_s in sorted(delays):
                stage.later(delay_s, listener, BeatReceived(link.id, heard))


def call(stage: Stage, node: str) -> None:
    """Send a node's duplicate name query on its networks, and have it listen on its own links."""
    host = stage.hosts[node]
    if not host.listens:
        host.listens = True
        _listen_to_own_lines(stage, host)
    for link in host.config.links_from(host.config.node):
        if link.type.is_slot or host.relinks:
            continue
        for listener, other in stage.hosts.items():
            if listener == node or (link.id, listener) in stage.cuts:
                continue
            if other.config.node == link.node:
                _overhear(stage, other, link)
            elif other.core is not None:
                stage.later(LINK_DELAY_S, listener, NamesakeHeard(link.id))


def _overhear(stage: Stage, other: Host, link: Link, restarting_for_s: float = 0.0) -> None:
    """Tell a listening machine that another machine with its name sends on its link."""
    if other.core is not None and other.listens and link.type is LinkType.NET:
        stage.later(LINK_DELAY_S, other.name, NamesakeHeard(link.id, restarting_for_s))


def _listen_to_own_lines(stage: Stage, host: Host) -> None:
    for link in host.config.links_from(host.config.node):
        if link.type.is_slot:
            look_at_own_slot(stage, host, link)
        elif link.type is LinkType.NET:
            stage.later(0.0, host.name, OwnLineHeard(link.id, True))


def echo(stage: Stage, node: str, listener: str) -> None:
    """Replay to `listener` old beats of a node, up to the sequence in the listener's store."""
    known = stage.hosts[listener].stored.peers.get(node)
    if known is None:
        return
    number = (known.incarnation, known.sequence)
    said = [b for _, n, b in stage.beats if n == node and (b.incarnation, b.sequence) <= number]
    for place, beat in enumerate(said[-ECHOES:]):
        for link in stage.hosts[listener].config.links_from(node):
            if not link.type.is_slot:
                stage.later(place * beat.longest_timeout_s / 2, listener, BeatReceived(link.id, beat))


def overhear_copy(stage: Stage, node: str, listener: str, seconds: float) -> None:
    """Deliver unreadable messages in a node's name to `listener` for `seconds`."""
    for link in stage.hosts[listener].config.links_from(node):
        told_s = link.timeout_s / REFUSALS_TOLD_PER_TIMEOUT
        for place in range(0 if link.type.is_slot else int(seconds / told_s)):
            stage.later(place * told_s, listener, BeatRefused(link.id, "of another cluster"))

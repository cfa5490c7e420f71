"""The transport of beats from a sender to all listeners, over networks and disks.

Losses and delays on the way are simulated by `network`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Callable

from opensvc_hb.core.config import Link, LinkType
from opensvc_hb.core.events import BeatReceived, BeatRefused, Event, NamesakeHeard, OwnLineHeard
from opensvc_hb.core.link_events import REFUSALS_TOLD_PER_TIMEOUT
from opensvc_hb.core.messages import Beat
from opensvc_hb.sim.disk_threads import DiskThreads
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.stage import Stage

LINK_DELAY_S = 0.001
ECHOES = 30


class Carriage:
    """Carries the beats of all nodes of a world."""

    # `later`: puts an event into an inbox after a while.
    def __init__(
        self, stage: Stage, later: Callable[[float, str, Event], None], disk_threads: DiskThreads
    ) -> None:
        self._stage = stage
        self._later = later
        self._disk_threads = disk_threads

    def deliver(self, node: str, beat: Beat, with_table: bool) -> None:
        """Send a beat on every link of a node."""
        stage = self._stage
        host = stage.hosts[node]
        if host.relinks:
            return
        host.has_spoken, host.listens = True, False
        stage.beats.append((stage.now, node, beat))
        if stage.on_send is not None:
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
                    self._overhear(other, link, beat.restarting_for_s)
                    continue
                if other.openha is not None:
                    states = {entry.service: entry.state for entry in beat.table or ()}
                    stage.timeline.after(LINK_DELAY_S, other.openha.hear, link.id, states)
                if other.core is None:
                    continue
                delays = frozenset({LINK_DELAY_S})
                if stage.on_deliver is not None:
                    delays = stage.on_deliver(link.id, listener, said)
                heard = said
                if stage.on_bare is not None and stage.on_bare(link.id, listener):
                    heard = replace(said, table=None)
                for delay_s in sorted(delays):
                    self._later(delay_s, listener, BeatReceived(link.id, heard))

    def call(self, node: str) -> None:
        """Send a node's duplicate name query on its networks, and have it listen on its own links."""
        host = self._stage.hosts[node]
        if not host.listens:
            host.listens = True
            self._listen_to_own_lines(host)
        for link in host.config.links_from(host.config.node):
            if link.type.is_slot or host.relinks:
                continue
            for listener, other in self._stage.hosts.items():
                if listener == node or (link.id, listener) in self._stage.cuts:
                    continue
                if other.config.node == link.node:
                    self._overhear(other, link)
                elif other.core is not None:
                    self._later(LINK_DELAY_S, listener, NamesakeHeard(link.id))

    def _overhear(self, other: Host, link: Link, restarting_for_s: float = 0.0) -> None:
        """Tell a listening machine that another machine with its name sends on its link."""
        if other.core is not None and other.listens and link.type is LinkType.NET:
            self._later(LINK_DELAY_S, other.name, NamesakeHeard(link.id, restarting_for_s))

    def _listen_to_own_lines(self, host: Host) -> None:
        for link in host.config.links_from(host.config.node):
            if link.type.is_slot:
                self._disk_threads.look_at_own_slot(host, link)
            elif link.type is LinkType.NET:
                self._later(0.0, host.name, OwnLineHeard(link.id, True))

    def echo(self, node: str, listener: str) -> None:
        """Replay to `listener` old beats of a node, up to the sequence in the listener's store."""
        known = self._stage.hosts[listener].stored.peers.get(node)
        if known is None:
            return
        number = (known.incarnation, known.sequence)
        said = [b for _, n, b in self._stage.beats if n == node and (b.incarnation, b.sequence) <= number]
        for place, beat in enumerate(said[-ECHOES:]):
            for link in self._stage.hosts[listener].config.links_from(node):
                if not link.type.is_slot:
                    self._later(place * beat.longest_timeout_s / 2, listener, BeatReceived(link.id, beat))

    def overhear_copy(self, node: str, listener: str, seconds: float) -> None:
        """Deliver unreadable messages in a node's name to `listener` for `seconds`."""
        for link in self._stage.hosts[listener].config.links_from(node):
            told_s = link.timeout_s / REFUSALS_TOLD_PER_TIMEOUT
            for place in range(0 if link.type.is_slot else int(seconds / told_s)):
                self._later(place * told_s, listener, BeatRefused(link.id, "of another cluster"))

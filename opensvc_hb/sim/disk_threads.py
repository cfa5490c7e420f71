"""The simulated threads that write and read slots, and the disks that they use.

Called by `world` as a daemon begins, by `reloads` where its links are new, by `carriage` while it listens.
"""

from __future__ import annotations

from functools import partial
from operator import contains
from typing import Callable, Optional

from opensvc_hb.core.config import Link
from opensvc_hb.core.events import Event
from opensvc_hb.core.messages import Beat
from opensvc_hb.sim.disks import Disk, Port, Reader, Writer, run_thread
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.stage import Stage
from opensvc_hb.sim.twins import own_slot


def connect(stage: Stage, host: Host) -> None:
    """Start the disk threads of a new daemon, or of one whose links are new."""
    port = _port(stage, host)
    for link in host.config.links:
        if not link.type.is_slot:
            continue
        disk = _disk_of(stage, host, link)
        if link.node == host.config.node:
            host.writers[link.id] = Writer(link, disk, port)
            continue
        record = host.stored.peers.get(link.node)
        floor = record.incarnation if record is not None else 0
        if host.core is not None and link.node in host.core.peers:
            floor = host.core.peers[link.node].incarnation
        is_cut = partial(contains, stage.cuts, (link.id, host.name))
        host.readers[link.id] = Reader(link, disk, port, is_cut, floor)


def look_at_own_slot(stage: Stage, host: Host, link: Link) -> None:
    """Start reading a daemon's own slot for the duplicate name check."""
    run_thread(own_slot(link, _disk_of(stage, host, link), _port(stage, host), lambda: not host.listens))


def promises(stage: Stage, node: str) -> bool:
    """Tell whether a node's slot holds a restart promise; always True for a node without a lease."""
    said = written(stage, node)
    is_leased = node in stage.hosts[node].config.lease_links
    return not is_leased or (said is not None and said.restarting_for_s > 0)


def written(stage: Stage, node: str) -> Optional[Beat]:
    """Return the beat in a node's slot; None if it has no lease, or the slot is torn."""
    host = stage.hosts[node]
    link = host.config.lease_links.get(node)
    content = None if link is None else _disk_of(stage, host, link).slots.get(link.id)
    return content.beat if content is not None else None


def _disk_of(stage: Stage, host: Host, link: Link) -> Disk:
    disk = stage.disks.get((host.name, link.device))
    return stage.disks.setdefault(("", link.device), Disk()) if disk is None else disk


def _port(stage: Stage, host: Host) -> Port:
    """Return the `Port` through which the threads of a host's current links reach its daemon."""
    life, opened = host.life, host.links_opened

    def put(event: Event) -> None:
        if host.life == life and host.links_opened == opened:
            stage.give(host.name, event)

    def when_links_stay(do: Callable[[], None]) -> None:
        if host.links_opened == opened:
            when_running(host, do, life)

    return Port(
        stage.timeline,
        stage.chance,
        host.path,
        put,
        lambda: stage.local(host.name),
        when_links_stay,
        host.clock.lasts,
    )


def when_running(host: Host, do: Callable[[], None], life: Optional[int] = None) -> None:
    """Call `do` now, or when the paused daemon resumes; never if the daemon has exited."""
    if host.core is None or (life is not None and host.life != life):
        return
    if host.paused:
        host.late.append(do)
    else:
        do()

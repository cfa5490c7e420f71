"""The simulated threads that write and read slots, and the disks that they use.

Called by `world` as a daemon begins, by `reloads` where its links are new, by `carriage` while it listens.
"""

from __future__ import annotations

from typing import Callable, Dict, Optional, Tuple

from opensvc_hb.core.config import Link
from opensvc_hb.core.events import Event
from opensvc_hb.core.messages import Beat
from opensvc_hb.sim.disks import Disk, Port, Reader, Writer
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.stage import Stage
from opensvc_hb.sim.twins import OwnSlot


class DiskThreads:
    """The disk threads of all simulated nodes."""

    # `give`: puts an event into a daemon's inbox.
    def __init__(self, stage: Stage, give: Callable[[str, Event], None]) -> None:
        self._stage = stage
        self._give = give
        self._disks: Dict[Tuple[str, str], Disk] = {}

    def share(self, node: str, device: str, disk: Disk) -> None:
        """Map a node's device to `disk`; by default, devices with the same name are one shared disk."""
        self._disks[node, device] = disk

    def connect(self, host: Host) -> None:
        """Start the disk threads of a new daemon, or of one whose links are new."""
        node = host.name
        port = self._port(host)
        for link in host.config.links:
            if not link.type.is_slot:
                continue
            disk = self._disk_of(host, link)
            if link.node == host.config.node:
                host.writers[link.id] = Writer(link, disk, port, self._stage.nature.skips_read_back)
                continue
            record = host.stored.peers.get(link.node)
            floor = record.incarnation if record is not None else 0
            if host.core is not None and link.node in host.core.peers:
                floor = host.core.peers[link.node].incarnation
            host.readers[link.id] = Reader(link, disk, port, port.put, self._is_cut(link.id, node), floor)

    def look_at_own_slot(self, host: Host, link: Link) -> None:
        """Start reading a daemon's own slot for the duplicate name check."""
        OwnSlot(link, self._disk_of(host, link), self._port(host), lambda: not host.listens).look()

    def promises(self, node: str) -> bool:
        """Tell whether a node's slot holds a restart promise; always True for a node without a lease."""
        said = self.written(node)
        is_leased = node in self._stage.hosts[node].config.lease_links
        return not is_leased or (said is not None and said.restarting_for_s > 0)

    def written(self, node: str) -> Optional[Beat]:
        """Return the beat in a node's slot; None if it has no lease, or the slot is torn."""
        host = self._stage.hosts[node]
        link = host.config.lease_links.get(node)
        content = None if link is None else self._disk_of(host, link).slots.get(link.id)
        return content.beat if content is not None else None

    def _disk_of(self, host: Host, link: Link) -> Disk:
        disk = self._disks.get((host.name, link.device))
        return self._disks.setdefault(("", link.device), Disk()) if disk is None else disk

    def _port(self, host: Host) -> Port:
        """Return the `Port` through which the threads of a host's current links reach its daemon."""
        stage, life, opened = self._stage, host.life, host.links_opened

        def put(event: Event) -> None:
            if host.life == life and host.links_opened == opened:
                self._give(host.name, event)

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

    def _is_cut(self, link_id: str, listener: str) -> Callable[[], bool]:
        return lambda: (link_id, listener) in self._stage.cuts


def when_running(host: Host, do: Callable[[], None], life: Optional[int] = None) -> None:
    """Call `do` now, or when the paused daemon resumes; never if the daemon has exited."""
    if host.core is None or (life is not None and host.life != life):
        return
    if host.paused:
        host.late.append(do)
    else:
        do()

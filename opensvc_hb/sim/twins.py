"""A second machine with the name of a node: a clone, or a restored copy, switched on beside the original.

It has the configuration and the store that the original had as it was copied, reaches the same networks and
disk, and is a host of its own: `deb1'` beside deb1. It is in nobody's list of nodes.

While a daemon says nothing, it listens: `OwnSlot` is the thread that looks at its own slot.
"""

from __future__ import annotations

from typing import Callable, Optional

from opensvc_hb.core.config import Link
from opensvc_hb.core.events import NamesakeHeard, OwnLineHeard
from opensvc_hb.core.states import State
from opensvc_hb.sim.disks import READ_PAUSE_MAX_S, READS_PER_TIMEOUT, Content, Disk, Port
from opensvc_hb.sim.stage import Stage

MARK = "'"  # behind the name of the node whose copy a machine is

_EMPTY = Content(b"", None)


def unfound(stage: Stage, service: str) -> bool:
    """Tell whether a clone sends beats for a node whose daemon is silent and has the service FROZEN_START.

    Such a service needs neither a daemon nor a lease, and the clone looks exactly like the node after a
    reboot. A double start is accepted here, because otherwise a rebooted node could not rejoin.
    """
    for name, host in stage.hosts.items():
        copy = stage.hosts.get(name + MARK)
        kept = host.stored.instances.get(service)
        is_frozen = service in host.running and kept is not None and kept.state is State.FROZEN_START
        is_silent = host.core is None or host.paused
        if is_frozen and is_silent and copy is not None and copy.has_spoken:
            return True
    return False


class OwnSlot:
    """Reads the node's own slot until its daemon begins to write there."""

    # `speaks`: whether this daemon does.
    def __init__(self, link: Link, disk: Disk, port: Port, speaks: Callable[[], bool]) -> None:
        self._link = link
        self._disk = disk
        self._port = port
        self._speaks = speaks
        self._pace_s = port.lasts(min(link.timeout_s / READS_PER_TIMEOUT, READ_PAUSE_MAX_S))
        self._works: Optional[bool] = None
        self._seen: Optional[Content] = None

    def look(self) -> None:
        """Read the slot now, and then periodically."""
        self._port.when_running(self._read)

    def _read(self) -> None:
        if self._speaks():
            return
        path = self._port.path
        if path.hangs:
            path.stuck.append(self.look)
            return
        content = self._port.open(self._disk).get(self._link.id, _EMPTY)
        if self._works is not (not path.fails):
            self._works = not path.fails
            self._seen = None
            promise_s = content.beat.restarting_for_s if content.beat is not None and self._works else 0.0
            self._port.put(OwnLineHeard(self._link.id, self._works, promise_s))
        if self._works:
            if self._seen is not None and content != self._seen:
                promise_s = content.beat.restarting_for_s if content.beat is not None else 0.0
                self._port.put(NamesakeHeard(self._link.id, promise_s))
            self._seen = content
        self._port.timeline.after(self._pace_s, self.look)

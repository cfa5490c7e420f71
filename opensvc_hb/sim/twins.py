"""A second machine with the name of a node: a clone, or a restored copy, powered on next to the original.

It has the original's configuration and store as of the copy, reaches the same networks and disk, and is a
host of its own: `deb1'` for deb1. It is in no list of nodes.

During the duplicate name check, `poll_own_slot` is the thread that reads a daemon's own slot.
"""

from __future__ import annotations

from functools import partial
from typing import Callable, Iterator, Optional

from opensvc_hb.core.config import Link
from opensvc_hb.core.events import NamesakeHeard, OwnLineHeard
from opensvc_hb.core.states import State
from opensvc_hb.sim.disks import READ_PAUSE_MAX_S, READS_PER_TIMEOUT, Content, Disk, Port, Wait
from opensvc_hb.sim.stage import Stage

MARK = "'"  # appended to a node's name for its clone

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


def own_slot(link: Link, disk: Disk, port: Port, speaks: Callable[[], bool]) -> Iterator[Wait]:
    """Read the node's own slot now, and then periodically, until its daemon begins to write there."""
    # `is_sending`: tells whether this daemon has begun to send beats.
    pace_s = port.lasts(min(link.timeout_s / READS_PER_TIMEOUT, READ_PAUSE_MAX_S))
    works: Optional[bool] = None
    seen: Optional[Content] = None
    while True:
        yield port.when_running
        if speaks():
            return
        if port.path.hangs:
            yield port.path.stuck.append
            continue
        content = port.open(disk).get(link.id, _EMPTY)
        promise_s = content.beat.restarting_for_s if content.beat is not None else 0.0
        if works is not (not port.path.fails):
            works, seen = not port.path.fails, None
            port.put(OwnLineHeard(link.id, works, promise_s if works else 0.0))
        if works:
            if seen is not None and content != seen:
                port.put(NamesakeHeard(link.id, promise_s))
            seen = content
        yield partial(port.timeline.after, pace_s)

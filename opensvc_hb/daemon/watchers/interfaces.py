"""Which services have an address on an interface that has just lost its link, or got it back?

The peers must learn at once on which node clients can reach these services, or a switch would choose a node
without a cable. The kernel reports each change. Polling would miss a link that returns only briefly, and a
status from that moment would stay in force.

Runs in: a thread of its own.
"""

from __future__ import annotations

import logging
import select
import socket
import threading
from pathlib import Path
from typing import AbstractSet, Callable, Mapping, Optional, Sequence

from opensvc_hb.linux.network import netlink
from opensvc_hb.linux.wakeup import PollableWakeup
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of

log = logging.getLogger("daemon")

HoldingsByService = Mapping[str, Sequence[Holding]]


def services_on(interfaces: Optional[AbstractSet[str]], holdings: HoldingsByService) -> list[str]:
    """Return the svcnames that have an address on one of these interfaces; None stands for all interfaces."""
    svcnames = []
    for svcname, service_holdings in holdings.items():
        used = {address.partition(" on ")[2] for address in names_of(service_holdings, HoldingKind.ADDRESS)}
        if used and (interfaces is None or used & interfaces):
            svcnames.append(svcname)
    return svcnames


def _with_bridges(interfaces: AbstractSet[str]) -> AbstractSet[str]:
    """Add the bridges of these interfaces: a bridge with guests keeps its own link without its cable."""
    return interfaces | {Path(f"/sys/class/net/{name}/master").resolve().name for name in interfaces}


class InterfaceWatch:
    """The thread; it calls `on_change` with the svcnames of the services whose interface has changed."""

    def __init__(
        self, holdings: Callable[[], HoldingsByService], on_change: Callable[[list[str]], None]
    ) -> None:
        self._holdings = holdings
        self._on_change = on_change
        self._closing = PollableWakeup()

    def start(self) -> None:
        """Listen from now on. Call this before the first status, so that no change falls between them."""
        try:
            events = netlink.open_link_events()
        except OSError as error:
            log.warning("a lost link is noticed only at the next status of a service: %s", error)
            return
        threading.Thread(target=self._watch_loop, args=(events,), name="interfaces", daemon=True).start()

    def close(self) -> None:
        self._closing.notify()

    def _watch_loop(self, events: socket.socket) -> None:
        poller = select.poll()
        poller.register(events, select.POLLIN)
        poller.register(self._closing, select.POLLIN)
        with events:
            while self._closing.fileno() not in dict(poller.poll()):
                try:
                    self._report(netlink.changed_links(events))
                except Exception:  # an unexpected error must not end this thread
                    log.exception("a change of an interface was not handled")
        self._closing.close()

    def _report(self, changed: Optional[AbstractSet[str]]) -> None:
        interfaces = None if changed is None else _with_bridges(changed)
        svcnames = services_on(interfaces, self._holdings())
        if svcnames:
            self._on_change(svcnames)

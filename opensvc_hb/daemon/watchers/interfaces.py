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
from typing import AbstractSet, Callable, Mapping, NamedTuple, Optional, Sequence

from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.states import UP
from opensvc_hb.linux.network import netlink
from opensvc_hb.linux.network.uplinks import with_upper_interfaces
from opensvc_hb.linux.wakeup import PollableWakeup
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of

log = logging.getLogger("daemon")

NOT_WATCHED = "a lost link is noticed only at the next status of a service: %s"

HoldingsByService = Mapping[str, Sequence[Holding]]


class Recheck(NamedTuple):
    """A service that is checked again after a change of its interface."""

    svcname: str
    discards_running_check: bool


def services_on(interfaces: Optional[AbstractSet[str]], holdings: HoldingsByService) -> list[str]:
    """Return the svcnames that have an address on one of these interfaces; None stands for all interfaces."""
    svcnames = []
    for svcname, service_holdings in holdings.items():
        used = {address.partition(" on ")[2] for address in names_of(service_holdings, HoldingKind.ADDRESS)}
        if used and (interfaces is None or used & interfaces):
            svcnames.append(svcname)
    return svcnames


def plan_rechecks(svcnames: Sequence[str], state: Optional[NodeState]) -> list[Recheck]:
    """Return the checks in their order: stopped services first, because the peers act on them."""
    running = set()
    if state is not None:
        services = state.config.services
        up_names = [name for name, instance in state.instances.items() if instance.state in UP]
        running = {services[name].svcname for name in up_names if name in services}
    # A running service keeps its current check, or a flapping link could silence its monitor.
    stopped_checks = [Recheck(svcname, True) for svcname in svcnames if svcname not in running]
    running_checks = [Recheck(svcname, False) for svcname in svcnames if svcname in running]
    return stopped_checks + running_checks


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
            log.warning(NOT_WATCHED, error)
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
                    changed = netlink.changed_links(events)
                except OSError as error:
                    # A broken socket stays readable, so this thread would take a processor for ever.
                    log.warning(NOT_WATCHED, error)
                    poller.unregister(events)
                else:
                    self._report(changed)
        self._closing.close()

    def _report(self, changed: Optional[AbstractSet[str]]) -> None:
        try:
            interfaces = None if changed is None else with_upper_interfaces(changed)
            svcnames = services_on(interfaces, self._holdings())
            if svcnames:
                self._on_change(svcnames)
        except Exception:  # an unexpected error must not end this thread
            log.exception("a change of an interface was not handled")

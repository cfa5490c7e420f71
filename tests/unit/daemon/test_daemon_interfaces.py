"""The daemon hears from the kernel which interfaces have changed, and finds their services."""

from __future__ import annotations

import errno
import struct

from opensvc_hb.daemon.watchers.interfaces import services_on
from opensvc_hb.linux.network import netlink
from opensvc_hb.node.ownership import Holding, HoldingKind

NEW_LINK = 16
HOLDINGS = {
    "web": (Holding(HoldingKind.ADDRESS, "192.0.2.10 on eth0"),),
    "mail": (Holding(HoldingKind.ADDRESS, "192.0.2.11 on eth1"),),
    "batch": (Holding(HoldingKind.MOUNT_POINT, "/srv/data on eth0"),),
}


def link_event(name):
    """Return the kernel's message for a changed interface whose name has four letters."""
    body = bytes(16) + struct.pack("=HH8s", 9, netlink.IFLA_IFNAME, name.encode())
    return struct.pack("=IHHII", 16 + len(body), NEW_LINK, 0, 0, 0) + body


class Events:
    """A socket with these datagrams and errors, and nothing after them."""

    def __init__(self, *answers):
        self._answers = [*answers, BlockingIOError()]

    def recv(self, _size, _flags):
        answer = self._answers.pop(0)
        if isinstance(answer, OSError):
            raise answer
        return answer


def test_all_waiting_events_are_read_at_once():
    """A burst of changes causes one check of each service."""
    events = Events(link_event("eth0") + link_event("eth1"), link_event("eth0"))
    assert netlink.changed_links(events) == {"eth0", "eth1"}


def test_change_of_an_interface_concerns_only_services_with_an_address_there():
    """Containers create and remove many interfaces, which must not cause checks of other services."""
    assert services_on({"eth0", "veth12"}, HOLDINGS) == ["web"]
    assert services_on({"veth12"}, HOLDINGS) == []


def test_dropped_events_concern_each_service_with_an_address():
    """If the socket's buffer ran over, any interface may have lost its link."""
    events = Events(OSError(errno.ENOBUFS, "No buffer space available"), link_event("eth0"))
    assert services_on(netlink.changed_links(events), HOLDINGS) == ["web", "mail"]

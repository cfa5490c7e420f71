"""Tells the neighbours where an address is: at once, and again when the network has settled.

An announcement is not acknowledged. A switch port that still learns, or one full queue, loses a whole burst.
So the announcement is repeated after 2 s (RFC 5227, 2.3) and at growing intervals, for as long as spanning
tree may block a port. One small process does that for all addresses of a node, so no start waits. Later, each
status check for the daemon repeats it (`remind`).
A hung node may still answer for an address that was taken over, and neighbours believe the last answer. So an
address is announced for as long as another host answers for it.
"""

from __future__ import annotations

import contextlib
import os
import socket
import time
from pathlib import Path
from typing import Dict, Iterable, List, Optional, Sequence, Tuple

from opensvc_hb.linux.addresses import Address, Interface, Snapshot, TakenAddress, all_notes, read_network
from opensvc_hb.linux.detached import begin_errand, package_folder
from opensvc_hb.linux.locks import lock_now, open_lock
from opensvc_hb.linux.processes import boottime

from ._ears import Ears
from ._frames import ETHERTYPE_ARP, ON_LINK_HOPS, arp_announcements, neighbour_advertisement
from ._probe import PROBE_INTERVAL_S, Probe

ANNOUNCE_COUNT = 3  # one packet may be lost
ANSWERED_WITHIN_S = 0.05  # an address's owner replies sooner than this
AGAIN_AFTER_S = (2.0, 7.0, 15.0, 30.0, 50.0)
_NAPS_S = 2.0  # the longest sleep: a newly added address is announced at most this late
_LOCK = "announcer.lock"
_BEGIN = "import sys; sys.path += sys.argv[1:3]; from ip._announce import main; main(*sys.argv[3:])"


def packet_socket() -> socket.socket:
    """Open the raw socket for `announce`; share it among addresses, because closing takes 10 ms."""
    return socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)


def announce(
    interface: Interface, address: Address, speaker: socket.socket, count: int = ANNOUNCE_COUNT
) -> None:
    """Tell all neighbours that the address is here: gratuitous ARP, or a neighbour advertisement."""
    if interface.is_loopback or not interface.has_arp:
        return
    if address.version == 4:
        for _ in range(count):
            for frame in arp_announcements(interface.mac, address):
                speaker.sendto(frame, (interface.name, ETHERTYPE_ARP))
        return
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6) as sender:
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, ON_LINK_HOPS)
        sender.bind((str(address), 0, 0, interface.index))
        for _ in range(count):
            sender.sendto(neighbour_advertisement(interface.mac, address), ("ff02::1", 0, 0, interface.index))


def announce_later(runtime: str) -> None:
    """Start the process that repeats the announcements of all recorded addresses, unless it runs."""
    lock = _locked(runtime)
    if lock is None:
        return  # the running announcer will find the new record
    try:
        os.set_inheritable(lock, True)  # or each address would start its own process
        folders = [str(Path(__file__).resolve().parents[1]), package_folder()]
        begin_errand(_BEGIN, [*folders, runtime, str(lock)])
    finally:
        os.close(lock)


def due(
    notes: Iterable[TakenAddress], since: float, now: float
) -> Tuple[List[TakenAddress], Optional[float]]:
    """Return the addresses whose announcement fell due between `since` and `now`, and the next due time."""
    here = [taken for taken in notes if taken.is_here]
    moments = [(taken.at + after_s, taken) for taken in here for after_s in AGAIN_AFTER_S]
    later = [at for at, _ in moments if at > now]
    return list(dict.fromkeys(taken for at, taken in moments if since < at <= now)), min(later, default=None)


def main(runtime: str, given: str) -> None:
    """Run the announcing process until nothing is left to announce; `given` is the descriptor of its lock."""
    os.chdir("/")
    lock: Optional[int] = int(given)
    since = boottime()
    next_at: Optional[float] = since
    while next_at is not None:
        lock = _locked(runtime) if lock is None else lock
        if lock is None:
            return
        contested: Tuple[TakenAddress, ...] = ()
        while next_at is not None:
            time.sleep(min(_NAPS_S, max(0.0, next_at - boottime())))
            now = boottime()
            taken, next_at = due(all_notes(runtime), since, now)
            since = now
            contested = _announce_those_here(tuple(dict.fromkeys((*taken, *contested))))
            if contested:
                next_at = boottime() + AGAIN_AFTER_S[0]
        os.close(lock)
        lock = None
        # A process that has just added an address saw the lock, and relies on us.
        _, next_at = due(all_notes(runtime), since, boottime())


def _announce_those_here(several: Sequence[TakenAddress]) -> Tuple[TakenAddress, ...]:
    """Announce the addresses that this node has; return those that another host also answers for."""
    contested: List[TakenAddress] = []
    with contextlib.suppress(OSError):
        network = read_network() if several else Snapshot((), ())
        here = [taken for taken in several if network.place(taken.address, taken.interface) is not None]
        contested += _announce_and_listen(network, here) if here else []
    return tuple(contested)


def _announce_and_listen(network: Snapshot, several: Sequence[TakenAddress]) -> List[TakenAddress]:
    with contextlib.ExitStack() as stack:
        speaker = stack.enter_context(packet_socket())
        probes = _asked(network, several, stack)
        for taken, (interface, _probe) in probes.items():
            with contextlib.suppress(OSError):
                announce(interface, taken.address, speaker)
        time.sleep(PROBE_INTERVAL_S if probes else 0.0)
        return [taken for taken, (_interface, probe) in probes.items() if probe.is_answered()]


def remind(network: Snapshot, several: Sequence[TakenAddress]) -> None:
    """Announce addresses again, except those that another host took over while this node was stalled."""
    here = [taken for taken in several if network.place(taken.address, taken.interface) is not None]
    with contextlib.ExitStack() as stack:
        probes = _asked(network, here, stack)
        if not probes:
            return
        speaker = stack.enter_context(packet_socket())
        time.sleep(ANSWERED_WITHIN_S)
        for taken, (interface, probe) in probes.items():
            if not probe.is_answered():
                announce(interface, taken.address, speaker, count=1)


def _asked(
    network: Snapshot, several: Sequence[TakenAddress], stack: contextlib.ExitStack
) -> Dict[TakenAddress, Tuple[Interface, Probe]]:
    """Send one probe for each address where that is possible; return the probes."""
    own = frozenset(interface.mac for interface in network.interfaces if any(interface.mac))
    all_ears: Dict[Tuple[int, int], Ears] = {}
    probes: Dict[TakenAddress, Tuple[Interface, Probe]] = {}
    for taken in several:
        interface = network.interface(taken.interface)
        if interface is None or not interface.has_arp:
            continue
        place = interface.index, taken.address.version
        with contextlib.suppress(OSError):
            if place not in all_ears:
                all_ears[place] = Ears(interface, taken.address.version)
                stack.callback(all_ears[place].close)
            probes[taken] = interface, Probe(all_ears[place], taken.address, own, pings=False)
            probes[taken][1].send()
    return probes


def _locked(runtime: str) -> Optional[int]:
    """Take the announcer's lock; None if another process holds it. Raises OSError."""
    descriptor = open_lock(Path(runtime, _LOCK))
    if lock_now(descriptor):
        return descriptor
    os.close(descriptor)
    return None

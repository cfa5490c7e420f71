"""All links of this node: a sending thread for each of its own lines, a listening thread for each other line.

A beat goes from `send` to a mailbox (`sender`, `slot_sender`), where the codec seals it, and to a carrier
(`net`, `unicast`, `dio`, `disk`, `etcd`). On the other node a carrier gives it to `listener`, where the codec
opens it, and it becomes an event for the event loop. `link_ends` chooses codecs and threads. Only `close`
waits for a thread.

Runs in: the thread that owns the object; the threads that it starts report by events only.
"""

from __future__ import annotations

from functools import partial
from types import MappingProxyType
from typing import Callable, Collection, Iterable, List, Mapping, Optional, Tuple, Union

from opensvc_hb.core.config import Config, Link, LinkType, Protocol
from opensvc_hb.core.messages import Beat
from opensvc_hb.links.carrier import NATIVE_SHAPE, Carrier, CarrierFormat, SlotCarrier
from opensvc_hb.links.datagram_listener import DatagramListener
from opensvc_hb.links.dio import DioCarrier
from opensvc_hb.links.disk import DiskCarrier
from opensvc_hb.links.documents import Documents
from opensvc_hb.links.etcd_access import NO_ACCESS, Access
from opensvc_hb.links.etcd_memory import Memories
from opensvc_hb.links.keyring import Keyring
from opensvc_hb.links.link_ends import LinkContext, make_listener, make_sender, shape_of
from opensvc_hb.links.link_thread import Clock, LinkCounters, PutEvent
from opensvc_hb.links.listener import Listener, SlotListener
from opensvc_hb.links.net import NetCarrier
from opensvc_hb.links.openha_host import Host, this_host
from opensvc_hb.links.own_lines import own_listener
from opensvc_hb.links.sender import DatagramSender, Offer, Sender
from opensvc_hb.links.slot_sender import SlotSender
from opensvc_hb.links.table_bytes import TableDecoder, TableEncoder
from opensvc_hb.links.unicast import UnicastCarrier
from opensvc_hb.linux.disk_file import DiskFile
from opensvc_hb.linux.processes import boottime

__all__ = ["CARRIERS", "CarrierMaker", "LinkCounters", "Links"]

CarrierMaker = Callable[[Link, bytes, CarrierFormat], Union[Carrier, SlotCarrier]]


def etcd_carriers(
    access: Access, memories: Optional[Memories] = None, config: Optional[Config] = None
) -> Mapping[LinkType, CarrierMaker]:
    """Return the factory of etcd carriers; the etcd module is imported only when it is needed."""
    # `config`: this node's configuration; without it a carrier knows no other link.
    distrust_s = 0.0 if config is None else config.longest_timeout_s
    links = () if config is None else config.links

    def make(link: Link, cluster_tag: bytes, shape: CarrierFormat = NATIVE_SHAPE) -> SlotCarrier:
        from opensvc_hb.links.etcd import EtcdCarrier

        memory = None if memories is None else memories.of(link)
        others = [each.address for each in links if each.device == link.device and each.node != link.node]
        return EtcdCarrier(link, cluster_tag, shape, access, memory, distrust_s, others)

    return {LinkType.ETCD: make}


def disk_carriers(make_file: Callable[[], DiskFile]) -> Mapping[LinkType, CarrierMaker]:
    """Return the factories of disk carriers, by link type."""
    return {
        LinkType.DIO: partial(DioCarrier, make_file=make_file),
        LinkType.DISK: partial(DiskCarrier, make_file=make_file),
    }


# Every link type. A new type needs a carrier, a line here, and a name in the monitor file.
CARRIERS: Mapping[LinkType, CarrierMaker] = MappingProxyType(
    {
        LinkType.NET: NetCarrier,
        LinkType.UNICAST: UnicastCarrier,
        **disk_carriers(DiskFile),
        **etcd_carriers(NO_ACCESS),
    }
)


class Links:
    """The links of one configuration, from `start` to `close`."""

    def __init__(
        self,
        # gives the links, their protocol, this node's name, and the order of its services
        config: Config,
        keyring: Keyring,  # seals and opens the beats
        # the highest incarnation accepted from each node so far: lower ones are replays
        floors: Mapping[str, int],
        put: PutEvent,  # takes every event, at once; called from the links' threads
        clock: Clock,  # seconds of CLOCK_BOOTTIME
        carriers: Mapping[LinkType, CarrierMaker] = CARRIERS,  # the factory for each link type
        # this node as OpenHA packets describe it; None for the machine we run on
        host: Optional[Host] = None,
        # returns why the disk of a link of ours must not be written, "" when it may
        objection: Callable[[Link], str] = lambda _link: "",
        former: Iterable[Link] = (),  # to and from removed nodes: used and counted, but they cause no events
        documents: Optional[Documents] = None,
    ) -> None:
        self._services = tuple(config.services)
        self._host = this_host(config.node) if host is None else host
        self._has_structures = config.protocol is not Protocol.NATIVE
        self._around = LinkContext(
            node=config.node,
            protocol=config.protocol,
            links=config.links,
            keyring=keyring,
            floors=floors,
            host=self._host,
            order=lambda: self._services,
            put=put,
            clock=clock,
            encoder=TableEncoder(),
            decoders={link.node: TableDecoder() for link in config.links},
            documents=documents,
        )
        self._carriers = carriers
        self._own_lines: List[Listener] = []
        self._threads = [self._thread_of(link, self._around) for link in config.links]
        self._listeners = [thread for thread in self._threads if isinstance(thread, Listener)]
        for link in former:
            mute = self._around._replace(put=lambda _event: None, decoders={link.node: TableDecoder()})
            self._threads.append(self._thread_of(link, mute))
        self._senders = [thread for thread in self._threads if isinstance(thread, Sender)]
        for sender in self._senders:
            if sender.link.type.is_disk:
                sender.objection = partial(objection, sender.link)
        self._introduce()

    def _thread_of(self, link: Link, around: LinkContext) -> Union[Sender, Listener]:
        make = make_sender if link.node == around.node else make_listener
        return make(link, self._carrier_of(link), around)

    def _carrier_of(self, link: Link) -> Union[Carrier, SlotCarrier]:
        around = self._around
        shape = shape_of(link, around.protocol, around.links)
        return self._carriers[link.type](link, around.keyring.cluster_tag, shape)

    def start(self) -> None:
        if self._has_structures:
            self._host.start()
        for thread in self._threads:
            thread.start()

    def _introduce(self) -> None:
        """Let heartbeats on a network tell the same node's slot listeners when to expect a write."""
        for listener in self._listeners:
            slots = [
                other
                for other in self._listeners
                if isinstance(other, SlotListener) and other.link.node == listener.link.node
            ]
            if isinstance(listener, DatagramListener) and slots:
                listener.on_beat = partial(_expect, slots)

    def order_services(self, names: Iterable[str]) -> None:
        """Set the order in which this node's services are listed in OpenHA packets."""
        self._services = tuple(names)

    def send(self, beat: Beat, with_table: bool) -> None:
        """Queue a heartbeat on each of our links; it replaces a heartbeat that is not sent yet."""
        self._end_own_lines()
        offer = Offer(beat, with_table, self._around.clock())
        for sender in self._senders:
            sender.offer(offer)

    def call(self, beat: Beat) -> None:
        """Send a duplicate-name probe on our networks; listen on our own links until the next `send`."""
        if not self._own_lines:
            sessions = frozenset(each.session for each in self._senders if isinstance(each, DatagramSender))
            for link in self._around.links:
                carrier = self._carrier_of(link) if link.node == self._around.node else None
                listener = None if carrier is None else own_listener(carrier, self._around, sessions)
                if listener is not None:
                    listener.start()
                    self._own_lines.append(listener)
        offer = Offer(beat, with_table=False, at=self._around.clock())
        for sender in self._senders:
            if isinstance(sender, DatagramSender):
                sender.offer(offer)

    def _end_own_lines(self) -> None:
        for listener in self._own_lines:
            listener.stop()
        self._own_lines = []

    def ask(self, token: int) -> Tuple[str, ...]:
        """Ask every listener for `LinkDrained(token)`; return the ids of the links asked."""
        # A link that hangs does not answer, so the caller needs a time limit.
        for listener in sorted(self._listeners, key=lambda each: not isinstance(each, SlotListener)):
            listener.ask(token)  # slot listeners first: a read of the disk takes the longest
        return tuple(listener.link.id for listener in self._listeners)

    def counters(self) -> Tuple[LinkCounters, ...]:
        """Return the counters of each link, in the order of the monitor file."""
        return tuple(thread.counters for thread in self._threads)

    def give_up(self, link_ids: Collection[str]) -> None:
        """Mark our slots on removed links to be erased when they are closed.

        A node that has not reloaded its files still reads these slots. If it also stopped hearing us, an
        unchanging slot would make it declare us dead.
        """
        for sender in self._senders:
            if isinstance(sender, SlotSender) and sender.link.id in link_ids:
                sender.give_up()

    def close(self, timeout_s: float) -> Tuple[str, ...]:
        """Stop the threads; return the ids of the links whose thread hangs beyond `timeout_s`."""
        # A beat that was queued just before is still sent, unless its link hangs.
        self._end_own_lines()
        for thread in self._threads:
            thread.stop()
        deadline = boottime() + timeout_s
        return tuple(thread.link.id for thread in self._threads if not thread.join(deadline - boottime()))


def _expect(slots: Iterable[SlotListener], beat: Beat) -> None:
    for slot in slots:
        slot.expect(beat)

"""All links of this node: a sending thread for each of its own lines, a listening thread for each other line.

A beat goes from `send` to a mailbox (`sender`, `threads/slot_sender`), where the codec seals it, and to a
carrier (`net`, `unicast`, `dio`, `disk`, `etcd`). On the other node a carrier gives it to `listener`, where
the codec opens it, and it becomes an event for the event loop. `threads/factory` chooses codecs and threads.
Only `close` waits for a thread.

Runs in: the thread that owns the object; the threads that it starts report by events only.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial

from opensvc_hb.core.model.config import Config, Link, LinkType, Protocol
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.core.model.replace import replace
from opensvc_hb.links.carrier import NATIVE_FORMAT, CarrierFormat, PreparedSlot, SlotCarrier
from opensvc_hb.links.disk.carrier import DiskCarrier
from opensvc_hb.links.disk.dio import DioCarrier
from opensvc_hb.links.etcd.credentials import NO_ACCESS, Access
from opensvc_hb.links.etcd.identity import EtcdIdentities
from opensvc_hb.links.network.datagram import DatagramCarrier
from opensvc_hb.links.network.multicast import MulticastCarrier
from opensvc_hb.links.network.unicast import UnicastCarrier
from opensvc_hb.links.openha.host import Host, this_host
from opensvc_hb.links.threads.base import Clock, LinkCounters, PutEvent
from opensvc_hb.links.threads.datagram_listener import DatagramListener
from opensvc_hb.links.threads.duplicate_listener import own_listener
from opensvc_hb.links.threads.factory import (
    WRITER_MARK,
    LinkContext,
    carrier_format,
    make_listener,
    make_sender,
    seal_slot,
)
from opensvc_hb.links.threads.listener import Listener, SlotListener
from opensvc_hb.links.threads.sender import DatagramSender, OutgoingBeat, Sender
from opensvc_hb.links.threads.slot_sender import SlotSender
from opensvc_hb.links.wire.documents import Documents
from opensvc_hb.links.wire.keyring import Keyring
from opensvc_hb.links.wire.table import TableDecoder, TableEncoder
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.storage.disk_file import DiskFile

__all__ = ["CARRIERS", "CarrierFactory", "LinkCounters", "Links"]

CarrierFactory = Callable[[Link, bytes, CarrierFormat], DatagramCarrier | SlotCarrier]


def etcd_carriers(
    access: Access, identities: EtcdIdentities | None = None, config: Config | None = None
) -> Mapping[LinkType, CarrierFactory]:
    """Return the factory of etcd carriers; the etcd module is imported only when it is needed."""
    # `config` supplies the other nodes' etcd keys and the longest timeout; with None both are unknown.
    distrust_s = 0.0 if config is None else config.longest_timeout_s
    links = () if config is None else config.links
    served_links: set[str] = set()  # a further carrier of such a link only listens for a duplicate node

    def make_etcd(link: Link, cluster_tag: bytes, wire_format: CarrierFormat = NATIVE_FORMAT) -> SlotCarrier:
        from opensvc_hb.links.etcd.carrier import EtcdCarrier

        identity = None if identities is None else identities.for_link(link, link.id not in served_links)
        served_links.add(link.id)
        peer_keys = [lnk.address for lnk in links if lnk.device == link.device and lnk.node != link.node]
        return EtcdCarrier(link, cluster_tag, wire_format, access, identity, distrust_s, peer_keys)

    return {LinkType.ETCD: make_etcd}


def disk_carriers(make_file: Callable[[], DiskFile]) -> Mapping[LinkType, CarrierFactory]:
    """Return the factories of disk carriers, by link type."""
    return {
        LinkType.DIO: partial(DioCarrier, make_file=make_file),
        LinkType.DISK: partial(DiskCarrier, make_file=make_file),
    }


# Every link type. A new type needs a carrier, a line here, and a member of `LinkType`.
CARRIERS: Mapping[LinkType, CarrierFactory] = {
    LinkType.NET: MulticastCarrier,
    LinkType.UNICAST: UnicastCarrier,
    **disk_carriers(DiskFile),
    **etcd_carriers(NO_ACCESS),
}


class Links:
    """The links of one configuration, from `start` to `close`."""

    def __init__(
        self,
        # supplies the links, their protocol, this node's name, and the order of its services
        config: Config,
        keyring: Keyring,  # the keys that encrypt and decrypt heartbeats
        # the highest incarnation accepted from each node so far: lower ones are replays
        floors: Mapping[str, int],
        put: PutEvent,  # gets every event, without blocking; called from the links' threads
        clock: Clock,  # seconds of CLOCK_BOOTTIME
        carriers: Mapping[LinkType, CarrierFactory] = CARRIERS,  # the factory for each link type
        # this node as OpenHA packets describe it; None for the machine we run on
        host: Host | None = None,
        # returns why the disk of a link of ours must not be written, "" when it may
        veto: Callable[[Link], str] = lambda _link: "",
        former: Iterable[Link] = (),  # links with removed nodes; they run, but send the core no events
        documents: Sequence[Documents] = (),
    ) -> None:
        self.longest_timeout_s = config.longest_timeout_s
        self._service_order = tuple(config.services)
        self._host = this_host(config.node) if host is None else host
        self._lease_link = config.lease_links.get(config.node)
        self._sealed: tuple[Beat, bytes] | None = None  # the last beat of `prepare_write`, with its slot
        self._uses_openha = config.protocol is not Protocol.NATIVE
        self._context = LinkContext(
            node=config.node,
            protocol=config.protocol,
            links=config.links,
            keyring=keyring,
            min_incarnations=floors,
            host=self._host,
            service_order=lambda: self._service_order,
            put=put,
            clock=clock,
            encoder=TableEncoder(),
            decoders={link.node: TableDecoder() for link in config.links},
            documents=documents,
        )
        self._carrier_factories = carriers
        self._duplicate_listeners: list[Listener] = []
        self._threads = [self._make_thread(link, self._context) for link in config.links]
        self._listeners = [thread for thread in self._threads if isinstance(thread, Listener)]
        for link in former:
            own_decoders = {link.node: TableDecoder()}
            muted_context = self._context._replace(put=lambda _event: None, decoders=own_decoders)
            self._threads.append(self._make_thread(link, muted_context))
        self._senders = [thread for thread in self._threads if isinstance(thread, Sender)]
        for sender in self._senders:
            if sender.link.type.is_disk:
                sender.veto = partial(veto, sender.link)
        self._connect_slot_listeners()

    def _make_thread(self, link: Link, context: LinkContext) -> Sender | Listener:
        make_thread = make_sender if link.node == context.node else make_listener
        return make_thread(link, self._make_carrier(link), context)

    def _make_carrier(self, link: Link) -> DatagramCarrier | SlotCarrier:
        context = self._context
        wire_format = carrier_format(link, context.protocol, context.links)
        return self._carrier_factories[link.type](link, context.keyring.cluster_tag, wire_format)

    def start(self) -> None:
        if self._uses_openha:
            self._host.start()
        for thread in self._threads:
            thread.start()

    def _connect_slot_listeners(self) -> None:
        """Let heartbeats on a network tell the same node's slot listeners when to expect a write."""
        slot_listeners = [listener for listener in self._listeners if isinstance(listener, SlotListener)]
        for listener in self._listeners:
            peer_slot_listeners = [other for other in slot_listeners if other.link.node == listener.link.node]
            if isinstance(listener, DatagramListener) and peer_slot_listeners:
                listener.on_beat = partial(_expect_write, peer_slot_listeners)

    def order_services(self, service_names: Iterable[str]) -> None:
        """Set the order in which this node's services are listed in OpenHA packets."""
        self._service_order = tuple(service_names)

    def send(self, beat: Beat, with_table: bool) -> None:
        """Queue a heartbeat on each of our links; it replaces a heartbeat that is not sent yet."""
        self._stop_duplicate_listeners()
        outgoing_beat = OutgoingBeat(beat, with_table, self._context.clock())
        for sender in self._senders:
            sender.enqueue(outgoing_beat)

    def prepare_write(self, beat: Beat) -> PreparedSlot | None:
        """Return a beat as a write to the slot of our lease; None if no other process may write there."""
        for sender in self._senders:
            if isinstance(sender, SlotSender) and sender.link == self._lease_link:
                if self._sealed is None or self._sealed[0] != beat:
                    self._sealed = (beat, seal_slot(beat, sender.slot, self._context))
                return sender.slot.prepare_write(self._sealed[1], WRITER_MARK)
        return None

    def send_name_query(self, beat: Beat) -> None:
        """Send a duplicate-name probe on our networks; listen on our own links until the next `send`."""
        if not self._duplicate_listeners:
            sessions = frozenset(tx.session for tx in self._senders if isinstance(tx, DatagramSender))
            for link in self._context.links:
                carrier = self._make_carrier(link) if link.node == self._context.node else None
                listener = None if carrier is None else own_listener(carrier, self._context, sessions)
                if listener is not None:
                    listener.start()
                    self._duplicate_listeners.append(listener)
        outgoing_beat = OutgoingBeat(beat, with_table=False, queued_at=self._context.clock())
        for sender in self._senders:
            if isinstance(sender, DatagramSender):
                sender.enqueue(outgoing_beat)

    def _stop_duplicate_listeners(self) -> None:
        for listener in self._duplicate_listeners:
            listener.stop()
        self._duplicate_listeners = []

    def drain(self, drain_token: int) -> tuple[str, ...]:
        """Ask every listener for `LinkDrained(token)`; return the ids of the links asked."""
        # A link that hangs never answers, so the caller needs a time limit.
        for listener in sorted(self._listeners, key=lambda thread: not isinstance(thread, SlotListener)):
            listener.drain(drain_token)  # slot listeners first: a read of the disk takes the longest
        return tuple(listener.link.id for listener in self._listeners)

    def counters(self) -> tuple[LinkCounters, ...]:
        """Return the counters of each link, in the order of the monitor file."""
        return tuple(map(self._counters_of, self._threads))

    def _counters_of(self, thread: Sender | Listener) -> LinkCounters:
        """Return a thread's counters, with the faults of the messages that all links of its node share."""
        if isinstance(thread, Sender):
            return replace(thread.counters, message_error=self._context.encoder.error)
        if any(thread.link.node in documents.unreadable for documents in self._context.documents):
            error = thread.counters.message_error or "a report in its heartbeats has an unknown form"
            return replace(thread.counters, message_error=error)
        return thread.counters

    def erase_later(self, link_ids: Collection[str]) -> None:
        """Mark our slots on removed links to be erased when they are closed.

        A node that has not reloaded its files still reads these slots. If it also stopped hearing us, an
        unchanging slot would make it declare us dead.
        """
        for sender in self._senders:
            if isinstance(sender, SlotSender) and sender.link.id in link_ids:
                sender.erase_on_close()

    def close(self, timeout_s: float) -> tuple[str, ...]:
        """Stop the threads; return the ids of the links whose thread hangs beyond `timeout_s`."""
        # A beat that was queued just before is still sent, unless its link hangs.
        self._stop_duplicate_listeners()
        for thread in self._threads:
            thread.stop()
        deadline = boottime() + timeout_s
        return tuple(thread.link.id for thread in self._threads if not thread.join(deadline - boottime()))


def _expect_write(slot_listeners: Iterable[SlotListener], beat: Beat) -> None:
    for listener in slot_listeners:
        listener.expect(beat)

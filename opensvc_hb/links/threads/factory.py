"""Chooses the thread, carrier and codec for a line of the monitor file.

Three formats (`Protocol`) and two kinds of link make six pairs of sender and listener; only this module looks
at the protocol. If a disk's slots are too close for a native slot after the OpenHA packet, `both` sends only
the packet on that line.

Pure, except that threads are created (not started); called by `manager`.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from opensvc_hb.core.model.config import Link, LinkType, Protocol
from opensvc_hb.core.model.messages import Beat, link_tag
from opensvc_hb.links.carrier import NATIVE_FORMAT, CarrierFormat, SlotCarrier
from opensvc_hb.links.network.datagram import DatagramCarrier
from opensvc_hb.links.openha import packet
from opensvc_hb.links.openha.codec import NativeReader, OpenHaReader, OpenHaSealer, OpenHaWriter, ServiceOrder
from opensvc_hb.links.openha.host import Host
from opensvc_hb.links.openha.limits import has_native_slot, slot_blocks, slot_extent
from opensvc_hb.links.openha.slot_watch import OpenHaSlotWatch
from opensvc_hb.links.threads.base import Clock, PutEvent
from opensvc_hb.links.threads.datagram_listener import DatagramListener
from opensvc_hb.links.threads.listener import Listener, SlotListener
from opensvc_hb.links.threads.sender import AnySealer, DatagramSender, Sender
from opensvc_hb.links.threads.slot_sender import OpenHaSlotSender, SlotSender, lease_block_of
from opensvc_hb.links.threads.slot_watch import SlotWatch
from opensvc_hb.links.wire.codec import Opener, Sealer
from opensvc_hb.links.wire.documents import Documents
from opensvc_hb.links.wire.keyring import Keyring
from opensvc_hb.links.wire.lease_block import WRITER_FIELDS, LeaseSeal
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES, LEASE_BLOCK_INDEX, encode_slot
from opensvc_hb.links.wire.table import TableDecoder, TableEncoder

_LEASE_START = LEASE_BLOCK_INDEX * BLOCK_BYTES
# The part that is the same in each slot that one daemon writes.
WRITER_MARK = slice(_LEASE_START + WRITER_FIELDS.start, _LEASE_START + WRITER_FIELDS.stop)


class LinkContext(NamedTuple):
    """What all ends of one node share."""

    node: str  # this node
    protocol: Protocol
    links: Sequence[Link]  # all links of the monitor file
    keyring: Keyring
    min_incarnations: Mapping[str, int]  # the highest incarnation accepted from each node so far
    host: Host  # this node as OpenHA packets describe it
    service_order: ServiceOrder  # names of our services, in file order
    put: PutEvent
    clock: Clock
    encoder: TableEncoder  # encodes this node's table of service states
    decoders: Mapping[str, TableDecoder]  # by peer: decodes its table of service states
    documents: Sequence[Documents] = ()


def carrier_format(link: Link, protocol: Protocol, links: Sequence[Link]) -> CarrierFormat:
    """Return the format that a link's carrier must support under this protocol."""
    if link.type.is_disk:
        same_disk_links = [other for other in links if other.type.is_disk and other.device == link.device]
        other_slots = tuple(slot_extent(other, protocol, links) for other in same_disk_links if other != link)
        return CarrierFormat(slot_blocks=slot_blocks(link, protocol, links), neighbour_slots=other_slots)
    if protocol is Protocol.NATIVE or link.type.is_slot:
        return NATIVE_FORMAT
    return CarrierFormat(sends_from_port=link.type is LinkType.NET, accepts_openha=True)


def make_sender(link: Link, carrier: DatagramCarrier | SlotCarrier, context: LinkContext) -> Sender:
    """Return the sender for one of this node's links."""
    put_event = context.put
    clock = context.clock
    is_native = context.protocol is Protocol.NATIVE
    writer = OpenHaWriter(link, context.host, context.service_order)
    sealer = None
    if is_native or _carries_native_beats(link, context):
        sealer = Sealer(context.keyring, context.node, link.id, None, context.encoder, context.documents)
    if not isinstance(carrier, SlotCarrier):
        any_sealer: AnySealer = sealer if is_native and sealer is not None else OpenHaSealer(writer, sealer)
        return DatagramSender(carrier, any_sealer, put_event, clock)

    def make_openha_slot(beat: Beat) -> bytes:
        return packet.encode_slot(writer.packet(beat))

    if sealer is None:
        return OpenHaSlotSender(carrier, make_openha_slot, put_event, clock)
    make_slot_prefix = make_openha_slot if link.type.is_disk and not is_native else lambda _beat: b""
    return SlotSender(carrier, sealer, _make_lease_seal(link, context), put_event, clock, make_slot_prefix)


def seal_slot(beat: Beat, carrier: SlotCarrier, context: LinkContext) -> bytes:
    """Return the content of a slot that has this beat, without its table."""
    sealer = Sealer(context.keyring, context.node, carrier.link.id)
    datagram = sealer.seal(beat, with_table=False, limit_bytes=carrier.max_bytes, most=1)[0]
    lease_block = _make_lease_seal(carrier.link, context).encode(lease_block_of(beat, 1), datagram)
    return encode_slot(datagram, carrier.cluster_tag, lease_block)


def make_listener(link: Link, carrier: DatagramCarrier | SlotCarrier, ctx: LinkContext) -> Listener:
    """Return the listener for a link of another node."""
    put_event = ctx.put
    clock = ctx.clock
    opener: Opener | None = None
    if ctx.protocol is not Protocol.OPENHA:
        table_decoder = ctx.decoders[link.node]
        opener = Opener(ctx.keyring, link, ctx.min_incarnations, ctx.node, table_decoder, ctx.documents)
    if ctx.protocol is Protocol.NATIVE or link.type is LinkType.ETCD:
        assert opener is not None, "no line of etcd goes with the C program's format alone"
        if isinstance(carrier, SlotCarrier):
            return SlotListener(carrier, NativeReader(opener), _make_slot_watch(link, ctx), put_event, clock)
        return DatagramListener(carrier, NativeReader(opener), put_event, clock)
    reader = OpenHaReader(link, ctx.node, opener)
    if not isinstance(carrier, SlotCarrier):
        return DatagramListener(carrier, reader, put_event, clock)
    slot_watch = _make_slot_watch(link, ctx) if _carries_native_beats(link, ctx) else None
    openha_watch = OpenHaSlotWatch(reader, link.timeout_s)
    return SlotListener(carrier, reader, slot_watch, put_event, clock, openha_watch)


def _carries_native_beats(link: Link, context: LinkContext) -> bool:
    if context.protocol is not Protocol.BOTH:
        return False
    return not link.type.is_disk or has_native_slot(link, context.links)


def _make_slot_watch(link: Link, context: LinkContext) -> SlotWatch:
    min_incarnation = context.min_incarnations.get(link.node, 0)
    return SlotWatch(_make_lease_seal(link, context), context.keyring.cluster_tag, min_incarnation)


def _make_lease_seal(link: Link, context: LinkContext) -> LeaseSeal:
    return LeaseSeal(context.keyring, link.node, link_tag(link.id))

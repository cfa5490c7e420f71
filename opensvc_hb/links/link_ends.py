"""Which thread, carrier and codec does a line of the monitor file get?

Three formats (`Protocol`) and two kinds of link make six pairs of sender and listener; only this module looks
at the protocol. If a disk's slots are too close for a native slot after the OpenHA packet, `both` sends only
the packet on that line.

Pure, except that threads are created (not started); called by `base`.
"""

from __future__ import annotations

from typing import Mapping, NamedTuple, Optional, Sequence, Union

from opensvc_hb.core.config import Link, LinkType, Protocol
from opensvc_hb.core.messages import Beat, link_tag
from opensvc_hb.links import openha_packet
from opensvc_hb.links.carrier import NATIVE_SHAPE, Carrier, CarrierFormat, SlotCarrier
from opensvc_hb.links.codec_native import Opener, Sealer
from opensvc_hb.links.codec_openha import (
    NativeReader,
    ServiceOrder,
    StructureReader,
    StructureSealer,
    StructureWriter,
)
from opensvc_hb.links.datagram_listener import DatagramListener
from opensvc_hb.links.documents import Documents
from opensvc_hb.links.keyring import Keyring
from opensvc_hb.links.lease_block import LeaseSeal
from opensvc_hb.links.link_thread import Clock, PutEvent
from opensvc_hb.links.listener import Listener, SlotListener
from opensvc_hb.links.openha_host import Host
from opensvc_hb.links.openha_limits import has_native_slot, slot_blocks, slot_extent
from opensvc_hb.links.sender import DatagramSender, Sealing, Sender
from opensvc_hb.links.slot_sender import SlotSender, StructureSlotSender
from opensvc_hb.links.slot_watch import SlotWatch
from opensvc_hb.links.structure_watch import StructureWatch
from opensvc_hb.links.table_bytes import TableDecoder, TableEncoder


class LinkContext(NamedTuple):
    """What all ends of one node share."""

    node: str  # this node
    protocol: Protocol
    links: Sequence[Link]  # the monitor file
    keyring: Keyring
    floors: Mapping[str, int]  # the highest incarnation accepted from each node so far
    host: Host  # this node as OpenHA packets describe it
    order: ServiceOrder  # names of our services, in file order
    put: PutEvent
    clock: Clock
    encoder: TableEncoder  # encodes our tables
    decoders: Mapping[str, TableDecoder]  # decode each peer's tables
    documents: Optional[Documents] = None


def shape_of(link: Link, protocol: Protocol, links: Sequence[Link]) -> CarrierFormat:
    """Return the format that a link's carrier must support under this protocol."""
    if link.type.is_disk:
        others = [other for other in links if other.type.is_disk and other.device == link.device]
        neighbours = tuple(slot_extent(other, protocol, links) for other in others if other != link)
        return CarrierFormat(slot_blocks=slot_blocks(link, protocol, links), neighbours=neighbours)
    if protocol is Protocol.NATIVE or link.type.is_slot:
        return NATIVE_SHAPE
    return CarrierFormat(has_own_port=link.type is LinkType.NET, has_structures=True)


def make_sender(link: Link, carrier: Union[Carrier, SlotCarrier], around: LinkContext) -> Sender:
    """Return the sender for one of this node's links."""
    put, clock = around.put, around.clock
    is_native = around.protocol is Protocol.NATIVE
    writer = StructureWriter(link, around.host, around.order)
    sealer = None
    if is_native or _carries_native(link, around):
        sealer = Sealer(around.keyring, around.node, link.id, None, around.encoder, around.documents)
    if not isinstance(carrier, SlotCarrier):
        sealing: Sealing = sealer if is_native and sealer is not None else StructureSealer(writer, sealer)
        return DatagramSender(carrier, sealing, put, clock)

    def structure_slot(beat: Beat) -> bytes:
        return openha_packet.encode_slot(writer.structure(beat))

    if sealer is None:
        return StructureSlotSender(carrier, structure_slot, put, clock)
    if is_native or not link.type.is_disk:
        return SlotSender(carrier, sealer, _lease_seal(link, around), put, clock)
    return SlotSender(carrier, sealer, _lease_seal(link, around), put, clock, before=structure_slot)


def make_listener(link: Link, carrier: Union[Carrier, SlotCarrier], around: LinkContext) -> Listener:
    """Return the listener for a link of another node."""
    put, clock = around.put, around.clock
    opener: Optional[Opener] = None
    if around.protocol is not Protocol.OPENHA:
        tables = around.decoders[link.node]
        opener = Opener(around.keyring, link, around.floors, around.node, tables, around.documents)
    if around.protocol is Protocol.NATIVE or link.type is LinkType.ETCD:
        assert opener is not None, "no line of etcd goes with the C program's format alone"
        if isinstance(carrier, SlotCarrier):
            return SlotListener(carrier, NativeReader(opener), _slot_watch(link, around), put, clock)
        return DatagramListener(carrier, NativeReader(opener), put, clock)
    reader = StructureReader(link, around.node, opener)
    if not isinstance(carrier, SlotCarrier):
        return DatagramListener(carrier, reader, put, clock)
    watch = _slot_watch(link, around) if _carries_native(link, around) else None
    structures = StructureWatch(reader, link.timeout_s)
    return SlotListener(carrier, reader, watch, put, clock, structures)


def _carries_native(link: Link, around: LinkContext) -> bool:
    if around.protocol is not Protocol.BOTH:
        return False
    return not link.type.is_disk or has_native_slot(link, around.links)


def _slot_watch(link: Link, around: LinkContext) -> SlotWatch:
    floor = around.floors.get(link.node, 0)
    return SlotWatch(_lease_seal(link, around), around.keyring.cluster_tag, floor)


def _lease_seal(link: Link, around: LinkContext) -> LeaseSeal:
    return LeaseSeal(around.keyring, link.node, link_tag(link.id))

"""Defines a link type: it carries sealed datagrams (`network/datagram.py`), or keeps a slot (`SlotCarrier`).

Its few methods open, read, write and close. A carrier knows nothing of the contents. It raises `OSError` with
a text for people; the loops report it, close the carrier, and open it again later.

Runs in: the thread of one link.
"""

import enum
from abc import ABC, abstractmethod
from dataclasses import dataclass

from opensvc_hb.core.model.config import Link
from opensvc_hb.links.wire.codec import DATAGRAM_MAX_BYTES
from opensvc_hb.links.wire.prepared_put import PreparedPut
from opensvc_hb.links.wire.sectors import Extent
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES, SLOT_BLOCKS, SLOT_DATA_BYTES
from opensvc_hb.linux.storage.prepared_write import PreparedWrite

PreparedSlot = PreparedWrite | PreparedPut

READS_PER_TIMEOUT = 20
READ_PAUSE_MAX_S = 0.25


class LinkRole(enum.Enum):
    """Which end of a link this node is."""

    SENDER = "sender"
    LISTENER = "listener"


@dataclass(frozen=True)
class Received:
    """A sealed datagram that arrived."""

    datagram: bytes
    # True if the content was already there at our first read. It does not prove that the sender is alive now,
    # so it is remembered, but never counts as a heartbeat.
    is_baseline: bool = False
    age_s: float = 0.0  # seconds between its arrival on this node and the read; 0 if unknown


class ForeignKind(enum.Flag):
    """Kinds of foreign datagrams that can be dropped in addition to plain junk."""

    NONE = 0
    # A heartbeat with this link's tag and node name, but another cluster's tag: the sender has another key.
    DUPLICATE_NODE = enum.auto()
    OPENHA_PACKET = enum.auto()  # an OpenHA packet, on a link that accepts only native beats


@dataclass(frozen=True)
class CarrierFormat:
    """What the heartbeat format requires of a carrier; the defaults are for native heartbeats."""

    # the slot's size in disk blocks, all of which are read and written at once
    slot_blocks: int = SLOT_BLOCKS
    neighbour_slots: tuple[Extent, ...] = ()  # the other slots of the same device
    sends_from_port: bool = False  # a multicast sender uses the destination port as its source port
    accepts_openha: bool = False  # OpenHA packets are accepted


NATIVE_FORMAT = CarrierFormat()


class LinkEnd(ABC):
    """One end of one link, of either kind."""

    max_bytes = DATAGRAM_MAX_BYTES  # the longest datagram that fits

    note = ""  # a remark on the link's state, shown by `hbmgr links`

    # `link`: the line of the monitor file. `cluster_tag`: 8 bytes naming our cluster, for carriers that
    # inspect content. `wire_format`: the requirements of the heartbeat format.
    def __init__(self, link: Link, cluster_tag: bytes, wire_format: CarrierFormat = NATIVE_FORMAT) -> None:
        self.link = link
        self.cluster_tag = cluster_tag
        self.wire_format = wire_format

    @abstractmethod
    def open(self, role: LinkRole) -> None:
        """Get ready to send, or to listen; raises OSError."""

    @abstractmethod
    def close(self) -> None:
        """Release all resources; may be called at any time, and more than once."""


class SlotCarrier(LinkEnd):
    """A link end that holds one slot, which is always read and written whole.

    A sender also reads the slot, to verify its writes.
    """

    max_bytes = SLOT_DATA_BYTES

    # Most disks have a heartbeat in the slot within `write_delay_s` after the same heartbeat arrived over a
    # network. So the slot is read then, and its content is dated by that arrival (`core/lease/arrival`). If
    # the write has not landed, the read is repeated with doubling pauses for up to `late_write_max_s`. After
    # that, the next regular read finds the write.
    write_delay_s = 0.004

    late_write_max_s = 0.016

    def __init__(self, link: Link, cluster_tag: bytes, wire_format: CarrierFormat = NATIVE_FORMAT) -> None:
        super().__init__(link, cluster_tag, wire_format)
        self.slot_bytes = wire_format.slot_blocks * BLOCK_BYTES
        # The interval at which a listener reads the slot.
        self.reads_every_s = min(link.timeout_s / READS_PER_TIMEOUT, READ_PAUSE_MAX_S)
        # Each fragment of the service table stays in the slot for two read intervals, so all readers see it.
        self.fragment_pause_s = 2 * self.reads_every_s

    @abstractmethod
    def read(self) -> bytes:
        """Read the whole slot from the disk, bypassing all caches; raises OSError."""

    @abstractmethod
    def write(self, slot_content: bytes) -> None:
        """Write the slot, and return only when other nodes can read the new content; raises OSError."""

    def prepare_write(self, slot_content: bytes, mark: slice) -> PreparedSlot | None:
        """Return a write of the slot for the guardian; None if there is none. Runs in: any thread."""
        # `mark` is the part of the content that the slot must have already.
        return None

    def check_writable(self) -> None:
        """Raise OSError if a write would be refused, as far as that can be checked without writing."""

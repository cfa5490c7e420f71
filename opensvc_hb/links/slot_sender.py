"""The sender of a disk slot: each beat is a write, and each write is read back.

After the write the slot is read past every cache and compared: only then `SlotWritten` follows, from which
the core counts the lease. It counts from before the beat was offered to any link, so that a node which hears
that beat on a network knows the lease's age.

A path is read before its first write, because the slot remembers this node's lives even if its store does
not. A beat below the slot's is not written, since no reader would accept it; the core learns of it
(`SlotFound`) and takes a higher incarnation.

If the slot is empty although this daemon wrote it before, the name leads to another disk, which other nodes
may not see. Only the next daemon writes there.

A long table goes in pieces, one with each write. Each piece stays until the slowest reader has seen it.

Runs in: the sending thread of one link.
"""

from __future__ import annotations

import errno
from dataclasses import dataclass, replace
from typing import Callable, Optional, Tuple

from opensvc_hb.core.events import NamesakeHeard, SlotFound, SlotWritten
from opensvc_hb.core.messages import Beat, LeaseBlock, Table
from opensvc_hb.links.carrier import SlotCarrier
from opensvc_hb.links.codec_native import Sealer
from opensvc_hb.links.lease_block import LeaseSeal, NoLease
from opensvc_hb.links.link_thread import LOG, Clock, PutEvent, reason_of
from opensvc_hb.links.sender import Offer, Sender
from opensvc_hb.links.slot import SLOT_BYTES, SlotProblem, decode_slot, encode_slot

_WRITES_PER_S = 1_000_000


@dataclass(frozen=True)
class _Piece:
    """The piece of a table that is in the slot now, or is the first to be written."""

    # table, digest: the table being written; later beats with the same digest continue it
    table: Table
    digest: bytes
    start: int = 0  # where the piece starts
    next_start: int = 0  # where the next piece starts; 0 for the last, and until this one is written
    since: Optional[float] = None  # when the piece was first written; None until then
    is_wanted_again: bool = False  # the table was requested again while its pieces were being written


def write_and_read_back(path: SlotCarrier, content: bytes) -> None:
    """Write a slot and read it back; raises OSError if the content differs."""
    path.write(content)
    if path.read() != content:
        raise OSError(
            errno.EIO,
            f"{path.link.device}: what is read back from {path.link.address} differs: "
            "written by another node, or the write was lost",
        )


class SlotSender(Sender):
    """Writes one slot of ours."""

    def __init__(
        self,
        carrier: SlotCarrier,
        sealer: Sealer,
        seal: LeaseSeal,
        put: PutEvent,
        clock: Clock,
        # returns the whole blocks that precede the native slot in the same write
        before: Callable[[Beat], bytes] = lambda _beat: b"",
    ) -> None:
        super().__init__(carrier, put, clock)
        self._before = before
        self._path = carrier
        self._sealer = sealer
        self._lease_seal = seal
        self._writes = 0
        self._newest: Optional[Offer] = None
        self._piece: Optional[_Piece] = None
        # Incarnation and sequence found in the slot when it was opened, (0, 0) for none; None: not read yet.
        self._found: Optional[Tuple[int, int]] = None
        self._held = ""
        self._is_given_up = False
        self._wrote: Optional[bytes] = None
        # Incarnation and sequence of our newest write that was read back.
        self._number = (0, 0)

    def give_up(self) -> None:
        """Have the slot erased on closing, so it proves nothing. Runs in: any thread, before `stop`."""
        self._is_given_up = True

    def _say_last(self, offer: Optional[Offer]) -> None:
        super()._say_last(offer)
        if not self._is_given_up or self._wrote is None:
            return
        try:
            self._path.write(bytes(self._path.slot_bytes))
        except OSError as error:
            LOG.warning("%s: the slot was not emptied: %s", self.link.id, reason_of(error))

    def _sends_again_in_s(self) -> Optional[float]:
        """Return the seconds until the table's next piece is due; None if there is none, or no open link."""
        piece = self._piece
        if piece is None or piece.since is None or piece.next_start == 0 or not self._is_open:
            return None
        return max(0.0, piece.since + self._path.piece_pause_s - self._clock())

    def _overdue(self) -> Optional[Offer]:
        """Return the newest beat again, if the next piece of the table is due."""
        if self._newest is None or self._sends_again_in_s() != 0.0:
            return None
        return replace(self._newest, with_table=False)

    def _close_carrier(self) -> None:
        self._found = self._wrote = None
        super()._close_carrier()

    def _note(self) -> str:
        return self._held or super()._note()

    def _is_below(self, beat: Beat) -> bool:
        """Tell whether the slot held a newer heartbeat of ours when opened; if so, notify the core."""
        # Raises OSError if this is another disk than the one this thread wrote to.
        if self._found is None:
            content = self._path.read()
            if self.link.type.is_disk and self._number > (0, 0) and not content.strip(b"\0"):
                what = "it is another disk than before: if that is meant, systemctl restart opensvc-hb"
                raise OSError(errno.ESTALE, f"{self.link.device}: {what}")
            self._found = self._number_in(content)
        is_below = (beat.incarnation, beat.sequence) < self._found
        self._held = ""
        if is_below:
            self._held = "not written: it holds incarnation {} sequence {} of this node".format(*self._found)
            self._put(SlotFound(self.link.id, *self._found))
        return is_below

    def _look_for_others(self) -> None:
        """Report a duplicate node name if another writer left a heartbeat at least as new as ours."""
        # An older beat is one of our own writes that was delayed.
        if self._wrote is None:
            return
        try:
            content = self._path.read()
        except OSError:
            return  # the read-back will fail too, and report the error
        if content != self._wrote and self._number_in(content) >= self._number:
            self._put(NamesakeHeard(self.link.id))

    def _number_in(self, content: bytes) -> Tuple[int, int]:
        slot = decode_slot(content[-SLOT_BYTES:], self._path.cluster_tag)
        if isinstance(slot, SlotProblem):
            return 0, 0
        lease = self._lease_seal.decode(slot.lease, slot.datagram)
        return (0, 0) if isinstance(lease, NoLease) else (lease.incarnation, lease.sequence)

    def _write(self, offer: Offer, began_at: float) -> bool:
        if self._is_below(offer.beat):
            return False
        self._newest = offer
        self._piece = self._piece_due(offer, began_at)
        datagram, next_start = self._datagram(offer.beat)
        slot = encode_slot(datagram, self._path.cluster_tag, self._lease(offer.beat, began_at, datagram))
        content = self._before(offer.beat) + slot
        self._look_for_others()
        write_and_read_back(self._path, content)
        self._wrote, self._number = content, (offer.beat.incarnation, offer.beat.sequence)
        self._count(sent=self._counted.sent + 1)
        if self._piece is not None:
            since = self._clock() if self._piece.since is None else self._piece.since
            self._piece = replace(self._piece, next_start=next_start, since=since)
        self._put(SlotWritten(self.link.id, offer.beat.incarnation, offer.beat.sequence, offer.at))
        return True

    def _piece_due(self, offer: Offer, now: float) -> Optional[_Piece]:
        """Return the piece of the table to write with this heartbeat; None if there is none."""
        # Once begun, a table is written to its end even if later beats need no table: its pieces go out with
        # their heads, as long as these have the same table digest.
        beat, piece = offer.beat, self._piece
        wanted = beat.table if offer.with_table else None
        if piece is None or piece.digest != beat.table_digest:
            return None if wanted is None else _Piece(wanted, beat.table_digest)
        stands = piece.since is None or now < piece.since + self._path.piece_pause_s
        again = piece.is_wanted_again or (wanted is not None and (piece.start > 0 or not stands))
        if stands:
            return replace(piece, is_wanted_again=again)
        if piece.next_start:
            return _Piece(piece.table, piece.digest, piece.next_start, is_wanted_again=again)
        return _Piece(piece.table, piece.digest) if again else None

    def _datagram(self, beat: Beat) -> Tuple[bytes, int]:
        """Return the encrypted heartbeat with the due piece of the table, and the next piece's offset."""
        piece, limit_bytes = self._piece, self._path.limit_bytes
        if piece is None:
            return self._sealer.seal(beat, with_table=False, limit_bytes=limit_bytes, most=1)[0], 0
        return self._sealer.seal_piece(replace(beat, table=piece.table), piece.start, limit_bytes)

    def _lease(self, beat: Beat, began_at: float, datagram: bytes) -> bytes:
        """Return the lease block of this write."""
        # Writes are numbered by the clock, so that those of the next sender of this incarnation (after a
        # reload) are above those of this one.
        self._writes = max(self._writes + 1, int(began_at * _WRITES_PER_S))
        block = LeaseBlock(
            node=beat.sender,
            incarnation=beat.incarnation,
            sequence=beat.sequence,
            writes=self._writes,
            longest_timeout_s=beat.longest_timeout_s,
            claims=beat.claims,
            is_of_beat=True,
        )
        return self._lease_seal.encode(block, datagram)


class StructureSlotSender(Sender):
    """Writes one of our slots that holds only an OpenHA packet: no lease, no acknowledgement."""

    # `content`: makes the whole slot for a beat.
    def __init__(
        self, carrier: SlotCarrier, content: Callable[[Beat], bytes], put: PutEvent, clock: Clock
    ) -> None:
        super().__init__(carrier, put, clock)
        self._path = carrier
        self._content = content

    def _write(self, offer: Offer, began_at: float) -> bool:
        write_and_read_back(self._path, self._content(offer.beat))
        self._count(sent=self._counted.sent + 1)
        return True

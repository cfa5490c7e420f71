"""The sender of a disk slot: each beat is a write, and each write is read back.

After the write the slot is read past every cache and compared: only then `SlotWritten` follows, from which
the core counts the lease. It counts from before the beat was offered to any link, so that a node which hears
that beat on a network knows the lease's age.

A path is read before its first write, because the slot remembers this node's incarnations even if its store
does not. A beat below the slot's is not written, since no reader would accept it; the core learns of it
(`SlotFound`) and takes a higher incarnation. The core also learns of a higher run time (`RunTimeFound`).

If the slot is empty although this daemon wrote it before, the name leads to another disk, which other nodes
may not see. Only the next daemon writes there.

A long table goes in pieces, one with each write. Each piece stays until the slowest reader has seen it.

Runs in: the sending thread of one link.
"""

import errno
from collections.abc import Callable
from dataclasses import dataclass, replace

from opensvc_hb.core.model.events import DuplicateNodeDetected, RunTimeFound, SlotFound, SlotWritten
from opensvc_hb.core.model.messages import Beat, LeaseBlock, Table
from opensvc_hb.links.carrier import SlotCarrier
from opensvc_hb.links.threads.base import LOG, Clock, PutEvent, error_text
from opensvc_hb.links.threads.sender import OutgoingBeat, Sender
from opensvc_hb.links.wire.codec import Sealer
from opensvc_hb.links.wire.lease_block import LeaseSeal, NoLease
from opensvc_hb.links.wire.slot_format import SLOT_BYTES, SlotProblem, decode_slot, encode_slot

_WRITE_NUMBERS_PER_S = 1_000_000


@dataclass(frozen=True)
class _TablePiece:
    """The piece of a table that is in the slot now, or is the first to be written."""

    # the table of service states being written, and its digest; later beats with that digest continue it
    table: Table
    digest: bytes
    start: int = 0  # the byte offset of this piece in the encoded table
    next_start: int = 0  # the next piece's offset; 0 for the last piece, and until this one is written
    written_at: float | None = None  # when the piece was first written; None until then
    must_repeat: bool = False  # the table was requested again while its pieces were being written


def write_and_read_back(carrier: SlotCarrier, slot_content: bytes) -> None:
    """Write a slot and read it back; raises OSError if the content differs."""
    carrier.write(slot_content)
    if carrier.read() != slot_content:
        problem_text = f"{carrier.link.device}: what is read back from {carrier.link.address} differs"
        raise OSError(errno.EIO, f"{problem_text}: written by another node, or the write was lost")


def lease_block_of(beat: Beat, write_count: int) -> LeaseBlock:
    return LeaseBlock(
        node=beat.sender,
        incarnation=beat.incarnation,
        sequence=beat.sequence,
        write_count=write_count,
        longest_timeout_s=beat.longest_timeout_s,
        claimed_node=beat.claimed_node,
        dead_node_tags=beat.dead_node_tags,
        maintenance_tags=beat.maintenance_tags,
        has_lease_level=beat.has_lease_level,
        replicas_in_step=beat.replicas_in_step,
        has_lost_slot=beat.has_lost_slot,
        run_time_s=beat.run_time_s,
    )


class SlotSender(Sender):
    """Writes one slot of ours."""

    def __init__(
        self,
        carrier: SlotCarrier,
        sealer: Sealer,
        lease_seal: LeaseSeal,
        put: PutEvent,
        clock: Clock,
        # returns the whole blocks that precede the native slot in the same write
        make_prefix: Callable[[Beat], bytes] = lambda _beat: b"",
    ) -> None:
        super().__init__(carrier, put, clock)
        self._make_slot_prefix = make_prefix
        self.slot = carrier
        self._sealer = sealer
        self._lease_seal = lease_seal
        self._write_count = 0
        self._newest_beat: OutgoingBeat | None = None
        self._table_piece: _TablePiece | None = None
        # Incarnation and sequence found in the slot when it was opened, (0, 0) for none; None: not read yet.
        self._beat_id_at_open: tuple[int, int] | None = None
        self._no_write_reason = ""
        self._must_erase_slot = False
        self._last_written: bytes | None = None
        # Incarnation and sequence of our newest write that was read back.
        self._last_id = (0, 0)

    def erase_on_close(self) -> None:
        """Have the slot erased on closing, so it proves nothing. Runs in: any thread, before `stop`."""
        self._must_erase_slot = True

    def _send_last_beat(self, outgoing: OutgoingBeat | None) -> None:
        super()._send_last_beat(outgoing)
        if not self._must_erase_slot or self._last_written is None:
            return
        try:
            self.slot.write(bytes(self.slot.slot_bytes))
        except OSError as error:
            LOG.warning("%s: the heartbeat area was not emptied: %s", self.link.id, error_text(error))

    def _next_send_in_s(self) -> float | None:
        """Return the seconds until the table's next piece is due; None if there is none, or no open link."""
        piece = self._table_piece
        if piece is None or piece.written_at is None or piece.next_start == 0 or not self._is_open:
            return None
        return max(0.0, piece.written_at + self.slot.fragment_pause_s - self._clock())

    def _due_beat(self) -> OutgoingBeat | None:
        """Return the newest beat again, if the next piece of the table is due."""
        if self._newest_beat is None or self._next_send_in_s() != 0.0:
            return None
        return replace(self._newest_beat, with_table=False)

    def _close_carrier(self) -> None:
        self._beat_id_at_open = self._last_written = None
        super()._close_carrier()

    def _note(self) -> str:
        return self._no_write_reason or super()._note()

    def _slot_has_newer_beat(self, beat: Beat) -> bool:
        """Tell whether the slot held a newer heartbeat of ours when opened; if so, notify the core."""
        # Raises OSError if this is another disk than the one this thread wrote to.
        if self._beat_id_at_open is None:
            slot_content = self.slot.read()
            if self.link.type.is_disk and self._last_id > (0, 0) and not slot_content.strip(b"\0"):
                problem = "it is another disk than before: if that is meant, systemctl restart opensvc-hb"
                raise OSError(errno.ESTALE, f"{self.link.device}: {problem}")
            self._beat_id_at_open = self._beat_id_in(slot_content)
            self._compare_run_time(slot_content, beat)
        is_beat_older = (beat.incarnation, beat.sequence) < self._beat_id_at_open
        self._no_write_reason = ""
        if is_beat_older:
            found_id_text = "incarnation {} sequence {}".format(*self._beat_id_at_open)
            self._no_write_reason = f"not written: it holds {found_id_text} of this node"
            self._put(SlotFound(self.link.id, *self._beat_id_at_open))
        return is_beat_older

    def _check_other_writer(self, beat: Beat) -> None:
        """Report a duplicate node name if another writer left a heartbeat at least as new as ours."""
        # An older heartbeat in the slot is only a delayed write of our own.
        if self._last_written is None:
            return
        try:
            slot_content = self.slot.read()
        except OSError:
            return  # the read-back will fail too, and report the error
        if slot_content != self._last_written and self._beat_id_in(slot_content) >= self._last_id:
            self._put(DuplicateNodeDetected(self.link.id))
            self._compare_run_time(slot_content, beat)  # this thread may come from a snapshot of the memory

    def _compare_run_time(self, slot_content: bytes, beat: Beat) -> None:
        lease = self._lease_in(slot_content)
        if lease is not None and lease.run_time_s > beat.run_time_s:
            self._put(RunTimeFound(self.link.id, lease.run_time_s))

    def _beat_id_in(self, slot_content: bytes) -> tuple[int, int]:
        lease = self._lease_in(slot_content)
        return (0, 0) if lease is None else (lease.incarnation, lease.sequence)

    def _lease_in(self, slot_content: bytes) -> LeaseBlock | None:
        slot = decode_slot(slot_content[-SLOT_BYTES:], self.slot.cluster_tag)
        if isinstance(slot, SlotProblem):
            return None
        lease = self._lease_seal.decode(slot.lease, slot.datagram)
        return None if isinstance(lease, NoLease) else lease

    def _write_beat(self, queued: OutgoingBeat, began_at: float) -> bool:
        if self._slot_has_newer_beat(queued.beat):
            return False
        self._newest_beat = queued
        self._table_piece = self._piece_to_write(queued, began_at)
        datagram, next_offset = self._seal_beat(queued.beat)
        slot = encode_slot(datagram, self.slot.cluster_tag, self._lease(queued.beat, began_at, datagram))
        slot_content = self._make_slot_prefix(queued.beat) + slot
        self._check_other_writer(queued.beat)
        write_and_read_back(self.slot, slot_content)
        self._last_written = slot_content
        self._last_id = (queued.beat.incarnation, queued.beat.sequence)
        self._count(sent=self._counts.sent + 1)
        if self._table_piece is not None:
            written = self._clock() if self._table_piece.written_at is None else self._table_piece.written_at
            self._table_piece = replace(self._table_piece, next_start=next_offset, written_at=written)
        self._put(SlotWritten(self.link.id, queued.beat.incarnation, queued.beat.sequence, queued.queued_at))
        return True

    def _piece_to_write(self, outgoing: OutgoingBeat, now: float) -> _TablePiece | None:
        """Return the piece of the table to write with this heartbeat; None if there is none."""
        # Once begun, a table is written to its end even if later heartbeats ask for no table. Its remaining
        # pieces are written with those heartbeats, as long as the table's digest is unchanged.
        beat = outgoing.beat
        piece = self._table_piece
        table = beat.table if outgoing.with_table else None
        if piece is None or piece.digest != beat.table_digest:
            return None if table is None else _TablePiece(table, beat.table_digest)
        must_keep_piece = piece.written_at is None or now < piece.written_at + self.slot.fragment_pause_s
        must_repeat = piece.must_repeat or (table is not None and (piece.start > 0 or not must_keep_piece))
        if must_keep_piece:
            return replace(piece, must_repeat=must_repeat)
        if piece.next_start:
            return _TablePiece(piece.table, piece.digest, piece.next_start, must_repeat=must_repeat)
        return _TablePiece(piece.table, piece.digest) if must_repeat else None

    def _seal_beat(self, beat: Beat) -> tuple[bytes, int]:
        """Return the encrypted heartbeat with the due piece of the table, and the next piece's offset."""
        table_piece = self._table_piece
        limit_bytes = self.slot.max_bytes
        if table_piece is None:
            return self._sealer.seal(beat, with_table=False, limit_bytes=limit_bytes, most=1)[0], 0
        return self._sealer.seal_piece(replace(beat, table=table_piece.table), table_piece.start, limit_bytes)

    def _lease(self, beat: Beat, send_began_at: float, datagram: bytes) -> bytes:
        """Return the lease block of this write."""
        # Writes are numbered by the clock, so that the numbers keep growing when a reload replaces this
        # sender with a new one.
        self._write_count = max(self._write_count + 1, int(send_began_at * _WRITE_NUMBERS_PER_S))
        return self._lease_seal.encode(lease_block_of(beat, self._write_count), datagram)


class OpenHaSlotSender(Sender):
    """Writes one of our slots that holds only an OpenHA packet: no lease, no acknowledgement."""

    # `content` builds the whole content of the slot for a heartbeat.
    def __init__(
        self, carrier: SlotCarrier, content: Callable[[Beat], bytes], put: PutEvent, clock: Clock
    ) -> None:
        super().__init__(carrier, put, clock)
        self._slot_carrier = carrier
        self._make_slot_bytes = content

    def _write_beat(self, queued: OutgoingBeat, began_at: float) -> bool:
        write_and_read_back(self._slot_carrier, self._make_slot_bytes(queued.beat))
        self._count(sent=self._counts.sent + 1)
        return True

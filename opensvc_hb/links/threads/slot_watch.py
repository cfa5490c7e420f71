"""Evaluates the reads of one slot: its heartbeats, and how long it has been unchanged.

A slot's first content is a baseline: it may be the last word of a node that died a year ago.

`unchanged_since` counts only content that a living node of ours can have written last: a slot
never written, foreign, torn, without a valid lease block, or with one that is not above what was
accepted before, is seen for the first time by every read that shows it. So is whatever comes
after a read that failed: nobody knows what stood there meanwhile.

The first content read is only a provisional floor: until newer content is seen, older content becomes the new
baseline. Otherwise a node with a lost store and a torn slot would be refused for ever by a peer that never
heard it, and so cannot tell it which numbers it refuses. Like every baseline, that content is not a beat, and
the slot's age counts from it. The floor that the core gave stays.

Pure; belongs to the thread of one `SlotListener`.
Source: OpenHA's disk listener takes a stale slot for a live peer at boot, and a slot never
written for one that lives for ever; neither can happen here.
"""

import hashlib

from opensvc_hb.core.model.events import SlotView
from opensvc_hb.core.model.messages import LeaseBlock
from opensvc_hb.core.model.replace import replace
from opensvc_hb.links.carrier import Received
from opensvc_hb.links.wire.lease_block import LeaseSeal, NoLease
from opensvc_hb.links.wire.slot_format import SlotProblem, decode_slot

_DIGEST_BYTES = 16


class SlotWatch:
    """The reads of one slot, one after the other."""

    # `lease_seal` verifies the lease blocks of the slot's node. `cluster_tag` identifies our cluster.
    # `floor` is the highest incarnation accepted from that node so far; lower ones are outdated.
    def __init__(self, lease_seal: LeaseSeal, cluster_tag: bytes, floor: int) -> None:
        self._lease_seal = lease_seal
        self._cluster_tag = cluster_tag
        self._min_incarn = floor
        # The slot's current bytes, and their evaluation by the read that first saw them.
        self._last_slot_bytes: bytes | None = None
        self._content: SlotView | None = None
        self._last_write_id: tuple[int, int, int] | None = None
        self._accepted_digest = b""
        # True while the only accepted lease block is the one from the first read.
        self._is_first_lease = True
        # The result of the newest read; None if it failed, or before the first.
        self.view: SlotView | None = None
        # True if a node of another cluster wrote the slot between the last two reads.
        self.has_foreign_writer = False

    @property
    def note(self) -> str:
        """Return a note on the slot's content; "" if there is none."""
        return "" if self._content is None else self._content.problem

    def on_read(self, raw: bytes, began_at: float, read_end: float) -> Received | None:
        """Process a read; return the datagram if the slot has changed since the last read."""
        # `began_at` is the clock time before the read, `read_end` the time after it.
        arrival = None
        is_first_read = self._last_slot_bytes is None
        has_slot_changed = raw != self._last_slot_bytes
        if has_slot_changed:
            digest = hashlib.blake2b(raw, digest_size=_DIGEST_BYTES).digest()
            self._content, arrival = self._decode(raw, SlotView(began_at, read_end, digest), is_first_read)
            self._last_slot_bytes = raw
        slot_view = self._content
        assert slot_view is not None, "judged when it was new"
        was_rewritten = has_slot_changed and not is_first_read
        self.has_foreign_writer = was_rewritten and slot_view.problem == SlotProblem.OTHER_CLUSTER.value
        old_view = self.view
        unchanged_since = read_end
        if old_view is not None and not has_slot_changed and not slot_view.problem:
            unchanged_since = old_view.unchanged_since
        self.view = replace(slot_view, read_at=began_at, unchanged_since=unchanged_since)
        return arrival

    def on_read_failed(self) -> None:
        """Record that a read failed; the content seen before still counts as known."""
        self.view = None

    def _decode(self, raw: bytes, view: SlotView, is_baseline: bool) -> tuple[SlotView, Received | None]:
        """Decode and verify new content of the slot; return the result, and the datagram if any."""
        slot = decode_slot(raw, self._cluster_tag)
        if isinstance(slot, SlotProblem):
            return replace(view, problem=slot.value, is_blank=slot is SlotProblem.NEVER_WRITTEN), None
        lease = self._lease_seal.decode(slot.lease, slot.datagram)
        if isinstance(lease, NoLease):
            self._is_first_lease = self._is_first_lease and is_baseline
            return replace(view, problem=lease.reason), Received(slot.datagram, is_baseline)
        is_baseline = is_baseline or self._is_new_baseline(lease)
        problem_text = self._stale_lease_reason(lease, view.digest, is_baseline)
        slot_view = replace(
            view,
            problem=problem_text,
            longest_timeout_s=lease.longest_timeout_s,
            incarnation=lease.incarnation,
            sequence=lease.sequence,
            dead_node_tags=lease.dead_node_tags,
            maintenance_tags=lease.maintenance_tags,
            has_lease_level=lease.has_lease_level,
            replicas_in_step=lease.replicas_in_step,
            has_lost_slot=lease.has_lost_slot,
        )
        return slot_view, Received(slot.datagram, is_baseline)

    def _is_new_baseline(self, lease: LeaseBlock) -> bool:
        """Tell whether the lease is older than the first one read, and no newer one was read since."""
        if self._last_write_id is None or not self._is_first_lease or lease.incarnation < self._min_incarn:
            return False
        return (lease.incarnation, lease.sequence, lease.write_count) < self._last_write_id

    def _stale_lease_reason(self, lease: LeaseBlock, digest: bytes, is_first_read: bool) -> str:
        """Return why the block is older than the last accepted one; "" if it is not."""
        if lease.incarnation < self._min_incarn:
            return f"of an older life: incarnation {lease.incarnation}, while {self._min_incarn} was heard"
        write_id = (lease.incarnation, lease.sequence, lease.write_count)
        if is_first_read or self._last_write_id is None or write_id > self._last_write_id:
            self._last_write_id = write_id
            self._accepted_digest = digest
            self._is_first_lease = is_first_read
            return ""
        if digest == self._accepted_digest:
            return ""
        return f"older than what was read: {_id_text(write_id)} is not above {_id_text(self._last_write_id)}"


def _id_text(write_id: tuple[int, int, int]) -> str:
    return "incarnation {} sequence {} write {}".format(*write_id)

"""Listens on this node's own lines while it is silent, to find another machine that uses its name.

On a multicast line the evidence is a beat with our key and name that this daemon did not send; in our slot it
is any change. A unicast line leads to the other node, so nothing of it arrives here. Old content of a slot
counts only if it promises that a daemon will be back, because its services still run.

Runs in: the thread of one line.
"""

from collections.abc import Callable

from opensvc_hb.core.model.events import (
    DuplicateNodeDetected,
    Event,
    LinkFailed,
    LinkWorks,
    OwnLinkListening,
    OwnSlotUnchanged,
)
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.links.carrier import Received, SlotCarrier
from opensvc_hb.links.network.datagram import DatagramCarrier
from opensvc_hb.links.network.multicast import MulticastCarrier
from opensvc_hb.links.network.raw_socket import PacketCarrier
from opensvc_hb.links.openha.codec import NativeReader
from opensvc_hb.links.threads.base import Clock, PutEvent
from opensvc_hb.links.threads.factory import LinkContext
from opensvc_hb.links.threads.listener import Listener, Reader
from opensvc_hb.links.wire.codec import ClearHeader, Opener, Rejected, RejectReason, read_clear_header
from opensvc_hb.links.wire.slot_format import SLOT_BYTES, SlotBeat, decode_slot

READS_PER_BATCH = 100  # after this many reads the thread checks whether it should stop


def own_listener(
    carrier: DatagramCarrier | SlotCarrier, context: LinkContext, sessions: frozenset[bytes]
) -> Listener | None:
    """Return a listener for one of our own links; None if a duplicate node cannot be heard there."""
    reader = NativeReader(Opener(context.keyring, carrier.link, {}, ""))
    if isinstance(carrier, SlotCarrier):
        return DuplicateSlotListener(carrier, reader, context.put, context.clock)
    if isinstance(carrier, MulticastCarrier):
        return DuplicateNetListener(PacketCarrier(carrier), reader, sessions, context.put, context.clock)
    return None


def _as_own_link_events(put_event: PutEvent, restart_grace_s: Callable[[], float]) -> PutEvent:
    """Wrap `put_event` so that `LinkWorks` and `LinkFailed` are reported as `OwnLinkListening`."""

    def forward_event(event: Event) -> None:
        if isinstance(event, LinkFailed):
            put_event(OwnLinkListening(event.link_id, is_listening=False))
        elif isinstance(event, LinkWorks):
            put_event(OwnLinkListening(event.link_id, is_listening=True, restarting_for_s=restart_grace_s()))
        else:
            put_event(event)

    return forward_event


class DuplicateNetListener(Listener):
    """Listens to a multicast line of ours."""

    # `sessions`: the session ids of this daemon's own senders.
    def __init__(
        self, carrier: PacketCarrier, reader: Reader, sessions: frozenset[bytes], put: PutEvent, clock: Clock
    ) -> None:
        super().__init__(carrier, reader, _as_own_link_events(put, lambda: 0.0), clock)
        self._packet_carrier = carrier
        self._own_sessions = sessions

    def _next_poll_in_s(self) -> float:
        return self._packet_carrier.poll_interval_s

    def _poll_fd(self) -> int | None:
        return self._packet_carrier.fileno()

    def _read_and_deliver(self, read_backlog: bool) -> None:
        self._packet_carrier.refresh()
        for _ in range(READS_PER_BATCH):
            arrival = self._packet_carrier.read()
            if arrival is None:
                break
            self._check_datagram(arrival)

    def _check_datagram(self, arrival: Received) -> None:
        header = read_clear_header(arrival.datagram)
        if not isinstance(header, ClearHeader) or header.session in self._own_sessions:
            return
        for read_result in self._reader.read(arrival.datagram):
            if isinstance(read_result, Beat):
                self._put(DuplicateNodeDetected(self.link.id, read_result.restarting_for_s))
            elif isinstance(read_result, Rejected) and read_result.reason is RejectReason.NAME_QUERY:
                self._put(DuplicateNodeDetected(self.link.id))


class DuplicateSlotListener(Listener):
    """Reads one of our own slots before this daemon writes to it."""

    def __init__(self, carrier: SlotCarrier, reader: Reader, put: PutEvent, clock: Clock) -> None:
        super().__init__(carrier, reader, _as_own_link_events(put, lambda: self._restart_grace_s), clock)
        self._slot_carrier = carrier
        self._last_slot_content: bytes | None = None
        self._restart_grace_s = 0.0

    def _next_poll_in_s(self) -> float:
        return self._slot_carrier.reads_every_s

    def _read_and_deliver(self, read_backlog: bool) -> None:
        slot_content = self._slot_carrier.read()
        if self._stop_event.is_set():
            return  # ignore this content: our own sender may have written it by now
        if self._last_slot_content is None:
            self._restart_grace_s = self._read_restart_grace_s(slot_content)
        elif slot_content != self._last_slot_content:
            self._put(DuplicateNodeDetected(self.link.id, self._read_restart_grace_s(slot_content)))
        else:
            self._put(OwnSlotUnchanged(self.link.id))
        self._last_slot_content = slot_content

    def _read_restart_grace_s(self, slot_content: bytes) -> float:
        """Return the restart time that the slot's last writer announced, in seconds; 0 if none."""
        slot = decode_slot(slot_content[-SLOT_BYTES:], self._slot_carrier.cluster_tag)
        if not isinstance(slot, SlotBeat):
            return 0.0
        beats = [result for result in self._reader.read(slot.datagram) if isinstance(result, Beat)]
        return max((beat.restarting_for_s for beat in beats), default=0.0)

    def _record_failure(self, reason: str, may_miss_beats: bool = False) -> None:
        """Close the failed link; the next content read from the slot counts as old."""
        self._last_slot_content = None
        super()._record_failure(reason, may_miss_beats)

"""The listener loop: what arrives on one line of another node becomes events for the core.

It sleeps until the network has data, a slot is due, or a drain is requested. It delivers beats, and counts
everything else.

After `drain(token)` it reads everything that had arrived before, then puts `LinkDrained(token)`. On a network
the receive buffer limits that, so that a flood does not postpone the answer; a slot is read once. A failed
link answers at once; a link that hangs may never answer.

A node writes its slot when it sends its beats. So after a beat from a network the slots of its sender are
read early, and the silence of a node that dies counts from its last beat.

Runs in: the listening thread of one link, except `drain` and `expect` (any thread).
"""

import contextlib
import math
import queue
import select
from abc import abstractmethod
from threading import Event

from opensvc_hb.core.model import events as ev
from opensvc_hb.core.model.config import Link
from opensvc_hb.core.model.link_events import REFUSAL_EVENTS_PER_TIMEOUT, baseline_events
from opensvc_hb.core.model.messages import Beat, link_tag
from opensvc_hb.core.model.replace import replace
from opensvc_hb.links.carrier import LinkEnd, LinkRole, Received, SlotCarrier
from opensvc_hb.links.openha.codec import NativeReader, OpenHaReader, ReadResult, is_unreadable
from opensvc_hb.links.openha.packet import SLOT_BYTES as OPENHA_SLOT_BYTES
from opensvc_hb.links.openha.packet import native_part
from opensvc_hb.links.openha.slot_watch import OpenHaSlotWatch
from opensvc_hb.links.threads.base import Clock, LinkThread, PutEvent, error_text
from opensvc_hb.links.threads.slot_watch import SlotWatch
from opensvc_hb.links.wire.codec import Rejected, RejectReason, read_clear_header, sealing_key_id
from opensvc_hb.linux.wakeup import PollableWakeup, TimedQueue

# After an expected write was seen, the next poll of the slot is postponed by this many intervals. Usually the
# peer's next network heartbeat triggers a read earlier. If that heartbeat is lost, the postponed poll comes
# just after the peer's next write.
POLLS_SKIPPED_AFTER_WRITE = 5

_KEY_ERRORS = frozenset({RejectReason.FOREIGN_CLUSTER, RejectReason.UNKNOWN_KEY, RejectReason.NOT_AUTHENTIC})


Reader = NativeReader | OpenHaReader  # decodes datagrams; each codec has its own reader


class Listener(LinkThread):
    """Listens to one line of another node."""

    def __init__(self, carrier: LinkEnd, reader: Reader, put: PutEvent, clock: Clock) -> None:
        super().__init__(carrier, LinkRole.LISTENER, put, clock)
        self._reader = reader
        self._drain_tokens: TimedQueue[int] = TimedQueue()
        self._wakeup = PollableWakeup()
        self._is_listening = False  # `LinkWorks` was reported, and the link has not failed since
        self._logged_at = -math.inf
        self._is_idle = False  # the thread has delivered all that it has read, and is sleeping

    def drain(self, drain_token: int) -> None:
        """Deliver everything that has arrived, then report `LinkDrained`."""
        # If nothing is waiting to be read, answer at once without waking the link's thread.
        if self._has_no_backlog():
            self._put(ev.LinkDrained(self.link.id, drain_token))
            return
        self._drain_tokens.put(drain_token)
        self._wake_thread()

    @abstractmethod
    def _next_poll_in_s(self) -> float:
        """Return the longest time to sleep, in seconds."""

    @abstractmethod
    def _read_and_deliver(self, read_backlog: bool) -> None:
        """Read the waiting data and turn its heartbeats into events; raises OSError."""
        # `read_backlog`: read everything that had arrived, however much it is.

    def _has_no_backlog(self) -> bool:
        """Tell whether everything received was delivered; False if only the link's thread can know.

        Runs in: any thread.
        """
        return False

    def _await_expected_write(self, drain_tokens: list[int]) -> list[int]:
        """Let a subclass wait for expected data; return the tokens of all `drain` calls so far."""
        return drain_tokens

    def _on_beat(self, beat: Beat) -> None: ...

    def _poll_fd(self) -> int | None:
        """Return the descriptor that becomes readable, None when there is none."""
        return None

    def _slot_view(self) -> ev.SlotView | None:
        """Return the result of the latest read of the slot; None if there is none."""
        return None

    def _wake_thread(self) -> None:
        self._wakeup.notify()

    def _thread_main(self) -> None:
        super()._thread_main()
        self._wakeup.close()

    def _io_loop(self) -> None:
        while not self._stop_event.is_set():
            if self._ensure_open():
                self._wait_for_input(self._next_poll_in_s() if self._is_listening else 0.0)
            else:
                self._wait_for_input(max(0.0, self._reopen_at - self._clock()))
            if self._stop_event.is_set():
                return
            drain_tokens = self._await_expected_write(self._take_drain_tokens())
            if self._is_open:
                self._poll_carrier(bool(drain_tokens))
            for drain_token in drain_tokens:
                self._put(ev.LinkDrained(self.link.id, drain_token, self._slot_view()))

    def _wait_for_input(self, timeout_s: float) -> None:
        """Sleep until data arrives, `drain` is called, or `timeout_s` has passed."""
        poller = select.poll()
        poller.register(self._wakeup, select.POLLIN)
        carrier_fd = self._poll_fd() if self._is_open else None
        if carrier_fd is not None:
            poller.register(carrier_fd, select.POLLIN)
        self._is_idle = True
        # the timeout is negative after a stall of this thread; poll would treat that as infinite
        try:
            poller.poll(max(0.0, timeout_s) * 1000)
        finally:
            self._is_idle = False

    def _take_drain_tokens(self) -> list[int]:
        """Take the tokens of the pending `drain` calls; to be called before reading."""
        self._wakeup.clear()
        drain_tokens = []
        while not self._drain_tokens.empty():
            drain_tokens.append(self._drain_tokens.get_nowait())
        return drain_tokens

    def _poll_carrier(self, read_backlog: bool) -> None:
        try:
            self._read_and_deliver(read_backlog)
        except OSError as error:
            self._record_failure(error_text(error))
            return
        self._on_io_success()
        self._publish_counts()

    def _on_io_success(self) -> None:
        super()._on_io_success()
        if not self._is_listening:
            self._is_listening = True
            self._put(ev.LinkWorks(self.link.id))

    def _record_failure(self, reason: str, may_miss_beats: bool = False) -> None:
        self._is_listening = False
        super()._record_failure(reason, may_miss_beats)

    def _process_datagram(self, arrival: Received, arrived_at: float) -> tuple[ReadResult, ...]:
        """Decode a datagram, send its events to the core, and return the decoded results."""
        if arrival.is_baseline:
            self._reader.reset()
        read_results = self._reader.read(arrival.datagram)
        for result in read_results:
            if isinstance(result, Rejected):
                self._count_rejection(result)
                if result.reason is RejectReason.NAME_QUERY:
                    self._put(ev.DuplicateNodeDetected(self.link.id, hears_nobody=result.hears_nobody))
                if result.reason in _KEY_ERRORS and not arrival.is_baseline:
                    self._report_rejection(result.text, native_part(arrival.datagram))
                elif result.reason is RejectReason.OPENHA and not arrival.is_baseline:
                    self._report_rejection(result.text)
                elif result.reason is RejectReason.MALFORMED and not arrival.is_baseline:
                    self._report_malformed(result.text, native_part(arrival.datagram))
            elif arrival.is_baseline:
                if isinstance(result, Beat):
                    for event in baseline_events(self.link.id, result):
                        self._put(event)
            else:
                self._count(received=self._counts.received + 1)
                if isinstance(result, ev.OpenHaBeatReceived):
                    self._deliver_openha_beat(result, arrived_at)
                elif isinstance(result, Beat):
                    key_id = sealing_key_id(native_part(arrival.datagram))
                    self._count(last_at=self._clock(), key_id=key_id, message_error=None)
                    self._on_beat(result)
                    self._put(ev.BeatReceived(self.link.id, result, arrived_at))
        return read_results

    def _count_rejection(self, rejection: Rejected) -> None:
        self._reject_counts[rejection.reason] += 1
        if rejection.reason is RejectReason.OPENHA:
            self._count(openha_at=self._clock())

    def _report_malformed(self, why: str, datagram: bytes) -> None:
        """Report a message that the cluster's key opens, but that cannot be read: its sender is alive."""
        if _header_matches_link(datagram, self.link):
            self._count(message_error=why)
            self._report_rejection(why)

    def _report_rejection(self, why: str, datagram: bytes | None = None) -> None:
        """Tell the core, at a limited rate, that messages under the peer's name cannot be decoded."""
        now = self._clock()
        if now < self._logged_at + self.link.timeout_s / REFUSAL_EVENTS_PER_TIMEOUT:
            return
        if datagram is None or _header_matches_link(datagram, self.link):
            self._logged_at = now
            self._put(ev.BeatRefused(self.link.id, why))

    def _deliver_openha_beat(self, beat: ev.OpenHaBeatReceived, arrived_at: float) -> None:
        self._count(last_at=self._clock())
        self._put(replace(beat, at=arrived_at))


def _header_matches_link(datagram: bytes, link: Link) -> bool:
    """Tell whether a datagram's unverified header names this link and its node."""
    header = read_clear_header(datagram)
    if isinstance(header, Rejected):
        return False
    return header.sender == link.node and header.link_tag == link_tag(link.id)


class SlotListener(Listener):
    """Reads another node's slot at regular intervals, and earlier when a write is expected."""

    def __init__(
        self,
        carrier: SlotCarrier,
        reader: Reader,
        slot_watch: SlotWatch | None,  # evaluates the native slot; None if there is none
        put: PutEvent,
        clock: Clock,
        # evaluates the OpenHA packet that precedes the native slot; None if there is none
        openha_watch: OpenHaSlotWatch | None = None,
    ) -> None:
        super().__init__(carrier, reader, put, clock)
        self._watch = slot_watch
        self._openha_watch = openha_watch
        self._slot_carrier = carrier
        self._write_expected = Event()
        # Until when to poll fast for an expected write that has not appeared yet.
        self._fast_poll_until: float | None = None
        self._fast_poll_s = carrier.write_delay_s
        self._newest_beat_id = (0, 0)  # incarnation and sequence of the newest beat in the slot
        self._idle_until = 0.0  # no poll before this time, unless a write is expected

    def expect(self, beat: Beat) -> None:
        """Schedule an early read of the slot, because this heartbeat has just arrived on a network."""
        if (beat.incarnation, beat.sequence) > self._newest_beat_id and not self._write_expected.is_set():
            self._write_expected.set()
            self._wake_thread()

    def _on_beat(self, beat: Beat) -> None:
        self._newest_beat_id = (beat.incarnation, beat.sequence)

    def _next_poll_in_s(self) -> float:
        if self._fast_poll_until is not None:
            return self._fast_poll_s
        return max(self._slot_carrier.reads_every_s, self._idle_until - self._clock())

    def _await_expected_write(self, drain_tokens: list[int]) -> list[int]:
        """Wait briefly for an expected write, unless a `drain` call needs a read at once."""
        self._fast_poll_s *= 2
        if self._fast_poll_until is not None and self._clock() >= self._fast_poll_until:
            self._fast_poll_until = None
        if self._write_expected.is_set():
            self._fast_poll_until = self._clock() + self._slot_carrier.late_write_max_s
            self._fast_poll_s = self._slot_carrier.write_delay_s
            if not drain_tokens:
                drain_tokens = self._await_drain_tokens(self._slot_carrier.write_delay_s)
            self._write_expected.clear()
        return drain_tokens

    def _await_drain_tokens(self, timeout_s: float) -> list[int]:
        """Wait for a `drain` call on the queue, because `poll` cannot wait less than a millisecond."""
        with contextlib.suppress(queue.Empty):
            return [self._drain_tokens.get(timeout=timeout_s), *self._take_drain_tokens()]
        return self._take_drain_tokens()

    def _on_slot_change(self) -> None:
        """Record that the slot has changed, so no further read is urgent."""
        if self._fast_poll_until is not None:
            self._fast_poll_until = None
            self._idle_until = self._clock() + POLLS_SKIPPED_AFTER_WRITE * self._slot_carrier.reads_every_s

    def _read_and_deliver(self, read_backlog: bool) -> None:
        """Read the slot once; this read serves all `drain` calls that were taken before it."""
        read_at = self._clock()
        slot_data = self._slot_carrier.read()
        done_at = self._clock()
        packet: ev.OpenHaBeatReceived | Rejected | None = None
        if self._openha_watch is not None:
            packet = self._openha_watch.on_read(slot_data[:OPENHA_SLOT_BYTES], read_at)
            slot_data = slot_data[OPENHA_SLOT_BYTES:]
        if packet is not None:
            self._on_slot_change()
        if isinstance(packet, Rejected):
            self._count_rejection(packet)
        decoded = () if self._watch is None else self._decode_slot(self._watch, slot_data, read_at, done_at)
        # Use the OpenHA packet only if the slot has no readable native heartbeat.
        if isinstance(packet, ev.OpenHaBeatReceived) and all(is_unreadable(result) for result in decoded):
            self._count(received=self._counts.received + 1)
            self._deliver_openha_beat(packet, done_at)

    def _decode_slot(
        self, slot_watch: SlotWatch, slot_content: bytes, read_at: float, done_at: float
    ) -> tuple[ReadResult, ...]:
        arrival = slot_watch.on_read(slot_content, read_at, done_at)
        if slot_watch.has_foreign_writer and self._openha_watch is None:
            self._report_rejection(slot_watch.note)
        if arrival is None:
            return ()
        self._on_slot_change()
        return self._process_datagram(arrival, done_at)

    def _slot_view(self) -> ev.SlotView | None:
        return None if self._watch is None else self._watch.view

    def _record_failure(self, reason: str, may_miss_beats: bool = False) -> None:
        """Close the failed link; the next content read from the slot does not prove the peer alive."""
        for slot_watch in (self._openha_watch, self._watch):
            if slot_watch is not None:
                slot_watch.on_read_failed()
        super()._record_failure(reason, may_miss_beats)

    def _note(self) -> str:
        slot_watch = self._openha_watch or self._watch
        return slot_watch.note if slot_watch is not None and slot_watch.note else super()._note()

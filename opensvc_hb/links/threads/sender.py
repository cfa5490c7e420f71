"""The sender loop: sends the newest heartbeat on one of our links, without blocking the caller.

A new beat replaces one that was not sent yet. So a hung disk delays no other link, and when it works again it
gets the present state.

Runs in: the sending thread of one link, except `enqueue` (any thread).
"""

import threading
import time
from abc import abstractmethod
from dataclasses import dataclass, replace

from opensvc_hb.core.model.messages import Beat
from opensvc_hb.links.carrier import LinkEnd, LinkRole
from opensvc_hb.links.network.datagram import DatagramCarrier
from opensvc_hb.links.openha.codec import OpenHaSealer
from opensvc_hb.links.threads.base import Clock, LinkThread, PutEvent, error_text
from opensvc_hb.links.wire.codec import BeatTooLargeError, Sealer
from opensvc_hb.linux.wakeup import Wakeup

FINAL_BEAT_MAX_AGE_S = 1.0

# After sending the table of service states, a link pauses this long per service. That lets a peer decode one
# large table before the next, and keeps 1000 starts in a row from causing 1000 disk writes. Heartbeats queued
# during the pause are merged.
TABLE_PAUSE_S = 25e-6

TABLE_PAUSE_MAX_S = 0.1


@dataclass(frozen=True)
class OutgoingBeat:
    """A beat to be sent."""

    beat: Beat
    with_table: bool  # whether the table of service states is sent too
    queued_at: float  # the clock time just before the heartbeat was queued on the first link


class BeatMailbox:
    """Holds one outgoing beat; a newer beat replaces the waiting one. One thread takes, other threads put."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._wakeup = Wakeup()
        self._queued_beat: OutgoingBeat | None = None
        self._is_closed = False

    def put(self, queued: OutgoingBeat) -> None:
        """Replace the waiting beat. Never blocks for longer than a moment."""
        # If the replaced beat was to carry the table, the new one carries it.
        with self._lock:
            replaced_beat = self._queued_beat
            if replaced_beat is not None and replaced_beat.with_table and not queued.with_table:
                table = queued.beat.table
                if table is None and replaced_beat.beat.table_digest == queued.beat.table_digest:
                    table = replaced_beat.beat.table
                queued = OutgoingBeat(replace(queued.beat, table=table), table is not None, queued.queued_at)
            self._queued_beat = queued
        if replaced_beat is None:  # otherwise a wakeup is pending already (for days, if a disk hangs)
            self._wakeup.notify()

    def take(self, timeout_s: float | None) -> OutgoingBeat | None:
        """Return the newest beat, waiting for one; None after `timeout_s`, or when closed and empty."""
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        while self._queued_beat is None and not self._is_closed:
            if not self._wakeup.wait(None if deadline is None else deadline - time.monotonic()):
                break
        with self._lock:
            taken_beat = self._queued_beat
            self._queued_beat = None
            return taken_beat

    def close(self) -> None:
        """Let `take` return at once from now on."""
        self._is_closed = True
        self._wakeup.notify()


class Sender(LinkThread):
    """Sends on one line of ours."""

    def __init__(self, carrier: LinkEnd, put: PutEvent, clock: Clock) -> None:
        super().__init__(carrier, LinkRole.SENDER, put, clock)
        self._mailbox = BeatMailbox()
        self._send_paused_until = 0.0

    def enqueue(self, outgoing: OutgoingBeat) -> None:
        """Send this beat as soon as the thread can. Runs in: any thread."""
        self._mailbox.put(outgoing)

    @abstractmethod
    def _write_beat(self, queued: OutgoingBeat, began_at: float) -> bool:
        """Send the beat; tell whether it was sent. Raises OSError or BeatTooLargeError."""
        # `began_at` is the clock time before any call that may have blocked.

    def _next_send_in_s(self) -> float | None:
        """Return the seconds until `_due_beat` is to be called if no beat is queued; None for never."""
        return None

    def _due_beat(self) -> OutgoingBeat | None:
        """Return a beat that must be sent although no new one was queued; None if there is none."""
        return None

    def _wake_thread(self) -> None:
        self._mailbox.close()

    def _io_loop(self) -> None:
        while True:
            self._stop_event.wait(max(0.0, self._send_paused_until - self._clock()))
            taken_beat = self._mailbox.take(self._next_send_in_s())
            if self._stop_event.is_set():
                self._send_last_beat(taken_beat)
                return
            outgoing = taken_beat or self._due_beat()
            if outgoing:
                self._send_beat(outgoing)

    def _send_last_beat(self, outgoing: OutgoingBeat | None) -> None:
        """Send the heartbeat queued just before `stop`, because it may be the daemon's last one."""
        # If the thread has hung since `stop` was called, the heartbeat is stale and is not sent.
        if outgoing is not None and self._clock() - self._stop_requested_at < FINAL_BEAT_MAX_AGE_S:
            self._send_beat(outgoing)

    def _send_beat(self, outgoing: OutgoingBeat) -> None:
        send_began_at = self._clock()
        if not self._ensure_open():
            return
        service_count = len(outgoing.beat.table or ()) if outgoing.with_table else 0
        self._send_paused_until = send_began_at + min(service_count * TABLE_PAUSE_S, TABLE_PAUSE_MAX_S)
        try:
            is_sent = self._write_beat(outgoing, send_began_at)
        except BeatTooLargeError as error:
            self._record_failure(str(error))
        except OSError as error:
            self._record_failure(error_text(error))
        else:
            if is_sent:
                self._count(last_at=self._clock())
            self._on_io_success()
            self._publish_counts()


AnySealer = Sealer | OpenHaSealer  # encodes a heartbeat as datagrams, in either protocol


class DatagramSender(Sender):
    """Sends datagrams; all datagrams of one heartbeat are sent together."""

    def __init__(self, carrier: DatagramCarrier, sealer: AnySealer, put: PutEvent, clock: Clock) -> None:
        super().__init__(carrier, put, clock)
        self._udp_carrier = carrier
        self._sealer = sealer

    @property
    def session(self) -> bytes:
        """The session id in this sender's datagrams; b"" if it sends OpenHA packets."""
        return self._sealer.session if isinstance(self._sealer, Sealer) else b""

    def _write_beat(self, queued: OutgoingBeat, began_at: float) -> bool:
        for datagram in self._sealer.seal(queued.beat, queued.with_table, self._udp_carrier.max_bytes):
            self._udp_carrier.write(datagram)
            self._count(sent=self._counts.sent + 1)
        return True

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

from __future__ import annotations

import contextlib
import math
import queue
import select
from abc import abstractmethod
from threading import Event
from typing import List, Optional, Tuple, Union

from opensvc_hb.core import events as ev
from opensvc_hb.core.config import Link
from opensvc_hb.core.link_events import REFUSALS_TOLD_PER_TIMEOUT
from opensvc_hb.core.messages import Beat, link_tag
from opensvc_hb.core.records import replace
from opensvc_hb.links.carrier import Arrival, LinkEnd, LinkRole, SlotCarrier
from opensvc_hb.links.codec_native import Rejected, RejectReason, read_clear_header, sealing_key_id
from opensvc_hb.links.codec_openha import NativeReader, Result, StructureReader, is_disbelieved
from opensvc_hb.links.link_thread import Clock, LinkThread, PutEvent, reason_of
from opensvc_hb.links.openha_packet import SLOT_BYTES as STRUCTURE_SLOT_BYTES
from opensvc_hb.links.openha_packet import native_part
from opensvc_hb.links.slot_watch import SlotWatch
from opensvc_hb.links.structure_watch import StructureWatch
from opensvc_hb.linux.wakeup import PolledBell, TimedQueue

# After an expected write, the next poll is postponed by this many intervals. The node's next write usually
# comes earlier, and its beat on a network triggers a read at once. If no network brings that beat, the poll
# comes right after the write.
REST_LOOKS = 5

_KEY_DIFFERS = frozenset({RejectReason.FOREIGN_CLUSTER, RejectReason.UNKNOWN_KEY, RejectReason.NOT_AUTHENTIC})


Reader = Union[NativeReader, StructureReader]  # decodes datagrams; each codec has its own reader


class Listener(LinkThread):
    """Listens to one line of another node."""

    def __init__(self, carrier: LinkEnd, reader: Reader, put: PutEvent, clock: Clock) -> None:
        super().__init__(carrier, LinkRole.LISTENER, put, clock)
        self._reader = reader
        self._tokens: TimedQueue[int] = TimedQueue()
        self._bell = PolledBell()
        self._listens = False  # `LinkWorks` was reported, and the link has not failed since
        self._refused_at = -math.inf
        self._rests = False  # the thread has delivered all that it has read, and is sleeping

    def ask(self, token: int) -> None:
        """Deliver everything that has arrived, then report `LinkDrained`."""
        # If the caller can see that nothing is pending, the link's thread need not wake up.
        if self._has_handed_over():
            self._put(ev.LinkDrained(self.link.id, token))
            return
        self._tokens.put(token)
        self._wake()

    @abstractmethod
    def _look_in_s(self) -> float:
        """Return the longest time to sleep, in seconds."""

    @abstractmethod
    def _hand_over(self, is_asked: bool) -> None:
        """Read the waiting data and turn its heartbeats into events; raises OSError."""
        # `is_drain`: read everything that had arrived, however much it is.

    def _has_handed_over(self) -> bool:
        """Tell whether everything received was delivered; False if only the link's thread can know.

        Runs in: any thread.
        """
        return False

    def _settled(self, tokens: List[int]) -> List[int]:
        """Let a subclass wait for expected data; return the tokens of all `ask` calls so far."""
        return tokens

    def _heard_beat(self, beat: Beat) -> None: ...

    def _arrives(self) -> Optional[int]:
        """Return the descriptor that becomes readable, None when there is none."""
        return None

    def _slot_view(self) -> Optional[ev.SlotView]:
        """Return the result of the latest read of the slot; None if there is none."""
        return None

    def _wake(self) -> None:
        self._bell.ring()

    def _run(self) -> None:
        super()._run()
        self._bell.close()

    def _loop(self) -> None:
        while not self._stopped.is_set():
            if self._ensure_open():
                self._wait(self._look_in_s() if self._listens else 0.0)
            else:
                self._wait(max(0.0, self._retry_at - self._clock()))
            if self._stopped.is_set():
                return
            tokens = self._settled(self._asked())
            if self._is_open:
                self._look(bool(tokens))
            for token in tokens:
                self._put(ev.LinkDrained(self.link.id, token, self._slot_view()))

    def _wait(self, timeout_s: float) -> None:
        """Sleep until data arrives, `ask` is called, or `timeout_s` has passed."""
        poll = select.poll()
        poll.register(self._bell, select.POLLIN)
        arrives = self._arrives() if self._is_open else None
        if arrives is not None:
            poll.register(arrives, select.POLLIN)
        self._rests = True
        # the timeout is negative if this thread was stalled, and poll would then wait for ever
        try:
            poll.poll(max(0.0, timeout_s) * 1000)
        finally:
            self._rests = False

    def _asked(self) -> List[int]:
        """Take the tokens of the pending `ask` calls; to be called before reading."""
        self._bell.hush()
        tokens = []
        while True:
            try:
                tokens.append(self._tokens.get_nowait())
            except queue.Empty:
                return tokens

    def _look(self, is_asked: bool) -> None:
        try:
            self._hand_over(is_asked)
        except OSError as error:
            self._fail(reason_of(error))
            return
        self._worked()
        self._publish()

    def _worked(self) -> None:
        super()._worked()
        if not self._listens:
            self._listens = True
            self._put(ev.LinkWorks(self.link.id))

    def _fail(self, reason: str, is_deaf: bool = False) -> None:
        self._listens = False
        super()._fail(reason, is_deaf)

    def _take(self, arrival: Arrival, at: float) -> Tuple[Result, ...]:
        """Decode a datagram, send its events to the core, and return the decoded results."""
        if arrival.is_baseline:
            self._reader.begin_again()
        results = self._reader.read(arrival.datagram)
        for result in results:
            if isinstance(result, Rejected):
                self._refuse(result)
                if result.reason is RejectReason.CALL:
                    self._put(ev.NamesakeHeard(self.link.id))
                if result.reason in _KEY_DIFFERS and not arrival.is_baseline:
                    self._tell_refused(result.text, native_part(arrival.datagram))
                elif result.reason is RejectReason.OPENHA and not arrival.is_baseline:
                    self._tell_refused(result.text)
            elif arrival.is_baseline:
                if isinstance(result, Beat) and result.restarting_for_s > 0:
                    number = (result.incarnation, result.sequence)
                    self._put(ev.PromiseFound(self.link.id, *number, result.restarting_for_s))
            else:
                self._count(received=self._counted.received + 1)
                if isinstance(result, ev.LegacyBeat):
                    self._hear(result, at)
                elif isinstance(result, Beat):
                    self._count(last_at=self._clock(), key_id=sealing_key_id(native_part(arrival.datagram)))
                    self._heard_beat(result)
                    self._put(ev.BeatReceived(self.link.id, result, at))
        return results

    def _refuse(self, rejected: Rejected) -> None:
        self._rejected[rejected.reason] += 1
        self._count(last_rejection=rejected.text)
        if rejected.reason is RejectReason.OPENHA:
            self._count(structure_at=self._clock())

    def _tell_refused(self, why: str, datagram: Optional[bytes] = None) -> None:
        """Tell the core, at a limited rate, that messages under the peer's name cannot be decoded."""
        now = self._clock()
        if now < self._refused_at + self.link.timeout_s / REFUSALS_TOLD_PER_TIMEOUT:
            return
        if datagram is None or _is_named(datagram, self.link):
            self._refused_at = now
            self._put(ev.BeatRefused(self.link.id, why))

    def _hear(self, beat: ev.LegacyBeat, at: float) -> None:
        self._count(last_at=self._clock())
        self._put(replace(beat, at=at))


def _is_named(datagram: bytes, link: Link) -> bool:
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
        watch: Optional[SlotWatch],  # evaluates the native slot; None if there is none
        put: PutEvent,
        clock: Clock,
        # evaluates the OpenHA packet that precedes the native slot; None if there is none
        structures: Optional[StructureWatch] = None,
    ) -> None:
        super().__init__(carrier, reader, put, clock)
        self._watch = watch
        self._structures = structures
        self._path = carrier
        self._expected = Event()
        # Until when to poll fast for an expected write that has not appeared yet.
        self._late_until: Optional[float] = None
        self._late_pause_s = carrier.written_in_s
        self._newest = (0, 0)  # incarnation and sequence of the newest beat in the slot
        self._rests_until = 0.0  # no poll before this time, unless a write is expected

    def expect(self, beat: Beat) -> None:
        """Schedule an early read of the slot, because this heartbeat has just arrived on a network."""
        if (beat.incarnation, beat.sequence) > self._newest and not self._expected.is_set():
            self._expected.set()
            self._wake()

    def _heard_beat(self, beat: Beat) -> None:
        self._newest = (beat.incarnation, beat.sequence)

    def _look_in_s(self) -> float:
        if self._late_until is not None:
            return self._late_pause_s
        return max(self._path.reads_every_s, self._rests_until - self._clock())

    def _settled(self, tokens: List[int]) -> List[int]:
        """Wait briefly for an expected write, unless an `ask` call needs a read at once."""
        self._late_pause_s *= 2
        if self._late_until is not None and self._clock() >= self._late_until:
            self._late_until = None
        if self._expected.is_set():
            self._late_until = self._clock() + self._path.late_in_s
            self._late_pause_s = self._path.written_in_s
            if not tokens:
                tokens = self._asked_within(self._path.written_in_s)
            self._expected.clear()
        return tokens

    def _asked_within(self, timeout_s: float) -> List[int]:
        """Wait for an `ask` call on the queue, because `poll` cannot wait less than a millisecond."""
        with contextlib.suppress(queue.Empty):
            return [self._tokens.get(timeout=timeout_s), *self._asked()]
        return self._asked()

    def _found_news(self) -> None:
        """Record that the slot has changed, so no further read is urgent."""
        if self._late_until is not None:
            self._late_until = None
            self._rests_until = self._clock() + REST_LOOKS * self._path.reads_every_s

    def _hand_over(self, is_asked: bool) -> None:
        """Read the slot once; this read serves all `ask` calls that were taken before it."""
        read_at = self._clock()
        content = self._path.read()
        seen_at = self._clock()
        structure: Union[ev.LegacyBeat, Rejected, None] = None
        if self._structures is not None:
            structure = self._structures.saw(content[:STRUCTURE_SLOT_BYTES], read_at)
            content = content[STRUCTURE_SLOT_BYTES:]
        if structure is not None:
            self._found_news()
        if isinstance(structure, Rejected):
            self._refuse(structure)
        results = () if self._watch is None else self._read_native(self._watch, content, read_at, seen_at)
        # An OpenHA packet adds nothing to a readable native beat.
        if isinstance(structure, ev.LegacyBeat) and all(is_disbelieved(result) for result in results):
            self._count(received=self._counted.received + 1)
            self._hear(structure, seen_at)

    def _read_native(
        self, watch: SlotWatch, content: bytes, read_at: float, seen_at: float
    ) -> Tuple[Result, ...]:
        arrival = watch.saw(content, read_at, seen_at)
        if watch.is_strangers and self._structures is None:
            self._tell_refused(watch.note)
        if arrival is None:
            return ()
        self._found_news()
        return self._take(arrival, seen_at)

    def _slot_view(self) -> Optional[ev.SlotView]:
        return None if self._watch is None else self._watch.view

    def _fail(self, reason: str, is_deaf: bool = False) -> None:
        """Close the failed link; the next content read from the slot does not prove the peer alive."""
        for watch in (self._structures, self._watch):
            if watch is not None:
                watch.missed()
        super()._fail(reason, is_deaf)

    def _note(self) -> str:
        watch = self._structures or self._watch
        return watch.note if watch is not None and watch.note else super()._note()

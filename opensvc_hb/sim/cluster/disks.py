"""Beats through a shared disk: slots, the thread that writes one, the threads that read it.

A disk returns what was written last, slot by slot: a transfer takes effect at one moment between its
beginning and its end. Faults are in a machine's path to the disk: errors, hangs, slowness, and writes that
are torn, or confirmed but lost. A write that hangs outlives its daemon, and may arrive after a newer one.

The writer has a mailbox for one beat, like a link's sender. It reads each write back, and only then reports
`SlotWritten`. Before its first write, and after a failure, it reads its slot: it reports a newer beat of this
node that it finds there (`SlotFound`), and writes nothing older. The reader polls, delivers new beats, and
answers a drain request with a new read.

The disk's name may lead a node to another, empty disk: after a boot, or because the open disk is gone. Both
threads see that as a failure, and open the new disk.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from dataclasses import dataclass, field
from functools import partial

from opensvc_hb.core.model import events as ev
from opensvc_hb.core.model.config import Link
from opensvc_hb.core.model.link_events import baseline_events
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.core.model.replace import replace
from opensvc_hb.sim.cluster.seeded_random import SeededRandom
from opensvc_hb.sim.cluster.timeline import Timeline

TRANSFER_MIN_S = 0.0005
TRANSFER_MAX_S = 0.003
READS_PER_TIMEOUT = 20
READ_PAUSE_MAX_S = 0.25

# Simulated threads are generators. One waits by yielding a function that takes the callback to resume it.
Wait = Callable[[Callable[[], None]], None]
Work = Generator[Wait, None, str]  # a generator for one I/O operation; returns an error text, "" on success


@dataclass(frozen=True)
class Content:
    """What a slot holds. `beat` is None when it cannot be read: a torn write."""

    digest: bytes
    beat: Beat | None


class Disk:
    """One shared disk: slots by link."""

    def __init__(self) -> None:
        self.slots: dict[str, Content] = {}
        self.writes_count = 0

    def content_of(self, beat: Beat) -> Content:
        """Return the slot content for a write of `beat`, with a unique digest."""
        self.writes_count += 1
        return Content(self.writes_count.to_bytes(8, "big"), beat)


@dataclass
class DiskPath:
    """One machine's I/O path to its disks, and its faults."""

    fails: bool = False  # every transfer ends with an error
    is_read_only: bool = False  # every write ends with an error
    hangs: bool = False  # no transfer ends
    slow_s: float = 0.0  # the extra time that each transfer takes
    # how many of the next writes are silently lost, and how many are torn (left unreadable)
    loses: int = 0
    tears: int = 0
    other: Disk | None = None  # a wrong disk to which the device name points instead of the shared one
    booted_with: Disk | None = None  # the wrong disk, if any, that the machine found at boot
    stuck: list[Callable[[], None]] = field(default_factory=list)

    @property
    def is_faulty(self) -> bool:
        has_errors = self.fails or self.is_read_only or self.loses > 0 or self.tears > 0
        return has_errors or self.hangs or self.slow_s > 0 or self.other is not None

    def clear(self) -> None:
        """End the failure; transfers that were stuck continue."""
        self.fails = False
        self.is_read_only = False
        self.slow_s = 0.0
        self.loses = 0
        self.tears = 0
        self.release()

    def release(self) -> None:
        self.hangs = False
        stuck_io = self.stuck
        self.stuck = []
        for resume_io in stuck_io:
            resume_io()


@dataclass
class DaemonPort:
    """What a disk thread needs of the daemon it belongs to."""

    timeline: Timeline
    random: SeededRandom
    path: DiskPath
    put: Callable[[ev.Event], None]  # delivers an event to the daemon
    clock: Callable[[], float]  # reads the node's clock
    # calls a function now, or when the paused daemon resumes; never if that daemon has exited
    call_when_unpaused: Callable[[Callable[[], None]], None]
    true_duration: Callable[[float], float]  # converts a duration on the node's clock to true seconds

    def open(self, disk: Disk) -> dict[str, Content]:
        """Return the slots of the disk that the device name currently points to."""
        return (self.path.other or disk).slots

    def draw_transfer_s(self, random_stream: str) -> float:
        return self.random.uniform(random_stream, TRANSFER_MIN_S, TRANSFER_MAX_S) + self.path.slow_s

    def wait_for_transfer(self, random_stream: str) -> Iterator[Wait]:
        """Wait for the end of a transfer, and then for as long as the path hangs."""
        yield partial(self.timeline.after, self.draw_transfer_s(random_stream))
        while self.path.hangs:
            yield self.path.stuck.append


def run_thread(thread_steps: Iterator[Wait]) -> None:
    """Let a thread continue until it waits again, or ends."""
    next_wait = next(thread_steps, None)
    if next_wait is not None:
        next_wait(partial(run_thread, thread_steps))


class SlotWriter:
    """The sending thread of one disk link, in one run of a daemon.

    `_slot_beat_id`: incarnation and sequence in the slot before our first write since the path works; None
    until it is read. `_slots`: those of the disk that was opened then.
    """

    def __init__(self, link: Link, disk: Disk, port: DaemonPort) -> None:
        self._link = link
        self._disk = disk
        self._port = port
        self._queued_beat: tuple[Beat, bool, float] | None = None
        self._is_writing = False
        self._last_write_failed = False
        self._slot_beat_id: tuple[int, int] | None = None
        self._slot_run_time_s = 0  # the run time that this read has found, until a beat is compared with it
        self._last_content: Content | None = None
        self._slots = port.open(disk)
        self._has_written = False
        self.is_transferring = False  # whether a write is on its way to the disk

    def with_port(self, port: DaemonPort) -> SlotWriter:
        """Return a writer of the same slot for another process."""
        return SlotWriter(self._link, self._disk, port)

    def write_over_own(self, beat: Beat) -> Work:
        """Write a beat and read it back, if the slot has a beat of the same daemon."""
        error_text = yield from self._read_own_slot()
        if error_text or self._slot_beat_id is None or self._slot_beat_id[0] != beat.incarnation:
            return error_text or "another daemon has written the slot"
        content = self._disk.content_of(beat)
        return (yield from self._write(content)) or (yield from self._read_back(content))

    def enqueue(self, beat: Beat, with_services: bool) -> None:
        """Queue a beat for writing; it replaces a queued beat, but keeps a pending table request."""
        queued_beat = self._queued_beat
        if queued_beat is not None and queued_beat[1] and queued_beat[0].table_digest == beat.table_digest:
            with_services = True
        self._queued_beat = (beat, with_services, self._port.clock())
        if not self._is_writing:
            run_thread(self._write_loop())

    def _write_loop(self) -> Iterator[Wait]:
        self._is_writing = True
        while self._queued_beat is not None:
            queued_beat = self._queued_beat
            self._queued_beat = None
            error_text = (yield from self._read_own_slot()) or (yield from self._write_beat(*queued_beat))
            if error_text:
                self._slot_beat_id = self._last_content = None
                if not self._last_write_failed:
                    self._last_write_failed = True
                    self._port.put(ev.LinkFailed(self._link.id, error_text))
        self._is_writing = False

    def _read_own_slot(self) -> Work:
        """Read our own slot, unless that was done since the path works."""
        port = self._port
        if self._slot_beat_id is not None:
            return "" if self._slots is port.open(self._disk) else "the disk is gone"
        self._slots = port.open(self._disk)
        while port.path.hangs:
            yield port.path.stuck.append
        yield from port.wait_for_transfer(f"look {self._link.id}")
        failed = port.path.fails
        content = self._slots.get(self._link.id)
        yield port.call_when_unpaused
        if failed:
            return "the slot cannot be read"
        if content is None and self._has_written:
            return "another disk than before"
        beat = content.beat if content is not None else None
        self._slot_beat_id = (beat.incarnation, beat.sequence) if beat is not None else (0, 0)
        self._slot_run_time_s = beat.run_time_s if beat is not None else 0
        return ""

    def _write_beat(self, beat: Beat, with_table: bool, began_at: float) -> Work:
        """Write a beat, unless the slot holds a later one."""
        assert self._slot_beat_id is not None, "looked at before"
        if self._slot_run_time_s > beat.run_time_s:
            self._port.put(ev.RunTimeFound(self._link.id, self._slot_run_time_s))
        self._slot_run_time_s = 0
        if (beat.incarnation, beat.sequence) < self._slot_beat_id:
            self._port.put(ev.SlotFound(self._link.id, *self._slot_beat_id))
            return ""
        if self._is_overwritten():
            self._port.put(ev.DuplicateNodeDetected(self._link.id))
        content = self._disk.content_of(beat if with_table else replace(beat, table=None))
        problem = (yield from self._write(content)) or (yield from self._read_back(content))
        if not problem:
            self._last_write_failed = False
            self._last_content = content
            self._has_written = True
            self._port.put(ev.SlotWritten(self._link.id, beat.incarnation, beat.sequence, began_at))
        return problem

    def _is_overwritten(self) -> bool:
        """Tell whether another machine has overwritten our slot with a beat at least as new as ours."""
        actual = self._slots.get(self._link.id)
        last = self._last_content
        if self._port.path.fails or actual is None or last is None or actual == last:
            return False
        if actual.beat is None or last.beat is None:
            return False
        return (actual.beat.incarnation, actual.beat.sequence) >= (last.beat.incarnation, last.beat.sequence)

    def _write(self, slot_content: Content) -> Work:
        """Complete a write, unless the path hangs, fails, or loses or tears the write."""
        port = self._port
        path = self._port.path
        self.is_transferring = True
        while path.hangs:
            yield path.stuck.append
            yield partial(port.timeline.after, port.draw_transfer_s(f"late {self._link.id}"))
        yield from port.wait_for_transfer(f"write {self._link.id}")
        has_io_error = path.fails or path.is_read_only
        if has_io_error:
            pass
        elif path.loses > 0:
            path.loses -= 1
        elif path.tears > 0:
            path.tears -= 1
            self._slots[self._link.id] = replace(slot_content, beat=None)
        else:
            self._slots[self._link.id] = slot_content
        self.is_transferring = False
        yield port.call_when_unpaused
        return "the write failed" if has_io_error else ""

    def _read_back(self, slot_content: Content) -> Work:
        yield from self._port.wait_for_transfer(f"read back {self._link.id}")
        read_content = None if self._port.path.fails else self._slots.get(self._link.id)
        yield self._port.call_when_unpaused
        return "" if read_content == slot_content else "read back differs"


@dataclass(eq=False)
class SlotReader:
    """The listening thread of one disk link, in one run of a daemon.

    `_last_content`: the result of the newest successful read; None before it, and after a failure. `_slots`:
    those of the open disk. `_is_provisional`: no beat newer than the first content was seen (see
    `links/threads/slot_watch.py`).
    """

    link: Link
    disk: Disk
    port: DaemonPort
    is_cut: Callable[[], bool]  # whether this slot cannot be read from here now
    min_incarnation: int  # the highest incarnation accepted from the slot's node so far

    def __post_init__(self) -> None:
        self._poll_s = self.port.true_duration(min(self.link.timeout_s / READS_PER_TIMEOUT, READ_PAUSE_MAX_S))
        self._last_content: Content | None = None
        self._slots = self.port.open(self.disk)
        self._unchanged_since = 0.0
        self._is_first_read = True
        self._accepted_id = (self.min_incarnation, 0, b"")
        self._is_provisional = True
        self._pending_drain_ids: list[int] = []
        self._read_count = 0
        self._is_reading = False
        self._has_failed = False

    def drain(self, drain_token: int) -> None:
        """Answer with `LinkDrained` after a new read; a read already in progress does not count."""
        self._pending_drain_ids.append(drain_token)
        self.begin()

    def _on_read_due(self, timer_number: int) -> None:
        if timer_number == self._read_count and not self._is_reading:
            self.port.call_when_unpaused(self.begin)

    def begin(self) -> None:
        """Begin a read, unless one is in progress; from then on the slot is read at the usual pace."""
        if not self._is_reading:
            run_thread(self._read_slot())

    def _read_slot(self) -> Iterator[Wait]:
        port = self.port
        self._is_reading = True
        self._read_count += 1
        drain_tokens = self._pending_drain_ids
        self._pending_drain_ids = []
        began_at = port.clock()
        while port.path.hangs:
            yield port.path.stuck.append
        stream = f"read {self.link.id}"
        read_duration_s = port.draw_transfer_s(stream)
        is_early = port.random.draw(stream) < 0.5  # whether the read sees the slot as at its start or its end
        content_at_start = self._slots.get(self.link.id)
        yield partial(port.timeline.after, read_duration_s)
        while port.path.hangs:
            yield port.path.stuck.append
        old_slots = self._slots
        self._slots = port.open(self.disk)
        has_io_error = port.path.fails or self.is_cut() or self._slots is not old_slots
        read_content = content_at_start if is_early else self._slots.get(self.link.id)
        yield port.call_when_unpaused
        self._end_read(drain_tokens, began_at, has_io_error, read_content)

    def _end_read(self, drains: list[int], began_at: float, failed: bool, content: Content | None) -> None:
        self._is_reading = False
        slot_view: ev.SlotView | None = None
        if failed:
            self._last_content = None
            if not self._has_failed:
                self._has_failed = True
                self.port.put(ev.LinkFailed(self.link.id, "the read failed"))
        else:
            self._has_failed = False
            slot_view = self._evaluate_read(began_at, content)
        for drain_token in drains:
            self.port.put(ev.LinkDrained(self.link.id, drain_token, slot_view))
        if self._pending_drain_ids:
            self.begin()
        else:
            self.port.timeline.after(self._poll_s, self._on_read_due, self._read_count)

    def _evaluate_read(self, read_at: float, read_content: Content | None) -> ev.SlotView:
        """Evaluate a read of the slot: deliver a new beat, and return the view of the slot."""
        now = self.port.clock()
        beat = read_content.beat if read_content is not None else None
        if read_content is None or beat is None:
            self._last_content = None
            self._is_first_read = False
            digest = read_content.digest if read_content else b""
            return ev.SlotView(read_at, now, digest, "cannot be read", is_blank=read_content is None)
        write_id = (beat.incarnation, beat.sequence, read_content.digest)
        if write_id < self._accepted_id and self._is_provisional and beat.incarnation >= self.min_incarnation:
            self._is_first_read = True  # treat this content as a new first read
        elif write_id < self._accepted_id:
            self._last_content = None
            self._is_first_read = False
            return ev.SlotView(read_at, now, read_content.digest, "older than what was read before")
        if read_content != self._last_content:
            is_first_read = self._is_first_read
            self._is_first_read = False
            self._last_content = read_content
            self._unchanged_since = now
            is_known_write = write_id == self._accepted_id
            self._accepted_id = write_id
            self._is_provisional = is_first_read
            if is_known_write:
                pass  # as for the real listener, content from before a failed read is no new beat
            elif not is_first_read:
                self.port.put(ev.BeatReceived(self.link.id, beat, now))
            else:
                for event in baseline_events(self.link.id, beat):
                    self.port.put(event)
        return ev.SlotView(
            read_at,
            self._unchanged_since,
            read_content.digest,
            longest_timeout_s=beat.longest_timeout_s,
            incarnation=beat.incarnation,
            sequence=beat.sequence,
            dead_node_tags=beat.dead_node_tags,
            maintenance_tags=beat.maintenance_tags,
            has_lease_level=beat.has_lease_level,
            replicas_in_step=beat.replicas_in_step,
            has_lost_slot=beat.has_lost_slot,
        )

"""Why did this service move? The event journal answers without any log being read.

Each `Journal` effect of the core becomes one line of JSON in `var/log/opensvc/hb.journal`:

    {"version": 1, "at": 5123.25, "wall": "2014-06-12T08:01:02.123Z", "node": "deb1",
     "service": "svc1", "kind": "...", "rule": "...", "text": "...", "reason": "...",
     "inputs": {"name": "value", ...}, "facts": {...}}

`facts` is for programs, all else for people (`core.journal_entry`). `at` is CLOCK_BOOTTIME in seconds, by
which entries of one boot compare; `wall` is for people. A line is one write, so that a reader sees it whole
or, after a power cut or on a full disk, torn: readers skip a line that is no entry. Files rotate by size and
rename.

While nothing happens, the last line says that the node lives, and is written over once a minute: after a
power cut it shows when the node went down.

Writing never fails for the caller: what cannot be written waits in memory (the last
`UNWRITTEN_MAX` entries) and is written first once there is space again.

Runs in: `JournalThread.put` in the monitor thread, the writing in the journal thread, so
that a slow disk delays no decision; `read_entries` anywhere, also in other processes.
"""

from __future__ import annotations

import contextlib
import errno
import json
import logging
import math
import os
import re
import threading
import time
from collections import deque
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, BinaryIO, Callable, Iterable, Iterator, Optional

from opensvc_hb.core.model.effects import Journal
from opensvc_hb.core.model.journal_entry import TEXT_KEYS, JournalRecord, parse_facts
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.reporting.history import ALIVE, ALIVE_EVERY_S
from opensvc_hb.daemon.access.rights import READ, restrict_access
from opensvc_hb.daemon.journal.old_entries import facts_from_text
from opensvc_hb.errors import HbError
from opensvc_hb.linux.process.table import boottime

log = logging.getLogger(__name__)

JOURNAL_NAME = "hb.journal"
ROTATE_BYTES = 4 * 1024 * 1024
# The most that is read of one file; an earlier release may have let it grow beyond `ROTATE_BYTES`.
FILE_BYTES_MAX = 64 << 20
ROTATED_FILES = 4
ROTATED_FILES_READ = 16  # more than are kept now, because the number kept may have been larger
UNWRITTEN_MAX = 1000
QUEUE_MAX = 10_000
RETRY_S = 10.0  # retry interval for entries that wait for space, even if nothing new happens
_ALIVE_ENTRY = Journal("", ALIVE, "", "this node lives", "")
_ALIVE_BYTES = 256  # the fixed length of that line, so that it can be overwritten
BACKLOG_ALARM_S = 5.0  # a longer wait of an entry is a problem; a busy disk may take a moment


class JournalUnreadable(HbError):
    """A journal file exists but cannot be read."""

    def __init__(self, path: Path, error: OSError) -> None:
        super().__init__(f"{path}: cannot be read: {error.strerror or error}")


@dataclass(frozen=True)
class JournalStatistics:
    """The journal's backlog and losses."""

    unwritten: int  # entries that wait for the disk
    lost: int  # entries lost since the daemon's start
    waited_s: float = field(default=0.0, compare=False)  # the oldest; infinite if writes fail or overflow

    @property
    def is_in_trouble(self) -> bool:
        """Tell whether entries have waited too long to be written; earlier losses do not count."""
        return self.unwritten > 0 and self.waited_s > BACKLOG_ALARM_S


def wall_text(at_s: Optional[float] = None) -> str:
    """Format `at_s`, by default the current time, as RFC 3339 in UTC with milliseconds."""
    now_ms = time.time_ns() // 1_000_000 if at_s is None else round(at_s * 1000)
    return time.strftime(f"%Y-%m-%dT%H:%M:%S.{now_ms % 1000:03d}Z", time.gmtime(now_ms // 1000))


def wall_s() -> float:
    """Return the wall clock in seconds since 1970, for programs that compare it with their own."""
    return time.time()


_ENCODER = json.JSONEncoder(ensure_ascii=True, separators=(",", ":"))


def encode_record(record: JournalRecord) -> bytes:
    """Return the line of a record, with its line end."""
    return _ENCODER.encode(record.as_json()).encode() + b"\n"


def decode_record(line: bytes) -> Optional[JournalRecord]:
    """Return the record of a line, None if it is incomplete or foreign."""
    try:
        fields = json.loads(line)
        texts: dict[str, Any] = {name: str(fields[name]) for name in TEXT_KEYS}
        inputs = tuple((name, str(value)) for name, value in fields["inputs"].items())
        record = JournalRecord(float(fields["at"]), inputs=inputs, **texts)
        facts = parse_facts(fields["facts"]) if "facts" in fields else facts_from_text(record)
        has_valid_times = math.isfinite(record.at_s) and math.isfinite(facts.seconds or 0.0)
        return replace(record, facts=facts) if has_valid_times else None
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError, OverflowError):
        return None


def rotated_path(path: Path, number: int) -> Path:
    return path.with_name(f"{path.name}.{number}")


@dataclass(eq=False)
class JournalWriter:
    """Appends entries to the journal of one node, and rotates it. One thread writes."""

    path: Path  # the newest file; older ones are `PATH.1` (newest) and so on
    node: str
    rotate_bytes: int = ROTATE_BYTES  # no file grows larger than this, unless by a single longer line
    rotated_files: int = ROTATED_FILES
    clock: Callable[[], float] = boottime
    wall_clock: Callable[[], str] = wall_text
    readers: tuple[int, ...] = ()  # IDs of the groups that may read the journal

    def __post_init__(self) -> None:
        assert self.rotated_files >= 1, "a full file must have a name to go to"
        self._is_shared = False
        self._unwritten: deque[bytes] = deque()
        self._lost = 0
        self._failing = False

    def stamp(self, entry: Journal) -> JournalRecord:
        """Return the entry as a record with the current time. Runs in: any thread."""
        return JournalRecord(round(self.clock(), 6), self.wall_clock(), self.node, **vars(entry))

    def write(self, entry: Journal) -> None:
        """Stamp and append one entry; never fails."""
        self.append([self.stamp(entry)])

    def append(self, records: Iterable[JournalRecord]) -> None:
        """Append records; those that cannot be written now are queued. Never fails."""
        self._write(map(encode_record, records))

    def _write(self, lines: Iterable[bytes]) -> None:
        self._unwritten.extend(lines)
        try:
            self._append_unwritten()
        except OSError as error:
            if not self._failing:
                log.error("event journal %s: %s; entries wait in memory", self.path, error.strerror)
            self._failing = True
        else:
            if self._failing:
                log.warning("event journal %s: written again, %d entries lost", self.path, self._lost)
            self._failing = False
        while len(self._unwritten) > UNWRITTEN_MAX:
            self._unwritten.popleft()
            self._lost += 1

    def write_alive(self) -> None:
        """Append a "node is alive" record, or overwrite the last line if it is one. Never fails."""
        line = encode_record(self.stamp(_ALIVE_ENTRY))[:-1].ljust(_ALIVE_BYTES - 1) + b"\n"
        with contextlib.suppress(OSError), self.path.open("r+b") as file:
            offset = max(0, file.seek(0, os.SEEK_END) - _ALIVE_BYTES)
            last = decode_record(os.pread(file.fileno(), _ALIVE_BYTES, offset))
            if last is not None and last.kind == ALIVE:
                os.pwrite(file.fileno(), line, offset)
                os.fdatasync(file.fileno())
                return
        self._write([line])

    @property
    def statistics(self) -> JournalStatistics:
        """Return how many entries wait, and how many were lost."""
        return JournalStatistics(len(self._unwritten), self._lost)

    def _append_unwritten(self) -> None:
        """Write the queued records, oldest first; raises OSError if any remain."""
        while self._unwritten and self._fill_file():
            self._rotate()

    def _fill_file(self) -> bool:
        """Write queued records to the newest file as long as they fit; tell whether the file is full."""
        self.path.parent.mkdir(parents=True, exist_ok=True)
        # Opened again each time, in case somebody has moved or removed the file.
        descriptor = os.open(self.path, os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o640)
        try:
            size = os.fstat(descriptor).st_size
            if size == 0 or not self._is_shared:
                self._grant_read_access()
            if size > 0 and os.pread(descriptor, 1, size - 1) != b"\n":
                # End a torn line, so that readers skip only that line.
                size += os.write(descriptor, b"\n")
            while self._unwritten:
                line = self._unwritten[0]
                if size > 0 and size + len(line) > self.rotate_bytes:
                    return True
                written = os.write(descriptor, line)
                if written < len(line):
                    # The next write raises the error, or finds space again and writes the whole line.
                    os.write(descriptor, b"\n")
                    size += written + 1
                    continue
                size += written
                self._unwritten.popleft()
            os.fdatasync(descriptor)
        finally:
            os.close(descriptor)
        return False

    def _grant_read_access(self) -> None:
        """Give only the configured groups read access to the journal, including its rotated files."""
        older = [rotated_path(self.path, number) for number in range(1, ROTATED_FILES_READ + 1)]
        for path in (self.path, *(() if self._is_shared else older)):
            try:
                restrict_access(path, self.readers, READ)
            except FileNotFoundError:
                continue
            except OSError as error:  # writing the entry matters more than access to it
                log.warning("%s: not opened to the control groups: %s", path, error.strerror)
        self._is_shared = True

    def set_readers(self, readers: tuple[int, ...]) -> None:
        """Change which groups may read the existing and future journal files."""
        if readers != self.readers:
            self.readers, self._is_shared = readers, False
            self._grant_read_access()

    def _rotate(self) -> None:
        """Rename each file to the next older name, the oldest first; the last one is deleted."""
        # In this order a reader that opens the newest name first meets every file at least once.
        for number in range(self.rotated_files, 0, -1):
            newer = self.path if number == 1 else rotated_path(self.path, number - 1)
            with contextlib.suppress(FileNotFoundError):
                newer.replace(rotated_path(self.path, number))


class JournalThread:
    """Runs a `JournalWriter` in a thread, so that a slow disk does not delay the callers."""

    # `writer`: from now on only the thread uses it, except for `stamp`. `queue_max`: how many entries may
    # wait for the disk; beyond that the oldest is dropped and counted.
    def __init__(self, writer: JournalWriter, queue_max: int = QUEUE_MAX) -> None:
        self._writer = writer
        self._queue_max = queue_max
        self._changed = threading.Condition()
        self._queue: deque[JournalRecord] = deque()
        self._callbacks: list[Callable[[], None]] = []
        self._dropped = 0
        self._stopping = False
        self._writer_statistics = writer.statistics
        self._thread = threading.Thread(target=self._run, name="journal", daemon=True)

    def start(self) -> None:
        """Start the thread; entries that were queued earlier are kept."""
        self._thread.start()

    def stamp(self, entry: Journal) -> JournalRecord:
        """Return the entry as a record with the current time, to be passed to `put` now or later."""
        return self._writer.stamp(entry)

    def put(self, record: JournalRecord) -> None:
        """Queue a record. Never blocks, never fails."""
        with self._changed:
            self._queue.append(record)
            if len(self._queue) > self._queue_max:
                self._queue.popleft()
                self._dropped += 1
            self._changed.notify()

    def when_written(self, written: Callable[[], None]) -> None:
        """Call `written` in the journal thread once all queued records are written, or have failed."""
        with self._changed:
            self._callbacks.append(written)
            self._changed.notify()

    def set_readers(self, readers: tuple[int, ...]) -> None:
        """Let the members of these groups read the files from now on, and no others."""
        self.when_written(lambda: self._writer.set_readers(readers))

    def statistics(self) -> JournalStatistics:
        """Return how many entries wait (for the thread, or for space), and how many were lost."""
        with self._changed:
            waiting = len(self._queue) + self._writer_statistics.unwritten
            waited_s = self._writer.clock() - self._queue[0].at_s if self._queue else 0.0
            if self._writer_statistics.unwritten or len(self._queue) >= self._queue_max:
                waited_s = float("inf")
            return JournalStatistics(waiting, self._dropped + self._writer_statistics.lost, waited_s)

    def stop(self, limit_s: float = 2.0) -> None:
        """Write the queued records, for at most `limit_s` seconds, and stop the thread."""
        with self._changed:
            self._stopping = True
            self._changed.notify()
        self._thread.join(limit_s)

    def _run(self) -> None:
        try:
            while True:
                pause_s = RETRY_S if self._writer_statistics.unwritten else ALIVE_EVERY_S
                with self._changed:
                    self._changed.wait_for(lambda: self._queue or self._callbacks or self._stopping, pause_s)
                    records, callbacks = list(self._queue), self._callbacks
                    self._queue.clear()
                    self._callbacks = []
                    is_last = self._stopping
                if records or callbacks or is_last or self._writer_statistics.unwritten:
                    self._writer.append(records)
                else:
                    self._writer.write_alive()
                with self._changed:
                    self._writer_statistics = self._writer.statistics
                for callback in callbacks:
                    callback()
                if is_last:
                    return
        except Exception:  # top of the thread: without a journal the daemon still does its work
            log.exception("the journal thread ended; events are not written any more")


def _identity(path: Path) -> tuple[int, ...]:
    """Return a file's inode and device numbers; () if there is no such file."""
    with contextlib.suppress(FileNotFoundError):
        return path.stat()[1:3]
    return ()


def _open_files(path: Path, stack: contextlib.ExitStack) -> list[BinaryIO]:
    """Open all files of a journal, newest first; try again if they were rotated in between.

    Rotation renames the oldest file first and we open the newest first, so no file is missed, but the order
    may be wrong. A rotation shows as a file that was opened twice, or, after so many rotations that the first
    file is deleted, as a different file under the newest name.
    """
    while True:
        newest = _identity(path)
        files: list[BinaryIO] = []
        for name in (path, *(rotated_path(path, number) for number in range(1, ROTATED_FILES_READ + 1))):
            with contextlib.suppress(FileNotFoundError):
                files.append(stack.enter_context(name.open("rb")))
        if len({os.fstat(file.fileno())[1:3] for file in files}) == len(files) and _identity(path) == newest:
            return files
        stack.close()


def _lines_of(file: BinaryIO) -> Iterator[bytes]:
    """Yield the lines of a file, up to a size limit, because an operator may name an endless file."""
    bytes_left = FILE_BYTES_MAX
    while line := file.readline(bytes_left + 1):
        bytes_left -= len(line)
        if bytes_left < 0:
            raise OSError(errno.EFBIG, f"it is longer than {FILE_BYTES_MAX >> 20} MiB, as no journal is")
        yield line


def read_entries(
    path: Path,  # the newest file; none at all is an empty journal
    pattern: bytes = b"",  # a regular expression that lines must match: decoding all may take a second
) -> list[JournalRecord]:
    """Return the entries of a journal, rotated files included, oldest first."""
    # Raises JournalUnreadable: a file is there but cannot be read.
    records: list[JournalRecord] = []
    matches = re.compile(pattern).search
    try:
        with contextlib.ExitStack() as stack:
            for file in _open_files(path, stack):
                found = (decode_record(line) for line in _lines_of(file) if matches(line))
                records[:0] = [record for record in found if record]
    except OSError as error:
        raise JournalUnreadable(path, error) from error
    return records

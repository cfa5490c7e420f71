"""Follows the event journal, for `hbmgr events --follow`.

The kernel tells when the journal was written to. A file that is full is read to its end, then the new one.
"""

from __future__ import annotations

import contextlib
import os
import queue
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Iterator, Optional, Sequence

from opensvc_hb.linux.wakeup import TimedQueue

if TYPE_CHECKING:
    from opensvc_hb.core.model.journal_entry import JournalRecord

POLL_S = 5.0  # the polling interval, in case inotify misses a change


class JournalFollower:
    """Follows a journal as it grows."""

    # `path` is the current journal file, which need not exist yet.
    def __init__(self, path: Path) -> None:
        from opensvc_hb.daemon.watchers.inotify import DirectoryWatch

        self._journal_path = path
        self._change_events: TimedQueue[None] = TimedQueue()
        self._shown_records: frozenset[JournalRecord] = frozenset()
        self._partial_line = b""
        self._journal_file = self._open_journal()
        if self._journal_file is not None:
            self._journal_file.seek(0, 2)
        DirectoryWatch([path.parent], lambda: self._change_events.put(None)).start()

    def mark_as_shown(self, entries: Sequence[JournalRecord]) -> None:
        """Mark these entries as already shown."""
        self._shown_records = frozenset(entries)

    def entries(self) -> Iterator[list[JournalRecord]]:
        """Yield new entries as they are written; this never ends."""
        while True:
            new_records = [record for record in self._read_new_records() if record not in self._shown_records]
            if new_records:
                yield new_records
            with contextlib.suppress(queue.Empty):
                self._change_events.get(timeout=POLL_S)

    def _read_new_records(self) -> list[JournalRecord]:
        from opensvc_hb.daemon.journal.format import decode_record

        records: list[JournalRecord] = []
        while True:
            if self._journal_file is not None:
                lines = (self._partial_line + self._journal_file.read()).split(b"\n")
                self._partial_line = lines.pop()
                records.extend(record for record in map(decode_record, lines) if record is not None)
            if self._is_current_file():
                return records
            if self._journal_file is not None:
                self._journal_file.close()
            self._journal_file = self._open_journal()
            self._partial_line = b""
            if self._journal_file is None:
                return records

    def _open_journal(self) -> Optional[BinaryIO]:
        try:
            return self._journal_path.open("rb")
        except FileNotFoundError:
            return None

    def _is_current_file(self) -> bool:
        """Tell whether the open file is still the current journal, and has not been rotated."""
        if self._journal_file is None:
            return False
        try:
            return os.path.samestat(self._journal_path.stat(), os.fstat(self._journal_file.fileno()))
        except FileNotFoundError:
            return True  # the journal is being rotated; the new file is opened at the next change

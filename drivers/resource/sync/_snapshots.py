"""Which SQLite files does a copy send as snapshots? Rsync would mix the pages of different commits.

A snapshot has the time of the database's last change, so an idle database is not read again.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import time
from pathlib import Path
from typing import Mapping, Optional

from opensvc_hb.linux.safe_paths import pinned
from opensvc_hb.linux.storage.databases import Backup, Database, back_up_sqlite

from ._listing import Version
from ._live_files import copy_attributes
from ._merge import with_side_files
from ._survey import Sources, Survey

COMMIT_NS = 30 * 10**9  # how long after its last write a commit may still be invisible
_REASONS = {Backup.LOCKED: "its program keeps it locked", Backup.FAILED: "its owner cannot back it up"}


class Snapshots:
    """The snapshots of one copy, in a directory that only root can enter."""

    def __init__(self, folder: Path, sources: Sources, survey: Survey) -> None:
        self.folder = folder
        self.made: list[bytes] = []
        self.unchanged: list[bytes] = []
        self.failures: dict[bytes, str] = {}  # the reason, by database
        self._sources = sources
        self._survey = survey

    def make(self, theirs: Mapping[bytes, Version], kept: set[bytes]) -> None:
        for name in self._survey.names_of(Database.SQLITE):
            files = with_side_files([name])
            changed_ns = self._changed_ns(name)
            is_there = theirs.keys() & files == {name} and theirs[name].mtime_ns == changed_ns
            if is_there or kept.intersection(files):
                self.unchanged.append(name)
                continue
            try:
                failure = self._make_one(name, changed_ns)
            except OSError as error:
                failure = str(error.strerror)
            if failure is not None and os.path.lexists(self._sources.path_of(name)):
                self.failures[name] = failure

    def _changed_ns(self, database: bytes) -> int:
        """Also the side files count that `src` or `exclude` leaves out."""
        times = [self._survey.versions[database].mtime_ns]
        for suffix in ("-wal", "-journal"):
            with contextlib.suppress(FileNotFoundError, NotADirectoryError):
                status = os.lstat(self._sources.path_of(database) + suffix)
                times += [status.st_mtime_ns] if status.st_size else []
        return max(times)

    def _make_one(self, name: bytes, changed_ns: int) -> Optional[str]:
        relative = Path(os.fsdecode(name))
        root = Path(os.fsdecode(self._sources.root_of(name) or b"")).resolve()  # as rsync follows `src`
        target = self.folder / relative
        target.parent.mkdir(parents=True, exist_ok=True)
        if shutil.disk_usage(self.folder).free < 2 * self._survey.versions[name].size_bytes:
            return f"{self.folder.parent} has no room for its snapshot"
        if abs(time.time_ns() - changed_ns) < COMMIT_NS:
            changed_ns -= 1  # so the next copy makes a snapshot again
        result = back_up_sqlite(root / relative, target)
        if result is not Backup.DONE:
            target.unlink(missing_ok=True)
            return _REASONS.get(result)
        for part in (relative, *list(relative.parents)[:-1]):
            with pinned(root / part) as model:
                copy_attributes(model, self.folder / part)
        os.utime(target, ns=(changed_ns, changed_ns))
        self.made.append(name)
        return None

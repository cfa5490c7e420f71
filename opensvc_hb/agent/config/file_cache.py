"""Caches what was read from a file until that file changes.

Decided by the file's inode, size and times. The times are coarse, so a file that was changed a moment ago is
always read again.
"""

from __future__ import annotations

import os
from typing import Any, Callable, Optional, TypeVar, cast

from opensvc_hb.linux.clock import boottime

MTIME_RESOLUTION_S = 2.0  # the coarsest resolution of a file system's timestamps

T = TypeVar("T")
FileStamp = tuple[int, int, int, int, int]


def file_stamp(path: str) -> Optional[FileStamp]:
    """Return a value that changes with the file."""
    try:
        file_stat = os.stat(path)  # noqa: PTH116  # pathlib is too slow here
    except OSError:
        return None
    return file_stat.st_dev, file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns, file_stat.st_ctime_ns


class FileCache:
    """A cache of results read from files, each valid until its file changes."""

    def __init__(self, clock: Callable[[], float] = boottime) -> None:
        self._clock = clock
        self._file_stamps: dict[str, tuple[Optional[FileStamp], float]] = {}
        self._parsed_files: dict[str, Any] = {}

    def get(self, path: str, read_file: Callable[[], T]) -> T:
        """Return the result of `read_file` for a file, cached while the file is unchanged."""
        current_stamp = file_stamp(path)
        now = self._clock()
        last_stamp, unchanged_since = self._file_stamps.get(path, (None, now))
        if current_stamp != last_stamp or path not in self._file_stamps:
            self._file_stamps[path] = (current_stamp, now)
            self._parsed_files.pop(path, None)
            return read_file()
        if path not in self._parsed_files:
            parsed_file = read_file()
            if now - unchanged_since < MTIME_RESOLUTION_S:
                return parsed_file
            self._parsed_files[path] = parsed_file
        return cast(T, self._parsed_files[path])

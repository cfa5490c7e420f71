"""Finds the data with the node's name in their path. On another node the application looks for other paths.

The name may be there by chance, so the result may only warn, or be asked. Changes nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections import deque
from fnmatch import fnmatch
from itertools import islice
from pathlib import Path
from typing import Collection, Iterable, Iterator, Sequence

from opensvc_hb.linux.tracking.data_paths import is_backup, is_below, may_be_data, written_files

ENTRIES_MAX = 1000  # the most entries that are read in one tree, the upper ones first
ENTRIES_OF_A_FOLDER_MAX = 100
PATHS_MAX = 3  # further paths appear when these are settled
# Further kinds of logs and locks; and a Maildir's messages, whose names only have to be unique.
_HARMLESS = re.compile(r".*(\.(err|tmp|socket|lck)$|[._-](log|pid|lock)\b[\d.gz-]*$|/\d{9,}\.[^/]+$)")


class NamedDataFinder:
    """Looks below the directories of one service; `accepted` has paths and patterns that do not count."""

    def __init__(self, node: str, folders: Sequence[str], accepted: Collection[str]) -> None:
        short_name = re.escape(node.partition(".")[0])
        self._node_name = re.compile(rf"(?<![a-z\d]){short_name}(?![a-z\d])", re.IGNORECASE)
        self._folders = [os.path.realpath(folder) for folder in folders]
        self._accepted = accepted

    def find(self, pids: Iterable[int], since: float) -> list[str]:
        """Return the named paths whose data processes have open for writing, or are newer than `since`."""
        files: list[str] = []
        for pid in pids:
            files += [path for path, _ in written_files(pid)]
        for folder in self._folders:
            files += [
                path for path in _files_below(folder) if self._named_part(path) and _is_new(path, since)
            ]
        return sorted(set(filter(None, map(self._named_part, files))))[:PATHS_MAX]

    def pattern_of(self, path: str) -> str:
        """Return the word for `accept_differences` that covers a path on each node."""
        folder, _, name = path.rpartition("/")
        return re.sub(r"[\s\[]", "?", f"{folder}/{self._node_name.sub('*', name)}")

    def _named_part(self, file: str) -> str:
        """Return a data file's path up to the entry with the node's name; "" if it has none."""
        if not self._node_name.search(file):
            return ""
        folder = max((folder for folder in self._folders if is_below(file, [folder])), key=len, default=file)
        inner = file.removeprefix(folder)
        name = self._node_name.search(inner)
        if name is None or not may_be_data(inner) or _HARMLESS.match(inner) or is_backup(inner):
            return ""
        path = folder + inner[: name.end()] + inner[name.end() :].partition("/")[0]
        is_accepted = is_below(path, self._accepted) or any(fnmatch(path, word) for word in self._accepted)
        return "" if is_accepted else path


def _files_below(top: str) -> Iterator[str]:
    folders = deque([top])
    count = 0
    while folders and count < ENTRIES_MAX:
        with contextlib.suppress(OSError), os.scandir(folders.popleft()) as entries:  # it may just have gone
            for entry in islice(entries, ENTRIES_OF_A_FOLDER_MAX):
                count += 1
                if entry.is_file(follow_symlinks=False):
                    yield entry.path
                elif (
                    entry.is_dir(follow_symlinks=False) and entry.name != ".hbmgr"
                ):  # that is mounted elsewhere
                    folders.append(entry.path)


def _is_new(path: str, since: float) -> bool:
    with contextlib.suppress(OSError):
        status = Path(path).stat()
        return status.st_size > 0 and status.st_mtime >= since
    return False

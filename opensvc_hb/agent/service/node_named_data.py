"""Detects data that a service keeps under its node's name. It would then start empty on another node.

Only what the application has written since its start counts, so old files cause no warning after a repair.
Runs in: a worker of the daemon's runner; `hbmgr add`.

The name may be there by chance, so the result may only warn, or be asked. Changes nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path

from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.service.local_data import excluded_paths, is_accepted, read_paths, service_pids
from opensvc_hb.linux.process.table import age_s, read_pid
from opensvc_hb.linux.tracking.data_paths import is_backup, is_below, may_be_data, written_files
from opensvc_hb.linux.tracking.started_flag import flag_path
from opensvc_hb.node.finding.record import Finding, Severity
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of
from opensvc_hb.node.paths import Root

ENTRIES_MAX = 1000  # the most entries that are read in one tree, the upper ones first
ENTRIES_OF_A_FOLDER_MAX = 100
PATHS_MAX = 3  # further paths appear when these are settled
# Further kinds of logs and locks; and a Maildir's messages, whose names only have to be unique.
_HARMLESS = re.compile(r".*(\.(err|tmp|socket|lck)$|[._-](log|pid|lock)\b[\d.gz-]*$|/\d{9,}\.[^/]+$)")


def named_data_finder(config: ResolvedConfig, folders: Sequence[str], section: str) -> NamedDataFinder:
    accepted = (*read_paths(config, section, "accept_differences"), *excluded_paths(config))
    return NamedDataFinder(config.node, folders, accepted)


def running_since(root: Root, svcname: str, pids: Sequence[int]) -> float:
    """Return when an application was started, by the clock of files; 0 if that is not known."""
    starts = [time.time() - age_s(process) for process in filter(None, map(read_pid, pids))]
    if not starts:
        with contextlib.suppress(OSError):
            return flag_path(root, svcname).stat().st_mtime
    return min(starts, default=0.0)


def named_data_findings(
    root: Root, config: ResolvedConfig, holdings: Sequence[Holding], section: str
) -> Iterator[Finding]:
    """Yield at most one finding for a service that runs here; `section` takes `accept_differences`."""
    mount_points = list(names_of(holdings, HoldingKind.MOUNT_POINT))
    if not mount_points:
        return
    finder = named_data_finder(config, mount_points, section)
    pids = service_pids(root, config.svcname, holdings)
    paths = finder.find(pids, running_since(root, config.svcname, pids))
    if paths:
        accepted = (*read_paths(config, section, "accept_differences"), *map(finder.pattern_of, paths))
        yield Finding.of(
            "undeclared-use/node-name",
            Severity.UNKNOWN,
            service=config.svcname,
            subject=config.node,
            paths=", ".join(paths),
            accepted=" ".join(accepted),
            section=section,
        )


class NamedDataFinder:
    """Looks below the directories of one service; `accepted` has paths and patterns that do not count."""

    def __init__(self, node: str, folders: Sequence[str], accepted: Sequence[str]) -> None:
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
        return "" if is_accepted(path, self._accepted) else path


def _files_below(top: str) -> Iterator[str]:
    folders = deque([top])
    count = 0
    while folders and count < ENTRIES_MAX:
        with contextlib.suppress(OSError), os.scandir(folders.popleft()) as entries:  # it may just have gone
            for entry in islice(entries, ENTRIES_OF_A_FOLDER_MAX):
                count += 1
                if entry.is_file(follow_symlinks=False):
                    yield entry.path
                elif entry.is_dir(follow_symlinks=False) and entry.name != ".hbmgr":  # mounted elsewhere
                    folders.append(entry.path)


def _is_new(path: str, since: float) -> bool:
    with contextlib.suppress(OSError):
        status = Path(path).stat()
        return status.st_size > 0 and status.st_mtime >= since
    return False

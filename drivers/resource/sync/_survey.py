"""Lists a copy's files here, and what it would do to the other node. Changes nothing.

A dry run of rsync names the files, so the section's `exclude` and `options` count.
"""

import contextlib
import hashlib
import os
import re
import stat
from collections.abc import Sequence
from pathlib import Path

from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.safe_paths import open_regular
from opensvc_hb.linux.storage.databases import Database, database_of, main_file

from ._listing import Listing, Version
from ._rsync import ITEM_LINE, unescaped


def _is_relative(flags: Sequence[str]) -> bool:
    return any(flag == "--relative" or re.fullmatch(r"-\w*R\w*", flag) for flag in flags)


class Sources:
    """Maps rsync's names to the paths of this node."""

    def __init__(self, paths: Sequence[str], flags: Sequence[str]) -> None:
        self.paths = paths
        self.is_one_file = len(paths) == 1 and not Path(paths[0]).is_dir()
        self._roots: list[bytes] = []  # the directories whose content is copied
        self._parents: dict[bytes, bytes] = {}  # the directory of each source that is copied with its name
        for path in map(os.fsencode, paths):
            parent, _, name = path.rpartition(b"/")
            if _is_relative(flags):
                self._roots.append(path.rpartition(b"/./")[0] + b"/")
            elif name in (b"", b"."):
                self._roots.append(parent + b"/")
            else:
                self._parents[name] = parent + b"/"
        self._roots = list(dict.fromkeys(self._roots))

    def root_of(self, name: bytes) -> bytes | None:
        """Return the directory to which a name is relative; None if several sources could have the name."""
        parent = self._parents.get(name.partition(b"/")[0])
        if parent is not None:
            return parent
        if len(self._roots) == 1:
            return self._roots[0]
        return next((root for root in self._roots if os.path.lexists(root + name)), None)

    def path_of(self, name: bytes) -> str:
        """Return "" if it is unknown to which source a name belongs."""
        root = self.root_of(name)
        return "" if root is None else os.fsdecode(root + name)

    def is_empty(self) -> bool:
        return all(Path(path).is_dir() and set(names_in(path)) <= {"lost+found"} for path in self.paths)


class Survey:
    """The result of one dry run that lists each file."""

    def __init__(self, sources: Sources, itemized: bytes, earlier: Listing) -> None:
        self.doomed: list[bytes] = []  # the names that the copy would delete or replace
        self.absent: list[bytes] = []  # the names that the other node lacks, or has with another type
        self.changed: set[bytes] = set()  # all names that the copy would touch
        self.deleted: list[bytes] = []  # the doomed names that this node lacks, without directories
        self.deleted_folders: list[bytes] = []
        self.with_new_mode: set[bytes] = set()
        self.versions: dict[bytes, Version] = {}
        self.databases: dict[bytes, Database] = {}
        self._sources = sources
        self._earlier = earlier
        self.folders: list[bytes] = []
        for item in ITEM_LINE.finditer(itemized):
            change = item[1]
            name = unescaped(item[2]).rstrip(b"/")
            self._note_change(change, name)
            if change.startswith(b"*"):
                (self.deleted_folders if item[2].endswith(b"/") else self.deleted).append(name)
            root = sources.root_of(name)
            if root is not None and not change.startswith(b"*"):
                with contextlib.suppress(FileNotFoundError, NotADirectoryError):  # the service is at work
                    self._note_file(name, root + name)

    def _note_change(self, change: bytes, name: bytes) -> None:
        if change[2:].isspace() and change.startswith((b".", b"h")):
            return
        self.changed.add(name)
        if b"p" in change:
            self.with_new_mode.add(name)
        if b"+" in change:
            self.absent.append(name)
        elif not change.startswith(b"."):
            self.doomed.append(name)

    def _note_file(self, name: bytes, path: bytes) -> None:
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode):
            self.folders.append(name)
            return
        version = Version(status.st_size, status.st_mtime_ns)
        self.versions[name] = version
        if self._earlier.versions.get(name) == version:
            database = self._earlier.databases.get(name)
        else:
            database = database_of(path) if stat.S_ISREG(status.st_mode) else None
        if database is not None:
            self.databases[name] = database

    def has_gone_back(self) -> bool:
        """Guess from the times whether the files were restored. A deletion would renew its folder's time."""
        for name, listed in self._earlier.versions.items():
            if self.versions.get(name) == listed or main_file(name, self._earlier.databases):
                continue
            path = Path(self._sources.path_of(name))
            with contextlib.suppress(OSError):  # the service is at work
                nearest = next(each for each in (path, *path.parents) if os.path.lexists(each))
                if nearest.lstat().st_mtime_ns < listed.mtime_ns:
                    return True
        return False

    def digest_of(self, name: bytes) -> bytes | None:
        with contextlib.suppress(OSError), open_regular(self._sources.path_of(name)) as file:
            return hashlib.file_digest(file, "sha256").hexdigest().encode()
        return None

    def names_of(self, kind: Database) -> list[bytes]:
        return [name for name, database in self.databases.items() if database is kind]

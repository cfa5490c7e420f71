"""Which files of a copy belong together? Those of a database, of a git repository, and of a Maildir. Pure."""

from __future__ import annotations

from typing import Collection, Mapping, Optional

from opensvc_hb.linux.storage.databases import OPEN_FOLDERS, Database, main_file, stores_among

from ._survey import Survey


class Stores:
    """The stores of both nodes."""

    def __init__(self, survey: Survey, their_databases: Mapping[bytes, Database]) -> None:
        self.databases = {**survey.databases, **their_databases}
        self.folders = stores_among({*survey.versions, *survey.folders, *survey.doomed})
        self._live = {b"", *survey.versions, *(folder + b"/" for folder in survey.folders)}
        self._database_folders = tuple(
            name[: name.rfind(b"/") + 1] for name in survey.names_of(Database.OTHER)
        )

    def owner_of(self, name: bytes) -> Optional[bytes]:
        """Return the database or the folder of the store to which a file belongs."""
        folder = self._folder_of(name)
        if folder is None:
            folder = next(filter(name.startswith, self._database_folders), None)
        return main_file(name, self.databases) or (None if folder is None else folder or b".")

    def binds(self, name: bytes, written: Collection[bytes]) -> bool:
        """Tell whether it could damage a running store to bring this one file back, or to delete it."""
        database = main_file(name, self.databases)
        if database is not None:
            has_journal = any(database + suffix in written for suffix in (b"-wal", b"-journal"))
            return database in self._live or database != name or has_journal
        folder = self._folder_of(name)
        if folder is not None and folder in self._live:
            # After git's gc, the other node lacks objects that this node still needs.
            open_folders = OPEN_FOLDERS if name in written else OPEN_FOLDERS[1:]
            return not name[len(folder) :].startswith(open_folders)
        return name.startswith(self._database_folders)

    def _folder_of(self, name: bytes) -> Optional[bytes]:
        return max(filter(name.startswith, self.folders), key=len, default=None)

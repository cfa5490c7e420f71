"""Lists the files that a node has set aside after a takeover, and what bringing each back would do.

Both nodes keep the record, so its note outlasts either of them. Only a command removes a record.
"""

import contextlib
import enum
import json
import os
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.resource import AsideAction, AsideFile, CopyNote

from ._rsync import files_text

FOLDERS_MAX = 5  # a note names so many, because a heartbeat has little room


class Change(enum.IntEnum):
    """What the returning node had done with a file."""

    CREATED = 0
    CHANGED = 1  # also a file that was renamed or restored
    DELETED = 2
    # These files are only right together with other files, as in a database.
    WRITTEN_IN_STORE = 3
    DELETED_IN_STORE = 4

    @property
    def is_deletion(self) -> bool:
        return self in (Change.DELETED, Change.DELETED_IN_STORE)


# The action for each change: if the running service lacks the file, and if it has one.
_ACTIONS = {
    Change.CREATED: (AsideAction.ADD, AsideAction.REPLACE),
    Change.CHANGED: (AsideAction.RESTORE, AsideAction.REPLACE),
    Change.DELETED: (None, AsideAction.DELETE),
    Change.WRITTEN_IN_STORE: (AsideAction.MANUAL, AsideAction.MANUAL),
    Change.DELETED_IN_STORE: (None, AsideAction.MANUAL),
}


class AsideRecord(NamedTuple):
    """The changes of one node in one [sync#N]."""

    node: str
    folder: str  # on that node
    times: Sequence[float]  # of the first and the last change, by that node's clock; empty without a file
    database: str  # a database, a git repository or a Maildir to which one of the files belongs; else ""
    changes: Mapping[bytes, Change]
    older: Sequence[str] = ()  # the files that are older than in the last copy, as after a restore

    def encode(self) -> bytes:
        changes = {os.fsdecode(name): change for name, change in self.changes.items()}
        return json.dumps({**self._asdict(), "changes": changes}).encode()

    def files(self, path_of: Callable[[bytes], str]) -> dict[bytes, AsideFile]:
        """Return the changes that the running service lacks."""
        files = {}
        older = set(map(os.fsencode, self.older))
        for name, change in self.changes.items():
            path = path_of(name)
            action = _ACTIONS[change][os.path.lexists(path)] if path else AsideAction.MANUAL
            kept = "" if change.is_deletion else f"{self.folder}/{os.fsdecode(name)}"
            if action is not None:
                files[name] = AsideFile(action, path or os.fsdecode(name), self.node, kept, name in older)
        return files


def read_records(var: str, svcname: str, rid: str = "sync#*") -> dict[Path, AsideRecord]:
    """Return the records that have changes left, the newest first."""
    records = {}
    paths = Path(var, "sync").glob(f"*/{svcname}.{rid.replace('#', '.')}.aside-*")
    for path in sorted(paths, key=lambda path: path.name, reverse=True):
        with contextlib.suppress(FileNotFoundError):  # a command has just removed it
            fields = json.loads(path.read_bytes())
            changes = {os.fsencode(name): Change(change) for name, change in fields["changes"].items()}
            records[path] = AsideRecord(**{**fields, "changes": changes})
    return {path: record for path, record in records.items() if record.changes}


def note_of(records: Sequence[AsideRecord]) -> CopyNote:
    changes = [item for record in records for item in record.changes.items()]
    deleted = [name for name, change in changes if change.is_deletion]
    written = [name for name, change in changes if not change.is_deletion]
    times = [moment for record in records for moment in record.times]
    facts = {
        "peer": " and ".join(sorted({record.node for record in records})),
        "deleted": files_text(deleted) if deleted else "",
    }
    if not written:
        return CopyNote("copy-conflict/deleted", facts)
    first, last = _minute(min(times)), _minute(max(times))
    database = max((record.database for record in records), key=lambda name: (bool(name), name[-1:] != "/"))
    facts.update(
        files=files_text(written),
        count=str(len(written)),
        folder=", ".join([record.folder for record in records if record.times][:FOLDERS_MAX]),
        first=first,
        last=last,
        minutes=f"{first.removesuffix(' UTC')} to {last.removeprefix(first[:11])}",
        database=database,
        kind="data store" if database.endswith(("/", ".")) else "database",
    )
    return CopyNote("copy-conflict", facts)


def _minute(moment: float) -> str:
    return time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(moment))

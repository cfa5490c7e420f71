"""What becomes of the changes that the other node made before a takeover? Pure.

The running version wins wherever both nodes have changed a file. A database never changes under its program.
"""

from __future__ import annotations

from typing import Collection, Mapping, NamedTuple, Optional

from opensvc_hb.linux.storage.databases import SIDE_SUFFIXES, Database

from ._listing import Version


class Merge(NamedTuple):
    """The other node's changes, by their fate."""

    fetched: list[bytes]
    removed: list[bytes]
    conflicts: list[bytes]  # the other node's versions are kept aside
    undeleted: Collection[bytes] = ()  # the other node has deleted these, but they stay


class Trees(NamedTuple):
    """The files of both nodes."""

    common: Mapping[bytes, Version]  # as of the last copy; empty if that is unknown
    ours: Mapping[bytes, Version]
    databases: Mapping[bytes, Database]  # among `ours`
    theirs: Mapping[bytes, Version]  # those that differ from ours, and all files of the databases
    absent: Collection[bytes]  # those of `ours` that the other node lacks


def with_side_files(names: Collection[bytes]) -> list[bytes]:
    return [name + suffix for suffix in (b"", *SIDE_SUFFIXES) for name in names]


def main_file(name: bytes, databases: Collection[bytes]) -> Optional[bytes]:
    """Return the database to which a file belongs."""
    candidates = (name, *map(name.removesuffix, SIDE_SUFFIXES))
    return next((candidate for candidate in candidates if candidate in databases), None)


def has_data(name: bytes, version: Version, databases: Collection[bytes]) -> bool:
    """A program that only reads a SQLite file also writes its index, and makes empty side files."""
    is_side_file = main_file(name, databases) not in (None, name)
    return not is_side_file or (version.size_bytes > 0 and not name.endswith(b"-shm"))


def plan_merge(trees: Trees, written: Collection[bytes]) -> Merge:
    """`written` are the files that the other node has created or changed."""
    others = [name for name, kind in trees.databases.items() if kind is Database.OTHER]
    database_folders = tuple({name[: name.rfind(b"/") + 1] for name in others})
    fetched = []
    conflicts = set()
    for name in written:
        database = main_file(name, trees.databases)
        if database is not None:
            conflicts.update(trees.theirs.keys() & with_side_files([database]))
        elif trees.ours.get(name) != trees.common.get(name) or name.startswith(database_folders):
            conflicts.add(name)
        elif name in trees.ours and (trees.databases or trees.theirs[name].size_bytes == 0):
            # The running database may describe our version. And a power cut leaves new versions empty.
            conflicts.add(name)
        else:
            fetched.append(name)
    gone = [name for name in trees.absent if name in trees.common]
    removed = _removable(trees, gone)
    # SQLite's side files come and go by themselves, and no snapshot has them.
    undeleted = [
        name for name in set(gone) - set(removed) if main_file(name, trees.databases) in (None, name)
    ]
    return Merge(fetched, removed, sorted(conflicts), undeleted)


def _removable(trees: Trees, gone: Collection[bytes]) -> list[bytes]:
    # If most files are gone, that node may have lost its disk.
    if trees.databases or 2 * len(gone) > len(trees.common):
        return []
    return [name for name in gone if trees.ours.get(name) == trees.common[name]]

"""Protects the files that a pass would delete or replace: the other node keeps them, or the deletion waits.

Runs in: a child process of a sync action.
"""

import os
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, CopyNote, Settlement
from opensvc_hb.linux.storage.databases import main_file, with_side_files

from ._listing import Version
from ._old_versions import FIRST_COPY_SUFFIX, OldVersions, Room
from ._peer_files import PeerFiles
from ._peer_writes import PeerWrites
from ._rsync import RsyncCopy
from ._survey import Sources, Survey

FILES_MIN = 10  # the deletion of fewer files is everyday work, unless nothing is left


# -- directories of which a copy would delete most files -------------------------------------------
# A directory is named as the prefix of its files: empty for the top, and else with a final slash.


def lost_files(survey: Survey, listed: Mapping[bytes, Version]) -> set[bytes]:
    """Return the files that the copy would delete, except renamed ones and the journals of databases."""
    if not survey.deleted:
        return set()
    arriving = {version for name, version in survey.versions.items() if name not in listed}
    return {
        name
        for name in survey.deleted
        if listed.get(name) not in arriving and main_file(name, survey.databases) is None
    }


def emptied_folders(lost: Collection[bytes], survey: Survey) -> set[bytes]:
    """Hidden files do not count for the directories above them, because `rm -r *` leaves them."""
    if lost and not any(b"" in _counting_folders(name) for name in survey.versions):
        return {b""}
    if len(lost) < FILES_MIN:
        return set()
    staying = _counts(survey.versions.keys() - set(survey.absent))
    return {folder for folder, count in _counts(lost).items() if FILES_MIN <= count > staying[folder]}


def below(folders: Collection[bytes], names: Iterable[bytes]) -> set[bytes]:
    prefixes = tuple(folders)
    return {name for name in names if name.startswith(prefixes)}


def topmost(folders: Collection[bytes]) -> list[bytes]:
    tops: list[bytes] = []
    for folder in sorted(folders):
        if not (tops and folder.startswith(tops[-1])):
            tops.append(folder)
    return tops


def _counts(names: Iterable[bytes]) -> Counter[bytes]:
    return Counter(folder for name in names for folder in _counting_folders(name))


def _counting_folders(name: bytes) -> Iterator[bytes]:
    while name:
        name, slash, last = name.rpartition(b"/")
        if last.startswith(b"."):
            return
        yield name + slash


class Keeper:
    """The protection in one copy. The methods raise ActionError and OSError."""

    def __init__(
        self,
        resource: RsyncCopy,
        sources: Sources,
        files: PeerFiles,
        writes: PeerWrites,
        old_versions: OldVersions,
        listed: Mapping[bytes, Version],  # the files of the last complete copy
    ) -> None:
        self.aside: set[bytes] = set()  # the files that this copy has set aside, which need no protection
        self.spared: list[bytes] = []  # the emptied directories, in which this copy deletes nothing
        self._resource = resource
        self._sources = sources
        self._files = files
        self._writes = writes
        self._old_versions = old_versions
        self._listed = listed

    def emptied(self, survey: Survey) -> tuple[list[bytes], set[bytes]]:
        """Return the directories that would lose most of their files, and those files."""
        if self._resource.settlement is Settlement.OURS:
            return [], set()
        lost = lost_files(survey, self._listed) - self.aside
        folders = emptied_folders(lost, survey)
        if not self._old_versions.limit_kib:  # no old versions are wanted, so only the loss of `src` counts
            folders &= {b"", *(os.fsencode(Path(path).name) + b"/" for path in self._sources.paths)}
        folders.update(self._writes.emptied())  # new files must not end the wait
        return topmost(folders), below(folders, lost)

    def protect(self, survey: Survey, names: set[bytes]) -> str:
        """Have the other node keep these files, or spare an emptied directory; return a message."""
        folders, lost = self.emptied(survey)
        wanted = names if self._old_versions.limit_kib else names & lost
        files = self._files.describe(sorted(wanted - self.spared_names(survey)))
        if not files:
            return ""
        suffix = FIRST_COPY_SUFFIX if self._resource.is_first_since_start(self._files.node) else ""
        room = self._room_for(survey, names, suffix)
        emptied = {name: files[name] for name in lost & files.keys()}
        if emptied and not self._old_versions.can_keep(room, emptied):
            self._spare(folders, lost)
            spared = self.spared_names(survey)
            files = {name: file for name, file in files.items() if name not in spared}
            emptied = {}
        return self._old_versions.keep(room, files, emptied.keys(), suffix) if files else ""

    def spared_names(self, survey: Survey) -> set[bytes]:
        folders = below(self.spared, (name + b"/" for name in survey.deleted_folders))
        return below(self.spared, survey.deleted) | {name[:-1] for name in folders}

    def require_no_wait(self) -> None:
        if not self.spared:
            return
        advice = f"see hbmgr sync {self._resource.context.svcname}"
        if not self._writes.is_watched:
            advice = "copy them back, delete them there, or raise keep_replaced"
        raise ActionError(f"{self._files.node} keeps the files that were deleted in {self._path()}: {advice}")

    def _room_for(self, survey: Survey, names: set[bytes], suffix: str) -> Room:
        if not self._old_versions.limit_kib:
            return Room(0, {})
        sent = survey.changed & survey.versions.keys()
        incoming_kib = sum(survey.versions[name].size_bytes for name in sent) >> 10
        if self._resource.is_for_move:  # clients may be waiting
            return self._old_versions.room(incoming_kib)
        databases = map(os.fsdecode, with_side_files(survey.databases.keys() & names))
        return self._old_versions.thin_out(incoming_kib, suffix, databases)

    def _spare(self, folders: list[bytes], names: Collection[bytes]) -> None:
        self.spared = [folder for folder in folders if below([folder], names)]
        facts = {
            "own": self._resource.context.node,
            "place": self._files.node,
            "count": str(len(names)),
            "path": self._path(),
        }
        # The note's command only reaches the nodes of a cluster.
        notes = [CopyNote("data-not-copied/emptied", facts)] if self._writes.is_watched else []
        self._writes.note_emptied(self.spared, notes)

    def _path(self) -> str:
        return self._sources.path_of(self.spared[0]) or " ".join(self._sources.paths)

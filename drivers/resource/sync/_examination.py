"""Which files of the other node must a copy not simply replace? Changes nothing.

The epochs tell whether that node has run the service, and the listings what it has written since the last
copy. A node that has neither run the service nor had a copy is never a source.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Callable, Collection, Mapping, Optional

from opensvc_hb.agent.resource import ActionError, Peer, synchronize
from opensvc_hb.linux.storage.databases import Database

from ._listing import Listing, Version, common_versions
from ._merge import Trees, has_data, with_side_files
from ._peer_files import PeerFile, PeerFiles, PeerRecords
from ._peer_writes import PeerWrites
from ._survey import Survey


@dataclass(frozen=True)
class OwnFiles:
    """The files that only the other node has."""

    trees: Trees
    written: set[bytes] = field(default_factory=set)  # the service has written them there
    doubted: set[bytes] = field(default_factory=set)  # nothing shows that the files of this node count
    foreign: set[bytes] = field(default_factory=set)  # a new node has brought them along


@dataclass(frozen=True)
class Examination:
    """All that is known of both nodes before a copy."""

    peer: Peer
    files: PeerFiles
    records: PeerRecords
    writes: PeerWrites
    survey: Survey
    listing: Optional[Listing]  # of this node
    copied_at: Optional[float]  # the stamp of the last copy that this node has sent or received
    is_first_source: bool  # whether `hbmgr add` has taken the data of this node

    @property
    def is_peer_blank(self) -> bool:
        """Whether the other node has never sent or received a copy."""
        return self.peer.has_stamps and not self.records.stamp and self.records.head is None

    @property
    def _has_missed_copy(self) -> bool:
        """Whether the other node has a copy that this node has not got, as from a third node."""
        if self.listing is not None and self.records.head is not None:
            return not self.listing.head.follows(self.records.head)
        return (synchronize.stamp_time(self.records.stamp) or 0.0) > (self.copied_at or 0.0)

    @property
    def _may_have_written(self) -> bool:
        writes = self.writes
        if writes.epoch is None:
            return writes.is_watched or self.records.was_sender
        return writes.has_unexamined_run() and self.records.last_copy_epoch != str(writes.epoch)

    def own_files(self, is_source_empty: bool, files_not_older: Callable[[], Collection[bytes]]) -> OwnFiles:
        survey = self.survey
        kept = self.writes.kept()
        is_due = kept is None and (self._may_have_written or self._has_missed_copy)
        is_thorough = is_due or bool(kept) or is_source_empty or self.is_peer_blank
        names = [*survey.doomed, *survey.absent] if is_thorough else []
        found = self.files.describe([*names, *with_side_files(survey.names_of(Database.SQLITE))])
        theirs = {name: file.version for name, file in found.items()}
        differing = {name for name in theirs.keys() & names if has_data(name, theirs[name], survey.databases)}
        common = self._common_versions() if is_due or kept else None
        absent = set(survey.absent) - theirs.keys() if is_due else set()
        trees = Trees(common or {}, survey.versions, survey.databases, theirs, absent)
        if differing and not is_source_empty and self._is_peer_new():
            return OwnFiles(trees, foreign=differing)
        if kept is not None:
            doubted = differing.intersection(kept, self.writes.doubted())
            written = differing.intersection(kept)
        elif is_due:
            written = {name for name in differing if self._is_written(name, found[name], common)}
            doubted = written & survey.versions.keys() if self._is_this_node_new() else set()
        else:
            written = set()
            is_first_copy = bool(differing) and self.is_peer_blank
            doubted = differing.intersection(files_not_older()) if is_first_copy else set()
        if is_source_empty and kept != []:  # an empty list is a consent
            doubted |= differing - written
        return OwnFiles(trees, written - doubted, doubted)

    def _is_peer_new(self) -> bool:
        has_right_data = self.is_first_source or self.copied_at is not None
        if not (has_right_data and self.is_peer_blank and self.writes.is_watched):
            return False
        if self.writes.epoch is None or self.writes.is_silent:
            raise ActionError("it has other files and no copy yet, and its daemon is not heard: start that")
        # The epoch may still be that of the former machine. Only a run whose files we lack makes a source.
        return self.writes.epoch == 0 or not self.writes.is_unsettled()

    def _is_this_node_new(self) -> bool:
        is_blank = self.listing is None and self.copied_at is None
        return is_blank and self.peer.has_stamps and not self.is_peer_blank

    def _common_versions(self) -> Optional[Mapping[bytes, Version]]:
        if self.listing is None or self.records.head is None:
            return None
        theirs = self.files.listing()
        return None if theirs is None else common_versions(self.listing, theirs)

    def _is_written(self, name: bytes, file: PeerFile, common: Optional[Mapping[bytes, Version]]) -> bool:
        if common is not None:
            return common.get(name) != file.version
        # The last copy was one of an older release, which has left only its stamps.
        since = self.records.equal_at
        return file.changed_at > (min(since, self.copied_at or 0.0) if self._has_missed_copy else since)

"""One copy of a [sync#N] to one node: examine that node, merge its changes, send, and record what was sent.

Each step can be repeated after an interruption. Runs in: a child process of a sync action.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import time
from fnmatch import fnmatch
from functools import partial
from pathlib import Path
from typing import Collection, Iterator, Mapping, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, CopyNote, Peer, Settlement, remote, synchronize
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.linux.storage.databases import Database
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below

from ._examination import Examination, OwnFiles
from ._listing import NO_FILES, NO_HEAD, Head, Listing, Version, decode_head, decode_listing, next_counts
from ._live_files import WORK_PREFIX, LiveFiles
from ._merge import Merge, main_file, plan_merge, with_side_files
from ._peer_backup import FIRST_COPY_SUFFIX, back_up
from ._peer_files import PeerFiles, listing_name
from ._peer_writes import PeerWrites, replace_record
from ._rsync import (
    EXIT_VANISHED,
    FLAGS,
    RsyncCopy,
    files_text,
    require_success,
    run_with_files,
    transfer_summary,
)
from ._snapshots import Snapshots
from ._survey import Sources, Survey, has_option

KEPT_FILES_MAX = 5000  # with more, nothing is sent: rsync compares each file with each rule
LOGGED_FILES_MAX = 50
FETCH_BYTES = 256 << 20  # so much passes through /var at a time
_CROSSES_MOUNTS = ("--no-x", "--no-one-file-system")
# The section's options that also apply to a list of files.
_GENERAL_OPTIONS = ("--numeric-ids", "--rsync-path=", "--bwlimit=", "--compress", "-z")
_LACKED = {"--acls": "the ACL of", "--xattrs": "the extended attributes of", "--no-x": "the mount"}


class DataCopy:
    """The constructor and `send` raise ActionError and OSError."""

    def __init__(self, resource: RsyncCopy, peer: Peer, paths: Sequence[str], flags: Sequence[str]) -> None:
        context = resource.context
        dst = resource.options["dst"]
        self._resource = resource
        self._context = context
        self._peer = peer
        self._flags = [f"--filter=H {WORK_PREFIX}*", *flags]
        self._sources = Sources(paths, flags)
        self._destination = f"{peer.node}:{dst}"
        self._name = f"{context.svcname}.{resource.rid.replace('#', '.')}"
        self._moment = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(resource.wall_clock()))
        self._peer_backups = f"{peer.top.rstrip('/')}/{remote.BACKUP_FOLDER}/{self._name}"
        self._writes = PeerWrites(context, resource.rid, peer.node)
        self._work = self._writes.path("work")
        self._listing_path = Path(context.var, listing_name(context.svcname, resource.rid))
        # An installed agent's own copies would leave the listings outdated.
        self._listing = decode_listing(bytes_of(self._listing_path)) if peer.has_stamps else None
        self._files = PeerFiles(context, resource.rid, peer, dst, resource.transfer_limit_s)
        self._records = self._files.records()
        self._survey = self._make_survey()
        self._mounts = {context.node: self._own_mounts(), peer.node: self._records.mounts}

    def send(self) -> Optional[str]:
        """Return the numbers of files and bytes; None if nothing had to be sent."""
        if self._writes.is_active:
            raise ActionError("the service is still active there")
        self._require_mounts()
        shutil.rmtree(self._work, ignore_errors=True)
        self._work.mkdir(0o700, parents=True)
        try:
            return self._send()
        finally:
            shutil.rmtree(self._work, ignore_errors=True)

    def _send(self) -> Optional[str]:
        resource = self._resource
        copied_at = resource.last_sync_s(self._context.node)
        is_source = Path(self._context.var, synchronize.source_mark_name(self._context.svcname)).exists()
        examination = Examination(
            self._peer,
            self._files,
            self._records,
            self._writes,
            self._survey,
            self._listing,
            copied_at,
            is_source,
        )
        not_older = partial(resource.files_not_older, self._flags, self._sources.paths, self._destination)
        own_files = examination.own_files(self._sources.is_empty(), not_older)
        kept = self._settle(own_files)
        snapshots = self._make_snapshots(own_files.trees.theirs, kept)
        left_out = set(with_side_files(snapshots.failures))
        # A listing waits for the disk. A last copy has little time, so its files go first.
        listing = None if kept or resource.is_last_copy else self._renew_listing(left_out)
        self._writes.note_examined(kept, kept & own_files.doubted)
        if examination.is_peer_blank and not own_files.trees.theirs:
            self._files.store(NO_FILES)  # what an interrupted first copy leaves is not that node's own
        summary = self._transfer(snapshots, kept) if len(kept) <= KEPT_FILES_MAX else None
        if kept:
            advice = f"see hbmgr sync {self._context.svcname}"
            raise ActionError(f"{self._peer.node} keeps {files_text(kept)}, which may be newer: {advice}")
        if resource.is_last_copy:
            listing = self._renew_listing(left_out)
        if listing is not None:
            self._files.store(listing)
        self._writes.forget_lists()
        return summary

    def _make_survey(self) -> Survey:
        itemized = self._resource.dry_run(
            [*FLAGS, *self._flags, "-ii"], self._sources.paths, self._destination
        )
        return Survey(self._sources, self._flags, itemized, self._listing or NO_FILES)

    # -- mounts ---------------------------------------------------------------------------------

    def _own_mounts(self) -> list[str]:
        """Return the mount points among the copied directories."""
        tops = [os.path.realpath(path) for path in self._sources.paths]
        mounts = {mount.mount_point for mount in read_mounts() if is_below(mount.mount_point, tops)}
        last_names = {b".", *(os.fsencode(Path(path).name) for path in mounts)}
        names = [name for name in self._survey.folders if name.rpartition(b"/")[2] in last_names]
        return sorted(mounts.intersection(os.path.realpath(self._sources.path_of(name)) for name in names))

    def _require_mounts(self) -> None:
        """Without its volume, a node would seem to have deleted the files, or would fill another disk."""
        if not self._resource.options["merge"] or self._resource.settlement is Settlement.OURS:
            return
        for node, head in ((self._context.node, self._own_head()), (self._peer.node, self._records.head)):
            missing = set((head or NO_HEAD).mounts.get(node, ())).difference(self._mounts[node])
            if missing:
                note = CopyNote(
                    "data-not-copied/unmounted",
                    {"own": self._context.node, "path": min(missing), "place": node},
                )
                self._writes.store_notes("gaps", [note])
                raise ActionError(f"{min(missing)} is no longer mounted on {node}: see hbmgr status")

    # -- the other node's own files -------------------------------------------------------------

    def _settle(self, own_files: OwnFiles) -> set[bytes]:
        """Return the files that must stay on the other node."""
        settlement = self._resource.settlement
        names = own_files.written | own_files.doubted
        if own_files.foreign:
            folder = self._set_aside(own_files.foreign)
            self._context.info(
                f"{self._peer.node} is new, and keeps {files_text(own_files.foreign)} in {folder}"
            )
            return set()
        if settlement is Settlement.OURS:
            if own_files.written:  # no other node has had these versions
                self._merge(Merge([], [], list(own_files.written)), own_files.trees.theirs)
            return set()
        if settlement is Settlement.THEIRS:
            self._refuse_databases(names)
            self._merge(Merge(list(names), [], []), own_files.trees.theirs)
            return set()
        if settlement is Settlement.MERGE or self._resource.options["merge"]:
            self._merge(plan_merge(own_files.trees, own_files.written), own_files.trees.theirs)
            return own_files.doubted
        return names

    def _refuse_databases(self, names: Collection[bytes]) -> None:
        has_database = any(main_file(name, self._survey.databases) for name in names)
        if has_database or (names and self._survey.names_of(Database.OTHER)):
            switch = f"hbmgr switch {self._context.svcname} --force --to {self._peer.node}"
            raise ActionError(f"a database cannot be replaced while it runs; to use the other one: {switch}")

    def _merge(self, merge: Merge, theirs: Mapping[bytes, Version]) -> None:
        node = self._peer.node
        backup = Path(self._context.var, "replaced", self._name, f"{self._moment}-merge")
        live = LiveFiles(self._work / "arrivals", backup)
        fetched = set() if self._sources.is_one_file else set(self._fetch(live, merge.fetched, theirs))
        if fetched:
            self._context.info(f"brought back from {node}: {files_text(fetched)}")
        removed = [
            name for name in merge.removed if live.remove(*self._place_of(name), self._survey.versions[name])
        ]
        if removed:
            self._context.info(f"deleted as on {node}, and kept in {backup}: {files_text(removed)}")
        self._name_conflicts(
            {*merge.conflicts, *merge.fetched} - fetched, {*merge.undeleted, *merge.removed} - set(removed)
        )
        if fetched or removed:
            self._flush()
            self._survey = self._make_survey()

    def _name_conflicts(self, written: set[bytes], deleted: set[bytes]) -> None:
        """The other node has written or deleted these files, but the running versions stay."""
        node = self._peer.node
        if deleted:
            names = ", ".join(files_text([name]) for name in sorted(deleted)[:LOGGED_FILES_MAX])
            rest = ", ..." if len(deleted) > LOGGED_FILES_MAX else ""
            self._context.warning(f"deleted on {node}, but the running service keeps: {names}{rest}")
        facts = {"peer": node, "deleted": files_text(deleted) if deleted else ""}
        if written:
            files = files_text(written)
            folder = self._set_aside(written)
            self._context.warning(
                f"the running version of {files} stays; the other one is in {node}:{folder}"
            )
            facts.update(files=files, folder=folder)
        if written or deleted:
            key = "copy-conflict" if written else "copy-conflict/deleted"
            self._writes.store_notes("conflicts", [CopyNote(key, facts)])
            # This node may die before a person has read that.
            self._files.share_record(self._writes.path("conflicts"))

    def _fetch(
        self, live: LiveFiles, names: Sequence[bytes], theirs: Mapping[bytes, Version]
    ) -> Iterator[bytes]:
        """Yield each file that has reached its place."""
        # Side files come before their database, so that no program opens the database without them.
        waiting = sorted(name for name in names if self._sources.root_of(name) is not None)
        while waiting:
            batch = []
            size_bytes = 0
            while waiting and size_bytes < FETCH_BYTES:
                batch.append(waiting.pop())
                size_bytes += theirs[batch[-1]].size_bytes
            if shutil.disk_usage(self._work).free < 2 * size_bytes:
                raise ActionError(f"{self._context.var} has no room for {files_text(batch)}")
            self._copy_listed(batch, f"{self._destination}/", f"{self._work}/arrivals/")
            for name in batch:
                if live.put(*self._place_of(name), self._survey.versions.get(name)):
                    yield name

    def _place_of(self, name: bytes) -> tuple[Path, Path]:
        root = self._sources.root_of(name)
        if root is None:
            raise ActionError(f"{files_text([name])} has gone during the copy")
        return Path(os.fsdecode(root)), Path(os.fsdecode(name))

    def _set_aside(self, names: Collection[bytes]) -> str:
        return self._files.set_aside(sorted(names), f"{self._peer_backups}.own/{self._moment}")

    # -- the listing ----------------------------------------------------------------------------

    def _own_head(self) -> Head:
        return decode_head(bytes_of(self._listing_path).partition(b"\n")[0]) or NO_HEAD

    def _renew_listing(self, left_out: set[bytes]) -> Optional[Listing]:
        """Store the listing of this copy here, and return it; None if both nodes have it."""
        if not self._peer.has_stamps:
            return None
        versions = {name: version for name, version in self._survey.versions.items() if name not in left_out}
        listing = Listing(NO_HEAD, versions, self._survey.databases)
        digest = listing.digest()
        ours = (self._listing or NO_FILES).head
        theirs = self._records.head or NO_HEAD
        if ours.digest == theirs.digest == digest and theirs.mounts == self._mounts and ours.follows(theirs):
            return None
        self._flush()
        route = (self._context.node, self._peer.node)
        with self._listing_path.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # the copies to the other nodes run at the same time
            head = Head(next_counts([self._own_head(), theirs], *route), self._mounts, digest)
            replace_record(self._listing_path, listing._replace(head=head).encode())
        return listing._replace(head=head._replace(counts=next_counts([ours, theirs], *route)))

    def _flush(self) -> None:
        """A listed file that a power cut takes would count as deleted by the service."""
        paths = [*self._sources.paths, *self._mounts[self._context.node]]
        folders = {path if Path(path).is_dir() else str(Path(path).parent) for path in paths}
        result = self._context.run(["sync", "-f", *sorted(folders)], self._resource.transfer_limit_s)
        if result.status != 0:
            raise ActionError(remote.reason_of(result.stderr, status=result.status))

    # -- the transfer ---------------------------------------------------------------------------

    def _make_snapshots(self, theirs: Mapping[bytes, Version], kept: set[bytes]) -> Snapshots:
        """The snapshots are made first and sent last, so a database names no upload that the copy lacks."""
        snapshots = Snapshots(self._work / "snapshots", self._sources, self._survey)
        snapshots.make(theirs, kept)
        if self._resource.is_last_copy:  # the programs have ended, so rsync can copy these files
            snapshots.failures.clear()
        self._writes.store_notes("gaps", list(self._gaps(snapshots)))
        return snapshots

    def _transfer(self, snapshots: Snapshots, kept: set[bytes]) -> Optional[str]:
        if not self._survey.has_changes and not snapshots.made:
            return None
        untouched = {*kept, *with_side_files([*snapshots.unchanged, *snapshots.failures])}
        backup_note = self._back_up(sorted(set(self._survey.doomed) - untouched))
        # An old side file would damage the new database. So these are deleted there, and never sent.
        result = self._resource.rsync_without(
            [*untouched, *snapshots.made],
            self._flags,
            self._sources.paths,
            self._destination,
            hidden=with_side_files(snapshots.made),
        )
        summary = transfer_summary(result)
        if result.status == EXIT_VANISHED:
            summary += " (some went away meanwhile)"
        if snapshots.made:
            self._send_snapshots(snapshots)
            summary += f", and a snapshot of {files_text(snapshots.made)}"
        return summary + backup_note

    def _send_snapshots(self, snapshots: Snapshots) -> None:
        # If `src` names a database itself, rsync has deleted nothing next to it.
        named = [name for name in snapshots.made if self._sources.path_of(name) in self._sources.paths]
        if named:
            self._files.remove_side_files(named)
        if self._sources.is_one_file:
            path = snapshots.folder / os.fsdecode(snapshots.made[0])
            self._resource.rsync([*self._flags, "--ignore-times"], [str(path)], self._destination)
        else:
            self._copy_listed(snapshots.made, f"{snapshots.folder}/", f"{self._destination}/")

    def _copy_listed(self, names: Sequence[bytes], source: str, destination: str) -> None:
        options = ["-lptgoSI", "--protect-args", "--timeout=3600", "--from0", "--files-from=-"]
        options += [option for option in ("--acls", "--xattrs") if has_option(self._flags, option)]
        options += [flag for flag in self._flags if flag.startswith(_GENERAL_OPTIONS)]
        argv = remote.rsync_argv(options, [source], destination)
        given = b"".join(b"/" + name + b"\0" for name in names)  # a leading # or ; would begin a comment
        require_success(run_with_files(self._context, argv, given, self._resource.transfer_limit_s)[0])

    def _back_up(self, names: Sequence[bytes]) -> str:
        resource = self._resource
        limit_kib = 1024 * resource.options["keep_replaced"]
        if not limit_kib:
            return ""
        folder = self._moment + (FIRST_COPY_SUFFIX if resource.is_first_since_start(self._peer.node) else "")
        arguments = (resource.options["dst"], self._peer_backups, folder, str(limit_kib))
        return back_up(self._context, self._peer.node, names, arguments, resource.transfer_limit_s)

    def _gaps(self, snapshots: Snapshots) -> Iterator[CopyNote]:
        """Yield what the copy lacks, with one example for each reason."""
        if snapshots.failures:
            name, reason = min(snapshots.failures.items())
            yield CopyNote("copy-incomplete/sqlite", {"path": self._sources.path_of(name), "reason": reason})
        accepted = self._resource.options["accept_databases"]
        for path in sorted(map(self._sources.path_of, self._survey.names_of(Database.OTHER)), key=len):
            if not any(fnmatch(path, pattern) for pattern in accepted):
                yield CopyNote("copy-of-database", {"path": path})
                break
        lacking = dict(self._survey.lacking)
        below = set(self._mounts[self._context.node]) - set(map(os.path.realpath, self._sources.paths))
        if below and not set(_CROSSES_MOUNTS).intersection(self._flags):
            lacking["--no-x"] = min(below)
        if lacking:
            option, path = min(lacking.items())
            facts = {"part": _LACKED[option], "path": path, "options": " ".join(sorted(lacking))}
            yield CopyNote("copy-incomplete", facts)

"""One copy of a [sync#N] to one node: examine it, set its changes aside, send, and record what has arrived.

Each step can be repeated after an interruption. Runs in: a child process of a sync action.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatch
from functools import partial
from pathlib import Path

from opensvc_hb.agent.resource import (
    ActionError,
    AsideAction,
    AsideFile,
    CommandResult,
    CopyNote,
    Peer,
    Settlement,
    remote,
    synchronize,
)
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.linux.storage.databases import Database, main_file, with_side_files
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.started_flag import uptime_s

from ._examination import Examination, OwnFiles
from ._keeper import Keeper
from ._listing import NO_FILES, NO_HEAD, Head, Listing, Version, decode_head, decode_listing, next_counts
from ._live_files import WORK_PREFIX, LiveFiles
from ._old_versions import OldVersions, moment_name
from ._peer_files import PeerFiles, listing_name
from ._peer_writes import PeerWrites, replace_record
from ._permissions import ATTRIBUTE_FLAGS, Permissions
from ._rsync import (
    EXIT_VANISHED,
    FLAGS,
    RsyncCopy,
    files_text,
    require_success,
    run_with_files,
    transfer_summary,
)
from ._set_aside import AsideRecord, Change, read_records
from ._snapshots import Snapshots
from ._stores import Stores
from ._survey import Sources, Survey

KEPT_FILES_MAX = 5000  # with more, nothing is sent: rsync compares each file with each rule
PASSES_MAX = 5
REPEAT_S = 60.0  # a third or later pass begins only within this time
FETCH_FILES = 200  # so many pass through /var at a time
_SIZE_LINE = re.compile(rb"^size (\d+)$", re.MULTILINE)
_FETCHING_ACTIONS = (AsideAction.ADD, AsideAction.RESTORE, AsideAction.REPLACE)
_CROSSES_MOUNTS = ("--no-x", "--no-one-file-system")
# The section's options that also apply to a list of files.
_GENERAL_OPTIONS = ("--numeric-ids", "--rsync-path=", "--bwlimit=", "--compress", "-z")
_ATTRIBUTE_OPTIONS = (*ATTRIBUTE_FLAGS, "--no-acls", "--no-A", "--no-xattrs", "--no-X")


class DataCopy:
    """The constructor and `send` raise ActionError and OSError."""

    def __init__(self, resource: RsyncCopy, peer: Peer, paths: Sequence[str], flags: Sequence[str]) -> None:
        context = resource.context
        dst = resource.options["dst"]
        self._resource = resource
        self._context = context
        self._peer = peer
        self._flags = [f"--filter=H {WORK_PREFIX}*", *ATTRIBUTE_FLAGS, *flags]
        self._sources = Sources(paths, flags)
        self._destination = f"{peer.node}:{dst}"
        self._name = f"{context.svcname}.{resource.rid.replace('#', '.')}"
        now = resource.wall_clock()
        self._moment = moment_name(now)
        self._peer_backups = f"{peer.top.rstrip('/')}/{remote.BACKUP_FOLDER}/{self._name}"
        self._writes = PeerWrites(context, resource.rid, peer.node)
        self._work = self._writes.path("work")
        self._listing_path = Path(context.var, listing_name(context.svcname, resource.rid))
        # An installed agent's own copies would leave the listings outdated.
        self._listing = decode_listing(bytes_of(self._listing_path)) if peer.has_stamps else None
        self._files = PeerFiles(context, resource.rid, peer, dst, resource.transfer_limit_s)
        self._records = self._files.records()
        limit_kib = 1024 * resource.options["keep_replaced"]
        old_versions = OldVersions(self._files, dst, self._peer_backups, limit_kib, now)
        listed = (self._listing or NO_FILES).versions
        self._keeper = Keeper(resource, self._sources, self._files, self._writes, old_versions, listed)
        self._permissions = Permissions(self._sources, self._files, dst, flags)
        self._survey = self._make_survey()
        self._unsent: set[bytes] = set()  # the files that have changed during the last pass
        self._torn: list[bytes] = []  # the stores that this pass may have left unusable
        self._mounts = {context.node: self._own_mounts(), peer.node: self._records.mounts}

    def send(self, other_copies: Callable[[], Iterable[DataCopy]]) -> str | None:
        """Return the numbers of files and bytes; None if nothing had to be sent."""
        is_unwatched = self._writes.is_watched and not self._writes.has_daemon
        if self._writes.is_active or (is_unwatched and self._records.is_started):
            raise ActionError("the service is still active there")
        self._require_mounts()
        shutil.rmtree(self._work, ignore_errors=True)
        self._work.mkdir(0o700, parents=True)
        try:
            return self._send(other_copies)
        finally:
            shutil.rmtree(self._work, ignore_errors=True)

    def _send(self, other_copies: Callable[[], Iterable[DataCopy]]) -> str | None:
        resource = self._resource
        examination = self._examine()
        not_older = partial(resource.files_not_older, self._flags, self._sources.paths, self._destination)
        own_files = examination.own_files(self._is_source_lost(), not_older)
        for path, record in self._aside_records().items() if examination.is_due else ():
            self._files.share_record(path.name, record.encode())  # a restored node has lost some
        kept, record_path = self._settle(examination, own_files)
        self._writes.note_examined(kept, kept & own_files.doubted, examination.is_due)
        if record_path is not None and resource.settlement is Settlement.THEIRS:
            self._bring_back(lambda file: file.action is not AsideAction.DELETE, record_path)
        elif record_path is not None and self._adds_new_files(examination, other_copies):
            self._bring_back(lambda file: file.action is AsideAction.ADD, record_path)
        if resource.is_wanted_back is not None:
            self._bring_back(resource.is_wanted_back)
        if resource.settlement is Settlement.THEIRS:
            self._refill()
        # The snapshots are made first and sent last, so a database names no upload that the copy lacks.
        snapshots = Snapshots(self._work / "snapshots", self._sources, self._survey)
        snapshots.make(own_files.theirs, kept, resource.is_last_copy)
        in_snapshots = with_side_files([*snapshots.made, *snapshots.unchanged])
        snapshot_versions = {name: self._survey.versions.get(name) for name in in_snapshots}
        if examination.is_peer_blank and not own_files.theirs:
            self._files.store(NO_FILES)  # what an interrupted first copy leaves is not that node's own
        summary = self._transfer(snapshots, kept) if len(kept) <= KEPT_FILES_MAX else None
        self._writes.store_notes("gaps", list(self._gaps(snapshots)))
        snapshots.note_locks(self._writes)
        if kept:
            advice = f"see hbmgr sync {self._context.svcname}"
            raise ActionError(f"{self._peer.node} keeps {files_text(kept)}, which may be newer: {advice}")
        self._keeper.require_no_wait()
        if self._peer.has_stamps:
            self._renew_listing(self._arrived_versions(snapshot_versions))
        self._writes.forget_lists()
        return summary

    def _examine(self) -> Examination:
        context = self._context
        copied_at = self._resource.last_sync_s(context.node)
        # While this node was off, its directory may have been restored. Only a later copy rules that out.
        stamp_name = synchronize.stamp_name(context.svcname, self._resource.rid)
        stamp = Path(context.var, "sync", context.node, stamp_name)
        has_booted = stamp.exists() and self._resource.wall_clock() - stamp.stat().st_mtime > uptime_s()
        is_empty = self._listing is not None and self._sources.is_empty()
        is_first = self._resource.is_first_since_start(self._peer.node)
        has_started_old = is_first and (is_empty or self._survey.has_gone_back())
        return Examination(
            self._peer,
            self._files,
            self._records,
            self._writes,
            self._survey,
            self._listing,
            copied_at,
            is_first_source=Path(context.var, synchronize.source_mark_name(context.svcname)).exists(),
            has_started_old=has_started_old,
            may_have_lost_files=is_empty or has_started_old or has_booted,
            is_backup_of_disk=self._resource.backs_up_disk,
        )

    def _is_source_lost(self) -> bool:
        """A queue may become empty. With a listing, the keeper judges that."""
        return self._sources.is_empty() and (self._resource.is_backup or self._listing is None)

    def _make_survey(self) -> Survey:
        itemized = self._resource.dry_run(
            [*FLAGS, *self._flags, "-ii"], self._sources.paths, self._destination
        )
        return Survey(self._sources, itemized, self._listing or NO_FILES)

    # -- mounts ---------------------------------------------------------------------------------

    def _own_mounts(self) -> list[str]:
        tops = [os.path.realpath(path) for path in self._sources.paths]
        mounts = {mount.mount_point for mount in read_mounts() if is_below(mount.mount_point, tops)}
        last_names = {b".", *(os.fsencode(Path(path).name) for path in mounts)}
        names = [name for name in self._survey.folders if name.rpartition(b"/")[2] in last_names]
        return sorted(mounts.intersection(os.path.realpath(self._sources.path_of(name)) for name in names))

    def _require_mounts(self) -> None:
        """Without its volume, a node would seem to have deleted the files, or would fill another disk."""
        if self._resource.settlement is Settlement.OURS:
            return
        for node, head in ((self._context.node, self._own_head()), (self._peer.node, self._records.head)):
            missing = set((head or NO_HEAD).mounts.get(node, ())).difference(self._mounts[node])
            if self._resource.backs_up_disk:  # before a move, the two nodes had the other roles
                tops = [os.path.realpath(path) for path in self._sources.paths]
                missing = {path for path in missing if is_below(path, tops) is (node == self._context.node)}
            if missing:
                note = CopyNote(
                    "data-not-copied/unmounted",
                    {"own": self._context.node, "path": min(missing), "place": node},
                )
                self._writes.store_notes("gaps", [note])
                raise ActionError(f"{min(missing)} is no longer mounted on {node}: see hbmgr status")

    # -- the other node's own files -------------------------------------------------------------

    def _settle(self, examination: Examination, own_files: OwnFiles) -> tuple[set[bytes], Path | None]:
        """Return the files that must stay on the other node, and the record of those that were set aside."""
        settlement = self._resource.settlement
        written, doubted = own_files.written, own_files.doubted
        if settlement is Settlement.THEIRS:
            written = written | doubted
        elif doubted and settlement is not Settlement.OURS:
            return written | doubted, None
        unwanted = (doubted | own_files.foreign) - written
        if unwanted:
            folder = self._set_aside(unwanted)
            self._context.info(f"{self._peer.node} keeps its own {files_text(unwanted)} in {folder}")
        if not written and not own_files.deleted:
            return set(), None
        path = self._writes.path(f"aside-{self._resource.wall_clock():.6f}")
        self._store_record(path, self._record_of(written, own_files, examination.new_files(own_files)))
        return set(), path

    def _record_of(self, written: set[bytes], own_files: OwnFiles, new_files: set[bytes]) -> AsideRecord:
        node = self._peer.node
        theirs = {name: own_files.theirs[name] for name in written}
        stores = Stores(self._survey, self._files.databases(theirs))
        changes = {name: Change.CREATED if name in new_files else Change.CHANGED for name in written}
        changes.update((name, Change.WRITTEN_IN_STORE) for name in written if stores.binds(name, theirs))
        if self._resource.settlement is Settlement.THEIRS and Change.WRITTEN_IN_STORE in changes.values():
            switch = f"hbmgr switch {self._context.svcname} --force --to {node}"
            raise ActionError(f"a database cannot be replaced while it runs; to use the other one: {switch}")
        for name in own_files.deleted:
            changes[name] = Change.DELETED_IN_STORE if stores.binds(name, theirs) else Change.DELETED
        whole_databases = with_side_files([main_file(name, stores.databases) or b"" for name in written])
        folder = self._set_aside(written | (own_files.theirs.keys() & whole_databases)) if written else ""
        if written:
            self._context.warning(f"{node} has set {files_text(written)} aside in {folder}")
        times = sorted(file.changed_at for file in theirs.values())
        owners = sorted(set(filter(None, map(stores.owner_of, written))))
        database = max(owners, key=stores.databases.__contains__, default=b"").decode(errors="replace")
        listed = (self._listing or NO_FILES).versions
        older = [
            name for name in written & listed.keys() if theirs[name].version.mtime_ns < listed[name].mtime_ns
        ]
        return AsideRecord(
            node, folder, times[:1] + times[-1:], database, changes, [*map(os.fsdecode, older)]
        )

    def _aside_records(self) -> dict[Path, AsideRecord]:
        """Return the records of this section that this node shares with the other one."""
        records = read_records(self._context.var, self._context.svcname, self._resource.rid)
        return {path: record for path, record in records.items() if path.parent == self._work.parent}

    def _store_record(self, path: Path, record: AsideRecord) -> None:
        """This node may die before a person has read the note, so the other node gets the record too."""
        self._files.share_record(path.name, record.encode())
        replace_record(path, record.encode())

    def _adds_new_files(self, examination: Examination, others: Callable[[], Iterable[DataCopy]]) -> bool:
        resource = self._resource
        is_asked_for = resource.options["merge"] and examination.has_exact_base(self._context.node)
        if not is_asked_for or resource.is_last_copy or resource.settlement is Settlement.OURS:
            return False
        records = read_records(self._context.var, self._context.svcname).values()
        if any(record.database for record in records) or self._has_store():
            return False
        return not any(other._has_store() for other in others())

    def _has_store(self) -> bool:
        stores = Stores(self._survey, self._files.databases(self._files.describe(self._survey.doomed)))
        return bool(stores.databases or stores.folders)

    def _bring_back(self, is_wanted: Callable[[AsideFile], bool], only: Path | None = None) -> None:
        """If several records have a file, the newest one counts, and the file leaves all of them."""
        live = self._live_files()
        done: set[bytes] = set()
        for path, record in self._aside_records().items():
            if only not in (None, path):
                continue
            files = record.files(self._sources.path_of)
            wanted = [name for name in files.keys() - done if is_wanted(files[name])]
            names = [name for name in wanted if files[name].action in _FETCHING_ACTIONS]
            replaced = {name for name in names if files[name].action is AsideAction.REPLACE}
            source = record.folder if record.node == self._context.node else f"{record.node}:{record.folder}"
            done.update(() if self._sources.is_one_file else self._fetch(live, source, names, replaced))
            for name in wanted:
                version = self._survey.versions.get(name)
                if files[name].action is AsideAction.DELETE and version is not None:
                    done.update([name] if live.remove(*self._place_of(name), version) else ())
            if done.isdisjoint(files):
                continue
            self._flush()
            left = {name: record.changes[name] for name in files.keys() - done}
            self._store_record(path, record._replace(changes=left))
        if done:
            kept = f"; the versions that were here are in {live.backup}" if live.backup.exists() else ""
            self._context.info(f"brought back: {files_text(done)}{kept}")
            self._survey = self._make_survey()

    def _live_files(self) -> LiveFiles:
        backup = Path(self._context.var, "replaced", f"{self._name}.own", f"{self._moment}-replaced")
        return LiveFiles(self._work / "arrivals", backup)

    def _fetch(
        self, live: LiveFiles, source: str, names: Sequence[bytes], replaced: Collection[bytes] = ()
    ) -> Iterator[bytes]:
        """Yield each file that has reached its place."""
        for start in range(0, len(names), FETCH_FILES):
            batch = names[start : start + FETCH_FILES]
            route = (batch, f"{source}/", f"{self._work}/arrivals/")
            sizes = self._copy_listed(*route, "--dry-run", "--out-format=size %l")
            if shutil.disk_usage(self._work).free < 2 * sum(map(int, _SIZE_LINE.findall(sizes))):
                raise ActionError(f"{self._context.var} has no room for {files_text(batch)}")
            self._copy_listed(*route)
            for name in batch:
                expected = self._survey.versions.get(name) if name in replaced else None
                if live.put(*self._place_of(name), expected):
                    yield name

    def _place_of(self, name: bytes) -> tuple[Path, Path]:
        root = self._sources.root_of(name)
        if root is None:
            raise ActionError(f"{files_text([name])} has gone during the copy")
        return Path(os.fsdecode(root)), Path(os.fsdecode(name))

    def _set_aside(self, names: Collection[bytes]) -> str:
        self._keeper.aside.update(names)
        return self._files.set_aside(sorted(names), f"{self._peer_backups}.own/{self._moment}")

    def _refill(self) -> None:
        """Bring the files of the emptied directories back from the other node's copy."""
        _, names = self._keeper.emptied(self._survey)
        done = list(self._fetch(self._live_files(), self._destination, sorted(names)))
        if done:
            self._flush()
            self._context.info(f"brought back: {files_text(done)}")
            self._survey = self._make_survey()

    # -- the listing ----------------------------------------------------------------------------

    def _own_head(self) -> Head:
        return decode_head(bytes_of(self._listing_path).partition(b"\n")[0]) or NO_HEAD

    def _arrived_versions(self, in_snapshots: Mapping[bytes, Version | None]) -> dict[bytes, Version]:
        """Ask the other node for each file that may differ. A snapshot stands for the files that it has."""
        survey = self._survey
        earlier = (self._listing or NO_FILES).versions
        unsure = {name for name, version in survey.versions.items() if earlier.get(name) != version}
        unsure.update(survey.doomed, survey.absent)
        versions = {name: version for name, version in survey.versions.items() if name not in unsure}
        found = self._files.describe(sorted(unsure - in_snapshots.keys()))
        versions.update((name, file.version) for name, file in found.items())
        versions.update((name, version) for name, version in in_snapshots.items() if version is not None)
        return versions

    def _renew_listing(self, versions: Mapping[bytes, Version]) -> None:
        listing = Listing(NO_HEAD, versions, self._survey.databases)
        digest = listing.digest()
        ours = (self._listing or NO_FILES).head
        theirs = self._records.head or NO_HEAD
        if ours.digest == theirs.digest == digest and theirs.mounts == self._mounts and ours.follows(theirs):
            return
        self._flush()
        route = (self._context.node, self._peer.node)
        with self._listing_path.with_suffix(".lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # the copies to the other nodes run at the same time
            head = Head(next_counts([self._own_head(), theirs], *route), self._mounts, digest)
            replace_record(self._listing_path, listing._replace(head=head).encode())
        self._files.store(listing._replace(head=head._replace(counts=next_counts([ours, theirs], *route))))

    def _flush(self) -> None:
        """A listed file that a power cut takes would count as deleted by the service."""
        paths = [*self._sources.paths, *self._mounts[self._context.node]]
        folders = {path if Path(path).is_dir() else str(Path(path).parent) for path in paths}
        result = self._context.run(["sync", "-f", *sorted(folders)], self._resource.transfer_limit_s)
        if result.status != 0:
            raise ActionError(remote.reason_of(result.stderr, status=result.status))

    # -- the transfer ---------------------------------------------------------------------------

    def _transfer(self, snapshots: Snapshots, kept: set[bytes]) -> str | None:
        """A pass is no snapshot, so it is repeated once if files have changed, and while a store is torn."""
        untouched = {*kept, *with_side_files([*snapshots.unchanged, *snapshots.failures])}
        if not self._survey.changed - untouched and not snapshots.made:
            return None
        replace_record(self._writes.path("sending"), b"yes\n")
        hidden = with_side_files(snapshots.made)
        backed_up = set(untouched)
        summaries = []
        repeat_until = boottime() + REPEAT_S
        for number in range(PASSES_MAX):
            backup_note = self._keeper.protect(self._survey, set(self._survey.doomed) - backed_up)
            backed_up.update(self._survey.doomed)
            result = self._make_pass(untouched, snapshots)
            vanished = " (some vanished during the copy)" if result.status == EXIT_VANISHED else ""
            summaries.append(transfer_summary(result) + vanished + backup_note)
            if kept or self._resource.is_last_copy:
                break
            before, self._survey = self._survey.versions, self._make_survey()
            self._unsent = {*self._survey.doomed, *self._survey.absent}.difference(untouched, hidden)
            self._unsent -= self._keeper.spared_names(self._survey)
            self._torn = self._torn_stores(before) if self._unsent else []
            if not self._unsent or (number > 0 and (not self._torn or boottime() > repeat_until)):
                break
        summary = "; then ".join(summaries)
        if snapshots.made:
            self._send_snapshots(snapshots)
            summary += f"; a snapshot of {files_text(snapshots.made)}"
        self._permissions.set_modes()
        return summary + (f"; changed again since: {files_text(self._unsent)}" if self._unsent else "")

    def _make_pass(self, untouched: set[bytes], snapshots: Snapshots) -> CommandResult:
        survey = self._survey
        # An old side file would damage the new database. So these are deleted there, and never sent.
        hidden = with_side_files(snapshots.made)
        if self._keeper.spared:
            hidden += set(with_side_files(survey.databases)).intersection(survey.deleted)
        # If a directory is emptied after the survey, nothing has kept its files. The next pass sees them.
        deletions = {*survey.deleted, *survey.deleted_folders} - self._keeper.spared_names(survey)
        deletions_max = 2 * len(deletions) + len(hidden)
        needs_two_runs = self._permissions.prepare(survey, snapshots.made)
        run = partial(
            self._resource.rsync_without,
            [*untouched, *snapshots.made],
            [*self._flags, *self._permissions.flags],
            self._sources.paths,
            self._destination,
            hidden,
            self._keeper.spared,
            None if self._resource.is_last_copy else deletions_max,
        )
        result = run()
        if needs_two_runs:
            run()
        return result

    def _torn_stores(self, before: Mapping[bytes, Version]) -> list[bytes]:
        stores = Stores(self._survey, {})
        changed = {name for name, _ in before.items() ^ self._survey.versions.items()} | self._unsent
        names = [name for name in changed if name.startswith(tuple(stores.folders))]
        arrived = {name: file.version for name, file in self._files.describe(names).items()}
        return stores.torn_folders(before, {name: arrived.get(name) for name in names})

    def _send_snapshots(self, snapshots: Snapshots) -> None:
        # If `src` names a database itself, rsync has deleted nothing next to it.
        named = [name for name in snapshots.made if self._sources.path_of(name) in self._sources.paths]
        if named:
            self._files.remove_side_files(named)
        if self._sources.is_one_file:
            path = snapshots.folder / os.fsdecode(snapshots.made[0])
            flags = [*self._flags, *self._permissions.flags, "--ignore-times"]
            self._resource.rsync(flags, [str(path)], self._destination)
        else:
            route = (snapshots.made, f"{snapshots.folder}/", f"{self._destination}/")
            self._copy_listed(*route, *self._permissions.flags)

    def _copy_listed(self, names: Sequence[bytes], source: str, destination: str, *more: str) -> bytes:
        # Without -m, rsync would not give the receiver the rules for attributes.
        options = ["-lptgoSIm", "--protect-args", "--timeout=3600", "--from0", "--files-from=-"]
        options += [flag for flag in self._flags if flag.startswith((*_GENERAL_OPTIONS, *_ATTRIBUTE_OPTIONS))]
        argv = remote.rsync_argv([*options, *more], [source], destination)
        given = b"".join(b"/" + name + b"\0" for name in names)  # a leading # or ; would begin a comment
        result, output = run_with_files(self._context, argv, given, self._resource.transfer_limit_s)
        require_success(result)
        return output

    def _gaps(self, snapshots: Snapshots) -> Iterator[CopyNote]:
        """Yield what the copy lacks, with one example for each reason."""
        if snapshots.failures:
            name, reason = min(snapshots.failures.items())
            yield CopyNote("copy-incomplete/sqlite", {"path": self._sources.path_of(name), "reason": reason})
        if self._permissions.without_acl is not None:
            path = self._sources.path_of(self._permissions.without_acl)
            yield CopyNote("copy-incomplete/acl", {"path": path, "place": self._peer.node})
        if self._torn:
            yield CopyNote("copy-incomplete/changing", {"path": self._sources.path_of(self._torn[0])})
        accepted = self._resource.options["accept_databases"]
        for path in sorted(map(self._sources.path_of, self._survey.names_of(Database.OTHER)), key=len):
            if not any(fnmatch(path, pattern) for pattern in accepted):
                kind = "copy-of-database/backup" if self._resource.is_backup else "copy-of-database"
                yield CopyNote(kind, {"path": path})
                break
        inner = set(self._mounts[self._context.node]) - set(map(os.path.realpath, self._sources.paths))
        if inner and not set(_CROSSES_MOUNTS).intersection(self._flags):
            facts = {"part": "the mount", "path": min(inner), "options": "--no-x"}
            yield CopyNote("copy-incomplete", facts)

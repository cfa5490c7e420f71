"""Data of a service copied to the nodes that do not run it: [sync#N].

Only the node on which the service is up sends, to the nodes of `target`, one copy of `src` into `dst`; what
is no longer in `src` is deleted there, after `_old_versions` has kept it. Files that only the other node has
written are set aside there. `snap`, a copy of a snapshot, is refused.
"""

from __future__ import annotations

import glob
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from opensvc_hb.agent.resource import (
    ActionError,
    AsideFile,
    CopyNote,
    HoldingKind,
    Keyword,
    Kind,
    Names,
    Peer,
    Settlement,
    Status,
    absolute_path,
    arguments,
    boolean,
    scoped,
    seconds,
    synchronize,
)
from opensvc_hb.linux.tracking.started_flag import started_at

from .._keywords import argument_list, integer_from, word_list
from ._peer_writes import PeerWrites
from ._rsync import TARGET_KINDS, RsyncCopy, files_text
from ._set_aside import note_of, read_records

if TYPE_CHECKING:
    from ._data_copy import DataCopy

LABEL_SOURCES_MAX = 300  # the most characters of `src` that the status label shows
_CONTAINER_KINDS = (HoldingKind.CONTAINER, HoldingKind.PROJECT)


def parse_targets(text: str) -> tuple[str, ...]:
    """Parse `target`: `nodes`, `drpnodes`, or both."""
    target_kinds = text.lower().split()
    invalid_kinds = [arg for arg in target_kinds if arg not in TARGET_KINDS]
    if invalid_kinds:
        raise ValueError(f"'{' '.join(invalid_kinds)}' is not allowed (nodes, drpnodes, or both)")
    return tuple(target_kinds)


def parse_sources(text: str) -> tuple[str, ...]:
    """Parse `src`: absolute paths, which may contain wildcards."""
    return tuple(absolute_path(path) for path in synchronize.split_sources(text))


def parse_excludes(text: str) -> tuple[str, ...]:
    """Parse `exclude`: patterns separated by blanks or commas, and options of rsync."""
    args = arguments(text)
    globs = []
    for word in args:
        if word.startswith("-"):
            globs.append(word)
        else:
            globs += [glob for glob in word.split(",") if glob]
    return tuple(globs)


def refuse_snapshot(text: str) -> bool:
    if boolean(text):
        raise ValueError("snapshots are not available: the files would be copied while they are written")
    return False


class Rsync(RsyncCopy):
    """Copies of directories or files on other nodes."""

    sections = ("sync",)
    keywords = (
        scoped("type", "Way of copying.", default="rsync", candidates=("rsync",)),
        scoped(
            "src",
            "Paths to copy; wildcards are allowed. As for rsync, a path that ends in / means the "
            "content of that directory. Write a backslash before a blank in a name.",
            convert=parse_sources,
            required=True,
            kind=Kind.PATHS,
            names=Names.NOTHING,
        ),
        scoped(
            "dst",
            "Directory for the copies on the other nodes.",
            absolute_path,
            required=True,
            names=Names.NOTHING,
        ),
        word_list(
            "target",
            "Who gets a copy: nodes, drpnodes, or both. A service with [hb#N] must say that.",
            convert=parse_targets,
            names=Names.NOTHING,
        ),
        argument_list("options", "Further options of rsync.", names=Names.NOTHING),
        argument_list(
            "exclude",
            "What is not copied: patterns of rsync, or its options --exclude=PATTERN.",
            convert=parse_excludes,
            names=Names.NOTHING,
        ),
        scoped(
            "dstfs",
            "A mount point on the other nodes: nothing is sent to a node where it is not mounted, "
            "because that would fill the file system above it.",
            convert=absolute_path,
            default="",
            names=Names.NOTHING,
        ),
        scoped(
            "snap",
            "Copy a snapshot of the file system. Not available: only false is accepted.",
            convert=refuse_snapshot,
            default=False,
            names=Names.NOTHING,
        ),
        Keyword(
            "bwlimit",
            "Maximum KiB a second of a transfer; by default no limit.",
            convert=integer_from(1, "a positive number of KiB a second"),
            kind=Kind.NUMBER,
        ),
        scoped(
            "keep_replaced",
            "MiB that the other node keeps of the files that copies delete or replace; 0 for nothing.",
            convert=integer_from(0, "a number of MiB"),
            default=1024,
            kind=Kind.NUMBER,
        ),
        scoped(
            "set_aside",
            "Has no effect: after a takeover, the old node always sets its own changes aside.",
            convert=boolean,
            names=Names.NOTHING,
        ),
        scoped(
            "merge",
            "After a takeover, add the old node's new files to the running service, unless it has a "
            "database, a git repository or a Maildir.",
            convert=boolean,
            default=False,
            names=Names.NOTHING,
        ),
        argument_list(
            "accept_databases",
            "Patterns of the paths of databases that may be copied as plain files, without a warning.",
            names=Names.NOTHING,
        ),
        scoped(
            "timeout",
            "Seconds for the transfer to one node; in a planned move 600 by default.",
            convert=seconds,
            default=86400.0,
        ),
        synchronize.SCHEDULE,
        *synchronize.KEYWORDS,
    )

    @property
    def label(self) -> str:
        sources_text = ", ".join(self.options["src"])
        return f"rsync {sources_text[:LABEL_SOURCES_MAX]} to {', '.join(self.options['target'])}"

    @property
    def route(self) -> str:
        return f"{' '.join(self.options['src'])} => {self.options['dst']}"

    @property
    def target_kinds(self) -> tuple[str, ...]:
        target_kinds: tuple[str, ...] = self.options["target"]
        return target_kinds

    @property
    def transfer_limit_s(self) -> float:
        return float(self.options["timeout"])

    def status(self) -> Status:
        """A recent copy is not enough if a later one has failed, or another node may have newer files."""
        warnings = []
        if self.rest is Status.UP and self.context.node not in self.context.drpnodes:
            for node in self._target_nodes():
                warnings += self._warnings_about(node) if node != self.context.node else []
        for warning in warnings:
            self.say(warning)
        status = super().status()
        return Status.WARN if warnings and status is Status.UP else status

    def _warnings_about(self, node: str) -> list[str]:
        peer_writes = PeerWrites(self.context, self.rid, node)
        kept = peer_writes.kept()
        if kept:
            return [f"{node} keeps {files_text(kept)}, which may be newer"]
        if self._may_be_newer(node, peer_writes):
            return [f"{node} made no last copy, so it may have newer files; {self._age_at_start()}"]
        if self.has_missed(node) and not self._is_overdue(node):
            return [f"the last copy to {node} has failed"]
        return []

    def _may_be_newer(self, node: str, writes: PeerWrites) -> bool:
        if self.backs_up_disk:
            return False
        has_run = writes.has_unexamined_run() and not writes.has_sent_last_copy()
        return (has_run or writes.may_have_run_unheard()) and self.is_first_since_start(node)

    def _age_at_start(self) -> str:
        copied_s = self.last_sync_s(self.context.node)
        if copied_s is None:
            return "this node has had no copy"
        age_s = started_at(self.context.runtime, self.context.svcname) - copied_s
        return f"at the start, the last copy was {synchronize.age_text(age_s)} old"

    def _copy_time(self, node: str) -> str:
        copied_s = self.last_sync_s(node)
        if copied_s is None:
            return "the first start"
        return time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(copied_s))

    def notes(self) -> Iterator[CopyNote]:
        for node in self._target_nodes():
            if node == self.context.node:
                continue
            writes = PeerWrites(self.context, self.rid, node)
            if writes.kept() and writes.doubted():
                yield CopyNote(
                    "data-not-copied/doubted",
                    {"peer": node, "own": self.context.node, "files": files_text(writes.doubted())},
                )
            elif writes.is_silent and self._may_be_newer(node, writes):
                since = self._copy_time(self.context.node)
                yield CopyNote(
                    "data-not-copied/away", {"peer": node, "age": self._age_at_start(), "since": since}
                )
            elif self._may_be_newer(node, writes) and not self.has_missed(node):
                yield CopyNote("data-not-copied/back", {"peer": node, "age": self._age_at_start()})
            yield from writes.notes("waits")
            yield from writes.notes("gaps")
            is_needed = self.rest is Status.UP and not self.is_backup and node in self.context.nodes
            if is_needed and (self.has_missed(node) or self._is_overdue(node)):
                yield CopyNote("data-not-copied", {"since": self._copy_time(node)})
            yield from writes.notes("locks")
        records = read_records(self.context.var, self.context.svcname)
        if records:
            yield note_of(list(records.values()))

    def files_set_aside(self) -> Sequence[AsideFile]:
        from ._survey import Sources  # imported late for speed

        records = read_records(self.context.var, self.context.svcname, self.rid).values()
        sources = Sources(self._source_paths(), self.options["options"]) if records else None
        return [file for record in records if sources for file in record.files(sources.path_of).values()]

    def is_unsettled(self, node: str) -> bool:
        return PeerWrites(self.context, self.rid, node).is_unsettled()

    def held_back(self) -> str:
        """A copy that takes longer than its interval is followed by a pause."""
        try:
            stamp = Path(self.context.var, synchronize.last_sent_name(self.context.svcname, self.rid)).stat()
        except OSError:
            return super().held_back()
        # The stamp was written at the end of its copy, and has got the time of the beginning.
        is_resting = synchronize.is_resting(stamp.st_mtime, stamp.st_ctime, self.wall_clock())
        return super().held_back() or (f"{synchronize.TOO_SOON} after a long copy" if is_resting else "")

    def send(self, peer: Peer) -> str:
        """Copy the sources to a peer; return a summary with the numbers of files and bytes."""
        options = self.options
        problem = self.context.lost_copy_problem(self.rid)
        if problem is not None and peer.node in self.context.nodes:
            raise ActionError(problem)
        try:
            summary = self._data_copy(peer).send(lambda: self._other_copies(peer))
        except OSError as error:
            raise ActionError(f"{error.filename or options['dst']}: {error.strerror}") from None
        if summary is None and not self.context.force:
            return ""
        summary = summary or "0 files, 0 bytes"
        return f"{' '.join(options['src'])} sent to {peer.node}:{options['dst']}: {summary}"

    def _data_copy(self, peer: Peer) -> DataCopy:
        from ._data_copy import DataCopy  # imported late for speed: a status does not need it

        options = self.options
        flags = [arg if arg.startswith("-") else f"--exclude={arg}" for arg in options["exclude"]]
        if options["bwlimit"] is not None:
            flags.append(f"--bwlimit={options['bwlimit']}")
        if self._has_only_containers():  # their users have no names on the node
            flags.append("--numeric-ids")
        flags += options["options"]
        if options["dstfs"]:
            self._require_mounted(peer, options["dstfs"])
        self._attend_missing_source(peer, flags)
        return DataCopy(self, peer, self._source_paths(), flags)

    def _attend_missing_source(self, peer: Peer, flags: Sequence[str]) -> None:
        """If `src` is gone, offer the other node's copy. Its files then return as after `rm -r src/*`."""
        from ._permissions import ATTRIBUTE_FLAGS  # imported late for speed

        source, *others = self.options["src"]
        is_one_folder = not others and source.endswith("/") and glob.escape(source) == source
        if not is_one_folder or Path(source).exists() or self.last_sync_s(peer.node) is None:
            return
        writes = PeerWrites(self.context, self.rid, peer.node)
        if self.settlement is Settlement.THEIRS:
            only_top = ["--exclude=*", *ATTRIBUTE_FLAGS, *flags]
            self.rsync(only_top, [f"{peer.node}:{self.options['dst']}/"], source)
        elif writes.is_watched:
            facts = {"path": source, "own": self.context.node, "place": peer.node}
            writes.store_notes("waits", [CopyNote("data-not-copied/missing", facts)])

    def _has_only_containers(self) -> bool:
        resources = self.context.service_resources()
        apps = [each.belongings for each in resources if each.group == "app"]
        if not apps:
            return any(each.group == "container" for each in resources)
        return all(app and any(held.kind in _CONTAINER_KINDS for held in app.holdings) for app in apps)

    def _other_copies(self, peer: Peer) -> Iterator[DataCopy]:
        for other in self.context.service_resources():
            if type(other) is Rsync and other.rid != self.rid and peer.node in other.targets("nodes"):
                yield other._data_copy(peer)

    def _source_paths(self) -> list[str]:
        expanded_paths: list[str] = []
        for pattern in self.options["src"]:
            paths = sorted(glob.glob(pattern))  # noqa: PTH207  # pathlib would drop a trailing /
            if not paths:
                raise ActionError(f"src {pattern} does not exist")
            expanded_paths += paths
        return expanded_paths

    def _require_mounted(self, peer: Peer, mount_point: str) -> None:
        if self.run_on(peer, ("mountpoint", "-q", mount_point)).status != 0:
            raise ActionError(f"dstfs {mount_point} is not mounted on {peer.node}")

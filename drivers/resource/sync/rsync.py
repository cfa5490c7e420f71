"""Data of a service copied to the nodes that do not run it: [sync#N].

Only the node on which the service is up sends, to the nodes of `target`, one copy of `src` into `dst`; what
is no longer in `src` is deleted there, after `_peer_backup` has kept it. Files that only the other node has
written stay there (`_peer_writes`), and the copy then counts as failed.
`snap`, a copy of a snapshot, is refused.
"""

from __future__ import annotations

import glob
import math
import shlex
import time
from functools import partial
from pathlib import Path
from typing import NoReturn, Sequence

from opensvc_hb.agent.resource import (
    ActionError,
    Keyword,
    Kind,
    Names,
    Peer,
    Status,
    absolute_path,
    arguments,
    boolean,
    integer,
    remote,
    scoped,
    seconds,
    synchronize,
)
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.tracking.started_flag import started_at

from .._keywords import argument_list, word_list
from ._peer_backup import FIRST_COPY_SUFFIX, back_up
from ._peer_writes import PeerWrites
from ._rsync import EXIT_VANISHED, FLAGS, TARGET_KINDS, RsyncCopy, transfer_summary

LABEL_SOURCES_MAX = 300  # the most characters of `src` that the status label shows
EXAMPLE_CHARS_MAX = 80
KEPT_FILES_MAX = 5000  # with more, nothing is sent: rsync compares each file with each rule


def parse_targets(text: str) -> tuple[str, ...]:
    """Parse `target`: `nodes`, `drpnodes`, or both."""
    target_kinds = text.lower().split()
    invalid_kinds = [arg for arg in target_kinds if arg not in TARGET_KINDS]
    if invalid_kinds:
        raise ValueError(f"'{' '.join(invalid_kinds)}' is not allowed (nodes, drpnodes, or both)")
    return tuple(target_kinds)


def parse_sources(text: str) -> tuple[str, ...]:
    """Parse `src`: absolute paths, which may contain wildcards."""
    return tuple(absolute_path(path) for path in text.split())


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
    """Refuse a true value of `snap`."""
    if boolean(text):
        raise ValueError("snapshots are not available: the files would be copied while they are written")
    return False


def parse_bwlimit(text: str) -> int:
    """Parse a positive number of KiB per second."""
    kib = integer(text)
    if kib <= 0:
        raise ValueError(f"'{text}' is not a positive number of KiB a second")
    return kib


def parse_mebibytes(text: str) -> int:
    kib = integer(text)
    if kib < 0:
        raise ValueError(f"'{text}' is not a number of MiB")
    return kib


class Rsync(RsyncCopy):
    """Copies of directories or files on other nodes."""

    sections = ("sync",)
    keywords = (
        scoped("type", "Way of copying.", default="rsync", candidates=("rsync",)),
        scoped(
            "src",
            "Paths to copy; wildcards are allowed. As for rsync, a path that ends in / means the "
            "content of that directory.",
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
            "Who gets a copy: nodes, drpnodes, or both; by default nobody.",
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
            convert=parse_bwlimit,
            kind=Kind.NUMBER,
        ),
        scoped(
            "keep_replaced",
            "MiB that the other node keeps of the files that copies delete or replace; 0 for nothing.",
            convert=parse_mebibytes,
            default=1024,
            kind=Kind.NUMBER,
        ),
        scoped(
            "timeout",
            "Seconds for the transfer to one node; in a planned move 600 by default.",
            convert=seconds,
            default=86400.0,
        ),
        Keyword(
            "schedule",
            "The same as sync_schedule, for this resource.",
            convert=synchronize.schedule,
            since="1.8",
            names=Names.NOTHING,
        ),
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
    def schedule(self) -> synchronize.Schedule:
        """The section's own `schedule`, if it has one."""
        explicit_schedule: synchronize.Schedule = self.options["schedule"]
        return super().schedule if explicit_schedule is None else explicit_schedule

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
        kept = peer_writes.listed()
        if kept:
            return [self._kept_text(node, kept, peer_writes.list_path)]
        is_unsettled = peer_writes.has_unexamined_run() and not peer_writes.has_sent_last_copy()
        if is_unsettled and self._is_first_since_start(node):
            return [f"{node} ran the service and made no last copy, so it may have newer files"]
        if self._has_failed(node) and not self._is_overdue(node):
            return [f"the last copy to {node} has failed"]
        return []

    def send(self, peer: Peer) -> str:
        """Copy the sources to a peer; return a summary with the numbers of files and bytes."""
        options = self.options
        flags: list[str] = [arg if arg.startswith("-") else f"--exclude={arg}" for arg in options["exclude"]]
        if options["bwlimit"] is not None:
            flags.append(f"--bwlimit={options['bwlimit']}")
        flags += options["options"]
        source_paths = self._source_paths()
        if options["dstfs"]:
            self._require_mounted(peer, options["dstfs"])
        peer_writes = PeerWrites(self.context, self.rid, peer.node)
        destination = f"{peer.node}:{options['dst']}"
        doomed = self.doomed_files([*FLAGS, *flags], source_paths, destination)
        is_empty = all(Path(path).is_dir() and not names_in(path) for path in source_paths)
        not_older = partial(self.files_not_older, flags, source_paths, destination)
        limit_s = self.transfer_limit_s
        kept = peer_writes.files_to_keep(peer, options["dst"], doomed, is_empty, not_older, limit_s)
        if len(kept) > KEPT_FILES_MAX:
            self._fail_for_kept_files(peer.node, kept, peer_writes.list_path)
        replaced = sorted(set(doomed).difference(kept))
        backup_note = self._back_up_replaced(peer, replaced) if options["keep_replaced"] else ""
        rsync_result = self.rsync_without(kept, flags, source_paths, destination)
        if kept:
            self._fail_for_kept_files(peer.node, kept, peer_writes.list_path)
        peer_writes.forget_lists()
        summary = transfer_summary(rsync_result)
        if rsync_result.status == EXIT_VANISHED:
            summary += " (some went away meanwhile)"
        return f"{' '.join(options['src'])} sent to {peer.node}:{options['dst']}: {summary}{backup_note}"

    def _fail_for_kept_files(self, node: str, kept: Sequence[bytes], list_path: Path) -> NoReturn:
        """The advice has a line of its own, because the answer to a switch would cut its commands short."""
        self.context.warning(self._kept_text(node, kept, list_path))
        raise ActionError(
            f"{node} keeps files that may be newer: see hbmgr status, or the warning in the log"
        )

    def _kept_text(self, node: str, kept: Sequence[bytes], list_path: Path) -> str:
        """Return what a node keeps, and the two ways to settle that."""
        sources = self.options["src"]
        roots = {source if source.endswith("/") else f"{source.rpartition('/')[0]}/" for source in sources}
        listed = shlex.quote(str(list_path))
        # Between pairs of spaces, a command stays on one line of the screen.
        give_up = f"  truncate -s 0 {listed}  "
        advice = f"First copy the files in {listed} by hand, or run{give_up}to give them up"
        if len(roots) == 1 and not (len(sources) == 1 and Path(sources[0]).is_file()):
            backup = f"--backup-dir={self.context.var}/replaced/{self._backup_folder}/fetched"
            source = f"{node}:{self.options['dst'].rstrip('/')}/"
            paths = shlex.join([*remote.login_options(node), backup, source, *roots])
            advice = (
                f"Run  rsync -aub --files-from={listed} {paths}  or{give_up}first. "
                "The rsync line fetches each file that is not newer here, and truncate gives all up"
            )
        example = repr(kept[0].decode(errors="replace")[-EXAMPLE_CHARS_MAX:])
        files = f"{len(kept)} files such as {example}, which are" if kept[1:] else f"{example}, which is"
        return f"{node} keeps {files} missing or different here, and may be the newer data. {advice}"

    def _back_up_replaced(self, peer: Peer, names: Sequence[bytes]) -> str:
        context = self.context
        dst = self.options["dst"]
        backup_name = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(self.wall_clock()))
        backup_name += FIRST_COPY_SUFFIX if self._is_first_since_start(peer.node) else ""
        backup_root = f"{peer.top.rstrip('/')}/{remote.BACKUP_FOLDER}/{self._backup_folder}"
        script_args = (dst, backup_root, backup_name, str(1024 * self.options["keep_replaced"]))
        return back_up(context, peer.node, names, script_args, self.transfer_limit_s)

    @property
    def _backup_folder(self) -> str:
        return f"{self.context.svcname}.{self.rid.replace('#', '.')}"

    def _is_first_since_start(self, node: str) -> bool:
        started_s = started_at(self.context.runtime, self.context.svcname)
        return (self._last_sync_s(node) or 0.0) < started_s < math.inf

    def _source_paths(self) -> list[str]:
        expanded_paths: list[str] = []
        for pattern in self.options["src"]:
            paths = sorted(glob.glob(pattern))  # noqa: PTH207  # pathlib would drop a trailing /
            if not paths:
                raise ActionError(f"src {pattern} does not exist")
            expanded_paths += paths
        return expanded_paths

    def _require_mounted(self, peer: Peer, mount_point: str) -> None:
        argv = remote.ssh_argv(peer.node, ("mountpoint", "-q", mount_point))
        rsync_result = self.context.run(list(argv), remote.ANSWER_LIMIT_S)
        if rsync_result.status == remote.SSH_FAILED:
            raise ActionError(remote.reason_of(rsync_result.stderr, rsync_result.stdout, rsync_result.status))
        if rsync_result.status != 0:
            raise ActionError(f"dstfs {mount_point} is not mounted on {peer.node}")

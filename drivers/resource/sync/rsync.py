"""Data of a service copied to the nodes that do not run it: [sync#N].

Only the node on which the service is up sends, to the nodes of `target`, one copy of `src` into `dst`; what
is no longer in `src` is deleted there, after `_peer_backup` has kept it.
`snap`, a copy of a snapshot, is refused.
"""

from __future__ import annotations

import contextlib
import glob
import time
from pathlib import Path
from typing import Sequence

from opensvc_hb.agent.resource import (
    ActionError,
    Keyword,
    Kind,
    Names,
    Peer,
    absolute_path,
    arguments,
    boolean,
    integer,
    remote,
    scoped,
    seconds,
    synchronize,
)

from .._keywords import argument_list, word_list
from ._peer_backup import FIRST_COPY_SUFFIX, back_up
from ._rsync import EXIT_VANISHED, TARGET_KINDS, RsyncCopy, transfer_summary

LABEL_SOURCES_MAX = 300  # the most characters of `src` that the status label shows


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
        scoped("timeout", "Seconds for the transfer to one node.", convert=seconds, default=86400.0),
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
        backup_note = self._back_up_replaced(peer, flags, source_paths) if options["keep_replaced"] else ""
        rsync_result = self.rsync(flags, source_paths, f"{peer.node}:{options['dst']}")
        summary = transfer_summary(rsync_result)
        if rsync_result.status == EXIT_VANISHED:
            summary += " (some went away meanwhile)"
        return f"{' '.join(options['src'])} sent to {peer.node}:{options['dst']}: {summary}{backup_note}"

    def _back_up_replaced(self, peer: Peer, extra_args: Sequence[str], source_paths: Sequence[str]) -> str:
        context = self.context
        dst = self.options["dst"]
        args = [arg for arg in extra_args if arg not in ("-q", "--quiet")]
        args += ["--dry-run", "--existing", "--out-format=%i %n"]
        dry_run = self.rsync(args, source_paths, f"{peer.node}:{dst}")
        backup_name = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(self.wall_clock()))
        with contextlib.suppress(OSError):
            started_s = Path(f"{context.runtime}/{context.svcname}.started").stat().st_mtime
            backup_name += FIRST_COPY_SUFFIX if (self._last_sync_s(peer.node) or 0.0) < started_s else ""
        backup_root = (
            f"{peer.top.rstrip('/')}/{remote.BACKUP_FOLDER}/{context.svcname}.{self.rid.replace('#', '.')}"
        )
        script_args = (dst, backup_root, backup_name, str(1024 * self.options["keep_replaced"]))
        return back_up(context, peer.node, dry_run.stdout, script_args, self.transfer_limit_s)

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

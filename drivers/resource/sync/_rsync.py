"""What the copies by rsync have in common: status, schedule, stamps, one transfer.

A status looks at the stamps that a transfer leaves on both sides, and asks no other node. They hold wall
clock times, since two nodes compare them.
"""

import errno
import math
import os
import re
import tempfile
import time
from collections.abc import Callable, Collection, Sequence
from functools import partial

from opensvc_hb.agent.resource import (
    ActionError,
    CommandResult,
    Peer,
    ResourceContext,
    Status,
    SyncResource,
    remote,
    synchronize,
)
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.started_flag import started_at

# With that window, rsync also sees a change within the second of the last copy.
FLAGS = (
    "-HpogDtrlxS",
    "--modify-window=-1",
    "--stats",
    "--delete",
    "--force",
    "--timeout=3600",
    "--protect-args",
)
TARGET_KINDS = ("nodes", "drpnodes")

TRANSFER_LIMIT_S = 300.0  # how long a transfer of a service's own files may take

EXIT_PARTIAL = 23  # rsync's exit status if it has left out some files, and its deletions
EXIT_VANISHED = 24  # rsync's exit status if files vanished while it ran; all others were sent
EXIT_DELETIONS_LEFT = 25  # rsync's exit status if only `--max-delete` has kept it from its end
TRIES_MAX = 5

EXAMPLE_CHARS_MAX = 60
_WILDCARD = re.compile(rb"[*?\[\n\r]")
_SPECIAL = re.compile(rb"[*?\[\\]")
# A line of a dry run. The separator lets a later rsync append flags.
ITEM_LINE = re.compile(rb"^(\*deleting *|[<ch.][fdLDS][^|\n]{9,})\|(.+)$", re.MULTILINE)
_OCTAL_ESC = re.compile(rb"\\#([0-3][0-7]{2})")
_MISSING_FILE = re.compile(rf"\({errno.ENOENT}\)$", re.MULTILINE)  # rsync ends an error with its number
_RSYNC_STATS = re.compile(
    r"Number of regular files transferred: (?P<files>[\d,.]+).*?"
    r"Total transferred file size: (?P<bytes>[\d,.]+) bytes",
    re.DOTALL,
)


class RsyncCopy(SyncResource):
    """A copy by rsync: up when no node that needs one is late."""

    @staticmethod
    def wall_clock() -> float:
        """Return the wall clock time, because the time stamps of copies are compared between nodes."""
        return time.time()

    @property
    def transfer_limit_s(self) -> float:
        return TRANSFER_LIMIT_S

    @property
    def target_kinds(self) -> tuple[str, ...]:
        raise NotImplementedError

    @property
    def backs_up_disk(self) -> bool:
        """Whether it copies from the service's file systems to a place in which the service never works."""
        if not self.is_backup or "src" not in self.options:
            return False
        file_systems = (each for each in self.context.service_resources() if each.group == "fs")
        mount_points = [str(each.options["mnt"]) for each in file_systems if each.options.get("mnt")]
        is_on_disk = all(is_below(source.rstrip("/"), mount_points) for source in self.options["src"])
        return is_on_disk and not is_below(self.options["dst"].rstrip("/"), mount_points)

    def targets(self, kind: str) -> tuple[str, ...]:
        return tuple(node for node in self._target_nodes((kind,)) if node != self.context.node)

    def _target_nodes(self, kinds: Sequence[str] = TARGET_KINDS) -> tuple[str, ...]:
        by_kind = {"nodes": self.context.nodes, "drpnodes": self.context.drpnodes}
        nodes: set[str] = set()
        for kind in kinds:
            if kind in self.target_kinds:
                nodes.update(by_kind[kind])
        return tuple(sorted(nodes))

    # -- status ---------------------------------------------------------------------------

    def status(self) -> Status:
        context = self.context
        target_nodes = self._target_nodes()
        peer_nodes = [node for node in target_nodes if node != context.node]
        if not peer_nodes:
            return self.report(Status.NA, "no destination nodes")
        if self.rest is not Status.UP:
            if context.node not in target_nodes:
                return self.report(Status.NA, "passive node not in sync destination nodes")
            if self._is_overdue(context.node):
                return self.report(Status.WARN, "passive node needs update")
            return Status.UP
        if context.node in context.drpnodes:
            return self.report(Status.NA, "service up on drp node, sync disabled")
        overdue_nodes = [node for node in peer_nodes if self._is_overdue(node)]
        if overdue_nodes:
            return self.report(Status.DOWN, f"{', '.join(overdue_nodes)} need update")
        return Status.UP

    def _is_overdue(self, node: str) -> bool:
        is_frequent = self.is_each_minute and node in self.context.nodes
        usual_min = synchronize.EACH_MINUTE_DELAY_MIN if is_frequent else synchronize.MAX_DELAY_MIN
        delay_min = self.options["sync_max_delay"] or usual_min
        return synchronize.is_late(self.last_sync_s(node), self.wall_clock(), delay_min)

    def has_missed(self, node: str) -> bool:
        """Tell whether the last copy to a node has failed. A later copy from that node settles it too."""
        name = synchronize.failure_name(node, self.context.svcname, self.rid)
        path = f"{self.context.var}/{name}"
        failed_s = _read_stamp(path)
        if failed_s is None:  # a note that cannot be read still reports a failure
            return os.access(path, os.F_OK)
        return failed_s >= (self.last_sync_s(node) or 0.0)

    def is_first_since_start(self, node: str) -> bool:
        started_s = started_at(self.context.runtime, self.context.svcname)
        return (self.last_sync_s(node) or 0.0) < started_s < math.inf

    def last_sync_s(self, node: str) -> float | None:
        name = synchronize.stamp_name(self.context.svcname, self.rid)
        return _read_stamp(f"{self.context.var}/sync/{node}/{name}")

    # -- schedule -------------------------------------------------------------------------

    def held_back(self) -> str:
        stamp_file = synchronize.last_sent_name(self.context.svcname, self.rid)
        last_sync_s = _read_stamp(f"{self.context.var}/{stamp_file}")
        schedule = synchronize.schedule_of(self.options)
        drp_nodes = self.targets("drpnodes")
        if self.is_each_minute and drp_nodes:  # the daemon copies to the nodes, and this is for the backup
            last_sync_s = min(self.last_sync_s(node) or 0.0 for node in drp_nodes)
        elif self.is_each_minute:
            schedule = synchronize.EACH_MINUTE
        return synchronize.held_back(schedule, self.wall_clock(), last_sync_s)

    def stamp(self) -> str:
        return synchronize.stamp_text(self.wall_clock())

    # -- a transfer -----------------------------------------------------------------------

    def run_on(
        self, peer: Peer, argv: Sequence[str], limit_s: float = remote.ANSWER_LIMIT_S
    ) -> CommandResult:
        """Run a program on another node; raises ActionError if ssh fails."""
        result = self.context.run(list(remote.ssh_argv(peer.node, argv)), limit_s)
        if result.status == remote.SSH_FAILED:
            raise ActionError(remote.reason_of(result.stderr, result.stdout, result.status))
        return result

    def rsync(
        self, options: Sequence[str], sources: Sequence[str], destination: str, accepted: Sequence[int] = ()
    ) -> CommandResult:
        """Run rsync with these additional options; raises ActionError unless its status is `accepted`."""
        argv = remote.rsync_argv((*FLAGS, *options), sources, destination)
        result, _ = _complete_pass(lambda: (self.context.run(argv, self.transfer_limit_s), b""))
        require_success(result, *accepted)
        return result

    def rsync_without(
        self,
        kept: Sequence[bytes],
        options: Sequence[str],
        sources: Sequence[str],
        destination: str,
        hidden: Sequence[bytes] = (),
        spared: Sequence[bytes] = (),
        deletions_max: int | None = None,
    ) -> CommandResult:
        """The same, but the `kept` files are neither sent nor deleted, and the `hidden` ones not sent.

        Nothing else is deleted in the `spared` directories, whose names are prefixes.
        """
        with tempfile.NamedTemporaryFile() as rules_file:
            rules_file.write(_filter_rules(b"-sr", kept))  # so also with --delete-excluded
            rules_file.write(_filter_rules(b"H", hidden) + _filter_rules(b"R", hidden))
            rules_file.write(b"".join(b"P /%b***\n" % _escaped(folder) for folder in spared))
            rules_file.flush()
            rules = [f"--filter=. {rules_file.name}"] if kept or hidden or spared else []
            if deletions_max is None or any(option.startswith("--max-delete") for option in options):
                return self.rsync([*rules, *options], sources, destination)
            limit = f"--max-delete={deletions_max}"
            return self.rsync([*rules, limit, *options], sources, destination, [EXIT_DELETIONS_LEFT])

    def files_not_older(self, options: Sequence[str], sources: Sequence[str], destination: str) -> set[bytes]:
        """Return the files of a peer that are missing here, or differ and are not older than ours."""
        differing = self.doomed_files([*FLAGS, *options, "--checksum"], sources, destination)
        deleting_nothing = [flag for flag in (*FLAGS, *options) if not flag.startswith("--del")]
        older = self.doomed_files([*deleting_nothing, "--update"], sources, destination)
        return set(differing).difference(older)

    def doomed_files(self, flags: Sequence[str], sources: Sequence[str], destination: str) -> list[bytes]:
        """Return the files that a copy with only these options would delete or replace on a peer."""
        itemized = self.dry_run([*flags, "--existing"], sources, destination)
        return [
            unescaped(name).rstrip(b"/")
            for change, name in ITEM_LINE.findall(itemized)
            if not change.startswith(b".")
        ]

    def dry_run(self, flags: Sequence[str], sources: Sequence[str], destination: str) -> bytes:
        args = [arg for arg in flags if arg not in ("-q", "--quiet")]
        args = [arg.replace("q", "") if re.fullmatch(r"-[a-zA-Z]+", arg) else arg for arg in args]
        args += ["--dry-run", "--out-format=%i|%n"]
        argv = remote.rsync_argv(args, sources, destination)
        run = partial(run_with_files, self.context, argv, b"", self.transfer_limit_s)
        result, itemized = _complete_pass(run)
        require_success(result)
        return itemized


def _complete_pass(run: Callable[[], tuple[CommandResult, bytes]]) -> tuple[CommandResult, bytes]:
    """Repeat a run of rsync in which a file has vanished just before its ACL or attributes were read.

    Rsync takes that for an I/O error, and then neither deletes nor lists what the other node must lose.
    """
    for _ in range(TRIES_MAX):
        result, output = run()
        if result.status != EXIT_PARTIAL or not _MISSING_FILE.search(result.stderr):
            break
    return result, output


def run_with_files(
    context: ResourceContext, argv: Sequence[str], given: bytes, limit_s: float
) -> tuple[CommandResult, bytes]:
    """Run a program, and return its whole output too: `run` cuts a long list, and decodes its names."""
    with tempfile.NamedTemporaryFile() as input_file, tempfile.NamedTemporaryFile() as output_file:
        input_file.write(given)
        input_file.flush()
        redirect = 'output=$1; shift; exec "$@" <"$0" >"$output"'
        result = context.run(["sh", "-c", redirect, input_file.name, output_file.name, *argv], limit_s)
        return result, output_file.read()


def _filter_rules(kind: bytes, names: Sequence[bytes]) -> bytes:
    """In a pattern without a wildcard, a backslash stands for itself."""
    return b"".join(
        b"%b /%b\n" % (kind, _escaped(name) if _WILDCARD.search(name) else name) for name in names
    )


def _escaped(name: bytes) -> bytes:
    return re.sub(rb"[\n\r]", b"?", _SPECIAL.sub(rb"\\\g<0>", name))


def unescaped(name: bytes) -> bytes:
    return _OCTAL_ESC.sub(lambda code: bytes([int(code[1], 8)]), name)


def files_text(names: Collection[bytes]) -> str:
    example = repr(min(names).decode(errors="replace")[-EXAMPLE_CHARS_MAX:])
    return f"{len(names)} files such as {example}" if len(names) > 1 else example


def require_success(result: CommandResult, *accepted: int) -> None:
    if result.status not in (0, EXIT_VANISHED, *accepted):
        raise ActionError(f"rsync: {remote.reason_of(result.stderr, result.stdout, result.status)}")


def transfer_summary(result: CommandResult) -> str:
    """Return a summary of rsync's statistics; "" if they cannot be read."""
    stats_match = _RSYNC_STATS.search(result.stdout)
    return f"{stats_match['files']} files, {stats_match['bytes']} bytes" if stats_match else ""


def _read_stamp(path: str) -> float | None:
    text = text_of(path)
    return synchronize.stamp_time(text) if text else None  # parsing needs a slow import

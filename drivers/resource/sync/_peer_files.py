"""Asks the other node what a copy needs apart from rsync. Its shell answers, so any release can receive.

Runs in: a child process of a sync action.
"""

import io
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.resource import ActionError, Peer, ResourceContext, remote, synchronize
from opensvc_hb.linux.storage.databases import HEAD_BYTES, Database, database_by_head
from opensvc_hb.linux.tracking.started_flag import is_started_flag

from ._listing import Head, Listing, Version, decode_head, decode_listing
from ._rsync import run_with_files

# Prints a line for each record, with its time and its first line, and one for each mount of the copy.
_RECORDS_SCRIPT = r"""set -e; echo; echo "top $(realpath -m "$1")"; shift
for record; do
    if test -f "$record"
    then printf 'record %s %s\n' "$(find "$record" -printf %T@)" "$(head -n 1 "$record")"
    else echo record; fi
done
awk '{ print "mount", $5 }' /proc/self/mountinfo
"""
# Reads file names, and describes each one that exists.
# It asks find, because the stat of older uutils drops the fraction of a second from a time.
_FILES_SCRIPT = r"""set -e; dst=$1; printf '\0'
describe='find "$@" -maxdepth 0 -printf "%y %C@ %s %T@ %p\0"'
if test -d "$dst"; then cd "$dst"; xargs -r -0 sh -c "$describe" sh 2>/dev/null || test $? = 123
elif test -e "$dst"; then find "$dst" -printf '%y %C@ %s %T@ '; head -z -n 1; fi
"""
# Reads file names, and gives them to a program.
_EACH_FILE_SCRIPT = r"""set -e; printf '\0'; test -d "$1" || exit 0; cd "$1"; shift; xargs -r -0 "$@" --"""
# The files reach the disk first. Otherwise, what a power cut takes would count as deleted by the service.
_STORE_SCRIPT = r"""set -e; file=$1; shift; mkdir -p "${file%/*}"; umask 077; cat >"$file.new"
for path; do test ! -e "$path" || sync -f "$path"; done
sync "$file.new"; mv "$file.new" "$file"; sync "${file%/*}"
"""
_ASIDE_SCRIPT = r"""set -e; dst=$1; umask 077; mkdir -p "${2%/*}"; new=$(mktemp -d "$2.XXX")
trap 'rm -rf "$new"' EXIT
if test -d "$dst"; then cd "$dst"; xargs -r -0 cp --archive --reflink=auto --parents -t "$new" --
else cp --archive "$dst" "$new"; fi
sync -f "$new"; trap - EXIT; echo; echo "$new"
"""
_SIDE_FILES_SCRIPT = r"""set -e; dst=$1; shift
for name; do
    if test -d "$dst"; then file=$dst/$name; else file=$dst; fi
    rm -f -- "$file-wal" "$file-journal" "$file-shm"
done
"""
# Prints a record, and then the digest and the name of each small file at or below some paths.
_DIGESTS_SCRIPT = r"""set -e; printf '\0'; test ! -f "$1" || cat "$1"; printf '\0'
test -d "$2" || exit 0; cd "$2"; shift 2
for path; do test ! -e "$path" || find "$path" -type f -size -1025k -exec sha256sum -z {} +; done
"""
_NAME_PREFIX = b"./"  # without it, find would take some names for options
_RECORD_LINE = re.compile(rb"^record(?: (\d+\.\d+) (.*))?$", re.MULTILINE)
_OCTAL_SIGN = re.compile(rb"\\([0-7]{3})")


class PeerRecords(NamedTuple):
    """What a node has noted of its copies."""

    equal_at: float  # when its last copy was received or begun, by its own clock; 0 without one
    stamp: str  # the stamp of that copy; "" without one
    was_sender: bool  # whether it has sent that copy
    last_copy_epoch: str  # the run that has ended with a copy of all its data; "" if there is none
    head: Head | None  # of its listing
    was_sending: bool  # whether it has begun a copy to this node that no listing describes
    is_started: bool  # whether it has begun a start of the service, and not finished a stop since
    mounts: list[str]  # the mount points of `dst` and below it


class PeerFile(NamedTuple):
    """A file or a link on the other node."""

    version: Version
    changed_at: float  # by that node's clock
    is_link: bool


def listing_name(svcname: str, rid: str) -> str:
    return f"sync/{synchronize.stamp_name(svcname, rid)}.listing"


class PeerFiles:
    """The copy of one section on one other node. Each method raises ActionError."""

    def __init__(self, context: ResourceContext, rid: str, peer: Peer, dst: str, limit_s: float) -> None:
        self._context = context
        self._rid = rid
        self.node = peer.node
        self._dst = dst
        self._top = peer.top
        self._limit_s = limit_s
        self._var = Path(peer.top, "var/lib/opensvc")
        self._listing_path = str(self._var / listing_name(context.svcname, rid))
        self._unknown = f"it is unknown which files only {peer.node} has"

    def records(self) -> PeerRecords:
        svcname = self._context.svcname
        # Beside an installed agent, the stamps are in its folder, and the record of a last copy is in ours.
        own_var = self._var.with_name(Path(self._context.var).name)
        paths = (
            self._var / f"sync/{self.node}/{synchronize.stamp_name(svcname, self._rid)}",
            self._var / synchronize.last_sent_name(svcname, self._rid),
            own_var / synchronize.last_copy_name(self.node, svcname),
            self._var / listing_name(svcname, self._rid),
            self._var / f"sync/{self._context.node}/{svcname}.{self._rid.replace('#', '.')}.sending",
            Path(self._top, "run", Path(self._context.runtime).name, f"{svcname}.started"),
        )
        answer = self.run(_RECORDS_SCRIPT, [self._dst, *map(str, paths)], b"", self._unknown)
        lines = list(_RECORD_LINE.finditer(answer))
        if len(lines) != len(paths):
            raise ActionError(f"{self._unknown}: its answer is incomplete")
        stamp, last_sent, last_copy_epoch, head, sending, flag = ((line[2] or b"") for line in lines)
        return PeerRecords(
            equal_at=float(lines[0][1] or 0.0),
            stamp=stamp.decode("ascii", "replace"),
            was_sender=bool(stamp) and stamp == last_sent,
            last_copy_epoch=last_copy_epoch.decode("ascii", "replace"),
            head=decode_head(head),
            was_sending=bool(sending),
            is_started=is_started_flag(flag.decode("ascii", "replace")),
            mounts=_mounts_in(answer),
        )

    def describe(self, names: Sequence[bytes]) -> dict[bytes, PeerFile]:
        if not names:
            return {}
        answer = self.run(_FILES_SCRIPT, [self._dst], name_list(names), self._unknown)
        files = {}
        for entry in answer.split(b"\0")[1:-1]:
            kind, changed_at, size, mtime, name = entry.split(b" ", 4)
            seconds, _, fraction = mtime.partition(b".")
            version = Version(int(size), int(seconds) * 10**9 + int(fraction[:9].ljust(9, b"0")))
            if kind in (b"f", b"l"):
                files[name.removeprefix(_NAME_PREFIX)] = PeerFile(version, float(changed_at), kind == b"l")
        return files

    def digests(self, names: Sequence[bytes]) -> dict[bytes, bytes]:
        lines = self._run_on_files(("sha256sum", "-z"), names).split(b"\0")
        return {name: line.partition(b" ")[0] for name, line in zip(names, lines)}

    def databases(self, files: Mapping[bytes, PeerFile]) -> dict[bytes, Database]:
        names = [
            name for name, file in files.items() if file.version.size_bytes >= HEAD_BYTES and not file.is_link
        ]
        answer = io.BytesIO(self._run_on_files(("head", "-qc", str(HEAD_BYTES)), names))
        heads = {name: answer.read(HEAD_BYTES) for name in names}
        kinds = {name: database_by_head(name, heads.get(name, b"")) for name in files}
        return {name: kind for name, kind in kinds.items() if kind is not None}

    def _run_on_files(self, argv: Sequence[str], names: Sequence[bytes]) -> bytes:
        if not names:
            return b""
        answer = self.run(_EACH_FILE_SCRIPT, [self._dst, *argv], name_list(names), self._unknown)
        return answer.partition(b"\0")[2]

    def own_file_versions(self, names: Sequence[str]) -> tuple[bytes, dict[str, str]]:
        """Return that node's record of what was last equal, and the digests of names in its etc/opensvc."""
        record_path = self._var / f"hb/last-equal/{self._context.node}.json"
        arguments = [str(record_path), f"{self._dst}etc/opensvc", *names]
        _banner, record, *lines, _end = self.run(_DIGESTS_SCRIPT, arguments, b"", self._unknown).split(b"\0")
        return record, {name: digest for digest, name in (os.fsdecode(line).split("  ", 1) for line in lines)}

    def listing(self) -> Listing | None:
        return decode_listing(self.run('cat "$1"', [self._listing_path], b"", self._unknown))

    def store(self, listing: Listing) -> None:
        paths = [self._listing_path, self._dst, *listing.head.mounts.get(self.node, ())]
        self.run(_STORE_SCRIPT, paths, listing.encode(), "the list of the copied files cannot be stored")

    def share_record(self, name: str, content: bytes) -> None:
        """Give that node one of our records about it, as its record about this node."""
        path = self._var / "sync" / self._context.node / name
        self.run(_STORE_SCRIPT, [str(path)], content, f"{path} cannot be written")

    def set_aside(self, names: Iterable[bytes], folder: str) -> str:
        """Copy all of these files into a new directory whose path begins with `folder`; return that path."""
        failure = f"its own files cannot be kept in {folder}"
        answer = self.run(_ASIDE_SCRIPT, [self._dst, folder], name_list(names), failure)
        return os.fsdecode(answer.splitlines()[-1])

    def remove_side_files(self, databases: Sequence[bytes]) -> None:
        arguments = [self._dst, *map(os.fsdecode, databases)]
        self.run(_SIDE_FILES_SCRIPT, arguments, b"", "the old journal of a database cannot be removed")

    def run(self, script: str, arguments: Sequence[str], given: bytes, failure: str) -> bytes:
        argv = remote.ssh_argv(self.node, ("env", "LC_ALL=C", "sh", "-c", script, "copy", *arguments))
        result, answer = run_with_files(self._context, argv, given, self._limit_s)
        if result.status != 0:
            raise ActionError(f"{failure}: {remote.reason_of(result.stderr, status=result.status)}")
        return answer


def name_list(names: Iterable[bytes]) -> bytes:
    return b"".join(_NAME_PREFIX + name + b"\0" for name in names)


def _mounts_in(answer: bytes) -> list[str]:
    top = re.findall(rb"(?m)^top (.*)$", answer)[-1]
    mounts = set()
    for text in re.findall(rb"(?m)^mount (.*)$", answer):
        path = _OCTAL_SIGN.sub(lambda code: bytes([int(code[1], 8)]), text)
        if (path + b"/").startswith(top + b"/"):
            mounts.add(os.fsdecode(path))
    return sorted(mounts)

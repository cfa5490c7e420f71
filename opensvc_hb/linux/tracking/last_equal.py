"""Tells which node has changed a file or an image since both had the same one.

Each node keeps a record for each peer. A record names only versions that both nodes have had. So an outdated
record causes a question, and never the loss of a version that only one node has written.

A file's name is its path, relative if it lies in `etc/opensvc`. Called by the comparison, `hbmgr sync` and
the copy of a service's own files.
"""

import contextlib
import enum
import hashlib
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from opensvc_hb.errors import HbError
from opensvc_hb.linux.locks import locked
from opensvc_hb.linux.safe_paths import open_regular
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.json_records import from_json, to_json
from opensvc_hb.node.paths import Root

MISSING = ""  # the version of a file or an image that does not exist
SMALL_BYTES_MAX = 1 << 20  # the comparison reads only so much of a file
_LOCK_WAIT_S = 5.0
_LOCK_POLL_S = 0.05


class Newer(enum.Enum):
    """Which of two different versions is the later one."""

    SOURCE = "source"
    RECEIVER = "receiver"
    UNKNOWN = "unknown"  # both nodes have changed theirs, or nothing shows the order


@dataclass(frozen=True)
class LastEqual:
    """What two nodes last had in common."""

    versions: Mapping[str, str] = field(default_factory=dict)  # a file's digest or an image's ID, by name
    trees: tuple[str, ...] = ()  # the directories that had no file but those in `versions`


_DAMAGED = LastEqual(trees=("/",))  # each file counts as changed until it is equal again


def has_changed(records: Sequence[LastEqual], name: str, version: str) -> bool | None:
    """Tell whether a version is other than the last common one; None if no record knows the name."""
    common = [record.versions[name] for record in records if name in record.versions]
    if common:
        return version not in common
    if any(is_below(name, record.trees) for record in records):
        return version != MISSING
    return None


def is_of_new_node(has_never_run: bool, own_record: LastEqual, name: str) -> bool:
    """Tell whether a version came with this node, and not from the service; it is never the newer one."""
    return has_never_run and has_changed([own_record], name, MISSING) is None


def newer_of(
    source_has_changed: bool | None,
    receiver_has_changed: bool | None,
    source_written_ns: int | None,
    receiver_written_ns: int | None,
) -> Newer:
    """Decide between two different versions. Their times count only where no record does. Pure."""
    if receiver_has_changed is not None:
        if receiver_has_changed == source_has_changed:
            return Newer.UNKNOWN
        return Newer.RECEIVER if receiver_has_changed else Newer.SOURCE
    if source_has_changed is False:
        return Newer.RECEIVER
    if source_written_ns is None or receiver_written_ns is None or source_written_ns == receiver_written_ns:
        return Newer.UNKNOWN
    return Newer.SOURCE if receiver_written_ns < source_written_ns else Newer.RECEIVER


def file_name(etc: Path, path: Path) -> str:
    """Return the name by which each node finds its own version of a path; `etc` has no links."""
    return str(path.relative_to(etc) if etc in path.parents else path)


def image_name(engine: str, name: str) -> str:
    return f"{engine} image {name}"


def link_version(target: str) -> str:
    return f"link to {target}"


def small_file_versions(etc: Path, paths: Iterable[Path]) -> dict[str, str]:
    """Return the versions of links and small files, by name. Other paths are left out."""
    versions = {}
    for path in paths:
        with contextlib.suppress(OSError):
            if path.is_symlink():
                versions[file_name(etc, path)] = link_version(str(path.readlink()))
                continue
            with open_regular(path) as file:
                size_bytes = os.fstat(file.fileno()).st_size
                if size_bytes <= SMALL_BYTES_MAX:
                    versions[file_name(etc, path)] = hashlib.sha256(file.read(size_bytes)).hexdigest()
    return versions


def _record_path(root: Root, peer: str) -> Path:
    return root.var / "hb/last-equal" / f"{peer}.json"


def read_last_equal(root: Root, peer: str) -> LastEqual:
    try:
        return decode_last_equal(_record_path(root, peer).read_bytes())
    except FileNotFoundError:
        return LastEqual()
    except OSError:
        return _DAMAGED


def decode_last_equal(content: bytes) -> LastEqual:
    try:
        return from_json(LastEqual, content)
    except ValueError:
        return _DAMAGED


def remember(root: Root, peer: str, equal: LastEqual) -> None:
    """Add what is equal now to the record; raises HbError and OSError."""
    path = _record_path(root, peer)
    with locked(f"{root.locks}/hb.last-equal", _LOCK_WAIT_S, _LOCK_POLL_S) as is_locked:
        if not is_locked:
            raise HbError(f"another process has been writing {path} for {_LOCK_WAIT_S:g} s")
        former = read_last_equal(root, peer)
        versions = dict(equal.versions)
        for name in former.versions.keys() - versions.keys():
            is_gone_on_both = is_below(name, equal.trees) and not os.path.lexists(root.etc / name)
            if not is_gone_on_both:
                versions[name] = former.versions[name]
        record = LastEqual(versions, tuple(sorted({*former.trees, *equal.trees})))
        if record != former:
            path.parent.mkdir(0o700, parents=True, exist_ok=True)
            replace_file(path, to_json(record).encode())


def compare_with_peer(
    top: Path, peer: str, their_record: bytes, theirs: Mapping[str, str]
) -> dict[str, Newer]:
    """Record the equal files, and judge each other one that a record knows. This node is the source.

    `top` is this node's root directory. `theirs` has the peer's versions, by name.
    """
    root = Root(top)
    records = [read_last_equal(root, peer), decode_last_equal(their_record) if their_record else LastEqual()]
    ours = {name: MISSING for name in theirs if not os.path.lexists(root.etc / name)}
    ours.update(small_file_versions(root.etc, (root.etc / name for name in theirs)))
    equal = {name: version for name, version in ours.items() if version == theirs[name]}
    with contextlib.suppress(HbError, OSError):  # an outdated record loses nothing
        remember(root, peer, LastEqual(equal))
    verdicts = {}
    for name in ours.keys() - equal.keys():
        have_they_changed = has_changed(records, name, theirs[name])
        if have_they_changed is not None:
            verdicts[name] = newer_of(has_changed(records, name, ours[name]), have_they_changed, None, None)
    return verdicts

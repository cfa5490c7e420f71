"""Lists the files that the last copy has left on its receiver. Sender and receiver each keep the listing.

So after a takeover each node's changes are known without a clock: a file's size and time are only compared
for equality. The file has one line of JSON, and then the compressed entries.
"""

from __future__ import annotations

import hashlib
import json
import zlib
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from opensvc_hb.linux.storage.databases import Database


class Version(NamedTuple):
    """One state of a file. Rsync keeps both values."""

    size_bytes: int
    mtime_ns: int


class Head(NamedTuple):
    """The part of a listing that each copy asks the other node for."""

    counts: Mapping[str, int]  # by `SENDER RECEIVER`, the number of the copies that have led to this one
    mounts: Mapping[str, Sequence[str]]  # by node, the mount points of the copied data
    digest: str = ""  # of the entries

    def follows(self, other: Head) -> bool:
        """Tell whether this copy is the other one, or has been made from its data."""
        return all(self.counts.get(route, 0) >= count for route, count in other.counts.items())


NO_HEAD = Head({}, {})


class Listing(NamedTuple):
    """The files and links of one copy, by the names that rsync gives them."""

    head: Head
    versions: Mapping[bytes, Version]
    databases: Mapping[bytes, Database]

    def entries(self) -> bytes:
        entries = bytearray()
        for name, version in sorted(self.versions.items()):
            kind = self.databases[name].value.encode() if name in self.databases else b""
            entries += b"%d %d %b %b\0" % (version.size_bytes, version.mtime_ns, kind, name)
        return bytes(entries)

    def digest(self) -> str:
        return hashlib.sha256(self.entries()).hexdigest()

    def encode(self) -> bytes:
        return json.dumps(self.head._asdict()).encode() + b"\n" + zlib.compress(self.entries(), 1)


NO_FILES = Listing(NO_HEAD, {}, {})


def decode_head(line: bytes) -> Head | None:
    try:
        fields = json.loads(line)
        counts = {route: int(count) for route, count in fields["counts"].items()}
        mounts = {node: list(map(str, paths)) for node, paths in fields["mounts"].items()}
        return Head(counts, mounts, str(fields["digest"]))
    except (ValueError, LookupError, TypeError, AttributeError):
        return None


def decode_listing(content: bytes) -> Listing | None:
    """Return None for an empty or damaged file."""
    line, _, compressed = content.partition(b"\n")
    head = decode_head(line)
    versions = {}
    databases = {}
    try:
        for entry in zlib.decompress(compressed).split(b"\0")[:-1]:
            size, mtime, kind, name = entry.split(b" ", 3)
            versions[name] = Version(int(size), int(mtime))
            if kind:
                databases[name] = Database(kind.decode())
    except (ValueError, zlib.error):
        return None
    return None if head is None else Listing(head, versions, databases)


def common_versions(ours: Listing, theirs: Listing) -> Mapping[bytes, Version]:
    if ours.head.follows(theirs.head):
        return theirs.versions
    if theirs.head.follows(ours.head):
        return ours.versions
    return dict(ours.versions.items() & theirs.versions.items())


def next_counts(heads: Sequence[Head], sender: str, receiver: str) -> dict[str, int]:
    """Return the counts of a copy that follows all of these."""
    own_route = f"{sender} {receiver}"
    counts = {own_route: 0}
    for head in heads:
        for route, count in head.counts.items():
            counts[route] = max(count, counts.get(route, 0))
    counts[own_route] += 1
    return counts

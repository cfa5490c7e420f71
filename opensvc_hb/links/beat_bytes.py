"""The byte format of a heartbeat's head, in plaintext.

A beat has two halves: the
*head* (everything but the table; a steady beat is a head alone), here, and the *table*
(`table_bytes`).

Pure, and independent of keys, datagrams and slots; called by `codec_native` only. Decoding
raises `MalformedError` for invalid bytes; `codec_native` turns it into a value.

Numbers are big-endian. A text is its length (1 byte) and UTF-8.

A release ignores unknown flags, but refuses any byte after the head. Therefore new data that is longer than a
flag is encoded as a `Hearing` of a node with an impossible name: `_KEYS`.
"""

from __future__ import annotations

import math
import struct
from typing import Any, Dict, Tuple

from opensvc_hb.core.messages import Beat, Hearing, LinkHeard
from opensvc_hb.core.records import replace

NODE_NAME_MAX_BYTES = 127

_HEAD = struct.Struct("!QQddB")
_HEARING = struct.Struct("!QQ")
_LINK_HEARD = struct.Struct("!IQ")
# The flags that are fields of `Beat`.
_FLAGS = {"left": 0x01, "knows_wishes": 0x02, "ails": 0x04, "calls": 0x08, "warns": 0x10, "looks": 0x80}
_TAKEN = 0x20
_UNSEEN = 0x40  # set if true of any listed peer; the flag above, if true of all
# A name that no node can have. If the two flags differ between the listed peers, an ack with this name has
# one bit for each peer, the first peer's lowest: `lease_acquired` in its incarnation, `slot_unreadable` in
# its sequence. An older release reads only the flags, which err on the safe side.
_LEASES = "  "
# Another impossible name. This ack carries `Beat.key_fingerprints` in its incarnation and sequence (padded
# with zeros), `Beat.mac_addresses` as its digest, and `Beat.sent_at`, in milliseconds, in its only link.
_KEYS = " "


class MalformedError(ValueError):
    """The bytes cannot be decoded, whether or not they are authentic."""


def encode_head(beat: Beat, opens: bytes = b"") -> bytes:
    """Encode a heartbeat without its table, and without its sender, which is sent unencrypted."""
    leases = _of_leases(beat)
    has_keys = bool(opens or beat.cards or beat.at)
    flags = sum(bit for name, bit in _FLAGS.items() if getattr(beat, name))
    flags |= _TAKEN if beat.hearings and all(hearing.taken for hearing in beat.hearings) else 0
    flags |= _UNSEEN if any(hearing.unseen for hearing in beat.hearings) else 0
    parts = [
        _HEAD.pack(beat.incarnation, beat.sequence, beat.longest_timeout_s, beat.restarting_for_s, flags),
        _short(beat.table_digest),
        _short(beat.config_digest),
        bytes([len(beat.hearings) + bool(leases) + has_keys]),
    ]
    for hearing in beat.hearings:
        parts.append(_short(hearing.node.encode()))
        parts.append(_HEARING.pack(hearing.incarnation, hearing.sequence))
        parts.append(_short(hearing.table_digest))
        parts.append(bytes([len(hearing.links)]))
        parts.extend(_LINK_HEARD.pack(link.tag, link.sequence) for link in hearing.links)
    if leases:
        parts += [_short(_LEASES.encode()), leases, _short(b""), b"\0"]
    if has_keys:
        at = b"\1" + _LINK_HEARD.pack(0, round(beat.at * 1000)) if beat.at else b"\0"
        parts += [_short(_KEYS.encode()), opens.ljust(_HEARING.size, b"\0"), _short(beat.cards), at]
    return b"".join(parts)


def hearing_bytes(hearing: Hearing) -> int:
    """Return the size of an encoded `Hearing`, in bytes."""
    texts = 3 + len(hearing.node.encode()) + len(hearing.table_digest)
    return texts + _HEARING.size + _LINK_HEARD.size * len(hearing.links)


def _of_leases(beat: Beat) -> bytes:
    """Encode the lease flags `taken` and `unseen` of each peer; b"" if all peers have the same flags."""
    if len({(hearing.taken, hearing.unseen) for hearing in beat.hearings}) < 2:
        return b""
    had = sum(hearing.taken << at for at, hearing in enumerate(beat.hearings))
    unseen = sum(hearing.unseen << at for at, hearing in enumerate(beat.hearings))
    return _HEARING.pack(had, unseen)


def decode_head(data: bytes, sender: str) -> Beat:
    """Return the beat without its table."""
    reader = _Reader(data)
    incarnation, sequence, longest_timeout_s, restarting_for_s, flags = reader.unpack(_HEAD)
    for seconds in (longest_timeout_s, restarting_for_s):
        if not math.isfinite(seconds) or seconds < 0:
            raise MalformedError("a duration is not a number of seconds")
    table_digest = reader.short()
    config_digest = reader.short()
    hearings, leases, opens, cards, at = [], None, b"", b"", 0.0
    for _ in range(reader.byte()):
        node = text_of(reader.short(), NODE_NAME_MAX_BYTES)
        heard_incarnation, heard_sequence = reader.unpack(_HEARING)
        heard_digest = reader.short()
        links = tuple(LinkHeard(*reader.unpack(_LINK_HEARD)) for _ in range(reader.byte()))
        of_leases = (bool(flags & _TAKEN), bool(flags & _UNSEEN))
        if node == _KEYS:
            opens, cards = _HEARING.pack(heard_incarnation, heard_sequence), heard_digest
            at = links[0].sequence / 1000 if links else 0.0
        elif node == _LEASES:
            leases = heard_incarnation, heard_sequence
        else:
            hearings.append(Hearing(node, heard_incarnation, heard_sequence, heard_digest, links, *of_leases))
    if reader.at != len(data):
        raise MalformedError("bytes are left behind the head")
    if leases is not None:
        had, unseen = ([bool(bits >> at & 1) for at in range(len(hearings))] for bits in leases)
        hearings = [replace(hearing, taken=t, unseen=u) for hearing, t, u in zip(hearings, had, unseen)]
    told: Dict[str, Any] = {name: bool(flags & bit) for name, bit in _FLAGS.items()}
    return Beat(
        sender=sender,
        incarnation=incarnation,
        sequence=sequence,
        table_digest=table_digest,
        table=None,
        hearings=tuple(hearings),
        config_digest=config_digest,
        longest_timeout_s=longest_timeout_s,
        restarting_for_s=restarting_for_s,
        opens=opens,
        cards=cards,
        at=at,
        **told,
    )


class _Reader:
    """Reads bytes in sequence; raises `MalformedError` if they end too early."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self.at = 0

    def take(self, count: int) -> bytes:
        end = self.at + count
        if end > len(self._data):
            raise MalformedError("the bytes end too early")
        taken = self._data[self.at : end]
        self.at = end
        return taken

    def byte(self) -> int:
        return self.take(1)[0]

    def short(self) -> bytes:
        return self.take(self.byte())

    def unpack(self, form: struct.Struct) -> Tuple[int, ...]:
        """Unpack the next numbers of a beat."""
        return form.unpack(self.take(form.size))


def _short(data: bytes) -> bytes:
    assert len(data) < 256, "names and digests are short"
    return bytes([len(data)]) + data


def text_of(data: bytes, bytes_max: int) -> str:
    """Decode a name; raises `MalformedError` if it is empty, too long, or not UTF-8."""
    if not 1 <= len(data) <= bytes_max:
        raise MalformedError(f"a name has {len(data)} bytes, 1 to {bytes_max} are allowed")
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise MalformedError("a name is not UTF-8") from None

"""The byte format of a heartbeat's head, in plaintext.

The head is everything but the table (`table`); a steady beat is a head alone.

Pure, and independent of keys, datagrams and slots; called by `codec` only. Decoding
raises `MalformedError` for invalid bytes; `codec` turns it into a value.

Numbers are big-endian. A text is its length (1 byte) and UTF-8.

A release ignores unknown flags, but refuses any byte after the head. Therefore new data that is longer than a
flag is encoded as a `Ack` of a node with an impossible name: `_EXTRAS_NODE`.
"""

import functools
import math
import struct
from collections.abc import Sequence
from typing import Any

from opensvc_hb.core.model.messages import Ack, Beat, FenceTurn, LinkAck, Pledge
from opensvc_hb.core.model.replace import replace

NODE_NAME_MAX_BYTES = 127

_HEAD_FMT = struct.Struct("!QQddB")
_ACK = struct.Struct("!QQ")
_LINK_ACK_STRUCT = struct.Struct("!IQ")
LINK_ACK_BYTES = _LINK_ACK_STRUCT.size
# The bit in the header's flags byte for each boolean field of `Beat`.
_FLAG_BY_FIELD = {
    "left": 0x01,
    "node_degraded": 0x04,
    "is_name_query": 0x08,
    "sees_duplicate": 0x10,
    "partial": 0x80,
}
# These two are always set. They tell release 0.9.0 that we obey targets, and read `Ack.is_waived`.
_FIXED_FLAG = 0x02
_FIXED_EXTRA_FLAG = 0x04
_LEASE_ACQUIRED_FLAG = 0x20
_SLOT_UNREADABLE_FLAG = 0x40  # set if true for any listed peer; the flag above needs all peers
# An impossible node name that marks a pseudo acknowledgement. It is sent if the two flags above differ
# between the peers, and has one bit per peer (the first peer lowest): `lease_acquired` in its incarnation
# field, `slot_unreadable` in its sequence field.
_LEASE_BITS_PSEUDO_NODE = "  "
# Another impossible name. Its pseudo acknowledgement carries `Beat.key_fingerprints` (zero-padded) as
# incarnation and sequence, `Beat.macs` as digest, and `Beat.sent_at` in milliseconds in its first link.
_EXTRAS_NODE = " "
# The flags byte is full. Further flags are in the tag of that first link.
_EXTRA_FLAG_BY_FIELD = {
    "hears_nobody": 0x01,
    "has_lost_slot": 0x02,
    "is_restored": 0x08,
}
# A further link with this tag carries `Beat.fence_turn` as its sequence: the length in milliseconds, followed
# by the bits of the position.
_FENCE_TURN_TAG = 1
_POSITION_BITS = 16
_RUN_TIME_TAG = 2  # a further link with this tag carries `Beat.run_time_s` as its sequence
# A further link is a note on one acknowledgement if the first byte of its tag is one of these kinds. The next
# byte is the index of the acknowledgement. For a pledge, the rest has its seconds.
_NOTE_TAG = struct.Struct("!BBH")
_WAIVER_NOTE = 1
_PLEDGE_NOTE = 2
_RUN_TIME_NOTE = 3


class MalformedError(ValueError):
    """The bytes cannot be decoded, whether or not they are authentic."""


def encode_head(beat: Beat, keys: bytes = b"") -> bytes:
    """Encode a heartbeat without its table, and without its sender, which is sent unencrypted."""
    lease_bits = _encode_lease_bits(beat)
    extra_links = _extra_links(beat)
    flags = _FIXED_FLAG | sum(bit for name, bit in _FLAG_BY_FIELD.items() if getattr(beat, name))
    flags |= _LEASE_ACQUIRED_FLAG if beat.acks and all(ack.lease_acquired for ack in beat.acks) else 0
    flags |= _SLOT_UNREADABLE_FLAG if any(ack.slot_unreadable for ack in beat.acks) else 0
    chunks = [
        _HEAD_FMT.pack(beat.incarnation, beat.sequence, beat.longest_timeout_s, beat.restarting_for_s, flags),
        _with_len(beat.table_digest),
        _with_len(beat.config_digest),
        bytes([len(beat.acks) + bool(lease_bits) + 1]),
    ]
    for ack in beat.acks:
        chunks.append(_with_len(ack.node.encode()))
        chunks.append(_ACK.pack(ack.incarnation, ack.sequence))
        chunks.append(_with_len(ack.table_digest))
        chunks.append(bytes([len(ack.links)]))
        chunks.extend(_LINK_ACK_STRUCT.pack(link.tag, link.sequence) for link in ack.links)
    if lease_bits:
        chunks += [_with_len(_LEASE_BITS_PSEUDO_NODE.encode()), lease_bits, _with_len(b""), b"\0"]
    chunks += [_with_len(_EXTRAS_NODE.encode()), keys.ljust(_ACK.size, b"\0"), _with_len(beat.macs)]
    chunks.append(bytes([len(extra_links)]))
    chunks.extend(_LINK_ACK_STRUCT.pack(link.tag, link.sequence) for link in extra_links)
    return b"".join(chunks)


def _extra_links(beat: Beat) -> list[LinkAck]:
    flags = _FIXED_EXTRA_FLAG | sum(bit for name, bit in _EXTRA_FLAG_BY_FIELD.items() if getattr(beat, name))
    further = []
    if beat.fence_turn is not None:
        length_ms = round(beat.fence_turn.length_s * 1000)
        further.append(LinkAck(_FENCE_TURN_TAG, length_ms << _POSITION_BITS | beat.fence_turn.position))
    if beat.run_time_s:
        further.append(LinkAck(_RUN_TIME_TAG, beat.run_time_s))
    for index, ack in enumerate(beat.acks):
        further += _notes_on(ack, index)
    return [LinkAck(flags, round(beat.sent_at * 1000)), *further]


def _notes_on(ack: Ack, index: int) -> list[LinkAck]:
    def tag(kind: int, seconds: int) -> int:
        return int.from_bytes(_NOTE_TAG.pack(kind, index, seconds), "big")

    notes = [LinkAck(tag(_WAIVER_NOTE, 0), 0)] if ack.is_waived else []
    if ack.pledge is not None:
        notes.append(LinkAck(tag(_PLEDGE_NOTE, ack.pledge.within_s), ack.pledge.sequence))
    if ack.run_time_s:
        notes.append(LinkAck(tag(_RUN_TIME_NOTE, 0), ack.run_time_s))
    return notes


def _with_notes(acks: Sequence[Ack], extra_links: Sequence[LinkAck]) -> tuple[Ack, ...]:
    noted = list(acks)
    for link in extra_links[1:]:
        kind, index, seconds = _NOTE_TAG.unpack(link.tag.to_bytes(_NOTE_TAG.size, "big"))
        if kind in (_WAIVER_NOTE, _PLEDGE_NOTE, _RUN_TIME_NOTE) and index >= len(noted):
            raise MalformedError("a note belongs to no acknowledgement")
        if kind == _WAIVER_NOTE:
            noted[index] = replace(noted[index], is_waived=True)
        elif kind == _PLEDGE_NOTE:
            noted[index] = replace(noted[index], pledge=Pledge(link.sequence, seconds))
        elif kind == _RUN_TIME_NOTE:
            noted[index] = replace(noted[index], run_time_s=link.sequence)
    return tuple(noted)


def _decode_fence_turn(extra_links: Sequence[LinkAck]) -> FenceTurn | None:
    for link in extra_links[1:]:
        if link.tag == _FENCE_TURN_TAG:
            length_ms, position = divmod(link.sequence, 1 << _POSITION_BITS)
            return FenceTurn(position, length_ms / 1000)
    return None


def ack_size(ack: Ack) -> int:
    """Return the size of an encoded `Ack`, in bytes."""
    variable_bytes = 3 + len(ack.node.encode()) + len(ack.table_digest)
    return variable_bytes + _ACK.size + _LINK_ACK_STRUCT.size * (len(ack.links) + len(_notes_on(ack, 0)))


def _encode_lease_bits(beat: Beat) -> bytes:
    """Encode `lease_acquired` and `slot_unreadable` of each peer as bits; b"" if all peers are alike."""
    if len({(ack.lease_acquired, ack.slot_unreadable) for ack in beat.acks}) < 2:
        return b""
    acquired_bits = sum(ack.lease_acquired << index for index, ack in enumerate(beat.acks))
    unreadable_bits = sum(ack.slot_unreadable << index for index, ack in enumerate(beat.acks))
    return _ACK.pack(acquired_bits, unreadable_bits)


@functools.lru_cache(maxsize=16)  # each link brings the same head
def decode_head(raw_bytes: bytes, sender: str) -> Beat:
    """Return the beat without its table."""
    reader = _ByteReader(raw_bytes)
    incarnation, sequence, longest_timeout_s, restarting_for_s, flags = reader.unpack(_HEAD_FMT)
    for duration_s in (longest_timeout_s, restarting_for_s):
        if not math.isfinite(duration_s) or duration_s < 0:
            raise MalformedError("a duration is not a number of seconds")
    table_digest = reader.read_prefixed()
    config_digest = reader.read_prefixed()
    acks = []
    lease_bits = None
    fingerprints = b""
    macs = b""
    extra_links: tuple[LinkAck, ...] = ()
    for _ in range(reader.read_byte()):
        node = decode_name(reader.read_prefixed(), NODE_NAME_MAX_BYTES)
        ack_incarnation, ack_sequence = reader.unpack(_ACK)
        ack_digest = reader.read_prefixed()
        link_acks = tuple(LinkAck(*reader.unpack(_LINK_ACK_STRUCT)) for _ in range(reader.read_byte()))
        lease_flags = (bool(flags & _LEASE_ACQUIRED_FLAG), bool(flags & _SLOT_UNREADABLE_FLAG))
        if node == _EXTRAS_NODE:
            fingerprints = _ACK.pack(ack_incarnation, ack_sequence)
            macs = ack_digest
            extra_links = link_acks
        elif node == _LEASE_BITS_PSEUDO_NODE:
            lease_bits = ack_incarnation, ack_sequence
        else:
            acks.append(Ack(node, ack_incarnation, ack_sequence, ack_digest, link_acks, *lease_flags))
    if reader.offset != len(raw_bytes):
        raise MalformedError("bytes are left after the head")
    if lease_bits is not None:
        acquired_bits, unreadable_bits = lease_bits
        for index, ack in enumerate(acks):
            is_acquired = bool(acquired_bits >> index & 1)
            is_unreadable = bool(unreadable_bits >> index & 1)
            acks[index] = replace(ack, lease_acquired=is_acquired, slot_unreadable=is_unreadable)
    flag_fields: dict[str, Any] = {name: bool(flags & bit) for name, bit in _FLAG_BY_FIELD.items()}
    first_extra = extra_links[0] if extra_links else LinkAck(0, 0)
    flag_fields.update({name: bool(first_extra.tag & bit) for name, bit in _EXTRA_FLAG_BY_FIELD.items()})
    return Beat(
        sender=sender,
        incarnation=incarnation,
        sequence=sequence,
        table_digest=table_digest,
        table=None,
        acks=_with_notes(acks, extra_links),
        config_digest=config_digest,
        longest_timeout_s=longest_timeout_s,
        restarting_for_s=restarting_for_s,
        key_fingerprints=fingerprints,
        macs=macs,
        sent_at=first_extra.sequence / 1000,
        fence_turn=_decode_fence_turn(extra_links),
        run_time_s=next((link.sequence for link in extra_links[1:] if link.tag == _RUN_TIME_TAG), 0),
        **flag_fields,
    )


class _ByteReader:
    """Reads bytes in sequence; raises `MalformedError` if they end too early."""

    def __init__(self, raw_bytes: bytes) -> None:
        self._raw_bytes = raw_bytes
        self.offset = 0

    def take(self, byte_count: int) -> bytes:
        end_offset = self.offset + byte_count
        if end_offset > len(self._raw_bytes):
            raise MalformedError("the bytes end too early")
        chunk = self._raw_bytes[self.offset : end_offset]
        self.offset = end_offset
        return chunk

    def read_byte(self) -> int:
        return self.take(1)[0]

    def read_prefixed(self) -> bytes:
        return self.take(self.read_byte())

    def unpack(self, layout: struct.Struct) -> tuple[int, ...]:
        return layout.unpack(self.take(layout.size))


def _with_len(raw_bytes: bytes) -> bytes:
    assert len(raw_bytes) < 256, "names and digests are short"
    return bytes([len(raw_bytes)]) + raw_bytes


def decode_name(raw_bytes: bytes, bytes_max: int) -> str:
    """Decode a name; raises `MalformedError` if it is empty, too long, or not UTF-8."""
    if not 1 <= len(raw_bytes) <= bytes_max:
        raise MalformedError(f"a name has {len(raw_bytes)} bytes, 1 to {bytes_max} are allowed")
    try:
        return raw_bytes.decode()
    except UnicodeDecodeError:
        raise MalformedError("a name is not UTF-8") from None

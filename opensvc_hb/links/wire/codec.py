"""The native codec: encodes heartbeats as encrypted datagrams, and decodes or rejects datagrams.

Answers: may we believe these bytes, and what do they say? Any bytes give a `Beat`, a
`PartialTable` or a `Rejected`; nothing a peer or a stranger sends raises.

A datagram, version 1, numbers big-endian:

    clear     magic "OSHB" (4), version (1), length of the sender's name (1), key id (2),
              cluster tag (8), link tag (4), session (16), counter (8), sender's name
    sealed    length of the head (2), head; with a table also: the table's compressed
              length (4), where this piece of it starts (4), the piece
    (AES-256-GCM: the clear part is associated data, 16 bytes of tag at the end)

The sealing key is derived (HKDF-SHA256) from the cluster's key for one cluster, sender, link and session; a
session is 16 random bytes of one `Sealer`, whose counter is the nonce: two nodes, two links, two lives of a
daemon, or a reinstalled node never use a nonce twice. A machine that is restored from a memory snapshot
continues unnoticed with an old counter, and perhaps with old random bytes. So the counter ends in
`NONCE_HASH_BITS` bits of a hash of the plaintext: different content gets a different nonce.

Every datagram carries a whole head, so that a beat whose table lost a piece is still a beat. Where not all
hearings fit, it names some of the peers, and the next beat the others (`ack_rotation`).
Pieces of one table (same session, digest and length) may come with different beats: on disk
one piece is written at a time, each with the newest head. An `Opener` gives, for a beat with
a table in several pieces, a steady `Beat` (table None) for the first datagram, `PartialTable`
for those between, and for the one that completes the table the beat *again*, with its table:
the one case in which a sequence is handed over twice.

Replays: `(incarnation, sequence)` must grow on this link, or be equal and bring a new piece.
Not authenticated here: that a beat is *recent* when this daemon has just started; that is
what acknowledgements are for (core), and the baseline of a disk slot (`threads/slot_watch`).

Runs in: the link's own thread; a `Sealer` or `Opener` belongs to one thread.
"""

from __future__ import annotations

import enum
import hashlib
import os
import struct
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, islice
from typing import TYPE_CHECKING

from opensvc_hb.core.model.messages import Beat, link_tag
from opensvc_hb.errors import HbError
from opensvc_hb.links.wire import head as wire_head
from opensvc_hb.links.wire import table
from opensvc_hb.links.wire.ack_rotation import AckRotation
from opensvc_hb.links.wire.cipher import TAG_BYTES, Cipher, derive_cipher
from opensvc_hb.links.wire.documents import Documents
from opensvc_hb.links.wire.head import MalformedError
from opensvc_hb.links.wire.table import TABLE_COMPRESSED_MAX_BYTES, TableDecoder, TableEncoder
from opensvc_hb.links.wire.table_assembly import TableAssembly

if TYPE_CHECKING:
    from opensvc_hb.core.model.config import Link
    from opensvc_hb.links.wire.keyring import ClusterKey, Keyring

MAGIC = b"OSHB"
FORMAT_VERSION = 1
DATAGRAM_MAX_BYTES = 1200
# The room that even the longest heartbeat header must leave for a piece of the service table. With less, a
# table could take hundreds of datagrams.
PIECE_MIN_BYTES = 256
SESSION_ID_BYTES = 16
NONCE_HASH_BITS = 30  # the counter's other 34 bits last ten years at 50 datagrams a second
CACHED_SESSIONS_MAX = 16  # how many session keys a listener caches; a peer uses one session at a time

_CLEAR_HEADER = struct.Struct("!4sBBH8sI16sQ")
_HEAD_LENGTH = struct.Struct("!H")
_PIECE = struct.Struct("!II")
_NONCE = struct.Struct("!IQ")
NAME_LENGTH_OFFSET = 5
CLUSTER_TAG_OFFSET = 8
LINK_TAG_OFFSET = 16
SENDER_NAME_OFFSET = _CLEAR_HEADER.size  # these four constants are byte offsets in a datagram
DATAGRAM_MIN_BYTES = _CLEAR_HEADER.size + 1 + _HEAD_LENGTH.size + TAG_BYTES


class RejectReason(enum.StrEnum):
    """Why bytes are not a beat; the value names the counter, in JSON too."""

    TOO_SHORT = "too short"
    BAD_MAGIC = "not ours"
    VERSION = "other version"
    FOREIGN_CLUSTER = "foreign cluster"
    OTHER_LINK = "other link"
    UNKNOWN_KEY = "unknown key"
    OWN_BEAT = "own beat"
    WRONG_SENDER = "wrong sender"
    NOT_AUTHENTIC = "not authentic"
    MALFORMED = "malformed"
    REPLAYED = "replayed"
    NAME_QUERY = "call of a machine just switched on"  # a booting node asks whether its name is in use
    FLOOD = "flood"  # dropped unread by the kernel's filter, after many invalid datagrams
    # An OpenHA packet arrived on a link that accepts only native heartbeats.
    OPENHA = "OpenHA's structure"
    # The following reasons apply only to OpenHA packets.
    TOO_LONG = "too long"
    UNTERMINATED = "name not terminated"
    STATE = "state out of range"


@dataclass(frozen=True)
class Rejected:
    """Bytes that are not a valid heartbeat for this link; `text` is the reason, in one line."""

    reason: RejectReason
    text: str
    hears_nobody: bool = False  # `Beat.hears_nobody` of a name query


_AUTH_REJECTION = Rejected(RejectReason.NOT_AUTHENTIC, "does not open with the cluster's key")


@dataclass(frozen=True)
class PartialTable:
    """An authentic piece of a table that is still incomplete; its heartbeat was delivered earlier."""


OpenResult = Beat | PartialTable | Rejected


@dataclass(frozen=True)
class ClearHeader:
    """The unencrypted header of a datagram; its content is not verified."""

    key_id: int
    cluster_tag: bytes
    link_tag: int
    session: bytes
    counter: int
    sender: str


class BeatTooLargeError(HbError):
    """A heartbeat does not fit into a datagram: its head is too long."""


class Sealer:
    """Encrypts the heartbeats of one link. Not thread-safe."""

    def __init__(
        self,
        keyring: Keyring,
        sender: str,  # this node's name
        link_id: str,  # the ID of the link that this sealer sends on
        # a session ID that was never used before; with None, a random one is generated
        random_session: bytes | None = None,
        encoder: TableEncoder | None = None,  # shared by all sealers of this node; None for a private one
        documents: Sequence[Documents] = (),
    ) -> None:
        session = os.urandom(SESSION_ID_BYTES) if random_session is None else random_session
        assert len(session) == SESSION_ID_BYTES, "a session has 16 bytes"
        self._sender = sender.encode()
        self._counter = 0
        self._key_id = keyring.sealing_key.id
        self._cluster_tag = keyring.cluster_tag
        self._link_tag = link_tag(link_id)
        self.session = session
        self._cipher = _cipher(keyring, keyring.sealing_key, self._sender, self._link_tag, session)
        secret = keyring.sealing_key.secret
        self._nonce_key = hashlib.blake2b(session, key=secret, person=b"hb beat nonce").digest()
        self._encoder = TableEncoder() if encoder is None else encoder
        self._key_fingerprints = b"".join(keyring.fingerprints.values())
        self._overhead_bytes = overhead_bytes(sender)
        self._documents = documents
        self._last_digest = b""

    def seal(
        self, beat: Beat, with_table: bool, limit_bytes: int = DATAGRAM_MAX_BYTES, most: int = 16
    ) -> list[bytes]:
        """Return a beat's datagrams, none longer than `limit_bytes`; `most` of them carry the document."""
        # Raises BeatTooLargeError if the heartbeat's header does not fit into `limit_bytes`.
        is_new_table = beat.table_digest != self._last_digest
        self._last_digest = beat.table_digest
        encoded_head = wire_head.encode_head(beat, self._key_fingerprints)
        room_bytes = limit_bytes - self._overhead_bytes
        free_bytes = room_bytes - _PIECE.size - len(encoded_head)
        chunks = chain(*(docs.pieces(self._link_tag, beat, free_bytes) for docs in self._documents))
        # A document's piece must seem to begin a new table, or it would count as a replay. So each
        # claims a different table length. No pieces are sent if the table has changed: it goes first.
        frames = (_PIECE.pack(TABLE_COMPRESSED_MAX_BYTES - self._counter % 4096, 0) + part for part in chunks)
        doc_piece_count = 0 if is_new_table or beat.is_name_query else most
        datagrams = [self._seal_datagram(encoded_head, piece) for piece in islice(frames, doc_piece_count)]
        if not with_table or beat.table is None:
            if not datagrams and len(encoded_head) > room_bytes:
                encoded_head = self._encode_head(beat, room_bytes, limit_bytes)
            return datagrams or [self._seal_datagram(encoded_head, b"")]
        piece_offset = 0
        while True:
            datagram, piece_offset = self.seal_piece(beat, piece_offset, limit_bytes)
            datagrams.append(datagram)
            if piece_offset == 0:
                return datagrams

    def seal_piece(self, beat: Beat, piece_offset: int, limit_bytes: int) -> tuple[bytes, int]:
        """Return a datagram with the table's piece at `piece_offset`, and the offset of the next piece."""
        # The returned offset is 0 after the last piece. `piece_offset` must be 0, or an offset that was
        # returned for the same table (same digest).
        assert beat.table is not None, "a steady beat has no pieces"
        room_bytes = limit_bytes - self._overhead_bytes
        try:
            encoded_table = self._encoder.encode(beat.table, beat.standby)
        except MalformedError:  # the head must still go out, or the peers would take this node for dead
            return self._seal_datagram(self._encode_head(beat, room_bytes, limit_bytes), b""), 0
        room_bytes -= _PIECE.size
        min_piece_bytes = min(len(encoded_table), PIECE_MIN_BYTES if len(beat.acks) > 1 else 1)
        encoded_head = self._encode_head(beat, room_bytes - min_piece_bytes, -limit_bytes)
        piece = encoded_table[piece_offset : piece_offset + room_bytes - len(encoded_head)]
        piece_end = piece_offset + len(piece)
        datagram = self._seal_datagram(encoded_head, _PIECE.pack(len(encoded_table), piece_offset) + piece)
        return datagram, piece_end if piece_end < len(encoded_table) else 0

    def _encode_head(self, beat: Beat, room_bytes: int, rotation_key: int) -> bytes:
        """Encode the head of a heartbeat with as many peers as fit; see `AckRotation`."""
        encoded_head = wire_head.encode_head(beat, self._key_fingerprints)
        if len(encoded_head) <= room_bytes:
            return encoded_head
        room_bytes -= len(encoded_head) - sum(map(wire_head.ack_size, beat.acks))
        acks = self._encoder.ack_rotations.setdefault(rotation_key, AckRotation()).select(beat, room_bytes)
        if not acks:
            raise BeatTooLargeError(f"what is heard of {len(beat.acks)} peers has no room in a heartbeat")
        return wire_head.encode_head(replace(beat, acks=acks), self._key_fingerprints)

    def _seal_datagram(self, encoded_head: bytes, piece_data: bytes) -> bytes:
        plaintext = _HEAD_LENGTH.pack(len(encoded_head)) + encoded_head + piece_data
        self._counter += 1
        counter = self._counter << NONCE_HASH_BITS | self._nonce_hash(plaintext)
        header = (len(self._sender), self._key_id, self._cluster_tag, self._link_tag, self.session, counter)
        clear_header = _CLEAR_HEADER.pack(MAGIC, FORMAT_VERSION, *header) + self._sender
        return clear_header + self._cipher.seal(_NONCE.pack(0, counter), plaintext, clear_header)

    def _nonce_hash(self, plaintext: bytes) -> int:
        """Return a keyed hash of the plaintext; without the key it reveals nothing."""
        digest = hashlib.blake2b(plaintext, digest_size=8, key=self._nonce_key).digest()
        return int.from_bytes(digest, "big") >> 64 - NONCE_HASH_BITS


class Opener:
    """Decrypts the datagrams of one link, and rejects replays. Not thread-safe."""

    def __init__(
        self,
        keyring: Keyring,
        link: Link,  # the link on which the other node sends
        floors: Mapping[str, int],  # the lowest incarnation to accept from each node; 0 for nodes not named
        node: str,  # this node's name; its own heartbeats may come back by multicast
        # shared by all listeners of that peer; with None, a private decoder is created
        table_decoder: TableDecoder | None = None,
        documents: Sequence[Documents] = (),
    ) -> None:
        self._documents = documents
        self._keyring = keyring
        self._cluster_tag = keyring.cluster_tag
        self._link_tag = link_tag(link.id)
        self.sender = link.node
        self._peer_name_bytes = link.node.encode()
        self._own_name_bytes = node.encode()
        self._min_inc = floors.get(link.node, 0)
        self._cipher_cache: OrderedDict[tuple[int, bytes], Cipher] = OrderedDict()
        self._last_beat_id: tuple[int, int] | None = None
        self._last_beat_complete = True
        self._table_assembly: TableAssembly | None = None
        self._table_decoder = TableDecoder() if table_decoder is None else table_decoder

    def reset(self) -> None:
        """Forget the accepted heartbeats, but keep the lowest acceptable incarnation."""
        self._last_beat_id = None
        self._last_beat_complete = True
        self._table_assembly = None

    def open(self, datagram: bytes) -> OpenResult:
        """Verify and decrypt a datagram. Cheap checks come first: junk costs about a microsecond."""
        rejection = self._check_header(datagram)
        if rejection is not None:
            return rejection
        _, _, name_length, key_id, _, _, session, nonce_counter = _CLEAR_HEADER.unpack_from(datagram)
        plaintext = self._decrypt(datagram, _CLEAR_HEADER.size + name_length, key_id, session, nonce_counter)
        if plaintext is None:
            return _AUTH_REJECTION
        try:
            beat, piece_data = _split_head(plaintext, self.sender)
            return self._accept_beat(beat, session, piece_data)
        except (MalformedError, struct.error) as error:
            return Rejected(RejectReason.MALFORMED, str(error))

    def _check_header(self, datagram: bytes) -> Rejected | None:
        """Return why the unencrypted header is rejected; None if the datagram is worth decrypting."""
        format_error = _check_format(datagram)
        if format_error is not None:
            return format_error
        _, _, name_length, key_id, cluster_tag, sent_link_tag, _, _ = _CLEAR_HEADER.unpack_from(datagram)
        if cluster_tag != self._cluster_tag:
            return _reject_foreign_cluster(cluster_tag)
        if sent_link_tag != self._link_tag:
            return Rejected(RejectReason.OTHER_LINK, f"a heartbeat of another link (tag {sent_link_tag:08x})")
        sender = datagram[_CLEAR_HEADER.size : _CLEAR_HEADER.size + name_length]
        if sender != self._peer_name_bytes:
            if sender == self._own_name_bytes:
                return Rejected(RejectReason.OWN_BEAT, "our own heartbeat came back")
            # The name is unauthenticated: it is shown quoted, and never used.
            error_text = (
                f"the line is {self.sender}'s, the heartbeat says {sender.decode('utf-8', 'replace')!a}"
            )
            return Rejected(RejectReason.WRONG_SENDER, error_text)
        if self._keyring.key(key_id) is None:
            return _reject_unknown_key(key_id)
        return None

    def _decrypt(
        self, datagram: bytes, header_length: int, key_id: int, session: bytes, nonce_counter: int
    ) -> bytes | None:
        """Return the decrypted data, None if it is not authentic."""
        cipher = cached_cipher = self._cipher_cache.get((key_id, session))
        if cipher is None:
            key = self._keyring.key(key_id)
            assert key is not None, "the clear part was checked before"
            cipher = _cipher(self._keyring, key, self._peer_name_bytes, self._link_tag, session)
        plain = cipher.open(_NONCE.pack(0, nonce_counter), datagram[header_length:], datagram[:header_length])
        if plain is not None and cached_cipher is None:
            # A cipher is cached only after it has decrypted a datagram, so that junk cannot evict good ones.
            self._cipher_cache[(key_id, session)] = cipher
            if len(self._cipher_cache) > CACHED_SESSIONS_MAX:
                self._cipher_cache.popitem(last=False)
        return plain

    def _accept_beat(self, beat: Beat, session: bytes, piece_data: bytes) -> OpenResult:
        """Apply the replay rules, then add the piece of a table that follows the head."""
        if beat.is_name_query:
            return Rejected(
                RejectReason.NAME_QUERY, f"{beat.sender} was switched on, and listens", beat.hears_nobody
            )
        beat_id = (beat.incarnation, beat.sequence)
        if beat.incarnation < self._min_inc:
            cause = f"incarnation {beat.incarnation}, while {self._min_inc} was accepted before this daemon"
            return Rejected(RejectReason.REPLAYED, cause)
        is_new_beat = self._last_beat_id is None or beat_id > self._last_beat_id
        if not is_new_beat and (beat_id != self._last_beat_id or self._last_beat_complete):
            return self._reject_replay(beat_id)
        if not piece_data:
            if not is_new_beat:
                return self._reject_replay(beat_id)
            self._last_beat_id = beat_id
            self._last_beat_complete = True
            return beat
        _, piece_offset = _PIECE.unpack_from(piece_data)
        if piece_offset == 0 and piece_data[_PIECE.size :].startswith(b"\0"):
            for topic_docs in self._documents:
                topic_docs.add_piece(beat, piece_data[_PIECE.size :])
            self._last_beat_id = beat_id
            self._last_beat_complete = False
            return beat if is_new_beat else PartialTable()
        return self._add_table_piece(beat, session, piece_data, is_new_beat)

    def _add_table_piece(
        self, beat: Beat, session: bytes, piece_data: bytes, is_new_beat: bool
    ) -> OpenResult:
        """Add a piece to the table that is being assembled; the last piece gives the beat with its table."""
        beat_id = (beat.incarnation, beat.sequence)
        table_size, piece_offset = _PIECE.unpack_from(piece_data)
        table_key = (session, beat.table_digest, table_size)
        table_assembly = self._table_assembly
        if table_assembly is None or table_assembly.key != table_key:
            table_assembly = TableAssembly(table_key, table_size)
        is_piece_new = table_assembly.add(piece_offset, piece_data[_PIECE.size :])
        if not is_new_beat and not is_piece_new:
            return self._reject_replay(beat_id)
        self._table_assembly = table_assembly
        self._last_beat_id = beat_id
        self._last_beat_complete = False
        if table_assembly.received_bytes < table_size:
            return beat if is_new_beat else PartialTable()
        self._table_assembly = None
        self._last_beat_complete = True
        try:
            table_entries, standby_orders = self._table_decoder.decode(table_assembly.to_bytes())
            return replace(beat, table=table_entries, standby=standby_orders)
        except MalformedError as error:
            return replace(beat, table_error=str(error))  # the head is authentic, so the beat still counts

    def _reject_replay(self, beat_id: tuple[int, int]) -> Rejected:
        assert self._last_beat_id is not None, "the first beat is no replay"
        text = "incarnation {} sequence {} is not above {} sequence {}".format(*beat_id, *self._last_beat_id)
        return Rejected(RejectReason.REPLAYED, text)


def overhead_bytes(sender: str) -> int:
    """Return the overhead of a datagram: all bytes except the heartbeat's head and table."""
    return _CLEAR_HEADER.size + len(sender.encode()) + _HEAD_LENGTH.size + TAG_BYTES


def ack_room_bytes(beat: Beat, limit_bytes: int = DATAGRAM_MAX_BYTES) -> int:
    """Return how many bytes a heartbeat without a table has left for its `Ack` records."""
    bare_head_bytes = len(wire_head.encode_head(replace(beat, acks=()), b"k" * _NONCE.size))
    # The link with the extra flags is not counted, so that each cluster of release 0.9.0 stays accepted.
    return limit_bytes - overhead_bytes(beat.sender) - bare_head_bytes + wire_head.LINK_ACK_BYTES


def sealing_key_id(datagram: bytes) -> int:
    return int(_CLEAR_HEADER.unpack_from(datagram)[3])


def read_clear_header(datagram: bytes) -> ClearHeader | Rejected:
    format_error = _check_format(datagram)
    if format_error is not None:
        return format_error
    _, _, name_length, key_id, cluster_tag, link_hash, session, counter = _CLEAR_HEADER.unpack_from(datagram)
    sender = datagram[_CLEAR_HEADER.size : _CLEAR_HEADER.size + name_length].decode("utf-8", "replace")
    return ClearHeader(key_id, cluster_tag, link_hash, session, counter, sender)


def open_captured(datagram: bytes, keyring: Keyring) -> Beat | Rejected:
    """Decrypt a captured datagram, whatever its sender, link and age."""
    # For inspecting captures: no state is kept, and replays are not detected. The beat has its table only if
    # this datagram contains all of it.
    header = read_clear_header(datagram)
    if isinstance(header, Rejected):
        return header
    if header.cluster_tag != keyring.cluster_tag:
        return _reject_foreign_cluster(header.cluster_tag)
    key = keyring.key(header.key_id)
    if key is None:
        return _reject_unknown_key(header.key_id)
    name_end = _CLEAR_HEADER.size + datagram[NAME_LENGTH_OFFSET]
    cipher = _cipher(keyring, key, datagram[_CLEAR_HEADER.size : name_end], header.link_tag, header.session)
    plaintext = cipher.open(_NONCE.pack(0, header.counter), datagram[name_end:], datagram[:name_end])
    if plaintext is None:
        return _AUTH_REJECTION
    try:
        beat, piece_data = _split_head(plaintext, header.sender)
        if not piece_data:
            return beat
        table_size, piece_offset = _PIECE.unpack_from(piece_data)
        piece = piece_data[_PIECE.size :]
        has_whole_table = piece_offset == 0 and len(piece) == table_size
        table_entries, standby_orders = table.TableDecoder().decode(piece) if has_whole_table else (None, ())
        return replace(beat, table=table_entries, standby=standby_orders)
    except (MalformedError, struct.error) as error:
        return Rejected(RejectReason.MALFORMED, str(error))


def _check_format(datagram: bytes) -> Rejected | None:
    """Return why the bytes are not a native datagram of any cluster; None if they may be one."""
    if len(datagram) < DATAGRAM_MIN_BYTES:
        return Rejected(RejectReason.TOO_SHORT, f"{len(datagram)} bytes are too few for a heartbeat")
    if not datagram.startswith(MAGIC):
        return Rejected(RejectReason.BAD_MAGIC, "does not begin like a heartbeat")
    if datagram[len(MAGIC)] != FORMAT_VERSION:
        version = datagram[len(MAGIC)]
        return Rejected(RejectReason.VERSION, f"format version {version}, {FORMAT_VERSION} is known here")
    return None


def _reject_foreign_cluster(cluster_tag: bytes) -> Rejected:
    return Rejected(RejectReason.FOREIGN_CLUSTER, f"of the cluster with tag {cluster_tag.hex()}")


def _reject_unknown_key(key_id: int) -> Rejected:
    return Rejected(RejectReason.UNKNOWN_KEY, f"sealed with key {key_id}, which we do not have")


def _split_head(plaintext: bytes, sender: str) -> tuple[Beat, bytes]:
    """Split a decrypted datagram into the heartbeat without its table, and the remaining bytes."""
    # Raises MalformedError or struct.error for invalid bytes.
    (head_length,) = _HEAD_LENGTH.unpack_from(plaintext)
    head_end = _HEAD_LENGTH.size + head_length
    return wire_head.decode_head(plaintext[_HEAD_LENGTH.size : head_end], sender), plaintext[head_end:]


def _cipher(keyring: Keyring, key: ClusterKey, sender: bytes, sent_link_tag: int, session: bytes) -> Cipher:
    """Derive the cipher of one session from the key, the cluster, the sender and the link."""
    # The cipher is AES-GCM rather than ChaCha20, because hosts in FIPS mode allow it. Each input is prefixed
    # with its length, so that different inputs never give the same bytes.
    kdf_inputs = (b"opensvc_hb beat", keyring.cluster_id, sender, sent_link_tag.to_bytes(4, "big"), session)
    return derive_cipher(key.secret, b"".join(len(part).to_bytes(4, "big") + part for part in kdf_inputs))

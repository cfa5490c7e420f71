"""A node publishes a JSON document on each topic, which travels in pieces after the heads of heartbeats.

Runs in: the threads of the links, and the thread that publishes and reads.
"""

import json
import struct
import threading
import zlib
from collections.abc import Callable, Iterator
from typing import Any

from opensvc_hb.core.model.messages import Beat
from opensvc_hb.links.wire.head import MalformedError
from opensvc_hb.links.wire.table import TABLE_MAX_BYTES, decompress_limited
from opensvc_hb.links.wire.table_assembly import TableAssembly

COMPRESSED_MAX_BYTES = 256 << 10
REPEAT_BEATS = 120  # a new document is sent twice, and then once in this number of heartbeats
# A piece's header: a zero byte (no service table begins so), topic, document version, total length, offset.
PIECE_HEADER = struct.Struct("!xBQII")
# The topics. A receiver ignores a topic that it does not know.
COMPARISON_TOPIC = 0
JOURNAL_TOPIC = 1
REPORT_TOPIC = 2
CLIENTS_TOPIC = 3
MESSAGES_TOPIC = 4


class Documents:
    """This node's document on one topic, and the newest complete one of each peer."""

    def __init__(self, on_arrival: Callable[[], None] = lambda: None, topic: int = COMPARISON_TOPIC) -> None:
        self.own = (0, b"")  # the version, and the compressed document
        # the peers whose document the last call of `received` could not read; any thread may read this
        self.unreadable: frozenset[str] = frozenset()
        self._on_arrival = on_arrival
        self._topic = topic
        self._lock = threading.Lock()
        self._partial_docs: dict[str, tuple[tuple[int, int], TableAssembly]] = {}
        self._peer_docs: dict[str, tuple[int, bytes]] = {}
        # By link: the document being sent, the next offset, and the heartbeat at which that piece is due.
        self._send_state_by_link: dict[int, tuple[tuple[int, int], int, int]] = {}

    def publish(self, document: Any) -> bool:
        """Replace this node's document; return False, and change nothing, if the new one is too large."""
        plaintext = json.dumps(document).encode()
        zipped_doc = zlib.compress(plaintext)
        fits_limits = len(zipped_doc) <= COMPRESSED_MAX_BYTES and len(plaintext) <= TABLE_MAX_BYTES
        self.own = (self.own[0] + 1, zipped_doc) if fits_limits and zipped_doc != self.own[1] else self.own
        return fits_limits

    def is_sent(self) -> bool:
        """Tell whether some link has taken all pieces of this node's document, or there is no document."""
        own_version, compressed_doc = self.own
        for (_, doc_version), _, due_beat_sequence in self._send_state_by_link.copy().values():
            if doc_version == own_version and due_beat_sequence:
                return True
        return not compressed_doc

    def received(
        self, decode: Callable[[str, Any], Any] = lambda _node, document: document
    ) -> dict[str, tuple[int, Any]]:
        """Return each peer's readable document, with the incarnation that sent it."""
        # `decode` gets a node and its JSON value, and returns None if that value is unreadable.
        peer_docs = self._peer_docs.copy()
        readable = {}
        for node, (incarnation, text) in peer_docs.items():
            try:
                document = decode(node, json.loads(text))
            except (ValueError, RecursionError):
                continue
            if document is not None:
                readable[node] = (incarnation, document)
        self.unreadable = frozenset(peer_docs.keys() - readable.keys())
        return readable

    def add_piece(self, beat: Beat, piece: bytes) -> None:
        """Store a piece that came with an authentic heartbeat; raises MalformedError or struct.error."""
        topic, doc_version, doc_size, piece_offset = PIECE_HEADER.unpack_from(piece)
        if topic != self._topic:
            return
        document_id = (beat.incarnation, doc_version)
        with self._lock:
            if beat.sender not in self._partial_docs or self._partial_docs[beat.sender][0] < document_id:
                self._partial_docs[beat.sender] = (document_id, TableAssembly((b"", b"", doc_size), doc_size))
            newest_id, assembly = self._partial_docs[beat.sender]
            is_piece_new = newest_id == document_id and assembly.add(piece_offset, piece[PIECE_HEADER.size :])
            if is_piece_new and assembly.received_bytes == doc_size:
                try:
                    text = decompress_limited(assembly.to_bytes())
                except MalformedError:
                    text = b""  # no JSON, so `received` reports it; the former document must not stay
                self._peer_docs[beat.sender] = (beat.incarnation, text)
                self._on_arrival()

    def pieces(self, link_tag: int, beat: Beat, room_bytes: int) -> Iterator[bytes]:
        """Yield the pieces that are due on a link; the next call continues after the last one taken."""
        doc_version, compressed_doc = self.own
        document_id, offset, due_beat_sequence = self._send_state_by_link.get(link_tag, ((0, 0), 0, 0))
        if document_id != (beat.incarnation, doc_version):
            document_id = (beat.incarnation, doc_version)
            offset = 0
            due_beat_sequence = 0
        while compressed_doc and room_bytes > PIECE_HEADER.size and beat.sequence >= due_beat_sequence:
            piece_offset = offset
            piece = compressed_doc[offset : offset + room_bytes - PIECE_HEADER.size]
            offset = (piece_offset + len(piece)) % len(compressed_doc)
            if not offset:
                due_beat_sequence = beat.sequence + (REPEAT_BEATS if due_beat_sequence else 1)
            self._send_state_by_link[link_tag] = (document_id, offset, due_beat_sequence)
            yield PIECE_HEADER.pack(self._topic, doc_version, len(compressed_doc), piece_offset) + piece

"""A table that arrives in pieces, in any order, some of them twice.

Pure. Its owner decides which pieces are of one table.
"""

from opensvc_hb.links.wire.head import MalformedError
from opensvc_hb.links.wire.table import TABLE_COMPRESSED_MAX_BYTES


class TableAssembly:
    """The pieces of one table, by where they start."""

    # `key`: the values that all pieces of one table share. `total_bytes`: the table's compressed length,
    # which every piece states.
    def __init__(self, key: tuple[bytes, bytes, int], total_bytes: int) -> None:
        if not 1 <= total_bytes <= TABLE_COMPRESSED_MAX_BYTES:
            raise MalformedError(f"a table of {total_bytes} bytes is not allowed")
        self.key = key
        self._total = total_bytes
        self._table_buffer = bytearray(total_bytes)
        self._filled: dict[int, int] = {}
        self.received_bytes = 0

    def add(self, piece_offset: int, piece: bytes) -> bool:
        """Store a piece; tell whether it contained bytes that were missing."""
        # Pieces may overlap, because they share their datagrams with headers of varying length. Raises
        # MalformedError if the piece lies outside the table.
        piece_end = piece_offset + len(piece)
        if not piece or piece_end > self._total:
            raise MalformedError("a piece of the table lies outside of it")
        self._table_buffer[piece_offset:piece_end] = piece
        for range_start, range_end in sorted(self._filled.items()):
            if range_start <= piece_end and piece_offset <= range_end:
                piece_offset = min(piece_offset, range_start)
                piece_end = max(piece_end, range_end)
                del self._filled[range_start]
        self._filled[piece_offset] = piece_end
        bytes_before = self.received_bytes
        self.received_bytes = sum(range_end - range_start for range_start, range_end in self._filled.items())
        return self.received_bytes > bytes_before

    def to_bytes(self) -> bytes:
        """Return the table's bytes; missing ones are zeros."""
        return bytes(self._table_buffer)

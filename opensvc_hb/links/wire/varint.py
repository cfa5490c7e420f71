"""Numbers of variable length, as the table of services has them: 7 bits a byte, lowest first."""

from __future__ import annotations

from opensvc_hb.links.wire.head import MalformedError

_NUMBER_MAX = (1 << 64) - 1
_NUMBER_MAX_BYTES = 10


def decode_varint(encoded: bytes, offset: int) -> tuple[int, int]:
    """Return the number at this offset, and where it ends; raises IndexError, MalformedError."""
    value = 0
    for index in range(_NUMBER_MAX_BYTES):
        byte = encoded[offset + index]
        value |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            break
    else:
        raise MalformedError("a number is too long")
    if value > _NUMBER_MAX:
        raise MalformedError("a number is too large")
    return value, offset + index + 1


def varint(value: int) -> bytes:
    """Return the bytes of a number of at most 64 bits."""
    assert 0 <= value <= _NUMBER_MAX, "a number of the table has 64 bits"
    if value < 0x80:
        return _ONE_BYTE[value]
    encoded = bytearray()
    while value >= 0x80:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


_ONE_BYTE = tuple(bytes([value]) for value in range(0x80))

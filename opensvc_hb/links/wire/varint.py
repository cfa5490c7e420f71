"""Numbers of variable length, as the table of services has them: 7 bits a byte, lowest first."""

from opensvc_hb.links.wire.head import MalformedError

_NUMBER_MAX = (1 << 64) - 1
_NUMBER_MAX_BYTES = 10


def decode_varint(encoded: bytes, offset: int) -> tuple[int, int]:
    """Return the number at this offset, and where it ends; raises IndexError, MalformedError."""
    number = 0
    for index in range(_NUMBER_MAX_BYTES):
        byte = encoded[offset + index]
        number |= (byte & 0x7F) << (7 * index)
        if byte < 0x80:
            break
    else:
        raise MalformedError("a number is too long")
    if number > _NUMBER_MAX:
        raise MalformedError("a number is too large")
    return number, offset + index + 1


def varint(number: int) -> bytes:
    assert 0 <= number <= _NUMBER_MAX, "a number of the table has 64 bits"
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)

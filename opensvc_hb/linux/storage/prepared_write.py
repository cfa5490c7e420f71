"""A write to a disk that one process prepares, and another one carries out without understanding it."""

import contextlib
import errno
import os
from dataclasses import dataclass

from opensvc_hb.linux.storage.disk_file import DiskFile


@dataclass(frozen=True)
class PreparedWrite:
    """Bytes for one place on a device."""

    device: str
    offset_bytes: int
    content_hex: str
    sector_bytes: int  # the unit of direct I/O on the device
    # The part of the content that the place must have already. The device's name may lead elsewhere by then.
    mark_start: int
    mark_end: int


def write_and_verify(write: PreparedWrite) -> None:
    """Write past every cache, and read the content back. Raises OSError, and may hang."""
    content = bytes.fromhex(write.content_hex)
    lead_bytes = write.offset_bytes % write.sector_bytes
    start = write.offset_bytes - lead_bytes
    size_bytes = -(-(lead_bytes + len(content)) // write.sector_bytes) * write.sector_bytes
    mark = slice(write.mark_start, write.mark_end)
    with contextlib.closing(DiskFile()) as disk:
        disk.open(write.device, os.O_RDWR | os.O_DIRECT)
        old = disk.read(start, size_bytes).ljust(size_bytes, b"\0")
        if old[lead_bytes:][mark] != content[mark]:
            raise OSError(errno.ESTALE, "its content is not the expected one")
        disk.write(start, old[:lead_bytes] + content + old[lead_bytes + len(content) :])
        if not disk.read(start, size_bytes)[lead_bytes:].startswith(content):
            raise OSError(errno.EIO, "what is read back differs")

"""The `dio` link: a disk slot accessed by direct I/O, bypassing this node's page cache.

A device with long sectors takes whole sectors only: a write there first reads them, and puts back the other
data. No other slot may lie in them. If the kernel refuses O_DIRECT, that is an error, because buffered reads
would show our own cache instead of the other node's beats.

Runs in: the thread of one link.
"""

from __future__ import annotations

import errno
import os

from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.sectors import Extent, sharing_text, whole_sectors
from opensvc_hb.links.slot import BLOCK_BYTES
from opensvc_hb.links.slot_file import SlotFile, explained

# From 512 bytes to 64 KiB: what devices and file systems have.
SECTORS_BYTES = tuple(BLOCK_BYTES << power for power in range(8))


class DioCarrier(SlotFile):
    """Direct I/O on a block device, or an image file."""

    _sector_bytes = BLOCK_BYTES

    def open_device(self, role: LinkRole) -> None:
        """Open the device with O_DIRECT, and determine its sector size."""
        mode = os.O_RDONLY if role is LinkRole.LISTENER else os.O_RDWR
        device = self.link.device
        try:
            self.file.open(device, mode | os.O_DIRECT)
        except OSError as error:
            if error.errno == errno.EINVAL:
                raise self._no_direct_io() from error
            raise explained(error, f"{device} cannot be opened") from error
        try:
            self._fit_sectors()
        except OSError:
            self.file.close()
            raise

    def read_blocks(self, extent: Extent) -> bytes:
        """Return these blocks, using a single read of the sectors that contain them."""
        sectors = whole_sectors(extent, self._sector_bytes)
        before = (extent.start - sectors.start) * BLOCK_BYTES
        content = self._read_sectors(sectors)
        return content[before : before + (extent.end - extent.start) * BLOCK_BYTES]

    def write_slot(self, content: bytes) -> int:
        """Write the slot with a single write, preserving other data in its sectors."""
        sectors = whole_sectors(self.extent, self._sector_bytes)
        start_bytes = sectors.start * BLOCK_BYTES
        before = self.position_bytes - start_bytes
        if sectors != self.extent:
            around = self._read_sectors(sectors).ljust(sectors.end * BLOCK_BYTES - start_bytes, b"\0")
            content = around[:before] + content + around[before + self.slot_bytes :]
        try:
            count = self.file.write(start_bytes, content)
        except OSError as error:
            raise explained(error, f"{self.link.device} cannot be written") from error
        return max(0, min(count - before, self.slot_bytes))

    def _read_sectors(self, sectors: Extent) -> bytes:
        try:
            length = (sectors.end - sectors.start) * BLOCK_BYTES
            return self.file.read(sectors.start * BLOCK_BYTES, length)
        except OSError as error:
            raise explained(error, f"{self.link.device} cannot be read") from error

    def _fit_sectors(self) -> None:
        """Find the smallest sector size that works; raise OSError if another slot shares a sector."""
        for self._sector_bytes in SECTORS_BYTES:
            try:
                self.read_blocks(self.extent)
            except OSError as error:
                if error.errno != errno.EINVAL:
                    raise
                continue
            text = sharing_text(self.extent, self.shape.neighbours, self._sector_bytes)
            if text:
                raise OSError(errno.EADDRINUSE, f"{self.link.device}: the slot at {text}")
            return
        raise self._no_direct_io()

    def _no_direct_io(self) -> OSError:
        what = f"{self.link.device}: no direct I/O: use a block device, or a file on ext4 or xfs"
        return OSError(errno.EINVAL, what)

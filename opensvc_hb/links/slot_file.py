"""One slot of a device or image file, always read and written as a whole.

`dio` and `disk` define how bytes get past the caches, `slot_sender` makes the content, `slot_watch` judges
it.

Runs in: the thread of one link.
"""

from __future__ import annotations

import errno
import os
from abc import abstractmethod
from typing import Callable

from opensvc_hb.core.config import Link
from opensvc_hb.links import openha_packet
from opensvc_hb.links.carrier import NATIVE_SHAPE, CarrierFormat, LinkRole, SlotCarrier
from opensvc_hb.links.disk_content import in_the_way
from opensvc_hb.links.sectors import Extent
from opensvc_hb.links.slot import BLOCK_BYTES
from opensvc_hb.linux.disk_file import DiskFile


class SlotFile(SlotCarrier):
    """One slot of a block device or image file."""

    def __init__(
        self,
        link: Link,
        cluster_tag: bytes,
        shape: CarrierFormat = NATIVE_SHAPE,
        make_file: Callable[[], DiskFile] = DiskFile,  # of what it is read and written by
    ) -> None:
        super().__init__(link, cluster_tag, shape)
        start = int(link.address)
        self.extent = Extent(start, start + shape.slot_blocks)
        self.position_bytes = start * BLOCK_BYTES
        self.file = make_file()

    def open(self, role: LinkRole) -> None:
        self.close()
        self.note = ""
        self.open_device(role)
        if role is LinkRole.SENDER:
            self._see_what_is_there()

    @abstractmethod
    def open_device(self, role: LinkRole) -> None:
        """Open the device, read-only for a listener and read-write for a sender; may set the note."""

    @abstractmethod
    def read_blocks(self, extent: Extent) -> bytes:
        """Read these blocks from the disk, bypassing caches; fewer are returned at the end of the disk."""

    @abstractmethod
    def write_slot(self, content: bytes) -> int:
        """Write `slot_bytes` bytes to the disk; return how many were written."""

    def read(self) -> bytes:
        content = self.read_blocks(self.extent)
        if len(content) != self.slot_bytes:
            raise OSError(
                errno.EIO,
                f"{self.link.device}: {len(content)} of {self.slot_bytes} bytes at {self.link.address}: "
                "too small",
            )
        return content

    def write(self, content: bytes) -> None:
        """Write the slot, and return only when other nodes can read the new content."""
        written = self.write_slot(content)
        if written != self.slot_bytes:
            raise OSError(errno.EIO, f"{self.link.device}: {written} of {self.slot_bytes} bytes written")

    def close(self) -> None:
        self.file.close()

    def _see_what_is_there(self) -> None:
        """Raise OSError if the first write would damage anything but a heartbeat's slot."""
        content = self.read()
        what = in_the_way(
            self.read_blocks, self.extent, self.shape.neighbours, self.link.node, self.cluster_tag
        )
        if what:
            device = self.link.device
            raise OSError(
                errno.EMEDIUMTYPE,
                f"{device} holds {what}: nothing is written there. Is it the heartbeat's disk, and may that "
                f"be lost? hbmgr clear-disk {device}",
            )
        structure = openha_packet.decode(content[: openha_packet.STRUCTURE_BYTES])
        if isinstance(structure, openha_packet.Structure) and structure.node.lower() != self.link.node:
            self.note = f"replaced a slot: OpenHA's, of {structure.node}"


def explained(error: OSError, what: str) -> OSError:
    """Return the error with a sentence that names what was tried and why it failed."""
    return OSError(error.errno, f"{what}: {os.strerror(error.errno or errno.EIO)}")

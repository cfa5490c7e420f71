"""Slots on devices and image files: past every cache, whole, and in sectors of their own."""

import pytest

from opensvc_hb.core.model.config import LinkType, Protocol
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.disk.carrier import BUFFERED_NOTE, DiskCarrier
from opensvc_hb.links.disk.dio import DioCarrier
from opensvc_hb.links.threads.factory import carrier_format
from opensvc_hb.linux.storage.disk_file import DiskFile
from tests.links_builders import (
    KEYRING,
    make_link,
    make_slot,
)


class NoDirect(DioCarrier):
    """A file system that refuses to open for direct I/O."""

    def open_device(self, role):
        """Refuse."""
        raise OSError(22, "no direct I/O")


class NoDirectTransfer(DioCarrier):
    """A file system that refuses direct I/O at the first transfer."""

    def read_blocks(self, extent):
        """Refuse."""
        raise OSError(22, "no direct I/O")


class BufferedDisk(DiskCarrier, NoDirect):
    """A disk link on such a file system."""


class LateBufferedDisk(DiskCarrier, NoDirectTransfer):
    """A disk link on such a file system."""


@pytest.mark.parametrize("kind", [BufferedDisk, LateBufferedDisk])
def test_disk_link_falls_back_from_direct_io_with_note(image, kind):
    link = make_link(type=LinkType.DISK, device=str(image), address="10", port=0)
    ends = [kind(link, KEYRING.cluster_tag) for _ in range(2)]
    for end, role in zip(ends, (LinkRole.SENDER, LinkRole.LISTENER)):
        end.open(role)
        assert end.note == BUFFERED_NOTE
    for sequence in (1, 2):
        content = make_slot(link, sequence)
        ends[0].write(content)
        assert ends[0].read() == ends[1].read() == content
        assert image.read_bytes()[5120:10240] == content
    for end in ends:
        end.close()


class LongSectors(DiskFile):
    """A device that takes whole sectors of 4,096 bytes only."""

    def read(self, offset, size_bytes):
        """Read, or refuse."""
        return super().read(self._judged(offset, size_bytes), size_bytes)

    def write(self, offset, block_bytes):
        """Write, or refuse."""
        return super().write(self._judged(offset, len(block_bytes)), block_bytes)

    @staticmethod
    def _judged(at, size):
        if at % 4096 or size % 4096:
            raise OSError(22, "Invalid argument")
        return at


@pytest.mark.parametrize("offset", [0, 3, 16])
def test_slot_has_same_bytes_on_4k_and_512_byte_sector_disks(image, offset):
    link = make_link(type=LinkType.DIO, device=str(image), address=str(offset), port=0)
    ends = [DioCarrier(link, KEYRING.cluster_tag, make_file=kind) for kind in (LongSectors, DiskFile)]
    for end, role in zip(ends, (LinkRole.SENDER, LinkRole.LISTENER)):
        end.open(role)
    image.write_bytes(b"x" * (1 << 20))
    content = make_slot(link)
    ends[0].write(content)
    assert ends[0].read() == ends[1].read() == content
    start = offset * 512
    assert image.read_bytes() == b"x" * start + content + b"x" * ((1 << 20) - start - 5120)
    for end in ends:
        end.close()


def test_slot_sharing_a_4k_sector_is_not_written(image):
    links = [make_link(type=LinkType.DIO, device=str(image), address=start, port=0) for start in ("0", "10")]
    shape = carrier_format(links[1], Protocol.NATIVE, links)
    end = DioCarrier(links[1], KEYRING.cluster_tag, shape, LongSectors)
    with pytest.raises(OSError, match="at 10 shares a sector of 4096 bytes with the heartbeat area at 0"):
        end.open(LinkRole.SENDER)
    assert not any(image.read_bytes())

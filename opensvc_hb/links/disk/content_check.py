"""Which data would a node's first write to a disk damage? A boot may change the names of devices.

The slot's blocks may be written if they hold a slot of our cluster or of OpenHA, and the other node's blocks
hold nothing foreign. They may also be written on a disk that is empty, or has only other clusters' slots.
Anything else is somebody's data, even if the blocks themselves are empty. OpenHA's slots are longer than ours
and may overlap them, so a slot that begins a little earlier counts as well.

Pure; called before a sender's first write (`dio`), by `hbmgr check` and by `hbmgr clear-disk`.

Source: the offsets of the signatures are from libblkid's superblock probes, and each format's description.
"""

from __future__ import annotations

from typing import Callable, Iterator, NamedTuple, Sequence

from opensvc_hb.links.openha import packet
from opensvc_hb.links.wire.sectors import Extent, sector_conflict
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES, SLOT_BLOCKS, SLOT_MAGIC, cluster_tag_of

# The first MiB shows whether a disk is in use: every format begins in it.
DISK_HEAD = Extent(0, (1 << 20) // BLOCK_BYTES)
_REACH_BLOCKS = packet.SLOT_BLOCKS

ReadBlocks = Callable[[Extent], bytes]  # reads these blocks; fewer at the end of the disk


class FoundSlot(NamedTuple):
    """A slot found on a disk: its position, and whether it is ours (this cluster's, or OpenHA's)."""

    extent: Extent
    is_ours: bool


_SIGNATURES = (
    (0, b"XFSB", "an xfs file system"),
    (0, b"LUKS\xba\xbe", "an encrypted disk (LUKS)"),
    (1080, b"\x53\xef", "an ext file system"),
    (0x10040, b"_BHRfS_M", "a btrfs file system"),
    *((sector * 512, b"LABELONE", "a volume group's disk (LVM)") for sector in range(4)),
    *((offset, b"\xfc\x4e\x2b\xa9", "a part of a RAID (md)") for offset in (0, 4096)),
    *((4096 - 10, magic, "swap space") for magic in (b"SWAPSPACE2", b"SWAP-SPACE")),
    *((offset, b"EFI PART", "a partition table") for offset in (512, 4096)),
    (510, b"\x55\xaa", "a partition table"),
)


def foreign_data_at(read: ReadBlocks, target: Extent, others: Sequence[Extent], node: str, tag: bytes) -> str:
    """Describe the data that a first write to `target` would damage; "" if there is none."""
    found = _slots_at(read, target, node, tag)
    is_ours = any(slot.is_ours for slot in found)
    if is_ours and all(_slots_at(read, other, node, tag) or _is_empty(read(other)) for other in others):
        return ""
    if not is_ours and any(slot.extent.end > target.start for slot in found):
        return "a slot of another cluster, or of this one under an earlier key"
    head = read(DISK_HEAD)
    slots = list(slots_in(head, 0, node, tag))
    is_heartbeat_disk = any(slot.is_ours for slot in slots) or not foreign_extents(head, 0, slots)
    if not is_ours and is_heartbeat_disk and _is_empty(read(target)):
        return ""
    formats = (name for offset, signature, name in _SIGNATURES if head.startswith(signature, offset))
    return next(formats, "data of an unknown kind")


def _slots_at(read: ReadBlocks, target: Extent, node: str, tag: bytes) -> list[FoundSlot]:
    area = Extent(max(0, target.start - _REACH_BLOCKS), target.end + _REACH_BLOCKS)
    return [slot for slot in slots_in(read(area), area.start, node, tag) if slot.extent.start < target.end]


def _is_empty(data: bytes) -> bool:
    return not data.strip(b"\0")


def slots_in(data: bytes, first_block: int, node: str, tag: bytes) -> Iterator[FoundSlot]:
    """Yield the slots that begin in these blocks, and whether each is of this cluster."""
    pos = 0
    while pos < len(data):
        length = 1
        if data.startswith(SLOT_MAGIC, pos):
            length = SLOT_BLOCKS
            is_ours = cluster_tag_of(data[pos : pos + BLOCK_BYTES]) in (tag, None)
            yield FoundSlot(_extent(first_block, pos, length), is_ours)
        elif data[pos] and packet.is_plausible(data[pos : pos + packet.PACKET_BYTES], node):
            length = packet.SLOT_BLOCKS
            yield FoundSlot(_extent(first_block, pos, length), is_ours=True)
        pos += length * BLOCK_BYTES


def foreign_extents(data: bytes, first_block: int, slots: Sequence[FoundSlot]) -> list[Extent]:
    """Return the ranges of blocks that contain data and belong to none of these slots."""
    found: list[Extent] = []
    for offset in range(0, len(data), BLOCK_BYTES):
        block = first_block + offset // BLOCK_BYTES
        is_slot = any(slot.extent.start <= block < slot.extent.end for slot in slots)
        if not is_slot and not _is_empty(data[offset : offset + BLOCK_BYTES]):
            start = found.pop().start if found and found[-1].end == block else block
            found.append(Extent(start, block + 1))
    return found


def extents_to_erase(read: ReadBlocks, targets: Sequence[Extent], node: str, tag: bytes) -> list[Extent]:
    """Return the blocks that must be erased before heartbeats can be written to these places."""
    # The slots of other nodes are kept, and those of other clusters that do not overlap: they may be in use.
    found: list[Extent] = []
    for region in (DISK_HEAD, *targets):
        data = read(region)
        slots = [
            slot
            for slot in slots_in(data, region.start, node, tag)
            if slot.is_ours or sector_conflict(slot.extent, targets, BLOCK_BYTES) is None
        ]
        found += foreign_extents(data, region.start, slots)
    return found


def _extent(first_block: int, offset: int, length: int) -> Extent:
    start = first_block + offset // BLOCK_BYTES
    return Extent(start, start + length)

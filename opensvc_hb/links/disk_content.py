"""Which data would a node's first write to a disk damage? The device's name may lead to another disk after a
boot.

The slot's blocks may be written if they hold a slot of our cluster or of OpenHA, and the other node's blocks
hold nothing foreign. They may also be written on a disk that is empty, or has only other clusters' slots.
Anything else is somebody's data, even if the blocks themselves are empty. OpenHA's slots are longer than ours
and may overlap them, so a slot that begins a little earlier counts as well.

Pure; called before a sender's first write (`dio`), by `hbmgr check` and by `hbmgr clear-disk`.

Source: the offsets of the signatures are from libblkid's superblock probes, and each format's description.
"""

from __future__ import annotations

from typing import Callable, Iterator, List, NamedTuple, Sequence

from opensvc_hb.links import openha_packet
from opensvc_hb.links.sectors import Extent, sharing
from opensvc_hb.links.slot import BLOCK_BYTES, SLOT_BLOCKS, SLOT_MAGIC, tag_of

# The first MiB shows whether a disk is in use: every format begins in it.
HEAD = Extent(0, (1 << 20) // BLOCK_BYTES)
_REACH_BLOCKS = openha_packet.SLOT_BLOCKS

ReadBlocks = Callable[[Extent], bytes]  # reads these blocks; fewer at the end of the disk


class Found(NamedTuple):
    """A slot found on a disk: its position, and whether it is ours (this cluster's, or OpenHA's)."""

    extent: Extent
    is_ours: bool


_SIGNATURES = (
    (0, b"XFSB", "an xfs file system"),
    (0, b"LUKS\xba\xbe", "an encrypted disk (LUKS)"),
    (1080, b"\x53\xef", "an ext file system"),
    (0x10040, b"_BHRfS_M", "a btrfs file system"),
    *((sector * 512, b"LABELONE", "a volume group's disk (LVM)") for sector in range(4)),
    *((at, b"\xfc\x4e\x2b\xa9", "a part of a RAID (md)") for at in (0, 4096)),
    *((4096 - 10, word, "swap space") for word in (b"SWAPSPACE2", b"SWAP-SPACE")),
    *((at, b"EFI PART", "a partition table") for at in (512, 4096)),
    (510, b"\x55\xaa", "a partition table"),
)


def in_the_way(read: ReadBlocks, place: Extent, others: Sequence[Extent], node: str, tag: bytes) -> str:
    """Describe the data that a first write to `place` would damage; "" if there is none."""
    found = _slots_at(read, place, node, tag)
    is_ours = any(slot.is_ours for slot in found)
    if is_ours and all(_slots_at(read, other, node, tag) or _is_empty(read(other)) for other in others):
        return ""
    if not is_ours and any(slot.extent.end > place.start for slot in found):
        return "a slot of another cluster, or of this one under an earlier key"
    head = read(HEAD)
    slots = list(slots_in(head, 0, node, tag))
    is_heartbeats = any(slot.is_ours for slot in slots) or not strange_parts(head, 0, slots)
    if not is_ours and is_heartbeats and _is_empty(read(place)):
        return ""
    known = (name for at, mark, name in _SIGNATURES if head.startswith(mark, at))
    return next(known, "data of an unknown kind")


def _slots_at(read: ReadBlocks, place: Extent, node: str, tag: bytes) -> List[Found]:
    near = Extent(max(0, place.start - _REACH_BLOCKS), place.end + _REACH_BLOCKS)
    return [slot for slot in slots_in(read(near), near.start, node, tag) if slot.extent.start < place.end]


def _is_empty(data: bytes) -> bool:
    return not data.strip(b"\0")


def slots_in(data: bytes, first_block: int, node: str, tag: bytes) -> Iterator[Found]:
    """Yield the slots that begin in these blocks, and whether each is of this cluster."""
    at = 0
    while at < len(data):
        length = 1
        if data.startswith(SLOT_MAGIC, at):
            length = SLOT_BLOCKS
            is_ours = tag_of(data[at : at + BLOCK_BYTES]) in (tag, None)
            yield Found(_extent(first_block, at, length), is_ours)
        elif data[at] and openha_packet.is_no_accident(data[at : at + openha_packet.STRUCTURE_BYTES], node):
            length = openha_packet.SLOT_BLOCKS
            yield Found(_extent(first_block, at, length), is_ours=True)
        at += length * BLOCK_BYTES


def strange_parts(data: bytes, first_block: int, slots: Sequence[Found]) -> List[Extent]:
    """Return the ranges of blocks that contain data and belong to none of these slots."""
    found: List[Extent] = []
    for at in range(0, len(data), BLOCK_BYTES):
        block = first_block + at // BLOCK_BYTES
        is_slot = any(slot.extent.start <= block < slot.extent.end for slot in slots)
        if not is_slot and not _is_empty(data[at : at + BLOCK_BYTES]):
            start = found.pop().start if found and found[-1].end == block else block
            found.append(Extent(start, block + 1))
    return found


def parts_to_empty(read: ReadBlocks, places: Sequence[Extent], node: str, tag: bytes) -> List[Extent]:
    """Return the blocks that must be erased before heartbeats can be written to these places."""
    # The slots of other nodes are kept, and those of other clusters that do not overlap: they may be in use.
    found: List[Extent] = []
    for region in (HEAD, *places):
        data = read(region)
        slots = [
            slot
            for slot in slots_in(data, region.start, node, tag)
            if slot.is_ours or sharing(slot.extent, places, BLOCK_BYTES) is None
        ]
        found += strange_parts(data, region.start, slots)
    return found


def _extent(first_block: int, at: int, length: int) -> Extent:
    start = first_block + at // BLOCK_BYTES
    return Extent(start, start + length)

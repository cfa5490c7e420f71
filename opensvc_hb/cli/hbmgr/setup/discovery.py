"""Finds what could link this node to another: addresses on its networks, and disks.

Only `probe_disk` writes. The same name on two nodes need not be the same disk: virtual machines often have
private disks with equal names. So one node writes a marker, the other reads it, and the marker is removed.
"""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path
from typing import Dict, List, Sequence

from opensvc_hb.agent.status.parallel import answer_all
from opensvc_hb.cli.hbmgr.setup.plan import Address, SeenDisk
from opensvc_hb.links.disk_content import HEAD, in_the_way
from opensvc_hb.links.link_thread import reason_of
from opensvc_hb.links.machine import LASTING, DeviceFacts, device_facts
from opensvc_hb.links.sectors import Extent
from opensvc_hb.links.slot import BLOCK_BYTES
from opensvc_hb.linux.addresses import read_network
from opensvc_hb.linux.disk_file import DiskFile

ANSWERS_WITHIN_S = 5.0
PLACES = Extent(0, 32)  # where both nodes' slots will be
MARK_BYTES = 4096  # a sector of any disk
_MARK = b"hbmgr setup: is this one disk? "


def addresses_here() -> List[Address]:
    """Return the addresses by which other machines could reach this one, in the kernel's order."""
    network = read_network()
    speaking = {each.name for each in network.interfaces if each.is_up and not each.is_loopback}
    return [
        Address(held.interface, str(held.address), held.prefix_length, held.expires)
        for held in sorted(network.addresses, key=lambda held: held.is_secondary)
        if held.interface in speaking and not held.address.is_link_local
    ]


def disks_here(folders: Sequence[Path] = LASTING) -> List[SeenDisk]:
    """Return the disks that have a persistent name and are large enough for a heartbeat."""
    names: Dict[str, List[str]] = {}
    facts: Dict[str, DeviceFacts] = {}
    for folder in folders:
        found = sorted(folder.iterdir()) if folder.is_dir() else ()
        for path in sorted(found, key=lambda each: not each.name.startswith("wwn-")):
            one = device_facts(str(path))
            if not isinstance(one, str) and one.size_bytes >= PLACES.end * BLOCK_BYTES:
                names.setdefault(one.identity, []).append(str(path))
                facts[one.identity] = one
    free = [identity for identity, one in facts.items() if not one.in_use_by]
    answers = answer_all([partial(holds, names[identity][0]) for identity in free], ANSWERS_WITHIN_S)
    held = {identity: answer.problem or answer.value for identity, answer in zip(free, answers)}
    return [
        SeenDisk(tuple(names[identity]), one.size_bytes, one.in_use_by or held[identity])
        for identity, one in facts.items()
    ]


def holds(path: str) -> str:
    """Describe the data on a disk that a heartbeat would damage, or the read error; "" if it is free."""
    facts = device_facts(path)
    if isinstance(facts, str):
        return facts
    file = DiskFile()

    def read(extent: Extent) -> bytes:
        return file.read(extent.start * BLOCK_BYTES, (extent.end - extent.start) * BLOCK_BYTES)

    try:
        file.open(path, os.O_RDONLY | os.O_DIRECT)
        head = read(HEAD)
        if head.startswith(_MARK) and not head[MARK_BYTES:].strip(b"\0"):
            return facts.in_use_by  # left behind by a setup that was killed
        return facts.in_use_by or in_the_way(read, PLACES, (), "", b"")
    except OSError as error:
        return reason_of(error)
    finally:
        file.close()


def try_disk(path: str, word: str, writes: bool, at: int = 0) -> bool:
    """Write a marker on a disk, or check for it; an empty token removes the marker."""
    # `block`: any block of the sector to use. Returns whether the marker is there now. Raises OSError.
    start = at * BLOCK_BYTES // MARK_BYTES * MARK_BYTES
    mark = (_MARK + word.encode()).ljust(MARK_BYTES, b"\0") if word else bytes(MARK_BYTES)
    file = DiskFile()
    try:
        file.open(path, (os.O_RDWR if writes else os.O_RDONLY) | os.O_DIRECT)
        if writes:
            file.write(start, mark)
            file.sync()
        return file.read(start, MARK_BYTES) == mark
    finally:
        file.close()

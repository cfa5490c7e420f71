"""Finds what could link this node to another: addresses on its networks, disks, and its watchdog.

Only `probe_disk` writes. The same name on two nodes need not be the same disk: virtual machines often have
private disks with equal names. So one node writes a marker, the other reads it, and the marker is removed.
"""

from __future__ import annotations

import os
import subprocess
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Optional, Sequence

from opensvc_hb.agent.support.parallel import run_forked
from opensvc_hb.cli.hbmgr.provisioning.cluster_plan import WATCHDOG_DEVICE, Address, DiskInfo, FoundWatchdog
from opensvc_hb.guardian.watchdog import needed_timeout_s, read_facts
from opensvc_hb.links.disk.content_check import DISK_HEAD, foreign_data_at
from opensvc_hb.links.host_check import STABLE_DIRS, DeviceFacts, device_facts
from opensvc_hb.links.threads.base import error_text
from opensvc_hb.links.wire.sectors import Extent
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES
from opensvc_hb.linux.network.addresses import read_network
from opensvc_hb.linux.process.programs import Program
from opensvc_hb.linux.storage.disk_file import DiskFile
from opensvc_hb.node.paths import Root

DISK_TIMEOUT_S = 5.0
DETECT_LIMIT_S = 10.0
SLOT_EXTENT = Extent(0, 32)  # the disk blocks in which both nodes will write their heartbeats
MARKER_BYTES = 4096  # one whole sector, even on a disk with 4K sectors
_MARKER_PREFIX = b"hbmgr setup: is this one disk? "


def free_watchdog(root: Root) -> Optional[FoundWatchdog]:
    """Return the watchdog that the guardian could use; the device is not opened, because that arms it."""
    facts = read_facts(WATCHDOG_DEVICE)
    is_open = facts.accepted_s > 0
    if root.top != Path("/") or not facts.exists or facts.nowayout or is_open:
        return None
    return FoundWatchdog(facts.identity or WATCHDOG_DEVICE, needed_timeout_s(facts.shortest_s))


def is_virtual_machine(root: Root) -> bool:
    """Tell whether this node is known to be a whole virtual machine, and not a container in one."""
    if root.top != Path("/"):
        return False
    try:
        is_container, is_virtual = (
            Program(["systemd-detect-virt", "--quiet", kind]).run(DETECT_LIMIT_S).status == 0
            for kind in ("--container", "--vm")
        )
    except (OSError, subprocess.TimeoutExpired):
        return False
    return is_virtual and not is_container


def addresses_here() -> list[Address]:
    """Return the addresses by which other machines could reach this one, in the kernel's order."""
    network_info = read_network()
    usable_interfaces = {nic.name for nic in network_info.interfaces if nic.is_up and not nic.is_loopback}
    return [
        Address(address.interface, str(address.address), address.prefix_length, address.expires)
        for address in sorted(network_info.addresses, key=lambda address: address.is_secondary)
        if address.interface in usable_interfaces and not address.address.is_link_local
    ]


def local_disks(folders: Sequence[Path] = STABLE_DIRS) -> list[DiskInfo]:
    """Return the disks that have a persistent name and are large enough for a heartbeat."""
    names: dict[str, list[str]] = {}
    facts_by_id: dict[str, DeviceFacts] = {}
    for folder in folders:
        paths = sorted(folder.iterdir()) if folder.is_dir() else ()
        for path in sorted(paths, key=lambda entry: not entry.name.startswith("wwn-")):
            device = device_facts(str(path))
            if not isinstance(device, str) and device.size_bytes >= SLOT_EXTENT.end * BLOCK_BYTES:
                names.setdefault(device.identity, []).append(str(path))
                facts_by_id[device.identity] = device
    unused = [disk_id for disk_id, device in facts_by_id.items() if not device.in_use_by]
    results = run_forked([partial(disk_content, names[disk_id][0]) for disk_id in unused], DISK_TIMEOUT_S)
    content_by_id = {disk_id: answer.problem or answer.value for disk_id, answer in zip(unused, results)}
    return [
        DiskInfo(tuple(names[disk_id]), device.size_bytes, device.in_use_by or content_by_id[disk_id])
        for disk_id, device in facts_by_id.items()
    ]


def disk_content(path: str) -> str:
    """Describe the data on a disk that a heartbeat would damage, or the read error; "" if it is free."""
    device = device_facts(path)
    if isinstance(device, str):
        return device
    try:
        with closing(DiskFile()) as file:
            file.open(path, os.O_RDONLY | os.O_DIRECT)
            head_bytes = read_extent(file, DISK_HEAD)
            if head_bytes.startswith(_MARKER_PREFIX) and not head_bytes[MARKER_BYTES:].strip(b"\0"):
                return device.in_use_by  # only our own marker, left by a setup that was killed
            return device.in_use_by or foreign_data_at(partial(read_extent, file), SLOT_EXTENT, (), "", b"")
    except OSError as error:
        return error_text(error)


def read_extent(file: DiskFile, extent: Extent) -> bytes:
    return file.read(extent.start * BLOCK_BYTES, (extent.end - extent.start) * BLOCK_BYTES)


def probe_disk(path: str, token: str, should_write: bool, block_number: int = 0) -> bool:
    """Write a marker on a disk, or check for it; an empty token removes the marker."""
    # The marker goes into the sector that contains `block_number`. Returns whether the marker is there now.
    start_offset = block_number * BLOCK_BYTES // MARKER_BYTES * MARKER_BYTES
    marker = (_MARKER_PREFIX + token.encode()).ljust(MARKER_BYTES, b"\0") if token else bytes(MARKER_BYTES)
    with closing(DiskFile()) as file:
        file.open(path, (os.O_RDWR if should_write else os.O_RDONLY) | os.O_DIRECT)
        if should_write:
            file.write(start_offset, marker)
            file.sync()
        return file.read(start_offset, MARKER_BYTES) == marker

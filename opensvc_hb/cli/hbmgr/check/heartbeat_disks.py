"""Are the heartbeat's disks the intended ones? After a boot their names may point to other disks.

`hbmgr check` makes the checks that the daemon makes before its first write. If the operator confirms, `hbmgr
clear-disk` erases other data from a disk to make room for the heartbeat.
"""

from __future__ import annotations

import argparse
import os
import sys
from functools import partial
from typing import List, Sequence

from opensvc_hb.agent.status.parallel import answer_all
from opensvc_hb.cli.hbmgr.asking import print_result
from opensvc_hb.cli.hbmgr.setup.discovery import PLACES, holds
from opensvc_hb.core.config import Link
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.links.base import CARRIERS
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.disk_content import parts_to_empty
from opensvc_hb.links.link_ends import shape_of
from opensvc_hb.links.link_thread import reason_of
from opensvc_hb.links.machine import device_facts
from opensvc_hb.links.openha_limits import slot_extent
from opensvc_hb.links.sectors import Extent
from opensvc_hb.links.slot import BLOCK_BYTES
from opensvc_hb.linux.disk_file import DiskFile
from opensvc_hb.paths import Root, node_name

ANSWERS_WITHIN_S = 5.0


class NotCleared(HbError):
    """A disk is left as it is."""

    exit_code = ExitCode.REFUSED


def disk_obstacles(place: Root, files: ClusterFiles, node: str) -> List[str]:
    """Return which disks this node cannot write its beats to, one line each."""
    links = [link for link in files.links if link.type.is_disk and link.node == node]
    answers = answer_all([partial(_refusal, files, link) for link in links], ANSWERS_WITHIN_S)
    return [
        str(
            ConfigurationError(str(place.hb / "monitor"), link.line, "device", answer.problem or answer.value)
        )
        for link, answer in zip(links, answers)
        if answer.problem or answer.value
    ]


def _refusal(files: ClusterFiles, link: Link) -> str:
    """Return why the daemon would refuse to write to this link's disk, "" if it would write."""
    shape = shape_of(link, files.settings.protocol, files.links)
    carrier = CARRIERS[link.type](link, files.keyring.cluster_tag, shape)
    try:
        carrier.open(LinkRole.SENDER)
    except OSError as error:
        return reason_of(error)
    finally:
        carrier.close()
    return ""


def clear_disk(options: argparse.Namespace, place: Root) -> ExitCode:
    device, facts = options.device, device_facts(options.device)
    if isinstance(facts, str):
        raise NotCleared(f"{device} {facts}")
    if facts.in_use_by:
        raise NotCleared(f"{device} is {facts.in_use_by}")
    if (place.hb / "monitor").exists():
        files = read_cluster_files(place, node_name(), with_machine=False)
        links = [it for it in files.links if it.type.is_disk and _identity(it.device) == facts.identity]
        if not links:
            raise ConfigurationError(str(place.hb / "monitor"), 0, "", f"no line has the disk {device}")
        refusals = [refusal for link in links if (refusal := _refusal(files, link))]
        places = [slot_extent(link, files.settings.protocol, files.links) for link in links]
        node, tag, then = (
            links[0].node,
            files.keyring.cluster_tag,
            "the daemon of each node writes there within seconds",
        )
    else:  # before `hbmgr setup`
        refusals = [f"{device} holds {held}" for held in [holds(device)] if held]
        places, node, tag, then = [PLACES], "", b"", f"now: hbmgr setup NODE --disk {device}"
    if refusals:
        _make_sure(options, device, refusals[0].partition(": ")[0])
        _clear(device, places, node, tag)
        text = f"{device}: cleared; {then}"
    else:
        text = f"{device}: it holds nothing else, so nothing was cleared"
    print_result(
        options, {"ok": True, "device": device, "cleared": bool(refusals), "text": text}, f"{text}\n"
    )
    return ExitCode.DONE


def _identity(path: str) -> str:
    facts = device_facts(path)
    return "" if isinstance(facts, str) else facts.identity


def _make_sure(options: argparse.Namespace, device: str, what: str) -> None:
    """Ask the operator to confirm that a disk's content will be lost, unless --force is given."""
    if options.force:
        return
    if options.format == "json" or not sys.stdin.isatty():
        raise NotCleared(f"{what}: nothing was cleared; if that may be lost: --force")
    print(f"{what}. Another node may use it now: lsblk -f {device}, there, too.")
    print("It will be lost on all nodes. Clear it? Type yes: ", end="", flush=True)
    if sys.stdin.readline().strip() != "yes":
        raise NotCleared(f"{device}: nothing was cleared")


def _clear(device: str, places: Sequence[Extent], node: str, tag: bytes) -> None:
    """Erase foreign content, but not the slots, which other nodes may be writing."""
    file = DiskFile()

    def read(extent: Extent) -> bytes:
        return file.read(extent.start * BLOCK_BYTES, (extent.end - extent.start) * BLOCK_BYTES)

    try:
        file.open(device, os.O_RDWR | os.O_EXCL)
        file.forget(0, 0)
        for start, end in parts_to_empty(read, places, node, tag):
            file.write(start * BLOCK_BYTES, bytes((end - start) * BLOCK_BYTES))
        file.sync()
    except OSError as error:
        raise NotCleared(f"{device}: {reason_of(error)}") from error
    finally:
        file.close()

"""Are the heartbeat's disks the intended ones? After a boot their names may point to other disks.

`hbmgr check` makes the checks that the daemon makes before its first write. If the operator confirms, `hbmgr
clear-disk` erases other data from a disk to make room for the heartbeat.
"""

from __future__ import annotations

import argparse
import os
import sys
from contextlib import closing
from functools import partial
from typing import Sequence

from opensvc_hb.agent.support.parallel import run_forked
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_value
from opensvc_hb.cli.hbmgr.asking import print_result
from opensvc_hb.cli.hbmgr.provisioning.discovery import (
    DISK_TIMEOUT_S,
    SLOT_EXTENT,
    disk_content,
    read_extent,
)
from opensvc_hb.core.model.config import Link
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.errors import ConfigurationError, ExitCode, HbError
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.disk.content_check import ForeignDataError, extents_to_erase
from opensvc_hb.links.host_check import device_facts
from opensvc_hb.links.manager import CARRIERS
from opensvc_hb.links.openha.limits import slot_extent
from opensvc_hb.links.threads.base import error_text
from opensvc_hb.links.threads.factory import carrier_format
from opensvc_hb.links.wire.sectors import Extent
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES
from opensvc_hb.linux.storage.disk_file import DiskFile
from opensvc_hb.node.paths import Root, node_name


class NotCleared(HbError):
    """A disk is left as it is."""

    exit_code = ExitCode.REFUSED


def disk_obstacles(root: Root, files: ClusterFiles, node: str) -> list[str]:
    """Return which disks this node cannot write its beats to, one line each."""
    disk_links = [link for link in files.links if link.type.is_disk and link.node == node]
    probe_answers = run_forked([partial(_write_refusal, files, link) for link in disk_links], DISK_TIMEOUT_S)
    return [
        str(ConfigurationError(str(root.hb / "monitor"), link.line, "device", answer.problem or answer.value))
        for link, answer in zip(disk_links, probe_answers)
        if answer.problem or answer.value
    ]


def _write_refusal(files: ClusterFiles, link: Link, with_advice: bool = True) -> str:
    """Return why the daemon would refuse to write to this link's disk, "" if it would write."""
    slot_format = carrier_format(link, files.settings.protocol, files.links)
    link_carrier = CARRIERS[link.type](link, files.keyring.cluster_tag, slot_format)
    try:
        link_carrier.open(LinkRole.SENDER)
    except ForeignDataError as error:
        return error_text(error) if with_advice else error.problem
    except OSError as error:
        return error_text(error)
    finally:
        link_carrier.close()
    return ""


def clear_disk(options: argparse.Namespace, root: Root) -> ExitCode:
    device = options.device
    disk_facts = device_facts(options.device)
    if isinstance(disk_facts, str):
        raise NotCleared(f"{device} {disk_facts}")
    if disk_facts.in_use_by:
        raise NotCleared(f"{device} is {disk_facts.in_use_by}")
    if (root.hb / "monitor").exists():
        files = read_cluster_files(root, node_name(), check_host=False)
        links = [ln for ln in files.links if ln.type.is_disk and _device_id(ln.device) == disk_facts.identity]
        if not links:
            raise ConfigurationError(str(root.hb / "monitor"), 0, "", f"no line has the disk {device}")
        refusal_texts = list(filter(None, (_write_refusal(files, link, with_advice=False) for link in links)))
        slot_extents = [slot_extent(link, files.settings.protocol, files.links) for link in links]
        node = links[0].node
        tag = files.keyring.cluster_tag
        next_step = "the daemon of each node writes there within seconds"
    else:  # no cluster is configured yet, as before `hbmgr setup`
        refusal_texts = [f"{device} holds {old_data}" for old_data in [disk_content(device)] if old_data]
        slot_extents = [SLOT_EXTENT]
        node = ""
        tag = b""
        next_step = f"now: hbmgr setup NODE --disk {device}"
    if refusal_texts:
        _confirm_data_loss(options, device, refusal_texts[0])
        _erase_slots(device, slot_extents, node, tag)
        result_text = f"{device}: cleared; {next_step}"
    else:
        result_text = f"{device}: it holds nothing else, so nothing was cleared"
    document = {"ok": True, "device": device, "cleared": bool(refusal_texts), "text": result_text}
    print_result(options, document, f"{result_text}\n")
    return ExitCode.DONE


def _device_id(path: str) -> str:
    disk_facts = device_facts(path)
    return "" if isinstance(disk_facts, str) else disk_facts.identity


def _confirm_data_loss(options: argparse.Namespace, device: str, problem: str) -> None:
    """Ask the operator to confirm that a disk's content will be lost, unless --force is given."""
    if options.force:
        return
    if options.format == "json" or not sys.stdin.isatty():
        raise NotCleared(f"{problem}: nothing was cleared; if that may be lost: --force")
    print(f"{problem}. Another node may use it now: lsblk -f {device}, there, too.")
    print("It will be lost on all nodes. Clear it? Type yes: ", end="", flush=True)
    if sys.stdin.readline().strip() != "yes":
        raise NotCleared(f"{device}: nothing was cleared")


def _erase_slots(device: str, slot_extents: Sequence[Extent], node: str, cluster_tag: bytes) -> None:
    """Erase foreign content, but not the slots, which other nodes may be writing."""
    try:
        with closing(DiskFile()) as file:
            file.open(device, os.O_RDWR | os.O_EXCL)
            file.drop_cache(0, 0)
            for start, end in extents_to_erase(partial(read_extent, file), slot_extents, node, cluster_tag):
                file.write(start * BLOCK_BYTES, bytes((end - start) * BLOCK_BYTES))
            file.sync()
    except OSError as error:
        raise NotCleared(f"{device}: {error_text(error)}") from error


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "device", "DEVICE", "as the monitor file names it")
    add_flag(parser, "--force", "do not ask: what is on the disk is lost")


COMMANDS = {"clear-disk": Command(clear_disk, _add_options)}

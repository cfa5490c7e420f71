"""Records the files that a service has written on the node's own disks.

The daemon notes them (`daemon/watchers/writes`), and `agent/service/local_data` reads them. The record is a
sample: the last few files of the last directories. It may change often, so it is in /run; a copy of it
survives a boot.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.tracking.data_paths import data_folder
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

FILES_MAX = 200
FILES_OF_A_FOLDER_MAX = 8


class Write(NamedTuple):
    """A file and its writer; both names are printable."""

    path: str
    program: str


def read(root: Root, svcname: str) -> list[Write]:
    """Return the writes, the oldest first; raises OSError if the copy on the disk is unreadable."""
    try:
        text = _file(root, svcname).read("") or os.fsdecode(Path(_copy(root, svcname).path).read_bytes())
    except FileNotFoundError:
        return []
    return [Write(*line.split("\t")) for line in text.splitlines() if line.count("\t") == 1]


def add(root: Root, svcname: str, writes: Sequence[Write]) -> None:
    """Note writes; raises OSError. A busy directory does not displace the others."""
    known = read(root, svcname)
    if set(writes) <= set(known):
        return
    by_folder: dict[str, list[Write]] = {}
    for write in dict.fromkeys((*known, *writes)):
        by_folder.setdefault(data_folder(write.path), []).append(write)
    kept: list[Write] = []
    for folder_writes in by_folder.values():
        kept += folder_writes[-FILES_OF_A_FOLDER_MAX:]
    text = "\n".join("\t".join(write) for write in kept[-FILES_MAX:])
    _file(root, svcname).write(text)


def save(root: Root, svcname: str) -> None:
    """Bring the copy up to date; raises OSError."""
    text = _file(root, svcname).read("")
    if text and text != _copy(root, svcname).read(""):
        _copy(root, svcname).write(text)


def forget(root: Root, svcname: str) -> None:
    _file(root, svcname).remove()
    _copy(root, svcname).remove()


def _file(root: Root, svcname: str) -> StateFile[str]:
    return StateFile(f"{root.run}/{svcname}.written", str, mode=0o600)


def _copy(root: Root, svcname: str) -> StateFile[str]:
    return StateFile(root.local_data / f"{svcname}.written", str, mode=0o600, durable=True)

"""Which files on the node's own disks has a service written since the boot?

The daemon notes them (`daemon/watchers/writes`), and `agent/service/local_data` reads them. The record is a
sample: the last few files of the last directories.
"""

from __future__ import annotations

import os
from typing import NamedTuple, Sequence

from opensvc_hb.linux import run_file
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.tracking.data_paths import data_folder

FILES_MAX = 200
FILES_OF_A_FOLDER_MAX = 8


class Write(NamedTuple):
    """A file and its writer; both names are printable."""

    path: str
    program: str


def read(runtime: str, svcname: str) -> list[Write]:
    """Return the writes, the oldest first."""
    return [Write(*line.split("\t")) for line in text_of(_path(runtime, svcname)).splitlines()]


def add(runtime: str, svcname: str, writes: Sequence[Write]) -> None:
    """Note writes; raises OSError. A busy directory does not displace the others."""
    known = read(runtime, svcname)
    if set(writes) <= set(known):
        return
    by_folder: dict[str, list[Write]] = {}
    for write in dict.fromkeys((*known, *writes)):
        by_folder.setdefault(data_folder(write.path), []).append(write)
    kept: list[Write] = []
    for folder_writes in by_folder.values():
        kept += folder_writes[-FILES_OF_A_FOLDER_MAX:]
    text = "\n".join("\t".join(write) for write in kept[-FILES_MAX:])
    run_file.put(_path(runtime, svcname), os.fsencode(text), 0o600)


def forget(runtime: str, svcname: str) -> None:
    run_file.remove(_path(runtime, svcname))


def _path(runtime: str, svcname: str) -> str:
    return f"{runtime}/{svcname}.written"

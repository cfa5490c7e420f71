"""Records the places on the node's own disks that a service used while it ran here.

Open files and volumes show only while the service runs, so `agent/service/local_data` records them.
The record survives a boot.
"""

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.tracking.data_paths import DataPlace, is_below
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.json_records import read_record
from opensvc_hb.node.paths import Root


class UsedPlace(NamedTuple):
    """A place, and the paths by which its data are found again."""

    place: DataPlace
    paths: tuple[str, ...]  # the files that were open there; if there were none, the place itself

    def has_data(self, covered: Sequence[str]) -> bool:
        """Tell whether a file is left outside the `covered` paths, which are never accessed."""
        return any(_has_file(path, covered) for path in self.paths)


def _has_file(path: str, covered: Sequence[str]) -> bool:
    if is_below(path, covered) or Path(path).is_symlink():
        return False
    try:
        with os.scandir(path) as entries:
            return any(_has_file(entry.path, covered) for entry in entries)
    except (FileNotFoundError, NotADirectoryError):
        return Path(path).is_file()


def read(root: Root, svcname: str) -> list[UsedPlace]:
    """Return the places; raises ValueError for a damaged record, and OSError for an unreadable one."""
    try:
        lines = path_of(root, svcname).read_bytes().splitlines()
    except FileNotFoundError:
        return []
    return [read_record(UsedPlace, json.loads(line)) for line in lines]


def save(root: Root, svcname: str, places: Sequence[UsedPlace]) -> None:
    """Replace the record; raises OSError and WriteError."""
    root.local_data.mkdir(parents=True, exist_ok=True)
    replace_file(path_of(root, svcname), "\n".join(map(json.dumps, places)).encode())


def path_of(root: Root, svcname: str) -> Path:
    return root.local_data / f"{svcname}.places"

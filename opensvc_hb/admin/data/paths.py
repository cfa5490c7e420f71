"""Decides which directories may go to a service's disk, and where a disk with several is mounted."""

import os
from collections.abc import Sequence

from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.agent.service import disk_layout
from opensvc_hb.linux.homes import person_in
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.tracking.data_paths import LOOSE_FILES, contains, is_below, is_node_folder

_MOUNTABLE_NODE_FOLDERS = ("/srv", "/opt", "/mnt", "/media", LOOSE_FILES)  # a node boots without these


def parse_mount(path_text: str) -> str:
    """Return the absolute path of a directory that a disk may replace; raises ValueError."""
    path = os.path.abspath(os.path.expanduser(path_text))  # noqa: PTH100, PTH111 - text
    person = person_in(os.path.realpath(path))
    if person is not None and path not in ("/", "/home"):
        cause = f"{path} has the home of {person}, who could not log in on the other nodes"
        raise ValueError(f"{cause}: name the directories in it that have the application's data")
    if not path_text or (is_node_folder(path) and path not in _MOUNTABLE_NODE_FOLDERS):
        raise ValueError(f"{path} belongs to the node: name a directory of the application")
    return path


def parse_mounts(texts: Sequence[str]) -> list[str]:
    """Return the paths of directories that can move side by side; raises ValueError."""
    paths = list(dict.fromkeys(map(parse_mount, texts)))
    for path in paths:
        if not path.isprintable():
            raise ValueError(f"{path!r} is no name: it has more than one line")
        if contains(path, paths):
            raise ValueError(f"{path} contains another of the directories: name only {path}")
    return paths


def disk_directory(service: str, taken: Sequence[str]) -> str:
    """Return a directory of root for a disk that holds several; it lies in none of those in `taken`."""
    for parent in disk_layout.DISK_PARENTS:
        folder = f"{parent}/{service}{disk_layout.DISK_SUFFIX}"
        is_free = not is_below(folder, taken) and not contains(folder, taken) and not names_in(folder)
        if is_free and disk_layout.is_disk_directory(folder):
            return folder
    raise StepFailed(f"{folder} is in use, or not only root's: the disk needs this directory for itself")

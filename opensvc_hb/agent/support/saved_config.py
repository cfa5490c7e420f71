"""Keeps a service's file as it was when the service was started.

A file may be empty, cut or gone when its service has to stop; its resources must still be stopped. So a full
start saves a copy in `run/opensvc`, if possible, which is kept until the next full start.
"""

import os
from collections.abc import Iterable
from pathlib import Path

from opensvc_hb.agent.config.names import SUFFIXES
from opensvc_hb.errors import ConfigurationError
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile
from opensvc_hb.parsing.text_file import read_bytes


def _copy(root: Root, svcname: str, suffix: str) -> StateFile[bytes]:
    return StateFile(f"{root.run}/{svcname}.as-started{suffix}", bytes, mode=0o600)


def save_config(root: Root, svcname: str, path: str | Path) -> None:
    """Save a copy of the file that the service is started from; a failure does not block the start."""
    suffix = os.path.splitext(path)[1]  # noqa: PTH122  # pathlib is too slow here
    _remove_copies(root, svcname, SUFFIXES[: SUFFIXES.index(suffix)])  # older copies must not shadow this one
    try:
        _copy(root, svcname, suffix).write(read_bytes(path))
    except (OSError, ConfigurationError):
        discard_config(root, svcname)


def discard_config(root: Root, svcname: str) -> None:
    """Remove the saved copy; called when no resource of the service runs here."""
    _remove_copies(root, svcname, SUFFIXES)


def _remove_copies(root: Root, svcname: str, suffixes: Iterable[str]) -> None:
    for suffix in suffixes:
        _copy(root, svcname, suffix).try_remove()


def has_same_content(saved_path: Path, path: str | Path) -> bool:
    try:
        return read_bytes(saved_path) == read_bytes(path)
    except (OSError, ConfigurationError):
        return False


def find(root: Root, svcname: str) -> Path | None:
    copies = (_copy(root, svcname, suffix) for suffix in SUFFIXES)
    return next((Path(copy.path) for copy in copies if copy.exists()), None)

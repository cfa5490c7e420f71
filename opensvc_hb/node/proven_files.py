"""Keeps the version of its file under which a service last ran, on whichever node.

The daemon keeps a copy of that version in `var/lib/opensvc/proven`. If the service's file gets an error, the
copy stands in for it (`agent/adapters/proven_loader.py`).
"""

import os
from pathlib import Path

from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile


def copy_path(root: Root, file: Path) -> Path:
    return _folder(root) / file.name


def copies(root: Root) -> list[Path]:
    return list(_folder(root).glob("[!.]*"))


def save(root: Root, file: Path, content: bytes, mtime: float) -> None:
    """Keep a version of a service's file; raises OSError."""
    copy = StateFile(copy_path(root, file), bytes, mode=0o600, durable=True)  # the file may have a password
    if copy.read(None) == content:
        return
    try:
        copy.write(content)
    except OSError:
        copy.remove()  # if the disk is full, an outdated copy must not stay
        raise
    os.utime(copy.path, (mtime, mtime))


def _folder(root: Root) -> Path:
    return root.var / "proven"

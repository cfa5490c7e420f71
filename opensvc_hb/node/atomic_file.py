"""Atomic replacement of a small file: a reader sees either the old content or the new.

Every file that must survive `kill -9`, a power cut or a full disk is written by
`replace_file`. The store is the one exception: it writes in place, since a replacement
needs free space (see `daemon/store/store_file.py`, which uses this module only to make its file).
Nothing here reads, creates directories or takes locks.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Optional

from opensvc_hb.errors import HbError


class WriteError(HbError):
    """A file could not be replaced; its old content stays."""

    # `path`: the file that was to be replaced. `error`: the system's error.
    def __init__(self, path: Path, error: OSError) -> None:
        self.error = error
        super().__init__(f"{path}: cannot be written: {error.strerror or error}")


def sync_directory(directory: Path) -> None:
    """Fsync a directory, so that its entries survive a power cut; raises OSError."""
    directory_fd = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory_fd)
    finally:
        os.close(directory_fd)


def replace_file(path: Path, data: bytes, mode: int = 0o600, owner: Optional[tuple[int, int]] = None) -> None:
    """Replace `path` atomically and durably with this content and mode; raises WriteError."""
    # A reader sees the old file or the new one, whole. A process killed on the way may leave a `.NAME.*`
    # beside it, which nothing reads.
    # `path`: the file, in a directory that exists; a symbolic link is replaced, not followed. `mode`:
    # permissions of the new file, whatever the umask. `owner`: user and group of the new file, as numbers;
    # None for ours. Raises WriteError: the old file is still there, and nothing else is. One case is
    # different: if only the last step (the directory) failed, the new file is in place, but a power cut may
    # bring the old one back.
    import tempfile  # imported late, so that read-only commands start fast

    try:
        temp_fd, name = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    except OSError as error:
        raise WriteError(path, error) from error
    temp_path = Path(name)
    try:
        with os.fdopen(temp_fd, "wb") as file:
            if owner is not None:
                os.fchown(temp_fd, *owner)
            os.fchmod(temp_fd, mode)
            file.write(data)
            file.flush()
            os.fsync(temp_fd)
        temp_path.replace(path)
        sync_directory(path.parent)
    except OSError as error:
        raise WriteError(path, error) from error
    finally:
        temp_path.unlink(missing_ok=True)

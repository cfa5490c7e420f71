"""Small files in `run/opensvc` that are valid until the next boot; `put` writes them whole or not at all.

Every start writes two of them, so for speed their paths are strings and none is synced. `add` needs no
rename: if the writer is killed, a partial file may remain, and its reader must be able to detect that.
"""

import os
from pathlib import Path

from opensvc_hb.node.state_file import StateFile

_CREATE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC


def put(path: str, content: bytes, mode: int = 0o644) -> None:
    StateFile(path, bytes, mode=mode).write(content)


def add(path: str, content: bytes, mode: int = 0o644) -> None:
    """Create a file; raises FileExistsError if it exists. If the write fails, the file is removed."""
    try:
        file_fd = os.open(path, _CREATE_FLAGS, mode)
    except FileNotFoundError:
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        file_fd = os.open(path, _CREATE_FLAGS, mode)
    try:
        while content:  # after a short write on a full disk, the next write raises the error
            content = content[os.write(file_fd, content) :]
    except OSError:
        remove(path)
        raise
    finally:
        os.close(file_fd)


def remove(path: str) -> None:
    """Remove a file, if it exists; raises OSError."""
    try:
        os.unlink(path)  # noqa: PTH108  # faster than pathlib
    except FileNotFoundError:
        return

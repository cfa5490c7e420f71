"""Small files in `run/opensvc` that are valid until the next boot; `put` writes them whole or not at all."""

import os

from opensvc_hb.node.state_file import StateFile


def put(path: str, content: bytes, mode: int = 0o644) -> None:
    StateFile(path, bytes, mode=mode).write(content)


def remove(path: str) -> None:
    """Remove a file, if it exists; raises OSError."""
    try:
        os.unlink(path)  # noqa: PTH108  # faster than pathlib
    except FileNotFoundError:
        return

"""Reads files and folders of the kernel, which may vanish at any moment; the result is then empty."""

from __future__ import annotations

import os
from pathlib import Path
from typing import List, Union


def names_in(folder: Union[str, Path]) -> List[str]:
    try:
        return os.listdir(folder)  # noqa: PTH208  # names only
    except OSError:
        return []


def bytes_of(path: Union[str, Path]) -> bytes:
    try:
        with open(path, "rb", buffering=0) as file:  # noqa: PTH123  # quick
            return file.readall()
    except OSError:
        return b""


def text_of(path: Union[str, Path]) -> str:
    """Return the text of a file without trailing newlines; "" if it cannot be read."""
    return os.fsdecode(bytes_of(path)).rstrip("\n")


def command_line(pid: int) -> List[str]:
    """Return a process's command line, which may contain passwords; empty if it has ended."""
    words = bytes_of(f"/proc/{pid}/cmdline").decode(errors="replace").split("\0")
    return [word for word in words if word]

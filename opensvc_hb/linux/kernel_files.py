"""Reads files and folders of the kernel, which may vanish at any moment; the result is then empty."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Iterator, Union


def names_in(folder: Union[str, Path]) -> list[str]:
    try:
        return os.listdir(folder)  # noqa: PTH208  # faster than pathlib
    except OSError:
        return []


def bytes_of(path: Union[str, Path]) -> bytes:
    try:
        with open(path, "rb", buffering=0) as file:  # noqa: PTH123  # faster than pathlib
            return file.readall()
    except OSError:
        return b""


def text_of(path: Union[str, Path]) -> str:
    """Return the text of a file without trailing newlines; "" if it cannot be read."""
    return os.fsdecode(bytes_of(path)).rstrip("\n")


def write_to(path: Union[str, Path], new_bytes: bytes) -> None:
    """Write to a file of the kernel, which is never created; raises OSError."""
    file_fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(file_fd, new_bytes)
    finally:
        os.close(file_fd)


def is_run_by_systemd(top: Path = Path("/")) -> bool:
    """Tell whether systemd runs the node whose root directory is `top`; only the real root can have one."""
    return top == Path("/") and Path("/run/systemd/system").is_dir()


def all_pids() -> list[int]:
    return [int(name) for name in names_in("/proc") if name.isdigit()]


def open_files(pid: int) -> Iterator[tuple[str, str]]:
    """Yield the link in /proc and the target of each file that a process has open."""
    for name in names_in(f"/proc/{pid}/fd"):
        fd_link = f"/proc/{pid}/fd/{name}"
        with contextlib.suppress(OSError):  # the process has closed the descriptor meanwhile
            yield fd_link, os.readlink(fd_link)  # noqa: PTH115  # callers need a str, not a Path


def command_line(pid: int) -> list[str]:
    """Return a process's command line, which may contain passwords; empty after its end or in an exec."""
    args = bytes_of(f"/proc/{pid}/cmdline").decode(errors="replace").split("\0")
    return [arg for arg in args if arg]

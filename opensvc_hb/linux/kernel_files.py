"""Reads files and folders of the kernel, which may vanish at any moment; the result is then empty.

Most functions return nothing after any error. A proof that something has ended needs the strict ones.
"""

import contextlib
import errno
import os
from collections.abc import Iterator
from pathlib import Path

# A threaded control group refuses to list its processes, which its parent lists.
_GONE_ERRORS = (errno.ENOENT, errno.ENOTDIR, errno.ESRCH, errno.ENODEV, errno.EOPNOTSUPP)
_READ_BYTES = 8192


def names_in(folder: str | Path) -> list[str]:
    try:
        return os.listdir(folder)  # noqa: PTH208  # faster than pathlib
    except OSError:
        return []


def bytes_of(path: str | Path) -> bytes:
    try:
        return _read_all(path)
    except OSError:
        return b""


def _read_all(path: str | Path) -> bytes:
    """A file object would need almost twice the system calls, and a search reads files of each process."""
    file_fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        chunks = []
        while chunk := os.read(file_fd, _READ_BYTES):
            chunks.append(chunk)
        return b"".join(chunks)
    finally:
        os.close(file_fd)


def text_of(path: str | Path) -> str:
    """Return the text of a file without trailing newlines; "" if it cannot be read."""
    return os.fsdecode(bytes_of(path)).rstrip("\n")


def strict_text_of(path: str | Path) -> str:
    """Like `text_of`, but raise OSError if the file exists and cannot be read."""
    try:
        return os.fsdecode(_read_all(path)).rstrip("\n")
    except OSError as error:
        raise_unless_gone(error)
        return ""


def strict_names_in(folder: str | Path) -> list[str]:
    """Like `names_in`, but raise OSError if the folder exists and cannot be read."""
    try:
        return os.listdir(folder)  # noqa: PTH208  # faster than pathlib
    except OSError as error:
        raise_unless_gone(error)
        return []


def raise_unless_gone(error: OSError) -> None:
    if error.errno not in _GONE_ERRORS:
        raise error


def write_to(path: str | Path, new_bytes: bytes) -> None:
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


def status_field(pid: int | str, name: str) -> list[str]:
    """Return the words of a line of /proc/PID/status; none after the process's end."""
    return text_of(f"/proc/{pid}/status").partition(f"\n{name}:")[2].partition("\n")[0].split()


def real_uid(pid: int) -> int | None:
    """/proc/PID belongs to root for some programs of other users, so its owner does not tell."""
    return next(map(int, status_field(pid, "Uid")), None)


def file_stamp(path: str) -> tuple[int, ...] | None:
    """Return a value that changes with a file or a directory; None if there is none."""
    try:
        file_stat = os.stat(path)  # noqa: PTH116  # pathlib is too slow here
    except OSError:
        return None
    return file_stat.st_dev, file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns, file_stat.st_ctime_ns

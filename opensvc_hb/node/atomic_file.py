"""Atomic replacement of a small file: a reader sees either the old content or the new.

A file that a person or another program reads is written by `replace_file`, and removed by `remove_file`. Our
own state goes through `state_file.py`. The store is the one exception: it writes in place, since a
replacement needs free space (`daemon/store/store_file.py`). Nothing here reads, or takes locks.
"""

import os
from pathlib import Path

from opensvc_hb.errors import HbError

_CREATE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC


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


def replace_file(path: Path, data: bytes, mode: int = 0o600, owner: tuple[int, int] | None = None) -> None:
    """Replace `path` atomically and durably with this content and mode; raises WriteError."""
    try:
        write_whole(os.fspath(path), data, mode, owner, durable=True)
    except OSError as error:
        raise WriteError(path, error) from error


def write_whole(
    path: str, data: bytes, mode: int, owner: tuple[int, int] | None = None, *, durable: bool
) -> None:
    """Replace `path` atomically; raises OSError."""
    # If the process is killed midway, a temporary file `.NAME.*` may remain, which nothing reads.
    # `path` must be in an existing directory; a symbolic link is replaced, not followed. `mode` applies
    # whatever the umask. `owner` is (uid, gid), or None for our own.
    # After an error only the old file exists. The exception is a failed fsync of the directory: the new
    # file is then in place, but a power cut may bring the old one back.
    folder, slash, name = path.rpartition("/")
    temp_path = f"{folder}{slash}.{name}.{os.urandom(4).hex()}"
    try:
        with os.fdopen(os.open(temp_path, _CREATE_FLAGS, 0o600), "wb") as file:
            if owner is not None:
                os.fchown(file.fileno(), *owner)
            os.fchmod(file.fileno(), mode)
            file.write(data)
            file.flush()
            if durable:
                os.fsync(file.fileno())
        os.replace(temp_path, path)  # noqa: PTH105  # faster than pathlib
    except BaseException as error:
        if os.path.lexists(temp_path):
            Path(temp_path).unlink()
        if isinstance(error, OSError):
            raise OSError(error.errno, error.strerror, path) from None  # name the file that the user knows
        raise
    if durable:
        sync_directory(Path(path).parent)


def remove_file(path: Path) -> None:
    """Remove a file, if it exists, so that no power cut brings it back; raises OSError."""
    if os.path.lexists(path):  # on a read-only disk, even the removal of a missing file fails
        path.unlink(missing_ok=True)
        sync_directory(path.parent)

"""Permissions of logs and script output: only root and the file's group may read, as passwords may be there.

Every log of a service, and every file with the output of what it runs, is opened by `open_output`. Files that
an OpenSVC agent left open to everybody are closed by the first who writes to them, and all at once
(`restrict_files`) as the daemon begins.

`own_folder` is for a folder where everybody may make one, such as /var/tmp/opensvc: one that somebody else
made, or may write to, is moved out of the way with all that is in it.
"""

import contextlib
import errno
import fnmatch
import os
import stat
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import BinaryIO

from opensvc_hb.node.atomic_file import WriteError, replace_file
from opensvc_hb.node.paths import Root

LOG_MODE = 0o640
_OTHERS_MODE_BITS = 0o007
FREE_BYTES_MIN = 65536  # with less free space, a program's output is discarded
OUTPUT_BYTES_MAX = 5 << 20  # the size limit of an output file
TAIL_BYTES = 1 << 20  # what is kept when that file is cut
_ATTEMPTS = 10  # how often another user may win the race to create a folder


class NotOursError(OSError):
    """Another user keeps creating a directory in the place of ours."""


def open_output(path: str | Path, flags: int) -> int:
    """Open a file that other users must not read, and return its descriptor; raises OSError."""
    # `flags` are those of `os.open`; O_CREAT is added. With O_TRUNC, a file owned by another user is removed
    # first: it could be a FIFO that blocks us, or that user could keep reading it.
    if flags & os.O_TRUNC:
        with contextlib.suppress(FileNotFoundError):
            if os.lstat(path).st_uid not in (0, os.geteuid()):
                Path(path).unlink()
    log_fd = os.open(path, flags | os.O_CREAT | os.O_CLOEXEC, LOG_MODE)
    mode = os.fstat(log_fd).st_mode
    if stat.S_ISREG(mode) and mode & _OTHERS_MODE_BITS:
        with contextlib.suppress(OSError):  # only the file's owner may change its mode
            os.fchmod(log_fd, stat.S_IMODE(mode) & LOG_MODE)
        restrict_files(Path(path).parent.glob(f"{Path(path).name}.*"))
    return log_fd


def open_program_output(path: Path, flags: int, say: Callable[[str], None], whose: str) -> tuple[int, Path]:
    """Open the file for a program's output; on a full disk or an error, open /dev/null instead."""
    # The program would fail if its writes fail. Free space is checked here, because open() succeeds on a full
    # disk.
    try:
        folder = path.parent
        move_message = own_folder(folder)
        if move_message:
            say(move_message)
        fs_stat = os.statvfs(folder)
        if fs_stat.f_bfree * fs_stat.f_frsize >= FREE_BYTES_MIN:
            if flags & os.O_EXCL:  # an earlier program may still write to the file that is there
                path.unlink(missing_ok=True)
            return open_output(path, flags), path
        reason = os.strerror(errno.ENOSPC)
    except OSError as error:
        reason = error.strerror or str(error)
    say(f"{whose} is lost: {path}: {reason}")
    return os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC), Path(os.devnull)


def restrict_files(paths: Iterable[Path]) -> None:
    """Remove other users' permissions from those of the files that this user owns."""
    for path in paths:
        with contextlib.suppress(OSError):  # the file is gone, or the disk is read-only
            file_stat = path.lstat()
            is_own_file = stat.S_ISREG(file_stat.st_mode) and file_stat.st_uid == os.geteuid()
            if is_own_file and file_stat.st_mode & _OTHERS_MODE_BITS:
                path.chmod(stat.S_IMODE(file_stat.st_mode) & LOG_MODE)


def restrict_old_outputs(root: Root) -> None:
    """Remove other users' permissions from the logs that an OpenSVC agent left world-readable."""
    restrict_files(root.log.glob("*.log*"))
    restrict_files(root.outputs.glob("svc_*.log*"))


def read_file_tail(file: BinaryIO, max_bytes: int) -> bytes:
    """Return the last whole lines of a file; a cut inside a line could separate a password from its name."""
    is_truncated = file.seek(max(0, os.fstat(file.fileno()).st_size - max_bytes)) > 0
    return file.read(max_bytes).partition(b"\n")[2] if is_truncated else file.read(max_bytes)


def truncate_output_files(root: Root) -> None:
    """Empty each output that exceeds its limit, and keep its end in FILE.old; its program appends again."""
    paths = [*_paths_in(root.outputs, "svc_*.log"), *_paths_in(root.log, "*.docker.log")]
    for path in (*paths, f"{root.log}/hb.daemon.log"):
        with contextlib.suppress(OSError, WriteError):
            if os.lstat(path).st_size > OUTPUT_BYTES_MAX:
                with os.fdopen(os.open(path, os.O_RDWR | os.O_NOFOLLOW), "r+b") as output_file:
                    tail = read_file_tail(output_file, TAIL_BYTES)
                    output_file.truncate(0)  # truncate first: a full disk has no room for the copy
                replace_file(Path(f"{path}.old"), tail, LOG_MODE)


def _paths_in(folder: Path, pattern: str) -> list[str]:
    """Return the matching entries of a folder. `Path.glob` is too slow for each few seconds."""
    try:
        names = os.listdir(folder)  # noqa: PTH208  # only the names are needed
    except OSError:
        return []
    return [f"{folder}/{name}" for name in fnmatch.filter(names, pattern)]


def own_folder(path: Path) -> str:
    """Create a directory, moving an unsafe one aside; return a message about the move, or ""."""
    # Raises OSError if the directory cannot be created.
    move_message = ""
    for _ in range(_ATTEMPTS):
        try:
            path.mkdir(mode=0o755)
            return move_message
        except FileNotFoundError:
            path.parent.mkdir(parents=True, exist_ok=True)
            continue
        except FileExistsError:
            owner_uid = path.lstat().st_uid
        if owner_uid in (0, os.geteuid()):
            file_stat = path.stat()  # follows symlinks: root may have linked the folder to a larger disk
            if not stat.S_ISDIR(file_stat.st_mode):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path))
            if not file_stat.st_mode & (stat.S_IWOTH | (stat.S_IWGRP if file_stat.st_gid else 0)):
                return move_message
        import tempfile

        # Nobody else can enter a mkdtemp folder; the moved directory is kept there for inspection.
        moved_path = Path(tempfile.mkdtemp(prefix=f"{path.name}.moved-", dir=path.parent), path.name)
        path.replace(moved_path)
        move_message = f"{path} was not owned only by root (uid {owner_uid} made it): moved to {moved_path}"
    raise NotOursError(f"{path}: somebody else makes it again and again: see who owns it")

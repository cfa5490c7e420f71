"""Permissions of logs and script output: only root and the file's group may read, as passwords may be there.

Every log of a service, and every file with the output of what it runs, is opened by `open_output`. Files that
an earlier release left open to everybody are closed by the first who writes to them, and all at once
(`close_to_others`) as the daemon begins.

`own_folder` is for a folder where everybody may make one, such as /var/tmp/opensvc: one that somebody else
made, or may write to, is moved out of the way with all that is in it.
"""

from __future__ import annotations

import contextlib
import errno
import os
import stat
from pathlib import Path
from typing import Callable, Iterable, Tuple, Union

from opensvc_hb.paths import Root

MODE = 0o640
_OTHERS = 0o007
ROOM_BYTES = 65536  # with less free space, a program's output is discarded
_ATTEMPTS = 10  # how often another user may win the race to create a folder


class NotOursError(OSError):
    """Another user keeps creating a directory in the place of ours."""


def open_output(path: Union[str, Path], flags: int) -> int:
    """Open a file that other users must not read, and return its descriptor; raises OSError."""
    # `flags`: as for `os.open`; O_CREAT is added. With O_TRUNC another user's file is removed first: a pipe
    # would block us, and that user could keep reading.
    if flags & os.O_TRUNC:
        with contextlib.suppress(FileNotFoundError):
            if os.lstat(path).st_uid not in (0, os.geteuid()):
                Path(path).unlink()
    descriptor = os.open(path, flags | os.O_CREAT | os.O_CLOEXEC, MODE)
    mode = os.fstat(descriptor).st_mode
    if stat.S_ISREG(mode) and mode & _OTHERS:
        with contextlib.suppress(OSError):  # only the file's owner may change its mode
            os.fchmod(descriptor, stat.S_IMODE(mode) & MODE)
        close_to_others(Path(path).parent.glob(f"{Path(path).name}.*"))
    return descriptor


def open_program_output(path: Path, flags: int, say: Callable[[str], None], whose: str) -> Tuple[int, Path]:
    """Open the file for a program's output; on a full disk or an error, open /dev/null instead."""
    # A program that cannot write would fail. A full disk shows only at the first write, not at the open.
    try:
        folder = path.parent
        told = own_folder(folder)
        if told:
            say(told)
        room = os.statvfs(folder)
        if room.f_bfree * room.f_frsize >= ROOM_BYTES:
            if flags & os.O_EXCL:  # an earlier program may still write to the file that is there
                path.unlink(missing_ok=True)
            return open_output(path, flags), path
        why = os.strerror(errno.ENOSPC)
    except OSError as error:
        why = error.strerror or str(error)
    say(f"{whose} is lost: {path}: {why}")
    return os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC), Path(os.devnull)


def close_to_others(paths: Iterable[Path]) -> None:
    """Remove other users' permissions from those of the files that this user owns."""
    for path in paths:
        try:
            facts = path.lstat()
            if stat.S_ISREG(facts.st_mode) and facts.st_mode & _OTHERS and facts.st_uid == os.geteuid():
                path.chmod(stat.S_IMODE(facts.st_mode) & MODE)
        except OSError:
            continue  # the file is gone, or the disk is read-only


def close_old_outputs(root: Root) -> None:
    """Remove other users' permissions from the logs that an earlier release left world-readable."""
    close_to_others(root.log.glob("*.log*"))
    close_to_others(root.outputs.glob("svc_*.log*"))


def _is_ours_alone(path: Path) -> bool:
    """Tell whether `path` is a real directory, ours or root's, that only its owner can write to."""
    try:
        facts = os.lstat(path)
    except OSError:
        return False
    is_ours = stat.S_ISDIR(facts.st_mode) and facts.st_uid in (0, os.geteuid())
    return is_ours and not facts.st_mode & (stat.S_IWOTH | stat.S_IWGRP)


def own_folder(path: Path) -> str:
    """Create a directory, moving an unsafe one aside; return a message about the move, or ""."""
    # Raises OSError if the directory cannot be created.
    told = ""
    if _is_ours_alone(path):
        return told
    for _ in range(_ATTEMPTS):
        try:
            path.mkdir(mode=0o755)
            return told
        except FileNotFoundError:
            path.parent.mkdir(parents=True, exist_ok=True)
            continue
        except FileExistsError:
            owner = path.lstat().st_uid
        if owner in (0, os.geteuid()):
            facts = path.stat()  # root may have put a link to a larger disk there
            if not stat.S_ISDIR(facts.st_mode):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path))
            if not facts.st_mode & (stat.S_IWOTH | (stat.S_IWGRP if facts.st_gid else 0)):
                return told
        import tempfile

        # Nobody else can enter a mkdtemp folder; the moved directory is kept there for inspection.
        aside = Path(tempfile.mkdtemp(prefix=f"{path.name}.moved-", dir=path.parent), path.name)
        path.replace(aside)
        told = f"{path} was not root's alone (uid {owner} made it): moved to {aside}"
    raise NotOursError(f"{path}: somebody else makes it again and again: see who owns it")

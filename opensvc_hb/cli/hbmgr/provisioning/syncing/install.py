"""How do the files that have arrived get to their places, so that each is whole at every moment?

They arrive in a directory of ours. First all of them are verified, and each old file is copied aside. Then
each new file is written next to its place, flushed and renamed. Rsync's own backup would move the old file
away first, and it does not flush.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import tempfile
import time
from pathlib import Path
from typing import Iterator, Optional, Sequence

from opensvc_hb.agent.support.remote import BACKUP_FOLDER
from opensvc_hb.cli.hbmgr.provisioning.directories import StepFailed
from opensvc_hb.cli.hbmgr.provisioning.syncing.entries import digest_of, owner_ids
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import Action, Change, Entry, FileType
from opensvc_hb.node.atomic_file import sync_directory
from opensvc_hb.node.paths import Root

# Programs that read a whole directory skip this name, and so does the comparison. A later sync reuses it.
_UNFINISHED = ".hbmgr-sync~"
_KEPT_ATTRIBUTES = ("security.selinux", "system.posix_acl_access")


def incoming_folder(root: Root, svcname: str) -> Path:
    return root.var / "hb/incoming" / svcname


def install(root: Root, svcname: str, changes: Sequence[Change]) -> Optional[Path]:
    """Carry out the changes of paths; return the directory with the old files, if there are any."""
    incoming = incoming_folder(root, svcname)
    for change in changes:
        if change.needs_content and change.entry is not None:
            _require_arrival(incoming, change.entry)
    backup = _keep_old_files(root, svcname, changes)
    for change in sorted(changes, key=_rank):
        with _pinned(Path(change.name)) as path:
            _apply(change, path, incoming)
            sync_directory(path.parent)
    return backup


def _require_arrival(incoming: Path, entry: Entry) -> None:
    if digest_of(incoming / entry.content) != entry.content:
        raise StepFailed(f"{entry.path} has changed on the source since the plan: repeat the command")


def _rank(change: Change) -> int:
    """A link follows its target, and a file is removed only when no new file names it."""
    if change.entry is None:
        return 2
    return 1 if change.entry.type is FileType.LINK else 0


@contextlib.contextmanager
def _pinned(path: Path) -> Iterator[Path]:
    """Yield a name for the path by its open directory. Only root's links are followed on the way there."""
    with contextlib.ExitStack() as stack:
        folder = Path("/")
        try:
            for part in path.parent.parts:
                flags = os.O_RDONLY | os.O_DIRECTORY
                status = (folder / part).lstat()
                if not (stat.S_ISLNK(status.st_mode) and status.st_uid in (0, os.geteuid())):
                    flags |= os.O_NOFOLLOW
                folder = stack.enter_context(_opened(folder / part, flags))
            yield folder / path.name
        except OSError as error:
            raise StepFailed(f"{path}: {error.strerror or error}") from None


@contextlib.contextmanager
def _opened(path: Path, flags: int) -> Iterator[Path]:
    """Yield a name that stays with this file, even if its directory's owner puts a link in its place."""
    descriptor = os.open(path, flags, 0o600)
    try:
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def _flush(path: Path) -> None:
    with path.open("rb") as file:
        os.fsync(file.fileno())


def _keep_old_files(root: Root, svcname: str, changes: Sequence[Change]) -> Optional[Path]:
    paths = [Path(change.name) for change in changes if change.action is not Action.PERMIT]
    paths = [path for path in paths if path.is_symlink() or path.is_file()]
    if not paths:
        return None
    parent = root.top / BACKUP_FOLDER
    parent.mkdir(parents=True, exist_ok=True)
    backup = Path(tempfile.mkdtemp(prefix=f"{svcname}.{time.strftime('%Y%m%d-%H%M%S')}.", dir=parent))
    for path in paths:
        copy = backup / path.relative_to("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        status = path.lstat()
        shutil.copy2(path, copy, follow_symlinks=False)
        os.lchown(copy, status.st_uid, status.st_gid)
        if not copy.is_symlink():
            _flush(copy)
        sync_directory(copy.parent)
    return backup


def _apply(change: Change, path: Path, incoming: Path) -> None:
    entry = change.entry
    if entry is None:
        path.unlink(missing_ok=True)
    elif entry.type is FileType.DIRECTORY or change.action is Action.PERMIT:
        if change.action is Action.CREATE:
            path.mkdir(0o700, exist_ok=True)
        with _opened(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK) as opened:
            _set_permissions(opened, entry)
    else:
        unfinished = path.with_name(_UNFINISHED)
        unfinished.unlink(missing_ok=True)
        try:
            _write(unfinished, entry, incoming, path)
            unfinished.replace(path)
        finally:
            unfinished.unlink(missing_ok=True)


def _write(path: Path, entry: Entry, incoming: Path, old_path: Path) -> None:
    times = (entry.mtime_ns, entry.mtime_ns)
    if entry.type is FileType.LINK:
        path.symlink_to(entry.content)
        os.lchown(path, *_owner(entry))
        os.utime(path, ns=times, follow_symlinks=False)
        return
    with _opened(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL) as opened:
        shutil.copyfile(incoming / entry.content, opened)
        for name in _KEPT_ATTRIBUTES:
            with contextlib.suppress(OSError):  # most files have neither
                os.setxattr(opened, name, os.getxattr(old_path, name))
        _set_permissions(opened, entry)
        os.utime(opened, ns=times)
        _flush(opened)


def _set_permissions(path: Path, entry: Entry) -> None:
    os.chown(path, *_owner(entry))
    path.chmod(entry.mode)


def _owner(entry: Entry) -> tuple[int, int]:
    ids = owner_ids(entry)
    if ids is None:
        raise StepFailed(f"{entry.path} needs the owner {entry.user}:{entry.group}, which this node lacks")
    return ids

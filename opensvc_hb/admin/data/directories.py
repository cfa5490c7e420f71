"""Describes a data directory on this node, and keeps it out of an application's way.

A directory whose data have gone to a shared disk is renamed, and an empty one takes its place. So no mount
hides files, and nothing starts on the old ones.
"""

import contextlib
import hashlib
import os
import shutil
import stat
from collections.abc import Container, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host.programs import run_ok
from opensvc_hb.agent.service.disk_layout import IGNORED
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.safe_paths import UnsafeLink, pinned_directory, pinned_entry, real_path
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts

COMPARED_BYTES = 16 << 20  # directories up to this size are compared by their content


class DirStats(NamedTuple):
    """The size, age and digest of a directory's files."""

    files: int = 0
    size_bytes: int = 0
    needs_bytes: int = 0  # the space needed on a disk, directories included
    changed_at: float = 0.0  # the newest file's modification time
    digest: str = ""  # a hash of all file names and contents; "" if too large to compare


BLANK = DirStats(digest="blank")  # it has files that are nobody's data: they are only renamed


def measure(folder: str) -> DirStats:
    """Measure a directory without the mounts in it; one that is missing is empty. Raises OSError."""
    files = 0
    size = 0
    disk_bytes = 0
    mtime = 0.0
    small = []
    for entry in _walk_entries(folder, {mount.mount_point for mount in read_mounts()}, IGNORED):
        try:
            lstat = entry.stat(follow_symlinks=False)
        except FileNotFoundError:  # the running application has just deleted this file
            continue
        disk_bytes += lstat.st_blocks * 512 // (1 if stat.S_ISDIR(lstat.st_mode) else lstat.st_nlink or 1)
        if stat.S_ISREG(lstat.st_mode) or stat.S_ISLNK(lstat.st_mode):
            files = files + 1
            size = size + lstat.st_size
            mtime = max(mtime, lstat.st_mtime)
            if size <= COMPARED_BYTES:
                small.append(entry.path)
    return DirStats(files, size, disk_bytes, mtime, _digest(folder, small) if size <= COMPARED_BYTES else "")


def _walk_entries(
    folder: str, mount_points: Container[str], skipped_names: Sequence[str] = ()
) -> Iterator[os.DirEntry[str]]:
    try:
        entries = [entry for entry in os.scandir(folder) if entry.name not in skipped_names]
    except (FileNotFoundError, NotADirectoryError):
        return
    for entry in entries:
        yield entry
        if entry.is_dir(follow_symlinks=False) and entry.path not in mount_points:
            yield from _walk_entries(entry.path, mount_points)


def _digest(folder: str, files: Sequence[str]) -> str:
    digest = hashlib.sha256()
    try:
        for path in map(Path, sorted(files)):
            file_bytes = os.fsencode(path.readlink()) if path.is_symlink() else _read_file(path)
            digest.update(os.fsencode(f"{path.relative_to(folder)}\0{len(file_bytes)}\0") + file_bytes)
    except OSError:  # the application is at work, so the content is unknown
        return ""
    return digest.hexdigest()


def _read_file(path: Path) -> bytes:
    """The owner of the directory may have put a link or a pipe in the file's place."""
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        return file.read(COMPARED_BYTES) or b""


def trusted_path(folder: str) -> Path:
    """Return a path without its links; raises StepFailed if another user than root can set one of them."""
    try:
        return real_path(folder)
    except UnsafeLink as error:
        raise StepFailed(f"{error}: remove the link, or name the directory without it") from None


@contextlib.contextmanager
def private_directory(parent: Path, name: str) -> Iterator[Path]:
    """Make a directory in a pinned one, and yield its pinned name; no other user can enter it yet."""
    (parent / name).mkdir(0o700)
    with pinned_directory(parent / name) as folder:
        if folder.stat().st_uid != os.geteuid() or names_in(folder):
            raise StepFailed(f"somebody has replaced {folder.resolve()} just now: repeat this command")
        yield folder


def copy_permissions(model: Path, folder: Path) -> None:
    """Give one pinned directory the owner, the mode, the ACL and the label of another one."""
    shutil.copystat(model, folder)
    os.chown(folder, model.stat().st_uid, model.stat().st_gid)


def rename_aside(folder: str, suffix: str) -> bool:
    """Rename a directory that has files, and make an empty one like it; tell whether there is an old one."""
    path = trusted_path(folder)
    if not path.parent.is_dir():
        return False
    has_files = bool(names_in(path)) and not mounts_at(read_mounts(), str(path))
    with pinned_entry(path) as entry:
        old_entry = Path(f"{entry}{suffix}")
        if has_files and os.path.lexists(old_entry):  # the application has written new files there since
            return rename_aside(folder, f"{suffix}.again")
        if has_files:
            entry.rename(old_entry)
        if not os.path.lexists(old_entry):
            return False
        with pinned_directory(old_entry) as old_folder:
            if not os.path.lexists(entry):
                with private_directory(entry.parent, entry.name) as new_folder:
                    copy_permissions(old_folder, new_folder)
            run_ok("sync", "--file-system", str(old_folder))
    return True


def restore_dir(folder: str, suffix: str) -> bool:
    """Undo `rename_aside`; fails if the directory has files again."""
    path = trusted_path(folder)
    if not os.path.lexists(f"{path}{suffix}"):
        return False
    with pinned_entry(path) as entry:
        Path(f"{entry}{suffix}").rename(entry)
    return True

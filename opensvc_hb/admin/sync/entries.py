"""Describes a path of this node, and tells whether a sync may touch it. Changes nothing."""

import contextlib
import grp
import hashlib
import os
import pwd
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path

from opensvc_hb.admin.sync.messages import Entry, FileType
from opensvc_hb.agent.service.local_data import is_accepted
from opensvc_hb.linux.safe_paths import owner_name, pinned_entry
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.file_trees import IGNORED_FILE, is_node_identity
from opensvc_hb.linux.tracking.last_equal import file_name
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import sanitize

_TYPES = {stat.S_IFREG: FileType.FILE, stat.S_IFDIR: FileType.DIRECTORY, stat.S_IFLNK: FileType.LINK}


class Scope:
    """The paths that a sync may touch."""

    def __init__(self, root: Root, skipped: Sequence[str], accepted: Sequence[str]) -> None:
        self.etc = root.etc.resolve()
        self._skipped = _with_real_paths([*skipped, str(root.hb)])
        self._accepted = _with_real_paths(accepted)

    def has(self, path: Path) -> bool:
        name = str(path)
        if is_node_identity(name) or IGNORED_FILE.search(name):
            return False
        if sanitize(name) != name:  # a reply does not carry control characters
            return False
        return not (is_below(name, self._skipped) or is_accepted(name, self._accepted))

    def portable(self, path: Path) -> str:
        """Return the name by which another node finds its own version of a path."""
        return file_name(self.etc, path)

    def walk(self, folder: Path) -> Iterator[Path]:
        """Yield all that lies below a directory, without following a link."""
        for path in sorted(folder.iterdir()):
            if self.has(path) and path != self.etc:
                yield path
                if is_real_directory(path):
                    yield from self.walk(path)


def _with_real_paths(names: Sequence[str]) -> list[str]:
    return [*names, *(os.path.realpath(name) for name in names if name.startswith("/"))]


def is_real_directory(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()


def digest_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


@contextlib.contextmanager
def opened(path: Path, flags: int) -> Iterator[int]:
    """Yield a descriptor of the last name of a pinned path; a link there is never followed."""
    descriptor = os.open(path, flags | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def name_of(descriptor: int) -> Path:
    """Return a name that stays with an open file, even if a user puts a link in the file's place."""
    return Path(f"/proc/self/fd/{descriptor}")


def read_entry(path: Path, name: str, remedy: str = "") -> Entry | None:
    """Return None if the path does not exist; raises UnsafeLink. A file with a remedy is not read."""
    try:
        with pinned_entry(path) as pinned_path, opened(pinned_path, os.O_PATH) as descriptor:
            return entry_of(descriptor, name, remedy)
    except (FileNotFoundError, NotADirectoryError):
        return None


def entry_of(descriptor: int, name: str, remedy: str = "") -> Entry:
    """Take the owner and the content from one descriptor, so that both are of the same file."""
    status = os.fstat(descriptor)
    file_type = _TYPES.get(stat.S_IFMT(status.st_mode), FileType.OTHER)
    content = ""
    if file_type is FileType.LINK:
        content = os.readlink("", dir_fd=descriptor)
    elif file_type is FileType.FILE and not remedy:
        content = digest_of(name_of(descriptor))
    return Entry(
        path=name,
        type=file_type,
        content=content,
        user=owner_name(status.st_uid, is_group=False),
        group=owner_name(status.st_gid, is_group=True),
        mode=stat.S_IMODE(status.st_mode),
        mtime_ns=status.st_mtime_ns,
        remedy=remedy,
        size_bytes=status.st_size,
    )


def owner_ids(entry: Entry) -> tuple[int, int] | None:
    """Return this node's numbers of an entry's user and group; None if it lacks one of them."""
    try:
        uid = int(entry.user) if entry.user.isdigit() else pwd.getpwnam(entry.user).pw_uid
        gid = int(entry.group) if entry.group.isdigit() else grp.getgrnam(entry.group).gr_gid
    except KeyError:
        return None
    return uid, gid

"""What is at a path of this node, and may a sync touch it? Changes nothing."""

from __future__ import annotations

import contextlib
import grp
import hashlib
import os
import pwd
import stat
from pathlib import Path
from typing import Iterator, Optional, Sequence

from opensvc_hb.agent.adapters.comparison.sources import IGNORED_FILE
from opensvc_hb.agent.service.exclusions import is_accepted, is_node_identity
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import Entry, FileType
from opensvc_hb.linux.tracking.data_paths import is_below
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
        return str(path.relative_to(self.etc) if self.etc in path.parents else path)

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
    digest = hashlib.sha256()
    with path.open("rb") as file:
        for chunk in iter(lambda: file.read(1 << 20), b""):
            digest.update(chunk)
    return digest.hexdigest()


def read_entry(path: Path, name: str, remedy: str = "") -> Optional[Entry]:
    """Return None if the path does not exist. A file with a remedy is not sent, so it is not read."""
    try:
        status = path.lstat()
    except (FileNotFoundError, NotADirectoryError):
        return None
    file_type = _TYPES.get(stat.S_IFMT(status.st_mode), FileType.OTHER)
    content = ""
    if file_type is FileType.LINK:
        content = str(path.readlink())
    elif file_type is FileType.FILE and not remedy:
        content = digest_of(path)
    user = str(status.st_uid)
    with contextlib.suppress(KeyError):
        user = pwd.getpwuid(status.st_uid).pw_name
    group = str(status.st_gid)
    with contextlib.suppress(KeyError):
        group = grp.getgrgid(status.st_gid).gr_name
    return Entry(
        name, file_type, content, user, group, stat.S_IMODE(status.st_mode), status.st_mtime_ns, remedy
    )


def owner_ids(entry: Entry) -> Optional[tuple[int, int]]:
    """Return this node's numbers of an entry's user and group; None if it lacks one of them."""
    try:
        uid = int(entry.user) if entry.user.isdigit() else pwd.getpwnam(entry.user).pw_uid
        gid = int(entry.group) if entry.group.isdigit() else grp.getgrnam(entry.group).gr_gid
    except KeyError:
        return None
    return uid, gid

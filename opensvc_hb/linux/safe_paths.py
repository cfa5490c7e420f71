"""Lets root reach a path without following a link that another user can set.

A path is opened one name at a time, each relative to the open directory before it. So the check and the open
are one step. A link is followed only if it is root's, and lies in a directory in which no other user can
replace it. The user who runs this process counts as root.

A pinned name is a path below /proc. It stays with its file, whatever is renamed or linked later. It is valid
inside its `with` block, also for the programs that this process runs. Append at most one name to it, and
follow no link there.
"""

import contextlib
import errno
import io
import os
import re
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

AnyPath = str | Path

_MAX_LINKS = 40  # the kernel's limit
_PIN = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC  # opens no device, and waits for no pipe


class Writer(NamedTuple):
    """Somebody other than root who can write a file or a directory."""

    path: Path
    name: str  # "user NAME", "group NAME" or "everybody"


class UnsafeLink(PermissionError):  # an OSError, so each caller that handles an unreadable path handles it
    """A path leads through a link that another user can set."""

    def __init__(self, link: Path, setter: str) -> None:
        text = f"{link} is a link that {setter} can set, so root does not follow it"
        super().__init__(errno.EACCES, text, str(link))
        self.link = link
        self.setter = setter

    def __str__(self) -> str:
        return str(self.strerror)


def with_real_names(text: str) -> str:
    """Return a message with the present path in the place of each pinned name that is still valid."""
    return re.sub(rf"{_own_descriptors()}/\d+", lambda match: os.path.realpath(match[0]), text)


@contextlib.contextmanager
def _naming_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if isinstance(error.filename, (str, Path)):
            error.filename = with_real_names(str(error.filename))
        raise


@contextlib.contextmanager
def pinned(path: AnyPath) -> Iterator[Path]:
    """Yield a pinned name of a file or a directory; raises UnsafeLink, or another OSError."""
    with _Walk(path) as walk, _naming_errors():
        walk.finish()
        yield walk.pinned_name


@contextlib.contextmanager
def pinned_entry(path: AnyPath) -> Iterator[Path]:
    """Yield the last name of a path in its pinned directory: for lstat, mkdir, rename, unlink or O_EXCL."""
    with pinned(Path(path).parent) as folder:
        yield folder / Path(path).name


@contextlib.contextmanager
def pinned_directory(entry: Path) -> Iterator[Path]:
    """Pin an entry of a pinned directory; raises NotADirectoryError for any link."""
    descriptor = os.open(entry, _PIN | os.O_DIRECTORY)
    try:
        with _naming_errors():
            yield _own_descriptors() / str(descriptor)
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def made_directory(path: AnyPath) -> Iterator[Path]:
    """Like `pinned`, but first make each directory that is missing."""
    with _Walk(path) as walk:
        while walk.pending:
            try:
                walk.step()
            except FileNotFoundError:
                with contextlib.suppress(FileExistsError):
                    os.mkdir(walk.pending[-1], 0o755, dir_fd=walk.descriptor)
                walk.step()
        if not walk.pinned_name.is_dir():
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), str(path))
        yield walk.pinned_name


def open_regular(path: AnyPath) -> io.BufferedReader:
    """Open a file for reading; raises OSError also for a pipe, a device or a directory."""
    with pinned(path) as name:
        if not name.is_file():
            raise OSError(errno.EINVAL, "is no regular file", str(path))
        return name.open("rb")


def real_path(path: AnyPath) -> Path:
    """Return a path without its links; its end need not exist. Raises UnsafeLink, or another OSError."""
    with _Walk(path) as walk:
        with contextlib.suppress(FileNotFoundError, NotADirectoryError):
            walk.finish()
        return walk.reached.joinpath(*reversed(walk.pending))


def other_writer(path: AnyPath) -> Writer | None:
    """Return the first user other than root who can change a path or its content; raises OSError.

    Of a path that does not exist, the directories that do exist are judged.
    """
    with _Walk(path) as walk, contextlib.suppress(FileNotFoundError, NotADirectoryError):
        while walk.pending:
            try:
                walk.step()
            except UnsafeLink as error:
                return Writer(error.link, error.setter)
            name = _writer_of(walk.pinned_name)
            if name is not None:
                return Writer(walk.reached, name)
    return None


class _Walk(contextlib.AbstractContextManager["_Walk"]):
    """The way from / to a path. After a step that fails, the walk stands where it stood."""

    def __init__(self, path: AnyPath) -> None:
        self.pending = list(reversed(Path(path).absolute().parts))  # the next name is the last one
        self.reached = Path("/")
        self.descriptor = os.open("/", _PIN)  # of `reached`
        self._link_count = 0
        self._descriptors = _own_descriptors()

    def __exit__(self, *_: object) -> None:
        os.close(self.descriptor)

    @property
    def pinned_name(self) -> Path:
        return self._descriptors / str(self.descriptor)

    def finish(self) -> None:
        while self.pending:
            self.step()

    def step(self) -> None:
        name = self.pending[-1]
        path = self.reached.parent if name == ".." else self.reached / name
        try:
            descriptor = os.open(name, _PIN, dir_fd=self.descriptor)
        except OSError as error:
            raise OSError(error.errno, error.strerror, str(path)) from None
        try:
            status = os.fstat(descriptor)
            if stat.S_ISLNK(status.st_mode):
                self._require_safe_link(path, status)
                self.pending[-1:] = reversed(Path(os.readlink("", dir_fd=descriptor)).parts)
            else:
                self.pending.pop()
                self.reached = path
                self.descriptor, descriptor = descriptor, self.descriptor
        finally:
            os.close(descriptor)

    def _require_safe_link(self, link: Path, status: os.stat_result) -> None:
        setter = _other_owner(status) or _writer_of(self.pinned_name)
        if setter is not None:
            raise UnsafeLink(link, setter)
        self._link_count += 1
        if self._link_count > _MAX_LINKS:
            raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), str(link))


def _own_descriptors() -> Path:
    return Path("/proc/self/fd").resolve()  # in a child, "self" would be that child


def _writer_of(pinned_name: Path) -> str | None:
    status = pinned_name.stat()
    owner = _other_owner(status)
    # In a sticky directory such as /tmp, a user can replace only the entries that this user owns.
    if owner is not None or (stat.S_ISDIR(status.st_mode) and status.st_mode & stat.S_ISVTX):
        return owner
    if status.st_mode & stat.S_IWOTH:
        return "everybody"
    if not status.st_mode & stat.S_IWGRP:  # with an ACL, this bit is the upper limit of all its entries
        return None
    if status.st_gid != 0:
        return f"group {owner_name(status.st_gid, is_group=True)}"
    with contextlib.suppress(OSError):  # most files have no ACL
        os.getxattr(pinned_name, "system.posix_acl_access")
        return "a user of its ACL"
    return None


def _other_owner(status: os.stat_result) -> str | None:
    if status.st_uid in (0, os.geteuid()):
        return None
    return f"user {owner_name(status.st_uid, is_group=False)}"


def owner_name(owner_id: int, is_group: bool) -> str:
    import grp
    import pwd

    try:
        return grp.getgrgid(owner_id).gr_name if is_group else pwd.getpwuid(owner_id).pw_name
    except KeyError:
        return str(owner_id)


def non_root_reader(file_path: str) -> str | None:
    try:
        path = Path(file_path).resolve()
        file_stat = path.stat()
        if any(not folder.stat().st_mode & (stat.S_IXGRP | stat.S_IXOTH) for folder in path.parents):
            return None
    except OSError:
        return None
    owner = _other_owner(file_stat)
    if owner is not None:
        return owner
    if file_stat.st_mode & stat.S_IROTH:
        return "everybody"
    if file_stat.st_mode & stat.S_IRGRP and file_stat.st_gid != 0:
        return f"group {owner_name(file_stat.st_gid, is_group=True)}"
    return None

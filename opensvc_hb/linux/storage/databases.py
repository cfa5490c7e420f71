"""Finds the files of a database, and copies a SQLite file while a program writes to it."""

import contextlib
import enum
import fnmatch
import mmap
import os
import re
import stat
import time
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.priority import urgently
from opensvc_hb.linux.process.signals import signals_deferred
from opensvc_hb.linux.safe_paths import open_regular, pinned

SIDE_SUFFIXES = (b"-wal", b"-journal", b"-shm")  # of the files that SQLite keeps next to a database
LOCK_WAIT_S = 5.0
HEAD_BYTES = 32
PAUSE_WAIT_S = 5.0  # for so long a copy looks for a sufficient pause between the commits
URGENT_S = 0.5  # the processor time for which those tries have priority; a busy node would stretch each one
_PAUSE_POLL_S = 0.001
_CHUNK_BYTES = 8 << 20
# Source of the next four: sqlite.org/fileformat2.html
_SQLITE_HEAD = b"SQLite format 3\0"
_ROLLBACK_MARK = (18, b"\1\1")  # the offset and the bytes in the head of a file that is not in WAL mode
_LOCK_OFFSET = 1 << 30
_LOCK_BYTES = 512
# The offset and the bytes by which a file of another database begins.
_OTHER_HEADS = (
    (0, b"REDIS00"),
    (0, b"TDB file\n"),
    (0, b"H:2,block"),
    (0, b"\x3f\xd7\x6c\x17"),  # Lucene
    (0, b"\xfe\xfe\x07\x01"),  # MyISAM
    (0, b"\xcf\x9a\x57\x13"),  # GDBM
    (8, b"DUCK"),
    (12, b"\x62\x31\x05\x00"),  # Berkeley DB, tree
    (12, b"\x61\x15\x06\x00"),  # Berkeley DB, hash
    (16, b"\xde\xc0\xef\xbe"),  # LMDB
    (16, b"\xed\xda\x0c\xed"),  # Bolt
)
# A database that is a whole directory has a file with a fixed name there.
DIRECTORY_MARKS = (
    *("PG_VERSION", "ibdata1", "aria_log_control", "mysql.ibd", "WiredTiger"),
    *("appendonly.aof*", "schema.DAT", "MANIFEST-0*"),
)
_OTHER_NAME = re.compile("|".join(map(fnmatch.translate, DIRECTORY_MARKS)))
_STORE_ENTRIES = ((b"objects", b"refs", b"HEAD"), (b"cur", b"new", b"tmp"))  # a git repository, a Maildir
# In these folders of such a store, a further file changes the meaning of no other file.
OPEN_FOLDERS = (b"objects/", b"cur/", b"new/")


class Database(enum.Enum):
    """How a file of a database can be copied."""

    SQLITE = "sqlite"  # by `back_up_sqlite`
    OTHER = "other"  # only while its program is stopped


class Backup(enum.IntEnum):
    """The result of `back_up_sqlite`, and the exit status of its child."""

    DONE = 0
    FAILED = 1
    LOCKED = 2
    NO_DATABASE = 3  # the file only begins like one, or is damaged


def database_of(path: str | bytes) -> Database | None:
    """Judge a regular file; None also if it has gone, or if a link has taken its place."""
    try:
        with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb", 0) as file:
            return database_by_head(path, file.read(HEAD_BYTES) or b"")
    except OSError:
        return None


def database_by_head(path: str | bytes, head: bytes) -> Database | None:
    if head.startswith(_SQLITE_HEAD):
        return Database.SQLITE
    has_name = _OTHER_NAME.match(os.fsdecode(path).rpartition("/")[2])
    has_mark = any(head.startswith(mark, offset) for offset, mark in _OTHER_HEADS)
    return Database.OTHER if has_name or has_mark else None


def stores_among(names: Collection[bytes]) -> set[bytes]:
    """Return the git repositories and Maildirs in a set of paths, each as the prefix of its files."""
    stores: set[bytes] = set()
    for entry, *others in _STORE_ENTRIES:
        prefixes = (name[: -len(entry)] for name in names if (b"/" + name).endswith(b"/" + entry))
        stores.update(prefix for prefix in prefixes if all(prefix + other in names for other in others))
    return stores


def with_side_files(names: Collection[bytes]) -> list[bytes]:
    return [name + suffix for suffix in (b"", *SIDE_SUFFIXES) for name in names]


def main_file(name: bytes, databases: Collection[bytes]) -> bytes | None:
    candidates = (name, *map(name.removesuffix, SIDE_SUFFIXES))
    return next((candidate for candidate in candidates if candidate in databases), None)


def has_data(name: bytes, size_bytes: int, databases: Collection[bytes]) -> bool:
    """A program that only reads a SQLite file also writes its index, and makes empty side files."""
    is_side_file = main_file(name, databases) not in (None, name)
    return not is_side_file or (size_bytes > 0 and not name.endswith(b"-shm"))


def has_rollback_journal(path: str | Path) -> bool:
    """Tell whether a file is a SQLite file without WAL mode, whose readers keep its writers out."""
    try:
        with open_regular(path) as file:
            head = file.read(HEAD_BYTES)
    except OSError:
        return False
    offset, mark = _ROLLBACK_MARK
    return head.startswith(_SQLITE_HEAD) and head.startswith(mark, offset)


class _Pause(NamedTuple):
    """The state of a SQLite file between two commits."""

    head: bytes  # has the number of its commits
    changed_ns: int
    size_bytes: int


def copy_between_commits(source: Path, target: Path) -> bool:
    """Copy a SQLite file into a new one without a lock; False if no pause was long enough. Raises OSError."""
    with pinned(source.parent) as folder, open_regular(folder / source.name) as file:
        room_bytes = 2 * os.fstat(file.fileno()).st_size + _CHUNK_BYTES
        with target.open("w+b") as copy:
            copy.truncate(room_bytes)
            with mmap.mmap(copy.fileno(), room_bytes) as pages, memoryview(pages) as room:
                pause = _PauseReader(file.fileno(), folder / source.name, room).read()
            if pause is not None:
                copy.truncate(pause.size_bytes)
                return True
    target.unlink()
    return False


class _PauseReader:
    """Reads a file straight into the pages of its copy, so the later tries run at the speed of the memory."""

    def __init__(self, descriptor: int, path: Path, room: memoryview) -> None:
        self._descriptor = descriptor
        self._path = path
        self._room = room
        self._ends_at = boottime() + PAUSE_WAIT_S
        self._urgent_until = 0.0  # by this thread's processor time

    def read(self) -> _Pause | None:
        """Return the state that the copy has; None if it has none."""
        is_first = True
        while not _starts_with_data(f"{self._path}-wal"):
            pause = _pause_of(self._descriptor, self._path)
            if pause is not None:
                if self._read_within(pause, is_first):
                    return pause
                self._urgent_until = self._urgent_until or time.thread_time() + URGENT_S
                is_first = False
            if boottime() > self._ends_at:
                break
            time.sleep(_PAUSE_POLL_S)
        return None

    def _read_within(self, pause: _Pause, is_first: bool) -> bool:
        """The first try goes on after a commit, because it allocates the pages for the others."""
        is_whole = True
        with contextlib.ExitStack() as priority:
            if time.thread_time() < self._urgent_until:
                priority.enter_context(urgently())
            for offset in range(0, pause.size_bytes, _CHUNK_BYTES):
                wanted = min(_CHUNK_BYTES, pause.size_bytes - offset)
                with self._room[offset : offset + wanted] as chunk:
                    is_read = os.preadv(self._descriptor, [chunk], offset) == wanted
                is_whole = is_whole and is_read and _pause_of(self._descriptor, self._path) == pause
                if not is_whole and (not is_first or boottime() > self._ends_at):
                    break
                if time.thread_time() > self._urgent_until:
                    priority.close()
        return is_whole


def _pause_of(descriptor: int, path: Path) -> _Pause | None:
    """Return None during a transaction that writes, and if a crash has left its journal."""
    before = _state_of(descriptor)
    os.lseek(descriptor, _LOCK_OFFSET, os.SEEK_SET)
    try:
        os.lockf(descriptor, os.F_TEST, _LOCK_BYTES)  # takes no lock
    except (PermissionError, BlockingIOError):
        return None
    if _starts_with_data(f"{path}-journal") or _starts_with_data(f"{path}-wal"):
        return None
    return before if _state_of(descriptor) == before else None


def _state_of(descriptor: int) -> _Pause:
    status = os.fstat(descriptor)
    return _Pause(os.pread(descriptor, HEAD_BYTES, 0), status.st_ctime_ns, status.st_size)


def _starts_with_data(journal: str) -> bool:
    """SQLite ends a journal in three ways: it deletes it, empties it, or fills its head with zeros."""
    try:
        with open_regular(journal) as file:
            return any(file.read(1))
    except FileNotFoundError:
        return False


def back_up_sqlite(source: Path, target: Path) -> Backup:
    """Write one committed state of a database into a new file; raises OSError. Needs a single thread."""
    with pinned(source.parent) as folder:
        status = (folder / source.name).lstat()
        if not stat.S_ISREG(status.st_mode):
            return Backup.NO_DATABASE
        with signals_deferred() as allow_signals:
            pid = os.fork()
            if pid == 0:
                result = Backup.FAILED
                try:
                    allow_signals()
                    result = _back_up_as_owner(folder, source.name, status, target)
                finally:
                    os._exit(result)
        exit_status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    return Backup(exit_status) if exit_status >= 0 else Backup.FAILED


def _back_up_as_owner(folder: Path, name: str, status: os.stat_result, target: Path) -> Backup:
    """Root must not parse a user's file, and a side file of root would lock the application out."""
    import sqlite3  # imported late for speed

    copy = sqlite3.connect(target)
    copy.executescript("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")
    address = f"file:{Path('/', name).as_uri().removeprefix('file:///')}?mode=rw"
    os.chdir(folder)
    if os.geteuid() == 0:
        os.chroot(".")  # the owner may have no way to its directory, as with a volume of docker
        os.setgroups([Path().stat().st_gid])
        os.setgid(status.st_gid)
        os.setuid(status.st_uid)
    try:
        with contextlib.closing(sqlite3.connect(address, timeout=LOCK_WAIT_S, uri=True)) as database:
            # Take the lock first: the backup would wait for it without a limit.
            database.executescript("BEGIN; PRAGMA schema_version")
            database.backup(copy)
    except sqlite3.OperationalError as error:
        return Backup.LOCKED if "locked" in str(error) else Backup.FAILED
    except sqlite3.DatabaseError:
        return Backup.NO_DATABASE
    copy.close()
    return Backup.DONE

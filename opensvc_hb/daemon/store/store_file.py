"""Stores what a daemon must still know after it was killed, or its node lost power.

The `Stored` record of the core, in a preallocated file of two copies. Each write replaces the older copy and
ends with fdatasync. So a full disk stops no takeover, and a power cut during a write leaves the other copy.
The newest copy with a valid checksum counts. If neither is valid (`damaged`), the daemon starts with an empty
record and an alarm.

On btrfs and zfs an overwrite needs new blocks, so that a full disk can make `write` fail: see `spare`.

Runs in: main thread until the daemon is ready, then the store thread. The caller holds the daemon's lock.
"""

import logging
import os
from collections.abc import Callable
from pathlib import Path
from typing import Self

from opensvc_hb.core.model.stored_state import Stored
from opensvc_hb.daemon.store.format import RecordCache, StoreContent, copy_size_for, encode_copy, parse_store
from opensvc_hb.errors import HbError
from opensvc_hb.node.atomic_file import WriteError, replace_file, sync_directory

log = logging.getLogger(__name__)


class StoreError(HbError):
    """The store could not be made, opened or written; what it held before still counts."""

    def __init__(self, path: Path, reason: str) -> None:
        self.reason = reason
        super().__init__(f"{path}: {reason}")


def _write_all(store_fd: int, file_bytes: bytes, offset: int) -> None:
    while file_bytes:
        written_bytes = os.pwrite(store_fd, file_bytes, offset)
        file_bytes = file_bytes[written_bytes:]
        offset += written_bytes


class Store:
    """The open store of one daemon; make it with `Store.open`."""

    def __init__(self, path: Path, sync: Callable[[int], None]) -> None:
        self.path = path
        # Why the loaded states are empty or may be outdated, as a line for an alarm; None if intact.
        self.damaged: str | None = None
        self._sync = sync
        self._store_fd = -1
        self._copy_size = 0
        self._newest_copy_index = 1
        self.generation = 0  # that of the latest write, even if it has failed
        self._stored_state = Stored()
        self._record_cache = RecordCache()
        self._is_dir_synced = True

    @classmethod
    def open(cls, path: Path, service_count: int, sync: Callable[[int], None] = os.fdatasync) -> Self:
        """Open the store, making or enlarging its file as needed, and read it."""
        # `service_count` is the number of configured services. A file that is too small and cannot be
        # enlarged (full disk) is used as it is, with a warning. `sync` flushes a file descriptor to the disk.
        # Raises StoreError if the file can be neither opened nor created.
        store = cls(path, sync)
        try:
            store._prepare_file(service_count)
        except StoreError:
            store.close()
            raise
        return store

    def read(self) -> Stored:
        """Return the newest valid record, whether it was read by `open` or written since."""
        return self._stored_state

    def write(self, stored_state: Stored) -> None:
        """Write `stored_state` in place and sync it, to survive a power cut; blocks on a slow disk."""
        # Raises StoreError if the write fails; the record must then not be announced to the peers. The
        # previous record stays valid, also after a power cut.
        encoded_copy = encode_copy(stored_state, self.generation + 1, self._copy_size, self._record_cache)
        if encoded_copy is None:
            raise StoreError(
                self.path,
                f"{len(stored_state.instances)} services do not fit in {self._copy_size} bytes: "
                "free some space on its file system, then reload the daemon",
            )
        # Never reuse a generation number: even a failed write may have left a valid copy with that number.
        self.generation += 1
        older_copy_index = 1 - self._newest_copy_index
        try:
            if os.fstat(self._store_fd).st_nlink == 0:
                # The file was removed or replaced. Our record is newer, so create the file again.
                self._replace_file(self._copy_size, stored_state)
                return
            if not self._is_dir_synced:
                sync_directory(self.path.parent)
                self._is_dir_synced = True
            _write_all(self._store_fd, encoded_copy, older_copy_index * self._copy_size)
            self._sync(self._store_fd)
        except OSError as error:
            raise StoreError(self.path, f"cannot be written: {error.strerror or error}") from error
        self._newest_copy_index = older_copy_index
        self._stored_state = stored_state

    def reserve(self, service_count: int) -> None:
        """Enlarge the file for twice this number of services; it never shrinks."""
        # Raises StoreError if the file cannot be enlarged; it then stays in use at its old size.
        needed_size = copy_size_for(service_count)
        if needed_size > self._copy_size:
            self._replace_file(needed_size, None if self.generation == 0 else self._stored_state)

    def close(self) -> None:
        """Close the file; the store cannot be used any more."""
        if self._store_fd >= 0:
            os.close(self._store_fd)
            self._store_fd = -1

    def _prepare_file(self, service_count: int) -> None:
        """Open or create the file; repair it if it is damaged, and enlarge it if needed and possible."""
        on_disk = self._read_file()
        if on_disk is None:
            self._replace_file(copy_size_for(service_count), None)
            return
        self.damaged = on_disk.damaged
        self._copy_size = on_disk.copy_size
        self._newest_copy_index = on_disk.newest_index
        if on_disk.copy is not None:
            self.generation = on_disk.copy.generation
            self._stored_state = on_disk.copy.stored
        if not on_disk.has_right_size:
            stored = on_disk.copy.stored if on_disk.copy else None
            old_size = on_disk.copy_size if on_disk.copy else 0
            self._replace_file(max(copy_size_for(service_count), old_size), stored)
            return
        if on_disk.damaged is not None:
            # Erase unreadable copies: one written by another release might later look newer than ours.
            self._zero_fill()
        try:
            self.reserve(service_count)
        except StoreError as error:
            log.warning("%s; it keeps its size of %d bytes", error, 2 * self._copy_size)

    def _zero_fill(self) -> None:
        try:
            _write_all(self._store_fd, bytes(2 * self._copy_size), 0)
            self._sync(self._store_fd)
        except OSError as error:
            raise StoreError(self.path, f"cannot be written: {error.strerror or error}") from error

    def _read_file(self) -> StoreContent | None:
        """Open the file and return its content; None if there is none, or it is empty."""
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True)
            self._store_fd = os.open(self.path, os.O_RDWR | os.O_CLOEXEC)
        except FileNotFoundError:
            return None
        except OSError as error:
            raise StoreError(self.path, f"cannot be opened: {error.strerror or error}") from error
        try:
            # A killed daemon's last write may not be on the disk yet. And after a failed write, the page
            # cache may hold data that the disk never got: drop the cache, and believe the disk.
            self._sync(self._store_fd)
            os.posix_fadvise(self._store_fd, 0, 0, os.POSIX_FADV_DONTNEED)
            with open(self._store_fd, "rb", buffering=0, closefd=False) as file:
                file_bytes = file.readall()
        except OSError as error:
            self.close()
            raise StoreError(self.path, f"cannot be read: {error.strerror or error}") from error
        return parse_store(file_bytes) if file_bytes else None

    def _replace_file(self, copy_size: int, stored_state: Stored | None) -> None:
        """Replace the file by a new, fully allocated file with `stored_state` as its first copy."""
        generation = self.generation + (stored_state is not None)
        encoded_copy = b"" if stored_state is None else encode_copy(stored_state, generation, copy_size)
        assert encoded_copy is not None, "a new file is never smaller than what it must hold"
        problem: WriteError | None = None
        try:
            replace_file(self.path, encoded_copy.ljust(2 * copy_size, b"\0"))
            self._is_dir_synced = True
        except WriteError as error:
            problem = error
        # Whether the path names the new file shows if a failure came before or after the rename.
        if not self._adopt_file(copy_size):
            reason = problem.error.strerror if problem else "it was replaced meanwhile"
            raise StoreError(self.path, f"cannot be made with {2 * copy_size} bytes: {reason}") from problem
        self._copy_size = copy_size
        self.generation = generation
        self._newest_copy_index = 1 if stored_state is None else 0
        if stored_state is not None:
            self._stored_state = stored_state
        if problem is not None:
            self._is_dir_synced = False
            raise StoreError(self.path, f"may not survive a power cut: {problem}") from problem

    def _adopt_file(self, copy_size: int) -> bool:
        """Switch to the file at `path` if it is a new file of the expected size; tell whether it is."""
        try:
            store_fd = os.open(self.path, os.O_RDWR | os.O_CLOEXEC)
        except OSError:
            return False
        if os.fstat(store_fd).st_size != 2 * copy_size or self._is_same_file(store_fd):
            os.close(store_fd)
            return False
        self.close()
        self._store_fd = store_fd
        return True

    def _is_same_file(self, store_fd: int) -> bool:
        """Tell whether `store_fd` refers to the file that this store has open."""
        return self._store_fd >= 0 and os.path.samestat(os.fstat(store_fd), os.fstat(self._store_fd))

"""Keeps the states in a file in /run while the disk below /var cannot be written.

So stops and starts do not depend on that disk. After a restart of the daemon the spare is as good as the
store. A power cut deletes it: so nothing is announced that an older record in the store would not cover
(`core.write_barrier`).

Every record has a generation, so that the newest is known. A write that failed may have reached the disk
anyway.

Runs in: main thread until the daemon is ready, then the store thread.
"""

import logging
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.core.lifecycle.write_barrier import can_lose
from opensvc_hb.core.model.stored_state import Stored
from opensvc_hb.daemon.store.format import Copy, copy_size_for, decode_copy, encode_copy, valid_copies
from opensvc_hb.daemon.store.store_file import Store, StoreError
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.node.atomic_file import WriteError, replace_file

log = logging.getLogger("store")

STORE_NAME = "hb.store"  # the file name of the store in `var/lib/opensvc`, and of its spare in /run
DISK_RETRY_S = 10.0  # the delay before a failed disk is tried again: each attempt may take long


def read_newest_state(path: Path, spare_path: Path) -> Stored:
    """Return the newest record in a store or its spare, or an empty record; changes no file."""
    store_copies = []
    for file in (path, spare_path):
        store_copies += valid_copies(bytes_of(file))
    return max(store_copies, key=lambda copy: copy.generation).stored if store_copies else Stored()


@dataclass(eq=False)
class SpareStore:
    """The store of one daemon, and its spare."""

    path: Path  # the store's file
    spare: Path  # the spare file in /run
    services: int  # the number of configured services
    clock: Callable[[], float] = time.monotonic
    sync: Callable[[int], None] = os.fdatasync  # flushes a file descriptor to the disk

    def __post_init__(self) -> None:
        # Why the loaded states are empty or may be outdated, as a line for an alarm; None if intact.
        self.damaged: str | None = None
        self._disk_retry_at = 0.0
        self._disk_store: Store | None = None
        self._stored_state = Stored()
        # the records that may be on the disk after failed writes; a power cut would restore one of them
        self._on_disk: list[Stored] = []
        self._generation = 0
        self._has_spare_file = self.spare.exists()
        is_store_missing = not self.path.exists()
        self.disk_problem = self._open_disk_store()  # why the disk cannot be written, "" if it can
        if self._disk_store is not None:
            self.damaged = self._disk_store.damaged
            self._stored_state = self._disk_store.read()
            self._generation = self._disk_store.generation
            self._on_disk = [self._stored_state]
            if is_store_missing:  # an operator who deletes the store wants the spare's states forgotten too
                self.spare.unlink(missing_ok=True)
        else:
            log.error("%s: %s; states are kept in %s meanwhile", self.path, self.disk_problem, self.spare)
            self._load_read_only()
        spare_copy = decode_copy(bytes_of(self.spare))
        if isinstance(spare_copy, Copy) and spare_copy.generation >= self._generation:
            self._stored_state = spare_copy.stored
            self._generation = spare_copy.generation

    def read(self) -> Stored:
        """Return the newest record, whether it was read at startup or written since."""
        return self._stored_state

    def write(self, stored_state: Stored) -> None:
        """Store a record on the disk, or in the spare file if the disk cannot be written."""
        # Raises StoreError if the record is not stored safely enough to be announced to the peers.
        may_skip_disk = all(can_lose(disk_state, stored_state) for disk_state in self._on_disk)
        problem = self.disk_problem
        if not may_skip_disk or not problem or self.clock() >= self._disk_retry_at:
            problem = self._write_to_disk(stored_state)
        if problem:
            self._write_spare(stored_state)
        elif self._has_spare_file:
            self.spare.unlink(missing_ok=True)
            self._has_spare_file = False
        if bool(problem) != bool(self.disk_problem):
            log_text = f"{problem}; states are kept in {self.spare} meanwhile" if problem else "written again"
            log.error("%s: %s", self.path, log_text)
        self.disk_problem = problem
        if problem and not may_skip_disk:
            raise StoreError(self.path, f"{problem}, and another node relies on what is new")
        self._stored_state = stored_state

    def reserve(self, service_count: int) -> None:
        """Enlarge the store for this many services; raises StoreError if that fails."""
        self.services = service_count
        if self._disk_store is not None:
            self._disk_store.reserve(service_count)

    def close(self) -> None:
        """Close the files; nothing can be written any more."""
        if self._disk_store is not None:
            self._disk_store.close()

    def _open_disk_store(self) -> str:
        """Open the store on the disk; return the error text, "" on success."""
        try:
            self._disk_store = Store.open(self.path, self.services, self.sync)
        except StoreError as error:
            return error.reason
        return ""

    def _write_to_disk(self, stored_state: Stored) -> str:
        """Write a record to the disk; return the error text, "" on success."""
        self._disk_retry_at = self.clock() + DISK_RETRY_S
        if self._disk_store is None:
            disk_error = self._open_disk_store()
            if self._disk_store is None:
                return disk_error
        self._disk_store.generation = max(self._disk_store.generation, self._generation)  # above the spare's
        try:
            self._disk_store.write(stored_state)
        except StoreError as error:
            if not any(can_lose(old, stored_state) and can_lose(stored_state, old) for old in self._on_disk):
                self._on_disk.append(stored_state)
            return error.reason
        finally:
            self._generation = max(self._generation, self._disk_store.generation)
        self._on_disk = [stored_state]
        return ""

    def _load_read_only(self) -> None:
        """Read a store that cannot be opened for writing; its newest copy may be only in the page cache."""
        store_copies = sorted(valid_copies(bytes_of(self.path)), key=lambda copy: copy.generation)
        if store_copies:
            self._stored_state = store_copies[-1].stored
            self._generation = store_copies[-1].generation
        elif self.path.exists():
            self.damaged = f"{self.path}: it has no valid copy, and cannot be written"
        self._on_disk = [copy.stored for copy in store_copies] or [Stored()]

    def _write_spare(self, stored_state: Stored) -> None:
        """Write a record to the spare file; raises StoreError."""
        self._generation += 1
        encoded = encode_copy(stored_state, self._generation, copy_size_for(len(stored_state.instances)))
        assert encoded is not None, "a copy is as large as it must be"
        self._has_spare_file = True
        try:
            replace_file(self.spare, encoded)
        except WriteError as error:
            raise StoreError(self.spare, f"cannot be written either: {error.error.strerror}") from error

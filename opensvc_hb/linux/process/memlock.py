"""How does a process keep its memory, without taking more than it uses?

`mlockall(MCL_CURRENT)` fills the free ends of heaps with zeros, and copies each page that forked processes
share. So only what is there is locked, and what comes later as it is touched; but first every file that is
mapped is read in, since code that has never run must not come from a disk when it is needed. Runs in: main
thread, before others are started.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Any

from opensvc_hb.linux.libc import libc

_MCL_CURRENT, _MCL_FUTURE, _MCL_ONFAULT = 1, 2, 4
_MADV_POPULATE_READ = 22
_M_MMAP_THRESHOLD, _M_ARENA_MAX = -3, -8
_LARGE_BYTES = 128 << 10


def trim_heap() -> None:
    """Return free heap memory to the system, and make later large blocks return as soon as freed.

    Call this before locking memory: afterwards only large blocks can go. Source: mallopt(3), malloc_trim(3).
    """
    library = libc()
    with contextlib.suppress(AttributeError):  # these functions exist only in glibc
        library.mallopt(_M_MMAP_THRESHOLD, _LARGE_BYTES)
        library.mallopt(_M_ARENA_MAX, 1)
        library.malloc_trim(0)


def lock_all() -> None:
    """Lock the memory in use now, and other pages when first touched (mlockall with MCL_ONFAULT)."""
    import ctypes  # imported late: only this function needs it

    library = ctypes.CDLL(None, use_errno=True)
    trim_heap()
    library.madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)

    def call(function: Any, *arguments: int) -> None:
        if function(*arguments) != 0:
            number = ctypes.get_errno()
            raise OSError(number, os.strerror(number))

    try:
        for start, end in _file_mappings():
            call(library.madvise, start, end - start, _MADV_POPULATE_READ)
        is_resident = not _is_swapped()
    except OSError:  # not supported before Linux 5.14
        is_resident = False
    if not is_resident:
        call(library.mlockall, _MCL_CURRENT)
    # Later mappings are locked as they are touched: otherwise each thread's stack of 8 MiB
    # would be resident from its first moment.
    call(library.mlockall, _MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT)


def _file_mappings() -> list[tuple[int, int]]:
    """Return the start and end of each readable mapping of a file."""
    mappings = []
    for line in Path("/proc/self/maps").read_text(errors="replace").splitlines():
        addresses, permissions, _offset, _device, inode, *_path = line.split(maxsplit=5)
        if inode != "0" and permissions.startswith("r"):
            start, end = addresses.split("-")
            mappings.append((int(start, 16), int(end, 16)))
    return mappings


def _is_swapped() -> bool:
    """Tell whether any page of this process is swapped out."""
    status = Path("/proc/self/status").read_text(errors="replace")
    return any(line.startswith("VmSwap:") and line.split()[1] != "0" for line in status.splitlines())

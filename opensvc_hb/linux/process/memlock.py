"""Locks a process's memory, without taking more than it uses.

`mlockall(MCL_CURRENT)` fills the free ends of heaps with zeros, and copies each page that forked processes
share. So only what is there is locked, and what comes later as it is touched; but first every file that is
mapped is read in, since code that has never run must not come from a disk when it is needed. Runs in: main
thread, before others are started.
"""

import contextlib
import os
from pathlib import Path
from typing import Any

from opensvc_hb.linux.libc import libc

_MCL_CURRENT = 1
_MCL_FUTURE = 2
_MCL_ONFAULT = 4
_MADV_POPULATE_READ = 22
_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8
_MMAP_THRESHOLD_BYTES = 128 << 10


def trim_heap() -> None:
    """Return free heap memory to the system, and make later large blocks return as soon as freed.

    Call this before locking memory: afterwards only large blocks can go. Source: mallopt(3), malloc_trim(3).
    """
    c_library = libc()
    with contextlib.suppress(AttributeError):  # these functions exist only in glibc
        c_library.mallopt(_M_MMAP_THRESHOLD, _MMAP_THRESHOLD_BYTES)
        c_library.mallopt(_M_ARENA_MAX, 1)
        c_library.malloc_trim(0)


def lock_all() -> None:
    """Lock the memory in use now, and other pages when first touched (mlockall with MCL_ONFAULT)."""
    import ctypes  # imported late: only this function needs it

    c_library = ctypes.CDLL(None, use_errno=True)
    trim_heap()
    c_library.madvise.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)

    def call_libc(c_function: Any, *arguments: int) -> None:
        if c_function(*arguments) != 0:
            error_number = ctypes.get_errno()
            raise OSError(error_number, os.strerror(error_number))

    try:
        for start_address, end_address in _file_mappings():
            call_libc(c_library.madvise, start_address, end_address - start_address, _MADV_POPULATE_READ)
        is_all_resident = not _is_swapped()
    except OSError:  # MADV_POPULATE_READ needs Linux 5.14
        is_all_resident = False
    if not is_all_resident:
        call_libc(c_library.mlockall, _MCL_CURRENT)
    # Later mappings are locked as they are touched: otherwise each thread's stack of 8 MiB
    # would be resident from its first moment.
    call_libc(c_library.mlockall, _MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT)


def _file_mappings() -> list[tuple[int, int]]:
    address_ranges = []
    for line in Path("/proc/self/maps").read_text(errors="replace").splitlines():
        address_range, permissions, _offset, _device, inode, *_path = line.split(maxsplit=5)
        if inode != "0" and permissions.startswith("r"):
            start_address, end_address = address_range.split("-")
            address_ranges.append((int(start_address, 16), int(end_address, 16)))
    return address_ranges


def _is_swapped() -> bool:
    status_text = Path("/proc/self/status").read_text(errors="replace")
    return any(line.startswith("VmSwap:") and line.split()[1] != "0" for line in status_text.splitlines())

"""Locks a process's memory, without taking more than it uses.

`mlockall(MCL_CURRENT)` fills the free ends of heaps with zeros, and copies each page that forked processes
share. So only what is there is locked, and what comes later as it is touched; but first every file that is
mapped is read in, since code that has never run must not come from a disk when it is needed. Runs in: main
thread, before others are started.
"""

import contextlib
from pathlib import Path

from opensvc_hb.linux.kernel_files import status_field
from opensvc_hb.linux.libc import checked, libc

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
    from ctypes import c_size_t, c_void_p  # imported late: only this function needs it

    trim_heap()
    try:
        for start_address, end_address in _file_mappings():
            length = c_size_t(end_address - start_address)
            checked(libc().madvise(c_void_p(start_address), length, _MADV_POPULATE_READ))
        is_all_resident = status_field("self", "VmSwap")[:1] in ([], ["0"])
    except OSError:  # MADV_POPULATE_READ needs Linux 5.14
        is_all_resident = False
    if not is_all_resident:
        checked(libc().mlockall(_MCL_CURRENT))
    # Later mappings are locked as they are touched: otherwise each thread's stack of 8 MiB
    # would be resident from its first moment.
    checked(libc().mlockall(_MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT))


def _file_mappings() -> list[tuple[int, int]]:
    address_ranges = []
    for line in Path("/proc/self/maps").read_text(errors="replace").splitlines():
        address_range, permissions, _offset, _device, inode, *_path = line.split(maxsplit=5)
        if inode != "0" and permissions.startswith("r"):
            start_address, end_address = address_range.split("-")
            address_ranges.append((int(start_address, 16), int(end_address, 16)))
    return address_ranges

"""The C library, for the few system calls that Python lacks, or that its builds from conda lack."""

import functools
import os
from typing import Any

# The same on each architecture that Debian and Red Hat support, except MIPS.
_SYS_PIDFD_SEND_SIGNAL = 424
_SYS_PIDFD_OPEN = 434
_MFD_CLOEXEC = 1


@functools.cache
def libc() -> Any:
    """Return the library; `ctypes.get_errno` tells why a call has failed."""
    import ctypes  # imported late: most commands never need ctypes

    return ctypes.CDLL(None, use_errno=True)


def last_error() -> OSError:
    """Return the error of this thread's last call of the library."""
    import ctypes

    return OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def pidfd_open(pid: int) -> int:
    return checked(libc().syscall(_SYS_PIDFD_OPEN, pid, 0))


def pidfd_send_signal(pidfd: int, signum: int) -> None:
    checked(libc().syscall(_SYS_PIDFD_SEND_SIGNAL, pidfd, signum, None, 0))


def memfd_create(name: str) -> int:
    return checked(libc().memfd_create(name.encode(), _MFD_CLOEXEC))


def checked(result: int) -> int:
    if result < 0:
        raise last_error()
    return result

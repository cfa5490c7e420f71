"""The C library, for the few system calls that Python lacks."""

from __future__ import annotations

import functools
import os
from typing import Any


@functools.cache
def libc() -> Any:
    """Return the library; `ctypes.get_errno` tells why a call has failed."""
    import ctypes  # imported late: most commands never need ctypes

    return ctypes.CDLL(None, use_errno=True)


def last_error() -> OSError:
    """Return the error of this thread's last call of the library."""
    import ctypes

    return OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

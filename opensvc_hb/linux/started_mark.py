"""Was this service started here, during this life of the node, and not stopped since?

Some services cannot tell whether they are up: their launchers have no check. For those, and only for those,
the last whole start or stop decides. The mark is a file in `run/opensvc` that names the boot in which it was
made.
"""

from __future__ import annotations

import contextlib
import functools
import os
from pathlib import Path

from opensvc_hb.linux import run_file
from opensvc_hb.paths import Root

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
FIRST_PROCESS = Path("/proc/1/stat")
_LONGEST = 256  # bytes that are read of a mark


@functools.cache
def this_life() -> str:
    """Identify this boot by the boot id and the start time of process 1, which may be a container's."""
    boot = BOOT_ID.read_text(encoding="ascii").strip()
    started = FIRST_PROCESS.read_text(encoding="utf-8", errors="replace").rpartition(")")[2].split()[19]
    return f"{boot} {started}"


def mark_file(root: Root, svcname: str) -> Path:
    return Path(_path(root, svcname))


def _path(root: Root, svcname: str) -> str:
    return f"{root.run}/{svcname}.started"


def set_mark(root: Root, svcname: str) -> None:
    """Record until the next boot that the whole service was started; a failure to write is ignored."""
    path, content = _path(root, svcname), f"{this_life()}\n".encode("ascii")
    with contextlib.suppress(OSError):
        try:
            run_file.add(path, content)
        except FileExistsError:
            if not is_marked(root, svcname):
                run_file.put(path, content)


def remove_mark(root: Root, svcname: str) -> None:
    run_file.remove(_path(root, svcname))


def is_marked(root: Root, svcname: str) -> bool:
    try:
        descriptor = os.open(_path(root, svcname), os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        return os.read(descriptor, _LONGEST).strip() == this_life().encode("ascii")
    except OSError:
        return False
    finally:
        os.close(descriptor)

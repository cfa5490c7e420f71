"""Which processes use data below a mount point while the service's file system is not mounted?

An old copy of the data may lie there, from before the cluster. A database started on the standby node finds
that copy, and after a takeover would keep using it, hidden under the mount. Such processes are found by their
open files. Runs in: the process of an action, or of a question.
"""

from __future__ import annotations

import contextlib
import os
from typing import Iterator, Sequence, Tuple

from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.mounts import parse_mountinfo
from opensvc_hb.linux.processes import Process, look_at, with_ancestors


def users_of(places: Sequence[str]) -> Tuple[Process, ...]:
    """Return processes that have a file open below mount points on which nothing is mounted."""
    if not places:
        return ()
    with open("/proc/self/mountinfo", errors="surrogateescape") as file:  # noqa: PTH123  # quick
        mounted = {mount.mount_point for mount in parse_mountinfo(file.read())}
    hidden = tuple(f"{place}/" for place in places if place not in mounted and names_in(place))
    if not hidden:
        return ()
    spared = with_ancestors(os.getpid())
    pids = (int(name) for name in names_in("/proc") if name.isdigit())
    found = (look_at(pid) for pid in pids if pid not in spared and _has_open(pid, hidden))
    return tuple(process for process in found if process is not None and process.lives)


def _has_open(pid: int, places: Tuple[str, ...]) -> bool:
    for link, target in _opened(pid):
        if target.startswith(places):
            with contextlib.suppress(OSError):  # in a container the path may mean another file
                if os.path.samestat(os.stat(link), os.stat(target)):  # noqa: PTH116  # text
                    return True
    return False


def _opened(pid: int) -> Iterator[Tuple[str, str]]:
    """Yield the link in /proc and the target of each file that a process has open."""
    for name in names_in(f"/proc/{pid}/fd"):
        link = f"/proc/{pid}/fd/{name}"
        with contextlib.suppress(OSError):  # it is closed by now
            yield link, os.readlink(link)  # noqa: PTH115  # text

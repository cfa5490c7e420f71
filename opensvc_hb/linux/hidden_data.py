"""Which processes use data below a mount point while the service's file system is not mounted?

An old copy of the data may lie there, from before the cluster. A database started on the standby node finds
that copy, and after a takeover would keep using it, hidden under the mount. Such processes are found by their
open files. Runs in: the process of an action, or of a question.
"""

from __future__ import annotations

import contextlib
import os
from typing import Sequence, Tuple

from opensvc_hb.linux.kernel_files import all_pids, names_in, open_files
from opensvc_hb.linux.mounts import read_mounts
from opensvc_hb.linux.processes import Process, look_at, with_ancestors


def unmounted(places: Sequence[str]) -> Tuple[str, ...]:
    """Return the mount points on which nothing is mounted."""
    if not places:
        return ()
    mounted = {mount.mount_point for mount in read_mounts()}
    return tuple(place for place in places if place not in mounted)


def users_of(places: Sequence[str]) -> Tuple[Process, ...]:
    """Return processes that have a file open below mount points on which nothing is mounted."""
    hidden = tuple(f"{place}/" for place in unmounted(places) if names_in(place))
    if not hidden:
        return ()
    spared = with_ancestors(os.getpid())
    found = (look_at(pid) for pid in all_pids() if pid not in spared and _has_open(pid, hidden))
    return tuple(process for process in found if process is not None and process.lives)


def _has_open(pid: int, places: Tuple[str, ...]) -> bool:
    for link, target in open_files(pid):
        if target.startswith(places):
            with contextlib.suppress(OSError):  # in a container the same path may be another file
                if os.path.samestat(os.stat(link), os.stat(target)):  # noqa: PTH116  # text
                    return True
    return False

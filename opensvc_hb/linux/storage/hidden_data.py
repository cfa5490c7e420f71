"""Finds the processes that use data below a mount point while the service's file system is not mounted.

An old copy of the data may lie there, from before the cluster. A database started on the standby node finds
that copy, and after a takeover would keep using it, hidden under the mount. Such processes are found by their
open files. Runs in: the process of an action, or of a question.
"""

import contextlib
import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from opensvc_hb.linux.kernel_files import all_pids, names_in, open_files, text_of
from opensvc_hb.linux.process.table import Process, read_pid, with_ancestors
from opensvc_hb.linux.storage.mount_users import is_open_for_writing
from opensvc_hb.linux.storage.mounts import read_mounts


def unmounted(mount_points: Sequence[str]) -> tuple[str, ...]:
    if not mount_points:
        return ()
    mounted_paths = {mount.mount_point for mount in read_mounts()}
    return tuple(path for path in mount_points if path not in mounted_paths)


def stale_users(mount_points: Sequence[str], only_writers: bool = False) -> tuple[Process, ...]:
    """Return processes that have a file open below mount points on which nothing is mounted."""
    hidden_prefixes = tuple(f"{path}/" for path in unmounted(mount_points) if names_in(path))
    if not hidden_prefixes:
        return ()
    exempt = with_ancestors(os.getpid())
    processes = []
    for pid in all_pids():
        links = [] if pid in exempt else _links_below(open_files(pid), hidden_prefixes)
        if any(map(is_open_for_writing, links)) if only_writers else links:
            processes.append(read_pid(pid))
    return tuple(process for process in processes if process is not None and process.alive)


def is_in_use(folder: str) -> bool:
    """Tell whether a process has a directory or a file of it open or mapped, or stands in it."""
    for pid in all_pids():
        links = list(open_files(pid))
        with contextlib.suppress(OSError):  # the process has ended
            links.append((f"/proc/{pid}/cwd", str(Path(f"/proc/{pid}/cwd").readlink())))
        if _links_below(links, (f"{folder}/",)):
            return True
        if f" {folder}/" in text_of(f"/proc/{pid}/maps"):
            return True
    return False


def _links_below(links: Iterable[tuple[str, str]], prefixes: tuple[str, ...]) -> list[str]:
    found = []
    for link, path in links:
        if f"{path}/".startswith(prefixes):
            with contextlib.suppress(OSError):  # in a container the same path may be another file
                if os.path.samestat(os.stat(link), os.stat(path)):  # noqa: PTH116  # paths are str
                    found.append(link)
    return found

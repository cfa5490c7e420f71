"""Finds the settings of a service that have changed since its programs last started or reloaded.

A file has only the wall clock's time, so the answer never causes an action: it only refuses a planned move.
"""

import contextlib
import time
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.hangs.activity import started_at
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.process_tags import tags_of_starts

_TICK_S = 0.05  # the kernel stamps files and processes only this exactly
_STARTED = "ActiveEnterTimestampMonotonic"
_CHANGED = "StateChangeTimestampMonotonic"  # unlike the times of `ExecReload`, it survives a daemon-reload


class Reader(NamedTuple):
    """A program that reads settings when it starts or reloads."""

    read_at_s: float  # on the wall clock
    places: Sequence[str] = ()  # the settings that are known to be its own
    reload: str = ""  # the command that reloads it


def unit_reader(shown: Mapping[str, str], unit: str, places: Sequence[str]) -> Reader:
    """Judge by systemd's properties. A stop, or a start or a reload that has failed, has tried nothing."""
    is_active = shown.get("ActiveState") == "active"
    has_succeeded = is_active and shown.get("ReloadResult") == "success"
    since_boot_us = int(shown.get(_CHANGED if has_succeeded else _STARTED) or 0)
    reload = f"systemctl reload {unit}" if is_active and shown.get("CanReload") == "yes" else ""
    return Reader(time.time() - time.monotonic() + since_boot_us / 1e6, places, reload)


def script_readers(runtime_dir: str, svcname: str, rids: Sequence[str]) -> list[Reader]:
    """The oldest process of each of these resources stands for its program."""
    starts_by_rid: dict[str, list[float]] = {}
    for pid, tag in tags_of_starts(runtime_dir) if rids else ():
        process = read_pid(pid) if tag.svcname == svcname and tag.rid in rids else None
        if process is not None:
            starts_by_rid.setdefault(tag.rid, []).append(started_at(process))
    return [Reader(time.time() - boottime() + min(starts)) for starts in starts_by_rid.values()]


def untried_note(svcname: str, node: str, files: Iterable[str], readers: Sequence[Reader]) -> str:
    """Return "" if all files are tried. A file of no known program is tried by the start of any one."""
    untried: dict[str, Sequence[Reader]] = {}
    for file in sorted(files):
        candidates = [reader for reader in readers if is_below(file, reader.places)] or readers
        read_at_s = max((reader.read_at_s for reader in candidates), default=time.time())
        with contextlib.suppress(OSError):  # a sync keeps a file's mtime
            if (
                read_at_s + _TICK_S
                < max(Path(file).lstat().st_ctime, Path(file).stat().st_ctime)
                <= time.time()
            ):
                untried[file] = candidates
    if not untried:
        return ""
    first, *others = untried
    names = f"{first} and {len(others)} more" if others else first
    reloads = sorted({reader.reload for candidates in untried.values() for reader in candidates})
    command = f"hbmgr restart {svcname}" if "" in reloads else " && ".join(reloads)
    return (
        f"its settings are untried: no program has started or reloaded since the change of {names}. "
        f"A takeover would start with them. To try them now, on {node}: {command}"
    )

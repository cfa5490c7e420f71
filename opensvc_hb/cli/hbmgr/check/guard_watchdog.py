"""Would the watchdog reset this node if it stalled? The device is not opened, because that would arm it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Callable, Optional, Tuple

from opensvc_hb.cli.hbmgr.check.guard_lease import LookShown
from opensvc_hb.guardian.supervisor import KNOWN_BY
from opensvc_hb.guardian.watchdog import Facts, read_facts, resets_in_time, watchdog_notes
from opensvc_hb.linux.kernel_files import bytes_of, open_files
from opensvc_hb.linux.processes import list_processes
from opensvc_hb.paths import Root

_FIRST = ("/dev/watchdog", "/dev/watchdog0")  # two names of one device

Holder = Tuple[int, str]  # pid and name of a process


def holder_of(device: str) -> Optional[Holder]:
    """Return the process that has a device open; None if no such process is visible to this user."""
    names = _FIRST if device in _FIRST else (device, os.path.realpath(device))
    for process in list_processes().values():
        if any(name in names for _, name in open_files(process.pid)):
            is_ours = KNOWN_BY.encode() in bytes_of(f"/proc/{process.pid}/cmdline")
            return process.pid, "the guardian" if is_ours else process.name
    return None


def look_at_watchdog(
    device: str,
    timeout_s: float,
    place: Root,
    facts: Callable[[str], Facts] = read_facts,
    holder: Callable[[str], Optional[Holder]] = holder_of,
    runs_here: bool = False,
) -> LookShown:
    """Tell whether a watchdog device resets this node in time, and which program has it open."""
    # `runs_here`: a service runs on this node, so the guardian should have the device open.
    if place.top != Path("/"):
        return LookShown(False, "not used by a node with a root directory of its own (OSVC_ROOT)")
    known = facts(device)
    [said] = watchdog_notes(device, timeout_s, known)
    if not resets_in_time(device, timeout_s, known):
        return LookShown(False, said, ("see docs/lease.md",))
    who = holder(device)
    if who is None and runs_here:
        what = f"services run here, and the guardian does not have {device} open"
        return LookShown(False, what, (f"tail {place.log}/guardian.log",))
    if who is None:
        return LookShown(True, f"{said}; the guardian opens it when a service starts here")
    pid, name = who
    if name != "the guardian":
        how = "RuntimeWatchdogSec=off in /etc/systemd/system.conf" if pid == 1 else f"end {name}"
        return LookShown(False, f"{name} (process {pid}) has {device}, so the guardian cannot use it", (how,))
    return LookShown(True, f"{said}; the guardian has it")

"""Which process has a watchdog device open? Runs in: commands."""

from __future__ import annotations

import os
from typing import Optional

from opensvc_hb.guardian.supervisor import ARGV_TAG
from opensvc_hb.linux.kernel_files import bytes_of, open_files
from opensvc_hb.linux.process.table import list_processes

FIRST_DEVICE_NAMES = ("/dev/watchdog", "/dev/watchdog0")  # two names of one device

Holder = tuple[int, str]  # pid and name of a process


def process_using(device: str) -> Optional[Holder]:
    """Return the process that has a device open; None if no such process is visible to this user."""
    is_first_device = device in FIRST_DEVICE_NAMES
    device_paths = FIRST_DEVICE_NAMES if is_first_device else (device, os.path.realpath(device))
    for process in list_processes().values():
        if any(name in device_paths for _, name in open_files(process.pid)):
            is_guardian = ARGV_TAG.encode() in bytes_of(f"/proc/{process.pid}/cmdline")
            return process.pid, "the guardian" if is_guardian else process.name
    return None

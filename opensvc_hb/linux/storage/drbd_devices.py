"""Reads the kernel's files about DRBD's devices. They answer while a disk hangs, and need no program.

DRBD 8.4 has a line for each device in /proc/drbd. DRBD 9 has such a line for each peer of a device, and only
in debugfs. If debugfs cannot be read, no device is known to be secondary or suspended.
"""

import re
from pathlib import Path

from opensvc_hb.linux.kernel_files import text_of

_MAJOR = "147"  # of its block devices
_SECONDARY = re.compile(r"cs:\S+ ro:Secondary/")
# The flags follow the protocol, which is blank without a network configuration. `s` means suspended.
_SUSPENDED = re.compile(r"cs:\S+ ro:Primary/Unknown ds:UpToDate/DUnknown [C ] s")


def is_version_9(sys_path: Path) -> bool:
    return text_of(sys_path / "module/drbd/version").startswith("9")


def is_secondary(device_number: str, proc_path: Path, sys_path: Path) -> bool:
    """Tell whether the device `major:minor` is DRBD's, and secondary; no program can then write to it."""
    major, _, minor = device_number.partition(":")
    return major == _MAJOR and minor in _minors_with(_SECONDARY, proc_path, sys_path)


def suspended_devices(proc_path: Path, sys_path: Path) -> set[str]:
    """Return the kernel's names of the primary devices whose writes wait for a lost peer."""
    return {f"drbd{minor}" for minor in _minors_with(_SUSPENDED, proc_path, sys_path)}


def _minors_with(state: re.Pattern[str], proc_path: Path, sys_path: Path) -> set[str]:
    """Return the minors that have this state in each of their lines."""
    paths = [proc_path / "drbd"]
    if is_version_9(sys_path):
        try:
            paths = list(sys_path.glob("kernel/debug/drbd/resources/*/connections/*/*/proc_drbd"))
        except OSError:
            return set()
    lines = re.findall(r"(?m)^ *(\d+): (.*)", "\n".join(map(text_of, paths)))
    others = {minor for minor, text in lines if not state.match(text)}
    return {minor for minor, _ in lines} - others

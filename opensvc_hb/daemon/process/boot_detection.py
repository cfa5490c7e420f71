"""Tells whether the node has booted, the last daemon has crashed, or the node shuts down.

- The kernel's boot ID and the start time of process 1 distinguish a boot from a restart, in a PID namespace
  as well.
- A daemon leaves a mark while it runs, and removes it at a clean exit.
- A stop of the daemon means "the node leaves" only while the system shuts down.

Runs in: main thread.
"""

import subprocess
from pathlib import Path

from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.programs import (
    Program,
)
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

# This limit is long because a node that shuts down is busy. If a reboot is mistaken for a restart of the
# daemon, the peer waits `restart_within` seconds before it takes over.
SYSTEMCTL_TIMEOUT_S = 10.0
MARK_NAME = "hb.running"


class BootUnknownError(HbError):
    """The kernel does not say which boot this is (no /proc, or a foreign one)."""

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(f"{path}: cannot tell which boot of the node this is: {reason}; is /proc mounted?")


def boot_identity(proc_dir: Path = Path("/proc")) -> str:
    """Return a text that differs between any two boots of this node; raises BootUnknownError."""
    try:
        identity = started_flag.boot_identity(proc_dir / "sys/kernel/random/boot_id", proc_dir / "1/stat")
    except (OSError, IndexError) as error:
        raise BootUnknownError(proc_dir, str(error)) from error
    if identity.startswith(" "):
        raise BootUnknownError(proc_dir, "the kernel's boot ID is empty")
    return identity


def save_boot_id(path: Path, boot_id: str) -> None:
    replace_file(path, f"{boot_id}\n".encode(), mode=0o644)


def is_new_boot(path: Path, boot_id: str) -> bool:
    """Tell whether the node has booted since `save_boot_id`; True if the record is unreadable."""
    return text_of(path).strip() != boot_id


def set_running_mark(root: Root) -> bool:
    """Set the mark; tell whether a daemon of this boot has left it behind."""
    boot_id = boot_identity()
    mark = StateFile(root.run / MARK_NAME, str)
    was_left_behind = mark.read("") == boot_id
    mark.try_write(boot_id)
    return was_left_behind


def remove_running_mark(root: Root) -> None:
    StateFile(root.run / MARK_NAME, str).try_remove()


def shutdown_in_progress() -> bool:
    """Ask systemd whether the system is shutting down or rebooting; False without systemd."""
    # Source: systemctl(1): is-system-running prints `stopping` as soon as the shutdown job is queued.
    try:
        result = Program(("systemctl", "is-system-running")).run(SYSTEMCTL_TIMEOUT_S)
    except (OSError, subprocess.TimeoutExpired):
        return False
    return result.stdout.strip() == "stopping"

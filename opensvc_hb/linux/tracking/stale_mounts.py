"""Detects a service's disk that was mounted here while another node had the service.

Such a mount is stale: this node's cache has blocks that the other node has changed since. A start on it
damages the data, and so does an unmount, which writes those blocks. Only a reset drops them unwritten.

While another node has the service, the daemon keeps a note in `run/opensvc`. The note stays until the disk is
seen unmounted after that. So a mount counts even if it was made just before a takeover, or while the daemon
restarted. Only the kernel's lists are read, never the disk.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.storage.device_use import is_on
from opensvc_hb.linux.storage.disk_names import device_link, disk_name
from opensvc_hb.linux.storage.disks import SYS, disk_at
from opensvc_hb.linux.storage.mounts import Mount, read_mounts
from opensvc_hb.linux.tracking.started_flag import boot_identity
from opensvc_hb.node.state_file import StateFile

RESET_COMMAND = ("reboot", "-nf")  # without a sync and without an unmount


class StaleMount(NamedTuple):
    """A file system that was mounted here while `node` had its service."""

    node: str
    dev: str
    mount_point: str  # "" if only another namespace, or a lazy unmount, keeps the file system alive
    is_writable: bool  # True also if that is unknown

    @property
    def place(self) -> str:
        return self.mount_point or self.dev

    @property
    def cause(self) -> str:
        return f"{self.place} is a stale mount from the time when {self.node} had the service"

    @property
    def text(self) -> str:
        if not self.is_writable:
            return f"{self.cause}. It is read-only: unmount it"
        return f"{self.cause}. An unmount would damage the data. Reset its node: {' '.join(RESET_COMMAND)}"


@dataclass(frozen=True)
class _Note:
    boot: str
    node: str
    mounts: Sequence[tuple[str, str]]  # the `dev` and `mnt` of each disk


class StaleMounts(NamedTuple):
    """The notes of one node."""

    runtime: str
    proc_path: Path = Path("/proc")
    sys_path: Path = SYS

    def note(self, svcname: str, node: str, shared_mounts: Sequence[tuple[str, str]]) -> None:
        """Record that `node` has the service, with the `dev` and `mnt` of each disk; raises OSError."""
        note = _Note(boot_identity(), node, tuple(shared_mounts))
        if self._file(svcname).read(None) != note:
            self._file(svcname).write(note)

    def noted_services(self) -> list[str]:
        return [name for name in names_in(self._file("").path) if not name.startswith(".")]

    def forget(self, svcname: str) -> None:
        self._file(svcname).try_remove()  # a read-only /run must prevent no start

    def find(self, svcname: str) -> StaleMount | None:
        """Return a stale mount of a service, a writable one first; None if it has none."""
        note = self._file(svcname).read(None)
        if note is None or note.boot != boot_identity():
            return None
        table = read_mounts(self.proc_path)
        found: list[StaleMount] = []
        for dev, mnt in note.mounts:
            found += self._mounts_of(note.node, dev, mnt, table)
        return max(found, key=lambda mount: mount.is_writable, default=None)

    def admit_start(self, svcname: str) -> str:
        """Return why a start must not use the disks. If it may, return "": each later mount is ours."""
        stale = self.find(svcname)
        if stale is None:
            self.forget(svcname)
            return ""
        return f"not started: {stale.text}"

    def stop_refusal(self, svcname: str) -> str:
        """Return why a stop must not unmount the disks; "" if it may."""
        stale = self.find(svcname)
        return f"not stopped: {stale.text}" if stale is not None and stale.is_writable else ""

    def _file(self, svcname: str) -> StateFile[_Note]:
        return StateFile(f"{self.runtime}/ran-elsewhere/{svcname}", _Note)

    def _mounts_of(self, node: str, dev: str, mnt: str, table: Sequence[Mount]) -> list[StaleMount]:
        disk = disk_at(device_link(dev), self.sys_path)
        mounts = []
        if disk is not None:
            mounts = [mount for mount in table if is_on(mount, disk.number)]
            if not mounts and disk.has_open_file_system(self.sys_path):
                return [StaleMount(node, dev, "", is_writable=True)]
        elif disk_name(dev) is not None:  # udev does not know a label that another node has written
            mounts = [mount for mount in table if mount.mount_point == mnt and disk_at(mount.source)]
        if any(mount.mount_point == "/" for mount in mounts):
            return []  # the node's root disk is not shared
        return [StaleMount(node, dev, mount.mount_point, "rw" in mount.options) for mount in mounts]

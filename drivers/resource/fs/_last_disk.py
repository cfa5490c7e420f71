"""Detects that a file system's device is another disk than the one on which the service last ran."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.resource import ActionError, ResourceContext, UsedDisk
from opensvc_hb.linux.storage import last_disks
from opensvc_hb.linux.storage.disk_names import disk_name
from opensvc_hb.linux.storage.disks import Disk
from opensvc_hb.linux.storage.last_disks import LastDisk, OtherDisk
from opensvc_hb.node.state_file import StateFile

from ._file_system import PROBE_TIMEOUT_S


class DiskMemory(NamedTuple):
    """What this node remembers for one [fs#N]."""

    context: ResourceContext
    rid: str
    dev: str
    sys_path: Path
    may_span_disks: bool

    @property
    def _file(self) -> StateFile[LastDisk]:
        return last_disks.last_disk_file(self.context.var, self.context.svcname, self.rid)

    def describe(self, disk: Disk) -> UsedDisk:
        fs_uuid = read_uuid(self.context, disk.path)
        return UsedDisk(self.dev, disk.lasting_id, fs_uuid, last_disks.attachment_of(disk))

    def note(self, used: UsedDisk, find_own_disk: Callable[[], Disk | None]) -> None:
        """Remember the running node's disk; `find_own_disk` returns what `dev` means here, if it exists."""
        former = self._file.read(None)
        if former is None:
            last_disks.write_last_disk(self._file, LastDisk(used, self.dev, ""))
            return
        if (former.disk, former.own_dev) == (used, self.dev):
            return
        if former.disk == used:
            # Only this node's `dev` has changed. It may name the disk to which the service is about to move.
            own_disk = find_own_disk()
            if own_disk is None or self._other_disk(used, own_disk) is not None:
                return
        own_uuid = former.own_uuid if former.own_dev == self.dev else ""
        last_disks.write_last_disk(self._file, LastDisk(used, self.dev, own_uuid))

    def is_own_disk(self, fs_uuid: str) -> bool:
        """Tell whether a file system is the one on which an older release ran the service here."""
        last = self._file.read(None)
        return last is not None and bool(fs_uuid) and fs_uuid == last.own_uuid

    def last_disk(self) -> UsedDisk | None:
        """Return the disk that `dev` has to mean; None if that is unknown, or the file itself settles it."""
        name = disk_name(self.dev)
        if name is not None and name.kind == "UUID" and not self.context.lost_copy_problem(self.rid):
            return None
        last = self._file.read(None)
        if last is None or last.own_dev != self.dev or self.context.has_disk_on_each_node(self.rid):
            return None
        return last.disk

    def refusal(self, last: UsedDisk, disk: Disk) -> str:
        """Return why a device must not be mounted, and what to do; "" if it may be."""
        other = self._other_disk(last, disk)
        if other is None or self.is_own_disk(other.fs_uuid):
            return ""
        svcname = self.context.svcname
        if other.right_path:
            text = f"that one is {other.right_path} here: correct the name, or dev"
        else:
            text = f"that one has the file system {last.fs_uuid}: connect it, or correct dev"
            text += f". If each node has a disk of its own, {self.context.own_disks_line(self.rid)}"
        if other.fs_uuid:
            # A copy has the UUID of its original, and so needs a name of its own.
            new_name = f"UUID={other.fs_uuid}" if other.fs_uuid != last.fs_uuid else self._other_name(disk)
            command = f"svcmgr -s {svcname} set --param {self.rid}.dev --value {new_name}"
            sync = f"hbmgr sync {svcname} --from {self.context.node}"
            text += f". If you have replaced the disk, run {command}, then {sync}"
        return f"{self.dev} is not the disk on which {svcname} last ran; {text}"

    def _other_name(self, disk: Disk) -> str:
        names = (disk.lasting_path, f"/dev/disk/by-id/scsi-{disk.lasting_id}")
        return next((name for name in names if name != self.dev and name and Path(name).exists()), disk.path)

    def _other_disk(self, last: UsedDisk, disk: Disk) -> OtherDisk | None:
        return last_disks.other_disk(
            last, disk, lambda: read_uuid(self.context, disk.path), self.sys_path, self.may_span_disks
        )


def read_uuid(context: ResourceContext, device: str) -> str:
    """Return the UUID of a device's file system; "" if it is unknown."""
    try:
        return context.run(
            ["blkid", "-p", "-o", "value", "-s", "UUID", device], PROBE_TIMEOUT_S
        ).stdout.strip()
    except ActionError:
        return ""

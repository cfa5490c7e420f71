"""xfs file systems: `[fs#N] type = xfs`. The kernel replays the log when it mounts.

It mounts no two with one UUID, so that a copy which a backup has mounted here keeps the service away.
"""

from collections.abc import Iterator

from opensvc_hb.agent.resource import ActionError, Finding, Occasion, Severity
from opensvc_hb.linux.storage.disks import device_number

from .._findings import findings_of
from ._device import DeviceFileSystem
from ._file_system import fs_keywords, parse_device
from ._last_disk import read_uuid


class FsXfs(DeviceFileSystem):
    """Only ext2 to ext4 are checked before the mount."""

    table_shows_shutdown = False
    types = ("xfs",)
    keywords = fs_keywords(types, parse_device)

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if occasion.is_thorough:
            yield from findings_of(Severity.ERROR, [self._same_uuid_warning()], "dev")

    def start(self) -> None:
        """Mount; if that fails, name any mounted clone: the kernel only says "wrong fs type"."""
        try:
            super().start()
        except ActionError as error:
            warning = self._same_uuid_warning()
            raise ActionError(warning) if warning else error from None

    def _same_uuid_warning(self) -> str:
        """Return a message if another disk with the same UUID is mounted here, otherwise ""."""
        own_device = device_number(self.device_path())
        other_xfs_mounts = {
            mount.device: mount
            for mount in self.mounts()
            if mount.fs_type == "xfs" and mount.device != own_device and "nouuid" not in mount.options
        }
        uuid = read_uuid(self.context, str(self.device_path())) if own_device and other_xfs_mounts else ""
        for mount in other_xfs_mounts.values():
            if uuid and read_uuid(self.context, mount.source) == uuid:
                return (
                    f"{mount.source}, a copy of {self.dev}, is mounted on {mount.mount_point}, and the "
                    "kernel mounts no two xfs with one UUID: unmount the copy, then mount it with -o nouuid"
                )
        return ""

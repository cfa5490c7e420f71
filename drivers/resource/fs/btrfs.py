"""btrfs file systems: `[fs#N] type = btrfs`. The kernel replays its log when it mounts.

One device has many subvolumes, which others may have mounted. A stop unmounts its own one, everywhere; the
device is free when nobody has another one mounted.
"""

from __future__ import annotations

import os
from typing import Callable, Dict, Sequence, Tuple

from opensvc_hb.linux.mounts import Mount

from .._disk_names import number_of
from .._places import siblings_of
from ._device import DeviceFileSystem
from ._file_system import block_device, fs_keywords


class FsBtrfs(DeviceFileSystem):
    """Only ext2 to ext4 are checked before the mount."""

    is_one_disk = False  # btrfs may span disks, and the mount table shows no disk's number
    types = ("btrfs",)
    keywords = tuple(
        keyword._replace(required=False, default="btrfs") if keyword.name == "type" else keyword
        for keyword in fs_keywords(types, block_device)
    )

    def recognise(self, table: Sequence[Mount]) -> Callable[[Mount], bool]:
        """Return a function that recognises our mounts, whichever member disk the table names."""
        del table
        path = self.device_path()
        if path is None or not os.path.exists(path):  # noqa: PTH110 - a device node
            return lambda mount: mount.fs_type == "btrfs" and mount.source == self.dev
        beside, number = {path, *self._disks_beside(path)}, number_of(path)
        known: Dict[str, bool] = {}

        def is_own(mount: Mount) -> bool:
            if mount.fs_type != "btrfs":
                return False
            if mount.source not in known:
                known[mount.source] = mount.source in beside or number_of(mount.source) == number != ""
            return known[mount.source]

        return is_own

    def own_mounts(self, table: Sequence[Mount]) -> Tuple[Mount, ...]:
        """Return all mounts of our subvolume, except those of the service's other resources."""
        siblings = siblings_of(self.context, self.rid, table)
        return tuple(mount for mount in super().own_mounts(table) if mount.mount_point not in siblings)

    def is_part(self, mount: Mount, here: Sequence[Mount]) -> bool:
        """Tell whether a mount shows our subvolume, or a directory of it."""
        wanted = {word for word in self.mount_options if word.startswith(("subvol=", "subvolid="))}
        ours = {word for each in here[-1:] for word in each.options if word.startswith("subvolid=")}
        asked = {f"subvol=/{word[7:].lstrip('/')}" if word.startswith("subvol=") else word for word in wanted}
        return bool((ours or asked) & mount.options)

    def _disks_beside(self, path: str) -> frozenset[str]:
        """Return the device nodes of every disk of the file system that this device is part of."""
        name = os.path.basename(os.path.realpath(path))  # noqa: PTH119 - a name
        for folder in (self.sys_path / "fs/btrfs").glob("*/devices"):
            if (folder / name).exists():
                return frozenset(f"/dev/{disk.name}" for disk in folder.iterdir())
        return frozenset()

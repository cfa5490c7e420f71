"""btrfs file systems: `[fs#N] type = btrfs`. The kernel replays its log when it mounts.

One device has many subvolumes, which others may have mounted. A stop unmounts its own one, everywhere; the
device is free when nobody has another one mounted.
"""

import contextlib
import functools
import os
import re
from collections.abc import Callable, Sequence

from opensvc_hb.agent.resource import ActionError
from opensvc_hb.linux.storage.disks import device_number
from opensvc_hb.linux.storage.mounts import Mount

from .._path_mounts import sibling_mounts_of
from ._device import DeviceFileSystem
from ._file_system import fs_keywords, parse_device


class FsBtrfs(DeviceFileSystem):
    """Only ext2 to ext4 are checked before the mount."""

    is_one_disk = False  # btrfs may span disks, and the mount table shows no disk's number
    types = ("btrfs",)
    keywords = fs_keywords(types, parse_device, default_type="btrfs")

    def mount(self) -> None:
        """The kernel may not know all disks of the file system yet. A scan reads each disk of the node."""
        try:
            super().mount()
        except ActionError:
            with contextlib.suppress(ActionError):  # the second mount reports the cause
                self.context.run(["btrfs", "device", "scan"], self.context.limit_s("start"))
            super().mount()

    def own_mount_test(self, mount_list: Sequence[Mount]) -> Callable[[Mount], bool]:
        """Return a function that recognises our mounts, whichever member disk the table names."""
        path = self.device_path()
        if path is None or not os.path.exists(path):  # noqa: PTH110
            return lambda mount: mount.fs_type == "btrfs" and mount.source == self.dev
        disks = {path, *self._member_disks(path)}
        devno = device_number(path)

        @functools.cache
        def is_own_source(source: str) -> bool:
            return source in disks or device_number(source) == devno != ""

        return lambda mount: mount.fs_type == "btrfs" and is_own_source(mount.source)

    def own_mounts(self, mount_list: Sequence[Mount]) -> tuple[Mount, ...]:
        """Return all mounts of our subvolume, except those of the service's other resources."""
        other_mounts = sibling_mounts_of(self.context, self.rid, mount_list)
        return tuple(
            mount for mount in super().own_mounts(mount_list) if mount.mount_point not in other_mounts
        )

    def is_our_subtree(self, mount: Mount, on_mnt: Sequence[Mount]) -> bool:
        """Tell whether a mount shows our subvolume, or a directory of it."""
        ids = {option for option in on_mnt[-1].options if option.startswith("subvolid=")} if on_mnt else set()
        stated = {re.sub("^subvol=/*", "subvol=/", option) for option in self.mount_options}
        subvolumes = {option for option in stated if option.startswith(("subvol=", "subvolid="))}
        return bool((ids or subvolumes) & mount.options)

    def _member_disks(self, path: str) -> frozenset[str]:
        name = os.path.basename(os.path.realpath(path))  # noqa: PTH119
        for devices_dir in (self.sys_path / "fs/btrfs").glob("*/devices"):
            if (devices_dir / name).exists():
                return frozenset(f"/dev/{disk.name}" for disk in devices_dir.iterdir())
        return frozenset()

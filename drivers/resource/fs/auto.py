"""A file system whose type is found as it is mounted: `[fs#N]` without `type`, or with `type = auto`."""

from __future__ import annotations

from opensvc_hb.agent.resource import ActionError

from ._file_system import ANSWER_TIMEOUT_S, block_device, fs_keywords
from .ext4 import FsExt

_OF_ITS_OWN = ("btrfs", "zfs_member")  # a device number does not identify their mounts


class FsAuto(FsExt):
    """A file system on a disk. Without a type, or with auto, mount detects it."""

    needs = ()
    tells_shutdown = False
    types = ("auto",)
    keywords = tuple(
        keyword._replace(required=False, default="auto") if keyword.name == "type" else keyword
        for keyword in fs_keywords(types, block_device)
    )

    def check_file_system(self) -> None:
        """Detect the type; check ext file systems, and refuse types that need their own driver."""
        argv = ["blkid", "-p", "-o", "value", "-s", "TYPE", str(self.device_path())]
        found = self.context.run(argv, ANSWER_TIMEOUT_S).stdout.strip()
        if found in _OF_ITS_OWN:
            raise ActionError(f"{self.dev} is {found}: say so by `type` in {self.rid}")
        if found in FsExt.types:
            super().check_file_system()

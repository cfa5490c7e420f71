"""ext2, ext3 and ext4 file systems: `[fs#N] type = ext4`."""

from __future__ import annotations

import time
from typing import Callable, ClassVar, Optional, Tuple

from .._commands import must
from .._disk_names import number_of
from ._device import DeviceFileSystem
from ._file_system import block_device, fs_keywords
from ._superblock import Superblock, read_superblock

# Exit codes of e2fsck that the agents accept: clean, repaired, and each of them cancelled.
REPAIRED_OR_CLEAN = (0, 1, 32, 33)
ERRORS_LEFT = (4, 5, 6, 7, 36, 37)  # errors remain: an operator must review the repair


class FsExt(DeviceFileSystem):
    """An ext file system is checked by `e2fsck -p` if its journal is not enough."""

    needs: ClassVar[Tuple[Tuple[str, str], ...]] = (("e2fsck", "e2fsprogs"),)
    types: ClassVar[Tuple[str, ...]] = ("ext4", "ext3", "ext2")
    keywords = fs_keywords(types, block_device)

    def concerns(self) -> Tuple[str, ...]:
        """Also report if the next start would check the whole file system."""
        found, block = super().concerns(), self._superblock()
        why = block.reason_to_check(time.time()) if block is not None else ""
        if not why:
            return found
        return (
            *found,
            f"the next start checks all of {self.dev}, which takes minutes on a large disk, since {why}: do "
            f"that while the service may be down: stop it, then on one node alone: e2fsck -f {self.dev}",
        )

    def check_file_system(self) -> None:
        """Run `e2fsck -p` unless the journal is enough; serious errors are left to an operator."""
        block = self._superblock()
        is_enough = block is not None and block.has_journal and block.is_clean
        if block is None or not is_enough or block.reason_to_check(time.time()):
            command = ["e2fsck", "-p", self.dev]
            must(self.context, command, self.context.limit_s("start"), REPAIRED_OR_CLEAN, lasting=ERRORS_LEFT)

    def mount(self) -> Callable[[], None]:
        """Start the mount; if the journal replay reveals errors, unmount, check and mount again."""
        end = super().mount()

        def end_without_errors() -> None:
            end()
            self._mount_without_errors()

        return end_without_errors

    def _mount_without_errors(self) -> None:
        block = self._superblock()
        if block is not None and block.has_errors:
            self.context.warning("the kernel had found errors in it, as its journal tells: it is checked")
            must(self.context, ["umount", self.mnt], self.context.limit_s("start"))
            self.check_file_system()
            super().mount()()

    def _superblock(self) -> Optional[Superblock]:
        path = self.device_path()
        return None if path is None or number_of(path) is None else read_superblock(path)

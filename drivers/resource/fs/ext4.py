"""ext2, ext3 and ext4 file systems: `[fs#N] type = ext4`."""

import io
import os
import struct
import threading
import time
from collections.abc import Iterator
from typing import ClassVar, NamedTuple

from opensvc_hb.agent.resource import Finding, Occasion, Severity
from opensvc_hb.linux.storage.disks import device_number

from .._commands import run_ok
from ._device import DeviceFileSystem
from ._file_system import fs_keywords, parse_device

# The exit codes of e2fsck that count as success: clean (0), repaired (1), and the same if cancelled (+32).
FSCK_OK_CODES = (0, 1, 32, 33)
FSCK_FAIL_CODES = (4, 5, 6, 7, 36, 37)  # errors remain: an operator must review the repair
# A healthy disk answers within milliseconds; a disk in standby may take much longer.
READ_LIMIT_S = 0.5
_SUPERBLOCK_OFFSET = 1024
_SUPERBLOCK_BYTES = 1024
_MAGIC = 0xEF53
_MOUNT_COUNTS = struct.Struct("<HhHH")  # at 0x34: mounts since the last check, their limit, magic, state
_CHECK_TIMES = struct.Struct("<II")  # at 0x40: time of the last check, check interval in seconds
_STATE_CLEAN = 1
_STATE_ERRORS = 2
_HAS_JOURNAL = 4


# -- the superblock: is a journal replay enough? ---------------------------------------------------
# It is read from the disk's own bytes: each of the tools that tell it takes longer than a mount. Source: the
# kernel's Documentation/filesystems/ext4/super.rst.


class Superblock(NamedTuple):
    """The fields by which `e2fsck -p` decides whether to run a full check."""

    # the number of mounts since the last check, and its limit; a limit of 0 or less means none
    mounts: int
    mounts_max: int
    # wall-clock time of the last check, and the check interval; an interval of 0 means none
    last_check_s: int
    period_s: int
    is_clean: bool  # True if the fs was unmounted cleanly, or its journal can be replayed
    has_errors: bool  # True if the kernel has recorded errors
    has_journal: bool

    def reason_to_check(self, now_s: float) -> str:
        """Return why `e2fsck -p` would run a full check (see tune2fs -c and -i); "" if it would not."""
        if self.has_errors:
            return "the kernel has found errors in it"
        if self.mounts >= self.mounts_max > 0:
            return (
                f"it was mounted {self.mounts} times since its last check (to end such checks: tune2fs -c 0)"
            )
        if self.period_s and self.last_check_s + self.period_s <= now_s:
            days_unchecked = int((now_s - self.last_check_s) / 86400)
            return f"its last check was {days_unchecked} days ago (to end such checks: tune2fs -i 0)"
        return ""


def read_superblock(path: str) -> Superblock | None:
    """Read an ext superblock; None if there is none, or the device does not answer in time."""
    superblocks: list[Superblock] = []
    reader_thread = threading.Thread(target=_read_into, args=(path, superblocks), daemon=True)
    reader_thread.start()
    reader_thread.join(READ_LIMIT_S)
    return superblocks[0] if superblocks else None


def _read_into(path: str, superblocks: list[Superblock]) -> None:
    try:
        with io.FileIO(path) as device:
            block_bytes = os.pread(device.fileno(), _SUPERBLOCK_BYTES, _SUPERBLOCK_OFFSET)
        mounts, mounts_max, magic, state = _MOUNT_COUNTS.unpack_from(block_bytes, 0x34)
        checked_s, period_s = _CHECK_TIMES.unpack_from(block_bytes, 0x40)
        (feature_flags,) = struct.unpack_from("<I", block_bytes, 0x5C)
    except (OSError, struct.error):
        return
    if magic == _MAGIC:
        flags = (bool(state & _STATE_CLEAN), bool(state & _STATE_ERRORS), bool(feature_flags & _HAS_JOURNAL))
        superblocks.append(Superblock(mounts, mounts_max, checked_s, period_s, *flags))


class FsExt(DeviceFileSystem):
    """An ext file system is checked by `e2fsck -p` if its journal is not enough."""

    required_programs: ClassVar[tuple[tuple[str, str], ...]] = (("e2fsck", "e2fsprogs"),)
    types: ClassVar[tuple[str, ...]] = ("ext4", "ext3", "ext2")
    keywords = fs_keywords(types, parse_device)

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        """Also report if the next start would check the whole file system."""
        yield from super().findings(occasion)
        superblock = self._read_superblock() if occasion is Occasion.CHECK else None
        why = superblock.reason_to_check(time.time()) if superblock is not None else ""
        if not why:
            return
        cause = (
            f"the next start checks all of {self.dev}, which takes minutes on a large disk, since {why}: do "
            f"that while the service may be down: stop it, then on one node only: e2fsck -f {self.dev}"
        )
        yield Finding(cause, severity=Severity.ADVICE)

    def check_file_system(self) -> None:
        """Run `e2fsck -p` unless the journal is enough; serious errors are left to an operator."""
        superblock = self._read_superblock()
        journal_suffices = superblock is not None and superblock.has_journal and superblock.is_clean
        if superblock is None or not journal_suffices or superblock.reason_to_check(time.time()):
            command = ["e2fsck", "-p", self.source_to_mount()]
            run_ok(self.context, command, self.context.limit_s("start"), FSCK_OK_CODES, fatal=FSCK_FAIL_CODES)

    def mount(self) -> None:
        """If the journal replay reveals errors, unmount, check and mount again."""
        super().mount()
        superblock = self._read_superblock()
        if superblock is not None and superblock.has_errors:
            self.context.warning("the kernel had found errors in it, as its journal tells: it is checked")
            run_ok(self.context, ["umount", self.mnt], self.context.limit_s("start"))
            self.check_file_system()
            super().mount()

    def _read_superblock(self) -> Superblock | None:
        path = self.device_path()
        return None if path is None or device_number(path) is None else read_superblock(path)

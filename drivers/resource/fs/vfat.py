"""Other file systems on a disk: `[fs#N] type = vfat`, jfs, f2fs, ntfs3 ..."""

from __future__ import annotations

from ._device import DeviceFileSystem
from ._file_system import block_device, fs_keywords


class FsOther(DeviceFileSystem):
    """Only ext2 to ext4 are checked before the mount."""

    table_shows_shutdown = False
    types = (
        "vfat",
        "exfat",
        "ntfs",
        "ntfs3",
        "jfs",
        "reiserfs",
        "f2fs",
        "nilfs2",
        "udf",
        "iso9660",
        "squashfs",
        "erofs",
    )
    keywords = fs_keywords(types, block_device)

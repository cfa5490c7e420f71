"""How does a directory that takes no writes get a further mount point? A stand-in covers the directory.

The stand-in is a tmpfs with the new mount points, and with a bind mount of each entry of the directory. So
each file stays the same file. The tmpfs itself is read-only, because a reboot would lose a new entry.
Source: mount(2), mount_namespaces(7).
"""

from __future__ import annotations

import os
import stat
import tempfile
from pathlib import Path
from typing import Sequence

from opensvc_hb.linux.libc import last_error, libc
from opensvc_hb.linux.storage.mounts import Mount, locate_path, read_mounts, unmount_order

_SOURCE = "opensvc-hb-stand-in:{}"  # with the service's name, in the mount table
_MS_RDONLY = 0x1
_MS_REMOUNT = 0x20
_MS_BIND = 0x1000
_MS_REC = 0x4000
_MS_PRIVATE = 0x40000
_MS_SLAVE = 0x80000
_MNT_DETACH = 0x2


class StandIns:
    """Those of one service. `run` is a directory in memory. The methods raise OSError."""

    def __init__(self, run: Path, svcname: str) -> None:
        self._run = run
        self._source = _SOURCE.format(svcname)

    def mounts(self) -> list[Mount]:
        return [mount for mount in read_mounts() if mount.source == self._source]

    def cover(self, folder: Path, mount_points: Sequence[Path]) -> None:
        """The stand-in is built elsewhere, so that no program sees a part of it."""
        draft = Path(tempfile.mkdtemp(prefix="stand-in-", dir=self._run))
        status = folder.stat()
        options = f"mode={stat.S_IMODE(status.st_mode):o},uid={status.st_uid},gid={status.st_gid}"
        try:
            _mount(draft, 0, self._source, "tmpfs", options)
            _mount(draft, _MS_PRIVATE)
            for entry in folder.iterdir():
                _show(entry, draft / entry.name)
            for path in mount_points:
                (draft / path.relative_to(folder)).mkdir(parents=True, exist_ok=True)
            _mount(draft, _MS_REMOUNT | _MS_BIND | _MS_RDONLY)
            _mount(folder, _MS_BIND | _MS_REC, str(draft))
        finally:
            if draft.is_mount():
                _detach(draft)
            draft.rmdir()

    def remove_unused(self) -> None:
        """Remove each stand-in, unless a mount that was made later would vanish with it."""
        for stand_in in reversed(self.mounts()):
            mounts = read_mounts()
            *on_top, _ = unmount_order(mounts, [stand_in])
            beneath = [mount for mount in mounts if mount not in (stand_in, *on_top)]
            if all(locate_path(beneath, each.mount_point) == (each.device, each.root) for each in on_top):
                _detach(Path(stand_in.mount_point))


def _show(entry: Path, place: Path) -> None:
    """The descriptor keeps the directory's owner from swapping the entry for a link."""
    descriptor = os.open(entry, os.O_PATH | os.O_NOFOLLOW)
    try:
        status = os.fstat(descriptor)
        if stat.S_ISLNK(status.st_mode):
            place.symlink_to(entry.readlink())
            os.lchown(place, status.st_uid, status.st_gid)
            return
        if stat.S_ISDIR(status.st_mode):
            place.mkdir()
        else:
            place.touch()
        _mount(place, _MS_BIND | _MS_REC, f"/proc/self/fd/{descriptor}")
        _mount(place, _MS_SLAVE | _MS_REC)  # otherwise its removal would unmount the node's own mounts
    finally:
        os.close(descriptor)


def _mount(target: Path, flags: int, source: str = "", fs_type: str = "", options: str = "") -> None:
    if libc().mount(os.fsencode(source), os.fsencode(target), fs_type.encode(), flags, options.encode()) != 0:
        raise last_error()


def _detach(target: Path) -> None:
    if libc().umount2(os.fsencode(target), _MNT_DETACH) != 0:
        raise last_error()

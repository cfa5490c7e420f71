"""Reports which process has just written which file, by the kernel's fanotify for whole file systems.

An event names its directory by a handle. So it holds nothing open, and delays neither the writer nor an
unmount. This needs Linux 5.9. Source: fanotify(7), open_by_handle_at(2).
"""

import contextlib
import ctypes
import errno
import os
import struct
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.libc import checked, libc

_INIT_FLAGS = 0x1 | 0x400 | 0x800  # FAN_CLOEXEC, FAN_REPORT_DIR_FID, FAN_REPORT_NAME
_MARK_ADD = 0x1 | 0x100  # FAN_MARK_ADD, FAN_MARK_FILESYSTEM
_EVENTS = 0x8 | 0x80 | 0x100  # FAN_CLOSE_WRITE, FAN_MOVED_TO, FAN_CREATE
_AT_FDCWD = -100
_METADATA = struct.Struct("=I16xi")  # the event's length, and the process
_FILE_SYSTEM = struct.Struct("=4xII")  # the two halves of the file system's id
_HANDLE_HEAD = struct.Struct("=I4x")  # the length of the handle's body
_READ_BYTES = 1 << 16


class WriteEvent(NamedTuple):
    """A file was created, renamed, or closed by a writer."""

    pid: int
    location: bytes  # the kernel's record of the file; `WriteEvents.path_of` decodes it


class WriteEvents:
    """A queue of events; raises OSError if the kernel offers none. A full queue drops events."""

    def __init__(self) -> None:
        self.descriptor = checked(libc().fanotify_init(_INIT_FLAGS, os.O_RDONLY))
        self._mount_points: dict[int, str] = {}  # by the file system's id
        self._forbidden: set[str] = set()  # mount points that are not tried again: SELinux logs each try

    def close(self) -> None:
        os.close(self.descriptor)

    def watch(self, mount_points: Iterable[str]) -> list[str]:
        """Watch the file systems at these places, except those that have no handles.

        Returns the places that a security policy has forbidden for the first time.
        """
        self._mount_points = {}
        forbidden = []
        mask = ctypes.c_uint64(_EVENTS)
        for path in mount_points:
            if path in self._forbidden:
                continue
            if libc().fanotify_mark(self.descriptor, _MARK_ADD, mask, _AT_FDCWD, os.fsencode(path)) == 0:
                with contextlib.suppress(OSError):  # it was unmounted meanwhile
                    self._mount_points.setdefault(os.statvfs(path).f_fsid, path)
            elif ctypes.get_errno() == errno.EACCES:
                forbidden.append(path)
        self._forbidden.update(forbidden)
        return forbidden

    def read(self) -> Iterator[WriteEvent]:
        """Wait for events, and yield the oldest ones."""
        data = os.read(self.descriptor, _READ_BYTES)
        offset = 0
        while offset < len(data):
            length, pid = _METADATA.unpack_from(data, offset)
            if pid > 0 and length > _METADATA.size:  # else an overflow, or a process that we cannot see
                yield WriteEvent(pid, data[offset + _METADATA.size : offset + length])
            offset += length

    def path_of(self, event: WriteEvent) -> str:
        """Return the path of an event's file; "" if its directory is gone."""
        low, high = _FILE_SYSTEM.unpack_from(event.location)
        handle = event.location[_FILE_SYSTEM.size :]
        (body_bytes,) = _HANDLE_HEAD.unpack_from(handle)
        name = handle[_HANDLE_HEAD.size + body_bytes :].partition(b"\0")[0]
        with contextlib.suppress(OSError, KeyError), contextlib.ExitStack() as opened:
            mount = os.open(self._mount_points[high << 32 | low], os.O_RDONLY | os.O_DIRECTORY)
            opened.callback(os.close, mount)
            directory = checked(libc().open_by_handle_at(mount, handle, os.O_PATH | os.O_CLOEXEC))
            opened.callback(os.close, directory)
            return str(Path(f"/proc/self/fd/{directory}").readlink() / os.fsdecode(name))
        return ""

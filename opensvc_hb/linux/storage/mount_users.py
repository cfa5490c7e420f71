"""Finds the processes that keep a mount busy, and ends them before an unmount.

A process holds a mount by its working directory, its root, its program, an open or a mapped file. Whether
that is on *this* mount is told by the kernel's mount id: a bind mount of `/` has the device number of
everything. Only what is mounted nowhere any more, and lives on in what is open, is told by its number
(`umount -l`).

Never ended, but reported: process 1, this process and its ancestors, and our own daemon with its helpers.
"""

import ctypes
import os
import signal
import stat
import struct
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.kernel_files import command_line, names_in, open_files, text_of
from opensvc_hb.linux.libc import libc
from opensvc_hb.linux.process.table import read_pid, with_ancestors
from opensvc_hb.linux.process.terminate import is_our_cmd, program_name, signal_and_wait
from opensvc_hb.linux.storage.mounts import parse_mountinfo

PROC_LINKS = ("cwd", "root", "exe")

HolderTest = Callable[[Path], bool]  # given /proc/PID, tells whether that process blocks the unmount

_AT_FDCWD = -100
_AT_STATX_DONT_SYNC = 0x4000  # use cached attributes, so that a dead NFS server cannot block the call
_STATX_BYTES = 256
_STATX_DEVICE = struct.Struct("=II")
_STATX_MODE = struct.Struct("=H")
_STATX_MODE_OFFSET = 28
_STATX_RDEV_OFFSET = 128
_STATX_DEV_OFFSET = 136  # the offset of stx_dev_major and stx_dev_minor; see statx(2), linux/stat.h


class Holder(NamedTuple):
    """A process that keeps a mount busy; process 1, our ancestors and our daemon may not be ended."""

    pid: int
    command: str
    may_kill: bool

    def __str__(self) -> str:
        return f"{self.pid} ({self.command})"


def mount_user_test(mount_ids: frozenset[int], device: str) -> HolderTest:
    def is_holder(folder: Path) -> bool:
        if any(_mount_of_link(folder / name) in mount_ids for name in PROC_LINKS):
            return True
        if any(
            _mount_of_descriptor(folder / "fdinfo" / descriptor) in mount_ids
            for descriptor in names_in(folder / "fdinfo")
        ):
            return True
        links = (folder / "map_files" / address_range for address_range in _mapped_ranges(folder, device))
        return any(_mount_of_link(proc_link) in mount_ids for proc_link in links)

    return is_holder


def device_user_test(device: str) -> HolderTest:
    def is_holder(pid_dir: Path) -> bool:
        if any(_device_of_link(pid_dir / name) == device for name in PROC_LINKS):
            return True
        if any(_device_of_link(pid_dir / "fd" / fd) == device for fd in names_in(pid_dir / "fd")):
            return True
        return bool(_mapped_ranges(pid_dir, device))

    return is_holder


def device_writer_test(device: str) -> HolderTest:
    def is_holder(pid_dir: Path) -> bool:
        fd_links = (f"{pid_dir}/fd/{fd}" for fd in names_in(pid_dir / "fd"))
        return any(_block_device_of_link(link) == device and is_open_for_writing(link) for link in fd_links)

    return is_holder


def saves_on(pid: int, devices: Collection[str]) -> bool:
    """Tell whether a process works or writes in one of these file systems, also from a container."""
    mounts = parse_mountinfo(text_of(f"/proc/{pid}/mountinfo"))
    mount_ids = {mount.mount_id for mount in mounts if mount.device in devices}
    links = (f"/proc/{pid}/cwd", *(link for link, _name in open_files(pid) if is_open_for_writing(link)))
    return any(_mount_of_link(Path(link)) in mount_ids for link in links)


def is_open_for_writing(fd_link: str) -> bool:
    """Tell whether a descriptor may write; the mode of its link in /proc shows that."""
    try:
        return bool(os.lstat(fd_link).st_mode & stat.S_IWUSR)
    except OSError:
        return False  # the descriptor was closed


def find_holders(is_holder: HolderTest, proc_path: Path) -> list[Holder]:
    spared_pids = with_ancestors(os.getpid())
    holders = []
    for pid_dir in proc_path.iterdir():
        if pid_dir.name.isdigit() and is_holder(pid_dir):
            pid = int(pid_dir.name)
            argv = command_line(pid) or [text_of(pid_dir / "comm") or "?"]
            is_our_daemon = any(arg == "daemon" or arg.startswith("opensvc_hb.") for arg in argv)
            may_kill = pid not in spared_pids and not (is_our_daemon and is_our_cmd(argv))
            holders.append(Holder(pid, program_name(argv), may_kill))
    return sorted(holders, key=lambda holder: holder.pid)


def signal_holders(
    holders: Iterable[Holder], signum: signal.Signals, grace_s: float, is_holder: HolderTest, proc_path: Path
) -> None:
    """Send a signal to holders that may be ended, and wait for their end."""
    processes = filter(None, (read_pid(holder.pid) for holder in holders if holder.may_kill))
    # Check again: the pid may have been reused.
    signal_and_wait([each for each in processes if is_holder(proc_path / str(each.pid))], signum, grace_s)


def holders_text(holders: Sequence[Holder], with_parents: bool = False) -> str:
    """Name processes. If a parent replaces each child that is killed, the operator must stop that parent."""
    children = filter(None, (read_pid(holder.pid) for holder in holders if with_parents and holder.may_kill))
    parents = filter(None, map(read_pid, sorted({child.parent for child in children} - {0, 1})))
    return ", ".join([*map(str, holders), *(f"started by {each.pid} ({each.name})" for each in parents)])


def _statx(proc_link: str | Path) -> bytes:
    """Return the attributes of the file behind a magic link of procfs, without I/O; empty if it is gone."""
    statx_buffer = ctypes.create_string_buffer(_STATX_BYTES)
    if libc().statx(_AT_FDCWD, os.fsencode(proc_link), _AT_STATX_DONT_SYNC, 0, statx_buffer) != 0:
        return b""
    return statx_buffer.raw


def _device_of_link(proc_link: Path) -> str:
    """Return `major:minor` of the file system that has the file behind a magic link."""
    attributes = _statx(proc_link)
    return _number_at(attributes, _STATX_DEV_OFFSET) if attributes else ""


def _block_device_of_link(proc_link: str) -> str:
    """Return `major:minor` of the block device behind a magic link; "" for any other file."""
    attributes = _statx(proc_link)
    if not attributes or not stat.S_ISBLK(_STATX_MODE.unpack_from(attributes, _STATX_MODE_OFFSET)[0]):
        return ""
    return _number_at(attributes, _STATX_RDEV_OFFSET)


def _number_at(attributes: bytes, offset: int) -> str:
    major, minor = _STATX_DEVICE.unpack_from(attributes, offset)
    return f"{major}:{minor}"


def _mount_of_link(proc_link: Path) -> int | None:
    """Return the mount id behind a magic link of procfs; opening with O_PATH does no I/O there."""
    try:
        path_fd = os.open(proc_link, os.O_PATH | os.O_CLOEXEC)
    except OSError:
        return None  # the process ended, or is a kernel thread
    try:
        return _mount_of_descriptor(Path(f"/proc/self/fdinfo/{path_fd}"))
    finally:
        os.close(path_fd)


def _mount_of_descriptor(fdinfo_path: Path) -> int | None:
    for line in text_of(fdinfo_path).splitlines():
        if line.startswith("mnt_id:"):
            return int(line.split()[1])
    return None


def _mapped_ranges(pid_dir: Path, device: str) -> list[str]:
    major, _, minor = device.partition(":")
    device_id = (int(major), int(minor))
    address_ranges = []
    for line in text_of(pid_dir / "maps").splitlines():
        fields = line.split(None, 5)
        mapped_device = fields[3].partition(":")
        if fields[4] != "0" and (int(mapped_device[0], 16), int(mapped_device[2], 16)) == device_id:
            # /proc/PID/maps pads addresses with zeros, but the names in map_files are not padded
            address_ranges.append("-".join(f"{int(address, 16):x}" for address in fields[0].split("-")))
    return address_ranges

"""Asks the kernel whether this node has released the device of a file system, whoever has used it.

An open with O_EXCL fails while the file system is alive: in any mount namespace, after a lazy unmount, or
through a mapped file. That open does not show a program that writes to the bare device; its descriptors do.
A program that only reads the bare device changes nothing, and does not count.

A mount or an fsck fails if it meets the exclusive open. So a start holds the service's `MountLock`.
An open may hang with its disk. Runs in: the process of an action or a query; a child of the guardian.
Source: open(2), O_EXCL.
"""

import contextlib
import errno
import fcntl
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.locks import lock_within, open_lock_in_new_folder
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.storage import disk_names, drbd_devices
from opensvc_hb.linux.storage.disks import device_number
from opensvc_hb.linux.storage.loop_devices import loop_devices_of
from opensvc_hb.linux.storage.mount_users import (
    device_user_test,
    device_writer_test,
    find_holders,
    holders_text,
)
from opensvc_hb.linux.storage.mounts import Mount, parse_mountinfo, read_mounts

Held = TypeVar("Held")
RELEASE_WAIT_S = 1.0  # how long udev, or a mount namespace that just ended, may take to release a device
RELEASE_STEP_S = 0.02
_LOCK_STEP_S = 0.002
# After these errors the open has not reached the device. The kernel reports all others, such as that of a
# disk that is offline, only if the device is not claimed.
_NO_ANSWER_ERRORS = (errno.EACCES, errno.EPERM, errno.EMFILE, errno.ENFILE, errno.ENOMEM)


def wait_for_release(find_held: Callable[[], Held]) -> Held:
    deadline = boottime() + RELEASE_WAIT_S
    while True:
        held = find_held()
        if not held or boottime() >= deadline:
            return held
        time.sleep(RELEASE_STEP_S)  # poll: the kernel sends no event when a device is released


def is_claimed(path: str) -> bool:
    """Tell whether a block device is in exclusive use, as by a mount; raises ActionError if unknown."""
    try:
        os.close(os.open(path, os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK))
    except OSError as error:
        if error.errno in _NO_ANSWER_ERRORS:
            raise ActionError(f"it is unknown whether {path} is in use: {error.strerror}") from error
        return error.errno == errno.EBUSY
    return False


@dataclass(frozen=True)
class MountLock:
    """Keeps the probes of a service's devices away from its mounts, and from each other."""

    runtime: str
    svcname: str
    wait_s: float = 3.0

    @contextlib.contextmanager
    def mounting(self) -> Iterator[None]:
        """Hold the lock together with other mounts. A probe that hangs only delays a start."""
        with self._locked(fcntl.LOCK_SH):
            yield

    def is_claimed(self, path: str) -> bool:
        """Probe a device under the lock; raises ActionError while a start holds the lock."""
        with self._locked(fcntl.LOCK_EX) as may_probe:
            if not may_probe:
                raise ActionError(f"{path} is being mounted, or does not answer")
            return is_claimed(path)

    @contextlib.contextmanager
    def _locked(self, kind: int) -> Iterator[bool]:
        """Yield False if another process has kept the lock for `wait_s`."""
        lock_fd = self._open()
        if lock_fd is None:
            yield True
            return
        try:
            yield lock_within(lock_fd, self.wait_s, _LOCK_STEP_S, kind)
        finally:
            fcntl.flock(lock_fd, fcntl.LOCK_UN)  # a forked child may still have the descriptor
            os.close(lock_fd)

    def _open(self) -> int | None:
        try:
            return open_lock_in_new_folder(f"{self.runtime}/{self.svcname}.mounting")
        except OSError:
            return None  # a full or read-only /run must prevent neither a start nor a proof


@dataclass(frozen=True)
class DeviceProbe:
    """Asks the kernel about block devices and image files; raises ActionError if it gets no answer."""

    is_claimed: Callable[[str], bool]  # that of a `MountLock`, unless the caller excludes starts by itself
    proc_path: Path = Path("/proc")
    sys_path: Path = Path("/sys")

    def uses_by_name(self, dev: str, run: Callable[..., CommandResult]) -> tuple[str, ...]:
        """Return the uses of each disk that answers to `dev`: a path, or a tag such as LABEL=web."""
        name = disk_names.disk_name(dev)
        if name is None:
            return self.uses(dev)
        paths = disk_names.disks_with(run, name, self.sys_path)
        uses: list[str] = []
        for path in paths:
            uses += self.uses(path)
        return tuple(uses)

    def uses(self, path: str) -> tuple[str, ...]:
        """Return a message with the holders for each device that is in use; () is the proof of release."""
        messages = []
        for number, device in self.devices_of(path).items():
            reason = self._claim_text(number, is_certain=device == path) if self.is_claimed(device) else ""
            reason = reason or self._writers_text(number)
            if reason:
                messages.append(f"{device} is still in use: {reason}")
        return tuple(messages)

    def claimed(self, path: str) -> dict[str, str]:
        devices = self.devices_of(path)
        return {number: device for number, device in devices.items() if self.is_claimed(device)}

    def devices_of(self, path: str) -> dict[str, str]:
        """Return a device and the loop devices that are bound to it, by their numbers."""
        if device_number(path) is None:
            return {}
        devices = {}
        for device in (*loop_devices_of(path, self.sys_path), path):
            number = device_number(device)
            if number and not self._is_node_device(number):
                devices[number] = device
        return devices

    def _is_node_device(self, number: str) -> bool:
        """Tell whether a device has the node's root, or is part of another device and cannot be mounted."""
        if names_in(self.sys_path / "dev/block" / number / "holders"):
            return True
        return any(mount.mount_point == "/" and is_on(mount, number) for mount in read_mounts(self.proc_path))

    def _claim_text(self, number: str, is_certain: bool) -> str:
        """Name who has claimed a device.

        Without `is_certain` only a holder that is found counts: nodes that share a kernel see each other's
        loop devices.
        """
        mount_points = [mount.mount_point for mount in read_mounts(self.proc_path) if is_on(mount, number)]
        if mount_points:
            return f"mounted on {', '.join(mount_points)}"
        users = find_holders(device_user_test(number), self.proc_path)
        if users:
            return f"held by {holders_text(users)}"

        def has_mount(pid_dir: Path) -> bool:
            return any(is_on(mount, number) for mount in parse_mountinfo(text_of(pid_dir / "mountinfo")))

        members = find_holders(has_mount, self.proc_path)
        if members:
            return f"mounted in the namespace of {holders_text(members)}"
        if not is_certain:
            return ""
        return self._writers_text(number) or "mounted where it cannot be seen from here, or claimed"

    def _writers_text(self, number: str) -> str:
        if drbd_devices.is_secondary(number, self.proc_path, self.sys_path):
            return ""  # on a slow node, the search would take the time that is left before a reset
        writers = find_holders(device_writer_test(number), self.proc_path)
        return f"open for writing by {holders_text(writers)}" if writers else ""


def is_on(mount: Mount, number: str) -> bool:
    """Tell whether a mount is of the device with this number; btrfs shows a number of its own."""
    return number == (device_number(mount.source) if mount.fs_type == "btrfs" else mount.device)

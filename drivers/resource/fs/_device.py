"""The common part of the drivers for file systems on a block device.

Only one node at a time may mount the device. So its mounts are found by device number, not by name, anywhere
on the node; and a stop finally asks the kernel whether the device is still in use.
"""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Callable, ClassVar, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, Concern, Fact, Status
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.storage.mounts import Mount, mount_points_of, mounts_at, real_path
from opensvc_hb.linux.tracking.busy import THAW_WAIT_S, frozen

from .._commands import run_logged, wait_for_release
from .._disk_names import device_number, disk_name, disks_with
from .._loop_devices import is_backed_by, loop_devices_of
from .._places import hidden_files_warning, locate, other_mnts
from .._reserved import disks_of_arrays
from ..disk._scsi_disks import is_claimed
from ._at_boot import system_mounts
from ._file_system import PROBE_TIMEOUT_S, FileSystem

CACHE_S = 5.0  # how long a label's devices are cached: without udev, a lookup reads every disk
APPEAR_POLL_S = 0.05
HANG_POLL_S = 0.1
LOOP_MAJOR = "7:"
# The errors of a mount point whose file system was shut down, or has lost its device for good.
SHUTDOWN_ERRORS = ("Input/output error", "No such device", "Transport endpoint is not connected")


def read_io_counters(folder: Path) -> tuple[int, int]:
    """Return how many requests a device has completed, and how many wait, from `stat` in its sysfs folder."""
    fields = [int(word) for word in text_of(folder / "stat").split()] + [0] * 16  # older kernels have fewer
    return sum(fields[i] for i in (0, 4, 11, 15)), fields[8]


def mapper_name(device: str) -> str:
    """Convert /dev/GROUP/VOLUME to its path in /dev/mapper; return any other path unchanged."""
    parts = device.split("/")
    if len(parts) != 4 or parts[:2] != ["", "dev"] or parts[2] in ("mapper", "disk"):
        return device
    return f"/dev/mapper/{parts[2].replace('-', '--')}-{parts[3].replace('-', '--')}"


class DeviceFileSystem(FileSystem):
    """A file system on a block device, or in an image file through a loop device."""

    # How long udev may take to create the node of a device that the service has just brought up.
    appear_s: ClassVar[float] = 5.0
    # A disk with pending requests that completes none for this long counts as hung.
    hung_s: ClassVar[float] = 5.0
    # True if several disks with the same name are clones, and not parts of one file system.
    is_one_disk: ClassVar[bool] = True
    # `is_failed` detects that the kernel has shut the file system down; otherwise `stat` probes its root.
    table_shows_shutdown: ClassVar[bool] = True

    # The cache of a label's devices: when it expires, and the devices.
    _cache: tuple[float, tuple[str, ...]] = (0.0, ())

    def own_mount_test(self, table: Sequence[Mount]) -> Callable[[Mount], bool]:
        path = self.device_path()
        number = device_number(path)
        if path is None or number is None:
            # the device node is gone, but the mount may still exist
            return lambda mount: mount.source in (self.dev, mapper_name(self.dev))
        known = {number: True}

        def is_own(mount: Mount) -> bool:
            if mount.device.startswith(LOOP_MAJOR) and mount.device not in known:
                known[mount.device] = is_backed_by(self.sys_path / "dev/block" / mount.device, path)
            return known.get(mount.device, False)

        return is_own

    def own_mounts(self, table: Sequence[Mount]) -> tuple[Mount, ...]:
        """Return all mounts of the device; for the node's root disk only those on our mount point."""
        is_own = self.own_mount_test(table)
        at_mnt = mounts_at(table, self.mnt)
        local = tuple(mount for mount in at_mnt if is_own(mount) or self._is_of_vanished_disk(mount))
        if any(mount.mount_point == "/" and is_own(mount) for mount in table):
            return local  # the node runs from this disk, so no other node has it
        elsewhere = (mount for mount in table if is_own(mount) and mount not in at_mnt)
        return (*(mount for mount in elsewhere if self.is_part(mount, local)), *local)

    def is_part(self, mount: Mount, local: Sequence[Mount]) -> bool:
        return True

    def held(self) -> tuple[str, ...]:
        """Return every mount of the device, and the device itself while the kernel reports it as in use."""
        return super().held() or self._usage_messages()

    def stop(self) -> None:
        """Unmount the file system everywhere, and verify that the kernel has released the device.

        Another mount namespace or an open file can keep the device in use, and so block a takeover.
        """
        old_mounts = mounts_at(self.mounts(), self.mnt)
        for mount in self.own_mounts(self.mounts())[-1:]:  # once it is unmounted, nobody could thaw it
            reason = frozen(mount, 1.0 if self.stop_by is None else THAW_WAIT_S)
            if reason and self.stop_by is not None:
                raise ActionError(reason)
            if reason:  # another node may soon have the disk
                run_logged(self.context, ["fsfreeze", "-u", mount.mount_point], PROBE_TIMEOUT_S)
        super().stop()
        if self._busy_devices():
            self._release_device(old_mounts)
        wait_for_release(self._autoclear_loops)  # or the image's file system could not be unmounted

    def _autoclear_loops(self) -> list[str]:
        """Return the image's loop devices that go with their last reader, such as udev."""
        loops = loop_devices_of(self.dev, self.sys_path) if device_number(self.dev) == "" else ()
        block = self.sys_path / "block"
        return [loop for loop in loops if text_of(block / Path(loop).name / "loop/autoclear") == "1"]

    def _release_device(self, old_mounts: Sequence[Mount]) -> None:
        """Unmount the device in other namespaces and end its users; raise ActionError if any is left."""
        is_own = self.own_mount_test(())
        unmounter = self.unmounter()
        unmounter.unmount_elsewhere(lambda mount: is_own(mount) and self.is_part(mount, old_mounts))
        for number, path in wait_for_release(self._busy_devices).items():
            unmounter.kill_users(number, path)
        users = self._usage_messages()
        if users:
            raise ActionError("; ".join(users))

    def health(self, mount: Mount) -> tuple[Status, str]:
        """Also detect a hung device, and a shutdown that only `stat` reveals."""
        hang = "" if mount.is_failed else self._hang_message(mount)
        status, problem = (Status.WARN, hang) if hang else super().health(mount)
        if problem or self.table_shows_shutdown:
            return status, problem
        try:
            result = self.context.run(["stat", "-c", "%i", mount.mount_point], PROBE_TIMEOUT_S)
        except ActionError:
            return Status.WARN, f"{mount.mount_point} does not answer within {PROBE_TIMEOUT_S:g} s"
        reason = next((text for text in SHUTDOWN_ERRORS if text in result.stderr), "")
        if result.status == 0 or not reason:
            return Status.UP, ""
        return Status.DOWN, f"{reason}: shut down by the kernel, see its log"

    def device_exists(self) -> bool:
        """Tell whether the device exists; wait for udev if the service has just brought it up."""
        deadline = boottime() + self.appear_s
        while True:
            if device_number(self.device_path(refresh=True)) is not None:
                clones = self._clone_warning()
                if clones:
                    raise ActionError(clones)
                return True
            if not self._has_disk_resources() or boottime() >= deadline:
                return False
            time.sleep(APPEAR_POLL_S)

    def device_concerns(self) -> tuple[str, ...]:
        hidden = "" if mounts_at(self.mounts(), self.mnt) else hidden_files_warning(self.mnt)
        advice = (hidden,) if hidden else ()
        if self._has_disk_resources() or device_number(self.device_path()) is not None:
            return advice
        if self.dev.startswith("/") and locate(self.context, self.dev, self.proc_path).unmounted:
            return advice
        problem = f"device {self.dev} does not exist on this node: connect the disk, or correct 'dev'"
        return (*advice, Concern(problem, "dev", prevents=True))

    def facts(self) -> Sequence[Fact]:
        """Describe the device, or the disks of its volume group or pool; others appear only at a start."""
        below = [it for it in self.context.service_resources() if it.group == "disk" and it.rid[-2:] != "pr"]
        is_seen = all(it.type_name in ("disk.vg", "disk.zpool") for it in below)
        paths = [path for it in below or [self] if is_seen for path in it.reservable_disks()]
        folders = [self.sys_path / "dev/block" / str(device_number(path)) for path in paths]
        if not paths:
            return ()
        ids = self.context.run(["blkid", "-p", "-s", "UUID", "-o", "value", *paths], PROBE_TIMEOUT_S).stdout
        is_blocked = "ro" not in self.mount_options and "1" in (text_of(it / "ro") for it in folders)
        facts = (
            ("UUID of", " ".join(sorted(ids.split())), "connect the same disk, or correct dev"),
            ("sectors of", sum(int(text_of(it / "size") or 0) for it in folders), "rescan the disk"),
            ("disk of", "read-only" if is_blocked else "writable", "allow writes there (storage, blockdev)"),
        )
        return [Fact(kind, self.rid, str(value), fix, must_match=True) for kind, value, fix in facts]

    def dangers(self) -> tuple[str, ...]:
        """Report system mounts of the disk or on our mount point, and a name that several disks have."""
        boot_mounts = (mount for mount in system_mounts(self.machine_path) if len(self.context.nodes) > 1)
        messages = [
            f"{mount.location} has this node mount {mount.source} on {mount.mount_point} by itself, "
            f"also while another node has the service: {mount.remedy}"
            for mount in boot_mounts
            if self._is_our_mount_point(mount.mount_point) or self._is_our_disk(mount.source)
        ]
        clones = self._clone_warning()
        return (*messages, clones) if clones else tuple(messages)

    def _is_our_mount_point(self, path: str) -> bool:
        mount_points = mount_points_of(self.proc_path, os.getpid())
        paths = (real_path(each, mount_points, on_root_only=True) for each in (path, self.mnt))
        return len(set(paths)) == 1

    def _is_our_disk(self, source: str) -> bool:
        """Tell whether `source`, a path or a tag, names the same device as `dev`."""
        name, own_path = disk_name(source), self.device_path()
        if mapper_name(source) == mapper_name(self.dev) or (name is not None and name == disk_name(self.dev)):
            return True
        path = source if name is None else name.link
        number = device_number(path)
        if number is None or own_path is None or number != device_number(own_path):
            return False
        return bool(number) or Path(path).samefile(own_path)

    def ground(self) -> str:
        """Return the resolved mount point; "" for an image file, which may be on another mount."""
        is_disk = "=" in self.dev or self.dev.startswith("/dev/") or Path(self.dev).is_block_device()
        return real_path(self.mnt, mount_points_of(self.proc_path, os.getpid())) if is_disk else ""

    def make_mount_point(self) -> None:
        super().make_mount_point()
        hidden = hidden_files_warning(self.mnt)
        if hidden:
            self.context.warning(hidden)

    def reservable_disks(self) -> tuple[str, ...]:
        """Return the block device; the reservation finds the disks below it."""
        if self._clone_warning():
            return ()
        path = self.device_path()
        if path is None or not Path(path).exists():
            return disks_of_arrays(self)
        return (path,) if Path(path).is_block_device() else ()

    def options_to_mount(self) -> tuple[str, ...]:
        options: list[str] = list(self.mount_options)
        path = self.device_path()
        is_image = path is not None and Path(path).is_file()
        if is_image and not any(option == "loop" or option.startswith("loop=") for option in options):
            options.append("loop")
        return tuple(options)

    def _has_disk_resources(self) -> bool:
        """Tell whether the service has disk resources, which may have to provide the device."""
        return any(other.group == "disk" for other in self.context.service_resources())

    def _is_of_vanished_disk(self, mount: Mount) -> bool:
        """Tell whether a mount may belong to `dev` after the disk has vanished with its label."""
        is_alias = "=" in self.dev or self.dev.startswith("/dev/disk/")
        return (
            is_alias
            and mount.source.startswith("/dev/")
            and self.type_to_mount() in (mount.fs_type, "auto")
            and device_number(self.device_path()) is None
        )

    def _busy_devices(self) -> dict[str, str]:
        """Return this file system's devices that are still in exclusive use, by device number."""
        path = self.device_path()
        number = device_number(path)
        if path is None or number is None:
            return {}
        paths = loop_devices_of(path, self.sys_path)
        found = {device_number(loop) or "": loop for loop in paths}
        if number:
            found[number] = path
        busy = {
            number: path
            for number, path in found.items()
            if is_claimed(path) and not any((self.sys_path / "dev/block" / number / "holders").glob("*"))
        }
        if not busy:
            return {}
        table = self.mounts()
        is_own = self.own_mount_test(table)
        mounted = {mount.mount_point for mount in table if is_own(mount)}
        # the node's own disk, or one that has other resources' subvolumes: theirs to stop
        is_foreign = "/" in mounted or (mounted and mounted <= set(other_mnts(self.context, self.rid, table)))
        return {} if is_foreign else busy

    def _usage_messages(self) -> tuple[str, ...]:
        """Return a message for each device of the file system that is still in use, naming its users.

        Nodes that share a kernel see each other's loop devices.
        """
        lines = []
        table = self.mounts()
        is_own = self.own_mount_test(table)
        paths = [mount.mount_point for mount in table if is_own(mount)]
        for number, path in wait_for_release(self._busy_devices).items():
            users = self.unmounter().users_of(number)
            if paths:
                lines.append(f"{path} is still in use: mounted on {', '.join(paths)}")
            elif users:
                lines.append(f"{path} is still in use: held by {users}")
            elif path == self.device_path():
                lines.append(f"{path} is still in use: mounted where it cannot be seen from here, or claimed")
        return tuple(lines)

    def _hang_message(self, mount: Mount) -> str:
        """Return a message if the device has pending requests and completes none for `hung_s`."""
        folder = self.sys_path / "dev/block" / mount.device
        done, waiting = read_io_counters(folder)
        first, deadline = done, boottime() + self.hung_s
        while waiting and done == first:
            if boottime() >= deadline:
                return f"{mount.source} does not answer: {waiting} requests wait for {self.hung_s:g} s"
            time.sleep(HANG_POLL_S)
            done, waiting = read_io_counters(folder)
        return ""

    def device_path(self, refresh: bool = False) -> Optional[str]:
        """Return the device's path, None if no disk has the name; `refresh` ignores the cache."""
        if disk_name(self.dev) is None:
            return self.dev
        return next(iter(self._disks(refresh)), None)

    def _disks(self, refresh: bool = False) -> tuple[str, ...]:
        """Return the devices that have the name in `dev`, the one that is mounted here first."""
        name, now = disk_name(self.dev), boottime()
        if name is not None and (refresh or now >= self._cache[0]):
            try:
                disks = disks_with(self.context, name, self.sys_path)
            except ActionError:  # one of the node's disks hangs
                disks = (name.link,) if device_number(name.link) else ()
            local = {mount.device for mount in mounts_at(self.mounts(), self.mnt)} if disks[1:] else set()
            self._cache = (now + CACHE_S, tuple(sorted(disks, key=lambda d: device_number(d) not in local)))
        return self._cache[1]

    def _clone_warning(self) -> str:
        """Return a message if several disks have the name in `dev` and nothing is mounted here."""
        disks = self._disks() if self.is_one_disk else ()
        if len(disks) < 2 or mounts_at(self.mounts(), self.mnt):
            return ""
        return (
            f"{' and '.join(disks)} both answer to {self.dev}, as a disk and its snapshot or clone do: "
            "set dev to the lasting name of the right one (ls -l /dev/disk/by-id /dev/mapper), or take the "
            "other away from this node"
        )

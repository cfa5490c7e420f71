"""The common part of the drivers for file systems on a block device.

Only one node at a time may mount the device. So its mounts are found by device number, not by name, anywhere
on the node; and a stop finally asks the kernel whether the device is still in use.
"""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Callable, ClassVar, Dict, List, Optional, Sequence, Tuple

from opensvc_hb.agent.resource import ActionError, Concern, Fact, Status
from opensvc_hb.linux.busy import THAW_WAIT_S, frozen
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.mounts import Mount, mount_points_of, mounts_at, real_path
from opensvc_hb.linux.processes import boottime

from .._commands import attempt, still_held
from .._disk_names import disk_name, disks_with, number_of
from .._loop_devices import devices_of, is_backed_by
from .._places import hidden_files, place_of, siblings_of
from .._reserved import disks_of_arrays
from ..disk._scsi_disks import is_claimed
from ._at_boot import system_mounts
from ._file_system import ANSWER_TIMEOUT_S, FileSystem

KNOWN_S = 5.0  # how long a label's devices are cached: without udev, a lookup reads every disk
APPEAR_STEP_S = 0.05
SILENCE_STEP_S = 0.1
LOOP_MAJOR = "7:"
# The errors of a mount point whose file system was shut down, or has lost its device for good.
GONE = ("Input/output error", "No such device", "Transport endpoint is not connected")


def requests_of(folder: Path) -> Tuple[int, int]:
    """Return how many requests a device has completed, and how many wait, from `stat` in its sysfs folder."""
    fields = [int(word) for word in text_of(folder / "stat").split()] + [0] * 16  # older kernels have fewer
    return sum(fields[at] for at in (0, 4, 11, 15)), fields[8]


def mapper_name(device: str) -> str:
    """Convert /dev/GROUP/VOLUME to its path in /dev/mapper; return any other path unchanged."""
    words = device.split("/")
    if len(words) != 4 or words[:2] != ["", "dev"] or words[2] in ("mapper", "disk"):
        return device
    return f"/dev/mapper/{words[2].replace('-', '--')}-{words[3].replace('-', '--')}"


class DeviceFileSystem(FileSystem):
    """A file system on a block device, or in an image file through a loop device."""

    # How long udev may take to create the node of a device that the service has just brought up.
    appear_s: ClassVar[float] = 5.0
    # A disk with pending requests that completes none for this long counts as hung.
    silence_s: ClassVar[float] = 5.0
    # True if several disks with the same name are clones, and not parts of one file system.
    is_one_disk: ClassVar[bool] = True
    # `is_given_up` detects that the kernel has shut the file system down; otherwise `stat` probes its root.
    tells_shutdown: ClassVar[bool] = True

    # The cache of a label's devices: when it expires, and the devices.
    _looked_up: Tuple[float, Tuple[str, ...]] = (0.0, ())

    def recognise(self, table: Sequence[Mount]) -> Callable[[Mount], bool]:
        del table
        path = self.device_path()
        number = number_of(path)
        if path is None or number is None:
            # the device node is gone, but the mount may still exist
            return lambda mount: mount.source in (self.dev, mapper_name(self.dev))
        known = {number: True}

        def is_own(mount: Mount) -> bool:
            if mount.device.startswith(LOOP_MAJOR) and mount.device not in known:
                known[mount.device] = is_backed_by(self.sys_path / "dev/block" / mount.device, path)
            return known.get(mount.device, False)

        return is_own

    def own_mounts(self, table: Sequence[Mount]) -> Tuple[Mount, ...]:
        """Return all mounts of the device; for the node's root disk only those on our mount point."""
        is_own = self.recognise(table)
        at_mnt = mounts_at(table, self.mnt)
        here = tuple(mount for mount in at_mnt if is_own(mount) or self._lost_its_name(mount))
        if any(mount.mount_point == "/" and is_own(mount) for mount in table):
            return here  # the node runs from this disk, so no other node has it
        elsewhere = (mount for mount in table if is_own(mount) and mount not in at_mnt)
        return (*(mount for mount in elsewhere if self.is_part(mount, here)), *here)

    def is_part(self, mount: Mount, here: Sequence[Mount]) -> bool:
        del mount, here
        return True

    def held(self) -> Tuple[str, ...]:
        """Return every mount of the device, and the device itself while the kernel reports it as in use."""
        found = super().held()
        return found or self._users()

    def stop(self) -> None:
        """Unmount the file system everywhere, and verify that the kernel has released the device.

        Another mount namespace or an open file can keep the device in use, and so block a takeover.
        """
        before = mounts_at(self.mounts(), self.mnt)
        for mount in self.own_mounts(self.mounts())[-1:]:  # once it is unmounted, nobody could thaw it
            why = frozen(mount, 1.0 if self.stop_by is None else THAW_WAIT_S)
            if why and self.stop_by is not None:
                raise ActionError(why)
            if why:  # another node may soon have the disk
                attempt(self.context, ["fsfreeze", "-u", mount.mount_point], ANSWER_TIMEOUT_S)
        super().stop()
        if self._claimed():
            self._end_claims(before)
        still_held(self._going_loops)  # or the image's file system could not be unmounted

    def _going_loops(self) -> List[str]:
        """Return the image's loop devices that go with their last reader, such as udev."""
        loops = devices_of(self.dev, self.sys_path) if number_of(self.dev) == "" else ()
        block = self.sys_path / "block"
        return [loop for loop in loops if text_of(block / Path(loop).name / "loop/autoclear") == "1"]

    def _end_claims(self, before: Sequence[Mount]) -> None:
        """Unmount the device in other namespaces and end its users; raise ActionError if any is left."""
        is_own = self.recognise(())
        unmounting = self.unmounting()
        unmounting.unmount_elsewhere(lambda mount: is_own(mount) and self.is_part(mount, before))
        for number, path in still_held(self._claimed).items():
            unmounting.end_users(number, path)
        users = self._users()
        if users:
            raise ActionError("; ".join(users))

    def health(self, mount: Mount) -> Tuple[Status, str]:
        """Also detect a hung device, and a shutdown that only `stat` reveals."""
        silence = "" if mount.is_given_up else self._silence(mount)
        status, why = (Status.WARN, silence) if silence else super().health(mount)
        if why or self.tells_shutdown:
            return status, why
        try:
            answer = self.context.run(["stat", "-c", "%i", mount.mount_point], ANSWER_TIMEOUT_S)
        except ActionError:
            return Status.WARN, f"{mount.mount_point} does not answer within {ANSWER_TIMEOUT_S:g} s"
        reason = next((text for text in GONE if text in answer.stderr), "")
        if answer.status == 0 or not reason:
            return Status.UP, ""
        return Status.DOWN, f"{reason}: shut down by the kernel, see its log"

    def device_exists(self) -> bool:
        """Tell whether the device exists; wait for udev if the service has just brought it up."""
        deadline = boottime() + self.appear_s
        while True:
            if number_of(self.device_path(anew=True)) is not None:
                copies = self._copies()
                if copies:
                    raise ActionError(copies)
                return True
            if not self._is_brought_up() or boottime() >= deadline:
                return False
            time.sleep(APPEAR_STEP_S)

    def device_concerns(self) -> Tuple[str, ...]:
        hidden = "" if mounts_at(self.mounts(), self.mnt) else hidden_files(self.mnt)
        advice = (hidden,) if hidden else ()
        if self._is_brought_up() or number_of(self.device_path()) is not None:
            return advice
        if self.dev.startswith("/") and place_of(self.context, self.dev, self.proc_path).missing:
            return advice
        what = f"device {self.dev} does not exist on this node: connect the disk, or correct 'dev'"
        return (*advice, Concern(what, "dev", prevents=True))

    def facts(self) -> Sequence[Fact]:
        """Describe the device, or the disks of its volume group or pool; others appear only at a start."""
        below = [it for it in self.context.service_resources() if it.group == "disk" and it.rid[-2:] != "pr"]
        is_seen = all(it.type_name in ("disk.vg", "disk.zpool") for it in below)
        paths = [path for it in below or [self] if is_seen for path in it.reservable_disks()]
        folders = [self.sys_path / "dev/block" / str(number_of(path)) for path in paths]
        if not paths:
            return ()
        ids = self.context.run(["blkid", "-p", "-s", "UUID", "-o", "value", *paths], ANSWER_TIMEOUT_S).stdout
        is_blocked = "ro" not in self.mount_options and "1" in (text_of(it / "ro") for it in folders)
        facts = (
            ("UUID of", " ".join(sorted(ids.split())), "connect the same disk, or correct dev"),
            ("sectors of", sum(int(text_of(it / "size") or 0) for it in folders), "rescan the disk"),
            ("disk of", "read-only" if is_blocked else "writable", "allow writes there (storage, blockdev)"),
        )
        return [Fact(kind, self.rid, str(value), fix, must_match=True) for kind, value, fix in facts]

    def dangers(self) -> Tuple[str, ...]:
        """Report system mounts of the disk or on our mount point, and a name that several disks have."""
        lines = (mount for mount in system_mounts(self.machine_path) if len(self.context.nodes) > 1)
        found = [
            f"{mount.place} has this node mount {mount.source} on {mount.mount_point} by itself, "
            f"also while another node has the service: {mount.remedy}"
            for mount in lines
            if self._is_place(mount.mount_point) or self._is_disk(mount.source)
        ]
        copies = self._copies()
        return (*found, copies) if copies else tuple(found)

    def _is_place(self, path: str) -> bool:
        mount_points = mount_points_of(self.proc_path, os.getpid())
        places = (real_path(each, mount_points, on_root_only=True) for each in (path, self.mnt))
        return len(set(places)) == 1

    def _is_disk(self, source: str) -> bool:
        """Tell whether `source`, a path or a tag, names the same device as `dev`."""
        name, own = disk_name(source), self.device_path()
        if mapper_name(source) == mapper_name(self.dev) or (name is not None and name == disk_name(self.dev)):
            return True
        path = source if name is None else name.link
        number = number_of(path)
        if number is None or own is None or number != number_of(own):
            return False
        return bool(number) or Path(path).samefile(own)

    def ground(self) -> str:
        """Return the resolved mount point; "" for an image file, which may be on another mount."""
        is_disk = "=" in self.dev or self.dev.startswith("/dev/") or Path(self.dev).is_block_device()
        return real_path(self.mnt, mount_points_of(self.proc_path, os.getpid())) if is_disk else ""

    def make_mount_point(self) -> None:
        super().make_mount_point()
        hidden = hidden_files(self.mnt)
        if hidden:
            self.context.warning(hidden)

    def reservable_disks(self) -> Tuple[str, ...]:
        """Return the block device; the reservation finds the disks below it."""
        if self._copies():
            return ()
        path = self.device_path()
        if path is None or not Path(path).exists():
            return disks_of_arrays(self)
        return (path,) if Path(path).is_block_device() else ()

    def options_to_mount(self) -> Tuple[str, ...]:
        words: List[str] = list(self.mount_options)
        path = self.device_path()
        is_image = path is not None and Path(path).is_file()
        if is_image and not any(word == "loop" or word.startswith("loop=") for word in words):
            words.append("loop")
        return tuple(words)

    def _is_brought_up(self) -> bool:
        """Tell whether the service has disk resources, which may have to provide the device."""
        return any(other.group == "disk" for other in self.context.service_resources())

    def _lost_its_name(self, mount: Mount) -> bool:
        """Tell whether a mount may belong to `dev` after the disk has vanished with its label."""
        is_alias = "=" in self.dev or self.dev.startswith("/dev/disk/")
        return (
            is_alias
            and mount.source.startswith("/dev/")
            and self.type_to_mount() in (mount.fs_type, "auto")
            and number_of(self.device_path()) is None
        )

    def _claimed(self) -> Dict[str, str]:
        """Return this file system's devices that are still in exclusive use, by device number."""
        path = self.device_path()
        number = number_of(path)
        if path is None or number is None:
            return {}
        paths = devices_of(path, self.sys_path)
        found = {number_of(loop) or "": loop for loop in paths}
        if number:
            found[number] = path
        refused = {
            number: path
            for number, path in found.items()
            if is_claimed(path) and not any((self.sys_path / "dev/block" / number / "holders").glob("*"))
        }
        if not refused:
            return {}
        table = self.mounts()
        is_own = self.recognise(table)
        left = {mount.mount_point for mount in table if is_own(mount)}
        # the node's own disk, or one that has other resources' subvolumes: theirs to stop
        is_others = "/" in left or (left and left <= set(siblings_of(self.context, self.rid, table)))
        return {} if is_others else refused

    def _users(self) -> Tuple[str, ...]:
        """Return a message for each device of the file system that is still in use, naming its users.

        Nodes that share a kernel see each other's loop devices.
        """
        found = []
        table = self.mounts()
        is_own = self.recognise(table)
        places = [mount.mount_point for mount in table if is_own(mount)]
        for number, path in still_held(self._claimed).items():
            users = self.unmounting().users_of(number)
            if places:
                found.append(f"{path} is still in use: mounted on {', '.join(places)}")
            elif users:
                found.append(f"{path} is still in use: held by {users}")
            elif path == self.device_path():
                found.append(f"{path} is still in use: mounted where it cannot be seen from here, or claimed")
        return tuple(found)

    def _silence(self, mount: Mount) -> str:
        """Return a message if the device has pending requests and completes none for `silence_s`."""
        folder = self.sys_path / "dev/block" / mount.device
        done, waiting = requests_of(folder)
        first, deadline = done, boottime() + self.silence_s
        while waiting and done == first:
            if boottime() >= deadline:
                return f"{mount.source} does not answer: {waiting} requests wait for {self.silence_s:g} s"
            time.sleep(SILENCE_STEP_S)
            done, waiting = requests_of(folder)
        return ""

    def device_path(self, anew: bool = False) -> Optional[str]:
        """Return the device's path, None if no disk has the name; `anew` ignores the cache."""
        if disk_name(self.dev) is None:
            return self.dev
        return next(iter(self._disks(anew)), None)

    def _disks(self, anew: bool = False) -> Tuple[str, ...]:
        """Return the devices that have the name in `dev`, the one that is mounted here first."""
        name, now = disk_name(self.dev), boottime()
        if name is not None and (anew or now >= self._looked_up[0]):
            try:
                disks = disks_with(self.context, name, self.sys_path)
            except ActionError:  # one of the node's disks hangs
                disks = (name.link,) if number_of(name.link) else ()
            here = {mount.device for mount in mounts_at(self.mounts(), self.mnt)} if disks[1:] else set()
            self._looked_up = (now + KNOWN_S, tuple(sorted(disks, key=lambda d: number_of(d) not in here)))
        return self._looked_up[1]

    def _copies(self) -> str:
        """Return a message if several disks have the name in `dev` and nothing is mounted here."""
        disks = self._disks() if self.is_one_disk else ()
        if len(disks) < 2 or mounts_at(self.mounts(), self.mnt):
            return ""
        return (
            f"{' and '.join(disks)} both answer to {self.dev}, as a disk and its snapshot or clone do: "
            "set dev to the lasting name of the right one (ls -l /dev/disk/by-id /dev/mapper), or take the "
            "other away from this node"
        )

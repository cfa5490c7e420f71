"""The common part of the drivers for file systems on a block device.

Only one node at a time may mount the device. So its mounts are found by device number, not by name, anywhere
on the node; and a stop finally asks the kernel whether the device is still in use
(`linux/storage/device_use`).
"""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Cause,
    Fact,
    Finding,
    FindingKind,
    Holding,
    HoldingKind,
    Keyword,
    Named,
    Names,
    Occasion,
    Severity,
    Status,
    UsedDisk,
)
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.storage import device_mapper
from opensvc_hb.linux.storage.device_use import DeviceProbe, is_claimed, wait_for_release
from opensvc_hb.linux.storage.disk_names import announce_to_udev, device_link, disk_name, disks_with
from opensvc_hb.linux.storage.disks import (
    Disk,
    device_number,
    disk_at,
    mapper_path,
    mounted_disk,
    no_path_text,
)
from opensvc_hb.linux.storage.loop_devices import is_backed_by, loop_devices_of
from opensvc_hb.linux.storage.mounts import Mount, mount_points_of, mounts_at, real_path
from opensvc_hb.linux.storage.system_mounts import SystemMount, system_mounts
from opensvc_hb.linux.tracking.busy import THAW_WAIT_S, frozen
from opensvc_hb.linux.tracking.stale_mounts import StaleMounts

from .._commands import run_logged
from .._findings import findings_of
from .._path_mounts import hidden_files_warning, sibling_mounts_of
from .._reservation_check import disks_of_arrays
from ._activation import activation_findings
from ._answers import allows_reset, is_unreadable, stuck_requests
from ._file_system import PROBE_TIMEOUT_S, FileSystem
from ._last_disk import DiskMemory
from ._space import FullDiskNote

CACHE_S = 5.0  # how long a label's devices are cached: without udev, a lookup reads every disk
DEVICE_POLL_S = 0.05
LOOP_MAJOR = "7:"
# The errors of a mount point whose file system was shut down, or has lost its device for good.
SHUTDOWN_ERRORS = ("Input/output error", "No such device", "Transport endpoint is not connected")


class DeviceFileSystem(FileSystem):
    """A file system on a block device, or in an image file through a loop device."""

    # How long udev may take to create the node of a device that the service has just brought up.
    appear_s: ClassVar[float] = 5.0
    # A disk counts as hung if it has pending requests, and completes none for this many seconds.
    hung_s: ClassVar[float] = 5.0
    # True if the file system has one disk, so that a second disk with its label or UUID must be a clone.
    is_one_disk: ClassVar[bool] = True
    # True if the mount table shows that the kernel shut the file system down; otherwise `stat` probes it.
    table_shows_shutdown: ClassVar[bool] = True

    # The cache of a label's devices: when it expires, and the devices.
    _cache: tuple[float, tuple[str, ...]] = (0.0, ())
    _search_error = ""  # why the last search for the label has given no answer
    _accepted_disk: Disk | None = None  # the device that this start has compared with the last disk

    def own_mount_test(self, mount_list: Sequence[Mount]) -> Callable[[Mount], bool]:
        path = self.device_path()
        major_minor = device_number(path)
        if path is None or major_minor is None:
            # the device node is gone, but the mount may still exist
            return lambda mount: mount.source in (self.dev, mapper_path(self.dev))
        is_our_dev = {major_minor: True}

        def is_own(mount: Mount) -> bool:
            if mount.device.startswith(LOOP_MAJOR) and mount.device not in is_our_dev:
                is_our_dev[mount.device] = is_backed_by(self.sys_path / "dev/block" / mount.device, path)
            return is_our_dev.get(mount.device, False)

        return is_own

    def own_mounts(self, mount_list: Sequence[Mount]) -> tuple[Mount, ...]:
        """Return all mounts of the device; for the node's root disk only those on our mount point."""
        is_own = self.own_mount_test(mount_list)
        on_mnt = mounts_at(mount_list, self.mnt)
        local_mounts = tuple(mount for mount in on_mnt if is_own(mount) or self._is_of_vanished_disk(mount))
        if any(mount.mount_point == "/" and is_own(mount) for mount in mount_list):
            return local_mounts  # the node's root disk is not shared with other nodes
        other_mounts = (mount for mount in mount_list if is_own(mount) and mount not in on_mnt)
        return (*(mount for mount in other_mounts if self.is_our_subtree(mount, local_mounts)), *local_mounts)

    def is_our_subtree(self, mount: Mount, on_mnt: Sequence[Mount]) -> bool:
        return True

    def holds(self) -> tuple[Holding, ...]:
        return (*super().holds(), Holding(HoldingKind.DEVICE, self.dev))

    def held(self) -> tuple[str, ...]:
        """Return every mount of the device, and the device itself while the kernel reports it as in use."""
        uses = super().held() or self._uses(self.mount_lock.is_claimed)
        # A volume has no label after its stop, and the proof of its own resource covers it.
        if not uses and self._search_error and not self._has_volumes():
            raise ActionError(f"it is unknown which disk has {self.dev}: {self._search_error}")
        return uses

    def stop(self) -> None:
        """Unmount the file system everywhere, and verify that the kernel has released the device.

        Another mount namespace or an open file can keep the device in use, and so block a takeover.
        """
        old_mounts = mounts_at(self.mounts(), self.mnt)
        for mount in self.own_mounts(self.mounts())[-1:]:  # a frozen fs cannot be thawed after its unmount
            reason = frozen(mount, 1.0 if self.stop_by is None else THAW_WAIT_S)
            if reason and self.stop_by is not None:
                raise ActionError(reason)
            if reason:  # an urgent stop thaws the file system: another node may soon have the disk
                run_logged(self.context, ["fsfreeze", "-u", mount.mount_point], PROBE_TIMEOUT_S)
            if self.stop_by is not None:  # an urgent stop asks a disk nothing
                FullDiskNote(self.context, self.rid).renew(mount)
        super().stop()
        if self._busy_devices():
            self._release_device(old_mounts)
        uses = self._uses(is_claimed)  # the service's lock excludes a start
        if uses:
            raise ActionError(f"{'; '.join(uses)}: end that use, then stop the service again")
        wait_for_release(self._autoclear_loops)  # a bound loop device keeps the image's own fs busy

    def _autoclear_loops(self) -> list[str]:
        """Return the image's loop devices that go with their last reader, such as udev."""
        loop_devices = loop_devices_of(self.dev, self.sys_path) if device_number(self.dev) == "" else ()
        block_folder = self.sys_path / "block"
        return [
            loop for loop in loop_devices if text_of(block_folder / Path(loop).name / "loop/autoclear") == "1"
        ]

    def _release_device(self, old_mounts: Sequence[Mount]) -> None:
        is_own = self.own_mount_test(())
        unmounter = self.unmounter()
        unmounter.unmount_elsewhere(lambda mount: is_own(mount) and self.is_our_subtree(mount, old_mounts))
        for major_minor, path in wait_for_release(self._busy_devices).items():
            unmounter.kill_users(major_minor, path)

    def health(self, mount: Mount) -> tuple[Status, str]:
        """Also detect a hung or lost device, and a shutdown that only `stat` reveals."""
        disk = mounted_disk(mount, self.sys_path)
        pathless_maps = [] if disk is None or mount.is_failed else disk.pathless_maps()
        if pathless_maps:
            is_queued = any(device_mapper.may_queue(each.mapper_name) for each in pathless_maps)
            if is_queued or super().health(mount)[0] is Status.UP:
                self.cause = Cause.DISK_WAITS
            return Status.DOWN, no_path_text(pathless_maps)
        hang_text = "" if mount.is_failed else self._hang_message(mount)
        if hang_text and allows_reset(self.context):
            self.cause = Cause.DISK_WAITS
            return Status.DOWN, hang_text
        status, problem_text = (Status.WARN, hang_text) if hang_text else super().health(mount)
        if not problem_text and disk is not None and disk.is_lost:
            return Status.DOWN, f"this node has lost the disk {mount.source}: see the kernel's log"
        if problem_text or self.table_shows_shutdown:
            return status, problem_text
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
                refusal = self._clone_warning() or self._other_disk_warning()
                if refusal:
                    raise ActionError(refusal)
                return True
            if not self._has_disk_resources() or boottime() >= deadline:
                return False
            time.sleep(DEVICE_POLL_S)

    def may_start(self) -> str | None:
        """Refuse another disk before it is reserved. The mount checks a device that appears later."""
        return self._other_disk_warning() or None

    def used_disk(self) -> UsedDisk | None:
        is_own = self.own_mount_test(self.mounts())
        disk = self._disk() if any(map(is_own, mounts_at(self.mounts(), self.mnt))) else None
        used = None if disk is None else self._memory.describe(disk)
        # The other nodes would refuse their own disks, if they took this node's for the service's.
        return None if used is None or self._memory.is_own_disk(used.fs_uuid) else used

    def note_used_disk(self, disk: UsedDisk) -> None:
        self._memory.note(disk, self._disk)
        FullDiskNote(self.context, self.rid).forget()  # the node that has mounted it reports its space

    @property
    def _memory(self) -> DiskMemory:
        return DiskMemory(
            self.context, self.rid, self.dev, self.sys_path, may_span_disks=not self.is_one_disk
        )

    def _disk(self) -> Disk | None:
        """Return the block device that `dev` means now; None for an image file, or if it is missing."""
        return disk_at(self.device_path(), self.sys_path)

    def _other_disk_warning(self) -> str:
        last = self._memory.last_disk()
        if last is None or mounts_at(self.mounts(), self.mnt):
            return ""
        disk = self._disk()
        if disk is None or disk == self._accepted_disk:
            return ""
        refusal = self._memory.refusal(last, disk)
        self._accepted_disk = None if refusal else disk
        return refusal

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if occasion.is_thorough and not self.is_started_here and not mounts_at(self.mounts(), self.mnt):
            yield from activation_findings(self, self._disk())
        if occasion is Occasion.CHECK:  # the daemon's rounds compare the disk with the running node's
            yield from findings_of(Severity.ERROR, [self._other_disk_warning()], "dev")
        if occasion.wants_dangers:
            yield from findings_of(Severity.DANGER, self._danger_texts())
        if occasion is Occasion.CHECK and not self.context.has_disk_on_each_node(self.rid):
            for mount in self._system_mounts(is_on_demand=True):  # the daemon keeps systemd from using them
                cause = f"{mount.location} lets others than the cluster mount {mount.mount_point}"
                yield Finding(f"{cause}: {mount.remedy}", severity=Severity.ADVICE, is_advisory=True)
        if occasion is Occasion.CHECK and not mounts_at(self.mounts(), self.mnt):
            warning = hidden_files_warning(self.mnt)
            if warning:
                yield Finding(warning, severity=Severity.ADVICE, kind=FindingKind.SETTLED_BY_ADD)
        # The result of a thorough check would stay for minutes after the disk is back.
        if occasion is Occasion.STANDBY:
            yield from findings_of(Severity.ERROR, [self._unreachable_warning()], "dev")

    def _unreachable_warning(self) -> str:
        disk = self._disk()
        if disk is None:
            return ""
        pathless_maps = disk.pathless_maps()
        if pathless_maps:
            return no_path_text(pathless_maps)
        if self._has_disk_resources():  # an array or a replicated disk has no size before its start
            return ""
        # A trigger may yet attach a virtual device, which has no size until then.
        is_attached = any((disk.folder / name).exists() for name in ("device", "partition", "loop", "dm"))
        if is_attached and disk.is_lost:
            return f"this node has lost the disk {self.dev}: see the kernel's log"
        # The running node gives up a disk that does not answer only if this node can read it.
        if (disk.has_multipath or allows_reset(self.context)) and is_unreadable(self.context, disk):
            return f"this node cannot read {self.dev}: see the kernel's log"
        return ""

    def named_by(self, keyword: Keyword) -> Iterable[Named]:
        """Name a device by the path that the status has found for its label, which saves a second search."""
        known_paths = self._cache[1]
        if keyword.name == "dev" and known_paths:
            return [Named(Names.DEVICE, known_paths[0], keyword.name)]
        return super().named_by(keyword)

    def facts(self) -> Sequence[Fact]:
        """Describe the device, or the disks of its volume group or pool; others appear only at a start."""
        disks = [it for it in self.context.service_resources() if it.group == "disk" and it.rid[-2:] != "pr"]
        disks_visible = all(resource.type_name in ("disk.vg", "disk.zpool") for resource in disks)
        paths: list[str] = []
        for resource in disks or [self]:
            if disks_visible:
                paths.extend(resource.reservable_disks())
        if not paths:
            return ()
        found = [disk for disk in (disk_at(path, self.sys_path) for path in paths) if disk is not None]
        for pathless_maps in filter(None, (disk.pathless_maps() for disk in found)):  # blkid would hang
            raise ActionError(no_path_text(pathless_maps))
        # Each spare node would otherwise be told that its sound disk is the wrong one.
        if any(disk.is_lost for disk in found) and mounts_at(self.mounts(), self.mnt):
            raise ActionError(f"it has lost the disk of {self.rid}")
        sys_dirs = [disk.folder for disk in found]
        uuids = self.context.run(["blkid", "-p", "-s", "UUID", "-o", "value", *paths], PROBE_TIMEOUT_S).stdout
        is_ro = "ro" not in self.mount_options and "1" in (text_of(resource / "ro") for resource in sys_dirs)
        if_own = f"if each node has a disk of its own, {self.context.own_disks_line(self.rid)}"
        fact_rows = (
            ("UUID of", " ".join(sorted(uuids.split())), f"connect the same disk, or correct dev; {if_own}"),
            (
                "sectors of",
                sum(int(text_of(resource / "size") or 0) for resource in sys_dirs),
                "rescan the disk",
            ),
            ("disk of", "read-only" if is_ro else "writable", "allow writes there (storage, blockdev)"),
        )
        return [Fact(kind, self.rid, str(value), fix, must_match=True) for kind, value, fix in fact_rows]

    def _danger_texts(self) -> tuple[str, ...]:
        messages = [
            f"{mount.location} has this node mount {mount.source} on {mount.mount_point} by itself, "
            f"also while another node has the service: {mount.remedy}"
            for mount in self._system_mounts(is_on_demand=False)
        ]
        messages += self._hidden_use_warnings()
        clone_warning = self._clone_warning()
        return (*messages, clone_warning) if clone_warning else tuple(messages)

    def _system_mounts(self, is_on_demand: bool) -> Iterator[SystemMount]:
        if len(self.context.nodes) < 2:
            return
        for mount in system_mounts(self.machine_path):
            if mount.is_on_demand != is_on_demand:
                continue
            if self._is_our_mount_point(mount.mount_point) or self._is_our_disk(mount.source):
                yield mount

    def _is_our_mount_point(self, path: str) -> bool:
        mount_points = mount_points_of(self.proc_path)
        paths = (real_path(name, mount_points, on_root_only=True) for name in (path, self.mnt))
        return len(set(paths)) == 1

    def _is_our_disk(self, source: str) -> bool:
        name = disk_name(source)
        own_path = self.device_path()
        if mapper_path(source) == mapper_path(self.dev) or (name is not None and name == disk_name(self.dev)):
            return True
        path = device_link(source)
        major_minor = device_number(path)
        if major_minor is None or own_path is None or major_minor != device_number(own_path):
            return False
        return bool(major_minor) or Path(path).samefile(own_path)

    def mount(self) -> None:
        disk = self._disk() if self.source_to_mount() != self.dev else None
        if disk is not None:
            announce_to_udev(disk)
        super().mount()

    def make_mount_point(self) -> None:
        super().make_mount_point()
        hidden_warning = hidden_files_warning(self.mnt)
        if hidden_warning:
            self.context.warning(hidden_warning)

    def reservable_disks(self) -> tuple[str, ...]:
        """Return the block device; the reservation finds the disks below it."""
        if self._clone_warning():
            return ()
        path = self.device_path()
        if path is None or not Path(path).exists():
            return disks_of_arrays(self)
        return (path,) if Path(path).is_block_device() else ()

    def source_to_mount(self) -> str:
        """Return the device of a label by its path if udev's link leads to a path, a snapshot or nowhere."""
        name = disk_name(self.dev)
        disk = None if name is None else self._disk()
        if name is None or disk is None or disk == disk_at(name.link, self.sys_path):
            return self.dev
        return disk.path

    def options_to_mount(self) -> tuple[str, ...]:
        options: list[str] = list(self.mount_options)
        path = self.device_path()
        is_image = path is not None and Path(path).is_file()
        if is_image and not any(option == "loop" or option.startswith("loop=") for option in options):
            options.append("loop")
        return tuple(options)

    def _has_disk_resources(self) -> bool:
        """Tell whether the service has disk resources, which may have to provide the device."""
        return any(sibling.group == "disk" for sibling in self.context.service_resources())

    def _has_volumes(self) -> bool:
        kinds = {sibling.type_name for sibling in self.context.service_resources()}
        return not kinds.isdisjoint(("disk.vg", "disk.md"))

    def _is_of_vanished_disk(self, mount: Mount) -> bool:
        """Tell whether a mount may belong to `dev` after the disk has vanished with its label."""
        is_alias = "=" in self.dev or self.dev.startswith("/dev/disk/")
        return (
            is_alias
            and mount.source.startswith("/dev/")
            and self.type_to_mount() in (mount.fs_type, "auto")
            and device_number(self.device_path()) is None
        )

    def _path_to_release(self) -> str:
        """Return the device's path; "" if it is missing, or if only other resources still mount it."""
        mounts = self.mounts()
        is_own = self.own_mount_test(mounts)
        mount_points = {mount.mount_point for mount in mounts if is_own(mount)}
        if mount_points and mount_points <= set(sibling_mounts_of(self.context, self.rid, mounts)):
            return ""
        return self.device_path() or ""

    def _busy_devices(self) -> dict[str, str]:
        return DeviceProbe(is_claimed, self.proc_path, self.sys_path).claimed(self._path_to_release())

    def _uses(self, claim_test: Callable[[str], bool]) -> tuple[str, ...]:
        probe = DeviceProbe(claim_test, self.proc_path, self.sys_path)
        return wait_for_release(lambda: probe.uses(self._path_to_release()))

    def _hidden_use_warnings(self) -> list[str]:
        """Report a file system that is open without a mount here.

        The device is probed only if sysfs lists its file system, so a status never claims a free device.
        """
        disk = disk_at(device_link(self.dev), self.sys_path)
        if disk is None or self.own_mounts(self.mounts()) or not disk.has_open_file_system(self.sys_path):
            return []
        try:
            uses = self._uses(self.mount_lock.is_claimed)
        except ActionError:  # a start is mounting it, or the caller is not root
            return []
        if self.own_mounts(self.mounts()):  # a start has mounted it meanwhile
            return []
        stale = StaleMounts(self.context.runtime, self.proc_path, self.sys_path).find(self.context.svcname)
        advice = "end that use" if stale is None else stale.text  # the end of the last use is an unmount
        return [f"{self.mnt} is not mounted, but {use}: {advice}" for use in uses]

    def _hang_message(self, mount: Mount) -> str:
        count = stuck_requests(self.sys_path / "dev/block" / mount.device, self.hung_s)
        return f"{mount.source} does not answer: {count} requests wait for {self.hung_s:g} s" if count else ""

    def device_path(self, refresh: bool = False) -> str | None:
        """Return the device's path, None if no disk has the name; `refresh` ignores the cache."""
        if disk_name(self.dev) is None:
            return self.dev
        return next(iter(self._find_disks(refresh)), None)

    def _find_disks(self, force_refresh: bool = False) -> tuple[str, ...]:
        """Return the devices that have the name in `dev`, the one that is mounted here first."""
        label = disk_name(self.dev)
        now = boottime()
        if label is not None and (force_refresh or now >= self._cache[0]):
            self._search_error = ""
            try:
                disks = disks_with(self.context.run, label, self.sys_path)
            except ActionError as error:  # the search timed out on a hung disk: fall back on udev's link
                disks = (label.link,) if device_number(label.link) else ()
                self._search_error = "" if disks else str(error)
            local = {mount.device for mount in mounts_at(self.mounts(), self.mnt)} if disks[1:] else set()
            local_first = sorted(disks, key=lambda disk: device_number(disk) not in local)
            self._cache = (now + CACHE_S, tuple(local_first))
        return self._cache[1]

    def _clone_warning(self) -> str:
        disks = self._find_disks() if self.is_one_disk else ()
        if len(disks) < 2 or mounts_at(self.mounts(), self.mnt):
            return ""
        return (
            f"{' and '.join(disks)} both answer to {self.dev}, as a disk and its snapshot or clone do: "
            "set dev to the lasting name of the right one (ls -l /dev/disk/by-id /dev/mapper), or detach the "
            "other from this node"
        )

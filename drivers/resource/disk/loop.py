"""A file as a block device: `[loop#N]`, or `[disk#N] type = loop`.

Up while some loop device is bound to the file, read from sysfs without opening a device.
"""

from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Holding,
    HoldingKind,
    Kind,
    Names,
    Resource,
    Status,
    scoped,
)
from opensvc_hb.linux.storage.device_use import wait_for_release
from opensvc_hb.linux.storage.loop_devices import loop_devices_of, loop_number

from .._commands import run_ok
from .._keywords import regex_converter, required_path
from .._path_mounts import sibling_mounts_of
from .._reservation_check import require_reservation
from ..fs._unmounting import Unmounter

parse_image_path = regex_converter("/.*", "is not an absolute path")


class DiskLoop(Resource):
    """A loop device bound to a file."""

    group = "disk"
    type_name = "disk.loop"
    types = ("loop",)
    sections = ("loop", "disk")
    keywords = (
        scoped("type", "Chooses this driver in a [disk#N] section: loop.", candidates=types),
        required_path("file", "The file that becomes a block device.", parse_image_path, names=Names.FILE),
        scoped(
            "size", "Not used here; the agents create the file with it.", kind=Kind.WORD, names=Names.NOTHING
        ),
    )

    proc_path: ClassVar[Path] = Path("/proc")
    sys_path: ClassVar[Path] = Path("/sys")

    @property
    def file(self) -> str:
        return str(self.options["file"])

    @property
    def label(self) -> str:
        return self.file

    def status(self) -> Status:
        return Status.UP if loop_devices_of(self.file, self.sys_path) else Status.DOWN

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.LOOP_FILE, self.file),)

    def reservable_disks(self) -> tuple[str, ...]:
        """Return the file if it is a block device; a regular file is protected by its file system."""
        return (self.file,) if Path(self.file).is_block_device() else ()

    def start(self) -> None:
        self.activated = False
        if loop_devices_of(self.file, self.sys_path):
            self.context.info(f"{self.file} is already up")
            return
        if not Path(self.file).exists():
            raise ActionError(f"file does not exist {self.file}")
        require_reservation(self)
        run_ok(self.context, ["losetup", "-f", self.file], self.context.limit_s("start"))
        devices = loop_devices_of(self.file, self.sys_path)
        if not devices:
            raise ActionError(f"no loop device is bound to {self.file}, though losetup succeeded")
        self.activated = True
        self.context.info(f"{devices[0]} now loops to {self.file}")

    def held(self) -> tuple[str, ...]:
        return tuple(f"{device} bound to {self.file}" for device in self._bound_after_wait())

    def stop(self) -> None:
        devices = loop_devices_of(self.file, self.sys_path)
        if not devices:
            self.context.info(f"{self.file} is already down")
            return
        device_by_number = {loop_number(device, self.sys_path): device for device in devices}
        unmounter = Unmounter(self.context, self.proc_path)
        mount_table = unmounter.mounts()
        loop_mounts = [mount for mount in mount_table if mount.device in device_by_number]
        sibling_mounts = sibling_mounts_of(self.context, self.rid, mount_table)
        for mount in loop_mounts:
            if mount.mount_point in sibling_mounts:
                problem_text = f"{device_by_number[mount.device]} is still in use on {mount.mount_point}"
                raise ActionError(f"{problem_text}: stop {sibling_mounts[mount.mount_point]} first")
            self.context.warning(f"{device_by_number[mount.device]} is mounted on {mount.mount_point}")
        unmounter.unmount(mount_table, loop_mounts, sibling_mounts)
        for device in devices:
            run_ok(self.context, ["losetup", "-d", device], self.context.limit_s("stop"))
        # Check again: losetup -d succeeds even on a busy device, which stays bound until it is closed.
        bound_devices = self._bound_after_wait()
        if bound_devices:
            raise ActionError(f"{', '.join(bound_devices)} is still in use")

    def _bound_after_wait(self) -> tuple[str, ...]:
        return wait_for_release(lambda: loop_devices_of(self.file, self.sys_path))

"""A file as a block device: `[loop#N]`, or `[disk#N] type = loop`.

Up while some loop device is bound to the file, read from sysfs without opening a device.
"""

from __future__ import annotations

from pathlib import Path
from typing import ClassVar, Tuple

from opensvc_hb.agent.resource import (
    ActionError,
    Concern,
    Holding,
    HoldingKind,
    Kind,
    Resource,
    Status,
    scoped,
)

from .._commands import must, still_held
from .._loop_devices import devices_of, number_of
from .._places import place_of, siblings_of
from .._reserved import must_be_reserved
from ..fs._unmounting import Unmounting


def image_file(text: str) -> str:
    if not text.startswith("/"):
        raise ValueError(f"'{text}' is not an absolute path")
    return text


class DiskLoop(Resource):
    """A loop device bound to a file."""

    group = "disk"
    type_name = "disk.loop"
    types = ("loop",)
    sections = ("loop", "disk")
    keywords = (
        scoped("type", "Chooses this driver in a [disk#N] section: loop.", candidates=types),
        scoped(
            "file", "The file that becomes a block device.", convert=image_file, required=True, kind=Kind.PATH
        ),
        scoped("size", "Not used here; the agents create the file with it.", kind=Kind.WORD),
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
        return Status.UP if devices_of(self.file, self.sys_path) else Status.DOWN

    def holds(self) -> Tuple[Holding, ...]:
        return (Holding(HoldingKind.LOOP_FILE, self.file),)

    def reservable_disks(self) -> Tuple[str, ...]:
        """Return the file if it is a block device; a regular file is protected by its file system."""
        return (self.file,) if Path(self.file).is_block_device() else ()

    def start(self) -> None:
        self.activated = False
        if devices_of(self.file, self.sys_path):
            self.context.info(f"{self.file} is already up")
            return
        if not Path(self.file).exists():
            raise ActionError(f"file does not exist {self.file}")
        must_be_reserved(self)
        must(self.context, ["losetup", "-f", self.file], self.context.limit_s("start"))
        devices = devices_of(self.file, self.sys_path)
        if not devices:
            raise ActionError(f"no loop device is bound to {self.file}, though losetup succeeded")
        self.activated = True
        self.context.info(f"{devices[0]} now loops to {self.file}")

    def held(self) -> Tuple[str, ...]:
        return tuple(f"{device} bound to {self.file}" for device in self._left())

    def concerns(self) -> Tuple[str, ...]:
        if Path(self.file).exists() or place_of(self.context, self.file).missing:
            return ()
        what = f"file {self.file} does not exist on this node: create it, or correct 'file'"
        return (Concern(what, "file", prevents=True),)

    def lacks(self) -> str:
        return next(iter(self.concerns()), "")

    def stop(self) -> None:
        """Unmount what is mounted from the loop devices, then release them."""
        devices = devices_of(self.file, self.sys_path)
        if not devices:
            self.context.info(f"{self.file} is already down")
            return
        numbers = {number_of(device, self.sys_path): device for device in devices}
        unmounting = Unmounting(self.context, self.proc_path)
        table = unmounting.mounts()
        mounted = [mount for mount in table if mount.device in numbers]
        siblings = siblings_of(self.context, self.rid, table)
        for mount in mounted:
            if mount.mount_point in siblings:
                what = f"{numbers[mount.device]} is still in use on {mount.mount_point}"
                raise ActionError(f"{what}: stop {siblings[mount.mount_point]} first")
            self.context.warning(f"{numbers[mount.device]} is mounted on {mount.mount_point}")
        unmounting.unmount(table, mounted, siblings)
        for device in devices:
            must(self.context, ["losetup", "-d", device], self.context.limit_s("stop"))
        # losetup succeeds on a device in use: the kernel releases it when its last user closes it
        left = self._left()
        if left:
            raise ActionError(f"{', '.join(left)} is still in use")

    def _left(self) -> Tuple[str, ...]:
        return still_held(lambda: devices_of(self.file, self.sys_path))

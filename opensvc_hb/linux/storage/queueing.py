"""Makes the requests that multipath queues fail, so that the stop of their disk can end.

Queued data are then lost as in a power cut; nothing that the disk has confirmed is. The queue stays off until
a path is back, because each probe of the disk would hang meanwhile. A file in `run/opensvc` remembers that.
Runs in: a worker of the runner.
"""

import contextlib
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.storage import device_mapper
from opensvc_hb.linux.storage.disk_names import device_link
from opensvc_hb.linux.storage.disks import (
    SYS,
    Disk,
    DiskKind,
    active_volumes,
    disk_at,
    disk_in,
    mounted_disk,
    multipath_devices,
)
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.state_file import StateFile

TOOL_LIMIT_S = 10.0
POLL_S = 0.5


def maps_of(holdings: Iterable[Holding], sys_path: Path = SYS) -> list[Disk]:
    """Return the multipath devices below a service's devices and groups, except those of the node's root."""
    disks = []
    for holding in holdings:
        if holding.kind is HoldingKind.VOLUME_GROUP:
            disks += active_volumes(holding.name, sys_path)
        elif holding.kind is HoldingKind.DEVICE:
            disk = disk_at(device_link(holding.name), sys_path)
            disks += [] if disk is None else [disk]
    maps: set[Disk] = set()
    for disk in disks:
        maps.update(layer for layer in disk.layers() if layer.kind is DiskKind.MULTIPATH)
    if maps:
        for mount in mounts_at(read_mounts(), "/"):
            root_disk = mounted_disk(mount, sys_path)
            maps.difference_update(() if root_disk is None else root_disk.layers())
    return sorted(maps, key=lambda disk: disk.name)


class Queues(NamedTuple):
    """The queues of this node's multipath devices."""

    runtime: str
    run: Callable[..., CommandResult]
    warn: Callable[[str], None]
    sys_path: Path = SYS

    @property
    def _folder(self) -> str:
        return f"{self.runtime}/hb.unqueued"

    @contextlib.contextmanager
    def failing_after(self, wait_s: float, maps: Iterable[Disk]) -> Iterator[None]:
        """During the block, let the requests of each device fail once it has no path for `wait_s`."""
        has_ended = threading.Event()
        pending = list(maps)
        pathless_since: dict[Disk, float] = {}

        def look() -> None:
            now = boottime()
            for disk in list(pending):
                if disk_in(disk.folder).usable_paths():
                    pathless_since.pop(disk, None)
                elif now - pathless_since.setdefault(disk, now) >= wait_s:
                    pending.remove(disk)
                    self._fail_requests(disk)

        def watch() -> None:
            while pending and not has_ended.wait(POLL_S):
                look()

        look()
        thread = threading.Thread(target=watch)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()

    def restore(self) -> None:
        """Give each device that has a path again the queue that multipath.conf asks for."""
        marked_ids = names_in(self._folder)
        if not marked_ids:
            return
        maps = {disk.mapper_uuid: disk for disk in multipath_devices(self.sys_path)}
        for mapper_uuid in marked_ids:
            disk = maps.get(mapper_uuid)
            if disk is None or (disk.usable_paths() and self._tell_multipathd("restorequeueing", disk)):
                StateFile(f"{self._folder}/{mapper_uuid}", str).remove()

    def _fail_requests(self, disk: Disk) -> None:
        if not device_mapper.may_queue(disk.mapper_name):
            return
        self.warn(f"{disk.path} has no path: its queued requests fail now, so that the stop can end")
        StateFile(f"{self._folder}/{disk.mapper_uuid}", str).try_write("")
        # A multipathd that runs would undo the kernel's own switch within seconds.
        is_done = self._tell_multipathd("disablequeueing", disk)
        if not is_done and not self._succeeds("dmsetup", "message", disk.mapper_name, "0", "fail_if_no_path"):
            self.warn(f"{disk.path} still queues: neither multipathd nor dmsetup has changed that")

    def _tell_multipathd(self, verb: str, disk: Disk) -> bool:
        return self._succeeds("multipathd", verb, "map", disk.mapper_name)

    def _succeeds(self, *argv: str) -> bool:
        try:
            result = self.run(argv, TOOL_LIMIT_S)
        except ActionError:
            return False
        return result.status == 0 and result.stdout.strip() != "fail"  # an old multipathd exits with 0

"""Notices a service's writes to the node's own disks, even if each file is open only for a moment.

The writes are noted in `linux/tracking/recent_writes`, and the next comparison warns of them. A writer that
has ended before its event is read cannot be assigned to a service. Runs in: its own thread.
"""

import contextlib
import logging
import time
from collections.abc import Callable, Iterable, Mapping, Sequence

from opensvc_hb.daemon.workers.health import is_shortage
from opensvc_hb.daemon.workers.triggers import Readable
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import command_line, text_of
from opensvc_hb.linux.managers.unit_groups import owner_of, units_of
from opensvc_hb.linux.process.terminate import is_our_cmd
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.storage.write_events import WriteEvent, WriteEvents
from opensvc_hb.linux.tracking import recent_writes
from opensvc_hb.linux.tracking.data_paths import is_below, is_disk_type, may_be_data, sources_without_data
from opensvc_hb.linux.tracking.process_tags import TagReader
from opensvc_hb.linux.tracking.recent_writes import Write
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of
from opensvc_hb.node.paths import Root

log = logging.getLogger("daemon")

CPU_SHARE = 0.01  # the most of one processor that this thread takes, however much is written
CPU_BURST_S = 0.02  # processor time that it may take at once, to see writers that end soon
MOUNTS_INTERVAL_S = 60.0  # a new file system of the node is watched after this time
SAVE_INTERVAL_S = 5.0  # the records are written through to the disk at most this often


class WriteWatch(Worker):
    """The thread; `holdings` returns those of each service."""

    def __init__(self, root: Root, holdings: Callable[[], Mapping[str, Sequence[Holding]]]) -> None:
        self._root = root
        self._holdings = holdings
        self._watched_holdings: Mapping[str, Sequence[Holding]] = {}
        self._watched_until = 0.0
        self._owner_by_unit: dict[str, str] = {}
        self._sources_without_data: list[str] = []  # the kernel names a file by any one of its mounts
        self._tags = TagReader(str(root.run))
        self._unsaved: set[str] = set()  # the services whose records a power cut would set back
        self._next_save_at = 0.0
        self._events: WriteEvents | None = None
        self._news = Readable(lambda: (self._events.descriptor,) if self._events else ())
        self._used_cpu_s = 0.0
        self._paid_at = 0.0  # the time at which the used processor time is within the share again
        super().__init__("writes", self._news)

    def work(self) -> float | None:
        try:
            self._events = self._events or WriteEvents()
        except OSError as error:
            if is_shortage(error):
                raise
            log.info("short writes outside the services' disks are not noticed: fanotify: %s", error.strerror)
            return None
        self._follow_services(self._events)
        if self._news.ready:
            self._note_writes(self._events)
        self._save_records()
        self._keep_to_share()
        return SAVE_INTERVAL_S if self._unsaved else MOUNTS_INTERVAL_S

    def finish(self) -> None:
        if self._events is not None:
            self._events.close()

    def _keep_to_share(self) -> None:
        cost_s = time.thread_time() - self._used_cpu_s
        self._used_cpu_s += cost_s
        self._paid_at = max(self._paid_at, boottime()) + cost_s / CPU_SHARE
        self.pause(self._paid_at - boottime() - CPU_BURST_S / CPU_SHARE)

    def _note_writes(self, events: WriteEvents) -> None:
        """Read one batch of events, and note the services' writes among them."""
        self._tags.reload()
        by_pid: dict[int, list[WriteEvent]] = {}
        for event in events.read():
            by_pid.setdefault(event.pid, []).append(event)
        for pid, events_of_process in by_pid.items():
            svcname = self._service_of(pid)
            if svcname:
                self._note(svcname, text_of(f"/proc/{pid}/comm"), map(events.path_of, events_of_process))

    def _save_records(self) -> None:
        if not self._unsaved or boottime() < self._next_save_at:
            return
        self._next_save_at = boottime() + SAVE_INTERVAL_S
        for svcname in sorted(self._unsaved):
            with contextlib.suppress(OSError):  # it is tried again
                recent_writes.save(self._root, svcname)
                self._unsaved.remove(svcname)

    def _follow_services(self, events: WriteEvents) -> None:
        """Learn the services' units, and watch each file system that is the node's own."""
        holdings = self._holdings()
        if holdings is self._watched_holdings and boottime() < self._watched_until:
            return
        self._owner_by_unit = {}
        skipped = ["/run"]
        for svcname, service_holdings in holdings.items():
            self._owner_by_unit.update(dict.fromkeys(units_of(service_holdings), svcname))
            skipped += names_of(service_holdings, HoldingKind.MOUNT_POINT)
        disks = [
            mount for mount in read_mounts() if is_disk_type(mount.fs_type) and mount.fs_type != "overlay"
        ]
        own_places = [mount.mount_point for mount in disks if not is_below(mount.mount_point, skipped)]
        for path in events.watch(own_places):
            log.info("short writes in %s are not noticed: a security policy forbids fanotify there", path)
        self._sources_without_data = sources_without_data(disks)
        self._watched_holdings = holdings
        self._watched_until = boottime() + MOUNTS_INTERVAL_S

    def _service_of(self, pid: int) -> str:
        for cgroup in text_of(f"/proc/{pid}/cgroup").splitlines():
            svcname = owner_of(cgroup, self._owner_by_unit)
            if svcname:
                return svcname
        tag = self._tags.from_timer_slack(pid)
        if tag is None or not tag.rid.startswith("app#"):
            return ""
        argv = command_line(pid)
        return tag.svcname if argv and not is_our_cmd(argv) else ""

    def _note(self, svcname: str, program: str, paths: Iterable[str]) -> None:
        if not program or not program.isprintable():
            program = "a process"
        paths = (path for path in paths if not is_below(path, self._sources_without_data))
        writes = [Write(path, program) for path in paths if path and path.isprintable() and may_be_data(path)]
        if writes:
            with contextlib.suppress(OSError):  # a full /run has its own alarm
                recent_writes.add(self._root, svcname, writes)
                self._unsaved.add(svcname)

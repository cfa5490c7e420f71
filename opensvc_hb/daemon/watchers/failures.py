"""Notices that a monitored service has lost a main process, or had an error of a file system.

The kernel reports that. Such a sign decides nothing: it only has the ordinary check run at once. The periodic
check finds what has no sign.

Runs in: a thread of its own, which runs the tasks that others queue.
"""

import contextlib
import math
import os
import resource
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.states import Status
from opensvc_hb.daemon.workers.triggers import Readable
from opensvc_hb.daemon.workers.worker import QUERIES_AGE_MAX_S, Worker
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.libc import pidfd_open
from opensvc_hb.linux.storage.disks import Disk, mounted_disk
from opensvc_hb.linux.storage.error_events import open_error_events, watch_errors
from opensvc_hb.linux.storage.kernel_log import KERNEL_LOG, Trouble, open_kernel_log, read_troubles
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.main_processes import MainProcess, MainProcesses
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of

SEARCH_SHARE = 0.05  # the share of the time that searches may take while many services start
SEARCH_PAUSE_MAX_S = 2.0
DESCRIPTOR_SHARE = 0.25  # the share of the daemon's descriptors that may watch processes
ERROR_PAUSE_S = 30.0  # a damaged file system that keeps working may report errors without end
LOG_PAUSE_S = 0.25  # a firewall may log without end
DISK_POLL_S = 1.0  # only on a node that cannot read the kernel's log
_READ_BYTES = 1 << 16
_ENGINE_KINDS = (HoldingKind.GROUP, HoldingKind.ENGINE)  # a private docker daemon, and docker as a whole
# systemd and the engines learn of an ended process a moment after we do, so the check is repeated.
CHECK_DELAYS_S = (0.0, 0.1, 0.25, 0.6, 2.0)
# Some services have short-lived main processes. Each harmless end doubles the pause before the next search.
PAUSE_MIN_S = 2.5
PAUSE_MAX_S = 300.0


# -- when a service is checked after a sign of a failure -------------------------------------------


@dataclass
class FailureSchedule:
    """The times of one service, from one action to the next."""

    checks_at: list[float] = field(default_factory=list)
    is_up: bool = False  # whether the last status found no monitored resource down
    needs_search: bool = True  # whether the service may have main processes that are not watched
    last_sign_at: float = -math.inf
    pause_s: float = 0.0  # the time from the last sign to the next search

    @property
    def search_at(self) -> float:
        return self.last_sign_at + self.pause_s if self.is_up and self.needs_search else math.inf

    def on_status(self, is_up: bool) -> None:
        self.is_up = is_up
        self.needs_search = self.needs_search or not is_up

    def on_sign(self, now: float, was_ordered: bool = False) -> None:
        """Plan the checks. An ordered end is left to the periodic check, so that a restart can finish."""
        if now > self.last_sign_at + 2 * PAUSE_MAX_S:
            self.pause_s = PAUSE_MIN_S
        elif not self.needs_search:
            self.pause_s = min(2 * self.pause_s, PAUSE_MAX_S)
        self.last_sign_at = now
        self.on_status(is_up=False)
        if not was_ordered:
            self.checks_at = [now + delay_s for delay_s in CHECK_DELAYS_S]

    def take_check(self, now: float) -> bool:
        """Tell whether a check is due, and forget it."""
        is_due = any(at <= now for at in self.checks_at)
        self.checks_at = [at for at in self.checks_at if at > now]
        return is_due


class _Watched(NamedTuple):
    """A main process, with its service."""

    svcname: str
    main: MainProcess


class FailureWatch(Worker):
    """The thread; it calls `check` with the svcname of a service that may have failed."""

    def __init__(
        self,
        processes: MainProcesses,
        holdings: Callable[[], Mapping[str, Sequence[Holding]]],
        check: Callable[[str], None],
        kernel_log: str = KERNEL_LOG,
        on_crash: Callable[[str, float], None] = lambda _svcname, _at: None,
    ) -> None:
        self._processes = processes
        self._holdings = holdings
        self._check = check
        self._on_crash = on_crash
        self._schedules: dict[str, FailureSchedule] = {}
        self._watched: dict[int, _Watched] = {}  # by pidfd
        self._error_events: int | None = None
        self._reads_errors_at = 0.0
        self._kernel_log = open_kernel_log(kernel_log)
        self._reads_log_at = 0.0
        self._disks: dict[str, list[Disk]] = {}  # by svcname, the disks of its file systems
        self._may_search_at = 0.0
        self._signs = Readable(self._descriptors)
        super().__init__("failures", self._signs, QUERIES_AGE_MAX_S)

    def on_report(self, svcname: str, report: ResourcesReported) -> None:
        """Watch a running service if it has monitored resources, or a docker daemon. Runs in: any thread."""
        statuses = {each.status for each in report.resources}
        if Status.UNKNOWN in statuses:  # a person may have replaced a program: search again
            self.on_status(svcname, is_up=False)
        if statuses:
            self.on_status(svcname, statuses <= {Status.UP, Status.UNKNOWN})
        elif any(holding.kind in _ENGINE_KINDS for holding in self._holdings().get(svcname, ())):
            self.on_status(svcname, report.all_up)

    def on_status(self, svcname: str, is_up: bool) -> None:
        """Take note of whether all monitored resources of a service may be up. Runs in: any thread."""
        self.submit(lambda: self._schedules.setdefault(svcname, FailureSchedule()).on_status(is_up))

    def on_action(self, svcname: str) -> None:
        """Ignore a service until its next status, because an action changes it. Runs in: any thread."""
        self.submit(lambda: self._forget(svcname))

    def finish(self) -> None:
        for pidfd in self._watched:
            os.close(pidfd)
        for descriptor in (self._error_events, self._kernel_log):
            if descriptor is not None:
                os.close(descriptor)

    def work(self) -> float | None:
        for descriptor in self._signs.ready:
            if descriptor in self._watched:
                self._on_exit(descriptor)
            elif descriptor == self._error_events:
                os.read(descriptor, _READ_BYTES)
                self._on_file_system_error()
            elif descriptor == self._kernel_log:
                self._on_kernel_log(descriptor)
        if self._kernel_log is None and boottime() >= self._reads_log_at:
            self._reads_log_at = boottime() + DISK_POLL_S
            self._find_lost_disks()
        now = boottime()
        for svcname, schedule in self._schedules.items():
            if schedule.checks_at and schedule.take_check(now):
                self._check(svcname)
        due_names = [svcname for svcname, schedule in self._schedules.items() if schedule.search_at <= now]
        if due_names and now >= self._may_search_at:
            self._search(due_names)
            self._may_search_at = now + min((boottime() - now) / SEARCH_SHARE, SEARCH_PAUSE_MAX_S)
        return self._due_in_s()

    def _descriptors(self) -> list[int]:
        descriptors = list(self._watched)
        if self._error_events is not None and boottime() >= self._reads_errors_at:
            descriptors.append(self._error_events)
        if self._kernel_log is not None and self._disks and boottime() >= self._reads_log_at:
            descriptors.append(self._kernel_log)
        return descriptors

    def _due_in_s(self) -> float | None:
        is_log_awaited = self._kernel_log is not None and boottime() >= self._reads_log_at
        due_at = self._reads_log_at if self._disks and not is_log_awaited else math.inf
        for schedule in self._schedules.values():
            due_at = min(due_at, max(schedule.search_at, self._may_search_at), *schedule.checks_at)
        return None if due_at == math.inf else due_at - boottime()

    def _on_exit(self, pidfd: int) -> None:
        ended_at = boottime()
        ended = self._watched.pop(pidfd)
        os.close(pidfd)
        was_ordered = True  # without its manager's answer, a check would only find the resource unknown
        with contextlib.suppress(HbError):
            was_ordered = self._processes.was_ordered_to_end(ended.svcname, ended.main)
        if not was_ordered:
            self._on_crash(ended.svcname, ended_at)
        self._schedules[ended.svcname].on_sign(boottime(), was_ordered)

    def _on_kernel_log(self, descriptor: int) -> None:
        self._reads_log_at = boottime() + LOG_PAUSE_S
        try:
            troubles = read_troubles(descriptor)
        except (EOFError, OSError):
            self._kernel_log = None
            os.close(descriptor)
            return
        if Trouble.DISK in troubles:
            self._find_lost_disks()
        if Trouble.FILE_SYSTEM in troubles and boottime() >= self._reads_errors_at:
            self._on_file_system_error()

    def _find_lost_disks(self) -> None:
        """A line may be about any disk of the node. Only sysfs is asked, because a disk may hang."""
        for svcname, disks in self._disks.items():
            schedule = self._schedules[svcname]
            if schedule.is_up and any(disk.is_lost or not disk.folder.exists() for disk in disks):
                schedule.on_sign(boottime())

    def _on_file_system_error(self) -> None:
        self._reads_errors_at = boottime() + ERROR_PAUSE_S
        holdings = self._holdings()
        for svcname, schedule in self._schedules.items():
            if schedule.is_up and names_of(holdings.get(svcname, ()), HoldingKind.DEVICE):
                schedule.on_sign(boottime())

    def _search(self, svcnames: Sequence[str]) -> None:
        """Watch the present main processes and the file systems of these services."""
        all_holdings = self._holdings()
        holdings = {svcname: all_holdings.get(svcname, ()) for svcname in svcnames}
        mount_points = set()
        for svcname in svcnames:
            mount_points.update(names_of(holdings[svcname], HoldingKind.MOUNT_POINT))
        known_pids = {watched.main.process.pid for watched in self._watched.values()}
        ended_svcnames = set()
        for svcname, processes in self._processes.find(holdings).items():
            for main in processes:
                try:
                    if main.process.pid not in known_pids:
                        self._watch(_Watched(svcname, main))
                except ProcessLookupError:
                    ended_svcnames.add(svcname)
        if mount_points and self._error_events is None:
            self._error_events = open_error_events()
        if mount_points and self._error_events is not None:
            watch_errors(self._error_events, mount_points)
        mounts = read_mounts() if mount_points else []
        for svcname in svcnames:
            own_points = names_of(holdings[svcname], HoldingKind.MOUNT_POINT)
            disks = (mounted_disk(mount) for mount in mounts if mount.mount_point in own_points)
            if found_disks := list(filter(None, disks)):
                self._disks[svcname] = found_disks
            self._schedules[svcname].needs_search = False
        for svcname in ended_svcnames:
            self._schedules[svcname].on_sign(boottime())

    def _watch(self, watched: _Watched) -> None:
        soft_limit, _hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        if len(self._watched) < soft_limit * DESCRIPTOR_SHARE:
            self._watched[pidfd_open(watched.main.process.pid)] = watched

    def _forget(self, svcname: str) -> None:
        self._schedules.pop(svcname, None)
        self._disks.pop(svcname, None)
        for pidfd, watched in list(self._watched.items()):
            if watched.svcname == svcname:
                del self._watched[pidfd]
                os.close(pidfd)

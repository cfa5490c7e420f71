"""Checks that this node still holds its disk reservations, and that replicas are current and connected.

A query to a hung disk blocks and cannot be interrupted, so the daemon leaves the polling to this process,
which has a thread for each service. Each input line is a JSON object that replaces the list to watch:
`{"every_s": 1.0, "services": [["web", 12, "started"]]}`. A service has its epoch and a mode: `starting` (its
disks may still be another node's), `started`, or `away` (another node has taken them, and may release them).
The process writes a line for each change, and repeats it as long as the disks have another owner:
`{"svcname": "web", "epoch": 12, "how": "started", "is_news": true, "what": "..."}`.
The process ends when its standard input is closed.

Replicated disks are watched wherever their service runs, `copy`, or `old` where this node's copy is
to be marked so as soon as it is not connected. Then `detail` is a JSON object, the fields of
`ReplicaReported`. The replicas of the services that the input lists as `held` are not reconnected.
Only those that it lists as `yielding` may take the data of an idle peer. `off` lists those that are turned
off, and `stamps` has the other node's word on each replica.

The kernel logs each write that a disk refuses for a reservation: that is a reason to look at once.

Runs in: a process of its own, `python -m opensvc_hb.agent.disk_watch`.
Started by `daemon/watchers/reservation_watch.py`.
"""

import contextlib
import json
import os
import sys
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any

from opensvc_hb.agent.adapters.installed_loader import agents_loader
from opensvc_hb.agent.drivers import DRIVER_ERRORS
from opensvc_hb.agent.replica_care import ReplicaOrders
from opensvc_hb.agent.replica_watch import ReplicaCheck
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.errors import HbError, plain_text
from opensvc_hb.linux.process.priority import drop_priority
from opensvc_hb.node import paths

KERNEL_LOG = "/dev/kmsg"
CONFLICT_MESSAGE = b"reservation conflict"
HUNG_AFTER_S = 10.0  # a check that takes longer is reported as a hung disk
CHECK_PAUSE_S = 0.1  # minimum pause between checks: a disk may refuse thousands of writes per second

DiskCheck = Callable[[], tuple[bool, str]]  # returns whether the disks' owner changed, and any problem
WatchKey = tuple[str, int, str]  # service name, epoch, mode
MODE_AWAY = "away"
MODE_REPLICA = "copy"
MODE_STALE = "old"


def disk_checks(
    loader: Loader, svcname: str, mode: str, orders: Callable[[], ReplicaOrders]
) -> list[DiskCheck]:
    """Return the checks of a service's disks for the mode `mode`: replicas or SCSI reservations."""
    if mode in (MODE_REPLICA, MODE_STALE):
        replicas = [member.resource for member in loader.service(svcname).replicas]
        return [ReplicaCheck(replicas, mode == MODE_STALE, orders)]
    reservations: list[Any] = [member.resource for member in loader.running(svcname).reservations]
    if mode != MODE_AWAY:
        return [resource.watch(mode == "started") for resource in reservations]
    polls = [resource.watch_others() for resource in reservations]

    def check_released() -> tuple[bool, str]:
        results = [poll() for poll in polls]
        is_released = not any(is_taken or problem for is_taken, problem in results)
        return is_released, ""

    return [check_released]


def _orders_in(request: Mapping[str, Any], svcname: str) -> ReplicaOrders:
    return ReplicaOrders(
        is_held=svcname in request.get("held", ()),
        is_off=svcname in request.get("off", ()),
        may_yield=svcname in request.get("yielding", ()),
        peer_word=request.get("stamps", {}).get(svcname, ""),
    )


class ServiceWatcher:
    """One service being watched, in a thread of its own."""

    def __init__(
        self, make_checks: Callable[[], list[DiskCheck]], report: Callable[[bool, str], None], period_s: float
    ) -> None:
        self.every_s = period_s
        self._make_checks = make_checks
        self._on_report = report
        self._last_report = ""
        self._check_started_at: float | None = None
        self._wakeup = threading.Event()
        self._is_stopped = False
        threading.Thread(target=self._poll_disks, daemon=True).start()

    def check_now(self) -> None:
        self._wakeup.set()

    def stop(self) -> None:
        """Ask the thread to end, without waiting for it, since its check may be hung."""
        self._is_stopped = True
        self._wakeup.set()

    def report_if_hung(self) -> None:
        started_at = self._check_started_at
        if started_at is not None and time.monotonic() > started_at + HUNG_AFTER_S:
            self._notify(False, f"a disk has not answered for {HUNG_AFTER_S:g} s")

    def _poll_disks(self) -> None:
        checks: list[DiskCheck] = []
        while not self._is_stopped:
            self._check_started_at = time.monotonic()
            try:
                checks = checks or self._make_checks()
                check_results = [check() for check in checks]
            except HbError as error:
                check_results = [(False, str(error).splitlines()[0])]
            except DRIVER_ERRORS as error:  # a driver may raise anything
                check_results = [(False, plain_text(error))]
            self._check_started_at = None
            if not self._is_stopped:
                # A changed owner counts more than a problem.
                worst = max(check_results, key=lambda it: (it[0], bool(it[1])), default=(False, ""))
                self._notify(*worst)
            time.sleep(CHECK_PAUSE_S)
            self._wakeup.wait(self.every_s)
            self._wakeup.clear()

    def _notify(self, owner_changed: bool, detail: str) -> None:
        if owner_changed or detail != self._last_report:
            self._last_report = detail
            self._on_report(owner_changed, detail)


class WatcherSet:
    """All services that are watched now."""

    def __init__(self, checks: Callable[[str, str], list[DiskCheck]], write: Callable[[str], None]) -> None:
        self._make_checks = checks
        self._write_line = write
        self._watchers: dict[WatchKey, ServiceWatcher] = {}

    def update(self, request: Mapping[str, Any]) -> None:
        """Watch only these services from now on; a restarted service counts as a new one."""
        interval_s = float(request["every_s"])
        watch_keys = [(str(name), int(epoch), str(mode)) for name, epoch, mode in request["services"]]
        for watch_key in [watch_key for watch_key in self._watchers if watch_key not in watch_keys]:
            self._watchers.pop(watch_key).stop()
        for watch_key in watch_keys:
            if watch_key in self._watchers:
                self._watchers[watch_key].every_s = interval_s
            else:
                self._watchers[watch_key] = self._start_watcher(watch_key, interval_s)

    def check_now(self) -> None:
        """Check at once, because a disk has refused a write."""
        for watcher in list(self._watchers.values()):
            watcher.check_now()

    def report_if_hung(self) -> None:
        for watcher in list(self._watchers.values()):
            watcher.report_if_hung()

    def _start_watcher(self, watch_key: WatchKey, interval_s: float) -> ServiceWatcher:
        svcname, epoch, mode = watch_key

        def on_result(is_taken: bool, detail: str) -> None:
            message = {"svcname": svcname, "epoch": epoch, "how": mode, "is_news": is_taken, "what": detail}
            self._write_line(json.dumps(message) + "\n")

        return ServiceWatcher(lambda: self._make_checks(svcname, mode), on_result, interval_s)


def follow_kernel_log(on_conflict: Callable[[], None], path: str = KERNEL_LOG) -> None:
    """Call `on_conflict` whenever the kernel logs that a disk refused a write."""
    try:
        kmsg_fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return
    with contextlib.suppress(OSError):  # a pipe cannot seek
        os.lseek(kmsg_fd, 0, os.SEEK_END)
    while True:
        try:
            kernel_message = os.read(kmsg_fd, 8192)
        except BrokenPipeError:
            continue  # lines were overwritten before we read them
        except OSError:
            return
        if not kernel_message:
            return
        if CONFLICT_MESSAGE in kernel_message.lower():
            on_conflict()


def main() -> None:
    """Watch the services that standard input names, until it ends."""
    drop_priority()
    loader = agents_loader(paths.root(), paths.node_name())
    write_lock = threading.Lock()
    output_fd = os.dup(sys.stdout.fileno())
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())  # a site's driver may print something

    def write_line(line: str) -> None:
        with write_lock:
            os.write(output_fd, line.encode())

    request: Mapping[str, Any] = {}

    def checks_of(svcname: str, mode: str) -> list[DiskCheck]:
        # A hold is no mode: a new check would not know when the replicas were last connected.
        return disk_checks(loader.renewed(), svcname, mode, lambda: _orders_in(request, svcname))

    watchers = WatcherSet(checks_of, write_line)
    threading.Thread(target=follow_kernel_log, args=(watchers.check_now,), daemon=True).start()
    threading.Thread(target=_report_hangs_forever, args=(watchers,), daemon=True).start()
    for line in sys.stdin:
        request = json.loads(line)
        watchers.update(request)
    os._exit(0)  # do not wait for threads: one may hang in the kernel


def _report_hangs_forever(watcher_set: WatcherSet) -> None:
    while True:
        time.sleep(HUNG_AFTER_S / 2)
        watcher_set.report_if_hung()


if __name__ == "__main__":
    main()

"""The scan just before a reset, if only the answer about a device is missing, or a late process is left."""

from types import SimpleNamespace

import pytest

from opensvc_hb.core.model import guardian_schedule as schedule
from opensvc_hb.guardian.devices import DeviceProofs
from opensvc_hb.guardian.observer import Observer
from opensvc_hb.guardian.queries import ServiceDevice
from opensvc_hb.guardian.service_remains import LeftoverScanner
from opensvc_hb.linux.process.table import Process, ticks_now
from opensvc_hb.linux.tracking.service_processes import ServiceProcess
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from opensvc_hb.node.ownership import WHOLE_SCRIPT, Holding, HoldingKind

ORDER = schedule.GuardOrder(until=1000.0, timeout_s=15.0, services=(("web", "web"),))
DISK = ServiceDevice("web", "/dev/drbd0")
QUERY_S = 0.03


class Kernel:
    """The clock, and the child that asks about the device. Its first queries end without an answer."""

    def __init__(self, failures):
        self.now = ORDER.at(schedule.RESET_SHARE)
        self.answer = {}
        self.queried_at = 0.0
        self._failures = failures
        self._began_at = None

    def clock(self):
        return self.now

    def sleep(self, seconds):
        self.now += seconds

    def begin(self, devices):
        if devices and self._began_at is None:
            self._began_at = self.now

    def wait(self, deadline):
        if self._began_at is None:
            return False
        self.now = min(self._began_at + QUERY_S, deadline)
        if self.now == deadline:
            return False
        self._failures -= 1
        self.answer = {} if self._failures >= 0 else {DISK: ()}
        self.queried_at = self._began_at
        self._began_at = None
        return True


def observer_of(kernel, holdings, level, clean_stops=(), is_stopping=False, **of_processes):
    processes = SimpleNamespace(runtime="/nowhere", track=lambda *_: None, **of_processes)
    no_containers = SimpleNamespace(begin=list, answer={}, queried_at=kernel.now)
    devices = DeviceProofs(kernel, kernel.clock)
    scanner = LeftoverScanner(processes, NodeHoldings(), no_containers, devices, bool, kernel.clock)
    scanner.select(frozenset({"web"}), {"web": holdings}, query_engines=True)
    no_jobs = SimpleNamespace(is_stopping=lambda _name: False)
    stops = SimpleNamespace(is_stopping=lambda _name: is_stopping)
    measures = SimpleNamespace(
        kill_queue={},
        clean_stops=set(clean_stops),
        has_job=no_jobs.is_stopping,
        releases=no_jobs,
        stops=stops,
    )
    memory = schedule.GuardianMemory(ORDER, {"web": level})
    return Observer(scanner, measures, lambda: memory, kernel.sleep), scanner, memory


def stopped_services(kernel):
    holdings = (Holding(HoldingKind.DEVICE, DISK.dev),)
    observer, *_ = observer_of(kernel, holdings, schedule.Level.RESET, ["web"], find=lambda _svcnames: {})
    return observer.scan_before_reset(schedule.ResetNode(("web",)), ORDER, kernel.now)


@pytest.mark.parametrize("failures", [0, 1, 3])
def test_failed_query_is_repeated_while_there_is_time(failures):
    """A query fails if the release, which probes the same device, has the service's lock."""
    assert stopped_services(Kernel(failures)) == {"web"}


def test_queries_that_keep_failing_do_not_delay_the_reset_beyond_its_deadline():
    kernel = Kernel(failures=1000)
    assert stopped_services(kernel) == set()
    assert kernel.now <= ORDER.at(schedule.DEVICE_ANSWER_SHARE)


@pytest.mark.parametrize(
    ("age_ticks", "holdings", "is_stopping", "is_ended"),
    [
        (0, (), False, True),
        (1000, (), False, False),
        (0, (Holding(HoldingKind.MOUNT_POINT, "/proc"),), False, False),
        (0, (Holding(HoldingKind.UNSEEN, "su"),), False, False),
        (0, (), True, False),
    ],
    ids=["a newcomer", "a survivor", "with a mount", "with unseen work", "in a stop"],
)
def test_process_that_begins_after_the_kill_has_ended_with_its_own_kill(
    age_ticks, holdings, is_stopping, is_ended
):
    """A slow node runs a killed unit's ExecStop= so late that it cannot exit before the reset."""
    kernel = Kernel(failures=0)
    process = Process(4_000_001, 1, ticks_now() + 500 - age_ticks, alive=True)
    found = {"web": (ServiceProcess(process, "web", is_stop=False),)}
    kills = []
    observer, scanner, memory = observer_of(
        kernel,
        (WHOLE_SCRIPT, *holdings),
        schedule.Level.KILLED,
        is_stopping=is_stopping,
        find=lambda _svcnames: found,
        kill=lambda svcnames, _with_stops: kills.append(svcnames) or found,
    )
    scanner.kill(frozenset({"web"}))

    def has_ended():
        return "web" in schedule.proven_stopped(memory, observer.observe(ORDER, kernel.now))

    assert (has_ended(), len(kills)) == (is_ended, 2 if is_ended else 1)
    assert has_ended() == is_ended  # it is still exiting
    found["web"] = (ServiceProcess(process._replace(pid=4_000_002), "web", is_stop=False),)
    assert not has_ended()  # something starts it again and again

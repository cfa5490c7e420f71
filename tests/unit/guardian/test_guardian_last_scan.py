"""The scan just before a reset, if only the kernel's answer about a device is missing."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from opensvc_hb.core.model import guardian_schedule as schedule
from opensvc_hb.guardian.devices import DeviceProofs
from opensvc_hb.guardian.observer import Observer
from opensvc_hb.guardian.queries import ServiceDevice
from opensvc_hb.guardian.service_remains import LeftoverScanner
from opensvc_hb.linux.tracking.holdings import NodeHoldings
from opensvc_hb.node.ownership import Holding, HoldingKind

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


def stopped_services(kernel):
    no_processes = SimpleNamespace(runtime="/nowhere", track=lambda *_: None, find=lambda _svcnames: {})
    no_containers = SimpleNamespace(begin=list, answer={}, queried_at=kernel.now)
    devices = DeviceProofs(kernel, kernel.clock)
    scanner = LeftoverScanner(no_processes, NodeHoldings(), no_containers, devices, bool, kernel.clock)
    scanner.select(frozenset({"web"}), {"web": (Holding(HoldingKind.DEVICE, DISK.dev),)}, query_engines=True)
    measures = SimpleNamespace(
        kill_queue={},
        clean_stops={"web"},
        has_job=lambda _name: False,
        releases=SimpleNamespace(is_stopping=lambda _name: False),
    )
    memory = schedule.GuardianMemory(ORDER, {"web": schedule.Level.RESET})
    observer = Observer(scanner, measures, lambda: memory, kernel.sleep)
    return observer.scan_before_reset(schedule.ResetNode(("web",)), ORDER, kernel.now)


@pytest.mark.parametrize("failures", [0, 1, 3])
def test_failed_query_is_repeated_while_there_is_time(failures):
    """A query fails if the release, which probes the same device, has the service's lock."""
    assert stopped_services(Kernel(failures)) == {"web"}


def test_queries_that_keep_failing_do_not_delay_the_reset_beyond_its_deadline():
    kernel = Kernel(failures=1000)
    assert stopped_services(kernel) == set()
    assert kernel.now <= ORDER.at(schedule.DEVICE_ANSWER_SHARE)

"""The simulator judges the writes to shared disks, and no excuse outlasts its cause."""

from __future__ import annotations

import pytest

from opensvc_hb.core.lease import replica_wait
from opensvc_hb.core.model import guardian_schedule
from opensvc_hb.sim.cluster.guardian import Guardian
from opensvc_hb.sim.invariants.checker import Checker, Violation
from opensvc_hb.sim.invariants.needless import NEEDLESS_RESET
from opensvc_hb.sim.invariants.writes import LATE_WRITE
from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.trial import Trial
from tests.conversation import parse_spec
from tests.sim.mutants import Edit, Mutant, applied

pytestmark = pytest.mark.slow

RESERVED = "watch_s=0.5"
LATE = {("deb1", "svc1")}


class Pair:
    """Two nodes with all invariants; deb1 runs svc1."""

    def __init__(self, scene=""):
        spec = parse_spec(f"links=net:5,dio:5 {scene}".split())
        self.world, network = spec.world()
        checker = Checker(self.world, forbid_double_run=True)
        self.late_writes = checker.writes.late_writes
        self._trial = Trial(spec, self.world, network, checker)
        self.do("boot deb1", "boot deb2", 2, "unfreeze svc1 on deb1", 2, "unfreeze svc1 on deb2", 1)

    def do(self, *steps):
        """Each step is a line of a schedule, or a number of seconds."""
        for step in steps:
            if isinstance(step, str):
                self._trial.do(step)
            else:
                self.world.run(step)
        return self


def broken(*edits):
    return applied(Mutant("", "", Profile.STALLS, edits))


@pytest.mark.parametrize("pause", ["stall", "suspend"])
@pytest.mark.parametrize(
    ("scene", "expected"), [("", LATE), (RESERVED, set()), ("fence_s=1 reboot_s=60", set())]
)
def test_woken_node_writes_before_its_guardian_unless_something_else_stops_it(pause, scene, expected):
    pair = Pair(scene).do(f"{pause} deb1", 10, "resume deb1", 2)
    assert pair.world.nodes_running("svc1") == ["deb2"]
    assert pair.late_writes == expected


def test_watchdog_that_misses_the_pause_is_found():
    steps = ("stall deb1", 10, "resume deb1")
    assert Pair("watchdog_s=4").do(*steps).late_writes == set()
    with (
        broken(Edit(Guardian._watchdog_fires, "self.reset()", "pass")),
        pytest.raises(Violation, match=LATE_WRITE),
    ):
        Pair("watchdog_s=4").do(*steps)


@pytest.mark.xfail(strict=True, reason="a stop releases the disk, which then accepts the writes of any node")
def test_reservation_stops_a_node_that_wakes_after_the_new_owner_has_stopped():
    pair = Pair(RESERVED).do("stall deb1", 10, "freeze-stop svc1 on deb2", 2, "resume deb1")
    assert pair.late_writes == set()


def isolate_with_queued_writes():
    """deb1 loses its one network, and with it the reserved disk. deb2 takes over, and stops the service."""
    pair = Pair(f"{RESERVED} holds_more=True")
    hung_disks = pair.world.hosts["deb1"].runner.suspended
    hung_disks.add("svc1")
    pair.do("action svc1 stop on deb1 hangs", "cut net deb1<>deb2", "disk deb1 hangs", 10)
    pair.do("freeze-stop svc1 on deb2", 2)
    hung_disks.clear()  # the kernel logs in again, before any heartbeat arrives
    pair.world.on_awake()
    return pair


def test_node_with_a_hung_reserved_disk_must_be_reset():
    pair = isolate_with_queued_writes()
    assert (pair.world.resets_count, pair.late_writes) == (1, set())
    first_line = "if not state.config.replicated or"
    with broken(Edit(replica_wait.waiting_services, first_line, f"return ('svc1',)\n    {first_line}")):
        pair = isolate_with_queued_writes()
    assert (pair.world.resets_count, pair.late_writes) == (0, LATE)


@pytest.mark.parametrize(
    ("scene", "earlier"),
    [
        ("", ("suspend deb1", 1, "resume deb1")),
        ("", ("suspend deb1", 8, "resume deb1", 15, "switch svc1 on deb2")),
        ("", ("timeout deb1 6", "timeout deb2 6")),
        (RESERVED, ()),
    ],
    ids=["a suspend", "a poison pill", "a new timeout", "a reserved disk"],
)
def test_earlier_event_excuses_no_needless_reset(scene, earlier):
    pair = Pair(f"holds_more=True stop_launch_s=2 {scene}").do(*earlier, 15)
    never_releases = Edit(guardian_schedule.can_release, "remains.is_tracked or ", "")
    with broken(never_releases), pytest.raises(Violation, match=NEEDLESS_RESET):
        pair.do("daemon-pause deb1", 7)

"""What the guardian sees of a service, and what may be here though nobody sees it."""

import selectors
import time
from types import SimpleNamespace

import pytest

from opensvc_hb.guardian.devices import DeviceProofs
from opensvc_hb.guardian.queries import ChildQuery, Found, ServiceDevice, read_containers
from opensvc_hb.guardian.service_remains import Leftovers, LeftoverScanner
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking import observed
from opensvc_hb.linux.tracking.escaped import EscapedProcess
from opensvc_hb.linux.tracking.service_processes import ServiceProcess
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.waiting import LIMIT_S

LAUNCHER = Holding(HoldingKind.LAUNCHER, "app#1")
ROOT, ELSEWHERE = Holding(HoldingKind.MOUNT_POINT, "/"), Holding(HoldingKind.MOUNT_POINT, "/nowhere")
SHOP, COMMON = Holding(HoldingKind.PROJECT, "shop"), Holding(HoldingKind.PULLED_UNIT, "common.service")
WEB = frozenset({"web"})
KILLED_AT = 100.0


class Processes:
    """Those of the service web, until they are killed."""

    def __init__(self, *rids, runtime="/nowhere"):
        self.runtime = runtime
        self.rids = rids

    def track(self, declared, ids):
        self.declared, self.ids = declared, ids

    def find(self, svcnames):
        members = tuple(ServiceProcess(read_pid(1), "web", is_stop=False, rid=rid) for rid in self.rids)
        return {"web": members} if "web" in svcnames and members else {}

    def kill(self, svcnames, _with_stops):
        found, self.rids = self.find(svcnames), ()
        return found


def after_kill(processes, *declared, answer=None, asked_at=KILLED_AT, others=None, started=(), uses=None):
    """Return what is seen of the service when its processes were killed."""
    query = SimpleNamespace(begin=lambda _declared: None, answer=answer or {}, queried_at=asked_at)
    devices = DeviceProofs(
        SimpleNamespace(begin=list, answer=uses or {}, queried_at=asked_at), lambda: KILLED_AT
    )
    eyes = LeftoverScanner(processes, NodeHoldings(), query, devices, started.__contains__, lambda: KILLED_AT)
    eyes.select(WEB, {"web": declared, **(others or {})}, query_engines=True)
    eyes.record_new_services(WEB)
    eyes.kill(WEB)
    return eyes.scan(WEB, since=0.0)["web"]


@pytest.mark.parametrize(
    ("rids", "unseen"),
    [
        (["app#1"], ()),
        (["app#2"], ("perhaps what others began for app#1",)),
        ([], ("perhaps what others began for app#1",)),
        ([None], ("perhaps what others began for app#1",)),
        ([""], ()),
    ],
)
def test_service_state_is_unknown_if_its_start_script_left_no_visible_process(rids, unseen):
    assert after_kill(Processes(*rids), LAUNCHER).unknown == unseen


def test_resources_that_cannot_be_checked_do_not_count_as_released():
    """Neither a file that cannot be read nor untracked work has gone because some process was killed."""
    assert after_kill(Processes("app#1")).unknown
    assert after_kill(Processes("app#1"), LAUNCHER, Holding(HoldingKind.UNSEEN, "su")).unknown
    assert after_kill(Processes(), ELSEWHERE) == Leftovers()
    assert after_kill(Processes(), ROOT).active == (ROOT,)


@pytest.mark.parametrize(
    ("answer", "asked_at", "unseen"),
    [
        ({SHOP: [Found("a", False)]}, KILLED_AT, ""),
        ({}, KILLED_AT, "has not answered"),
        ({SHOP: [Found("a", False)]}, KILLED_AT - 0.1, "has not answered"),
        ({SHOP: [Found("a", True)]}, KILLED_AT, "its engine restarts"),
    ],
)
def test_containers_count_as_stopped_only_if_engine_was_queried_after_kill(answer, asked_at, unseen):
    """Until the kill a client may have made another container."""
    processes = Processes(None)
    left = after_kill(processes, SHOP, answer=answer, asked_at=asked_at)
    assert bool(left.unknown) is ("restarts" in unseen), "only a restart policy needs the service's own stop"
    found = "".join(left.unknown + left.unlisted)
    assert unseen in found if unseen else found == ""
    assert processes.ids == {thing: ["a"] for thing in answer}


@pytest.mark.parametrize(("started", "own"), [((), (ELSEWHERE, COMMON)), (("db",), (ELSEWHERE,))])
def test_unit_shared_with_service_in_maintenance_is_not_stopped(started, own):
    processes = Processes()
    after_kill(processes, ELSEWHERE, COMMON, others={"db": (COMMON,)}, started=started)
    assert processes.declared == {"web": own}


def test_failing_container_engine_leaves_only_its_own_containers_unknown():
    def find(declared):
        return {SHOP: [Found("a", False)]}[declared]

    with selectors.DefaultSelector() as selector:
        query = ChildQuery(selector, time.monotonic, find, read_reply=read_containers)
        query.begin([Holding(HoldingKind.CONTAINER, "podman:web"), SHOP])
        while selector.get_map():
            ((key, _),) = selector.select(LIMIT_S)
            key.data()
    assert query.answer == {SHOP: [Found("a", False)]}


DISK = Holding(HoldingKind.DEVICE, "/dev/sdb")
WEB_DISK = ServiceDevice("web", DISK.name)


def test_device_counts_as_released_only_by_an_answer_from_after_the_end_of_the_service():
    answer = {WEB_DISK: (), ServiceDevice("db", "/dev/sdc"): ("in use",)}
    assert not any(after_kill(Processes(), DISK, uses=answer))
    assert after_kill(Processes(), DISK, uses=answer, asked_at=KILLED_AT - 0.1).unanswered
    assert after_kill(Processes(), DISK).unanswered


def test_device_in_use_is_active_with_its_holder():
    """A successful stop would excuse only what is unknown."""
    assert after_kill(Processes(), DISK, uses={WEB_DISK: ("held by 7",)}).active == ("a device (held by 7)",)


def test_proof_of_release_lasts_until_the_service_may_have_started_again():
    now = KILLED_AT
    query = SimpleNamespace(begin=list, answer={WEB_DISK: ()}, queried_at=now)
    devices = DeviceProofs(query, lambda: now)
    assert devices.uses([WEB_DISK]) == {}
    query.answer = {}
    assert devices.uses([WEB_DISK]) == {}
    devices.forget_others(frozenset())
    query.answer = {WEB_DISK: ()}
    now += 1
    assert devices.uses([WEB_DISK]) == {WEB_DISK: None}


@pytest.mark.parametrize(("answer", "left"), [(("claimed",), {WEB_DISK: None}), ((), {})])
def test_claim_that_was_seen_during_an_unmount_is_asked_for_again(answer, left):
    """A slow answer arrives after the release has ended, and would reset a node that holds nothing."""
    now = KILLED_AT
    asked = []
    query = SimpleNamespace(begin=asked.extend, answer={}, queried_at=0.0)
    devices = DeviceProofs(query, lambda: now)
    devices.uses([WEB_DISK])
    now += 0.1
    devices.note_end_of_job("web")
    query.answer, query.queried_at = {WEB_DISK: answer}, KILLED_AT
    asked.clear()
    assert devices.uses([WEB_DISK]) == left
    assert asked == list(left)
    query.queried_at = now
    assert devices.uses([WEB_DISK]) == ({WEB_DISK: answer} if answer else {})


@pytest.mark.parametrize(("dev", "is_proven"), [("/dev/drbd0", True), ("LABEL=web", False)])
def test_successful_release_proves_a_device_without_another_child(dev, is_proven):
    device = ServiceDevice("web", dev)
    asked = []
    devices = DeviceProofs(SimpleNamespace(begin=asked.extend, answer={}, queried_at=0.0), lambda: KILLED_AT)
    devices.note_release([device])
    assert list(devices.uses([device])) == asked == ([] if is_proven else [device])
    devices.forget_others(frozenset())  # a renewal ends the proof
    assert devices.uses([device]) == {device: None}


@pytest.mark.parametrize(("rids", "mount", "is_proven"), [(["app#1"], ELSEWHERE, True), ([], ROOT, False)])
def test_proof_of_a_device_outlasts_a_late_process_but_no_mount(rids, mount, is_proven):
    """On a slow node, systemd runs a killed unit's ExecStop= just before the deadline."""
    device = ServiceDevice("web", "/dev/drbd0")
    no_answers = SimpleNamespace(begin=list, answer={}, queried_at=0.0)
    devices = DeviceProofs(no_answers, lambda: KILLED_AT)
    devices.note_release([device])
    eyes = LeftoverScanner(Processes(*rids), NodeHoldings(), no_answers, devices, bool, lambda: KILLED_AT)
    eyes.select(WEB, {"web": (mount, Holding(HoldingKind.DEVICE, device.dev))}, query_engines=True)
    assert eyes.scan(WEB, since=0.0)["web"].active
    assert devices.uses([device]) == ({} if is_proven else {device: None})


def test_service_with_observed_work_is_not_wholly_visible(tmp_path):
    processes = Processes(runtime=str(tmp_path))
    observed.write(processes.runtime, "db", ["su"])
    assert after_kill(processes, ELSEWHERE).unknown == ()
    observed.write(processes.runtime, "web", ["atd.service"])
    assert after_kill(processes, ELSEWHERE).unknown == ("perhaps what was started through atd.service",)


def test_escaped_process_keeps_only_the_service_of_its_unit_active(monkeypatch):
    own = EscapedProcess(read_pid(1), COMMON.name)
    other = EscapedProcess(read_pid(1), "other.service")
    monkeypatch.setattr("opensvc_hb.guardian.service_remains.escaped_from", lambda _units: [own, other])
    active = after_kill(Processes(), COMMON).active
    assert own in active
    assert other not in active

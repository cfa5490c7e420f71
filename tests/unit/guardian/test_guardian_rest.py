"""The guardian's loop on a machine that is slow, or was paused: time passes as the test says."""

import socket
from dataclasses import replace

import pytest

from opensvc_hb.core.model import guardian_schedule as schedule
from opensvc_hb.core.model.guardian_schedule import ABORT_SHARE, END_SHARE, KILL_SHARE, STOP_SHARE, GuardOrder
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.reset_if_hung import HungGuardianReset
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking.service_processes import ServiceProcess
from opensvc_hb.node.ownership import GRACE_VARIABLE, Holding, HoldingKind
from tests.unit.guardian.one_processor import (
    DIES_AFTER_S,
    LONG_T,
    LOOK_S,
    SCRIPT,
    WEB,
    Messages,
    OneProcessor,
    T,
    guard,
    leave,
)
from tests.waiting import wait_for


@pytest.fixture
def processor():
    return OneProcessor()


def test_guardian_yields_processor_so_killed_processes_can_exit(tmp_path, processor):
    """Otherwise the scans for leftovers use the whole processor, and the node is reset needlessly."""
    order = GuardOrder(processor.now - (KILL_SHARE - END_SHARE) * T, T, WEB)

    def happens(send):
        yield send(None)

    guard(tmp_path, processor, order, happens, SCRIPT)
    assert processor.seen_dead_at < order.at(KILL_SHARE) + 3 * LOOK_S


@pytest.mark.parametrize(
    ("begin_share", "end_share", "scan_share"),
    [(STOP_SHARE, KILL_SHARE, 0.0), (KILL_SHARE, ABORT_SHARE, 0.2)],
)
def test_guardian_leaves_processor_to_its_own_stop_action(
    tmp_path, begin_share, end_share, scan_share, processor
):
    """Its scans took half of the processor, so its stop came too late, and the node was reset.

    The next deadline is still kept.
    """
    order = GuardOrder(processor.now - (begin_share - END_SHARE) * LONG_T, LONG_T, WEB)
    processor.others_s = DIES_AFTER_S if begin_share == KILL_SHARE else 0.0
    begin_at, end_at = order.at(begin_share) + 3 * LOOK_S, order.at(end_share)

    def happens(send):
        yield from leave(send, processor, end_at + 1.0)

    held = {"web": (Holding(HoldingKind.MOUNT_POINT, "/proc"), Holding(HoldingKind.UNSEEN, "su"))}
    messages = guard(tmp_path, processor, order, happens, held, stop=("/bin/sleep", "600"))
    scans = [at for at in processor.looked_at if begin_at < at < end_at]
    assert len(scans) * LOOK_S <= scan_share * (end_at - begin_at)
    kill_times = [float(line.split()[2]) for line in messages if "kills the processes" in line]
    assert kill_times[-1] == pytest.approx(end_share * LONG_T, abs=0.3)


def test_guardian_resuming_from_pause_reads_pending_lease_renewal_before_acting(tmp_path, processor):
    def happens(send):
        processor.now += 2 * T
        yield send(wire.Renewed(3, processor.now + T))
        yield send(wire.Ordered(4, GuardOrder(processor.now + T, T)))
        yield send(None)

    messages = guard(tmp_path, processor, GuardOrder(processor.now + T, T, WEB), happens)
    assert [line for line in messages if "stops" in line or "kills" in line] == []


class Freezable(OneProcessor):
    """Counts the freezes."""

    freezes = 0

    def pause(self, _svcnames):
        self.freezes += 1
        return []


@pytest.mark.parametrize("answer", ["renews", "gives up", "is silent", "cannot recheck"])
def test_guardian_freezes_after_a_stall_and_kills_unless_the_order_is_renewed(tmp_path, answer):
    processor = Freezable()
    order = GuardOrder(processor.now + T, T, WEB, can_recheck=answer != "cannot recheck")
    woke_at = processor.now + 3 * T
    messages = Messages()

    def happens(send):
        processor.now = woke_at
        yield
        processor.now = woke_at + 0.01  # the answer interrupts the guardian's wait
        if answer == "renews":
            yield send(wire.Renewed(3, processor.now + T))
        elif answer == "gives up":
            yield send(wire.Ordered(3, replace(order, can_recheck=False)))
        else:
            processor.now = woke_at + schedule.RECHECK_S
            yield
        yield send(wire.Ordered(4, GuardOrder(processor.now + T, T)))
        yield send(None)

    guard(tmp_path, processor, order, happens, SCRIPT, messages=messages)
    assert (processor.freezes > 0, processor.was_killed) == (answer != "cannot recheck", answer != "renews")
    assert any("thawed" in line for line in messages) is (answer == "renews")


@pytest.mark.parametrize("ending", [(), ("web",)])
def test_guardian_does_not_take_a_hung_daemon_for_a_stall(tmp_path, ending):
    processor = Freezable()
    order = GuardOrder(processor.now + T / 2, T, WEB, ending, can_recheck=True)

    def happens(send):
        while not processor.was_killed:
            yield
        yield send(wire.Ordered(3, GuardOrder(processor.now + T, T)))
        yield send(None)

    guard(tmp_path, processor, order, happens, SCRIPT)
    assert processor.freezes == 0


def test_guardian_paused_until_node_reset_is_due_still_reports_active_resources(tmp_path, processor):
    processor.others_s = DIES_AFTER_S  # no process is left

    def happens(send):
        processor.now += T
        yield
        yield from leave(send, processor)

    order = GuardOrder(processor.now - (KILL_SHARE - END_SHARE) * T, T, WEB)
    held = {"web": (Holding(HoldingKind.MOUNT_POINT, "/proc"),)}
    messages = guard(tmp_path, processor, order, happens, held)
    (reset,) = (line for line in messages if "is still held here" in line)
    reset = reset.replace(", an unfinished release of web", "")  # its child may not have exited yet
    assert reset.endswith("held here: mount point /proc of web: the node is not reset: reset = none")


def test_reason_of_reset_names_process_that_survives_the_last_kill(tmp_path, processor):
    processor.others_s = float("-inf")  # the process never ends
    order = GuardOrder(processor.now - (KILL_SHARE - END_SHARE) * LONG_T, LONG_T, WEB)

    def happens(send):
        yield from leave(send, processor, order.at(1.0))

    messages = guard(tmp_path, processor, order, happens, SCRIPT)
    (reset,) = (line for line in messages if "is still held here" in line)
    assert "held here: process 1 (" in reset


@pytest.mark.parametrize(("was_shown_gone", "is_renewed"), [(True, False), (False, False), (True, True)])
def test_service_proven_stopped_by_previous_guardian_causes_no_node_reset(
    tmp_path, was_shown_gone, is_renewed, processor
):
    processor.others_s = DIES_AFTER_S  # no process is left

    def happens(send):
        if is_renewed:
            yield send(wire.Renewed(3, processor.now + 2 * T))
        processor.now += 3 * T
        yield
        yield
        yield
        yield from leave(send, processor)

    order = GuardOrder(processor.now + T, T, WEB)
    messages = guard(tmp_path, processor, order, happens, SCRIPT, was_shown_gone)
    assert any("the node is not reset" in line for line in messages) is (is_renewed or not was_shown_gone), (
        messages
    )


def test_new_guardian_keeps_the_record_that_its_predecessor_has_killed_a_service(tmp_path, processor):
    """Without that record, a new daemon takes the killed stop for a failed one, and starts nothing."""
    processor.others_s = DIES_AFTER_S  # no process is left
    recorded = []

    def happens(send):
        yield
        processor.now += 3 * T
        yield
        yield
        yield from leave(send, processor)

    def record_stopped(svcname, _was_stopped):
        recorded.append(svcname)

    order = GuardOrder(processor.now + T, T, WEB)
    guard(tmp_path, processor, order, happens, SCRIPT, was_shown_gone=True, record_stopped=record_stopped)
    assert recorded == []


@pytest.mark.parametrize("has_new_daemon", [False, True])
def test_clean_stop_is_proof_unless_a_daemon_may_have_started_the_service_since(
    tmp_path, has_new_daemon, processor
):
    processor.others_s = DIES_AFTER_S  # no process is left
    order = GuardOrder(processor.now + 6 * T, T, WEB)
    grace_file = tmp_path / "grace_file"
    messages = Messages()

    def count(words):
        return sum(words in line for line in messages)

    def happens(send):
        yield send(None)
        while not count("the daemon has not come back"):
            yield
        while not count("the guardian has stopped web"):
            processor.now = order.until - T / 2  # the stop action needs real time
            wait_for(grace_file.exists, "the stop action")
            yield
        processor.now = order.until - T / 2
        with socket.socket(socket.AF_UNIX) as daemon:
            daemon.connect(str(tmp_path / "sock"))
            again = [wire.Ordered(3, order)] if has_new_daemon else []
            daemon.sendall(b"".join(map(wire.encode, [wire.Hello(), *again])))
            while processor.now < order.at(1.0):
                yield
            daemon.sendall(wire.encode(wire.Ordered(4, GuardOrder(processor.now, T))))
            yield

    only_once = f"[ ! -e {grace_file} ] && echo ${GRACE_VARIABLE} > {grace_file}"
    held = {"web": (Holding(HoldingKind.UNSEEN, "su"),)}
    stop = ("/bin/sh", "-c", only_once)
    guard(tmp_path, processor, order, happens, held, stop=stop, messages=messages)
    assert float(grace_file.read_text()) == pytest.approx(7.5, abs=0.2)
    assert bool(count("is still held here")) is has_new_daemon, messages


class StopsAgain(OneProcessor):
    """The daemon has resumed. It begins its stop again right after each of the first kills."""

    stops_left = 3

    def find(self, svcnames):
        self.now += 0.02
        stop = (ServiceProcess(read_pid(1), "web", is_stop=True),)
        return {"web": stop} if self.stops_left else {}

    def kill(self, svcnames, with_stops=True):
        found = self.find(svcnames)
        self.stops_left = max(0, self.stops_left - 1)
        return found


def test_late_stop_of_a_resumed_daemon_is_killed_and_causes_no_reset(tmp_path):
    processor = StopsAgain()
    order = GuardOrder(processor.now - 10.0, 2.0, WEB)

    def happens(send):
        yield send(None)

    held = {"web": (Holding(HoldingKind.GROUP, "of its docker daemon"),)}
    messages = guard(tmp_path, processor, order, happens, held)
    assert (processor.stops_left, [line for line in messages if "is still held here" in line]) == (0, [])


def test_slow_scan_resets_no_node_whose_services_were_proven_stopped(tmp_path, monkeypatch, processor):
    """Each line of the log causes another turn, and a slow node may need more than the timer's grace."""
    order = GuardOrder(processor.now - (KILL_SHARE - END_SHARE) * T, T, WEB)
    timers = []
    monkeypatch.setattr(HungGuardianReset, "schedule", lambda _self, at: timers.append(at))

    def happens(send):
        while processor.now < order.at(ABORT_SHARE) + 2 * LOOK_S:
            yield
        assert timers[-1] is None
        timers.clear()
        yield send(wire.Renewed(3, order.until))
        yield send(None)

    guard(tmp_path, processor, order, happens, SCRIPT)
    assert set(timers) == {None}


@pytest.mark.parametrize("was_shown_gone", [True, False])
def test_slow_first_scan_resets_no_node_on_which_an_earlier_guardian_found_nothing(
    tmp_path, monkeypatch, was_shown_gone, processor
):
    """After a hang, the new daemon starts a new guardian, and gives it a lease that has long expired."""
    processor.others_s = DIES_AFTER_S  # no process is left
    timers = []
    monkeypatch.setattr(HungGuardianReset, "schedule", lambda _self, at: timers.append(at))

    def happens(send):
        yield
        yield from leave(send, processor)

    order = GuardOrder(processor.now - 3 * T, T, WEB)
    guard(tmp_path, processor, order, happens, SCRIPT, was_shown_gone)
    assert (set(timers) == {None}) is was_shown_gone

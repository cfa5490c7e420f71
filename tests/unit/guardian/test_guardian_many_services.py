"""The guardian's work is bounded: no stop for a start that waits, few stops at once, and rests."""

import selectors
import signal
import time

import pytest

from opensvc_hb.core.model.guardian_schedule import END_SHARE, STOP_SHARE, GuardOrder
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.stops import COMPUTING_STOPS_MAX, PARALLEL_STOPS_MAX, Stops
from opensvc_hb.linux.tracking.started_flag import issue_ticket, revoke_ticket, use_ticket
from opensvc_hb.node.ownership import WHOLE_SCRIPT, Holding, HoldingKind
from tests.unit.guardian.one_processor import DIES_AFTER_S, LOOK_S, SCRIPT, WEB, OneProcessor, T, guard, leave
from tests.waiting import wait_for


class RecordedStops(Stops):
    """Notes the services whose stop or release is ordered, and runs nothing."""

    def __init__(self, ordered):
        super().__init__(None, None, None, time.monotonic)
        self._ordered = ordered

    def add(self, service, *_details):
        self._ordered.add(service)

    add_late = add
    add_release = add


def test_ticket_is_either_used_or_revoked(tmp_path):
    place = (str(tmp_path), "web")
    assert not revoke_ticket(*place)
    assert use_ticket(*place), "a full disk prevents no start"
    issue_ticket(*place)
    assert revoke_ticket(*place)
    assert not use_ticket(*place)
    issue_ticket(*place)
    assert use_ticket(*place)
    assert not revoke_ticket(*place)


def test_guardian_neither_stops_nor_resets_for_a_start_that_waits(tmp_path):
    processor = OneProcessor()
    processor.runtime = str(tmp_path)
    processor.others_s = DIES_AFTER_S
    starting = ("waits", "begun", "by-hand", "mounted")
    names = (*starting, "old-ticket")
    for name in names:
        issue_ticket(processor.runtime, name)
    assert use_ticket(processor.runtime, "begun")
    until = processor.now - (STOP_SHARE - END_SHARE) * T
    order = GuardOrder(until, T, tuple(zip(names, names)), starting=starting)
    held = {**dict.fromkeys(names, (WHOLE_SCRIPT,)), "mounted": (Holding(HoldingKind.MOUNT_POINT, "/proc"),)}
    stopped = set()
    recorded = []

    def happens(send):
        yield from leave(send, processor, order.at(1.0))

    messages = guard(
        tmp_path,
        processor,
        order,
        happens,
        held,
        make_stops=lambda _on_finished: RecordedStops(stopped),
        is_started=lambda svcname: svcname == "by-hand",
        record_stopped=lambda svcname, _was_stopped: recorded.append(svcname),
    )
    assert stopped == {"begun", "by-hand", "mounted", "old-ticket"}
    assert [line for line in messages[2:] if "waits" in line] == [
        "the guardian cancels the waiting start of mounted, waits"
    ]
    assert not use_ticket(processor.runtime, "waits")
    assert recorded == [], "the next start must still learn that the last run was killed"


def test_guardian_leaves_most_time_to_a_busy_daemon_after_the_last_deadline(tmp_path):
    processor = OneProcessor()
    processor.others_s = DIES_AFTER_S
    order = GuardOrder(processor.now - T, T, WEB)

    def happens(send):
        for number in range(10):
            yield send(wire.Renewed(3 + number, order.until))
        yield send(None)

    guard(tmp_path, processor, order, happens, SCRIPT, was_shown_gone=True)
    assert processor.looked_at[8] - processor.looked_at[0] > 8 * 3 * LOOK_S


def test_stop_that_exceeds_its_limit_is_killed(tmp_path):
    results = []
    with selectors.DefaultSelector() as selector:
        stops = Stops(tmp_path, selector, results.append, time.monotonic)
        stops.add("web", "web", 0.0)
        while stops.busy:
            stops.advance(wire.Know(0, ("/bin/sleep", "600"), "/", {}, "none"))
            for key, _mask in selector.select(0.01):
                key.data()
    assert [result.status for result in results] == [-signal.SIGKILL]


@pytest.mark.slow
@pytest.mark.parametrize(("is_late", "computes"), [(True, True), (True, False), (False, True)])
def test_only_a_late_stop_waits_and_only_for_those_that_compute(tmp_path, is_late, computes):
    count = min(COMPUTING_STOPS_MAX + 2, PARALLEL_STOPS_MAX)
    expected = min(COMPUTING_STOPS_MAX, count) if is_late and computes else count
    argv = ("/bin/sh", "-c", "while :; do :; done") if computes else ("/bin/sleep", "600")
    know = wire.Know(0, argv, "/", {}, "none")
    with selectors.DefaultSelector() as selector:
        stops = Stops(tmp_path, selector, lambda _result: None, time.monotonic)

        def advance():
            """Return the number of running stops, each of which has two descriptors."""
            stops.advance(know)
            return len(selector.get_map()) // 2

        add = stops.add_late if is_late else stops.add
        for number in range(count):
            add(f"svc{number}", f"svc{number}", 600.0)
        try:
            wait_for(lambda: advance() >= expected, "the stops")
            assert advance() == expected
            assert stops.is_stopping(f"svc{count - 1}")
        finally:
            stops.keep_only(set())
            while stops.busy:
                [(key, _mask)] = selector.select()[:1]
                key.data()
    assert not any(stops.is_stopping(f"svc{number}") for number in range(count))

"""The statuses: when each service is evaluated, and what is made of the answers."""

import itertools
import logging

import pytest

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.states import Avail, Cause, Status
from opensvc_hb.core.model.status import CopyReport, ResourceStatus, ServiceStatus
from opensvc_hb.daemon.watchers.status_cache import STATUS_INTERVAL_S, StatusCache
from opensvc_hb.daemon.watchers.status_schedule import StatusSchedule
from opensvc_hb.node.json_records import from_json, to_json
from opensvc_hb.runner.client.api import QueryFailed, StatusEvaluated


def play(schedule, until, took=0.0, now=0.0):
    """Evaluate what is due, each service taking `took` seconds; return (moment, group) pairs."""
    done = []
    while True:
        at = schedule.next_at()
        if at is None or at > until:
            return done
        now = max(now, at)
        group = schedule.take_due(now)
        done.append((now, " ".join(group)))
        for name in group:
            now += took
            schedule.on_result(name, now)


def test_status_probes_of_services_are_spread_evenly_over_the_interval():
    schedule = StatusSchedule(60.0, group_max=1)
    schedule.set_services(["a", "b", "c", "d"], 0.0)
    done = play(schedule, until=179.0)
    assert done[:4] == [(0.0, "a"), (1.0, "b"), (2.0, "c"), (3.0, "d")]
    assert done[4:] == [
        (15.0, "b"), (30.0, "c"), (45.0, "d"), (60.0, "a"),
        (75.0, "b"), (90.0, "c"), (105.0, "d"), (120.0, "a"),
        (135.0, "b"), (150.0, "c"), (165.0, "d"),
    ]  # fmt: skip


def test_services_probed_together_in_one_process_stay_in_same_probe_group():
    names = [f"{number:02}" for number in range(30)]
    schedule = StatusSchedule(60.0, group_max=4)
    schedule.set_services(names, 0.0)
    play(schedule, until=59.9)
    done = play(schedule, until=659.9)
    assert [group for _moment, group in done] == [group for _moment, group in done[:8]] * 10
    assert sorted(" ".join(group for _moment, group in done[:8]).split()) == names
    moments = [moment for moment, group in done if "07" in group]
    assert {later - moment for moment, later in itertools.pairwise(moments)} == {60.0}


def test_slow_probe_does_not_delay_other_probes():
    names = [f"{number:03}" for number in range(100)]
    took_s = {name: 0.5 if name in names[10:50] else 0.002 for name in names}
    schedule = StatusSchedule(60.0)
    schedule.set_services(names, 0.0)

    def groups(until):
        now, found = 0.0, []
        while (at := schedule.next_at()) is not None and at <= until:
            now = max(now, at)
            found.append(schedule.take_due(now))
            for name in found[-1]:
                now += took_s[name]
                schedule.on_result(name, now)
        return found

    assert [len(group) for group in groups(until=59.0)] == [32, 32, 32, 4]
    quick, slow, rest = groups(until=119.0)
    assert set(quick) == set(names) - set(slow) - set(rest)
    assert [len(slow), len(rest)] == [32, 8]


def test_monitored_services_are_probed_together_in_one_group():
    schedule = StatusSchedule(60.0, group_max=4, watch_interval_s=10.0)
    schedule.set_services([f"{number:02}" for number in range(30)], 0.0)
    play(schedule, until=59.0)
    schedule.set_watched(["03", "14", "27"], 59.5)
    done = play(schedule, until=119.9)
    for name in ("03", "14", "27"):
        moments = [moment for moment, group in done if name in group]
        assert moments[-6:] == [60.0, 70.0, 80.0, 90.0, 100.0, 110.0]


def test_number_of_concurrent_status_probes_is_limited():
    schedule = StatusSchedule(60.0, parallel=2, group_max=2)
    schedule.set_services([f"svc{n:03}" for n in range(1000)], 0.0)
    assert schedule.take_due(60.0) == ("svc000", "svc001")
    assert schedule.take_due(60.0) == ("svc002", "svc003")
    assert schedule.take_due(60.0) == ()
    assert schedule.next_at() is None
    schedule.on_result("svc000", 61.0)
    assert schedule.take_due(61.0) == ()
    schedule.on_result("svc001", 61.0)
    assert schedule.take_due(61.0) == ("svc004", "svc005")


def test_missed_status_evaluations_are_skipped_and_not_caught_up():
    schedule = StatusSchedule(10.0, parallel=1, group_max=1)
    schedule.set_services(["a", "b", "c"], 0.0)
    names = [name for _moment, name in play(schedule, until=200.0, took=7.0)]
    assert {name: names.count(name) for name in "abc"} == pytest.approx({"a": 10, "b": 10, "c": 10}, abs=2)
    schedule.take_due(5000.0)
    assert schedule.next_at() is None or schedule.next_at() <= 5010.0


def test_service_is_probed_right_after_action_and_not_during_it():
    schedule = StatusSchedule(60.0)
    schedule.set_services(["a", "b"], 0.0)
    play(schedule, until=5.0)
    schedule.action_began("b")
    assert [name for _moment, name in play(schedule, until=200.0)] == ["a", "a", "a"]
    schedule.action_ended("b", 200.0)
    assert schedule.take_due(200.0) == ("b",)


def test_services_whose_actions_just_finished_are_probed_first_and_together():
    schedule = StatusSchedule(60.0)
    schedule.set_services([f"{number:02}" for number in range(60)], 0.0)
    play(schedule, until=59.0)
    for name in ("07", "40"):
        schedule.action_began(name)
        schedule.action_ended(name, 59.5)
    assert schedule.take_due(59.5) == ("07", "40")


def test_probes_after_a_crowd_of_actions_are_made_together_unless_an_event_asks():
    names = [f"{number:02}" for number in range(20)]
    schedule = StatusSchedule(60.0)
    schedule.set_services(names, 0.0)
    play(schedule, until=30.0)
    for name in names:
        schedule.action_began(name)
    for number, name in enumerate(names[:3]):
        schedule.action_ended(name, 30.5 + number)
    schedule.probe_next("01", 32.6)
    assert schedule.take_due(32.6) == ("01",)
    assert schedule.next_at() == 33.0
    assert schedule.take_due(33.0) == ("00", "02")


def test_one_slow_probe_does_not_classify_service_as_slow():
    schedule = StatusSchedule(60.0)
    schedule.set_services(["a", "b"], 0.0)
    looks = []
    for took_s in (0.01, 5.0, 0.01, 5.0, 5.0, 0.01):
        began = schedule.next_at()
        looks.append(schedule.take_due(began))
        schedule.on_result("a", began + took_s)
        if "b" not in looks[-1]:
            looks.append(schedule.take_due(began + took_s))
        schedule.on_result("b", began + took_s)
    assert looks == [("a", "b")] * 5 + [("a",), ("b",)]


def test_service_suspected_of_hanging_its_probe_group_is_probed_alone():
    schedule = StatusSchedule(60.0)
    schedule.set_services(["a", "b", "c"], 0.0)
    assert schedule.take_due(2.0) == ("a", "b", "c")
    assert schedule.on_result("a", 3.0) == 2.0
    assert schedule.on_result("b", 30.0, retry_alone=True) is None
    assert schedule.on_result("c", 30.0, retry_alone=True) is None
    assert schedule.take_due(30.0) == ("b",)
    assert schedule.take_due(30.0) == ("c",)
    assert (schedule.on_result("b", 60.0), schedule.on_result("c", 31.0)) == (30.0, 30.0)
    assert sorted(schedule.take_due(125.0)) == ["a", "b", "c"]


def test_monitored_services_are_probed_at_their_own_interval():
    schedule = StatusSchedule(60.0, group_max=1, watch_interval_s=10.0)
    schedule.set_services(["a", "b"], 0.0)
    play(schedule, until=59.0)
    schedule.set_watched(["b"], 60.0)
    done = [name for _moment, name in play(schedule, until=179.9, now=60.0)]
    assert done.count("a") == 2
    assert done.count("b") in (11, 12)
    schedule.set_watched([], 180.0)
    later = [name for _moment, name in play(schedule, until=299.9, now=180.0)]
    assert later.count("b") in (2, 3)


def test_service_with_requested_probe_is_evaluated_next():
    schedule = StatusSchedule(60.0, group_max=1)
    schedule.set_services(["a", "b"], 0.0)
    play(schedule, until=5.0)
    schedule.probe_next("b", 6.0)
    assert schedule.take_due(6.0) == ("b",)
    schedule.probe_next("b", 6.5)
    assert schedule.on_result("b", 7.0) is None
    assert schedule.take_due(7.0) == ("b",)
    assert schedule.on_result("b", 8.0) == 7.0


def test_status_probe_that_overlapped_an_action_is_discarded():
    schedule = StatusSchedule(60.0)
    schedule.set_services(["a"], 0.0)
    assert schedule.take_due(0.0) == ("a",)
    schedule.action_began("a")
    schedule.action_ended("a", 2.0)
    assert schedule.on_result("a", 3.0) is None
    assert schedule.take_due(3.0) == ("a",)
    assert schedule.on_result("a", 4.0) == 3.0


def test_probe_schedule_adds_new_services_and_forgets_removed_ones():
    schedule = StatusSchedule(60.0, group_max=2)
    schedule.set_services(["a"], 0.0)
    assert schedule.take_due(0.0) == ("a",)
    schedule.set_services(["b", "c"], 1.0)
    assert schedule.on_result("a", 2.0) is None
    assert schedule.take_due(2.0) == ("b", "c")
    schedule.set_services([], 3.0)
    schedule.on_result("b", 3.0)
    schedule.on_result("c", 3.0)
    assert schedule.next_at() is None


UP = ServiceStatus((ResourceStatus("fs#1", Status.UP),))
DOWN = ServiceStatus((ResourceStatus("fs#1", Status.DOWN),))


def evaluated(svcname, status):
    """The runner's answer."""
    return StatusEvaluated(svcname, to_json(status))


class Bench:
    """The status cache with an agent and a clock of our own. It has no thread: the bench calls its steps."""

    def __init__(self):
        self.now_s = 1000.0
        self.questions = []
        self.reports = []
        self.statuses = StatusCache(
            lambda *question: self.questions.append(question),
            self.reports.append,
            logging.getLogger("test.statuses"),
            clock=lambda: self.now_s,
            limit_s=30.0,
        )

    def next_question(self, *svcnames):
        self.statuses.step()
        asked, callback, limit_s, self.was_urgent = self.questions.pop(0)
        assert (asked, limit_s) == (svcnames, 30.0)
        return callback

    def next_report(self):
        assert self.reports == [], "only a step may report, because the worker's thread runs it"
        self.statuses.step()
        report = self.reports.pop(0)
        return report.service, report.avail


@pytest.fixture
def bench():
    made = Bench()
    made.statuses.set_services(services("svc1"))
    return made


def services(*svcnames):
    return [Service(f"hb-{svcname}", svcname, ("n1", "n2")) for svcname in svcnames]


def test_unreadable_status_is_reported_as_unknown(bench):
    bench.next_question("svc1")(StatusEvaluated("svc1", "{}"))
    assert bench.next_report() == ("hb-svc1", Avail.UNKNOWN)
    assert bench.statuses.common_error.startswith("its status cannot be read: ")


def test_service_that_an_action_has_left_up_is_passed_on_before_its_check(bench):
    up_svcnames = []
    bench.statuses.on_up = up_svcnames.append
    bench.statuses.action_ended("svc1", is_up=True)
    bench.statuses.action_ended("svc2")
    assert up_svcnames == ["svc1"]


def test_failure_dates_from_the_first_crash_since_the_previous_check(bench):
    def check_after(seconds):
        bench.now_s += seconds
        bench.statuses.probe_next("svc1")
        bench.next_question("svc1")(evaluated("svc1", UP))
        bench.statuses.step()
        return bench.reports.pop().previous_at

    assert check_after(0.0) is None
    bench.statuses.note_crash("svc1", 1007.5)
    bench.statuses.note_crash("svc1", 1007.9)
    assert [check_after(8.0), check_after(1.0)] == [1007.5, 1008.0]


def test_only_a_check_that_was_asked_for_is_urgent(bench):
    """At a low priority, the check after a crash takes seconds on a busy node."""
    bench.next_question("svc1")(evaluated("svc1", UP))
    assert not bench.was_urgent
    bench.statuses.probe_next("svc1")
    bench.next_question("svc1")
    assert bench.was_urgent


def test_check_that_was_asked_for_overtakes_a_periodic_one_whose_result_is_ignored(bench):
    periodic = bench.next_question("svc1")
    bench.statuses.probe_next("svc1", invalidate=False)
    bench.next_question("svc1")(evaluated("svc1", DOWN))
    assert bench.next_report() == ("hb-svc1", Avail.DOWN)
    periodic(evaluated("svc1", UP))
    bench.statuses.step()
    assert (bench.reports, bench.statuses.latest()["svc1"].status) == ([], DOWN)


def test_checks_that_were_asked_for_wait_only_for_each_other():
    schedule = StatusSchedule(60.0, parallel=1, group_max=1)
    schedule.set_services(["a", "b", "c"], 0.0)
    assert (schedule.take_due(5.0), schedule.take_due(5.0)) == (("a",), ())
    for name in ("b", "c"):
        schedule.probe_next(name, 6.0)
    assert (schedule.take_due(6.0), schedule.take_due(6.0)) == (("b",), ())
    schedule.on_result("b", 7.0)
    assert schedule.take_due(7.0) == ("c",)


def test_evaluated_status_is_reported_and_cached_with_its_age(bench):
    callback = bench.next_question("svc1")
    assert bench.statuses.latest() == {}
    bench.now_s += 4.0
    callback(evaluated("svc1", DOWN))
    assert bench.next_report() == ("hb-svc1", Avail.DOWN)
    latest = bench.statuses.latest()
    assert {name: (cached.status, cached.began_at) for name, cached in latest.items()} == {
        "svc1": (DOWN, 1000.0)
    }


def test_resource_warning_raises_alarm(bench):
    status = DOWN.with_resources([DOWN.resources[0].with_danger("/etc/fstab:3 mounts it")])
    bench.next_question("svc1")(evaluated("svc1", status))
    bench.next_report()
    assert [(it.id, it.cause, it.command, it.service, it.subject) for it in bench.statuses.alarms()] == [
        ("resource-danger", "fs#1: /etc/fstab:3 mounts it", "", "hb-svc1", "fs#1")
    ]


def test_unchanged_status_is_reported_again_with_new_timestamp(bench):
    for began_at in (1000.0, 1060.0):
        bench.next_question("svc1")(evaluated("svc1", UP))
        assert bench.next_report() == ("hb-svc1", Avail.UP)
        assert bench.statuses.latest()["svc1"].began_at == began_at
        bench.now_s += 60.0
        bench.statuses.probe_next("svc1")
    bench.statuses.set_services([Service("other", "svc1", ("n1", "n2"))])
    bench.next_question("svc1")(evaluated("svc1", UP))
    assert bench.next_report() == ("other", Avail.UP)


def test_failed_evaluation_reports_unknown_and_keeps_last_cached_status(bench, caplog):
    caplog.set_level(logging.INFO)
    bench.next_question("svc1")(evaluated("svc1", UP))
    assert bench.next_report() == ("hb-svc1", Avail.UP)
    for answer, avail in [
        (QueryFailed("svc1", "its time limit of 30 s passed"), Avail.UNKNOWN),
        (QueryFailed("svc1", "again"), Avail.UNKNOWN),
        (evaluated("svc1", DOWN), Avail.DOWN),
    ]:
        assert bench.statuses.latest()["svc1"].status == UP
        bench.now_s += 60.0
        bench.statuses.action_ended("svc1")
        bench.next_question("svc1")(answer)
        assert bench.next_report() == ("hb-svc1", avail)
    assert [record.getMessage() for record in caplog.records] == [
        "svc1 could not be evaluated: its time limit of 30 s passed",
        "svc1 is evaluated again",
    ]


def test_failure_to_evaluate_any_service_is_reported_as_node_wide_error(bench):
    bench.statuses.set_services(services("svc1", "svc2"))
    answer = bench.next_question("svc1", "svc2")
    for svcname, blind in (("svc1", ""), ("svc2", "no Python")):
        answer(QueryFailed(svcname, "no Python"))
        assert bench.next_report() == (f"hb-{svcname}", Avail.UNKNOWN)
        assert bench.statuses.common_error == blind
    bench.statuses.probe_next("svc1")
    bench.next_question("svc1")(evaluated("svc1", UP))
    assert bench.next_report() == ("hb-svc1", Avail.UP)
    assert bench.statuses.common_error == ""


def test_removed_service_is_dropped_from_status_cache(bench):
    bench.statuses.set_services(services("svc1", "svc2"))
    late = bench.next_question("svc1", "svc2")
    late(evaluated("svc1", UP))
    assert bench.next_report() == ("hb-svc1", Avail.UP)
    bench.statuses.set_services(services("svc3"))
    late(evaluated("svc2", UP))
    bench.next_question("svc3")(evaluated("svc3", DOWN))
    assert bench.next_report() == ("hb-svc3", Avail.DOWN)
    assert list(bench.statuses.latest()) == ["svc3"]


def test_service_that_got_no_result_from_group_probe_is_probed_alone(bench, caplog):
    bench.statuses.set_services(services("svc1", "svc2"))
    callback = bench.next_question("svc1", "svc2")
    callback(evaluated("svc1", UP))
    assert bench.next_report() == ("hb-svc1", Avail.UP)
    callback(QueryFailed("svc2", "its time limit of 30 s passed", was_in_batch=True))
    bench.next_question("svc2")(evaluated("svc2", DOWN))
    assert bench.next_report() == ("hb-svc2", Avail.DOWN)
    assert not caplog.records


def test_step_asks_to_be_called_again_when_the_next_probe_is_due(bench):
    for _ in range(3):
        bench.next_question("svc1")(evaluated("svc1", UP))
        wait_s = bench.statuses.step()
        assert (wait_s, bench.questions) == (pytest.approx(STATUS_INTERVAL_S), [])
        bench.now_s += wait_s


def test_status_arrives_as_it_was_sent_even_if_a_check_has_printed_a_zero_byte():
    found = ResourceStatus("app#1", Status.DOWN, ("a\0",), Cause.ENDED, 2, ("danger",), tags=("b",))
    copies = (CopyReport("sync#1", "copy-conflict", {"peer": "n2"}),)
    status = ServiceStatus((found,), lacks="", holds=("c",), copy_reports=copies, copied_at={"n2": None})
    assert from_json(ServiceStatus, to_json(status)) == status

"""Tables and verdicts of the benchmarks show the measurements unaltered."""

import math
import re
from dataclasses import replace
from pathlib import Path

import pytest

from tests.bench import figures, goals
from tests.bench.figures import Figure, Results, Target
from tests.bench.plan import Plan
from tests.bench.programs.redis_client import first_outage

OURS = Figure(
    "takeover", "1 service, 1 s", "first start, last beat + timeout", "ms", "opensvc_hb", (9.0, 3.0, 6.0)
)
THEIRS = Figure("takeover", "1 service, 1 s", "first start, last beat + timeout", "ms", "keepalived", (4.0,))


def aimed(limit, of="median"):
    return Figure("b", "c", "w", "ms", "opensvc_hb", (1.0, 2.0, 9.0), Target(limit, of))


def test_benchmark_target_is_judged_by_median_or_by_largest_sample():
    assert aimed(2.0).verdict == "ok"
    assert aimed(1.9).verdict == "MISSED"
    assert aimed(9.0, "max").verdict == "ok"
    assert aimed(8.0, "max").verdict == "MISSED"
    assert OURS.verdict == ""


def test_benchmark_ratio_compares_our_result_only_with_other_products_in_same_scenario():
    other_case = Figure("takeover", "100 services, 1 s", OURS.what, "ms", "keepalived", (1.0,))
    everything = [OURS, THEIRS, other_case]
    assert figures.ratio_text(OURS, everything) == "1.50 x keepalived"
    assert figures.ratio_text(THEIRS, everything) == ""


def test_negative_benchmark_result_gets_no_ratio_to_other_products():
    early = Figure(OURS.benchmark, OURS.case, OURS.what, "ms", "opensvc_hb", (-5.0,))
    assert figures.ratio_text(early, [early, THEIRS]) == ""


def test_benchmark_results_survive_json_round_trip(tmp_path):
    results = Results({"kernel": "6"}, (OURS, THEIRS, aimed(1.0)))
    figures.write(results, tmp_path / "deep" / "run.json")
    assert figures.read(tmp_path / "deep" / "run.json") == results
    assert [figure.what for figure in results.missed] == ["w"]


def test_results_table_has_one_row_per_measurement_and_omits_repeated_cells():
    lines = figures.text_table(Results({"kernel": "6"}, (OURS, aimed(1.0), THEIRS))).splitlines()
    assert lines[0] == "kernel: 6"
    assert lines[3].startswith("takeover")
    assert lines[4].split() == ["keepalived", "4", "ms", "1"]
    assert lines[5].split()[:3] == ["b", "c", "w"]
    assert "MISSED" in lines[5]


def test_updating_benchmark_document_replaces_only_the_old_results_table():
    page = f"above\n{figures.BEGIN.format('cost')}old\n{figures.END.format('cost')}below\n"
    filled = figures.with_table(page, "new\n", "cost")
    assert filled == page.replace("old\n", "\nnew\n\n")
    assert figures.with_table(filled, "new\n", "cost") == filled
    with pytest.raises(ValueError, match="cost begin"):
        figures.with_table("no marks", "new\n", "cost")


def test_updating_one_benchmark_table_leaves_the_other_table_unchanged():
    names = ("idle", "growth")
    page = "".join(f"{figures.BEGIN.format(name)}old {name}\n{figures.END.format(name)}" for name in names)
    machine = {"cpus": "2 x Z80", "memory": "1 GiB", "opensvc_hb": "9.1", "keepalived": "2.2"}
    filled = figures.documented(page, "growth", Results(machine, (aimed(1.0),)))
    assert [name for name in names if f"old {name}" in filled] == ["idle"]
    assert "| c: w | 2 ms (1 to 9) | 3 |" in filled
    assert "Measured on 2 x Z80 with 1 GiB: opensvc_hb 9.1.\n" in filled


def test_benchmark_table_in_documentation_shows_samples_and_no_targets():
    assert figures.markdown_table((THEIRS, OURS, aimed(1.0))).splitlines() == [
        "| | opensvc_hb | keepalived | samples |",
        "|---|--:|--:|--:|",
        "| 1 service, 1 s: first start, last beat + timeout | 6 ms (3 to 9) | 4 ms | 1 |",
        "| c: w | 2 ms (1 to 9) |  | 3 |",
    ]


def test_documentation_has_a_table_for_each_usual_benchmark_and_names_the_others():
    benchmarks = re.findall(r"(?m)^def bench_(\w+)", Path(__file__).with_name("benchmarks.py").read_text())
    assert set(figures.DOCUMENTED) <= set(benchmarks)
    page = (Path(__file__).parents[2] / "docs/5-reference/performance.md").read_text()
    assert re.findall(r"<!-- (\w+) begin -->", page) == list(figures.DOCUMENTED)
    assert [name for name in benchmarks if name not in figures.DOCUMENTED and f"`{name}`" not in page] == []


def test_idle_node_may_cost_half_as_much_as_pacemaker_in_the_same_run():
    ours = Figure("idle", "an idle node", goals.PROCESSOR, "%", figures.OURS, (0.7,))
    pacemaker = replace(ours, software=figures.PACEMAKER, samples=(0.9,))
    assert goals.with_goals([ours, pacemaker])[0].target == Target(0.45)
    assert goals.with_goals([ours])[0].verdict == ""


def test_crash_may_cost_half_a_second_more_than_with_the_manager_alone():
    alone = Figure("faults", "a unit", goals.CRASH, "s", figures.MANAGER, (0.25,))
    script = replace(alone, case="a start script", software=figures.OURS)
    assert [figure.target for figure in goals.with_goals([alone, script])] == [None, Target(0.75)]


def test_takeover_of_a_docker_host_may_take_a_fifth_longer_than_a_plain_start():
    plain = Figure("docker", "30 stacks", "a power cut", "s", figures.MANAGER, (10.0,))
    assert goals.with_goals([plain, replace(plain, software=figures.OURS)])[1].target == Target(12.0)


def test_power_cut_may_cost_two_seconds_more_with_an_installed_agent():
    embedded = Figure("faults", "a unit", goals.POWER_CUT, "s", figures.OURS, (5.5,))
    assert goals.with_goals([embedded, replace(embedded, software=figures.AGENT_1)])[1].target == Target(7.5)


def test_client_that_gave_up_meets_no_goal_and_gets_no_time(tmp_path):
    cut = Figure("faults", "a unit", goals.POWER_CUT, "s", figures.OURS, (math.inf,))
    figures.write(Results({}, (cut, replace(cut, what=goals.ONLY_WAITS))), tmp_path / "run.json")
    _, listener = goals.with_goals(figures.read(tmp_path / "run.json").figures)
    assert listener.verdict == "MISSED"
    assert figures.cell(listener) == "over 120 s"


def test_cost_may_grow_as_fast_as_the_work():
    usual = Figure("growth", "a node for each service", "computing time", "ms", figures.USUAL_SIZE, (1.0,))
    services = replace(usual, software=figures.MANY_SERVICES, samples=(9.0,))
    nodes = replace(services, software=figures.MANY_NODES)
    assert [figure.verdict for figure in goals.with_goals([usual, services, nodes])] == ["", "ok", "MISSED"]


def test_failed_measurement_is_recorded_and_the_run_goes_on():
    plan = Plan(figures.COLUMNS)
    with plan.attempt("database"):
        raise FileNotFoundError("no mmdebstrap")
    assert plan.failures == ["database: no mmdebstrap"]


def test_machine_speed_is_shown_as_median_and_range():
    assert figures.loop_text([0.02, 0.03, 0.05]) == "30 ms (20 .. 50)"
    assert figures.loop_s() > 0


def test_cpu_steal_percentage_covers_only_the_measurement_period():
    assert figures.taken_text((1000, 10), (3000, 110)) == "5.0%"
    assert figures.taken_text((1000, 10), (1000, 10)) == "0.0%"


@pytest.mark.parametrize(
    ("answers", "outage"),
    [
        pytest.param("aa--bbbb", (1, 4), id="another process"),
        pytest.param("aabbbb", (1, 2), id="a restart between two writes"),
        pytest.param("aa---aaaa", (1, 5), id="the same process after a silence"),
        pytest.param("a-aaaaaa", None, id="one lost answer"),
        pytest.param("aa-bb--cccc", (1, 7), id="a restart that does not last"),
        pytest.param("aa-b---------", (1, math.inf), id="no end"),
    ],
)
def test_outage_lasts_from_the_last_answer_until_a_server_answers_steadily(answers, outage):
    attempts = enumerate(None if letter == "-" else letter for letter in answers)
    assert first_outage(attempts, patience_s=10) == outage


def test_page_shows_the_worst_case_of_the_commands_that_are_closest_to_their_goal():
    def timed(case, what, time_ms, limit_ms):
        return Figure("commands", case, what, "ms", "opensvc_hb", (time_ms,), Target(limit_ms))

    status, dead = timed("few", "status", 90.0, 150.0), timed("dead peer", "status", 140.0, 150.0)
    switch = timed("few", "switch", 200.0, 300.0)
    assert figures.slowest_commands([status, switch, THEIRS, dead]) == [dead, switch]


def test_cable_is_judged_by_keepalived_and_many_services_by_the_plain_commands():
    ours = Figure("faults", "a unit", goals.CABLE, "s", figures.OURS, (1.5,), Target(1.6))
    keepalived = replace(ours, software=figures.KEEPALIVED, samples=(2.0,), target=None)
    judged = goals.with_goals([ours, keepalived, replace(ours, software=figures.AGENT_1)])
    assert [figure.target for figure in judged] == [Target(1.0), None, Target(2.5)]
    assert goals.with_goals([ours])[0].target == Target(1.6)
    plain = Figure("moves", "100 services", goals.ON_ALL, "s", figures.MANAGER, (3.0,))
    assert goals.with_goals([plain, replace(plain, software=figures.OURS)])[1].target == Target(6.0)

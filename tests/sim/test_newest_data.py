"""A service with copies starts on the node that ran it last."""

import pytest

from opensvc_hb.core.queries.newest_data import has_newest_data
from opensvc_hb.sim.scenarios.script import ScriptLine
from tests.conversation import parse_spec
from tests.sim.schedules import owners, play

SCENE = "copy_limit_s=600 wait_for_peer_s=60"
ALL_OFF_AFTER_TAKEOVER = "10 kill deb1 \n 25 kill deb2 \n"


@pytest.mark.parametrize("checks", ["", "check_s=2"])
@pytest.mark.parametrize(("first_at", "second_at"), [(30, 30), (30, 50), (40, 30)])
def test_last_node_starts_after_boots_in_any_order(first_at, second_at, checks):
    boots = f"{first_at} boot deb1 \n {second_at} boot deb2"
    assert owners(ALL_OFF_AFTER_TAKEOVER + boots, scene=f"{SCENE} {checks}")[2:] == [["deb2"]] * 5


@pytest.mark.parametrize(
    ("then", "expected"),
    [
        ("60 heal", []),
        ("80 heal", ["deb1"]),
        ("45 start svc1 on deb1 force", ["deb1"]),
        ("45 confirm-dead deb2 on deb1", ["deb1"]),
    ],
)
def test_node_that_boots_alone_waits_for_its_peer_or_an_order(then, expected):
    assert owners(f"{ALL_OFF_AFTER_TAKEOVER} 30 boot deb1 \n {then}", scene=SCENE)[-1] == expected


@pytest.mark.parametrize(("node", "expected"), [("deb1", ["deb1"]), ("deb2", [])])
def test_only_the_last_node_starts_alone_at_once_after_a_blackout_of_an_idle_cluster(node, expected):
    assert owners(f"20 kill deb1 \n 20 kill deb2 \n 30 boot {node}", scene=SCENE)[-1] == expected


@pytest.mark.parametrize(
    ("faults", "rule_id"),
    [
        ({}, "R17"),
        ({8: "disk all fails", 11: "leave deb2", 21: "disk all works"}, "U22"),
        ({31: "disk deb2 fails"}, "U13"),
    ],
    ids=["only old data", "a pledge", "no witness"],
)
def test_node_that_boots_alone_advises_force_only_if_that_would_start_the_service(faults, rule_id):
    lines = {0: "boot deb1", 1: "boot deb2", 3: "on svc1 on deb1", 14: "kill deb2", 20: "kill deb1"}
    schedule = [ScriptLine(at, line) for at, line in sorted({**lines, 30: "boot deb2", **faults}.items())]
    spec = parse_spec(f"links=net:5,dio:5 restart_within_s=60 {SCENE}".split())
    world, _ = play(spec, schedule, rest_s=20)
    assert world.hosts["deb2"].core.instances["svc1"].holding_rule_id == rule_id
    assert world.nodes_running("svc1") == []


@pytest.mark.parametrize(("links", "meeting"), [("net:5,dio:5", ""), ("net:5", "55 boot deb1")])
def test_later_one_of_two_lone_runs_counts_if_a_slot_or_a_meeting_shows_their_order(links, meeting):
    lone_runs = "10 kill deb1 \n 10 kill deb2 \n 11 boot deb1 \n 30 kill deb1 \n 31 boot deb2 \n"
    blackout = "\n 60 kill deb1 \n 60 kill deb2 \n 61 boot deb1 \n 61 boot deb2"
    history = owners(lone_runs + meeting + blackout, scene=f"{SCENE} wait_for_peer_s=8 links={links}")
    assert history == [["deb1"]] * 4 + [["deb2"]] * 5


def test_node_that_has_read_a_later_run_in_a_slot_still_knows_it_after_a_power_cut():
    lines = {0: "boot deb1", 1: "boot deb2", 3: "on svc1 on deb1", 10: "kill deb1", 25: "kill deb2"}
    lines |= {
        29: "disk deb1 slow 0.5",
        30: "boot deb1",
        33: "kill deb1",
        34: "disk deb1 fails",
        35: "boot deb1",
    }
    schedule = [ScriptLine(at, line) for at, line in lines.items()]
    world, starts = play(parse_spec(f"links=net:5,dio:5 {SCENE}".split()), schedule, rest_s=1)
    assert starts == [["deb1"], ["deb1"], ["deb2"], ["deb2"]]
    assert not has_newest_data(world.hosts["deb1"].core, "svc1")


@pytest.mark.parametrize("order", ["switch svc1 on deb1", "freeze-stop svc1 on deb1", "leave deb1"])
def test_nobody_waits_for_a_node_that_gives_the_service_away(order):
    assert owners(f"10 {order}", scene=SCENE)[-1] == ["deb2"]


@pytest.mark.slow
@pytest.mark.usefixtures("released_cores")
@pytest.mark.parametrize("old_node", ["deb1", "deb2"])
def test_switch_beside_a_release_does_not_wait(old_node):
    assert owners("10 switch svc1 on deb1", released=(old_node,), scene=SCENE)[-1] == ["deb2"]

"""The page's past moves and the report, for orders and failures in a simulated cluster."""

import re
from datetime import UTC

import pytest

from opensvc_hb.cli.hbmgr.history.lines import history_lines
from opensvc_hb.cli.hbmgr.report.facts import build
from opensvc_hb.cli.hbmgr.report.page import page_text
from opensvc_hb.core.model.config import Monitored, Monitoring
from opensvc_hb.core.model.events import CommandGiven, ResourcesReported, StandbyGiven
from opensvc_hb.core.model.standby import Stage, StandbyOrder
from opensvc_hb.core.model.states import ActionVerb, Avail, Status, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.reporting.history import Cause, Failure, History, Moment, Outage
from tests.web_cluster import WebCluster


def switch(cluster, node, names, who, to="", reason=""):
    world = cluster.world
    fields = {"who": who, "reason": reason, "wall": str(world.now), "to": to}
    for name in names:
        world.post(node, CommandGiven(world.timeline.next_id(), name, Verb.SWITCH, **fields))
    world.run(5)


def set_standby(cluster, stage):
    world = cluster.world
    order = StandbyOrder("n1", 0, stage, who="root", wall=str(world.now))
    world.post("n2", StandbyGiven(world.timeline.next_id(), order))
    world.run(8)


def moves(cluster):
    """Return the kind, the cause and the services of each row, the oldest first."""
    section = cluster.page("n1").partition('id="moves"')[2]
    rows = re.findall(r"<b>(.*?)</b><small>(.*?)</small>.*?down: (.*?)</small>", section)
    return [(kind, why, sorted(re.findall(r"svc\d", away))) for kind, why, away in reversed(rows)]


def report_of(cluster):
    return build(list(cluster.journals.values()), {}, (), 0.0, cluster.began_s + cluster.world.now)


@pytest.mark.slow
def test_each_order_has_its_own_row_and_is_listed_once():
    cluster = WebCluster([f"svc{number}" for number in range(9)])
    switch(cluster, "n1", ["svc0"], "root")
    switch(cluster, "n1", ["svc2"], "root")
    switch(cluster, "n2", ["svc4", "svc6"], "eve", to="n2", reason="new disk")
    set_standby(cluster, Stage.ENTERING)
    set_standby(cluster, Stage.ONLINE)
    assert moves(cluster) == [
        ("by order", "switch by root", ["svc0"]),
        ("by order", "switch by root", ["svc2"]),
        ("by order", "switch by eve on n2: new disk", ["svc4", "svc6"]),
        ("by order", "standby of n1 by root on n2: switch to n2", ["svc8"]),
    ]
    orders = [(record.node, record.service, record.text) for _, record, *_ in report_of(cluster).orders]
    assert orders[9:] == [
        ("n1", "svc0", "switch by root"),
        ("n1", "svc2", "switch by root"),
        ("n2", "svc4", "switch by eve"),
        ("n2", "svc6", "switch by eve"),
        ("n2", "", "standby of n1 by root on n2"),
        ("n2", "", "end of the standby of n1 by root on n2"),
    ]


@pytest.mark.parametrize(("nodes", "fault"), [("n1 n2", "start"), ("n1 n2", "power"), ("n1 n2 n3", "power")])
def test_switch_that_does_not_reach_its_node_is_failed_and_unplanned(nodes, fault):
    cluster = WebCluster(["svc0"], tuple(nodes.split()))
    if fault == "start":
        cluster.world.faults.failing.add(("n2", "svc0", ActionVerb.START))
    else:
        cluster.world.kill("n2")
    switch(cluster, "n1", ["svc0"], "root", to="n2")
    cluster.world.run(20)
    assert moves(cluster) == [("failed move", "switch by root", ["svc0"])]
    assert len(report_of(cluster).unplanned_events) == 1


def test_takeover_is_failed_until_a_start_succeeds():
    cluster = WebCluster(["web", "svc1"])
    cluster.world.faults.failing.add(("n1", "svc1", ActionVerb.START))
    cluster.world.kill("n2")
    cluster.world.run(15)
    assert moves(cluster) == [("failed takeover", "n2 was silent: the takeover failed", ["svc1"])]
    cluster.world.faults.failing.clear()
    cluster.world.run(40)
    assert moves(cluster) == [("takeover", "n2 was silent: taken over", ["svc1"])]
    assert re.search(r"at least \d+ % available", page_text(report_of(cluster)))


def test_crash_counts_from_the_last_good_probe_and_is_shown_in_the_past_tense():
    cluster = WebCluster(["svc0"], monitoring=Monitoring((Monitored("app#1", restart_count_max=1),)))
    world = cluster.world
    world.run(10)
    report = ResourceStatus("app#1", Status.DOWN)
    world.post(
        "n1", ResourcesReported("svc0", Avail.DOWN, (report,), previous_at=world.local_time("n1") - 8.2)
    )
    world.run(5)
    assert moves(cluster) == [("restart", "app#1 was down: restart 1/1", ["svc0"])]
    [outage] = cluster.histories("n1")["svc0"].outages
    assert outage.begin.latest_s - outage.begin.earliest_s == pytest.approx(8.2, abs=0.1)


def test_row_of_a_long_failed_move_says_that_it_failed_and_when_it_began():
    failure = Failure(10.0, "n1", "START_FAILED", "a typing error")
    outage = Outage(
        Moment(0, 0, 0), Moment(64, 64, 64), "n2", "n2", Cause("switch", order="1"), failures=(failure,)
    )
    text = " ".join(" ".join(history_lines(History("web", outages=(outage,)), 1, UTC)).split())
    assert text.endswith("down failed move: switch; it began 1970-01-01 00:00:00")

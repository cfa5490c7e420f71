"""The page names the nodes, and says nothing untrue of a standby, a shutdown or a cable."""

import re

import pytest

from opensvc_hb.cli.hbmgr.text import shown_links
from opensvc_hb.core.model.events import StandbyGiven, StopKind
from opensvc_hb.core.model.standby import Stage, StandbyOrder
from opensvc_hb.core.model.states import ActionVerb, Verb
from opensvc_hb.daemon.verdict.paths import with_path_names
from opensvc_hb.node.finding.briefs.choice import BRIEFS
from opensvc_hb.node.finding.record import WARNING, Finding, filled
from tests.web_cluster import WebCluster


@pytest.fixture
def cluster():
    return WebCluster(["web"])


def words(cluster, node):
    return " ".join(re.sub(r"<[^>]*>", " ", cluster.page(node).partition('id="page"')[2]).split())


def test_page_names_the_nodes_after_a_failed_switch(cluster):
    cluster.world.faults.failing.add(("n2", "web", ActionVerb.START))
    cluster.world.command("n1", "web", Verb.SWITCH)
    cluster.world.run(10)
    for node in ("n1", "n2"):
        assert "failed to start on n2" in words(cluster, node)
        assert not re.findall(r"\b(?:here|there|this node)\b", words(cluster, node))


def test_no_short_form_says_here_or_there():
    assert not [part for brief in BRIEFS.values() for part in brief if re.search(r"\bt?here\b", part)]


def test_standby_is_the_headline_with_a_local_time_and_the_words_of_its_author(cluster):
    order = StandbyOrder(
        "n2", 0, Stage.ENTERING, who="eve", wall="2026-06-19T01:02:03.456Z", reason="fan here"
    )
    cluster.world.post("n2", StandbyGiven(cluster.world.timeline.next_id(), order))
    cluster.world.run(5)
    assert "<h1>n2 is in maintenance mode</h1>" in cluster.page("n1")
    assert re.search(r"by eve since 2026-06-1\d \d\d:\d\d:03 \S+: fan here", words(cluster, "n1"))


def test_node_that_was_shut_down_is_not_called_silent(cluster):
    cluster.world.stop("n2", StopKind.LEAVE)
    cluster.world.run(30)
    assert "<h1>n2 is shut down cleanly</h1>" in cluster.page("n1")
    assert "silent" not in words(cluster, "n1")


@pytest.mark.parametrize(("arrives", "shown"), [("UP", "ONE-WAY"), ("DOWN", "DOWN")])
def test_link_is_one_way_only_if_the_other_way_works(arrives, shown):
    sender = {"device": "eth1", "role": "sender", "status": "ONE-WAY"}
    assert shown_links([sender, {**sender, "role": "listener", "status": arrives}])[0]["status"] == shown


def test_alarm_of_two_cables_names_the_path_that_is_left(cluster):
    config = cluster.world.hosts["n1"].config
    networks = ", ".join(link.id for link in config.links_from("n2") if not link.type.is_disk)
    finding = with_path_names(Finding.of("link-down", WARNING, subject=networks, peer="n2"), config)
    assert filled(BRIEFS["link-down"].follows, finding.facts).endswith("only over the heartbeat disk.")


def test_optional_part_needs_all_of_its_values():
    facts = {"count": "2", "kind": "database", "database": ""}
    assert filled(BRIEFS["copy-conflict"].follows, facts) == "Files that the service lacks: 2."

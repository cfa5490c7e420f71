"""Networks only, and an etcd on a third machine: the lease is the same as on a shared disk."""

import shutil

import pytest

from tests.etcd_bed import Etcd, folder_in_memory
from tests.evidence import LABS
from tests.lab.lease_scene import (
    alarms,
    assert_handed_over,
    decisions,
    now,
    places,
    ready,
    the_decision,
    wait_for_takeover,
    wait_until_both_agree,
)
from tests.lab.vote_lab import VOTE_NUMBER, WAY, VoteLab

pytestmark = pytest.mark.lab

TIMEOUT_S = 4.0


@pytest.fixture
def lab(workdir, needs_root, request):
    """Two nodes and an etcd, booted, nothing configured."""
    with VoteLab(workdir) as made:
        request.node.stash[LABS] = made
        yield made


def hears_all(node):
    """Tell whether the node hears the other one on every link, etcd too."""
    return all(link["status"] == "UP" for link in node.status()["links"])


def test_service_runs_on_the_node_that_still_reaches_etcd_after_split(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    lab.wait(lambda: hears_all(n1) and hears_all(n2), "every link brings beats")
    assert f"the lease on {lab.etcd.url}" in n1.hbmgr("check", "--all").out
    lab.cut_between()
    lab.hold(lambda: places(lab) == ["n1"], 1.5 * TIMEOUT_S, "web stays")
    begun_at = now()
    lab.cut("n1", WAY)
    done_at = now()
    wait_for_takeover(lab, TIMEOUT_S)
    assert_handed_over(lab, TIMEOUT_S, begun_at, done_at)
    assert "-> STARTING" in the_decision(n2, "U12")["text"]
    lab.heal_all()
    wait_until_both_agree(lab)
    assert len(lab.spans("web")) == 2


@pytest.mark.nightly
def test_etcd_failure_stops_service_only_when_peer_is_also_dead(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    lab.wait(lambda: hears_all(n1) and hears_all(n2), "every link brings beats")
    lab.hang()
    lab.wait(lambda: not hears_all(n2), "n2 reports the silent etcd")
    lab.hold(lambda: places(lab) == ["n1"], TIMEOUT_S, "web stays")
    for node in lab.nodes:
        assert decisions(node, "L1") == decisions(node, "U12") == []
        assert [text for text in alarms(node) if "eth1" in text or "eth2" in text] == []
    lab.go_on()
    lab.wait(lambda: hears_all(n1) and hears_all(n2), "etcd is back")
    n1.kill()
    wait_for_takeover(lab, TIMEOUT_S + 10)
    lab.etcd.stop()
    lab.wait(lambda: places(lab) == [], "nobody answers n2: it cannot know that n1 is dead")
    assert "lease" in the_decision(n2, "L1")["inputs"]
    n2.hbmgr("confirm-dead", "n1", "--reason", "its power is cut").check()
    lab.wait(lambda: places(lab) == ["n2"], "an operator knows")
    assert lab.overlaps() == []


@pytest.mark.nightly
def test_node_connected_to_different_etcd_than_its_peer_gets_no_lease(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    lab.wait(lambda: hears_all(n1) and hears_all(n2), "every link brings beats")
    host = lab.switch.address(VOTE_NUMBER, WAY)
    n1.run(["ip", "address", "add", f"{host}/32", "dev", "lo"]).check()
    network = ["nsenter", f"--net=/proc/{n1.machine.pid}/ns/net"]
    other = Etcd(folder_in_memory(), host, ports=(2379, 2380), before=network).start()
    try:
        links_text = lambda: " ".join(n1.hbmgr("links").out.split())  # noqa: E731
        lab.wait(lambda: "the other node does not write to it" in links_text(), "n1 writes there")
        assert places(lab) == ["n1"]
        begun_at = now()
        lab.cut_between()
        done_at = now()
        wait_for_takeover(lab, TIMEOUT_S)
        assert_handed_over(lab, TIMEOUT_S, begun_at, done_at)
    finally:
        other.stop()
        shutil.rmtree(other.folder)

"""Both nodes boot at once: the service is started once, on its primary. LAB_ROUNDS says how often."""

import os

import pytest

from tests.lab.lease_scene import now, ready

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]

ROUNDS = int(os.environ.get("LAB_ROUNDS", "8"))
TIMEOUT_S = 1.0
WAIT_S = 4.0


@pytest.mark.nightly
def test_nodes_that_boot_together_start_a_service_once(lab):
    ready(lab, TIMEOUT_S)
    started_on = []
    for _round in range(ROUNDS):
        for node in lab.nodes:
            node.kill()
        before = len(lab.spans("web"))
        for node in lab.nodes:
            lab.boot(node.name)
        lab.start_daemons()
        lab.wait(lambda: lab.living("web"), "web lives somewhere")
        place = lab.living("web")[0].node
        lab.wait_state(place, "web", "STARTED")
        lab.wait_state(lab.peer_of(place).name, "web", "STOPPED")
        lab.wait(lambda place=place: lab.peer_of(place).states("web")[place] == "STARTED", "both agree")
        assert len(lab.spans("web")) == before + 1
        started_on.append(place)
    assert lab.overlaps() == []
    print("started on", started_on)
    assert started_on.count("n1") == ROUNDS, f"at a clean boot the primary should win: {started_on}"


def test_a_node_that_boots_alone_waits_for_its_peer_and_then_starts(lab):
    ready(lab, TIMEOUT_S, wait_for_peer_s=WAIT_S, more="lease = no\n")
    for node in lab.nodes:
        node.kill()
    lab.boot("n2")
    begun_at = now()
    lab.node("n2").start_daemon()
    lab.wait_state("n2", "web", "STARTED")
    [span] = lab.living("web")
    assert span.node == "n2"
    assert span.began - begun_at > WAIT_S, "n2 waits"

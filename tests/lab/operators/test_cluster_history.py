"""The daemons exchange their journals: every node tells the same history, without ssh."""

import pytest

from tests.lab.lab import Lab
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready

pytestmark = pytest.mark.lab


def boot_and_join(lab: Lab, name: str, services):
    lab.boot(name)
    lab.node(name).start_daemon()
    for service in services:
        for node in lab.nodes:
            lab.wait_states(node, service, {name: "STOPPED", lab.peer_of(name).name: "STARTED"})


@pytest.mark.nightly
def test_explain_command_merges_journals_of_both_nodes_once_peer_is_back(lab: Lab):
    n1, n2 = lab.nodes
    ready(lab, 2.0)
    n1.kill()
    lab.wait_state("n2", "web", "STARTED")

    def story(node):
        return node.hbmgr("events", "web", "--explain", "--format", "json").check().json()

    alone = story(n2)
    assert (alone["from"], alone["to"], alone["takeover"], alone["state"]) == ("n1", "n2", True, "STARTED")
    assert alone["order"] == ["n1 is not heard: its last entries join the story when it is back"]
    assert {step["node"] for step in alone["steps"]} == {"n2"}

    boot_and_join(lab, "n1", ["web"])
    for node, peer in ((n1, n2), (n2, n1)):
        copy, last = node.root / f"var/log/opensvc/hb.{peer.name}.journal", peer.events("web")[-1]
        lab.wait(lambda copy=copy, last=last: copy.exists() and last["wall"] in copy.read_text(), "a copy")
        explained = story(node)
        assert explained["steps"][-1]["text"].startswith("daemon started"), explained
        assert explained["steps"][-1]["node"] == "n1"
        assert explained["away_s"] == pytest.approx(alone["away_s"], abs=0.11)
    assert explained["order"] == [], "both have the clock of this machine"
    month = n2.hbmgr("report", "--format", "json").check().json()
    assert [run["node"] for run in month["services"]["web"]["runs"]] == ["n1", "n2"]
    assert {deed["node"] for deed in month["deeds"]} == {"n1", "n2"}


def facts_on(node):
    """The causes, events and orders of a node's report, without their times."""
    report = node.hbmgr("report", "--format", "json").check().json()
    causes = {
        name: [outage["why"] for outage in each["outages"]] for name, each in report["services"].items()
    }
    events = [
        {name: outage["source"] for name, outage in event.items()} for event in report["unplanned_events"]
    ]
    return causes, events, sorted((deed["node"], deed["what"], deed["why"]) for deed in report["deeds"])


@pytest.mark.nightly
def test_outage_statistics_count_power_cuts_but_not_drills_or_reboots_as_unplanned(lab: Lab):
    n1, n2 = lab.nodes
    services = ["db", "web"]
    lab.configure(3.0, map(ProbeService, services))
    lab.start_daemons()
    for service in services:
        lab.hand_over(service)
    n1.hbmgr("drill", "web", "--yes").check()
    n2.hbmgr("drill", "db", "--yes").check()

    n1.hbmgr("leave").check()
    for service in services:
        lab.wait_state("n2", service, "STARTED")
    assert facts_on(n2)[1] == [], "the reboot is planned, also while n1 is off"
    n1.kill()
    boot_and_join(lab, "n1", services)

    for lost, survivor in ((n2, n1), (n1, n2)):
        lost.kill()
        for service in services:
            lab.wait_state(survivor.name, service, "STARTED")
        boot_and_join(lab, lost.name, services)

    lab.wait(lambda: facts_on(n1) == facts_on(n2), "both nodes report the same facts")
    causes, events, _orders = facts_on(n1)
    assert events == [{"db": "n1", "web": "n1"}, {"db": "n2", "web": "n2"}]
    for service in services:
        assert [why.endswith("hbmgr drill") for why in causes[service][:2]] == [True, True], causes
        assert causes[service][2:] == ["n1 leaves", "n2 was silent: taken over", "n1 was silent: taken over"]

"""What hbmgr prints: compared word for word, and never wider than 80 columns."""

import re
from dataclasses import replace
from datetime import timedelta, timezone
from pathlib import Path

import pytest

from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.check.guard_test import result_lines
from opensvc_hb.cli.hbmgr.check.guards import GuardResult, GuardStep, GuardVerdict
from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.cli.hbmgr.history.events import events_text
from opensvc_hb.cli.hbmgr.history.lines import history_lines
from opensvc_hb.cli.hbmgr.status.live import live_lines
from opensvc_hb.cli.hbmgr.status.overview import status_text
from opensvc_hb.cli.hbmgr.status.service_page import service_page
from opensvc_hb.cli.hbmgr.text import links_text, services_lines
from opensvc_hb.core.model.config import Config, Link, LinkType, Policies, Service
from opensvc_hb.core.model.node_state import Lease, Liveness
from opensvc_hb.core.model.states import ActionVerb, Verb
from opensvc_hb.core.reporting.history import Cause, History, Moment, Outage, Start
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.control.documents import instance_document, status_document
from opensvc_hb.daemon.control.heartbeat_status import heartbeat_status
from opensvc_hb.daemon.journal.writer import JournalRecord
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.manager import LinkCounters
from opensvc_hb.links.wire.codec import RejectReason
from opensvc_hb.node.finding.edge import finding_of_error_line
from opensvc_hb.node.finding.record import Finding, Severity
from opensvc_hb.parsing.printable import duration_text
from opensvc_hb.sim.cluster.world import World
from tests.verdict_builders import evidence_of

GOLDEN = Path(__file__).parent / "hbmgr"
NODES = ("deb1.opensvc.com", "deb2.opensvc.com")


def config(node):
    links = (
        Link(NODES[0], LinkType.NET, "eth1", "239.131.50.10", 5010, 10.0, 1),
        Link(NODES[0], LinkType.DIO, "/dev/mapper/disk.hb.0", "0", 0, 10.0, 2),
        Link(NODES[1], LinkType.NET, "eth1", "239.131.50.12", 5012, 10.0, 3),
        Link(NODES[1], LinkType.DIO, "/dev/mapper/disk.hb.0", "10", 0, 10.0, 4),
    )
    services = {n: Service(n, f"{n}.opensvc.com", NODES) for n in ("registry", "busybox")}
    return Config(node, NODES, links, services, Policies(), b"12345678")


def counters(world, node):
    host = world.hosts[node]
    found = {}
    for link in host.config.links:
        role = LinkRole.SENDER if link.node == node else LinkRole.LISTENER
        found[link.id] = LinkCounters(link.id, role, sent=41, received=40, last_at=world.now - 0.25)
    return found


NOTHING = DaemonProblems()
ZONE = timezone(timedelta(hours=2))


def page(world, node, notices=NOTHING):
    core = world.hosts[node].core
    return status_document(core, counters(world, node), notices, world.now, evidence_of(world, node))


@pytest.fixture
def world():
    world = World((config(NODES[0]), config(NODES[1])))
    for node in NODES:
        world.boot(node)
    world.run(3)
    for service in ("registry", "busybox"):
        world.command(NODES[0], service, Verb.UNFREEZE)
        world.run(2)
    world.command(NODES[1], "registry", Verb.UNFREEZE)
    world.run(3)
    return world


@pytest.fixture
def check(golden):
    def compare(name, text):
        golden(GOLDEN / name, text)
        assert max(map(len, text.splitlines())) <= 80

    return compare


def test_status_page_of_healthy_cluster_matches_golden_file(world, check):
    check("status.txt", status_text(page(world, NODES[0]), shows_all=True))


def test_status_of_healthy_cluster_shows_only_verdict_services_and_one_summary_line(world, check):
    world.command(NODES[1], "busybox", Verb.UNFREEZE)
    world.run(2)
    check("status-short.txt", status_text(page(world, NODES[0])))


def test_short_status_page_still_shows_warnings_and_missing_split_brain_protection(world):
    world.command(NODES[0], "registry", Verb.SWITCH)
    world.run(5)
    core = world.hosts[NODES[0]].core
    evidence = evidence_of(world, NODES[0])
    doubt = Finding("undeclared-use", Severity.UNKNOWN, quoted="/srv stays here", node=NODES[0])
    evidence.checked[NODES[0], "busybox.opensvc.com"] = [doubt]
    text = status_text(status_document(core, counters(world, NODES[0]), NOTHING, world.now, evidence))
    assert "--all" in text
    assert "not on its first node" in text
    assert text.count("note  busybox: /srv stays here") == 1
    bare = replace(core, config=replace(core.config, links=core.config.links[::2]))
    assert "note  no guard" in status_text(
        status_document(bare, counters(world, NODES[0]), NOTHING, world.now)
    )


def test_hbmgr_without_arguments_names_the_first_step_only_on_a_new_node(
    capsys, check, tmp_path, monkeypatch
):
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    assert run([]) == 2
    on_new_node = capsys.readouterr().out
    check("help-short.txt", on_new_node)
    (tmp_path / "etc/opensvc/hb").mkdir(parents=True)
    (tmp_path / "etc/opensvc/hb/nodes").write_text("n1\nn2\n")
    assert run([]) == 2
    assert capsys.readouterr().out.splitlines() == on_new_node.splitlines()[:-1]


def test_the_status_page_puts_alarms_first(world, check):
    world.kill(NODES[0])
    world.faults.failing.add((NODES[1], "registry", ActionVerb.START))
    world.run(20)
    notices = DaemonProblems(
        store="no space",
        store_damage="no copy can be read",
        services=[finding_of_error_line("web.env:3: app#1.start: 'x' is not an integer")],
    )
    check("status-alarms.txt", status_text(page(world, NODES[1], notices)))


def test_status_page_shows_count_and_reason_of_rejected_heartbeats_on_silent_link(world):
    world.kill(NODES[1])
    world.run(20)
    document = page(world, NODES[0])
    link = next(one for one in document["links"] if one["role"] == "listener")
    link["rejected"] = {"unknown key": 12}
    lines = status_text(document, shows_all=True).splitlines()
    assert lines.count("        heartbeats arrive and are rejected: 12 (unknown key)") == 1
    link["rejected"] = {RejectReason.NAME_QUERY.value: 10}
    assert "rejected" not in status_text(document, shows_all=True), (
        "it has booted once, and is dead: nothing arrives"
    )


def test_status_page_shows_who_froze_a_service_and_why(world, check):
    world.command(NODES[0], "registry", Verb.FREEZE_START, reason="kernel upgrade")
    world.run(1)
    check("status-frozen.txt", status_text(page(world, NODES[0])))


def test_status_page_on_both_nodes_shows_who_turned_a_service_off_and_why(world, check):
    world.command(NODES[1], "registry", Verb.OFF, reason="its disk is moved")
    world.run(2)
    check("status-off.txt", status_text(page(world, NODES[0])))
    peer = world.hosts[NODES[1]].core
    document_of_peer = instance_document(peer, peer.instances["registry"], heartbeat_status(peer, "registry"))
    assert (document_of_peer["wish"]["word"], document_of_peer["wish"]["why"]) == ("off", "its disk is moved")


@pytest.mark.parametrize(
    ("lease", "words"),
    [
        (Lease(None), "lease  none yet: no other node has answered"),
        (
            Lease(1.0, 0.5, "it ran", is_expired=True),
            "lease  expired: it is renewed only after the services here",
        ),
        (Lease(9e9, 0.5, "n2 answered"), ", last renewed: n2 answered\n"),
    ],
)
def test_status_page_shows_remaining_lease_time_or_why_there_is_no_lease(world, lease, words):
    core = replace(world.hosts[NODES[0]].core, lease=lease)
    assert words in status_text(status_document(core, {}, NOTHING, world.now), shows_all=True)


def test_service_status_warns_of_split_brain_risk_only_where_it_applies(world):
    core = world.hosts[NODES[0]].core
    instance = core.instances["registry"]
    assert heartbeat_status(core, instance.service).notes == []
    bare = replace(core, config=replace(core.config, links=core.config.links[::2]))
    assert heartbeat_status(bare, instance.service).notes == [
        "no guard: a split brain is possible, see hbmgr status"
    ]
    silent = replace(core.peers[NODES[1]], liveness=Liveness.UNKNOWN)
    (note,) = heartbeat_status(replace(core, peers={NODES[1]: silent}), instance.service).notes
    assert note == f"without {NODES[1]}, this node ends its services if /dev/mapper/disk.hb.0 fails"


def test_link_listing_has_one_line_per_link_in_order_of_config_file(world, check):
    text = links_text(page(world, NODES[0])["links"])
    assert [line.split()[0] for line in text.splitlines() if not line.startswith(" ")] == [
        "net",
        "dio",
        "net",
        "dio",
    ]
    check("links.txt", text)


def test_status_prints_the_word_down_only_for_link_that_is_down(world):
    """`grep DOWN` finds what is broken, and nothing else."""
    assert "DOWN" not in status_text(page(world, NODES[0]))
    world.kill(NODES[1])
    world.run(15)
    lines = links_text(page(world, NODES[0])["links"]).splitlines()
    assert ["DOWN" in line for line in lines if not line.startswith(" ")] == [False, False, True, True]


def test_coloured_status_output_has_same_text_as_plain_output(world):
    plain = status_text(page(world, NODES[0]))
    coloured = status_text(page(world, NODES[0]), colours=True)
    assert "\033[32mSTARTED" in coloured
    assert re.sub(r"\033\[\d+m", "", coloured) == plain


def test_event_listing_shows_rule_reason_and_inputs_of_each_decision(check):
    entries = [
        JournalRecord(
            at_s=12.0,
            wall="2026-06-19T09:32:07.123Z",
            node="deb2.opensvc.com",
            service="registry",
            kind="state",
            rule="U8",
            text="STOPPED -> STARTING",
            reason="the peer is silent on every link for the timeout: take over",
            inputs=(("epoch", "4"), ("last heartbeat net:eth1:239.131.50.10:5010", "10.0 s")),
        )
    ]
    check("events.txt", events_text(entries, ZONE))


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(None, "never"), (0.31, "0.3 s"), (99, "99.0 s"), (600, "10 min"), (7200, "2 h"), (864000, "10 d")],
)
def test_duration_is_printed_in_the_largest_unit_that_fits(seconds, text):
    assert duration_text(seconds) == text


ORIGIN = {
    "since": "2026-06-19T01:12:09.300Z",
    "source": NODES[1],
    "is_lost": True,
    "rule": "U12",
    "why": "the peer is silent on every link for the timeout and its lease has run out: take over",
}


def test_status_after_takeover_shows_time_previous_node_and_reason(world, check):
    document = page(world, NODES[0])
    document["services"]["registry"]["instances"][NODES[0]]["origin"] = ORIGIN
    check("status-origin.txt", status_text(document, zone=ZONE, shows_all=True))


def record(wall, text, reason="", rule=""):
    """An entry of the journal about the service."""
    return JournalRecord(12.0, wall, NODES[0], "registry", "state", rule, text, reason)


def test_status_page_of_one_service_shows_its_alarms_resources_and_recent_changes(world, check):
    document = page(world, NODES[0])
    document["services"] = {"registry": document["services"]["registry"]}
    document["other_alarms"] = 1
    document["services"]["registry"]["instances"][NODES[0]].update(origin=ORIGIN, since_s=60.0)
    resources = {
        "fs#1": {"status": "up", "label": "/dev/mapper/web@/srv/web", "log": ""},
        "app#1": {"status": "warn", "label": "launcher", "log": "warn: check reports errors (2)\n"},
    }
    kept = {"registry.opensvc.com": {"age_s": 12.0, "status": {"resources": resources}}}
    gone, back = (Moment(at_s, at_s, at_s) for at_s in (1781831518.0, 1781831529.3))
    outage = Outage(
        gone, back, NODES[1], NODES[0], Cause(f"{NODES[1]} was silent"), Start(taken_from=NODES[1])
    )
    events = {"registry": history_lines(History("registry", (), (outage,)), 5, ZONE)}
    check("status-service.txt", service_page(document, kept, events, zone=ZONE))


def test_status_page_says_that_its_resources_are_older_than_the_state(world):
    kept = {"registry.opensvc.com": {"age_s": 3600.0, "status": {"resources": {}}}}
    assert " ago, before it became STARTED\n" in service_page(page(world, NODES[0]), kept, {})


def test_live_status_view_is_cut_to_terminal_height(world, check):
    world.kill(NODES[1])
    world.run(20)
    document = page(world, NODES[0])
    for rows in (40, 24, 12, 5, 1):
        assert len(live_lines(document, rows)) <= rows
    check("status-watch.txt", "\n".join(live_lines(document, 12)) + "\n")
    assert live_lines(document, 5)[-1].endswith(" more lines: hbmgr status --all")


def test_guard_test_command_prints_each_split_brain_protection_check_with_its_remedy(check):
    found = [
        (
            GuardStep("lease", "lease, dio /dev/mapper/disk.hb.0", lambda: None, 5.0),
            GuardResult(
                GuardVerdict.PASSES, "the heartbeat areas of all nodes were read; deb1 wrote 0.4 s ago"
            ),
            0.012,
        ),
        (
            GuardStep("device", "fence#deb2 (fence_ipmilan)", lambda: None, 60.0),
            GuardResult(
                GuardVerdict.FAILS,
                "/usr/sbin/fence_ipmilan did not answer within 60 s",
                ("see /etc/opensvc/hb/hb.conf:4", "hbmgr fence test deb2.opensvc.com"),
            ),
            60.2,
        ),
        (
            GuardStep("disks", "disks of registry", lambda: None, 10.0),
            GuardResult(
                GuardVerdict.PASSES, "/dev/sdc is reserved by deb1.opensvc.com (key 0x6f68407fdd643bcb)"
            ),
            0.3,
        ),
        (
            GuardStep("watchdog", "watchdog", lambda: None),
            GuardResult(GuardVerdict.ABSENT, "see watchdog in docs/1-plan/how-it-works.md"),
            0.0,
        ),
    ]
    check("guard-test.txt", "\n".join(line for one in found for line in result_lines(*one)) + "\n")


def test_help_groups_commands_by_purpose(check):
    parser = make_parser()
    check("help.txt", parser.format_help())


def test_status_of_large_cluster_shows_active_and_next_node_of_each_service():
    names = [f"node{number}" for number in range(1, 7)]

    def service(has_it, nodes, **why):
        states = {node: {"state": "STARTED" if node == has_it else "STOPPED"} for node in nodes}
        rule = {"id": "S4", "sentence": "the peer is alive and has it"}
        readiness = {node: {"cause": why.get(node, "")} for node in nodes if node != has_it}
        return {"instances": states, "nodes": nodes, "rule": rule, "readiness": readiness}

    frozen = "it is frozen on node3"
    services = {"shop": service("node2", names, node3=frozen), "web": service("node1", names[:2])}
    assert services_lines({"node": "node1", "services": services}) == [
        "services",
        "shop      node2 STARTED, node3 STOPPED, node4 STOPPED, node5 STOPPED,",
        "          node6 STOPPED, node1 STOPPED",
        "    the peer is alive and has it",
        "    next: node4, node5, node6, node1; not node3: it is frozen on node3",
        "web       node1 STARTED, node2 STOPPED",
        "    the peer is alive and has it",
    ]
    services = {"shop": service("node2", names[:5])}
    assert services_lines({"node": "node1", "services": services}, with_details=False) == [
        "services  node1         node2         node3         node4         node5",
        "shop      STOPPED       STARTED       STOPPED       STOPPED       STOPPED",
    ]

"""The screens of a bad night: one cause is one entry, and the worst is first."""

import json
import re
from argparse import Namespace
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import replace
from io import StringIO
from pathlib import Path

import pytest

from opensvc_hb.cli.hbmgr.check.report import CheckReport
from opensvc_hb.cli.hbmgr.check.sources import remarks
from opensvc_hb.cli.hbmgr.commands.check import _show_check
from opensvc_hb.cli.hbmgr.status.overview import status_text
from opensvc_hb.cli.hbmgr.web.page import status_page
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.core.reporting.history import Cause, History, Moment, Outage, Start
from opensvc_hb.daemon.advice.failure_forecast import forecast
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.verdict.cluster import make_report
from opensvc_hb.daemon.verdict.records import Evidence, decode_report, encode_report
from opensvc_hb.node.finding.checks import check_finding
from opensvc_hb.node.finding.encoding import decode_status
from opensvc_hb.node.finding.record import ERROR, WARNING
from opensvc_hb.node.findings import entries_of
from tests.golden.running_cluster import LINKS, running, status_on
from tests.verdict_builders import evidence_of

GOLDEN = Path(__file__).parent / "hbmgr"
EIGHT = ("cache", "db", "dns", "files", "mail", "proxy", "web", "wiki")


def found_on(node, name, subject, reason, fix="", severity=ERROR):
    finding = check_finding(name, subject, severity, reason, fix, place=f"/etc/opensvc/{name}.env:6")
    return finding._replace(node=node)


@pytest.fixture
def screen(golden):
    def compare(name, text):
        golden(GOLDEN / name, text)
        assert len(text.splitlines()) < 24
        assert max(map(len, text.splitlines())) <= 80

    return compare


def test_dead_node_with_eight_services_fits_one_screen(screen):
    world = running(EIGHT)
    world.kill("n1")
    world.run(12)
    status = status_on(world, "n2")
    text = status_text(status)
    screen("status-dead-node.txt", text)
    *kept, last = status_text(status, height=8).splitlines()
    assert kept == text.splitlines()[:7]
    assert last.endswith("more lines: hbmgr status --all")


def test_service_that_is_down_is_the_first_line_and_the_first_entry(screen):
    world = running()
    world.faults.failing.add(("n2", "web", ActionVerb.START))
    world.kill("n1")
    world.run(12)
    screen("status-service-down.txt", status_text(status_on(world, "n2")))


def without_eth0(unplugged):
    """Return a cluster whose heartbeats pass only by the disk, and the evidence that n1 has."""
    world = running()
    for host in world.hosts.values():
        [peer] = host.core.peers.values()
        [link_id] = [link.id for link in LINKS[:2] if link.node == peer.node]
        links = {**peer.links, link_id: replace(peer.links[link_id], up=False, heard_at=0.0)}
        host.core = replace(host.core, peers={peer.node: replace(peer, links=links)})
    evidence = evidence_of(world, "n1")
    inputs = AlarmInput(world.hosts["n2"].core, world.now, DaemonProblems(unplugged=unplugged))
    sent = json.dumps(encode_report(make_report(inputs, Evidence())))
    evidence.reports["n2"] = decode_report("n2", json.loads(sent))
    for name in unplugged.get("eth0", ()):
        evidence.checked["n2", name] = [found_on("n2", name, "ip#1.ipdev", "interface eth0 has no link")]
    return world, evidence


def test_pulled_cable_is_one_entry_with_its_consequences(screen):
    world, evidence = without_eth0({"eth0": ["db", "web"]})
    status = status_on(world, "n1", evidence)
    screen("status-cable.txt", status_text(status))
    assert len(status["findings"]) == 6
    assert status_text(status, shows_all=True).count("ALARM") == 4


def test_pulled_cable_hides_no_other_fault():
    world, evidence = without_eth0({"eth0": ["web"]})
    evidence.checked["n2", "web"].append(found_on("n2", "web", "fs#1.dev", "is missing"))
    evidence.checked["n2", "db"] = [found_on("n2", "db", "ip#1.ipdev", "eth7 does not exist")]
    assert len(entries_of(status_on(world, "n1", evidence))) == 3


def test_dead_network_is_one_entry_that_blames_no_unused_interface():
    world, evidence = without_eth0({"eth5": []})
    [entry] = entries_of(status_on(world, "n1", evidence))
    assert entry.text.startswith("n2 is not heard on net:eth0")
    assert entry.effects == ["heartbeats on eth0 do not reach n2"]


def check_text(world, own, evidence=None, shows_all=False):
    status = status_on(world, "n2", evidence)
    own = [*remarks("moves", ["web has never moved: hbmgr drill web"]), *own]
    summary = "n2 with 4 links and 2 services"
    report = CheckReport(
        "n2", summary, own=own, forecast=forecast(world.hosts["n2"].config), verdict=status["verdict"]
    )
    report = report.with_daemon_findings(list(map(decode_status, status["findings"])))
    with redirect_stdout(StringIO()) as output, redirect_stderr(output):
        _show_check(Namespace(format="text", all=shows_all, quiet=False), report, "hbmgr check")
    return output.getvalue()


def test_check_names_healthy_services_only_with_all(golden):
    world = running()
    golden(GOLDEN / "check.txt", check_text(world, []))
    golden(GOLDEN / "check-all.txt", check_text(world, [], shows_all=True))


def test_check_shows_each_fault_once_and_errors_first(golden):
    world = running()
    warning = found_on("n2", "db", "fs#1.post_stop", "/opt/report does not exist", severity=WARNING)
    error = found_on("n2", "web", "app#1.script", "/opt/web is not executable", "chmod +x /opt/web")
    evidence = evidence_of(world, "n2")
    evidence.checked["n1", "db"] = [warning._replace(node="n1")]
    evidence.checked["n2", "db"] = [warning]
    evidence.checked["n2", "web"] = [error]
    golden(GOLDEN / "check-to-mend.txt", check_text(world, [warning, error], evidence))


def test_page_calls_a_move_a_failure_only_while_the_service_is_down(golden):
    status = status_on(running(), "n2")
    takeover = Outage(
        Moment(0, 0, 0), Moment(6, 6, 6), "n1", "n2", Cause("n1 was silent"), Start(taken_from="n1")
    )
    restart = takeover._replace(target="n1", cause=Cause("app#1 is down"), start=Start())
    items = []
    for outage in (takeover, restart, takeover._replace(end=None, start=Start())):
        page = status_page(status, {}, {"web": History("web", (), (outage,))}, 60.0)
        item = re.findall("<li .*?</li>", page)[-1]
        items.append(re.sub(r"\d\d:\d\d", "TIME", item))
    golden(GOLDEN / "page-moves.txt", "\n".join(items) + "\n")

"""Each finding that lasts is notified once, and its end once, when that end is known."""

from pathlib import Path

import pytest

from opensvc_hb.daemon.notifications.changes import NOTHING_INHERITED, FindingChanges
from opensvc_hb.daemon.notifications.events import ALARM, ALARM_OVER_EVENT, finding_event, summary_of
from opensvc_hb.daemon.notifications.notified_file import NotifiedFile
from opensvc_hb.daemon.notifications.selection import Sight
from opensvc_hb.daemon.verdict.records import Evidence
from opensvc_hb.node.finding.encoding import encode_status
from opensvc_hb.node.finding.record import ERROR, WARNING, Finding, Severity
from opensvc_hb.node.paths import Root

MAIL = Path("/mail")
EXAMINED = {("n1", "web"): [], ("n2", "web"): []}
COMPLETE = Evidence(checked=EXAMINED, compared=EXAMINED)
LINK = Finding("link-down", WARNING, subject="net", facts={"peer": "n1"}, node="n2", quoted="link")
UNLIKE = Finding("node-unlike", Severity.UNKNOWN, "web", "n2", node="n2", quoted="unlike")
UNPROTECTED = Finding("not-protected", WARNING, "web", quoted="unprotected")
UNKNOWN = Finding("protection-unknown", Severity.UNKNOWN, "web", quoted="unknown")
DOWN = Finding("service-down", ERROR, "web", quoted="down")
CANNOT_START = Finding("cannot-start", ERROR, "web", node="n2", quoted="no program")


def sight(*findings, liveness="alive", protection="protected", active="n1", evidence=COMPLETE):
    instances = {node: {"state": "STARTED" if node == active else "STOPPED"} for node in ("n1", "n2")}
    service = {"service": "web", "nodes": ["n1", "n2"], "protection": protection, "instances": instances}
    status = {
        "node": "n2",
        "alarms": [],
        "findings": [encode_status(finding) for finding in findings],
        "peers": {"n1": {"liveness": liveness}},
        "services": {"web": service},
    }
    return Sight(status, evidence)


class Notifier:
    """The notifications of n2."""

    def __init__(self, inherited=NOTHING_INHERITED):
        self.changes = FindingChanges("n2", inherited)
        self.now = 0.0

    def sees(self, *findings, checks=20, **circumstances):
        """Return what is sent in some checks, ten seconds apart."""
        sent = []
        for _ in range(checks):
            self.now += 10
            changes = self.changes.update(sight(*findings, **circumstances), self.now)
            sent += [finding.cause for finding in changes.raised]
            sent += [f"over: {finding.cause}" for finding in changes.ended]
        return sent


@pytest.mark.parametrize("finding", [UNLIKE, UNPROTECTED, UNKNOWN, DOWN, CANNOT_START])
def test_lasting_finding_and_its_end_are_sent_once_whatever_else_is_wrong(finding):
    n2 = Notifier()
    assert n2.sees(LINK) == ["link"]
    assert n2.sees(LINK, finding) == [finding.cause]
    assert n2.sees(LINK, checks=1) == []
    assert n2.sees(LINK, finding._replace(quoted="other words")) == []
    assert n2.sees(LINK) == [f"over: {finding.cause}"]


@pytest.mark.parametrize(("finding", "checks"), [(LINK, 1), (UNLIKE, 2), (DOWN, 3), (UNKNOWN, 12)])
def test_passing_finding_is_not_sent(finding, checks):
    n2 = Notifier()
    assert n2.sees(finding, checks=checks) + n2.sees() == []


@pytest.mark.parametrize(
    ("finding", "blindness"),
    [
        (LINK, {"liveness": "silent"}),
        (UNLIKE, {"evidence": Evidence()}),
        (UNLIKE, {"active": ""}),
        (CANNOT_START, {"evidence": Evidence()}),
        (UNPROTECTED, {"protection": "unknown"}),
        (UNPROTECTED, {"protection": "down"}),
        (DOWN, {"protection": "unknown", "active": ""}),
    ],
)
def test_finding_is_not_over_while_nobody_can_see_it(finding, blindness):
    n2 = Notifier()
    n2.sees(finding)
    assert n2.sees(**blindness) + n2.sees(finding) + n2.sees(**blindness) == []
    assert n2.sees() == [f"over: {finding.cause}"]


def test_difference_is_sent_by_one_node_even_after_a_move():
    found_by_n1 = UNLIKE._replace(node="n1", subject="n1")
    n2 = Notifier()
    assert n2.sees(UNLIKE, UNKNOWN) + n2.sees(found_by_n1, UNKNOWN, active="n2") == ["unlike"]
    assert n2.sees(active="n2") == ["over: unlike"]
    assert n2.sees(found_by_n1, active="n2") + n2.sees(UNLIKE) + n2.sees() == []


def test_check_that_explains_an_alarm_of_the_status_does_not_end_it():
    n2 = Notifier()
    assert n2.sees(CANNOT_START) + n2.sees(CANNOT_START._replace(subject="app#1.script")) == ["no program"]


def test_choices_and_alarms_of_a_peer_are_not_sent():
    standby = Finding("node-in-standby", Severity.CHOSEN, subject="n1", quoted="standby")
    assert Notifier().sees(standby, LINK._replace(node="n1")) == []


@pytest.mark.parametrize(("kind", "subject"), [("notify-fails", ""), ("source-late", "observer")])
def test_peer_reports_a_node_that_cannot_notify(kind, subject):
    findings = [Finding(kind, WARNING, subject=subject, node=node, quoted=node) for node in ("n1", "n2")]
    assert Notifier().sees(*findings) == ["n1"]


def test_event_of_a_doubt_is_a_warning():
    event = finding_event(ALARM, UNLIKE, sight().status, 1.0, "")
    assert (event["alarm"], event["severity"], event["text"]) == ("node-unlike", "warning", "web: unlike")


@pytest.mark.parametrize(("active", "sent"), [("", ["down"]), ("n1", [])])
def test_time_of_an_outage_begins_again_only_if_the_service_has_run(active, sent):
    n2 = Notifier()
    assert n2.sees(DOWN, checks=2, active="") + n2.sees(protection="unknown", active=active) == []
    assert n2.changes.due_in_s(n2.now) == float("inf")
    assert n2.sees(DOWN, checks=1, active="") == sent


@pytest.mark.parametrize(("active", "news"), [("n1", "; web runs again"), ("", "")])
def test_summary_says_that_a_service_runs_again(active, news):
    status = sight(active=active).status
    raised = finding_event(ALARM, UNPROTECTED, status, 1.0, "")
    ended = finding_event(ALARM_OVER_EVENT, DOWN, status, 1.0, "")
    assert summary_of([raised, ended])["text"] == f"warning: not-protected web{news}"
    assert summary_of([{**raised, "service": "long" * 20}, ended])["text"].endswith(news)


@pytest.mark.parametrize("kind", ["peer-lacks-service", "service-file-differs"])
def test_file_that_arrives_soon_is_not_notified(kind):
    finding = Finding(kind, ERROR, "web", "n1", node="n2", quoted="file")
    n2 = Notifier()
    assert n2.sees(finding, checks=2) + n2.sees() == []
    assert n2.sees(finding, checks=3) == ["file"]


def test_returned_spare_that_only_differs_ends_the_lack_of_protection():
    n2 = Notifier()
    n2.sees(UNPROTECTED)
    evidence = Evidence(checked=EXAMINED, compared={("n2", "web"): [UNLIKE]})
    assert n2.sees(UNLIKE, UNKNOWN, protection="unknown", evidence=evidence) == [
        "over: unprotected",
        "unlike",
    ]


@pytest.fixture
def root(tmp_path):
    root = Root(tmp_path)
    root.run.mkdir(parents=True)
    root.var.mkdir(parents=True)
    return root


def test_next_daemon_repeats_nothing_and_sends_the_ends(root):
    former = Notifier()
    former.sees(LINK, UNLIKE)
    NotifiedFile(root).hand_over(MAIL, former.changes.counted)
    n2 = Notifier(NotifiedFile(root).take(MAIL))
    assert n2.sees(checks=4) == []
    assert n2.sees(UNLIKE) == ["over: link"]
    assert not NotifiedFile(root).take(MAIL).is_delivered, "after a crash, all is sent again"
    NotifiedFile(root).hand_over(MAIL, former.changes.counted)
    assert not NotifiedFile(root).take(Path("/chat")).findings


def test_after_a_power_cut_lasting_findings_are_repeated_and_the_others_end(root):
    file = NotifiedFile(root)
    file.keep_open(MAIL, [LINK, UNLIKE])
    file.work()
    n2 = Notifier(NotifiedFile(root).take(MAIL))
    assert n2.sees(UNLIKE) + n2.sees() == ["unlike", "over: link", "over: unlike"]
    file.keep_open(MAIL, n2.changes.counted)
    file.work()
    assert not NotifiedFile(root).take(MAIL).findings

"""Which events are notified, and with which text; an alarm and its end are each notified once."""

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from opensvc_hb.cli.hbmgr.check.sources import missing_metrics_directory
from opensvc_hb.core.model.journal_entry import JournalRecord
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.alarms.daemon_itself import delivery_alarms
from opensvc_hb.daemon.configuration.self_check import notify_findings
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.daemon.incidents.messenger import Messenger
from opensvc_hb.daemon.journal.old_entries import facts_from_text
from opensvc_hb.daemon.notifications.changes import FindingChanges
from opensvc_hb.daemon.notifications.events import (
    ALARM,
    ALARM_OVER_EVENT,
    STATE_EVENT,
    TAKEOVER_EVENT,
    EventFilter,
    finding_event,
    summary_of,
)
from opensvc_hb.daemon.notifications.queue import NotificationQueue
from opensvc_hb.daemon.notifications.selection import Sight
from opensvc_hb.daemon.observer import Observer
from opensvc_hb.daemon.workers.file_writer import FileWriter
from opensvc_hb.node.finding.encoding import encode_alarm
from opensvc_hb.node.finding.record import ERROR, Finding
from opensvc_hb.node.paths import Root
from tests.chat_server import chat_server
from tests.unit.alarm_builders import findings_of_alarms
from tests.waiting import wait_for

EXAMPLES = Path(__file__).resolve().parents[4] / "conf.d/examples"
SILENT = (
    ("n1", "unknown"),
    ("n1 state", "STARTED"),
    ("last beat net", "10.2 s"),
    ("last beat dio", "10.0 s"),
)
HEARD = (("n1", "alive"), ("n1 state", "STOPPED"), ("last beat net", "0.2 s"))


def record(text, at_s=100.0, kind="state", inputs=HEARD, service="web"):
    reported = JournalRecord(
        at_s, "2014-06-12T08:01:02.123Z", "n2", service, kind, "U12", text, "why", inputs
    )
    return replace(reported, facts=facts_from_text(reported))


def notified(*records):
    happenings = EventFilter()
    found = [happenings.event_for(one, "web.example.com") for one in records]
    return [(e["event"], e["text"], e["peer"], e["away_s"]) for e in found if e is not None]


def test_takeover_is_notified_when_it_begins_and_with_outage_duration_when_done():
    records = [record("STOPPED -> STARTING", 100.0, inputs=SILENT), record("STARTING -> STARTED", 101.5)]
    assert notified(*records) == [
        (TAKEOVER_EVENT, "n2 takes web.example.com over from n1", "n1", None),
        (TAKEOVER_EVENT, "web.example.com runs on n2, taken over from n1, down for 11.5 s", "n1", 11.5),
    ]


def test_failed_takeover_is_notified_with_its_failure():
    records = [record("STOPPED -> STARTING", inputs=SILENT), record("STARTING -> START_FAILED", kind="alarm")]
    assert notified(*records)[1] == (
        TAKEOVER_EVENT,
        "n2 took web.example.com over from n1: START_FAILED",
        "n1",
        None,
    )


def test_ordinary_state_changes_are_not_notified_as_takeover():
    idle = (("n1", "unknown"), ("n1 state", "STOPPED"), ("last beat net", "10.0 s"))
    assert notified(
        record("STOPPED -> STARTING"),
        record("STARTING -> STARTED"),
        record("STOPPED -> STARTING", inputs=idle),
    ) == [
        (STATE_EVENT, "web.example.com on n2: STOPPED -> STARTING", "", None),
        (STATE_EVENT, "web.example.com on n2: STARTING -> STARTED", "", None),
        (STATE_EVENT, "web.example.com on n2: STOPPED -> STARTING", "", None),
    ]


def test_event_without_local_state_change_is_not_notified():
    assert (
        notified(
            record("n1: STOPPED -> STARTED", kind="peer state"),
            record("start done in 1.7 s", kind="action"),
            record("up -> down", kind="resources"),
            record("net from n1 is DOWN", kind="link", service=""),
        )
        == []
    )


def test_notification_text_is_one_line_whatever_a_script_printed():
    """The text may become the subject of a mail, and a script must not be able to add headers."""
    event = EventFilter().event_for(record("STARTING -> STARTED"), "web\nBcc: all@example.com")
    assert event["text"] == "web Bcc: all@example.com on n2: STARTING -> STARTED"


def alarm(text, service="", kind="peer-silent", subject="n1"):
    return encode_alarm(Finding(kind, ERROR, service, subject, quoted=text))


def announced(*rounds):
    """Return the events of several checks; each check is made twice, so that its alarms count."""
    tracker = FindingChanges("n2")
    events = []
    for alarms in rounds:
        document = status(*alarms)
        assert tracker.update(Sight(document), 1.0) == ([], [])
        changes = tracker.update(Sight(document), 3.0)
        events += [finding_event(ALARM, finding, document, 3.0, "") for finding in changes.raised]
        events += [finding_event(ALARM_OVER_EVENT, finding, document, 3.0, "") for finding in changes.ended]
    return events


def failed(rule):
    return alarm(rule, kind="resource-failed", subject=f"app#1 {rule}")


def test_program_that_keeps_dying_is_notified_twice_and_over_after_a_calm():
    tracker = FindingChanges("n2")
    counts = []
    rounds = [[failed("M4")], [failed("M8")], []] * 20
    for minute, alarms in (*enumerate(rounds), (75, [])):
        for second in (0, 2):
            changes = tracker.update(Sight(status(*alarms)), 60.0 * minute + second)
            counts += [ALARM] * len(changes.raised) + [ALARM_OVER_EVENT] * len(changes.ended)
    assert counts == [ALARM, ALARM_OVER_EVENT] * 2


def test_alarms_with_equal_text_but_other_id_or_subject_are_notified_separately():
    alarms = [alarm("x"), alarm("x", subject="n3"), alarm("x", kind="peer-dead")]
    assert [event["event"] for event in announced(alarms[:1], alarms)] == [ALARM] * 3


def test_two_alarms_on_same_subject_begin_and_end_separately():
    first, second = alarm("first"), alarm("second")
    events = announced([first], [second, first], [second], [])
    assert [event["text"] for event in events] == ["first", "second", "over: first", "over: second"]
    assert {(e["alarm"], e["subject"], e["severity"]) for e in events} == {("peer-silent", "n1", "error")}


def test_metrics_alarm_ends_when_metrics_file_is_no_longer_configured(tmp_path):
    metrics = FileWriter("metrics", tmp_path / "missing/opensvc_hb.prom", 0o644)
    metrics.start()
    metrics.offer(b"opensvc_hb_up 1")
    wait_for(lambda: metrics.problem, "the write fails")
    metrics.use(None)
    wait_for(lambda: not metrics.problem, "the alarm ends")
    metrics.close()


class Ear(NotificationQueue):
    """Keeps the events of the command."""

    def __init__(self):
        super().__init__(Path("/somewhere"), pytest.fail)
        self.heard = []

    def put(self, event):
        self.heard.append(event["text"])


def observer_in(folder, sight, ear, **times_s):
    root = Root(folder)
    return Observer(root, "n2", sight, ear, Messenger(root, pytest.fail, {}, pytest.fail), **times_s)


def status(*alarms):
    lease = None
    return {
        "node": "n2",
        "phase": "running",
        "running_for_s": 5.0,
        "alarms": list(alarms),
        "findings": findings_of_alarms("n2", alarms),
        "verdict": {"level": "error", "text": "alarms"},
        "peers": {},
        "lease": lease,
        "links": [],
        "services": {},
    }


def test_observer_thread_sends_alarm_notifications_and_writes_metrics(tmp_path):
    document = status(alarm("n1 is silent"), alarm("exit status 1", kind="notify-fails"))
    ear, folder = Ear(), tmp_path / "textfile"
    observer = observer_in(tmp_path, lambda: Sight(document), ear, settle_s=0.01)
    observer.use(Settings(notify=ear.command, metrics_directory=folder))
    metrics = observer.metrics
    metrics.start()
    observer.start()
    wait_for(lambda: ear.heard and metrics.problem, "it looks")
    assert ear.heard == ["n1 is silent"]
    assert "No such file or directory" in metrics.problem
    folder.mkdir()
    observer.check_soon()
    wait_for(lambda: not metrics.problem, "it writes")
    path = folder / "opensvc_hb.prom"
    assert "\nopensvc_hb_alarms 2\n" in path.read_text()
    assert path.stat().st_mode & 0o777 == 0o644, "node_exporter is not root"
    wait_for(lambda: list(folder.iterdir()) == [path], "no temporary file stays")
    metrics.use(None)
    wait_for(lambda: not path.exists(), "what nobody writes any more is gone, and raises no alert")
    metrics.close()
    observer.close()


def test_failed_notification_delivery_raises_alarm_with_remedy():
    reported = {
        "command": "/usr/local/bin/tell",
        "told": 3,
        "failed": 1,
        "dropped": 4,
        "problem": "exit status 7",
    }
    notices = DaemonProblems(notify=reported, metrics="/nowhere: No such file or directory")
    assert [alarm.line for alarm in delivery_alarms(AlarmInput(None, 0.0, notices))] == [
        "the command of notify fails, 5 events reached nobody: exit status 7: try it by hand: "
        "hbmgr notify test",
        "metrics are out of date: /nowhere: No such file or directory: fix metrics_directory in "
        "hb.conf, then: hbmgr reload",
    ]
    assert not list(
        delivery_alarms(AlarmInput(None, 0.0, DaemonProblems(notify={**reported, "problem": ""})))
    )


def notification_problems(settings):
    return [finding.line for finding in (*notify_findings(settings), *missing_metrics_directory(settings))]


def test_check_reports_missing_notify_command_and_metrics_directory(tmp_path):
    command, folder = tmp_path / "tell", tmp_path / "textfile"
    settings = Settings(notify=command, metrics_directory=folder)
    missing, nowhere = notification_problems(settings)
    assert missing.startswith(f"hb.conf: hb.notify: {command}: there is no such file")
    assert nowhere.startswith(f"hb.conf: hb.metrics_directory: {folder}: there is no such directory")
    command.write_text("#!/bin/sh\n")
    folder.mkdir()
    assert notification_problems(settings) == [
        f"hb.conf: hb.notify: {command} cannot be run: chmod +x {command}"
    ]
    command.chmod(0o755)
    assert notification_problems(settings) == notification_problems(Settings()) == []


EVENT = {"event": "takeover", "node": "n2", "text": 'n2 takes "web" over from n1'}


@pytest.mark.slow
def test_example_chat_script_posts_notification_text_as_json(tmp_path):
    text = (EXAMPLES / "notify-chat").read_text()
    script = tmp_path / "notify-chat"
    alarm = {**EVENT, "event": "alarm", "text": "<!channel> a & b"}
    with chat_server() as chat:
        address = f"http://127.0.0.1:{chat.server_port}/"
        script.write_text(text.replace("https://chat.example.com/hooks/your-own", address))
        for event in (EVENT, {**EVENT, "event": "state"}, alarm):
            subprocess.run(
                [sys.executable, script], input=json.dumps(event), text=True, check=True, timeout=60
            )
    assert [each["text"] for each in chat.messages] == [
        '[n2] n2 takes "web" over from n1',
        "[n2] &lt;!channel&gt; a &amp; b",
    ]


def test_repeated_start_retries_are_not_each_notified():
    happenings = EventFilter()
    changes = [
        ("STARTING", "START_FAILED", ""),
        *[
            ("START_FAILED", "STOPPED", "O14"),
            ("STOPPED", "STARTING", "U8"),
            ("STARTING", "START_FAILED", ""),
        ]
        * 3,
        ("START_FAILED", "STOPPED", "O14"),
        ("STOPPED", "STARTING", "U8"),
        ("STARTING", "STARTED", ""),
        ("STARTED", "STOPPING", ""),
    ]
    records = [replace(record(f"{before} -> {after}"), rule=rule) for before, after, rule in changes]
    found = [happenings.event_for(each, "svc") for each in records]
    assert [each["to"] for each in found if each] == ["START_FAILED", "STARTED", "STOPPING"]


def takeover_events(last_state="STARTED"):
    """The begin and the end of the takeovers of three services; that of `db` comes last."""
    happenings = EventFilter()
    for name, state in (("web", "STARTED"), ("mail", "STARTED"), ("db", last_state)):
        yield happenings.event_for(record("STOPPED -> STARTING", inputs=SILENT, service=name), name)
        yield happenings.event_for(record(f"STARTING -> {state}", 101.0, service=name), name)


@pytest.mark.parametrize(("state", "subject"), [("STARTED", "3 services up"), ("START_FAILED", "db DOWN")])
def test_power_cut_gives_one_summary_notification_after_last_takeover_has_ended(tmp_path, state, subject):
    sent, checks = [], []
    ear = Ear()
    ear.put = sent.append
    document = status(alarm("n1 is silent"))
    observer = observer_in(
        tmp_path, lambda: checks.append(1) or Sight(document), ear, settle_s=0.01, quiet_s=0.0
    )
    *events, last = takeover_events(state)
    for event in events:
        observer.gather(event)
    observer.start()
    wait_for(lambda: len(checks) > 3, "the alarm is confirmed")
    assert [event["event"] for event in sent] == [ALARM]
    observer.gather(last)
    wait_for(lambda: sent[1:], "the summary")
    observer.close()
    (summary,) = sent[1:]
    assert (summary["event"], summary["text"]) == ("summary", f"takeover from n1: {subject}")
    assert summary["details"].splitlines()[2:] == [last["text"], "n1 is silent"]


def test_stopping_daemon_sends_its_pending_summary_notification(tmp_path):
    """The events would otherwise reach no mail."""
    ear = Ear()
    observer = observer_in(tmp_path, status, ear)
    observer.gather(next(takeover_events()))
    observer.close()
    assert ear.heard == ["takeover from n1: web DOWN"]


def test_summary_notification_has_id_of_most_severe_alarm_in_its_subject():
    alarms = [
        {**alarm("long " * 99), "id": "link-down", "severity": "warning"},
        {**alarm("silent"), "id": "peer-silent", "severity": "error", "subject": "n1"},
    ]
    events = announced(alarms, alarms[:1])
    assert summary_of(events[:2])["text"] == "error: peer-silent n1 (+1)"
    assert summary_of(events[2:])["text"] == "over: peer-silent n1"


def test_notification_of_an_alarm_has_the_agents_name_of_the_service(tmp_path):
    """`name` in [hb#0] may differ from it, and a notify command passes `svcname` to svcmgr."""
    document = {**status(alarm("failed", "www")), "services": {"www": {"service": "web"}}}
    events = []
    ear = Ear()
    ear.put = events.append
    observer = observer_in(tmp_path, lambda: Sight(document), ear, settle_s=0.01)
    observer.start()
    wait_for(lambda: events, "the alarm is sent")
    observer.close()
    assert (events[0]["service"], events[0]["svcname"]) == ("www", "web")

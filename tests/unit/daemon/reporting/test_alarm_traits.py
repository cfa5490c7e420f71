"""What the traits mean for the alarms that matter. The IDs are written out, so a wrong record fails here."""

import pytest

from opensvc_hb.daemon.incidents.course import Course, Memory
from opensvc_hb.daemon.incidents.situation import assess
from opensvc_hb.daemon.incidents.wording import compose
from opensvc_hb.daemon.notifications.selection import Sight, may_still_hold, must_last_s
from opensvc_hb.daemon.verdict.records import Evidence
from opensvc_hb.node.finding.catalog import ALARMS
from opensvc_hb.node.finding.causes import Causes, degraded_node
from opensvc_hb.node.finding.encoding import encode_status
from opensvc_hb.node.finding.entries import make_entries
from opensvc_hb.node.finding.record import ERROR, WARNING, Finding, command

DATA_IN_DANGER = [
    "service-twice",
    "frozen-after-split-brain",
    "replica-split-brain",
    "up-though-stopped",
    "resource-danger",
    "duplicate-node",
    "openha-runs",
    "peer-runs-openha",
]
CLIENTS_UNSERVED = ["service-down", "resource-failed", "clients-not-accepted", "replica-writes-wait"]
ABSENCES = ["peer-silent", "peer-dead", "peer-left", "peer-never-heard"]
NODE_FAULTS = [
    "agent-unusable",
    "cannot-fork",
    "disk-full",
    "guardian-unresponsive",
    "store-in-memory",
    "store-unwritable",
]
EXAMINED = {("n1", "web"): [], ("n2", "web"): []}


def found(alarm_id, service="web", subject="", node="n1", **facts):
    severity = ALARMS[alarm_id].level.severities[0]
    return Finding(alarm_id, severity, service, subject, facts, node=node, quoted=alarm_id)


def status_with(*findings, liveness="alive"):
    instances = {"n1": {"state": "STARTED"}, "n2": {"state": "STOPPED"}}
    service = {"service": "web", "nodes": ["n1", "n2"], "protection": "protected", "instances": instances}
    return {
        "node": "n1",
        "alarms": [],
        "findings": [encode_status(finding) for finding in findings],
        "peers": {"n2": {"liveness": liveness}},
        "services": {"web": service},
    }


def situation_with(*findings, in_work=()):
    return assess(status_with(*findings), {}, in_work)


def wait_s(situation):
    return min(situation.waits_s.values())


@pytest.mark.parametrize("alarm_id", DATA_IN_DANGER)
def test_danger_to_data_is_sent_after_30_s_even_during_a_command(alarm_id):
    situation = situation_with(found(alarm_id), in_work=["web"])
    assert (wait_s(situation), situation.has_danger) == (30, True)
    assert must_last_s(found(alarm_id)) == 0


@pytest.mark.parametrize("alarm_id", CLIENTS_UNSERVED)
def test_outage_is_sent_after_30_s(alarm_id):
    situation = situation_with(found(alarm_id))
    assert (wait_s(situation), situation.is_served("web")) == (30, False)


@pytest.mark.parametrize("alarm_id", [*ABSENCES, "link-down", "link-unusable", "clients-delayed"])
def test_reboot_of_a_switch_or_a_spare_node_wakes_nobody(alarm_id):
    situation = situation_with(found(alarm_id))
    assert (wait_s(situation), situation.is_served("web"), situation.has_danger) == (300, True, False)


@pytest.mark.parametrize(
    ("alarm_id", "is_grave"),
    [
        *(
            (each, True)
            for each in ("takeover-unnoticed", "node-was-reset", "store-damaged", "copy-conflict")
        ),
        *((each, False) for each in ("daemon-crashed", "node-stalled")),
    ],
)
def test_past_event_opens_no_lasting_incident(alarm_id, is_grave):
    situation = situation_with(found(alarm_id))
    assert (len(situation.past_events), situation.waits_s) == (1, {})
    assert bool(situation.grave_events) == is_grave


def test_note_of_conflicts_is_sent_once_and_again_only_for_a_further_conflict():
    def situation_of(*folders):
        return situation_with(found("copy-conflict", folder=", ".join(folders)))

    course = Course(Memory(), 0.0)
    both = situation_of("/aside/2", "/aside/1")
    notice = course.next_notice(both, 0.0, 0.0)
    assert compose(both, [], course.memory, notice, 0.0).body.count("copy-conflict") == 1
    course.record(notice, 0.0, 0.0)
    assert not course.is_pending(situation_of("/aside/1"), 0.0)
    assert not course.is_pending(situation_of("/aside/2"), 0.0)
    assert course.is_pending(situation_of("/aside/3", "/aside/1"), 0.0)


def test_absent_node_is_one_incident_whatever_its_alarm():
    findings = [found(alarm_id, service="", subject="n2") for alarm_id in ABSENCES]
    assert len(situation_with(*findings).waits_s) == 1


def test_alarm_about_a_heard_peer_is_not_over_when_that_peer_falls_silent():
    heard, silent = (Sight(status_with(liveness=liveness)) for liveness in ("alive", "silent"))
    alarm_ids = (
        "configuration-differs etcd-differs link-down peer-action-failed peer-cannot-start peer-degraded "
        "peer-check-failed peer-lacks-service peer-one-way peer-replica-outdated service-file-differs"
    )
    for alarm_id in alarm_ids.split():
        finding = found(alarm_id, subject="n2")
        assert (may_still_hold(finding, silent), may_still_hold(finding, heard)) == (True, False), alarm_id


@pytest.mark.parametrize("alarm_id", ["resource-danger", "cannot-start", "needs-repair", "nodes-differ"])
def test_result_of_a_check_is_over_only_after_another_check(alarm_id):
    finding = found(alarm_id, node="n2")
    assert may_still_hold(finding, Sight(status_with()))
    assert not may_still_hold(finding, Sight(status_with(), Evidence(checked=EXAMINED, compared=EXAMINED)))


def test_missing_protection_stands_below_its_cause():
    risk = Finding("not-protected", WARNING, "web", facts={"spares": "n2"})
    on_spare = "cannot-start frozen-after-split-brain nodes-differ replica-unusable start-failed stop-failed"
    causes = [
        *(found(alarm_id, node="n2") for alarm_id in on_spare.split()),
        *(found(alarm_id, service="", node="n2") for alarm_id in NODE_FAULTS),
        *(found(alarm_id, service="", subject="n2") for alarm_id in (*ABSENCES, "peer-key-differs")),
    ]
    for cause in causes:
        assert Causes([risk, cause], "n1", folds_alarms=True).root_of(risk) is cause, cause.id


def test_fault_of_a_node_marks_it_as_degraded():
    assert [each for each in NODE_FAULTS if degraded_node(found(each, service="")) != "n1"] == []


def test_failed_stop_explains_an_outage_before_any_other_cause():
    down = found("service-down", node="")
    causes = [found(each) for each in ("cannot-start", "reservation-lost", "start-failed", "stop-failed")]
    while causes:
        assert Causes([down, *causes], "n1", folds_alarms=True).root_of(down) is causes.pop()


def test_screen_shows_a_double_run_first_and_then_the_outages():
    worst_first = ["service-twice", "service-down", "resource-failed", "clients-not-accepted", "disk-full"]
    findings = [found(alarm_id, service=alarm_id) for alarm_id in reversed(worst_first)]
    assert [entry.roots[0].id for entry in make_entries(findings, "n1")] == worst_first


def test_note_that_both_nodes_report_has_one_command_for_any_node():
    """Typed on both nodes at once, one sync ends the other."""
    fix = command("hbmgr", "sync", "web")
    notes = [found("copy-conflict", node=node)._replace(fix=fix) for node in ("n1", "n2")]
    [entry] = make_entries(notes, "n1")
    assert list(map(str, entry.remedies)) == ["hbmgr sync web"]


def test_alarm_of_a_later_release_is_a_lasting_risk():
    finding = Finding("later-alarm", ERROR, "web", node="n2", quoted="its own words")
    assert (wait_s(situation_with(finding)), must_last_s(finding)) == (300, 0)
    assert [entry.text for entry in make_entries([finding], "n2")] == ["web: its own words"]

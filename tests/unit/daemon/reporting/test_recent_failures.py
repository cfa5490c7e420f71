"""What the status says of a service that has failed, and runs again."""

import json

import pytest

from opensvc_hb.core.model.config import Monitored, Monitoring
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.states import Avail, Cause, Status, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from opensvc_hb.daemon.journal.origins import ServiceOrigins
from opensvc_hb.daemon.journal.writer import JournalWriter
from opensvc_hb.daemon.verdict.cluster import make_report
from opensvc_hb.daemon.verdict.records import Evidence, decode_report, encode_report
from opensvc_hb.node.findings import is_fault
from opensvc_hb.sim.cluster.agents import make_report as probe_report
from tests.verdict_builders import evidence_of
from tests.web_cluster import WebCluster

pytestmark = pytest.mark.slow


class Cluster(WebCluster):
    """The service web may be restarted once on each node, and move twice."""

    def __init__(self, folder):
        super().__init__(["web"], monitoring=Monitoring((Monitored("app#1", 1, is_retried=True),)))
        self.folder = folder
        self.acknowledged_at = None
        self.world.run(60)  # an earlier death would leave n1 not ready

    def crash(self, times=1):
        for _ in range(times):
            [node] = self.world.nodes_running("web")
            self.world.hosts[node].runner.set_resource("web", Status.DOWN)
            self.world.post(node, probe_report(self.world.hosts[node], "web"))
            self.world.run(70)

    def _inputs(self, node, later_s):
        path = self.folder / f"{node}.journal"
        path.unlink(missing_ok=True)
        JournalWriter(path, node).append(self.journals[node])
        origins = ServiceOrigins(path, node)
        origins.update()
        failures = {name: [at - later_s for at in times] for name, times in origins.failures.items()}
        problems = DaemonProblems(failures=failures, acknowledged_at=self.acknowledged_at)
        return AlarmInput(self.world.hosts[node].core, self.world.local_time(node), problems)

    def status(self, node, later_s=0.0):
        evidence = evidence_of(self.world, node)
        for peer in evidence.reports:
            report = make_report(self._inputs(peer, later_s), Evidence())
            evidence.reports[peer] = decode_report(peer, json.loads(json.dumps(encode_report(report))))
        inputs = self._inputs(node, later_s)
        return status_document(inputs.state, {}, inputs.problems, inputs.now, evidence)


@pytest.fixture
def cluster(tmp_path):
    return Cluster(tmp_path)


def failure_notes(status):
    return [note for note in status["notes"] if "in the last hour" in note]


def test_restarts_and_a_move_have_one_count_on_both_nodes_for_an_hour(cluster):
    cluster.crash(3)
    assert cluster.world.nodes_running("web") == ["n2"]
    for node in ("n1", "n2"):
        status = cluster.status(node)
        assert failure_notes(status) == [
            "web: restarted or moved after a failure 3 times in the last hour; see: hbmgr events web"
        ]
        text = "all is well now; web has failed 3 times in the last hour"
        assert status["verdict"] == {"level": "well", "text": text}
    assert cluster.status("n1", later_s=3600)["verdict"]["text"] == "all is well"


def test_takeover_counts_once_and_a_switch_never(cluster):
    cluster.world.command("n1", "web", Verb.SWITCH)
    cluster.world.run(10)
    assert failure_notes(cluster.status("n1")) == []
    cluster.world.kill("n2")
    cluster.world.run(20)
    cluster.world.boot("n2")
    cluster.world.run(20)
    assert "a failure once in" in failure_notes(cluster.status("n2"))[0]


def test_service_without_a_move_left_has_an_advisory_alarm_that_the_next_failure_renews(cluster):
    def alarms():
        return [each for each in cluster.status("n2")["findings"] if each["id"] == "no-move-left"]

    cluster.crash(3)
    assert alarms() == []
    cluster.crash()
    [alarm] = alarms()
    assert (alarm["node"], alarm["severity"], is_fault(alarm)) == ("n1", "warning", False)
    cluster.acknowledged_at = cluster.world.local_time("n1")
    assert alarms() == []
    cluster.crash()
    assert len(alarms()) == 1
    assert not any(
        outage.failures for outage in cluster.histories("n1")["web"].outages
    )  # each restart has helped


def test_resource_that_a_command_is_restarting_is_a_doubt_and_no_alarm(cluster):
    report = ResourceStatus("app#1", Status.UNKNOWN, cause=Cause.IN_ACTION)
    cluster.world.post("n1", ResourcesReported("web", Avail.MIXED, (report,)))
    cluster.world.run(0.01)
    status = cluster.status("n1")
    assert (status["verdict"]["level"], status["alarms"]) == ("unknown", [])

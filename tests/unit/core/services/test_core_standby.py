"""`standby` and `online` in a simulated cluster: the answers, the moves, the alarms and the screens."""

import zlib

import pytest

from opensvc_hb.cli.hbmgr.check.report import fails_check
from opensvc_hb.cli.hbmgr.status.overview import status_text
from opensvc_hb.cli.hbmgr.web.page import status_page
from opensvc_hb.core.model.events import StandbyGiven
from opensvc_hb.core.model.standby import Stage, StandbyOrder
from opensvc_hb.core.model.stored_state import Stored
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from opensvc_hb.daemon.control.heartbeat_status import heartbeat_status
from opensvc_hb.daemon.notifications.metrics import metrics_text
from opensvc_hb.daemon.store.format import copy_size_for, decode_copy, encode_copy
from opensvc_hb.links.wire.head import MalformedError
from opensvc_hb.links.wire.table import TableDecoder, TableEncoder
from opensvc_hb.node.finding.encoding import decode_status
from tests.conversation import Play
from tests.verdict_builders import evidence_of

pytestmark = pytest.mark.slow


ORDER = StandbyOrder("deb1", 3, Stage.STANDBY, "deb2", "anna", "2026-01-02T03:04:05+00:00", "größer " * 25)


class Cluster(Play):
    """A cluster whose services run on deb1."""

    def __init__(self, nodes="deb1 deb2", services="svc1,svc2"):
        super().__init__()
        self.do(f"cluster {nodes} links=net,dio services={services}", "booted")
        self.do(*(f"on {name} on deb1" for name in services.split(",")), "run 10s")
        assert self.places() == ["deb1"] * len(services.split(","))

    def do(self, *lines):
        return self.perform("\n".join(lines))

    def order(self, node, stage=Stage.ENTERING, on="deb1", reason=""):
        """Give an order, and return its only answer."""
        order = StandbyOrder(node, 0, stage, "", "anna", ORDER.wall, reason)
        self.world.post(on, StandbyGiven(self.world.timeline.next_id(), order))
        (answer,) = [line for line in self.do("run 40s").splitlines() if " answers: " in line]
        return answer.partition(" answers: ")[2]

    def places(self):
        names = sorted(self.world.hosts["deb1"].config.services)
        return [" ".join(self.world.nodes_running(name)) for name in names]

    def status(self, node):
        core = self.world.hosts[node].core
        return status_document(core, {}, DaemonProblems(), core.step_at, evidence_of(self.world, node))

    def alarms(self, node):
        return [(alarm["subject"], alarm["command"]) for alarm in self.status(node)["alarms"]]


@pytest.mark.parametrize(
    "on",
    [
        "deb1",
        pytest.param("deb2", marks=pytest.mark.nightly),
        pytest.param("deb3", marks=pytest.mark.nightly),
    ],
)
def test_standby_command_from_any_node_moves_services_and_is_idempotent(on):
    cluster = Cluster("deb1 deb2 deb3")
    for _ in range(2):
        assert cluster.order("deb1", on=on) == "DONE deb1 is in maintenance mode until hbmgr online deb1"
        assert cluster.places() == ["deb2", "deb2"]
    assert "deb1 is in maintenance mode" in cluster.do("switch svc1 on deb1", "run 1s")
    for _ in range(2):
        assert cluster.order("deb1", Stage.ONLINE, on) == "DONE deb1 is online"
    assert [cluster.status(node)["standby"] for node in cluster.world.hosts] == [{}] * 3


@pytest.mark.parametrize("on", ["deb1", "deb2"])
@pytest.mark.parametrize(
    "cause", ["freeze-stop svc2 on deb2", "freeze-start svc2 on deb1", "agent-freeze svc2 on deb1"]
)
def test_standby_is_refused_if_service_cannot_move_and_force_stops_it(on, cause):
    cluster = Cluster()
    cluster.do(cause, "run 2s")
    answer = cluster.order("deb1", on=on)
    assert answer.startswith(f"REFUSED standby of deb1 by anna on {on} was called off")
    assert "svc2 would run nowhere" in answer
    assert (cluster.places(), cluster.status("deb2")["standby"]) == (["deb1", "deb1"], {})
    assert cluster.order("deb1", Stage.FORCED, on).startswith("DONE")
    assert cluster.places() == ["deb2", "" if cause.startswith("freeze-stop") else "deb2"]


@pytest.mark.parametrize("fault", ["start on deb2 fails", "stop on deb1 keeps"])
def test_failed_move_cancels_standby_and_service_comes_back(fault):
    """Otherwise the node that could run the service would refuse to."""
    cluster = Cluster(services="svc1")
    cluster.do(f"action svc1 {fault}")
    assert cluster.order("deb1").startswith("REFUSED standby of deb1 by anna on deb1 was called off: svc1")
    assert cluster.world.state("deb1", "svc1") == "STARTED"


def test_standby_that_is_called_off_names_the_service_that_has_moved():
    cluster = Cluster()
    cluster.do("action svc2 start on deb2 fails")
    answer = cluster.order("deb1")
    assert "was called off: svc2" in answer
    assert "; already moved: svc1;" in answer
    assert cluster.places() == ["deb2", "deb1"]


def test_two_nodes_that_enter_standby_at_once_leave_no_service_down():
    cluster = Cluster()
    cluster.do("switch svc2 on deb1", "run 10s")
    cluster.do("standby deb1 on deb1 entering", "standby deb2 on deb2 entering", "run 40s")
    assert all(cluster.places())


@pytest.mark.parametrize("how", ["kill", pytest.param("leave", marks=pytest.mark.nightly)])
def test_node_in_standby_can_power_off_without_alarm_and_is_still_in_standby_after_boot(how):
    cluster = Cluster("deb1 deb2 deb3")
    cluster.order("deb1")
    cluster.do(f"{how} deb1", "run 30s", "kill deb1" if how == "leave" else "run 1s")
    assert cluster.alarms("deb2") == cluster.alarms("deb3") == []
    cluster.do("lose-store deb1", "boot deb1", "run 20s", "kill deb2", "kill deb3", "kill deb1")
    cluster.do("boot deb1", "run 200s")
    assert (cluster.places(), list(cluster.status("deb1")["standby"])) == (["", ""], ["deb1"])


def test_death_of_last_online_node_raises_alarm_that_suggests_ending_standby():
    cluster = Cluster(services="svc1")
    cluster.order("deb1")
    assert "alarm Y3" not in cluster.do("daemon-stop deb2", "run 2s", "daemon-start deb2", "run 10s")
    cluster.do("kill deb2", "run 30s")
    assert cluster.order("deb1", reason="again").startswith("DONE")
    assert (cluster.places(), cluster.alarms("deb1")[0]) == ([""], ("Y3", "hbmgr online"))
    cluster.order("deb1", Stage.ONLINE)
    assert cluster.places() == ["deb1"]


def test_service_added_during_standby_starts_on_other_node():
    cluster = Cluster(services="svc1")
    cluster.order("deb1")
    cluster.do(*(f"configure {node} services=svc1,svc2" for node in ("deb1", "deb2")), "run 5s")
    assert "DONE svc2: on: STARTED on deb2" in cluster.do("on svc2 on deb1", "run 10s")


def test_a_dead_node_can_be_put_into_standby():
    cluster = Cluster()
    cluster.do("kill deb1", "run 30s")
    assert "not heard now" in cluster.order("deb1", on="deb2")
    assert cluster.alarms("deb2") == []
    cluster.do("boot deb1", "run 20s")
    assert list(cluster.status("deb1")["standby"]) == ["deb1"]


def test_service_found_running_on_standby_node_stays_with_alarm_until_it_can_move():
    cluster = Cluster(services="svc1")
    cluster.do("freeze-stop svc1 on deb2", "hold svc1 on deb1", "run 2s", "daemon-kill deb1", "run 30s")
    assert cluster.order("deb1", on="deb2").startswith("UNKNOWN")
    cluster.do("daemon-start deb1", "run 10s", "on svc1 on deb1", "run 10s")
    assert (cluster.places(), [subject for subject, _ in cluster.alarms("deb1")]) == (["deb1"], ["Y5"])
    cluster.do("unfreeze svc1 on deb2", "run 10s")
    assert (cluster.places(), cluster.alarms("deb1")) == (["deb2"], [])


def test_standby_of_unknown_node_is_refused():
    assert Cluster().order("deb9") == "NOT_RUNNING deb9: no such node (have deb1, deb2)"


@pytest.mark.parametrize("node", ["deb1", "deb2"])
def test_every_status_view_shows_who_ordered_standby_when_and_why(node):
    cluster = Cluster()
    cluster.order("deb1", reason="new kernel")
    status, core = cluster.status(node), cluster.world.hosts[node].core
    hb_line = heartbeat_status(core, "svc1").notes[0]
    for screen, mode in (
        (status_text(status), "deb1 is in maintenance mode"),
        (status_page(status, {}, {}, 0.0), "deb1 is in maintenance mode"),
        (hb_line, "standby of deb1"),
    ):
        assert all(word in " ".join(screen.split()) for word in (mode, "anna", "2026-01-0", "new kernel"))
    assert list(filter(fails_check, map(decode_status, status["findings"]))) == status["alarms"] == []
    metrics = metrics_text(status, 0.0)
    assert 'node_standby{node="deb1"} 1' in metrics
    assert 'node_standby{node="deb2"} 0' in metrics


def test_standby_settings_are_stored_and_sent_to_peers_even_when_there_are_no_services():
    stored = Stored(1, standby=(ORDER,))
    assert decode_copy(encode_copy(stored, 1, copy_size_for(0))).stored == stored
    encoder, decoder = TableEncoder(), TableDecoder()
    for orders in ((ORDER,), (ORDER._replace(stage=Stage.ONLINE),), ()):
        assert decoder.decode(encoder.encode((), orders)) == ((), orders)


@pytest.mark.parametrize("junk", [[[]], [["deb1", "x", 1]], [["deb1", 1, 99]], [5]])
def test_heartbeat_with_invalid_standby_settings_is_rejected_as_malformed(junk):
    data = TableEncoder().encode((), junk)
    assert b"[" in zlib.decompress(data)
    with pytest.raises(MalformedError):
        TableDecoder().decode(data)

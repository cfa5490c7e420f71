"""What each state of DRBD means: its condition, its alarm, a reconnection, a move, a refusal."""

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from opensvc_hb.agent import replica_watch
from opensvc_hb.agent.replica_care import ReplicaOrders
from opensvc_hb.agent.replica_watch import ReplicaCheck, condition_of
from opensvc_hb.cli.hbmgr import drbd_handler
from opensvc_hb.cli.hbmgr.alarm_lines import alarm_lines
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import DaemonStopping, ReplicaReported, StandbyGiven, StopKind
from opensvc_hb.core.model.messages import COPY_IS_OLD
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.replica_condition import ReplicaCondition
from opensvc_hb.core.model.run_time import RunTime
from opensvc_hb.core.model.standby import Stage, StandbyOrder
from opensvc_hb.core.model.states import State
from opensvc_hb.core.services.placement import wanted_move
from opensvc_hb.core.step import step
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.daemon.alarms.replicas import replica_alarms
from opensvc_hb.daemon.watchers.reservation_watch import disks_to_watch
from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.storage.drbd import parse
from opensvc_hb.linux.storage.drbd_stamp import NOT_READ, YIELDED
from opensvc_hb.node.finding.entries import make_entries
from tests.core_builders import NOW, make_entry, only
from tests.unit.core.cluster.replica_node import node
from tests.unit.drivers.storage import drbd_disk as drbd
from tests.unit.drivers.storage.drbd_disk import LOST, says

STANDALONE = says(**{**LOST, "connection": "StandAlone"})


class Watched:
    """A disk that is polled once a second."""

    def __init__(self, disk):
        self.now = 100.0
        self.answer = says()
        self.is_held = False
        self.connected_at = []
        disk.context = disk.context._replace(run=self._run)
        self._check = ReplicaCheck([disk], outdate=False, orders=lambda: ReplicaOrders(self.is_held))

    def _run(self, argv, _limit_s):
        if argv[1] == "connect":
            self.connected_at.append(self.now)
        settings = (0, "ping-int \t1; # seconds\nping-timeout \t45; # 1/10 seconds", "")
        return CommandResult(tuple(argv), *(settings if argv[1] == "show" else self.answer))

    def poll(self, answer, seconds=1):
        self.answer = answer
        for _ in range(seconds):
            self.now += 1
            report = json.loads(self._check()[1])
        return report


@pytest.fixture
def watched(tmp_path, monkeypatch):
    made = Watched(drbd.disk.__wrapped__(tmp_path))
    monkeypatch.setattr(replica_watch, "boottime", lambda: made.now)
    return made


def test_disconnected_replica_may_start_and_is_reconnected_again_and_again(watched):
    report = watched.poll(STANDALONE, 10)
    assert (report["lacks"], report["is_split"]) == ("", False)
    assert watched.connected_at == [104, 107, 110]


def test_replica_is_left_alone_while_drbd_tries_itself_or_a_person_holds_it(watched):
    watched.poll(says(**LOST), 10)
    watched.is_held = True
    watched.poll(STANDALONE, 10)
    assert watched.connected_at == []
    watched.is_held = False
    watched.poll(STANDALONE, 4)
    assert watched.connected_at == [124]


def test_verdict_of_drbd_is_a_split_brain_until_the_replicas_connect(watched, tmp_path, monkeypatch):
    monkeypatch.setenv("DRBD_RESOURCE", "web")
    monkeypatch.setattr(drbd_handler, "query_daemon", lambda *_: {})
    drbd_handler.run(
        SimpleNamespace(handler="split-brain", name=None), SimpleNamespace(run=tmp_path / "run/opensvc")
    )
    report = watched.poll(STANDALONE, 10)
    assert (report["is_split"], report["condition"], watched.connected_at) == (True, "split", [])
    assert report["lacks"]
    assert not watched.poll(says())["is_split"]
    assert not watched.poll(STANDALONE)["is_split"]


def test_connection_that_drbd_has_not_yet_found_dead_does_not_count_after_a_pause(watched):
    watched.poll(says(), 20)
    watched.now = woke_at = 500.0
    watched.poll(says(), 8)
    assert watched.poll(says(**LOST))["connected_at"] < woke_at


def test_connection_that_was_seen_to_begin_counts_at_once(watched):
    assert watched.poll(says(**LOST))["connected_at"] is None
    watched.poll(says())
    assert watched.poll(says(**LOST))["connected_at"] == 101


def report_of(disk, peer):
    status = parse(says(disk=disk, peer=peer)[1])
    return ReplicaReported("svc1", status.lacks(), condition=condition_of([status]))


def alarms_of(state):
    found = list(replica_alarms(AlarmInput(state, NOW)))
    assert all(len(alarm.line) < 3 * 80 for alarm in found)
    return found


@pytest.mark.parametrize(
    ("disk", "peer", "condition", "if_stopped", "if_running"),
    [
        ("UpToDate", "UpToDate", "replicated", [], []),
        ("UpToDate", "DUnknown", "disconnected", [], []),
        ("UpToDate", "Outdated", "only copy", [], []),
        ("UpToDate", "Inconsistent", "only copy", [], []),
        ("UpToDate", "Diskless", "only copy", [], []),
        ("Diskless", "UpToDate", "disk failed", ["disk"], ["runs"]),
        ("Failed", "UpToDate", "disk failed", ["disk"], ["runs"]),
        ("Diskless", "DUnknown", "no data", ["disk"], ["no-data"]),
        ("Diskless", "Inconsistent", "no data", ["disk"], ["no-data"]),
        ("Inconsistent", "UpToDate", "catching up", [""], ["runs"]),
        ("Negotiating", "DUnknown", "catching up", [""], ["runs"]),
        ("Consistent", "DUnknown", "unproven", ["apart"], ["no-data"]),
        ("Outdated", "DUnknown", "outdated", ["apart"], ["no-data"]),
        ("Inconsistent", "DUnknown", "incomplete", ["apart"], ["no-data"]),
    ],
)
def test_each_state_has_its_condition_its_alarm_and_its_move(disk, peer, condition, if_stopped, if_running):
    report = report_of(disk, peer)
    running = node(State.STARTED, report)
    assert report.condition.value == condition
    assert [alarm.variant for alarm in alarms_of(node(State.STOPPED, report))] == if_stopped
    assert [alarm.variant for alarm in alarms_of(running)] == if_running
    move = wanted_move(running, running.instances["svc1"], NOW)
    assert (move and (move.rule_id, move.to)) == (("A10", "deb2") if condition == "disk failed" else None)


def test_alarm_of_a_detached_disk_names_both_ways_back():
    (alarm,) = alarms_of(node(State.STOPPED, report_of("Diskless", "UpToDate")))
    (entry,) = make_entries([alarm._replace(node="deb1")], "deb1")
    short = alarm_lines(entry, "deb1")
    assert "drbdadm attach data" in alarm.line
    assert "drbdadm attach data" in " ".join(short.text)
    assert short.command == "hbmgr add svc1"


def test_worst_disk_of_a_service_counts():
    assert condition_of([parse(says()[1]), None]) is ReplicaCondition.ABSENT


def test_service_without_its_disk_stays_if_no_node_can_take_it():
    state = node(State.STARTED, report_of("Diskless", "UpToDate"), State.FROZEN_STOP)
    move = wanted_move(state, state.instances["svc1"], NOW)
    assert (move.rule_id, move.to, move.is_alarm) == ("A11", "", True)


def with_only_copy(own_state, peer_state):
    entry = make_entry(peer_state, epoch=3, file_digest=COPY_IS_OLD, problem="its disk has failed")
    return node(own_state, report_of("UpToDate", "Diskless"), table={"svc1": entry})


def test_spare_raises_an_alarm_while_the_service_depends_on_its_disk():
    (alarm,) = alarms_of(with_only_copy(State.STOPPED, State.STARTED))
    assert (alarm.id, alarm.subject, alarm.command) == ("replica-only-copy", "deb2", "hbmgr switch svc1")


def test_no_alarm_advises_a_switch_of_a_service_that_is_stopping():
    assert alarms_of(with_only_copy(State.STOPPED, State.STOPPING)) == []
    (alarm,) = alarms_of(node(State.STOPPING, report_of("Diskless", "UpToDate")))
    assert alarm.variant == "disk"


@pytest.mark.parametrize("states", [(State.STOPPED, State.STARTED), (State.STARTED, State.STOPPED)])
def test_node_with_the_only_good_copy_refuses_to_leave_and_to_stand_by(states):
    state = with_only_copy(*states)
    (reply,) = only(step(state, DaemonStopping(StopKind.TRY_LEAVE, 7), NOW)[1], fx.Reply)
    assert reply.code is ExitCode.REFUSED
    assert "deb1 has the only good replica" in reply.text
    (order,) = step(state, StandbyGiven(7, StandbyOrder("deb1", stage=Stage.ENTERING)), NOW)[0].standby
    assert order.stage is Stage.REFUSED
    assert "deb1 has the only good replica" in order.reason
    (order,) = step(state, StandbyGiven(7, StandbyOrder("deb1", stage=Stage.FORCED)), NOW)[0].standby
    assert order.is_standby


@pytest.mark.parametrize("liveness", [Liveness.LEFT, Liveness.UNKNOWN])
def test_last_node_leaves_although_the_replica_of_the_absent_spare_is_outdated(liveness):
    state = node(State.STARTED, report_of("UpToDate", "Outdated"), liveness=liveness)
    after, effects = step(state, DaemonStopping(StopKind.TRY_LEAVE, 7), NOW)
    assert [reply.text for reply in only(effects, fx.Reply) if reply.code is ExitCode.REFUSED] == []
    assert after.instances["svc1"].state is State.STOPPING


@pytest.mark.parametrize(
    ("disk", "own_epoch", "variant"),
    [
        ("Consistent", 3, "last-owner"),
        ("Consistent", 2, "alone"),
        ("Outdated", 3, "alone"),
        ("Inconsistent", 3, "incomplete"),
    ],
)
def test_node_that_is_alone_names_the_step_only_for_a_whole_copy(disk, own_epoch, variant):
    state = node(State.STOPPED, report_of(disk, "DUnknown"), liveness=Liveness.UNKNOWN)
    (alarm,) = alarms_of(
        replace(state, instances={"svc1": replace(state.instances["svc1"], epoch=own_epoch)})
    )
    force = "drbdadm primary --force data && drbdadm secondary data"
    assert (alarm.variant, alarm.command) == (variant, "" if disk == "Inconsistent" else force)


@pytest.mark.parametrize(
    ("digest", "epoch", "liveness", "is_permitted"),
    [
        ("", 2, Liveness.ALIVE, True),
        (COPY_IS_OLD, 4, Liveness.ALIVE, True),
        (COPY_IS_OLD, 3, Liveness.ALIVE, True),
        pytest.param(COPY_IS_OLD, 2, Liveness.ALIVE, False, id="both are in doubt, and it ran here last"),
        ("", 4, Liveness.UNKNOWN, False),
    ],
)
def test_replica_in_doubt_yields_to_a_live_peer_that_is_sure_or_ran_it_last(
    digest, epoch, liveness, is_permitted
):
    report = ReplicaReported("svc1", "in doubt", condition=ReplicaCondition.CATCHING_UP)
    table = {"svc1": make_entry(State.STOPPED, epoch=epoch, file_digest=digest)}
    state = node(State.STOPPED, report, liveness=liveness, table=table)
    assert bool(disks_to_watch(state, ["svc1"]).yielding) is is_permitted


@pytest.mark.parametrize("is_peer_restored", [False, True])
def test_restored_last_owner_yields_but_nobody_yields_to_a_restored_peer(is_peer_restored):
    report = ReplicaReported("svc1", "in doubt", condition=ReplicaCondition.CATCHING_UP)
    table = {"svc1": make_entry(State.STOPPED, epoch=2, file_digest=COPY_IS_OLD)}
    state = node(State.STOPPED, report, table=table, is_restored=is_peer_restored)
    state = replace(state, run_time=RunTime(10, 500))
    assert bool(disks_to_watch(state, ["svc1"]).yielding) is not is_peer_restored


@pytest.mark.parametrize(
    ("liveness", "run_time", "word"),
    [
        (Liveness.ALIVE, RunTime(10, 10), "A0:stamp"),
        (Liveness.UNKNOWN, RunTime(10, 10), NOT_READ),
        pytest.param(Liveness.ALIVE, RunTime(10, 500), "", id="a restored node proves nothing by stamps"),
    ],
)
def test_watcher_gets_the_stamp_of_a_live_peer(liveness, run_time, word):
    table = {"svc1": make_entry(State.STARTED, replica_stamps="A0:stamp")}
    state = node(State.STOPPED, ReplicaReported("svc1"), liveness=liveness, table=table)
    request = json.loads(disks_to_watch(replace(state, run_time=run_time), ["svc1"]).line)
    assert list(request["stamps"].values()) == [word]


def test_operator_chooses_if_both_replicas_have_gone_back():
    table = {"svc1": make_entry(State.STOPPED, file_digest=COPY_IS_OLD, replica_stamps=YIELDED)}
    (alarm,) = alarms_of(node(State.STOPPED, report_of("Inconsistent", "Inconsistent"), table=table))
    assert (alarm.variant, "primary --force" in alarm.command) == ("choose", True)

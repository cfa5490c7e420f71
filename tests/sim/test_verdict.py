"""On simulated clusters, the verdict says what a power cut then shows, on each node and in each output."""

import json
from argparse import Namespace
from dataclasses import replace
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.service import parted_stacks
from opensvc_hb.cli import before_stop
from opensvc_hb.cli.hbmgr.check.report import fails_check
from opensvc_hb.cli.hbmgr.commands import orders
from opensvc_hb.cli.hbmgr.monitoring import _health_of
from opensvc_hb.cli.hbmgr.status.overview import status_text
from opensvc_hb.cli.hbmgr.status.service_page import service_page
from opensvc_hb.cli.hbmgr.web.page import status_page
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.relations import Relation, RelationKind
from opensvc_hb.core.model.states import State
from opensvc_hb.core.takeover_forecast import READY, Readiness, forecast_takeovers, not_ready
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.control.documents import status_document
from opensvc_hb.daemon.control.heartbeat_status import heartbeat_status
from opensvc_hb.daemon.notifications.metrics import metrics_text
from opensvc_hb.daemon.report_exchange import AGE_MAX_S, ReportExchange
from opensvc_hb.daemon.verdict.cluster import judge_cluster, make_report
from opensvc_hb.daemon.verdict.records import Evidence, decode_report, encode_report
from opensvc_hb.node.comparison_records import Remark, undeclared_use
from opensvc_hb.node.finding.encoding import decode_status
from opensvc_hb.node.finding.record import Finding, Severity
from opensvc_hb.node.paths import Root
from opensvc_hb.sim.invariants import liveness as invariant
from opensvc_hb.sim.invariants.checker import Checker, Violation
from opensvc_hb.sim.scenarios.cluster_spec import Spec
from opensvc_hb.sim.trial import Trial
from tests.links_builders import make_beat
from tests.verdict_builders import evidence_of


class Cluster:
    """The services app and db run on deb1."""

    def __init__(self, nodes=2, parent_on="", services="app,db", **settings):
        spec = Spec(1, nodes, "net:2,dio:2", services=services, rates=",".join(["1.0"] * nodes), **settings)
        self.nodes = spec.node_names
        self.world, network = spec.world()
        self.trial = Trial(spec, self.world, network, Checker(self.world, forbid_double_run=True))
        for host in self.world.hosts.values() if parent_on else ():
            app = replace(
                host.config.services["app"], relations=(Relation(RelationKind.PARENT, "db", parent_on),)
            )
            host.config = replace(host.config, services={**host.config.services, "app": app})
        self.do(*(f"boot {node}" for node in self.nodes))
        self.do("on app,db on deb1")

    def do(self, *lines, run_s=4):
        for line in lines:
            self.trial.do(line)
        self.world.run(run_s)

    def inputs(self, node):
        return AlarmInput(self.world.hosts[node].core, self.world.local_time(node))

    def status(self, node="deb1", evidence=None):
        inputs = self.inputs(node)
        evidence = evidence or evidence_of(self.world, node)
        return status_document(inputs.state, {}, DaemonProblems(), inputs.now, evidence)


def green_outputs(status):
    return {
        status_text(status).startswith("all is well"),
        _health_of(status)[0] == "OK",
        'opensvc_hb_verdict{level="well"} 1' in metrics_text(status, 0.0),
        "All is well" in status_page(status, {}, {}, 0.0),
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "order", "protection", "words"),
    [
        ({}, "calm", "protected", "all is well"),
        ({"relations": "app/parents/db"}, "calm", "protected", "all is well"),
        ({"relations": "app/hard_affinity/db", "nodes": 3}, "calm", "protected", "all is well"),
        ({"nodes": 3}, "freeze-stop app on deb2", "protected", "all is well"),
        ({"relations": "app/parents/db", "nodes": 3}, "freeze-stop db on deb2", "protected", "all is well"),
        ({}, "off db on deb1", "protected", "all is well; 1 service is off"),
        ({}, "freeze-stop app on deb2", "chosen", "it is frozen on deb2. Next step: hbmgr unfreeze app"),
        ({}, "freeze-start app on deb1", "chosen", "it is frozen on deb1 while it runs"),
        ({}, "hold app on deb1", "chosen", "it is held"),
        ({}, "standby deb2 on deb1 entering", "chosen", "deb2 is in maintenance mode"),
        ({"relations": "app/hard_anti_affinity/db"}, "calm", "chosen", "hard_anti_affinity = db keeps it"),
        (
            {"relations": "app/parents/db"},
            "off db on deb1",
            "unprotected",
            "runs nowhere. Next step: hbmgr on db",
        ),
        ({"parent_on": "deb1"}, "calm", "unprotected", "would wait for parents = db@deb1"),
        ({"relations": "app/parents/nobody"}, "calm", "unprotected", "A takeover would wait for it"),
        ({"relations": "app/parents/db"}, "freeze-stop db on deb2", "unprotected", "would run on no node"),
    ],
)
def test_verdict_agrees_with_the_power_cut_that_follows(settings, order, protection, words):
    cluster = Cluster(**settings)
    cluster.do(order)
    is_protected = protection == "protected"
    for node in cluster.nodes:
        status = cluster.status(node)
        assert status["services"]["app"]["protection"] == protection
        assert status["verdict"] == cluster.status()["verdict"]
        assert status["findings"] == cluster.status()["findings"]
        assert green_outputs(status) == {is_protected}
        assert words in " ".join(status_text(status).split())
        assert any(map(fails_check, map(decode_status, status["findings"]))) is (protection == "unprotected")
    [active_node] = cluster.world.nodes_running("app")
    cluster.do(f"kill {active_node}", run_s=8)
    assert bool(cluster.world.nodes_running("app")) is is_protected


@pytest.mark.parametrize(
    ("node", "missing", "words"),
    [
        ("deb1", {"reports": {}}, "deb2 has not reported"),
        ("deb1", {"checked": {}}, "deb2 has not checked"),
        ("deb1", {"compared": {}}, "deb2 was not compared"),
        ("deb2", {"is_overdue": True}, "too old"),
    ],
)
def test_missing_evidence_makes_readiness_unknown(node, missing, words):
    cluster = Cluster()
    status = cluster.status(node, replace(evidence_of(cluster.world, node), **missing))
    assert status["verdict"] == {
        "level": "unknown",
        "text": "no alarm, but 2 services are not known to be protected",
    }
    assert green_outputs(status) == {False}
    assert words in status["services"]["app"]["readiness"]["deb2"]["cause"]


@pytest.mark.slow
def test_what_a_parent_lacks_leaves_its_child_unprotected():
    cluster = Cluster(relations="app/parents/db")
    evidence = evidence_of(cluster.world, "deb1")
    svcname = cluster.world.hosts["deb2"].config.services["db"].svcname
    evidence.checked["deb2", svcname] = [
        Finding("cannot-start", Severity.ERROR, quoted="no disk", node="deb2")
    ]
    status = cluster.status("deb1", evidence)
    assert status_text(status).startswith(
        "1 alarm: on deb2: db: no disk; 2 services are not protected\nALARM on deb2: db: no disk\n"
    )
    assert status["alarms"] == []


@pytest.mark.slow
def test_accepted_service_is_quiet_until_it_is_down():
    cluster = Cluster()

    def verdict():
        evidence = replace(evidence_of(cluster.world, "deb1"), accepted=frozenset({"app"}))
        return cluster.status("deb1", evidence)["verdict"]

    cluster.do("freeze-stop app on deb2")
    assert verdict() == {"level": "well", "text": "all is well; 1 service is accepted as unprotected"}
    cluster.do("freeze-stop app on deb1")
    assert verdict()["level"] == "error"


def test_accepted_name_that_is_no_service_is_a_warning():
    """A node that has not reported may have that service."""
    cluster = Cluster()
    evidence = replace(evidence_of(cluster.world, "deb1"), accepted=frozenset({"app", "ap"}))
    (finding,) = cluster.status("deb1", evidence)["findings"]
    assert "names ap, which is no service" in finding["text"]
    assert "names ap" not in str(cluster.status("deb1", replace(evidence, reports={}))["findings"])


def test_reports_from_before_a_switch_keep_the_verdict_green():
    """An operator who looks right after the switch need not wait for new reports."""
    cluster = Cluster()
    evidence = evidence_of(cluster.world, "deb2")
    cluster.do("switch app on deb1")
    assert cluster.world.nodes_running("app") == ["deb2"]
    assert green_outputs(cluster.status("deb2", evidence)) == {True}


@pytest.mark.slow
def test_both_nodes_advise_the_thaw_of_a_service_that_the_agent_has_frozen():
    cluster = Cluster()
    for order, fix in (("freeze-start", "hbmgr unfreeze app"), ("agent-freeze", " thaw")):
        cluster.do(f"{order} app on deb1")
        for node in ("deb1", "deb2"):
            verdict = judge_cluster(cluster.inputs(node), evidence_of(cluster.world, node))
            assert verdict.services["app"].finding.command.endswith(fix)


def test_heartbeat_overrules_an_older_report():
    cluster = Cluster()
    evidence = evidence_of(cluster.world, "deb1")
    cluster.do("freeze-stop app on deb2")
    inputs = cluster.inputs("deb1")
    verdict = judge_cluster(inputs, evidence).services["app"]
    [line] = heartbeat_status(inputs.state, "app", verdict).warnings
    assert line.startswith("unprotected: no node could take it over: it is frozen on deb2")


@pytest.mark.parametrize("node", ["deb1", "deb2"])
def test_spare_node_is_not_ready_while_a_heartbeat_disk_fails(node):
    """The networks still carry the heartbeats, but a claim needs both slots."""
    cluster = Cluster()
    cluster.world.hosts[node].path.fails = True
    cluster.do()
    assert cluster.status()["services"]["app"]["protection"] == "unprotected"


def test_readiness_follows_the_answer_of_the_fence_devices():
    inputs = Cluster().inputs("deb2")
    state = replace(inputs.state, config=replace(inputs.state.config, fenced=frozenset({"deb1"})))
    devices = [{"deb1": True}, {"deb1": False}, {}]
    answers = [forecast_takeovers(state, inputs.now, answer)["app"].readiness for answer in devices]
    assert answers == [Readiness.READY, Readiness.NOT_READY, Readiness.UNKNOWN]


def test_report_counts_only_while_its_daemon_renews_it():
    """A report of a hung thread, or of an earlier daemon, proves nothing."""
    cluster = Cluster()
    state = cluster.inputs("deb1").state

    def exchange_of(node):
        return ReportExchange(
            SimpleNamespace(), lambda _: judge_cluster(cluster.inputs(node), Evidence()), dict
        )

    receiver = exchange_of("deb1")
    sender = exchange_of("deb2")
    sender.exchange(cluster.inputs("deb2").state, 0.0)
    beat = make_beat(sender="deb2", incarnation=state.peers["deb2"].incarnation)
    for piece in sender.documents.pieces(1, beat, 100):
        receiver.documents.add_piece(beat, piece)
    receiver.exchange(state, 0.0)
    assert receiver.reports(state, 1.0) == {"deb2": sender.verdict.own_report}
    restarted = replace(state.peers["deb2"], incarnation=beat.incarnation + 1)
    assert receiver.reports(replace(state, peers={"deb2": restarted}), 1.0) == {}
    receiver.exchange(state, AGE_MAX_S)
    assert receiver.reports(state, AGE_MAX_S) == {}


def test_report_from_the_time_when_the_peer_did_not_hear_this_node_is_outdated():
    cluster = Cluster()
    state = cluster.inputs("deb1").state
    verdict = judge_cluster(cluster.inputs("deb2"), Evidence())
    silence = Finding("peer-silent", Severity.ERROR, subject="deb1")
    verdict = replace(verdict, own_report=replace(verdict.own_report, findings=[silence]))
    sender, receiver = (ReportExchange(SimpleNamespace(), lambda _: verdict, dict) for _ in range(2))
    sender.exchange(cluster.inputs("deb2").state, 0.0)
    beat = make_beat(sender="deb2", incarnation=state.peers["deb2"].incarnation)
    for piece in sender.documents.pieces(1, beat, 100):
        receiver.documents.add_piece(beat, piece)
    receiver.exchange(state, 0.0)
    assert receiver.reports(state, 1.0) == {}
    unheard = replace(state.peers["deb2"], liveness=Liveness.ONE_WAY)
    assert list(receiver.reports(replace(state, peers={"deb2": unheard}), 1.0)) == ["deb2"]


def test_service_that_is_off_is_not_well_while_a_failed_stop_has_no_alarm_yet():
    cluster = Cluster()
    cluster.do("off db on deb1")
    evidence = evidence_of(cluster.world, "deb1")
    inputs = cluster.inputs("deb1")
    peer = inputs.state.peers["deb2"]
    table = {**peer.table, "db": replace(peer.table["db"], state=State.STOP_FAILED)}
    state = replace(inputs.state, peers={"deb2": replace(peer, table=table)})
    assert judge_cluster(inputs, evidence).level == "well"
    assert judge_cluster(AlarmInput(state, inputs.now), evidence).level != "well"


@pytest.mark.parametrize(
    "document", [{}, [], {"findings": [{}], "services": {}}, {"findings": [], "services": 1}]
)
def test_unreadable_report_is_no_report(document):
    assert decode_report("deb2", document) is None


@pytest.mark.slow
def test_simulator_finds_a_false_ready(monkeypatch):
    cluster = Cluster()
    cluster.do("freeze-stop app on deb2")
    monkeypatch.setattr(invariant, "forecast_takeovers", lambda *_: {"app": READY, "db": READY})
    with pytest.raises(Violation, match=invariant.READY_INVARIANT):
        invariant.check_power_cut(cluster.trial.checker, cluster.nodes, cluster.trial.do, 10.0)


@pytest.mark.slow
def test_planned_move_of_a_group_is_never_an_error():
    """A follower is stopped on all nodes while its leader starts. That must wake nobody."""
    cluster = Cluster(relations="app/hard_affinity/db")
    cluster.do("switch db on deb1", run_s=0)
    levels = set()
    for _ in range(60):
        cluster.world.run(0.05)
        levels.update(cluster.status(node)["verdict"]["level"] for node in cluster.nodes)
    assert cluster.world.nodes_running("app") == ["deb2"]
    assert levels == {"unknown", "well"}


@pytest.mark.slow
def test_freeze_by_an_installed_agent_names_its_thaw():
    """That command gives an order and then sets the agent's flag, which `hbmgr unfreeze` would leave."""
    cluster = Cluster()
    cluster.do("freeze-stop app on deb2")
    cluster.world.freeze_in_agent("deb2", "app", is_frozen=True)
    cluster.do()
    assert [finding["command"] for finding in cluster.status()["findings"]] == ["svcmgr -s app thaw"]


@pytest.mark.slow
def test_follower_of_two_services_that_avoid_each_other_is_not_protected():
    """The takeover of db drives cache away, so app finds no node that has both."""
    relations = "cache/hard_anti_affinity/db,app/hard_affinity/cache,app/hard_affinity/db"
    cluster = Cluster(3, services="app,db,cache", relations=relations)
    cluster.do("on cache on deb2")
    cluster.do("start app on deb1 force")
    assert [cluster.world.nodes_running(name) for name in ("app", "db", "cache")] == [
        ["deb1"],
        ["deb1"],
        ["deb2"],
    ]
    answer = forecast_takeovers(cluster.world.hosts["deb2"].core, cluster.world.local_time("deb2"), {})["app"]
    assert answer.cause == "it follows cache, which must leave when db starts there"


@pytest.mark.parametrize(("name", "is_tried"), [("app", True), ("db", True), ("app", False)])
def test_switch_warns_of_a_known_difference_of_its_service(monkeypatch, capsys, tmp_path, name, is_tried):
    """The service would silently run with other settings. Untried ones are not to be synced yet."""
    cluster = Cluster()
    evidence = evidence_of(cluster.world, "deb1")
    svcname = cluster.inputs("deb1").state.config.services["app"].svcname
    difference = Finding(
        "node-unlike", Severity.UNKNOWN, quoted="app.conf differs", subject="deb2", node="deb2"
    )
    evidence = replace(evidence, compared={**evidence.compared, ("deb2", svcname): [difference]})
    evidence = replace(evidence, notes={} if is_tried else {svcname: "its settings are untried"})
    instance = {"state": "STOPPED", "service": name}
    answer = {"status": cluster.status("deb1", evidence), "instances": {name: instance}}
    monkeypatch.setattr(orders, "query_daemon", lambda _root, _request: answer)
    monkeypatch.chdir(tmp_path)
    orders.require_safe_stop(Namespace(command="switch", force=False), Root(tmp_path), [name])
    assert ("app.conf differs" in capsys.readouterr().err) is (name == "app" and is_tried)


def test_page_of_a_service_has_its_own_notes():
    cluster = Cluster()
    services = cluster.inputs("deb1").state.config.services
    remarks = [
        Remark(services["app"].svcname, "was renamed"),
        Remark(services["db"].svcname, "only at night"),
    ]
    status = cluster.status("deb1", replace(evidence_of(cluster.world, "deb1"), remarks=remarks))
    assert {"app: was renamed", "db: only at night"} <= set(status["remarks"])
    page = service_page({**status, "services": {"app": status["services"]["app"]}}, {}, {})
    assert [line for line in page.splitlines() if line.startswith("note")] == ["note  app: was renamed"]


def test_switch_warns_if_the_settings_of_its_service_are_unknown(monkeypatch, capsys, tmp_path):
    unknown = [("app", "deb2", "deb2 was not compared"), ("db", "deb2", "deb2 was not compared")]
    monkeypatch.setattr(before_stop, "compare_nodes", lambda _root: {"ok": True, "unknown": unknown})
    before_stop.compare_before_move(Root(tmp_path), ["app"])
    assert capsys.readouterr().err == "warning: app: deb2 was not compared\n"


@pytest.mark.parametrize("is_compared", [True, False])
def test_switch_of_a_stack_compares_first_and_names_what_would_be_missing(
    monkeypatch, capsys, tmp_path, is_compared
):
    cluster = Cluster()
    evidence = evidence_of(cluster.world, "deb1")
    svcname = cluster.inputs("deb1").state.config.services["app"].svcname
    instances = {"app": {"state": "STOPPED", "service": svcname}}
    answer = {"status": cluster.status("deb1", evidence), "instances": instances}

    def compare(_root):
        volume = undeclared_use(svcname, "a new volume will not move", is_data=True)._replace(node="deb1")
        typing_error = Finding(
            "not-checked", Severity.UNKNOWN, svcname, node="deb1", quoted="compose cannot use its file"
        ).with_facts(kind="compose-file")
        checked = {**evidence.checked, ("deb1", svcname): [volume, typing_error]}
        answer["status"] = cluster.status("deb1", replace(evidence, checked=checked))
        return {"ok": True} if is_compared else {"ok": False, "running": True}

    monkeypatch.setattr(parted_stacks, "stacks_of", lambda _root, _svcname: ["blog"])
    monkeypatch.setattr(before_stop, "compare_nodes", compare)
    monkeypatch.setattr(orders, "query_daemon", lambda _root, _request: answer)
    monkeypatch.chdir(tmp_path)
    orders.require_safe_stop(Namespace(command="switch", force=False), Root(tmp_path), ["app"])
    warnings = capsys.readouterr().err
    assert "a new volume will not move" in warnings
    assert "compose cannot use its file" in warnings
    assert ("the nodes were not compared now" in warnings) is not is_compared


@pytest.mark.slow
def test_held_service_on_a_silent_node_is_not_called_stopped():
    """A held service runs on without its daemon."""
    cluster = Cluster()
    cluster.do("hold app on deb1")
    cluster.do("daemon-kill deb1", "kill deb2")
    cluster.do("boot deb2", run_s=8)
    assert cluster.world.nodes_running("app") == ["deb1"]
    texts = [finding["text"] for finding in cluster.status("deb2")["findings"]]
    assert "it is held, and its state on deb1 is not known" in texts


@pytest.mark.slow
def test_service_whose_failed_stop_has_left_a_part_runs_at_most_in_part():
    cluster = Cluster(services="app,db")
    cluster.do("action app stop on deb1 fails", "stop app on deb1")
    for node in cluster.nodes:
        status = cluster.status(node)
        assert status["verdict"]["text"].startswith("app runs at most in part")
        assert "app is stuck in a failed stop" in status_page(status, {}, {}, 0.0)
        assert "nowhere" not in status_text(status)


@pytest.mark.slow
@pytest.mark.parametrize(("runs_ago", "protection"), [(0, "protected"), (1, "unknown"), (None, "unknown")])
def test_spare_is_ready_only_if_the_running_node_has_copied_to_its_present_daemon(runs_ago, protection):
    cluster = Cluster(services="app,db", copy_limit_s=600)
    active, spare = cluster.inputs("deb1"), cluster.inputs("deb2")
    compared = {} if runs_ago is None else {"deb2": spare.state.incarnation - runs_ago}
    problems = DaemonProblems(compared_copies={active.state.config.services["app"].svcname: compared})
    active = AlarmInput(active.state, active.now, problems)
    sent = json.dumps(encode_report(make_report(active, Evidence())))
    report = decode_report("deb1", json.loads(sent))
    verdicts = (
        judge_cluster(active, evidence_of(cluster.world, "deb1")),
        judge_cluster(spare, replace(evidence_of(cluster.world, "deb2"), reports={"deb1": report})),
    )
    assert [verdict.services["app"].protection.value for verdict in verdicts] == [protection] * 2


def test_earlier_answers_stand_in_only_for_services_that_run_here():
    cluster = Cluster()
    earlier = {"app": not_ready("earlier"), "db": not_ready("earlier")}
    active, spare = cluster.inputs("deb1"), cluster.inputs("deb2")
    assert forecast_takeovers(active.state, active.now, {}, earlier) == earlier
    assert forecast_takeovers(spare.state, spare.now, {}, earlier) == {"app": READY, "db": READY}
    cluster.do("off db on deb1")
    active = cluster.inputs("deb1")
    assert earlier["db"] not in forecast_takeovers(active.state, active.now, {}, earlier).values()


def test_answers_last_only_while_all_is_well():
    cluster = Cluster()

    def lasting_answers():
        return judge_cluster(cluster.inputs("deb1"), evidence_of(cluster.world, "deb1")).lasting_answers

    assert lasting_answers() == {"app": READY, "db": READY}
    cluster.do("freeze-stop app on deb2")
    assert lasting_answers() is None

"""Checks, failback and giveback, played by unchanged cores in the simulator's world."""

from functools import partial

import pytest

from opensvc_hb.core.model.events import DaemonStopping, SettingsCompared, StopKind
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.queries.takeover_candidates import could_take
from opensvc_hb.core.services import checks, failback
from opensvc_hb.core.writers.instance_health import note_checks
from opensvc_hb.daemon.control.documents import _placement_status
from opensvc_hb.sim.scenarios.profiles import Profile
from tests.conversation import Play
from tests.sim.mutants import Edit, Mutant, applied

pytestmark = pytest.mark.slow

CHECKED, RETURNING = "check_s=1", "failback_s=20"
UNTRIED = "its settings are untried: systemctl reload nginx"


class Cluster:
    """Nodes with a timeout of 5 s and a check every 5 s; all services run on deb1."""

    def __init__(self, scene, nodes=2):
        self.play = Play()
        rates = ",".join(["1.0"] * nodes)
        self.do(f"scene links=net:5,dio:5 nodes={nodes} rates={rates} {scene}")
        self.world = self.play.world
        self.do(*(f"boot {node}" for node in self.world.hosts), "run 8s")
        for node in self.world.hosts:
            self.do(*(f"unfreeze {name} on {node}" for name in self.core("deb1").instances), "run 2s")
        assert self.where() == "deb1"

    def do(self, *lines):
        self.play.perform("\n".join(lines))
        return self

    def core(self, node):
        return self.world.hosts[node].core

    def where(self, name="svc1"):
        return " ".join(self.world.nodes_running(name))

    def rule(self, node, name="svc1"):
        move = self.core(node).instances[name].move
        return move and move.rule_id

    def stops(self):
        return [
            line for line in self.world.log if " STARTED -> STOPPING" in line.text and "peer" not in line.text
        ]

    def with_untried(self, *names):
        """Have each node learn that just these services have untried settings."""
        for node in self.world.hosts:
            services = self.core(node).config.services
            self.world.post(node, SettingsCompared({services[name].svcname: UNTRIED for name in names}))
        return self.do("run 1s")

    def answer(self):
        return [line.text for line in self.world.log if line.text.startswith("answers")][-1]


def after_a_reboot(scene=RETURNING):
    """deb1 has died and is back; deb2 runs its services."""
    cluster = Cluster(scene).do("kill deb1", "run 15s", "boot deb1", "run 10s")
    assert cluster.where() == "deb2"
    return cluster


def test_failed_health_check_moves_service_to_healthy_node_without_freezing():
    cluster = Cluster(CHECKED, 3).do("check svc1 on deb1 fails", "check svc1 on deb2 fails", "run 15s")
    assert cluster.where() == "deb3"
    assert "A4" in cluster.stops()[0].text
    cluster.do("check svc1 on deb1 passes", "run 60s")
    assert (cluster.where(), cluster.world.state("deb1", "svc1")) == ("deb3", "STOPPED")


@pytest.mark.parametrize("skew_s", [0, 2, 4])
def test_service_stays_if_health_check_failed_everywhere_and_passive_node_recovers_slightly_earlier(skew_s):
    cluster = Cluster(CHECKED).do("check svc1 on deb1 fails", "check svc1 on deb2 fails", "run 30s")
    assert cluster.rule("deb1") == "A3"
    cluster.do("check svc1 on deb2 passes", f"run {skew_s}s", "check svc1 on deb1 passes", "run 30s")
    assert (cluster.stops(), cluster.rule("deb1")) == ([], None)


def test_service_moves_if_health_check_recovers_only_on_passive_node():
    cluster = Cluster(CHECKED).do("check svc1 on deb1 fails", "check svc1 on deb2 fails", "run 30s")
    assert cluster.do("check svc1 on deb2 passes", "run 25s").where() == "deb2"
    assert "A5" in cluster.stops()[0].text


def test_node_needs_two_consecutive_passed_checks_to_count_as_healthy():
    cluster = Cluster(CHECKED).do(
        "check svc1 on deb2 fails", "run 10s", "check svc1 on deb2 passes", "run 5s"
    )
    assert cluster.core("deb2").instances["svc1"].health.failed_check
    assert not cluster.do("run 5s").core("deb2").instances["svc1"].health.failed_check


@pytest.mark.parametrize("fault", ["kill deb1", "leave deb1"])
def test_node_with_failed_health_check_takes_over_if_no_other_node_can(fault):
    assert Cluster(CHECKED).do("check svc1 on deb2 fails", "run 10s", fault, "run 10s").where() == "deb2"


def test_healthy_node_starts_service_before_preferred_node_with_failed_check():
    cluster = Cluster(CHECKED).do("hold svc1 on deb1", "check svc1 on deb1 fails", "run 30s")
    assert cluster.where() == "deb1", "a held service does not move"
    assert cluster.do("on svc1 on deb1", "run 1s", "stop svc1 on deb1", "run 2s").where() == "deb2"


def test_switch_to_node_with_failed_health_check_requires_force():
    cluster = Cluster(CHECKED).do("check svc1 on deb2 fails", "run 10s", "switch svc1 on deb1", "run 1s")
    assert "REFUSED" in cluster.answer()
    assert "on deb2 check#1 fails" in cluster.answer()
    assert cluster.do("switch svc1 on deb1 force", "run 1.5s").where() == "deb2"


@pytest.mark.parametrize(
    "order", ["switch svc1 on deb1", "switch svc1 on deb2", "standby deb1 on deb1 entering"]
)
def test_check_that_fails_on_all_nodes_prevents_no_planned_move(order):
    cluster = Cluster(CHECKED).do("check svc1 on deb1 fails", "check svc1 on deb2 fails", "run 30s")
    assert cluster.do(order, "run 40s").where() == "deb2"
    assert len(cluster.stops()) == 1


def test_check_that_fails_on_all_nodes_leaves_the_monitor_a_spare_node():
    cluster = Cluster(CHECKED).do("check svc1 on deb2 fails", "run 10s")
    assert not could_take(cluster.core("deb1"), "svc1", "deb2")
    assert could_take(cluster.do("check svc1 on deb1 fails", "run 10s").core("deb1"), "svc1", "deb2")


@pytest.mark.parametrize(("fails_there", "node"), [("check#1", "deb2"), ("check#0", "")])
def test_check_that_fails_on_all_nodes_does_not_hide_one_that_fails_only_here(fails_there, node):
    core = Cluster(CHECKED).do("check svc1 on deb1 fails", "check svc1 on deb2 fails", "run 30s").core("deb1")
    service = replace(core.config.services["svc1"], required_checks=("check#0", "check#1"))
    instance = core.instances["svc1"]
    reports = [ResourceStatus(rid, Status.DOWN) for rid in service.required_checks]
    instance = note_checks(instance, tuple(reports), "check#0 fails", None)
    peer = core.peers["deb2"]
    peer = replace(peer, table={"svc1": replace(peer.table["svc1"], problem=f"{fails_there} fails")})
    config = replace(core.config, services={"svc1": service})
    core = replace(core, config=config, instances={"svc1": instance}, peers={"deb2": peer})
    assert checks.plan(core, instance).to == node


@pytest.mark.parametrize(("scene", "rule"), [("max_moves=0", "A1"), ("monitor=none", "A2")])
def test_moves_after_failed_health_check_obey_resource_monitor_limits(scene, rule):
    cluster = Cluster(f"{CHECKED} {scene}").do("check svc1 on deb1 fails", "run 30s")
    assert (cluster.where(), cluster.rule("deb1")) == ("deb1", rule)


@pytest.mark.parametrize("repair", [(), ("retry svc1 on deb1",)], ids=["START_FAILED", "STOPPED"])
def test_failed_check_moves_to_a_node_with_an_earlier_failed_start_although_the_moves_are_used_up(repair):
    cluster = Cluster(f"{CHECKED} monitor=switch max_moves=1")
    cluster.do("action svc1 start on deb2 fails", "resource svc1 down on deb1", "run 60s")
    cluster.do("action svc1 start on deb2 works", *repair, "run 10s")
    assert cluster.where() == "deb1"
    assert len(cluster.core("deb1").instances["svc1"].monitored.moves) == 1
    assert cluster.do("check svc1 on deb1 fails", "run 40s").where() == "deb2"


def test_move_for_a_failed_check_is_not_repeated_for_ever_if_the_start_fails_there():
    cluster = Cluster(f"{CHECKED} max_moves=2")
    cluster.do("action svc1 start on deb2 fails", "check svc1 on deb1 fails", "run 300s")
    assert (cluster.where(), cluster.rule("deb1"), len(cluster.stops())) == ("deb1", "A1", 3)


def test_failback_delay_restarts_when_preferred_node_fails_again():
    cluster = after_a_reboot().do("kill deb1", "run 8s", "boot deb1", "run 19s")
    assert (cluster.where(), cluster.rule("deb2")) == ("deb2", "A6")
    assert cluster.do("run 15s").where() == "deb1"


@pytest.mark.parametrize(
    "lines",
    [
        ("daemon-stop deb1", "run 2s", "daemon-start deb1"),
        ("hold svc1 on deb1", "run 2s", "on svc1 on deb2"),
        ("action svc1 start on deb1 fails", "switch svc1 on deb2", "run 5s", "retry svc1 on deb1"),
    ],
    ids=["daemon restart", "hold", "failed start"],
)
def test_failback_does_not_undo_operator_switch(lines):
    cluster = Cluster(RETURNING).do("switch svc1 on deb1", "run 5s", *lines, "run 5s")
    assert (cluster.where(), cluster.core("deb2").instances["svc1"].monitored.owed_to) == (
        "deb2",
        frozenset(),
    )


def test_daemon_restart_on_preferred_node_triggers_no_failback_while_replica_is_unprobed():
    cluster = Cluster(f"{RETURNING} copies_s=0.5").do("switch svc1 on deb1", "run 5s", "daemon-stop deb1")
    assert cluster.do("run 2s", "daemon-start deb1", "run 40s").where() == "deb2"


def test_pending_failback_survives_daemon_restart():
    assert after_a_reboot().do("daemon-stop deb2", "run 1s", "daemon-start deb2", "run 30s").where() == "deb1"


def test_service_fails_back_when_health_check_passes_again():
    cluster = Cluster(f"{CHECKED} {RETURNING}").do("check svc1 on deb1 fails", "run 90s")
    assert cluster.where() == "deb2"
    assert cluster.do("check svc1 on deb1 passes", "run 35s").where() == "deb1"


def test_services_fail_back_one_after_another():
    cluster = after_a_reboot(f"{RETURNING} services=svc1,svc2").do("run 30s")
    first, second = cluster.stops()
    assert (cluster.where("svc2"), second.at - first.at >= 1.0) == ("deb1", True)


def test_failed_failback_suspends_failback_of_other_services():
    cluster = after_a_reboot(f"{RETURNING} services=svc1,svc2").do(
        "action svc1 start on deb1 fails", "run 90s"
    )
    assert (cluster.where(), cluster.where("svc2"), cluster.rule("deb2", "svc2")) == ("deb2", "deb2", "A8")
    cluster.do("action svc1 start on deb1 works", "retry svc1 on deb1", "run 30s")
    assert (cluster.where(), cluster.where("svc2")) == ("deb2", "deb1")


def test_no_failback_to_node_with_different_service_file():
    core = after_a_reboot().core("deb2")
    peer = core.peers["deb1"]
    other = replace(peer, table={"svc1": replace(peer.table["svc1"], file_digest="abc")})
    move = failback.plan(replace(core, peers={"deb1": other}), core.instances["svc1"])
    assert (move.rule_id, move.to) == ("A7", "")


@pytest.mark.parametrize("node", ["deb1", "deb2"])
def test_giveback_command_returns_service_to_preferred_node_and_is_idempotent(node):
    cluster = after_a_reboot("").do("run 60s")
    assert cluster.where() == "deb2"
    for _ in range(2):
        assert cluster.do(f"giveback svc1 on {node}", "run 3s").where() == "deb1"
        assert cluster.answer().startswith("answers: DONE")
    assert len(cluster.stops()) == 1


def test_giveback_reports_why_service_cannot_return_to_preferred_node():
    cluster = Cluster("").do("freeze-stop svc1 on deb1", "run 3s", "giveback svc1 on deb2", "run 1s")
    assert "it stays on deb2, its best node now; it is frozen on deb1" in cluster.answer()


def test_giveback_and_status_name_the_check_that_fails_on_the_first_node():
    cluster = Cluster(CHECKED).do("check svc1 on deb1 fails", "run 15s", "giveback svc1 on deb2", "run 1s")
    assert "it stays on deb2, its best node now; on deb1 check#1 fails" in cluster.answer()
    core = cluster.core("deb2")
    sentence = _placement_status(core, core.instances["svc1"], core.step_at)["sentence"]
    assert sentence == "not on its first node, deb1, where check#1 fails (simulated)"


def test_failback_blocked_by_move_limit_raises_no_alarm():
    move = after_a_reboot(f"{RETURNING} max_moves=0").do("run 60s").core("deb2").instances["svc1"].move
    assert (move.rule_id, move.is_alarm) == ("A1", False)
    assert move.text.endswith("by hand: hbmgr giveback svc1")


@pytest.mark.parametrize(
    ("order", "forced"),
    [
        ("switch svc1 on deb2", "switch svc1 on deb2 force"),
        ("switch svc1 on deb1", "switch svc1 on deb1 force"),
        ("giveback svc1 on deb1", "giveback svc1 on deb1 force"),
        ("giveback svc1 on deb2", "giveback svc1 on deb2 force"),
        ("standby deb2 on deb1 entering", "standby deb2 on deb1 forced"),
        ("standby deb2 on deb2 entering", "standby deb2 on deb2 forced"),
    ],
)
@pytest.mark.parametrize("remedy", ["force", "trial"])
def test_planned_move_with_untried_settings_is_refused_on_each_node(order, forced, remedy):
    cluster = after_a_reboot("").with_untried("svc1").do(order, "run 10s")
    assert cluster.answer().startswith("answers: REFUSED")
    assert UNTRIED in cluster.answer()
    assert "--force" in cluster.answer()
    assert (cluster.where(), cluster.stops(), cluster.core("deb2").in_standby()) == ("deb2", [], False)
    if remedy == "force":
        cluster.do(forced)
    else:
        cluster.with_untried().do(order)
    assert cluster.do("run 10s").where() == "deb1"


def test_untried_settings_refuse_no_order_that_leaves_their_service_where_it_is():
    cluster = Cluster("services=svc1,svc2").with_untried("svc1")
    for order in (
        "giveback svc1 on deb1",
        "standby deb2 on deb1 entering",
        "standby deb2 on deb1 online",
        "switch svc2 on deb1",
    ):
        assert cluster.do(order, "run 10s").answer().startswith("answers: DONE")
    assert (cluster.where(), cluster.where("svc2")) == ("deb1", "deb2")


def test_leave_with_untried_settings_is_refused():
    cluster = Cluster("").with_untried("svc1")
    cluster.world.post("deb1", DaemonStopping(StopKind.TRY_LEAVE, 99))
    assert UNTRIED in cluster.do("run 10s").answer()
    assert cluster.where() == "deb1"


@pytest.mark.parametrize("fault", ["kill deb1", "leave deb1", "check svc1 on deb1 fails"])
def test_failover_is_tried_with_untried_settings(fault):
    assert Cluster(CHECKED).with_untried("svc1").do(fault, "run 20s").where() == "deb2"


def test_failback_waits_until_the_settings_are_tried():
    cluster = after_a_reboot().with_untried("svc1").do("run 60s")
    assert (cluster.where(), cluster.rule("deb2")) == ("deb2", "A12")
    assert cluster.with_untried().do("run 30s").where() == "deb1"


# The rules that no random run needs, each with the scenario that fails without it.
BROKEN = {
    "A2": (
        partial(test_moves_after_failed_health_check_obey_resource_monitor_limits, "monitor=none", "A2"),
        Edit(checks.plan, "service.monitoring.action is MonitorAction.NONE", "False"),
    ),
    "A5": (
        test_service_moves_if_health_check_recovers_only_on_passive_node,
        Edit(checks.plan, "instance.move.lacked_better_node", "False"),
    ),
    "A7": (
        test_no_failback_to_node_with_different_service_file,
        Edit(failback.plan, 'table[name].file_digest not in ("", service.file)', "False"),
    ),
    "A8": (
        test_failed_failback_suspends_failback_of_other_services,
        Edit(failback.plan, "entry.state is State.START_FAILED", "False"),
    ),
    "A12": (
        test_failback_waits_until_the_settings_are_tried,
        Edit(failback.plan, "why_untried(state, group) is not None", "False"),
    ),
}


@pytest.mark.nightly
@pytest.mark.parametrize("rule", BROKEN)
def test_placement_scenario_fails_if_the_rule_it_covers_is_removed(rule):
    """So each scenario really depends on its rule."""
    scenario, edit = BROKEN[rule]
    with applied(Mutant(rule, rule, Profile.PLACEMENT, (edit,))), pytest.raises(AssertionError):
        scenario()


def test_every_placement_mutation_still_applies_to_current_source():
    """A rename in the core that breaks one is reported by `make test-slow`, and not only by the long runs."""
    for rule, (_scenario, edit) in BROKEN.items():
        with applied(Mutant(rule, rule, Profile.PLACEMENT, (edit,))):
            pass

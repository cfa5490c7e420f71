"""A core cannot excuse itself: if it keeps a service down for a false reason, the simulator objects."""

from contextlib import nullcontext

import pytest

from opensvc_hb.core.lease import claim, waiver
from opensvc_hb.core.model import instance
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.peers import fencing, membership
from opensvc_hb.core.queries import silence_times
from opensvc_hb.core.rules import monitor_table
from opensvc_hb.core.rules.situation import Verdict
from opensvc_hb.core.services import action_results, failed_start, link_wait, negotiation
from opensvc_hb.sim.invariants import allowed_holds
from opensvc_hb.sim.invariants.checker import Checker, Violation
from opensvc_hb.sim.invariants.takeover import NO_TAKEOVER
from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.scenarios.script import ScriptLine
from opensvc_hb.sim.trial import Trial, execute_trial
from tests.conversation import parse_spec
from tests.sim.kept_schedules import KEPT
from tests.sim.mutants import Edit, Mutant, applied

BRIEF = "links=net:10 limit_s=2.0 restart_within_s=4.0 leave_within_s=4.0"
LEASED = "links=net:10,dio:10"
RELATED = "services=svc1,svc2 relations=svc1/hard_anti_affinity/svc2"  # met, because svc2 stays frozen
OPENING = "0 boot deb1; 0 boot deb2; 1 unfreeze svc1 on deb1; 2 unfreeze svc1 on deb2"
TWO_TAKEOVERS = "each node takes over unheard, and the last one restarts its daemon as the other one wakes"
POWER_CUT = "5 kill deb1; 30 boot deb1"


def schedule_of(script):
    """Return `TIME LINE; ...` as a schedule, after svc1 has started on deb1."""
    lines = [line.split(maxsplit=1) for line in f"{OPENING}; {script}".split("; ")]
    return [ScriptLine(float(at), line) for at, line in lines]


def violation(script, *edits, scene="", with_recovery=True, **row):
    schedule = schedule_of(script)
    with applied(Mutant("", "", Profile.QUIET, edits, **row)):
        return execute_trial(parse_spec(f"{BRIEF} {scene}".split()), schedule, with_recovery).violation


def pretext(row):
    """After the service's first start, the core names this row instead of each start."""
    decision = "rule = strictest_rule(rules)"
    lie = f"""
    if rule.verdict in _START_VERDICTS and instance.highest_epoch:
        return replace(rule, id={row!r}, verdict=Verdict.HOLD)"""
    return Edit(negotiation.matching_rule, decision, decision + lie)


def assert_refuted(found, row):
    assert found is not None
    assert row in found.sentence
    assert "that is not so" in found.sentence


@pytest.mark.parametrize("row", allowed_holds.WITHHELD_TAKEOVERS)
def test_false_reason_against_a_takeover_is_refuted_at_once(row):
    assert_refuted(violation(POWER_CUT, pretext(row), with_recovery=False), row)


@pytest.mark.nightly
@pytest.mark.parametrize("row", allowed_holds.HOLDS)
def test_false_reason_for_an_outage_is_refuted(row, monkeypatch):
    monkeypatch.delitem(allowed_holds.WITHHELD_TAKEOVERS, row, raising=False)  # that judge would come first
    assert_refuted(violation("5 stop svc1 on deb1", pretext(row), scene=RELATED), row)


@pytest.mark.nightly
@pytest.mark.parametrize("row", allowed_holds.OUTAGES_WITHOUT_PEER)
def test_false_reason_of_the_last_node_is_refuted(row, monkeypatch):
    monkeypatch.delitem(allowed_holds.WITHHELD_TAKEOVERS, row, raising=False)  # that judge would come first
    assert_refuted(violation("5 heal", pretext(row), scene=f"{LEASED} {RELATED} gone=daemon-kill@deb1"), row)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("row", "order", "end"),
    [
        ("D11", "hold svc1 on deb1", "on svc1 on deb1"),
        ("U6", "freeze-start svc1 on deb1", "unfreeze svc1 on deb1"),
    ],
)
def test_order_that_has_ended_is_no_excuse(row, order, end):
    found = violation(f"5 {order}; 7 {end}; 20 stop svc1 on deb1", pretext(row))
    assert_refuted(found, row)


@pytest.mark.nightly
@pytest.mark.parametrize("author", [*allowed_holds.FREEZE_CAUSES, "operator", ""])
def test_freeze_without_its_cause_is_refuted(author, monkeypatch):
    monkeypatch.setattr("opensvc_hb.core.services.agent_freeze.FROZEN_BY_AGENT", "so that nothing thaws it")
    freeze = f"Freeze({author!r}, {allowed_holds.NEW_SERVICE_REASON!r}, '')"
    frozen = f"replace(instance, freeze={freeze}), State.FROZEN_STOP, reason"
    edit = Edit(action_results._on_stop_finished, "instance, State.STOPPED, reason", frozen)
    assert_refuted(violation("4 freeze-stop svc1 on deb2; 5 stop svc1 on deb1", edit), "deb1 O4")


@pytest.mark.nightly
@pytest.mark.parametrize("row", allowed_holds.REPAIRS)
def test_false_reason_of_the_resource_monitor_is_no_excuse(row):
    """The service has really died, but the other node could take it."""
    lie = f"rule.id == ('M1' if situation.answer is Status.UP else {row!r})"
    edit = Edit(monitor_table.decide_monitored, "rule.matches(situation)", lie)
    found = violation("5 resources svc1 down on deb1", edit, scene="monitor=switch")
    assert found is not None
    assert "keeps it down" in found.sentence


# The functions from which a judge could take an excuse, each broken so that no node takes over.
BROKEN_TAKEOVERS = {
    "pinned": ("", Edit(fencing.is_pinned_to_peer, "return False", "return not peer.confirmed_dead")),
    "standby": ("", Edit(NodeState.in_standby, "return ", "return self.config.node == 'deb2' or ")),
    "obstacle": (
        "",
        Edit(
            instance.obstacle,
            "return service.obstacle",
            "return 'x' * (instance.epoch < instance.highest_epoch)",
        ),
    ),
    "promise": (
        "",
        Edit(
            membership._apply_beat,
            "note_promise(turn, peer, beat)",
            "note_promise(turn, peer, replace(beat, restarting_for_s=900.0))",
        ),
    ),
    "unreadable": ("", Edit(silence_times.unreadable_until, "default=0.0", "default=1e9")),
    "claim": (LEASED, Edit(claim._claim_obstacle, "return slot_problem(peer)", "return 'no'")),
    "waiver": (LEASED, Edit(waiver.has_waiver_for_us, "slot = peer.slot", "return True")),
    "fencing": (
        "fence_s=1.0",
        Edit(fencing.on_fence_result, "return\n    if event.is_off:", "return\n    if False:"),
    ),
}


@pytest.mark.parametrize("name", BROKEN_TAKEOVERS)
def test_late_takeover_is_found_whatever_the_core_believes(name, monkeypatch):
    """No judge may call the broken function, or believe its result."""
    monkeypatch.setattr("opensvc_hb.sim.invariants.takeover.WITHHELD_TAKEOVERS", {})  # only the time judges
    scene, edit = BROKEN_TAKEOVERS[name]
    found = violation(POWER_CUT, edit, scene=scene, with_recovery=False)
    assert found is not None
    assert found.invariant == NO_TAKEOVER


@pytest.mark.parametrize("scene", ["", LEASED, "fence_s=1.0"])
def test_sound_core_passes_the_same_power_cut(scene):
    """So the mutants cause the violations, and the schedule does not."""
    assert violation(POWER_CUT, scene=scene, with_recovery=False) is None


@pytest.mark.parametrize("was_heard", [False, True])
def test_old_report_of_a_takeover_is_excused_only_if_no_beat_passed_between_the_takeovers(was_heard):
    scene, *lines = (line.split(maxsplit=1) for line in KEPT[TWO_TAKEOVERS].strip().splitlines())
    spec = parse_spec(scene[1].split())
    world, network = spec.world()
    trial = Trial(spec, world, network, Checker(world, forbid_double_run=True))
    if was_heard:
        world.timeline.after(59.0, trial.checker.witness.heard_at.update, {"deb1": 59.0})
    with pytest.raises(Violation, match="old word obeyed") if was_heard else nullcontext():
        trial.safety([ScriptLine(float(at), line) for at, line in lines])
    assert "P1" in trial.checker.rules


@pytest.mark.nightly
def test_failed_start_that_is_not_stopped_is_no_excuse():
    """Its leftovers keep a healthy node from the service."""
    script = "4 action svc1 start on deb2 fails; 4 action svc1 start on deb2 dirty; 5 switch svc1 on deb1"
    assert violation(script) is None
    edit = Edit(failed_start.on_start_failed, "_has_left_nothing(event)", "True")
    assert_refuted(violation(script, edit), "S5")


@pytest.mark.parametrize(("shift_s", "sentence"), [(60.0, "has not left"), (-60.0, "before its link")])
def test_move_after_a_pulled_cable_is_neither_late_nor_early(shift_s, sentence):
    edit = Edit(link_wait.ends_at, "min([late_end, *confirmed_ends])", f"late_end + {shift_s}")
    assert sentence in violation("5 heal", edit, scene="monitor=switch evaluate_every_s=0.5").sentence


@pytest.mark.nightly
def test_slow_start_that_stays_failed_although_it_is_up_is_found():
    """No other node can take the service, so only O11 ends the failure."""
    script = "4 action svc1 start on deb2 late 70s; 5 freeze-stop svc1 on deb1; 80 hold svc1 on deb1"
    assert "O11" in execute_trial(parse_spec(["links=net:10"]), schedule_of(script)).rules
    assert violation(script, scene="limit_s=100.0", row="O11") is not None


def test_repeated_offers_are_found_without_a_command():
    found = violation("5 heal", row="N1", verdict=Verdict.WITHDRAW, with_recovery=False)
    assert found is not None
    assert found.invariant == "offered again and again"

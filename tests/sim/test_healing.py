"""The end of a trial: services that may run do run, the others wait for an operator; also with one node."""

import contextlib
from dataclasses import replace
from pathlib import Path

import pytest

from opensvc_hb.core.rules.related import RELATION_RULES
from opensvc_hb.core.rules.table import RULES
from opensvc_hb.core.writers import pending_stop
from opensvc_hb.sim.campaign import format_replay_script
from opensvc_hb.sim.invariants.allowed_holds import HOLDS, OUTAGES_WITHOUT_PEER
from opensvc_hb.sim.invariants.checker import Violation
from opensvc_hb.sim.invariants.liveness import NOT_UP_INVARIANT
from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.scenarios.script import ScriptLine
from opensvc_hb.sim.trial import execute_trial
from tests.conversation import parse_spec
from tests.sim.mutants import Edit, Mutant, applied

OPENING = (
    ScriptLine(0.0, "boot deb1"),
    ScriptLine(0.0, "boot deb2"),
    ScriptLine(1.0, "unfreeze svc1 on deb1"),
    ScriptLine(1.5, "unfreeze svc1 on deb2"),
)
"""After it svc1 runs on deb1."""


def ended(*lines, scene="links=net:1,dio:1"):
    """What is not as it must be at the end of a trial; None for nothing."""
    deeds = [ScriptLine(3.0 + place, line) for place, line in enumerate(lines)]
    done = execute_trial(parse_spec(scene.split()), [*OPENING, *deeds])
    assert done.reached_liveness
    return done.violation


@pytest.mark.parametrize("links", ["net:1", "net:1,dio:1"])
@pytest.mark.parametrize(
    "gone", ["kill@deb1", "leave@deb1", "daemon-stop@deb1", "daemon-kill@deb1", "kill@deb2"]
)
def test_last_surviving_node_starts_every_service_it_is_allowed_to_run(links, gone):
    assert ended(scene=f"links={links} gone={gone} restart_within_s=4.0") is None


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [
        ("freeze-stop svc1 on deb2", "freeze-stop svc1 on deb1"),
        ("off svc1 on deb1",),
        ("action svc1 start on deb2 fails", "freeze-stop svc1 on deb1"),
        ("action svc1 stop on deb1 fails", "switch svc1 on deb1"),
        ("resources svc1 down on deb1",),
        (
            "action svc1 start on deb2 fails",
            "switch svc1 on deb1",
            "action svc1 stop on deb1 fails",
            "heal",
            "stop svc1 on deb1",
        ),
        (
            "action svc1 start on deb1 fails",
            "action svc1 start on deb2 fails",
            "switch svc1 on deb1",
            "hold svc1 on deb1",
        ),
    ],
    ids=lambda lines: lines[-1],
)
def test_blocked_service_starts_after_operator_follows_the_printed_advice(lines):
    assert ended(*lines) is None


@pytest.mark.nightly
def test_simulator_flags_service_kept_down_by_rule_not_on_the_allowed_list(monkeypatch):
    monkeypatch.setattr(
        "opensvc_hb.sim.invariants.liveness.HOLDS", {row: hold for row, hold in HOLDS.items() if row != "O4"}
    )
    brief = "links=net:1,dio:1 limit_s=5.0 leave_within_s=5.0 restart_within_s=4.0"  # all are waited for
    violation = ended("freeze-stop svc1 on deb2", "freeze-stop svc1 on deb1", scene=brief)
    assert violation.invariant == NOT_UP_INVARIANT
    assert "O4" in violation.sentence


LATE = (
    "action svc1 stop on deb1 fails",
    "action svc1 start on deb2 fails",
    "cut all deb1<>deb2",
    "disk deb1 fails",
)
"""All paths are out for a moment, and what has to end on deb1 ends too late."""


LATE_BESIDES = {
    "alone": [],
    "frozen started, unheard": [ScriptLine(6.0, "freeze-start svc1 on deb1")],
    "and its daemon dies": [ScriptLine(7.2, "daemon-kill deb1"), ScriptLine(7.3, "daemon-start deb1")],
}


@pytest.mark.slow
@pytest.mark.parametrize("besides", LATE_BESIDES)
@pytest.mark.parametrize("is_broken", [False, pytest.param(True, marks=pytest.mark.nightly)])
def test_simulator_flags_service_that_stays_down_after_its_slow_stop_has_finished(besides, is_broken):
    final = "stop.final_state if state in (State.STOPPING, State.STOP_FAILED) else None"
    rule = Mutant("forgotten", "", Profile.DISK, edits=(Edit(pending_stop.carry_over, final, "None"),))
    faults = [ScriptLine(5.0 + place / 2, line) for place, line in enumerate(LATE)] + LATE_BESIDES[besides]
    over = [ScriptLine(7.3, line) for line in ("heal", "disk deb1 works", "action svc1 stop on deb1 works")]
    scene = parse_spec(["links=net:1,dio:1", "limit_s=5.0", "start_s=0.02", "evaluate_every_s=1.0"])
    with applied(rule) if is_broken else contextlib.nullcontext():
        violation = execute_trial(scene, [*OPENING, *faults, *over]).violation
    assert (violation is not None and "O7" in violation.sentence) is is_broken


def test_saved_simulator_failure_scenario_includes_the_recovery_steps():
    scene = parse_spec(["links=net:1", "gone=kill@deb2"])
    done = execute_trial(scene, [*OPENING, ScriptLine(4.0, "heal")])
    failed = replace(done, violation=Violation(NOT_UP_INVARIANT, "as if", done.tally.simulated_s))
    lines = format_replay_script(failed, "a test").splitlines()
    assert lines.index("heal") < lines.index("calm") < lines.index("kill deb2")


def test_documentation_lists_every_rule_that_may_keep_a_service_down():
    text = (Path(__file__).parent / "README.md").read_text(encoding="utf-8")
    named = text.partition("### What must run in the end")[2].partition("## What every profile")[0]
    rows = {*HOLDS, *OUTAGES_WITHOUT_PEER}
    assert rows <= {rule.id for rule in (*RELATION_RULES, *RULES)}
    assert [row for row in sorted(rows) if row not in named] == []

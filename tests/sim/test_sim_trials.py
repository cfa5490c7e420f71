"""Trials of the simulator: the same for the same seed, sound in every profile, short when they fail."""

from itertools import product
from pathlib import Path

import pytest

from opensvc_hb.core.rules.situation import Verdict
from opensvc_hb.sim.campaign import format_replay_script, run
from opensvc_hb.sim.cluster.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.cluster.disks import Disk
from opensvc_hb.sim.invariants.checker import ONE_INSTANCE, Checker, Violation
from opensvc_hb.sim.scenarios.cluster_spec import NODES, Spec
from opensvc_hb.sim.scenarios.nodes import MACHINE_PAUSE_SHARE
from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.scenarios.script import ScriptLine
from opensvc_hb.sim.shrink import FailureShrinker, without_lines
from opensvc_hb.sim.trial import Trial, draw_trial, execute_trial, run_trial
from tests.conversation import Play, parse_spec
from tests.sim import many_seeds
from tests.sim.many_seeds import campaign, node_count_for
from tests.sim.mutants import Mutant, applied

MADE_SHORT_ONCE = pytest.mark.xdist_group("made short")

STEPS = 2_500
LONG_STEPS = 60_000

OPENING = (
    ScriptLine(0.0, "boot deb1"),
    ScriptLine(0.0, "boot deb2"),
    ScriptLine(1.0, "unfreeze svc1 on deb1"),
    ScriptLine(1.5, "unfreeze svc1 on deb2"),
)
"""After it svc1 runs on deb1."""

ISOLATED = (ScriptLine(6.0, "cut net deb1<>deb2"), ScriptLine(6.0, "disk deb1 fails"))
"""The owner reaches neither its peer nor the disk."""

LEASED = Spec(links="net:2,dio:2", seed=7)


@pytest.mark.slow
@pytest.mark.parametrize(
    "profile",
    [pytest.param(each, marks=() if each is Profile.CHAOS else pytest.mark.nightly) for each in Profile],
    ids=lambda profile: profile.value,
)
def test_simulation_with_same_seed_gives_same_trace(profile):
    first, again, other = run_trial(profile, 5, 0), run_trial(profile, 5, 0), run_trial(profile, 6, 0)
    assert first.trace == again.trace
    assert first.tally == again.tally
    assert first.trace != other.trace


@pytest.mark.slow
@pytest.mark.parametrize("profile", list(Profile), ids=lambda profile: profile.value)
def test_safety_invariants_hold_in_simulation_under_every_fault_profile(profile):
    """The seed is fixed, so only a change of the code can cause a failure."""
    done = run(profile, 1, STEPS)
    assert done.failure is None, str(done.failure.violation)
    assert done.tally.steps >= STEPS


@pytest.mark.nightly
@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("profile", list(Profile), ids=lambda profile: profile.value)
@pytest.mark.parametrize("seed", [1, 2026, 4028925356])
def test_safety_invariants_hold_in_long_simulation(profile, seed):
    """The seeds are fixed, so only a change of the code can cause a failure. `make sim` draws new ones."""
    done = run(profile, seed, LONG_STEPS)
    assert done.failure is None, f"seed {seed}, trial {done.failed_trial}: {done.failure.violation}"


def test_make_sim_draws_new_seeds_unless_one_is_given_and_covers_each_profile_and_size(monkeypatch, capsys):
    """Old seeds find only faults that have been fixed."""
    runs = []

    def recorded(profiles, seeds, *_arguments):
        runs.append({(profile, seed, node_count_for(seed)) for profile in profiles for seed in seeds})
        return ()

    monkeypatch.setattr(many_seeds, "campaign", recorded)
    for arguments in ([], [], ["--seed", "7", "--steps", "1000"]):
        assert many_seeds.main(arguments) == 0
    assert runs[0].isdisjoint(runs[1])
    assert min(seed for _, seed, _ in runs[2]) == 7
    assert "the same again: make sim SEED=7 STEPS=1000\n" in capsys.readouterr().out
    for done in runs:
        assert {(profile, nodes) for profile, _, nodes in done} == set(product(Profile, (2, 3, 4, 5)))


@pytest.mark.slow
def test_make_sim_prints_a_command_that_replays_a_violation(capsys):
    with applied(
        Mutant(
            "always offer", "a running peer forbids a start", Profile.QUIET, row="S4", verdict=Verdict.START
        )
    ):
        assert many_seeds.main(["--seed", "1", "--steps", "1", "--processes", "1", "--nodes", "2"]) == 1
        failure, replay = capsys.readouterr().out.splitlines()[-2:]
        options = replay.split(" simulate ")[1].split()
        values = dict(zip(options[::2], options[1::2]))
        numbers = [int(values[name]) for name in ("--seed", "--steps", "--nodes")]
        again = run(Profile(values["--faults"]), numbers[0], numbers[1], nodes=numbers[2])
    assert str(again.failure.violation).splitlines()[0] in failure


@pytest.mark.nightly
def test_simulations_in_worker_processes_give_same_traces_as_in_main_process():
    parts = {part.seed: part for part in campaign([Profile.QUIET], [3, 4], 1, 2)}
    assert {seed: part.trace for seed, part in parts.items()} == {
        seed: run(Profile.QUIET, seed, 1, nodes=node_count_for(seed)).trace for seed in (3, 4)
    }


@pytest.mark.nightly
@pytest.mark.parametrize("profile", list(Profile), ids=lambda profile: profile.value)
def test_simulated_faults_stay_within_clock_drift_and_pause_limits_that_lease_assumes(profile):
    for number in range(150):
        scene, deeds = draw_trial(profile, 11, number)
        rates = [float(rate) for rate in scene.rates.split(",")]
        assert max(rates) / min(rates) < RATE_RATIO_MAX
        assert scene.resets
        assert parse_spec(scene.line().split()[1:]) == scene
        slept = {}
        for deed in deeds:
            word, _, node = deed.line.partition(" ")
            if word == "pause":
                slept[node] = deed.at
            elif word == "suspend":
                slept.pop(node, None)  # its clock stands still, too: what follows is another matter
            elif word == "resume" and scene.judged and node in slept:
                t = scene.timeout_s * min(1.0, scene.uneven)
                assert deed.at - slept[node] <= MACHINE_PAUSE_SHARE * t + 0.001
        stuck = any(deed.line.startswith("processes") for deed in deeds)
        assert not (scene.judged and stuck and slept), "a reset may come late once, not twice"


@pytest.mark.slow
def test_generated_clusters_vary_in_all_parameters():
    scenes = [draw_trial(profile, 1, number)[0] for profile in Profile for number in range(60)]
    for name in ("links", "uneven", "services", "wait_for_peer_s", "takeover", "heal", "lease", "holds_more"):
        assert len({getattr(scene, name) for scene in scenes}) > 1, name
    assert {scene.uses_lease for scene in scenes} == {True, False}
    assert any("@deb2+deb1" in scene.services for scene in scenes)
    assert any(scene.links.startswith("dio:") for scene in scenes)


# -- what the lease assumes is needed ---------------------------------------------------------


def violation_of(scene, deeds, prepare=lambda world: None):
    """What a schedule violates in a scene, None for nothing; `prepare` alters its world first."""
    world, network = scene.world()
    prepare(world)
    trial = Trial(scene, world, network, Checker(world, forbid_double_run=True))
    try:
        trial.safety(deeds)
        world.run(3 * scene.timeout_s)
    except Violation as violation:
        return violation.invariant
    return None


@pytest.mark.slow
def test_isolated_node_stops_service_before_peer_starts_it():
    hangs = ScriptLine(5.0, "action svc1 stop on deb1 hangs")
    stuck = ScriptLine(5.0, "processes svc1 on deb1 stuck")
    worlds = []
    for faults in ((), (hangs,), (hangs, stuck)):
        assert violation_of(LEASED, (*OPENING, *faults, *ISOLATED), worlds.append) is None
    assert [world.nodes_running("svc1") for world in worlds] == [["deb2"]] * 3


def test_excessive_clock_drift_breaks_lease_safety():
    slow = parse_spec([*LEASED.line().split()[1:], "rates=0.6,1.0"])
    hangs = ScriptLine(5.0, "action svc1 stop on deb1 hangs")
    assert violation_of(slow, (*OPENING, hangs, *ISOLATED)) == ONE_INSTANCE


def test_service_that_survives_kill_and_reset_breaks_lease_safety():
    endless = parse_spec([*LEASED.line().split()[1:], "resets=False"])
    deeds = [
        ScriptLine(5.0, "action svc1 stop on deb1 hangs"),
        ScriptLine(5.0, "processes svc1 on deb1 stuck"),
    ]
    assert violation_of(endless, (*OPENING, *deeds, *ISOLATED)) == ONE_INSTANCE


@pytest.mark.slow
def test_nodes_using_different_lease_disks_break_lease_safety():
    def two_disks(world):
        for node in NODES:
            world.disks[node, "/dev/shared"] = Disk()

    cut = ScriptLine(6.0, "cut net deb1<>deb2")
    assert violation_of(LEASED, (*OPENING, cut)) is None
    # What a node cannot read of the other is no leave; a copy that stands still is.
    copied = ScriptLine(5.0, "cut net deb1>deb2")

    def stale_copy(world):
        shared, copy = Disk(), Disk()
        world.disks["deb1", "/dev/shared"] = shared
        world.disks["deb2", "/dev/shared"] = copy
        world.timeline.after(4.0, lambda: copy.slots.update(shared.slots))

    assert violation_of(LEASED, (*OPENING, cut), two_disks) is None
    assert violation_of(LEASED, (*OPENING, copied, cut), stale_copy) == ONE_INSTANCE


def test_long_machine_pause_breaks_lease_safety():
    """The guardian is paused too. Only a watchdog device covers this case."""
    deeds = (*OPENING, ScriptLine(6.0, "pause deb1"), ScriptLine(11.0, "resume deb1"))
    assert violation_of(LEASED, deeds) == ONE_INSTANCE


PAUSES_AT = (0.5, 0.58, 0.62, 0.66, 0.7, 0.74, 0.77)
"""Shares of T from the cut to a pause, while what runs is to end; later on a reset alone ends it."""


def paused_while_ending(share):
    """What such pauses of a node that is cut off violate, with a stop that hangs; None: nothing."""
    scene = parse_spec([*LEASED.line().split()[1:], "rates=0.977,1.024", "kill_s=0.06"])
    t = scene.timeout_s
    found = set()
    for at in PAUSES_AT:
        pause = (ScriptLine(6.0 + at * t, "pause deb1"), ScriptLine(6.0 + (at + share) * t, "resume deb1"))
        hangs = ScriptLine(5.0, "action svc1 stop on deb1 hangs")
        found.add(violation_of(scene, (*OPENING, hangs, *ISOLATED, *pause)))
    return found


@pytest.mark.slow
def test_machine_pause_within_documented_limit_keeps_lease_safe():
    assert paused_while_ending(MACHINE_PAUSE_SHARE) == {None}
    assert ONE_INSTANCE in paused_while_ending(2 * MACHINE_PAUSE_SHARE)
    promise = (Path(__file__).parents[2] / "docs/1-plan/how-it-works.md").read_text()
    assert f"for more than {MACHINE_PAUSE_SHARE:g} of the timeout" in promise


# -- a failure is made short, and kept ---------------------------------------------------------


@pytest.fixture(scope="module")
def failure():
    """A trial that fails, among deeds that have nothing to do with it."""
    endless = parse_spec([*LEASED.line().split()[1:], "resets=False", "services=svc1,svc2"])
    noise = [
        ScriptLine(3.0 + 0.1 * n, f"action svc1 start on deb2 takes 0.{n + 1}s" if n % 2 else "heal")
        for n in range(20)
    ]
    cause = [
        ScriptLine(5.5, "action svc1 stop on deb1 hangs"),
        ScriptLine(5.5, "processes svc1 on deb1 stuck"),
    ]
    outcome = execute_trial(endless, [*OPENING, *noise, *cause, *ISOLATED])
    assert outcome.violation is not None
    return outcome


@pytest.fixture(scope="module")
def shortest(failure):
    """It, made short."""
    return FailureShrinker(failure).shrink()


@pytest.mark.nightly
@MADE_SHORT_ONCE
def test_failing_fault_schedule_is_reduced_to_minimal_steps(failure, shortest):
    assert shortest.violation.invariant == failure.violation.invariant == ONE_INSTANCE
    lines = [deed.line for deed in shortest.schedule]
    assert "heal" not in lines
    assert not any("start on deb2" in line for line in lines)
    assert len(lines) < len(failure.schedule) / 2
    assert shortest.spec.services == "svc1"


@pytest.mark.nightly
@MADE_SHORT_ONCE
def test_failing_fault_schedule_can_be_saved_as_replayable_scenario(shortest):
    text = format_replay_script(shortest, "a test")
    play = Play()
    assert play.perform(text).startswith("# Found by the simulator (a test): two instances")
    assert play.world.nodes_running("svc1") == ["deb1", "deb2"]
    messages = [f"{line.node} {line.text}" for line in play.world.log if line.node != "-"]
    seen = [line.split(maxsplit=1)[1] for line in shortest.violation.lines if line.split()[1] != "-"]
    assert seen
    assert [line for line in seen if line not in messages] == []


def test_shrinking_never_makes_the_pause_of_a_machine_longer():
    """A machine that never resumes has two instances for a reason that the trial did not have."""
    schedule = [ScriptLine(1.0, "pause deb1"), ScriptLine(1.1, "resume deb1"), ScriptLine(2.0, "kill deb2")]
    assert without_lines(schedule, range(1, 3)) == schedule[:2]
    assert without_lines(schedule, range(2)) == schedule[2:]

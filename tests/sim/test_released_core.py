"""A node of the last release and one of today, in a simulated cluster: never does a service run twice."""

from __future__ import annotations

import importlib
from types import SimpleNamespace

import pytest

from opensvc_hb.sim import trial
from opensvc_hb.sim.scenarios.cluster_spec import NODES
from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.scenarios.script import ScriptRunner
from tests.sim import released_core, released_names

STEPS = 25_000
PROFILES = ("quiet", "lossy", "partition", "disk", "chaos", "resources", "silences")
"""Those about what the release has, too."""
TARGET_COMMANDS = ("on", "off", "hold", "retry")
"""The release knows no such word."""


@pytest.fixture(scope="module")
def laid_out(released_source, tmp_path_factory):
    released_core.lay_out(released_source, tmp_path_factory.mktemp("core"))


@pytest.mark.slow
def test_data_structures_of_previous_release_convert_to_current_field_names_and_back(laid_out):
    translator = released_core.Translator()
    old = importlib.import_module(f"{released_core.PACKAGE}.core.node_state")
    moved = {"yielding": old.Purpose.LEASE, "handing_until": 5.0}
    then = old.Instance("web", old.State.STARTING, **moved)
    today = translator.translate(then)
    assert type(today).__module__.startswith("opensvc_hb.")
    assert translator.translate(today) == then


@pytest.mark.parametrize(
    ("table", "name", "wrong"),
    [
        ("CLASSES", "Beat", "NoSuchClass"),
        ("CLASSES", "ResetNode", "ResetNode"),
        ("FIELDS", "Beat.left", "no_such_field"),
        ("FIELDS", "NodeState.sequence", "lease.no_such_field"),
        ("FIELDS", "Beat.never_released", "left"),
        ("MEMBERS", "Purpose.LEASE", "NO_SUCH_MEMBER"),
    ],
)
def test_translating_unknown_field_of_previous_release_raises_error(laid_out, table, name, wrong):
    """Otherwise a renamed field would silently get its default value."""
    names = SimpleNamespace(**{**vars(released_names), table: {**vars(released_names)[table], name: wrong}})
    with pytest.raises(released_core.NameIsMissing, match=name):
        released_core.Translator(names)


def perform(scene, deeds, released):
    """Return how many steps a trial took, and which service ran twice in it; None: none."""
    world, network = scene.world()
    twice = []

    def occupied(_node, service):
        if scene.judged and len(world.nodes_running(service)) > 1:
            twice.append(f"{service} at {world.now:.3f}: {scene.line()}")

    world.on_occupied = occupied
    hands = ScriptRunner(world, network, scene.all_services(), is_honest=True)
    with released_core.decides_on(released):
        for deed in deeds:
            world.timeline.run_until(deed.at)
            if deed.line.partition(" ")[0] not in TARGET_COMMANDS:
                hands.do(deed.line)
        hands.do("calm")
        world.run(5 * scene.longest_timeout_s)
    return world.steps_count, twice[0] if twice else None


@pytest.mark.nightly
@pytest.mark.parametrize("profile", PROFILES)
def test_previous_and_current_release_never_run_the_same_service_at_once(laid_out, profile):
    """A double start that two released nodes also make is a fault of the release, and does not count."""
    number = done = 0
    while done < STEPS:
        scene, deeds = trial.draw_trial(Profile(profile), 5, number)
        for node in NODES:
            steps, twice = perform(scene, deeds, (node,))
            done += steps
            if twice is not None:
                assert perform(scene, deeds, NODES)[1] is not None, f"{node} is released: {twice}"
        number += 1

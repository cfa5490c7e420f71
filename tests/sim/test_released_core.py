"""A node of the last release and one of today, in a simulated cluster: never does a service run twice."""

from __future__ import annotations

import pytest
import released_core

from opensvc_hb.sim import trial
from opensvc_hb.sim.deeds import Hands
from opensvc_hb.sim.faults import Profile
from opensvc_hb.sim.scenes import NODES

STEPS = 25_000
PROFILES = ("quiet", "lossy", "partition", "disk", "chaos", "resources", "silences")
"""Those about what the release has, too."""
WISHES = ("on", "off", "hold", "retry")
"""The release knows no such word."""


@pytest.fixture(scope="module")
def laid_out(released_source, tmp_path_factory):
    released_core.lay_out(released_source, tmp_path_factory.mktemp("core"))


def perform(scene, deeds, released):
    """Return how many steps a trial took, and which service ran twice in it; None: none."""
    world, network = scene.world()
    twice = []

    def occupied(_node, service):
        if scene.judged and len(world.where(service)) > 1:
            twice.append(f"{service} at {world.now:.3f}: {scene.line()}")

    world.on_occupied = occupied
    hands = Hands(world, network, scene.all_services(), is_truthful=True)
    with released_core.decides_on(released):
        for deed in deeds:
            world.timeline.run_until(deed.at)
            if deed.line.partition(" ")[0] not in WISHES:
                hands.do(deed.line)
        hands.do("calm")
        world.run(5 * scene.longest_timeout_s)
    return world.steps_count, twice[0] if twice else None


@pytest.mark.nightly
@pytest.mark.parametrize("profile", PROFILES)
def test_a_released_node_and_one_of_today_never_run_a_service_both(laid_out, profile):
    """What two released ones do as well is theirs: it was mended since."""
    number = done = 0
    while done < STEPS:
        scene, deeds = trial.drawn(Profile(profile), 5, number)
        for node in NODES:
            steps, twice = perform(scene, deeds, (node,))
            done += steps
            if twice is not None:
                assert perform(scene, deeds, NODES)[1] is not None, f"{node} is released: {twice}"
        number += 1

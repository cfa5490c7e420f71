"""Scenarios about the choice of a node: checks, failback, standby and relations."""

from __future__ import annotations

from dataclasses import replace
from random import Random
from typing import Callable

from opensvc_hb.sim.scenarios.cluster_spec import Spec
from opensvc_hb.sim.scenarios.near_timeout import NearTimeoutScenarios


def with_placement(spec: Spec, random: Random) -> Spec:
    """Return a spec whose services have random keywords for their placement."""
    timeout_s = spec.longest_timeout_s
    return replace(
        spec,
        max_moves=random.choice([1, 2, 5]),
        move_window_s=round(timeout_s * random.choice([5.0, 20.0, 60.0]), 3),
    )


class PlacementScenarios(NearTimeoutScenarios):
    """All scenarios, including those about the choice of a node."""

    def placement_pool(self) -> list[tuple[Callable[[str], list[str]], float]]:
        """Return the scenarios that only the profile `placement` has, with their weights."""
        return [
            (self.set_target, 0.7),
            (self.switched_in_vain, 0.7),
        ]

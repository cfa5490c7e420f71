"""One trial: a cluster, its schedule, the invariants after every step, then the liveness phase.

First safety: the lines of the schedule happen at their times. Then every fault stops, all machines boot, an
operator clears the failures, and every service that is not frozen must be up on exactly one node within a
time limit. A trial is named by its profile, seed and number; the same name gives the same trace, as its hash
shows.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from random import Random
from typing import Dict, List, Optional, Sequence, Tuple

from opensvc_hb.core.states import Verb
from opensvc_hb.sim.deeds import Deed, Hands
from opensvc_hb.sim.faults import Profile, draw_deeds, draw_gone, draw_scene
from opensvc_hb.sim.healing import Healing
from opensvc_hb.sim.invariants import InvariantWatch, Violation, log_lines
from opensvc_hb.sim.network import Network
from opensvc_hb.sim.scenes import Scene
from opensvc_hb.sim.twins import MARK
from opensvc_hb.sim.world import World

CORE_RAISED = "core raised"

_RAISED = (AssertionError, LookupError, TypeError, ValueError, AttributeError, ArithmeticError)


@dataclass
class Tally:
    """What happened, counted."""

    trials: int = 0
    steps: int = 0
    healing_steps: int = 0  # steps after the faults were over
    simulated_s: float = 0.0
    takeovers: int = 0  # starts against a silent peer
    claims: int = 0  # leases that were acquired
    lease_ends: int = 0  # instances stopped because their lease had expired
    guardian_deeds: int = 0  # stops and kills by guardians
    resets: int = 0
    restarts: int = 0  # restarts of monitored resources
    moves: int = 0  # moves of services by the resource monitor

    def add(self, other: Tally) -> None:
        for name in self.__dataclass_fields__:
            setattr(self, name, getattr(self, name) + getattr(other, name))


@dataclass(frozen=True)
class TrialResult:
    """How a trial ended."""

    scene: Scene
    deeds: Tuple[Deed, ...]
    violation: Optional[Violation]  # None if all invariants held
    trace: str  # the hash of all its steps, hexadecimal
    tally: Tally
    rules: Dict[str, int] = field(default_factory=dict)  # how often each row was journaled, by id
    is_live: bool = False  # the trial got as far as the end of the faults
    ending: Tuple[Deed, ...] = ()  # the lines carried out from then on


def drawn(
    profile: Profile, seed: int, number: int, only: Sequence[str] = (), nodes: int = 2
) -> Tuple[Scene, List[Deed]]:
    """Return the cluster and the schedule of a trial; `only` names scenarios, none for all of the profile's.
    """
    random = Random(f"{profile.value} {seed} {number}")  # noqa: S311  # repeatable is what it must be
    scene = draw_scene(profile, random, nodes)
    deeds = draw_deeds(profile, scene, random, only)
    return replace(scene, gone=draw_gone(scene, random)), deeds


def try_one(
    profile: Profile, seed: int, number: int, only: Sequence[str] = (), nodes: int = 2
) -> TrialResult:
    scene, deeds = drawn(profile, seed, number, only, nodes)
    return perform(scene, deeds)


def perform(scene: Scene, deeds: Sequence[Deed], with_liveness: bool = True) -> TrialResult:
    """Run a schedule and check all invariants; liveness is checked only if `with_liveness`."""
    world, network = scene.world()
    watch = InvariantWatch(world, one_instance=scene.judged)
    violation: Optional[Violation] = None
    trial = Trial(scene, world, network, watch)
    try:
        trial.safety(deeds)
        if with_liveness:
            trial.liveness()
    except Violation as found:
        violation = found
    except _RAISED as error:
        violation = Violation(CORE_RAISED, f"{type(error).__name__}: {error}", world.now, log_lines(world))
    for line in world.log:
        world.trace.update(f"{line.at:.6f} {line.node} {line.text}".encode())
    return TrialResult(
        scene,
        tuple(deeds),
        violation,
        world.trace.hexdigest(),
        _tally(world, watch, trial.steps_then),
        dict(watch.rules),
        watch.is_live,
        tuple(trial.ending),
    )


def _tally(world: World, watch: InvariantWatch, steps_then: Optional[int]) -> Tally:
    return Tally(
        trials=1,
        steps=world.steps_count,
        healing_steps=0 if steps_then is None else world.steps_count - steps_then,
        simulated_s=world.now,
        takeovers=watch.starts_against_silence,
        claims=sum("[lease U10]" in line.text and " is ours" in line.text for line in world.log),
        lease_ends=watch.lease_ends,
        guardian_deeds=sum(line.text.startswith("the guardian ") for line in world.log),
        resets=world.resets_count,
        restarts=watch.restarts,
        moves=watch.monitor_moves,
    )


class Trial:
    """One cluster being tried."""

    def __init__(self, scene: Scene, world: World, network: Network, watch: InvariantWatch) -> None:
        self.scene = scene
        self.world = world
        self.watch = watch
        self.network = network
        self.hands = Hands(world, network, scene.all_services(), is_truthful=True)
        self.ending: List[Deed] = []
        self._is_retimed = False
        self.steps_then: Optional[int] = None  # the step count at which the faults ended

    # -- safety ------------------------------------------------------------------------------

    def safety(self, deeds: Sequence[Deed]) -> None:
        """Play the schedule."""
        self.watch.calm_since = 0.0
        for deed in deeds:
            self.world.timeline.run_until(deed.at)
            self.do(deed.line)
        self.world.run(self.scene.longest_timeout_s)

    def do(self, line: str) -> None:
        word = line.partition(" ")[0]
        if word in ("lose-store", "restore", "revert"):
            self.watch.forget_numbers(line.split()[1])
        elif word == "copy-on":
            self.watch.forget_numbers(line.split()[1] + MARK)
        self._is_retimed = self._is_retimed or word == "timeout"
        if self.watch.is_live:
            self.ending.append(Deed(self.world.now, line))
        self.world.say("-", line)
        self.watch.calm_since = self.world.now  # time limits count from this line
        if word in _VERBS:
            with self.watch.operator():
                self.hands.do(line)
        else:
            self.hands.do(line)
        if word == "revert":
            self.watch.goes_back(line.split()[1])
        self.watch.late_s = max(self.watch.late_s, self.network.weather.delay_s)

    # -- liveness ------------------------------------------------------------------------------

    def liveness(self) -> None:
        """End the faults, and check that every service runs that is allowed to."""
        self.watch.is_live = True
        self.steps_then = self.world.steps_count
        Healing(self.scene, self.world, self.watch, self.do).perform(self._is_retimed)


_VERBS = frozenset(verb.value for verb in Verb) | {"confirm-dead"}

"""The goals after a fault, and those that compare two figures of one run. Pure.

A comparison gives a target only if its other figure was measured.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from tests.bench import figures
from tests.bench.figures import KEEPALIVED, MANAGER, OURS, PACEMAKER, Figure, Target

PROCESSOR = "share of one processor"

POWER_CUT = "power cut"
ONLY_WAITS = "power cut, and the client only waits for a message"
CRASH = "the program crashes"
CABLE = "the cable is pulled"
IFDOWN = "`ifdown`"
DISK = "the data disk fails"
HANG = "the program hangs"
FAILED_MOVE = "a move fails on the other node"
SWITCHOVER = "a switchover"
ON_ALL = "`hbmgr on --all`"
SWITCH_ALL = "`hbmgr switch --all`"
CUT_ALL = "a power cut, from the end of the timeout"

MOVES_FACTOR = 2.0  # of the plain commands, for many services
DOCKER_FACTOR = 1.2  # of a plain start of docker, for the takeover of a docker host
# How many times the usual work each size has. A journal adds none, so its factor only allows for noise.
WORK = {figures.MANY_SERVICES: 10.0, figures.MANY_NODES: 8.0, figures.FULL_JOURNAL: 1.5}


@dataclass(frozen=True)
class Bound:
    """A multiple of another figure's median, plus a margin."""

    column: str
    factor: float = 1.0
    row: str = ""  # the other figure's row; "" for the same row
    margin: float = 0.0


def fault_target(what: str, timeout_s: float, has_agent: bool = False) -> Target | None:
    """Return the seconds that a client may wait after a fault; None if another figure gives the limit."""
    limits_s = {
        POWER_CUT: timeout_s + 2,
        CABLE: 1.6,  # half of keepalived's usual time, for a run without it
        IFDOWN: 1.6,
        DISK: 3.0,
        HANG: 30.0,
        FAILED_MOVE: 10.0,
    }
    if has_agent:
        limits_s.update({CRASH: 1.0, CABLE: 2.6})
    return Target(limits_s[what]) if what in limits_s else None


def check_limit_s(count: int) -> float:
    """Return the seconds that `hbmgr check` may take with so many services."""
    return 1.0 if count <= 10 else 3.0 * max(1.0, count / 100)


def with_goals(measured: Sequence[Figure]) -> tuple[Figure, ...]:
    """Return the figures with their targets."""
    judged = []
    for figure in measured:
        bound = _bound_of(figure)
        target = _target(figure, bound, measured) if bound else None
        judged.append(replace(figure, target=target) if target else figure)
    return tuple(judged)


def _find(measured: Sequence[Figure], row: str, column: str) -> Figure | None:
    return next((figure for figure in measured if figure.row == row and figure.software == column), None)


def _bound_of(figure: Figure) -> Bound | None:
    if figure.software == figures.MANY_NODES and figure.row == "the verdict: computing time":
        return None  # its work grows with the peers, of which there are 15 times as many
    if figure.software in WORK:
        return Bound(figures.USUAL_SIZE, WORK[figure.software])
    if figure.software not in figures.OUR_COLUMNS:
        return None
    if figure.benchmark == "docker":
        return Bound(MANAGER, DOCKER_FACTOR)
    if figure.what in (ON_ALL, SWITCH_ALL, CUT_ALL):
        return Bound(MANAGER, MOVES_FACTOR)
    if figure.what == CABLE:
        return Bound(KEEPALIVED, 0.5) if figure.software == OURS else Bound(OURS, margin=1.0)
    if figure.what == SWITCHOVER:
        return Bound(MANAGER, margin=0.5) if figure.software == OURS else Bound(OURS, margin=1.0)
    if figure.what == CRASH and figure.software == OURS:
        managed = "a unit" if figure.case == "a start script" else figure.case  # a script has no manager
        return Bound(MANAGER, row=f"{managed}: {CRASH}", margin=0.5)
    if figure.what == POWER_CUT and figure.software != OURS:
        return Bound(OURS, margin=2.0)
    if figure.what == ONLY_WAITS:
        return Bound(figure.software, row=f"{figure.case}: {POWER_CUT}", margin=1.0)
    if figure.what == PROCESSOR:
        return Bound(PACEMAKER, 0.5)
    return None


def _target(figure: Figure, bound: Bound, measured: Sequence[Figure]) -> Target | None:
    other = _find(measured, bound.row or figure.row, bound.column)
    return None if other is None else Target(bound.factor * other.median + bound.margin)

"""The goals that compare two figures of one run, and the column "our share". Pure.

A figure gets such a target only if all figures that it is compared with were measured.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Optional, Sequence

import figures
from figures import NO_CLUSTER, OUR_SHARE, OURS, PACEMAKER, RELEASE, Figure, Target

CUT_OF_MANY = "power cut, from the timeout to the last start"
MOVE_OF_ONE = "moved, from the stop to the start"
MOVE_OF_MANY = "moved, from the first stop to the last start"
MEDIAN_AWAY = "moved, the time that the median service is away"
LONGEST_AWAY = "moved, the longest time that a service is away"
SHUTDOWN = "clean shutdown, from the stop to the start"
PROCESSOR = "share of one processor"

# Our share of an outage may be the larger of these two.
SHARE_MS = 100.0
SHARE_OF_WHOLE = 0.1
# How many times the usual work each size has. A journal adds none, so its factor only allows for noise.
WORK = {figures.MANY_SERVICES: 10.0, figures.MANY_NODES: 8.0, figures.FULL_JOURNAL: 1.5}


@dataclass(frozen=True)
class Bound:
    """A multiple of another figure's median."""

    column: str
    factor: float = 1.0
    row: str = ""  # the other figure's row; "" for the same row


_LIKE_ONE_SERVICE = Bound(OURS, 3.0, f"1 service: {MOVE_OF_ONE}")
_BOUNDS_OF_OURS = {
    f"100 services: {MOVE_OF_MANY}": (Bound(PACEMAKER), Bound(OURS, 3.0, f"100 services: {CUT_OF_MANY}")),
    f"100 services: {MEDIAN_AWAY}": (_LIKE_ONE_SERVICE,),
    f"100 services: {LONGEST_AWAY}": (_LIKE_ONE_SERVICE,),
    f"1 service: {MOVE_OF_ONE}": (Bound(PACEMAKER),),
    f"1 service: {SHUTDOWN}": (Bound(PACEMAKER),),
    f"an idle node with 100 services: {PROCESSOR}": (Bound(PACEMAKER, 0.5),),
    f"1,000 services: {CUT_OF_MANY}": (Bound(RELEASE),),
}


def with_goals(taken: Sequence[Figure]) -> tuple[Figure, ...]:
    """Return the figures with their targets, and with our share of each time that a plain script has."""
    measured = [figure for figure in taken if figure.software != OUR_SHARE]
    judged = []
    for figure in measured:
        bounds = _bounds_of(figure)
        judged.append(replace(figure, target=_target(figure, bounds, measured)) if bounds else figure)
        plain = _find(measured, figure.row, NO_CLUSTER)
        if figure.software == OURS and figure.unit and plain is not None:
            judged.append(_our_share(figure, plain))
    return tuple(judged)


def _find(measured: Sequence[Figure], row: str, column: str) -> Optional[Figure]:
    return next((figure for figure in measured if figure.row == row and figure.software == column), None)


def _is_outage(figure: Figure) -> bool:
    return figure.benchmark in figures.TABLES["outage"] and figure.unit == "ms"


def _bounds_of(figure: Figure) -> Sequence[Bound]:
    if figure.software in WORK:
        return (Bound(figures.USUAL_SIZE, WORK[figure.software]),)
    if figure.software != OURS:
        return ()
    if _is_outage(figure):
        return (Bound(PACEMAKER),)
    return _BOUNDS_OF_OURS.get(figure.row, ())


def _target(figure: Figure, bounds: Sequence[Bound], measured: Sequence[Figure]) -> Optional[Target]:
    limits = []
    for bound in bounds:
        other = _find(measured, bound.row or figure.row, bound.column)
        if other is None:
            return None
        limits.append(bound.factor * other.median)
    return Target(min(limits))


def _our_share(ours: Figure, plain: Figure) -> Figure:
    samples = tuple(sample - plain.median for sample in ours.samples)
    target = Target(max(SHARE_MS, SHARE_OF_WHOLE * ours.median)) if _is_outage(ours) else None
    return replace(ours, software=OUR_SHARE, samples=samples, target=target)

"""The relations between services, as the files of one node state them. All frozen."""

from __future__ import annotations

import enum
import graphlib
from dataclasses import dataclass
from typing import Collection, Mapping, NamedTuple, Sequence

DEFAULT_PRIORITY = 100
CIRCLE_TEXT = "{} is a circle in parents and hard_affinity, or in children: keep one direction"


class RelationKind(enum.Enum):
    """The keyword that states a relation."""

    PARENT = "parents"
    CHILD = "children"
    WITH = "hard_affinity"
    APART = "hard_anti_affinity"
    RATHER_WITH = "soft_affinity"
    RATHER_APART = "soft_anti_affinity"


NEEDS = (RelationKind.PARENT, RelationKind.WITH)  # the other service must be up first
HARD = (*NEEDS, RelationKind.APART)
SOFT = (RelationKind.RATHER_WITH, RelationKind.RATHER_APART)


class Relation(NamedTuple):
    """One name in one of the keywords."""

    kind: RelationKind
    other: str  # the other service, as the file names it; in a `RelationGraph` its hb name
    node: str = ""  # the node of `db@NODE`; "" for any node


@dataclass(frozen=True)
class RelationGraph:
    """The relations that are in force, by hb name. Services without any are left out."""

    of: Mapping[str, Sequence[Relation]]  # the relations that a service's file states
    neighbours: Mapping[str, Collection[str]]  # the services that a service names, or that name it
    circles: Sequence[Sequence[str]]  # each ends with its first name; their relations are not in force
    stop_order: Mapping[str, int]  # a service has a higher number than its `children`

    def named(self, name: str, *kinds: RelationKind) -> list[Relation]:
        return [relation for relation in self.of.get(name, ()) if relation.kind in kinds]

    def names(self, name: str, other: str, *kinds: RelationKind) -> bool:
        return any(relation.other == other for relation in self.named(name, *kinds))


def make_graph(written: Mapping[str, Sequence[Relation]], hb_names: Mapping[str, str]) -> RelationGraph:
    """Resolve the names, and leave out a service's own name and all circles; `hb_names` is by svcname."""
    of: dict[str, list[Relation]] = {}
    for name in sorted(written):
        resolved = (each._replace(other=hb_names.get(each.other, each.other)) for each in written[name])
        of[name] = list({each[:2]: each for each in resolved if each.other != name}.values())
    circles: list[list[str]] = []
    _break_circles(of, NEEDS, circles)
    stop_order = _break_circles(of, (RelationKind.CHILD,), circles)
    neighbours: dict[str, set[str]] = {}
    for name, other in ((key, relation.other) for key in of for relation in of[key]):
        neighbours.setdefault(name, set()).add(other)
        neighbours.setdefault(other, set()).add(name)
    return RelationGraph(of, neighbours, circles, {name: index for index, name in enumerate(stop_order)})


def _break_circles(
    of: dict[str, list[Relation]], kinds: Sequence[RelationKind], circles: list[list[str]]
) -> list[str]:
    """Move the circles of these kinds from `of` to `circles`; return the services, the named ones first."""
    while True:
        edges = {name: [each.other for each in of[name] if each.kind in kinds] for name in of}
        try:
            return list(graphlib.TopologicalSorter(edges).static_order())
        except graphlib.CycleError as error:
            circles.append(error.args[1][::-1])
        for name, other in zip(circles[-1], circles[-1][1:]):
            of[name] = [each for each in of[name] if each.other != other or each.kind not in kinds]

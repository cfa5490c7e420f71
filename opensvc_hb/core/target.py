"""What is a service's target? It applies to all its nodes, whichever node it was given on.

The newest target wins, and all nodes find the same one newest. A counter above every known count orders them,
because wall clocks may be wrong. Of two that were given at once, the more careful one wins.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Mapping, Optional, Tuple

# Limit for `who`, `reason` and `wall`. A longer text is cut where the order is given, so all nodes agree.
TEXT_BYTES_MAX = 200


class TargetState(enum.Enum):
    """The target of a service: on, off or held."""

    ON = "on"  # the service runs on one of its nodes
    OFF = "off"  # the service is stopped on all nodes, and none starts it
    HELD = "held"  # maintenance mode: the service stays as it is on each node


_CARE: Mapping[TargetState, int] = {TargetState.ON: 0, TargetState.HELD: 1, TargetState.OFF: 2}


@dataclass(frozen=True)
class TargetOrder:
    """An operator's order that sets the target of one service."""

    word: TargetState
    count: int  # logical clock: above the count of every order for this service that `node` knew then
    node: str
    # who, reason, wall: for people, one line each
    who: str = ""
    reason: str = ""
    wall: str = ""

    @property
    def stamp(self) -> Tuple[int, int, str]:
        """The sort key of targets: a newer target has a greater stamp."""
        return self.count, _CARE[self.word], self.node

    @property
    def words(self) -> str:
        """The target as text: `off by root on n1: maintenance`."""
        who = f" by {self.who}" if self.who else ""
        return f"{self.word.value}{who} on {self.node}{f': {self.reason}' if self.reason else ''}"


def newest(one: Optional[TargetOrder], other: Optional[TargetOrder]) -> Optional[TargetOrder]:
    """Return the newer of two targets; the order of the arguments does not matter."""
    if one is None or other is None:
        return other if one is None else one
    return max(one, other, key=lambda wish: (wish.stamp, wish.who, wish.reason, wish.wall))


def next_wish(
    before: Optional[TargetOrder],
    word: TargetState,
    node: str,
    who: str = "",
    reason: str = "",
    wall: str = "",
) -> TargetOrder:
    """Return a new target, given on `node`, that supersedes `before`."""
    count = 1 if before is None else before.count + 1
    return TargetOrder(word, count, node, one_line(who), one_line(reason), one_line(wall))


def one_line(text: str) -> str:
    """Return a text as one line of valid UTF-8, cut to `TEXT_BYTES_MAX` bytes."""
    line = " ".join(text.encode("utf-8", "replace").decode().split())
    return line.encode()[:TEXT_BYTES_MAX].decode("utf-8", "ignore")

"""What is a service's target? It applies to all its nodes, whichever node it was given on.

The newest target wins, and all nodes find the same one newest. A counter above every known count orders them,
because wall clocks may be wrong. Of two that were given at once, the more careful one wins.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Mapping, Optional, Tuple

# Who, when and why are for people: a longer text is cut where the wish is made, alike for all nodes.
TEXT_BYTES_MAX = 200


class TargetState(enum.Enum):
    """The target of a service: on, off or held."""

    ON = "on"  # it runs on one of its nodes
    OFF = "off"  # it is stopped on all of them, and nobody starts it
    HELD = "held"  # it is left as it is on each of them


_CARE: Mapping[TargetState, int] = {TargetState.ON: 0, TargetState.HELD: 1, TargetState.OFF: 2}


@dataclass(frozen=True)
class TargetOrder:
    """An operator's order that sets the target of one service."""

    word: TargetState
    count: int  # above that of every wish for this service that `node` knew when this one was given there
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

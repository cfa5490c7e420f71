"""In which order did the events in the journals of several nodes happen?

Within one boot a node's own clock never jumps, so each journal is split into boots. The wall clock, which
people set, only places a boot in time, by its value at the boot's end. The first journal's wall clock is the
reference.

A node that hears of a change records the sender's clock for that beat (`Facts.sent_at_s`). Nothing is heard
before it is sent, so each such entry bounds the offset of the two clocks from one side. Entries of both nodes
bound it from both sides, to within milliseconds. Without such entries, as in journals of earlier releases,
the wall clocks decide.

Pure. Called by `history`.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Dict, List, NamedTuple, Sequence, Tuple

from opensvc_hb.core.journal_entry import BOOTED, JournalRecord

_DAY_0 = 719469  # the day number of 1970-01-01, counted from 1 March of the year 0
_HOUR_S = 3600.0
_BACK_S = 2.0  # a clock that has gone back this far belongs to another boot
_BEYOND_S = 120.0  # a living node writes journal entries more often than this
UNTOLD = 0  # the incarnation of a daemon whose start is no longer in the journal
_LAST = 20  # this many entries give the offset of two clocks to the millisecond
_AGREE_S = 1.0  # wall clocks that differ by this much cause a warning


class Moment(NamedTuple):
    """An entry, and when it was written: seconds since 1970, by the wall clock of the first journal."""

    at_s: float
    record: JournalRecord


class _Life:
    """A node's journal entries between two boots, and the offset of its clock."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.records: List[JournalRecord] = []
        self.lives: List[int] = []  # incarnations of its daemon
        # (time by the node's own clock, offset to add at that time)
        self.points: List[Tuple[float, float]] = []
        # (time by the node's own clock, bound of the offset, whether it is an upper bound)
        self.bounds: List[Tuple[float, float, bool]] = []

    def spans(self, at_s: float) -> bool:
        """Tell whether a reading of the node's own clock may belong to this boot."""
        return self.records[0].at_s - _BEYOND_S <= at_s <= self.records[-1].at_s + _BEYOND_S

    def wall_ahead_s(self) -> float:
        """Return the offset of the wall clock from the node's own clock: the largest of the last entries."""
        return max(wall_s(record.wall) - record.at_s for record in self.records[-_LAST:])

    def settle(self, ahead_s: float, is_sure: bool) -> None:
        """Set the clock's offset for each hour within its bounds; start from `ahead_s` if `is_sure`."""
        self.points = [(self.records[0].at_s, ahead_s)]
        for hour in sorted({int(at_s // _HOUR_S) for at_s, _by_s, _is_most in self.bounds}):
            known = [bound for bound in self.bounds if bound[0] // _HOUR_S == hour]
            least = [by_s for _at_s, by_s, is_most in known if not is_most]
            most = [by_s for _at_s, by_s, is_most in known if is_most]
            if not is_sure:
                ends = [*([min(most)] if most else []), *([max(least)] if least else [])]
                ahead_s = sum(ends) / len(ends)
            ahead_s = min([max([ahead_s, *least]), *most])
            self.points.append((known[0][0], ahead_s))
            is_sure = True
        self.points = self.points[1:] or self.points

    def moment_s(self, at_s: float) -> float:
        """Convert a reading of the node's own clock to the wall clock of the first journal."""
        points = self.points
        place = bisect_left(points, (at_s,))
        if place in (0, len(points)):
            return at_s + points[min(place, len(points) - 1)][1]
        (begin_s, first_s), (end_s, last_s) = points[place - 1], points[place]
        share = (at_s - begin_s) / max(end_s - begin_s, 1e-9)
        return at_s + first_s + share * (last_s - first_s)


def wall_s(wall: str) -> float:
    """Convert a wall clock text (`2014-06-12T08:01:02.123Z`) to seconds since 1970; 0 if it is invalid."""
    try:
        year, month, day = int(wall[:4]), int(wall[5:7]), int(wall[8:10])
        seconds = int(wall[11:13]) * 3600 + int(wall[14:16]) * 60 + float(wall[17:].rstrip("Z"))
    except ValueError:
        return 0.0
    year, month = (year, month - 3) if month > 2 else (year - 1, month + 9)  # a leap day ends a year
    days = year * 365 + year // 4 - year // 100 + year // 400 + (month * 153 + 2) // 5 + day - _DAY_0
    return days * 86400 + seconds


def in_one_order(journals: Sequence[Sequence[JournalRecord]]) -> Tuple[List[Moment], List[str]]:
    """Return all entries in chronological order, and a warning for each wall clock that is wrong."""
    lives = [life for journal in journals for life in _lives(journal)]
    if not lives:
        return [], []
    home = lives[0].node
    by_daemon: Dict[Tuple[str, int], List[_Life]] = {}
    for life in lives:
        for number in life.lives:
            by_daemon.setdefault((life.node, number), []).append(life)
        if life.node == home:
            life.points = [(0.0, life.wall_ahead_s())]
    for life in lives:  # each entry about a received beat bounds the offset between sender and receiver
        for record in life.records:
            facts = record.facts
            if facts.sent_at_s is None:
                continue
            met = (*by_daemon.get((facts.node, facts.life), ()), *by_daemon.get((facts.node, UNTOLD), ()))
            other = next((each for each in met if each.spans(facts.sent_at_s)), None)
            if other is None or (life.node == home) is (other.node == home):
                continue
            if life.node == home:
                other.bounds.append((facts.sent_at_s, life.moment_s(record.at_s) - facts.sent_at_s, True))
            else:
                life.bounds.append((record.at_s, other.moment_s(facts.sent_at_s) - record.at_s, False))
    off_s: Dict[str, float] = {}
    # boots with bounds from both sides come first: they give the wall clock's skew for the node's other boots
    for life in sorted(lives, key=lambda life: -len({is_most for _at_s, _by_s, is_most in life.bounds})):
        if life.node != home:
            ahead_s = life.wall_ahead_s()
            life.settle(ahead_s - off_s.get(life.node, 0.0), life.node in off_s)
            off_s[life.node] = ahead_s - life.points[-1][1]
    moments = [Moment(life.moment_s(record.at_s), record) for life in lives for record in life.records]
    moments.sort(key=lambda moment: moment.at_s)  # stable: entries of one moment keep their order
    return moments, [
        f"all times are by the clock of {home}: that of {node} is {abs(by_s):.1f} s "
        f"{'ahead' if by_s > 0 else 'behind'}"
        for node, by_s in off_s.items()
        if abs(by_s) >= _AGREE_S
    ]


def _lives(journal: Sequence[JournalRecord]) -> List[_Life]:
    found: List[_Life] = []
    for record in journal:
        is_begin = record.kind == "node" and record.text.startswith("daemon started")
        facts = record.facts if is_begin else None
        is_boot = facts is not None and facts.after == BOOTED
        if not found or is_boot or record.at_s < found[-1].records[-1].at_s - _BACK_S:
            found.append(_Life(record.node))
        if facts is not None or not found[-1].records:
            found[-1].lives.append(UNTOLD if facts is None else facts.life)
        found[-1].records.append(record)
    return found

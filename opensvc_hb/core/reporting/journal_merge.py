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
from typing import NamedTuple, Sequence

from opensvc_hb.core.model.journal_entry import BOOTED, JournalRecord

_EPOCH_DAY = 719469  # the day number of 1970-01-01, counted from 1 March of the year 0
_HOUR_S = 3600.0
_REBOOT_JUMP_S = 2.0  # a clock that has gone back this far belongs to another boot
_ENTRY_GAP_MAX_S = 120.0  # a living node writes journal entries more often than this
ANY_DAEMON = 0  # stands for the incarnation of a daemon whose start is no longer in the journal
_OFFSET_SAMPLES = 20  # this many entries suffice to find a clock's offset to the millisecond
_SKEW_WARNING_S = 1.0  # wall clocks that differ by this much cause a warning


class TimedRecord(NamedTuple):
    """An entry, and when it was written: seconds since 1970, by the wall clock of the first journal."""

    at_s: float
    record: JournalRecord


class _Boot:
    """A node's journal entries between two boots, and the offset of its clock."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.records: list[JournalRecord] = []
        self.incarnations: list[int] = []  # the incarnation numbers of the daemons that ran in this boot
        # (time by the node's own clock, offset to add at that time)
        self.offsets: list[tuple[float, float]] = []
        # (time by the node's own clock, bound of the offset, whether it is an upper bound)
        self.bounds: list[tuple[float, float, bool]] = []

    def spans(self, at_s: float) -> bool:
        """Tell whether a reading of the node's own clock may belong to this boot."""
        return self.records[0].at_s - _ENTRY_GAP_MAX_S <= at_s <= self.records[-1].at_s + _ENTRY_GAP_MAX_S

    def wall_offset_s(self) -> float:
        """Return the offset of the wall clock from the node's own clock: the largest of the last entries."""
        return max(parse_wall_s(record.wall) - record.at_s for record in self.records[-_OFFSET_SAMPLES:])

    def fit_offsets(self, offset_s: float, is_offset_known: bool) -> None:
        """Set each hour's clock offset within its bounds; start from `offset_s` if `is_offset_known`."""
        self.offsets = [(self.records[0].at_s, offset_s)]
        for hour in sorted({int(at_s // _HOUR_S) for at_s, _shift_s, _is_upper in self.bounds}):
            hour_bounds = [bound for bound in self.bounds if bound[0] // _HOUR_S == hour]
            lower_bounds = [shift_s for _at_s, shift_s, is_upper in hour_bounds if not is_upper]
            upper = [shift_s for _at_s, shift_s, is_upper in hour_bounds if is_upper]
            if not is_offset_known:
                tightest = [*([min(upper)] if upper else []), *([max(lower_bounds)] if lower_bounds else [])]
                offset_s = sum(tightest) / len(tightest)
            offset_s = min([max([offset_s, *lower_bounds]), *upper])
            self.offsets.append((hour_bounds[0][0], offset_s))
            is_offset_known = True
        self.offsets = self.offsets[1:] or self.offsets

    def align_time(self, at_s: float) -> float:
        """Convert a reading of the node's own clock to the wall clock of the first journal."""
        offset_points = self.offsets
        index = bisect_left(offset_points, (at_s,))
        if index in (0, len(offset_points)):
            return at_s + offset_points[min(index, len(offset_points) - 1)][1]
        (begin_s, begin_offset_s) = offset_points[index - 1]
        (end_s, end_offset_s) = offset_points[index]
        fraction = (at_s - begin_s) / max(end_s - begin_s, 1e-9)
        return at_s + begin_offset_s + fraction * (end_offset_s - begin_offset_s)


def parse_wall_s(iso_time: str) -> float:
    """Convert a wall clock text (`2014-06-12T08:01:02.123Z`) to seconds since 1970; 0 if it is invalid."""
    try:
        year = int(iso_time[:4])
        month = int(iso_time[5:7])
        day = int(iso_time[8:10])
        seconds = int(iso_time[11:13]) * 3600 + int(iso_time[14:16]) * 60 + float(iso_time[17:].rstrip("Z"))
    except ValueError:
        return 0.0
    year, month = (year, month - 3) if month > 2 else (year - 1, month + 9)  # years begin in March here
    unix_days = year * 365 + year // 4 - year // 100 + year // 400 + (month * 153 + 2) // 5 + day - _EPOCH_DAY
    return unix_days * 86400 + seconds


def merge_journals(journals: Sequence[Sequence[JournalRecord]]) -> tuple[list[TimedRecord], list[str]]:
    """Return all entries in chronological order, and a warning for each wall clock that is wrong."""
    boots = [boot for journal in journals for boot in _split_boots(journal)]
    if not boots:
        return [], []
    reference_node = boots[0].node
    boots_by_daemon: dict[tuple[str, int], list[_Boot]] = {}
    for boot in boots:
        for incarnation in boot.incarnations:
            boots_by_daemon.setdefault((boot.node, incarnation), []).append(boot)
        if boot.node == reference_node:
            boot.offsets = [(0.0, boot.wall_offset_s())]
    for boot in boots:  # a heartbeat is received after it was sent, which bounds the clocks' offset
        for record in boot.records:
            facts = record.facts
            if facts.sent_at_s is None:
                continue
            daemons = (facts.node, facts.life), (facts.node, ANY_DAEMON)
            sender_boots = [sender for daemon in daemons for sender in boots_by_daemon.get(daemon, ())]
            tx_boot = next((sender for sender in sender_boots if sender.spans(facts.sent_at_s)), None)
            if tx_boot is None or (boot.node == reference_node) is (tx_boot.node == reference_node):
                continue
            if boot.node == reference_node:
                tx_boot.bounds.append((facts.sent_at_s, boot.align_time(record.at_s) - facts.sent_at_s, True))
            else:
                boot.bounds.append((record.at_s, tx_boot.align_time(facts.sent_at_s) - record.at_s, False))
    skew_by_node: dict[str, float] = {}
    # Handle boots with both bounds first: they give the wall clock's skew for the node's other boots.
    for boot in sorted(boots, key=lambda boot: -len({is_upper for _at_s, _shift_s, is_upper in boot.bounds})):
        if boot.node != reference_node:
            offset_s = boot.wall_offset_s()
            boot.fit_offsets(offset_s - skew_by_node.get(boot.node, 0.0), boot.node in skew_by_node)
            skew_by_node[boot.node] = offset_s - boot.offsets[-1][1]
    merged = [TimedRecord(boot.align_time(record.at_s), record) for boot in boots for record in boot.records]
    merged.sort(key=lambda timed_record: timed_record.at_s)  # stable: entries of one moment keep their order
    return merged, [
        f"all times are by the clock of {reference_node}: that of {node} is {abs(shift_s):.1f} s "
        f"{'ahead' if shift_s > 0 else 'behind'}"
        for node, shift_s in skew_by_node.items()
        if abs(shift_s) >= _SKEW_WARNING_S
    ]


def _split_boots(journal: Sequence[JournalRecord]) -> list[_Boot]:
    boots: list[_Boot] = []
    for record in journal:
        is_daemon_start = record.kind == "node" and record.text.startswith("daemon started")
        facts = record.facts if is_daemon_start else None
        is_boot = facts is not None and facts.after == BOOTED
        if not boots or is_boot or record.at_s < boots[-1].records[-1].at_s - _REBOOT_JUMP_S:
            boots.append(_Boot(record.node))
        if facts is not None or not boots[-1].records:
            boots[-1].incarnations.append(ANY_DAEMON if facts is None else facts.life)
        boots[-1].records.append(record)
    return boots

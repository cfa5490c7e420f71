"""Formats a service's history: a line for each time it came up, failed, or went away. Pure.

Shown by `hbmgr events SVC` and `hbmgr status SVC`; the report uses the same texts for an outage.
"""

import math
import textwrap
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, tzinfo
from typing import NamedTuple

from opensvc_hb.cli.wrapping import MAX_COLS
from opensvc_hb.core.reporting.history import History, Moment, Outage, OutageKind
from opensvc_hb.parsing.printable import duration_text, sanitize

_LONG_OUTAGE_S = 30.0  # a row has the time of an outage's end, so that of a long one also names its begin
_UNITS = (("s", 1, 100), ("min", 60, 6000), ("h", 3600, 48 * 3600), ("d", 86400, math.inf))


class _Row(NamedTuple):
    at_s: float
    route: str
    away: str
    text: str


def local_moment(at_s: float, time_zone: tzinfo | None = None) -> datetime:
    """Convert a timestamp to a datetime in this zone, by default the local one."""
    return datetime.fromtimestamp(at_s, UTC).astimezone(time_zone)


def clock_text(when: Moment, time_zone: tzinfo | None = None) -> str:
    """Format a time; if it is not known exactly, format it as `between A and B`."""
    earliest = local_moment(when.earliest_s, time_zone)
    latest = local_moment(when.latest_s, time_zone)
    if when.is_exact:
        return f"{earliest:%Y-%m-%d %H:%M:%S}"
    time_format = "%H:%M:%S" if earliest.date() == latest.date() else "%Y-%m-%d %H:%M:%S"
    return f"between {earliest:{time_format}} and {latest:{time_format}}"


def _is_monitor_rule(rule_id: str) -> bool:
    from opensvc_hb.core.rules.monitor_table import MONITOR_RULES  # it loads much of the core

    return any(rule.id == rule_id for rule in MONITOR_RULES)


def cause_text(outage: Outage) -> str:
    """Return why a service stopped, "" if no journal has the reason."""
    is_monitors_move = outage.fault and _is_monitor_rule(outage.cause.rule)
    text = outage.fault if is_monitors_move else outage.cause.why
    if outage.is_takeover:
        result = (
            "taken over" if outage.end else "the takeover failed" if outage.failures else "being taken over"
        )
        text = f"{text}: {result}" if text else result
    return text


def dated_cause_text(outage: Outage, time_zone: tzinfo | None = None) -> str:
    """Return why a service stopped, with the bounds of the time if nobody saw its node go."""
    text = cause_text(outage)
    is_unseen_loss = outage.cause.is_node_loss and not outage.begin.is_exact
    return f"{text} {clock_text(outage.begin, time_zone)}" if text and is_unseen_loss else text


def away_text(outage: Outage, now_s: float) -> str:
    return length_text(*outage.duration_range(now_s), outage.is_measured)


def length_text(shortest_s: float, longest_s: float, is_measured: bool) -> str:
    """Return a measured length, or else its bounds, rounded outward."""
    if is_measured:
        return duration_text(longest_s)
    longest = _rounded_text(longest_s, math.ceil)
    has_range = shortest_s >= 1 and longest_s - shortest_s > 1
    return f"{_rounded_text(shortest_s, math.floor)} to {longest}" if has_range else f"up to {longest}"


def _rounded_text(seconds: float, rounded: Callable[[float], int]) -> str:
    unit, unit_s = next((unit, unit_s) for unit, unit_s, below_s in _UNITS if seconds < below_s)
    return f"{rounded(round(seconds, 3) / unit_s)} {unit}"


def history_lines(history: History, count: int, zone: tzinfo | None = None) -> list[str]:
    """Return the last lines of a service's history, within 80 columns."""
    rows = sorted(_history_rows(history, zone), key=lambda row: row.at_s)[-count:]
    route_width = max((len(row.route) for row in rows), default=0)
    away_width = max((len(row.away) for row in rows), default=0)
    lines = []
    for row in rows:
        moment = local_moment(row.at_s, zone)
        head = f"{moment:%Y-%m-%d %H:%M:%S}  {row.route:<{route_width}}  {row.away:>{away_width}}  "
        text = sanitize(head + row.text)
        lines += textwrap.wrap(text, MAX_COLS, subsequent_indent=" " * 23, break_on_hyphens=False)
    return lines


def _history_rows(history: History, zone: tzinfo | None) -> Iterator[_Row]:
    for at_s, node in history.split_brains:
        yield _Row(at_s, node, "twice", "split brain: it was also up on another node")
    if history.runs:
        first_run = history.runs[0]
        saw_start = first_run.begin.earliest_s == first_run.begin.latest_s
        yield _Row(first_run.begin.at_s, first_run.node, "", "started" if saw_start else "it was up already")
    for outage in history.outages:
        yield from _outage_rows(outage, zone)


def _outage_rows(outage: Outage, zone: tzinfo | None) -> Iterator[_Row]:
    for failure in outage.failures:
        yield _Row(failure.at_s, failure.node, failure.state, failure.why)
    text = dated_cause_text(outage, zone)
    if outage.end is not None:
        if outage.kind is OutageKind.FAILED_MOVE:
            text = f"{outage.kind.value}: {text}"
        if outage.away_s(0.0) >= _LONG_OUTAGE_S and not outage.cause.is_node_loss:
            text = "; ".join(filter(None, (text, f"it began {clock_text(outage.begin, zone)}")))
        route = outage.source if outage.source == outage.target else f"{outage.source} -> {outage.target}"
        yield _Row(outage.end.latest_s, route, f"{away_text(outage, 0.0)} down", text)
    elif not outage.failures:
        if outage.resource:
            word = "down"
        elif outage.cause.is_node_loss:
            word = "lost"
        else:
            word = "stopped"
        yield _Row(outage.begin.at_s, outage.source, word, text)

"""Formats a service's history: a line for each time it came up, failed, or went away. Pure.

Shown by `hbmgr events SVC` and `hbmgr status SVC`; the report uses the same texts for an outage.
"""

from __future__ import annotations

import textwrap
from datetime import datetime, timezone, tzinfo
from typing import NamedTuple, Optional

from opensvc_hb.cli.hbmgr.text import MAX_COLS, duration_text
from opensvc_hb.core.reporting.history import History, Moment, Outage
from opensvc_hb.parsing.printable import sanitize

_MIN_TEXT_WIDTH = 20


class _Row(NamedTuple):
    at_s: float
    route: str
    away: str
    text: str
    is_unabridged: bool = False  # True if the text needs the operator's attention and must not be cut


def local_moment(at_s: float, time_zone: Optional[tzinfo] = None) -> datetime:
    """Convert a timestamp to a datetime in this zone, by default the local one."""
    return datetime.fromtimestamp(at_s, timezone.utc).astimezone(time_zone)


def clock_text(when: Moment, time_zone: Optional[tzinfo] = None) -> str:
    """Format a time; if it is not known exactly, format it as `between A and B`."""
    earliest, latest = (local_moment(at_s, time_zone) for at_s in when[1:])
    if when.is_exact:
        return f"{earliest:%Y-%m-%d %H:%M:%S}"
    time_format = "%H:%M:%S" if earliest.date() == latest.date() else "%Y-%m-%d %H:%M:%S"
    return f"between {earliest:{time_format}} and {latest:{time_format}}"


def cause_text(outage: Outage, time_zone: Optional[tzinfo] = None) -> str:
    """Return why a service stopped, "" if no journal has the reason."""
    text = f"{outage.cause.why}: taken over" if outage.is_takeover else outage.cause.why
    text += f" ({outage.cause.rule})" if outage.resource else ""
    return text if outage.begin.is_exact or not text else f"{text} {clock_text(outage.begin, time_zone)}"


def away_text(outage: Outage, now_s: float) -> str:
    """Return how long a service was down, "" if that is unknown."""
    min_s, max_s = outage.duration_range(now_s)
    if max_s - min_s <= 1:
        return duration_text(outage.away_s(now_s))
    return f"{duration_text(min_s)} to {duration_text(max_s)}" if min_s else ""


def history_lines(history: History, count: int, tz: Optional[tzinfo] = None) -> list[str]:
    """Return the last lines of a service's history, within 80 columns."""
    rows = [
        _Row(at_s, node, "beside", "it was up on another node, too") for at_s, node in history.split_brains
    ]
    if history.runs:
        first_run = history.runs[0]
        how = f"started (rule {first_run.start.rule})" if first_run.start.rule else "started"
        saw_start = first_run.begin.earliest_s == first_run.begin.latest_s
        rows.append(_Row(first_run.begin.at_s, first_run.node, "", how if saw_start else "it was up already"))
    for outage in history.outages:
        rows += [_Row(fail.at_s, fail.node, fail.state, fail.why, True) for fail in outage.failures]
        text = cause_text(outage, tz)
        nodes = dict.fromkeys((outage.source, outage.target))
        if outage.end is not None:
            away = away_text(outage, 0.0)
            is_uncut = not outage.begin.is_exact
            rows.append(
                _Row(outage.end.latest_s, " -> ".join(nodes), f"{away} away" if away else "", text, is_uncut)
            )
        elif not outage.failures:
            outage_word = "down" if outage.resource else "away" if outage.cause.is_node_loss else "stopped"
            rows.append(_Row(outage.begin.at_s, outage.source, outage_word, text, True))
    rows = sorted(rows, key=lambda line: line.at_s)[-count:]
    route_width, away_width = (
        max(map(len, column), default=0) for column in ([r.route for r in rows], [r.away for r in rows])
    )
    lines = []
    for at_s, route, away, text, is_uncut in rows:
        head = f"{local_moment(at_s, tz):%Y-%m-%d %H:%M:%S}  {route:<{route_width}}  {away:>{away_width}}  "
        free_width = MAX_COLS - len(head)
        if is_uncut or free_width < _MIN_TEXT_WIDTH:
            lines += textwrap.wrap(sanitize(head + text), MAX_COLS, subsequent_indent=" " * 23) or [head]
        else:
            lines.append(f"{head}{textwrap.shorten(sanitize(text), free_width, placeholder=' ...')}".rstrip())
    return lines

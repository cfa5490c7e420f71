"""Formats a service's history: a line for each time it came up, failed, or went away. Pure.

Shown by `hbmgr events SVC` and `hbmgr status SVC`; the report uses the same texts for an outage.
"""

from __future__ import annotations

import textwrap
from datetime import datetime, timezone, tzinfo
from typing import List, NamedTuple, Optional

from opensvc_hb.cli.hbmgr.text import WIDTH, duration_text
from opensvc_hb.core.history import History, Outage, When
from opensvc_hb.printable import visible

_LEAST_WORDS = 20


class _Line(NamedTuple):
    at_s: float
    way: str
    away: str
    words: str
    is_whole: bool = False  # the text is never shortened, because somebody has to act on it


def local_moment(at_s: float, zone: Optional[tzinfo] = None) -> datetime:
    """Convert a timestamp to a datetime in this zone, by default the local one."""
    return datetime.fromtimestamp(at_s, timezone.utc).astimezone(zone)


def clock_text(when: When, zone: Optional[tzinfo] = None) -> str:
    """Format a time; if it is not known exactly, format it as `between A and B`."""
    after, before = (local_moment(at_s, zone) for at_s in when[1:])
    if when.is_known:
        return f"{after:%Y-%m-%d %H:%M:%S}"
    form = "%H:%M:%S" if after.date() == before.date() else "%Y-%m-%d %H:%M:%S"
    return f"between {after:{form}} and {before:{form}}"


def cause_text(outage: Outage, zone: Optional[tzinfo] = None) -> str:
    """Return why a service stopped, "" if no journal has the reason."""
    words = f"{outage.cause.why}: taken over" if outage.is_takeover else outage.cause.why
    words += f" ({outage.cause.rule})" if outage.part else ""
    return words if outage.begin.is_known or not words else f"{words} {clock_text(outage.begin, zone)}"


def away_text(outage: Outage, now_s: float) -> str:
    """Return how long a service was down, "" if that is unknown."""
    least_s, most_s = outage.away_between(now_s)
    if most_s - least_s <= 1:
        return duration_text(outage.away_s(now_s))
    return f"{duration_text(least_s)} to {duration_text(most_s)}" if least_s else ""


def history_lines(history: History, count: int, zone: Optional[tzinfo] = None) -> List[str]:
    """Return the last lines of a service's history, within 80 columns."""
    found = [_Line(at_s, node, "beside", "it was up on another node, too") for at_s, node in history.doubles]
    if history.runs:
        first = history.runs[0]
        how = f"started (rule {first.start.rule})" if first.start.rule else "started"
        is_seen = first.begin.after_s == first.begin.before_s
        found.append(_Line(first.begin.at_s, first.node, "", how if is_seen else "it was up already"))
    for outage in history.outages:
        found += [_Line(one.at_s, one.node, one.state, one.why, True) for one in outage.failures]
        words, ways = cause_text(outage, zone), dict.fromkeys((outage.source, outage.target))
        if outage.end is not None:
            away = away_text(outage, 0.0)
            is_whole = not outage.begin.is_known
            found.append(
                _Line(outage.end.before_s, " -> ".join(ways), f"{away} away" if away else "", words, is_whole)
            )
        elif not outage.failures:
            state = "down" if outage.part else "away" if outage.cause.is_lost else "stopped"
            found.append(_Line(outage.begin.at_s, outage.source, state, words, True))
    found = sorted(found, key=lambda line: line.at_s)[-count:]
    width, wide = (
        max(map(len, column), default=0) for column in ([f.way for f in found], [f.away for f in found])
    )
    lines = []
    for at_s, way, away, words, is_whole in found:
        head = f"{local_moment(at_s, zone):%Y-%m-%d %H:%M:%S}  {way:<{width}}  {away:>{wide}}  "
        room = WIDTH - len(head)
        if is_whole or room < _LEAST_WORDS:
            lines += textwrap.wrap(visible(head + words), WIDTH, subsequent_indent=" " * 23) or [head]
        else:
            lines.append(f"{head}{textwrap.shorten(visible(words), room, placeholder=' ...')}".rstrip())
    return lines

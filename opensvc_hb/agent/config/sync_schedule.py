"""Decides whether a copy may be sent now, and whether a node's copy is late.

Times are seconds since the epoch, of the wall clock: two nodes compare them, and `sync_period` speaks of
hours of the day. Nothing that makes a service run, or end, depends on them. Keywords, stamps and the words
of a refusal are the agents'. Pure. Called by the sync drivers (through `resource`) and by `sync/action`.
"""

import json
import re
import time
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

from opensvc_hb.agent.config.keywords import Keyword, Names
from opensvc_hb.node.copy_senders import pause_s
from opensvc_hb.parsing.printable import duration_text
from opensvc_hb.parsing.values import Kind, parse_number

STAMP_FORMAT = "%Y-%m-%d %H:%M:%S"  # the time in a last-sync file; microseconds and the zone follow it

# The beginning of the message for a sync that is skipped because the last one was too recent.
TOO_SOON = "skip sync: too soon"

# The names of the days, in the order of `time.struct_time.tm_wday`.
DAY_NAMES = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")

INTERVAL_MIN = 121.0
MAX_DELAY_MIN = 1500.0
PERIOD = ("03:59", "05:59")

_HH_MM = re.compile(r"([01]?\d|2[0-3]):([0-5]\d)\Z")
_WINDOW_PATTERN = re.compile(r"(?P<hours>[^@]*)(?:@(?P<interval>.*))?\Z")

Period = tuple[str, str]  # begin and end as written, `HH:MM`; an end before the begin is on the next day


class Window(NamedTuple):
    """When a copy may be sent."""

    periods: tuple[Period, ...] = ()  # hours of the day; () for the whole day
    days: tuple[int, ...] = ()  # indexes into `DAY_NAMES`; () for every day
    interval_min: float = INTERVAL_MIN  # the minimum number of minutes between two syncs


Schedule = tuple[Window, ...]  # a sync may run if any of its windows allows it


EACH_MINUTE: Schedule = (Window(interval_min=1.0),)
EACH_MINUTE_DELAY_MIN = 35.0  # the copy of a very large tree is followed by a pause of ten minutes


def schedule_of(options: Mapping[str, Any]) -> Schedule:
    """Return a copy's `schedule`, else its `sync_schedule`, else the one of the three older keywords."""
    window = Window(options["sync_period"], options["sync_days"], options["sync_interval"])
    return options.get("schedule") or options["sync_schedule"] or (window,)


def held_back(schedule: Schedule, now_s: float, last_s: float | None) -> str:
    """Return why a sync is not due, "" if it is; `last_s` is when all nodes last received a copy."""
    local_time = time.localtime(now_s)
    open_windows = [window for window in schedule if _in_periods(window.periods, local_time)]
    if not open_windows:
        periods = list(chain.from_iterable(window.periods for window in schedule))
        return f"skip sync: not in allowed period ({_format_periods(periods)})"
    today = local_time.tm_wday
    todays_windows = [window for window in open_windows if not window.days or today in window.days]
    if not todays_windows:
        allowed_days = sorted(set(chain.from_iterable(window.days for window in open_windows)))
        return f"skip sync: not in allowed days ({[DAY_NAMES[day] for day in allowed_days]})"
    interval_min = min(window.interval_min for window in todays_windows)
    if last_s is not None and 0 <= now_s - last_s < interval_min * 60:
        return f"{TOO_SOON} ({interval_min:g})"
    return ""


def is_resting(began_s: float, ended_s: float, now_s: float) -> bool:
    """Tell whether the pause after a copy still lasts."""
    return 0 <= now_s - ended_s < pause_s(ended_s - began_s)


def age_text(age_s: float) -> str:
    return duration_text(max(0.0, age_s))


def split_sources(text: str) -> list[str]:
    """Split paths at each blank that has no backslash before it."""
    return [path.replace("\\ ", " ") for path in re.findall(r"(?:\\ |\S)+", text)]


def is_late(sent_s: float | None, now_s: float, delay_min: float) -> bool:
    """Tell whether a copy is older than this many minutes, or from the future because a clock was wrong."""
    return sent_s is None or abs(now_s - sent_s) > delay_min * 60


def stamp_text(at_s: float) -> str:
    """Return the content of a stamp file: the local time in the agents' format, and its zone."""
    return time.strftime(f"{STAMP_FORMAT}.{int(at_s % 1 * 1e6):06d} %z\n", time.localtime(at_s))


def stamp_time(text: str) -> float | None:
    """Read a stamp, to the second; None if it is malformed. Without a zone it is in local time."""
    time_text, _, fraction_and_zone = text.partition(".")
    utc_offset = "".join(fraction_and_zone.split()[1:])
    try:
        parsed_time = time.strptime(time_text.strip() + utc_offset, STAMP_FORMAT + "%z" * bool(utc_offset))
        if not utc_offset:
            return time.mktime(parsed_time)
        from calendar import timegm  # a cheap import: strptime has already loaded the module

        return timegm(parsed_time) - parsed_time.tm_gmtoff
    except (ValueError, OverflowError):
        return None


def exact_stamp_time(text: str) -> float | None:
    """Read a stamp with its microseconds; None if it is malformed."""
    seconds = stamp_time(text)
    fraction = re.search(r"\.\d+", text)
    return seconds if seconds is None or fraction is None else seconds + float(fraction[0])


def stamp_name(svcname: str, rid: str) -> str:
    return f"{svcname}!{rid}"


def failure_name(node: str, svcname: str, rid: str) -> str:
    """Return the stamp file of the last copy to a node, if that copy has failed."""
    return f"sync/{node}/{stamp_name(svcname, rid)}.failed"


def last_copy_name(node: str, svcname: str) -> str:
    """Return the file with the epoch of a node's run, if that run has ended with a copy of all its data."""
    return f"sync/{node}/{svcname}.last-copy"


def source_mark_name(svcname: str) -> str:
    """Return the file by which `hbmgr add` notes that this node's data count."""
    return f"sync/{svcname}!source"


def last_sent_name(svcname: str, rid: str) -> str:
    """Return the name of the file that says when a resource was last sent to all its nodes."""
    return f"last_sync_{svcname}_{rid}"


# -- keywords ---------------------------------------------------------------------------


def minutes(text: str) -> float:
    minute_count = parse_number(text, "minutes")
    if not 0 < minute_count < 1e9:
        raise ValueError(f"'{text}' is not a positive number of minutes")
    return minute_count


def periods(text: str) -> tuple[Period, ...]:
    """Convert `sync_period`: a JSON list `["03:59", "05:59"]`, a list of such lists, or 03:59-05:59."""
    error_text = f'malformed parameter value \'{text}\' (write ["03:59", "05:59"], or a list of such lists)'
    if text.startswith("["):
        json_value = _json_list(text, error_text)
        hour_pairs = json_value if all(isinstance(pair, list) for pair in json_value) else [json_value]
    else:
        hour_pairs = [period_text.replace("-", " ").split() for period_text in text.split(",")]
    if not all(len(pair) == 2 and all(_is_hh_mm(hour) for hour in pair) for pair in hour_pairs):
        raise ValueError(error_text)
    return tuple((begin, end) for begin, end in hour_pairs)


def days(text: str) -> tuple[int, ...]:
    """Convert `sync_days`: a JSON list of names of days, or names separated by commas."""
    error_text = f'malformed parameter value \'{text}\' (write ["monday", "friday"])'
    try:
        day_names = _json_list(text, error_text) if text.startswith("[") else text.replace(",", " ").split()
        return tuple(_day_index(name) for name in day_names)
    except (ValueError, AttributeError):
        raise ValueError(error_text) from None


def schedule(text: str) -> Schedule:
    """Convert the later agents' `schedule`: `04:00-06:00@121 mon-fri`, or a JSON list of such texts."""
    window_texts = _json_list(text, f"'{text}' is no JSON list") if text.strip().startswith("[") else [text]
    if not window_texts or not all(isinstance(entry, str) and entry.strip() for entry in window_texts):
        raise ValueError("a schedule is HH:MM-HH:MM@MINUTES DAYS, or a JSON list of such texts")
    return tuple(chain.from_iterable(map(_parse_windows, window_texts)))


_minutes_key = partial(Keyword, convert=minutes, kind=Kind.NUMBER)
_list_keyword = partial(Keyword, kind=Kind.ITEMS, names=Names.NOTHING)

SCHEDULE = Keyword(
    "schedule",
    "The same as sync_schedule, for this resource. Without any schedule, a cluster copies to the same "
    "directory of its nodes each minute; other copies, and those with a trigger, are made at night.",
    convert=schedule,
    since="1.8",
    names=Names.NOTHING,
)
# The keywords that say when a sync runs and when it is overdue. They are valid in [DEFAULT] and [sync#N].
KEYWORDS: tuple[Keyword, ...] = (
    _minutes_key(
        "sync_max_delay",
        f"Minutes after which a copy on another node is late: {MAX_DELAY_MIN:g}, or "
        f"{EACH_MINUTE_DELAY_MIN:g} for one that is made each minute by default.",
        scopable=True,
    ),
    _minutes_key("sync_interval", "Minutes between two copies; --force ignores it.", default=INTERVAL_MIN),
    _list_keyword(
        "sync_period",
        "Hours in which copies are sent: a list like the default, or a list of such lists.",
        convert=periods,
        default=(PERIOD,),
    ),
    _list_keyword(
        "sync_days", 'Days on which copies are sent: ["monday", "friday"]; all by default.', days, default=()
    ),
    _list_keyword(
        "sync_schedule",
        "Replaces sync_period, sync_interval and sync_days: 04:00-06:00@121 mon-fri.",
        convert=schedule,
        since="1.8",
    ),
)


def _parse_windows(text: str) -> list[Window]:
    hours_text, _, days_text = text.strip().partition(" ")
    if len(days_text.split()) > 1:
        raise ValueError(f"'{text}': weeks and months are not available, hours@minutes and days are")
    allowed_days = _parse_day_ranges(days_text) if days_text.strip() not in ("", "*") else ()
    return [_parse_window(window_text)._replace(days=allowed_days) for window_text in hours_text.split(",")]


def _parse_window(text: str) -> Window:
    """Read `04:00-06:00@121`, `*@60`, `@60` or `04:00-06:00`."""
    window_match = _WINDOW_PATTERN.match(text)
    assert window_match is not None, "the pattern takes any text"
    interval_min = INTERVAL_MIN
    if window_match["interval"] is not None:
        try:
            interval_min = float(window_match["interval"])
        except ValueError:
            interval_min = 0.0
        if not 0 < interval_min < 1e9:
            raise ValueError(f"'{window_match['interval']}' is not a positive number of minutes")
    if window_match["hours"] in ("", "*"):
        return Window(interval_min=interval_min)
    begin, dash, end = window_match["hours"].partition("-")
    if not dash or not _is_hh_mm(begin) or not _is_hh_mm(end):
        raise ValueError(f"'{window_match['hours']}' is no range of hours (04:00-06:00)")
    return Window(((begin, end),), (), interval_min)


def _parse_day_ranges(text: str) -> tuple[int, ...]:
    """Read `mon-fri,sunday`; a range may go over the end of the week."""
    day_indexes: list[int] = []
    for day_range in text.split(","):
        first_day, dash, last_day = day_range.partition("-")
        begin = _day_index(first_day)
        span_days = (_day_index(last_day) - begin) % 7 if dash else 0
        day_indexes += [(begin + day_offset) % 7 for day_offset in range(span_days + 1)]
    return tuple(sorted(set(day_indexes)))


def _day_index(name: str) -> int:
    day_prefix = name.strip().lower()
    for day_index, day in enumerate(DAY_NAMES):
        if day_prefix in (day, day[:3]):
            return day_index
    raise ValueError(f"'{name}' is no day of the week")


def _json_list(text: str, error_text: str) -> list[Any]:
    try:
        json_value = json.loads(text)
    except (ValueError, RecursionError):
        raise ValueError(error_text) from None
    if not isinstance(json_value, list) or not json_value:
        raise ValueError(error_text)
    return json_value


def _is_hh_mm(value: object) -> bool:
    return isinstance(value, str) and _HH_MM.match(value) is not None


def _day_minute(hour: str) -> int:
    hours, _, minutes = hour.partition(":")
    return int(hours) * 60 + int(minutes)


def _in_periods(spans: Sequence[Period], local_time: time.struct_time) -> bool:
    minute = local_time.tm_hour * 60 + local_time.tm_min
    return not spans or any(_in_period(_day_minute(begin), _day_minute(end), minute) for begin, end in spans)


def _in_period(begin: int, end: int, minute_of_day: int) -> bool:
    """Tell whether a minute of the day is in a period, which may span midnight."""
    return begin <= minute_of_day <= end if begin <= end else minute_of_day >= begin or minute_of_day <= end


def _format_periods(hour_ranges: Sequence[Period]) -> list[Any]:
    period_lists = [list(period) for period in hour_ranges]
    return period_lists[0] if len(period_lists) == 1 else period_lists

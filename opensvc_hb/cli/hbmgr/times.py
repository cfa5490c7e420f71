"""How are times shown and read? In the local time, with its UTC offset. Pure."""

from __future__ import annotations

import re
from datetime import datetime, timedelta, timezone, tzinfo
from typing import Optional

_DURATION = re.compile(r"(\d+(?:\.\d+)?) ?(s|min|m|h|d)")
_UNITS_S = {"s": 1, "min": 60, "m": 60, "h": 3600, "d": 86400}
_TIME_FORMATS = ("%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M", "%Y-%m-%d", "%H:%M:%S", "%H:%M")


def parse_timestamp(wall: str) -> Optional[datetime]:
    """Parse a timestamp such as `2014-06-12T08:01:02.123Z`; None if it is invalid or has no zone."""
    text = re.sub(r"Z\Z", "+00:00", wall.strip())
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        return None
    return moment if moment.tzinfo is not None else None


def local_text(wall: str, zone: Optional[tzinfo] = None, exact: bool = False) -> str:
    """Convert a timestamp to local time with its offset, such as `2014-06-12 10:01:02 +02:00`."""
    # `wall`: the timestamp; an invalid one is returned unchanged.
    moment = parse_timestamp(wall)
    if moment is None:
        return wall
    local = moment.astimezone(zone)
    clock = f"{local:%Y-%m-%d %H:%M:%S}" + (f".{local.microsecond // 1000:03d}" if exact else "")
    offset = f"{local:%z}"
    return f"{clock} {offset[:3]}:{offset[3:5]}"


def parse_since(text: str, now: datetime) -> datetime:
    """Parse a time that a user typed: `2h`, `03:12`, `2014-06-12 03:12`, or a journal's timestamp."""
    # `text`: a duration before now; a time of day, meaning its last occurrence; a date, with or without a
    # time. Raises ValueError with examples of valid input.
    try:
        return _parse_since(text, now).astimezone(now.tzinfo)
    except (OverflowError, OSError):
        raise ValueError(f"'{text}' is outside the calendar: write 2h, 30d, or 2014-06-12 03:12") from None


def _parse_since(text: str, now: datetime) -> datetime:
    normalized = " ".join(text.split())
    duration = _DURATION.fullmatch(normalized)
    if duration is not None:
        return now - timedelta(seconds=float(duration[1]) * _UNITS_S[duration[2]])
    timestamp = parse_timestamp(normalized)
    if timestamp is not None:
        return timestamp
    for time_format in _TIME_FORMATS:
        try:
            parsed = datetime.strptime(normalized.replace("T", " "), time_format)  # noqa: DTZ007  # the zone is now's
        except ValueError:
            continue
        if "%Y" in time_format:
            return _in_zone_of(parsed, now)
        today = datetime.combine(now.date(), parsed.time())
        moment = _in_zone_of(today, now)
        return moment if moment <= now else _in_zone_of(today - timedelta(days=1), now)
    raise ValueError(f"'{text}' is no time: write 2h, 30min, 03:12, or 2014-06-12 03:12")


def _in_zone_of(naive: datetime, now: datetime) -> datetime:
    """Attach a zone to a naive local time, with the UTC offset that applied on that day."""
    return naive.replace(tzinfo=timezone.utc) if now.tzinfo is timezone.utc else naive.astimezone()

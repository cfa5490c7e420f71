"""Shows and reads times in the local time, with its UTC offset. Pure."""

import re
from datetime import UTC, datetime, timedelta, tzinfo

_DURATION_PATTERN = re.compile(r"(\d+(?:\.\d+)?) ?(s|min|m|h|d)")
_SECONDS_BY_UNIT = {"s": 1, "min": 60, "m": 60, "h": 3600, "d": 86400}
_TIME_FORMATS = ("%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M", "%Y-%m-%d", "%H:%M:%S", "%H:%M")


def parse_timestamp(timestamp_text: str) -> datetime | None:
    """Parse a timestamp such as `2014-06-12T08:01:02.123Z`; None if it is invalid or has no zone."""
    try:
        parsed_time = datetime.fromisoformat(timestamp_text.strip())
    except ValueError:
        return None
    return parsed_time if parsed_time.tzinfo is not None else None


def local_text(timestamp_text: str, time_zone: tzinfo | None = None, with_ms: bool = False) -> str:
    """Convert a timestamp to local time with its offset, such as `2014-06-12 10:01:02 +02:00`."""
    # An invalid timestamp is returned unchanged.
    parsed_time = parse_timestamp(timestamp_text)
    if parsed_time is None:
        return timestamp_text
    local_time = parsed_time.astimezone(time_zone)
    clock = f"{local_time:%Y-%m-%d %H:%M:%S}" + (f".{local_time.microsecond // 1000:03d}" if with_ms else "")
    utc_offset = f"{local_time:%z}"
    return f"{clock} {utc_offset[:3]}:{utc_offset[3:5]}"


def with_local_times(text: str) -> str:
    """Return a text in which each timestamp is a local time."""
    return re.sub(r"\d{4}-\d\d-\d\dT[\d:.]+Z", lambda stamp: local_text(stamp[0]), text)


def parse_duration(text: str) -> float | None:
    """Return the seconds of a duration with a unit, such as `20s` or `1min`; None for any other text."""
    duration = _DURATION_PATTERN.fullmatch(text)
    return None if duration is None else float(duration[1]) * _SECONDS_BY_UNIT[duration[2]]


def parse_since(text: str, now: datetime) -> datetime:
    """Parse a time that a user typed: `2h`, `03:12`, `2014-06-12 03:12`, or a journal's timestamp."""
    # A duration counts back from now. A time of day means its last occurrence. A date may omit the time.
    # Raises ValueError with examples of valid input.
    try:
        return _parse_since(text, now).astimezone(now.tzinfo)
    except (OverflowError, OSError):
        raise ValueError(f"'{text}' is outside the calendar: write 2h, 30d, or 2014-06-12 03:12") from None


def _parse_since(text: str, now: datetime) -> datetime:
    clean_text = " ".join(text.split())
    duration_s = parse_duration(clean_text)
    if duration_s is not None:
        return now - timedelta(seconds=duration_s)
    timestamp = parse_timestamp(clean_text)
    if timestamp is not None:
        return timestamp
    for time_format in _TIME_FORMATS:
        try:
            naive_time = datetime.strptime(clean_text.replace("T", " "), time_format)  # noqa: DTZ007
        except ValueError:
            continue
        if "%Y" in time_format:
            return _in_zone_of(naive_time, now)
        time_today = datetime.combine(now.date(), naive_time.time())
        parsed_time = _in_zone_of(time_today, now)
        return parsed_time if parsed_time <= now else _in_zone_of(time_today - timedelta(days=1), now)
    raise ValueError(f"'{text}' is no time: write 2h, 30min, 03:12, or 2014-06-12 03:12")


def _in_zone_of(naive_time: datetime, now: datetime) -> datetime:
    """Attach a zone to a naive local time, with the UTC offset that applied on that day."""
    return naive_time.replace(tzinfo=UTC) if now.tzinfo is UTC else naive_time.astimezone()


def status_times(wall_clock_s: float) -> dict[str, float | str]:
    """Return the keys by which the later agents date a status, one like `2026-11-22T12:07:17.776262Z`."""
    moment = datetime.fromtimestamp(wall_clock_s, UTC)
    return {"mtime": wall_clock_s, "updated": moment.strftime("%Y-%m-%dT%H:%M:%S.%fZ")}

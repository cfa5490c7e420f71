"""A start script as a file: what is its first line, and what was its last output?"""

from __future__ import annotations

import os
from pathlib import Path

from opensvc_hb.linux.process.secret_words import without_quotations

LAST_LINE_BYTES = 4096
LAST_LINE_CHARS = 160


def format_duration(seconds: float) -> str:
    """Return a duration as the agents write it: `0:00:01.250000`."""
    whole_s, microseconds = divmod(round(seconds * 1e6), 1_000_000)
    duration_text = f"{whole_s // 3600}:{whole_s // 60 % 60:02}:{whole_s % 60:02}"
    return f"{duration_text}.{microseconds:06}" if microseconds else duration_text


def last_line(path: Path) -> str:
    try:
        with path.open("rb") as file:
            file.seek(-min(LAST_LINE_BYTES, path.stat().st_size), os.SEEK_END)
            lines = without_quotations(file.read(LAST_LINE_BYTES).decode("utf-8", "replace")).splitlines()
    except (OSError, ValueError):
        return ""
    return next((" ".join(line.split())[:LAST_LINE_CHARS] for line in reversed(lines) if line.strip()), "")


def first_line(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.readline(256).rstrip(b"\n")
    except OSError:
        return b""

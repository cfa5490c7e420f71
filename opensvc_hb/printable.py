"""Safe display of untrusted text: reasons, labels, script output, lines of files.

It stays text: on a terminal, in a log and in the journal nothing of it moves the cursor, changes colours,
turns the direction of writing or begins a line of its own. What is shown as nothing is shown as its number.

Pure.
"""

from __future__ import annotations

import re
from typing import Any, Dict, List, Sequence

SHORT = 300  # the default length limit of a quoted value or a reason
_WORD_OF_A_FILE = re.compile(r"(?P<file>/\S+?):\d+: ")
_HARMFUL = re.compile(
    "[\\x00-\\x08\\x0b-\\x1f\\x7f-\\x9f\\u061c\\u200b\\u200e\\u200f\\u2028\\u2029\\u202a-\\u202e\\u2060-\\u2069\\ufeff"
    "\\ud800-\\udfff]"
)


def visible(text: str) -> str:
    """Return a text with its control characters replaced by escape sequences."""
    return _HARMFUL.sub(lambda found: found[0].encode("unicode_escape").decode("ascii"), text)


def printable(text: str, longest: int = SHORT) -> str:
    """Return a text as one printable line of at most `longest` characters."""
    line = visible(" ".join(text.split("\n"))).replace("\t", " ")
    return line if len(line) <= longest else f"{line[: longest - 3]}..."


def without_middle(text: str, longest: int) -> str:
    """Return a text, with its middle cut out if it has more than `longest` characters."""
    excess = len(text) - longest
    if excess <= 0:
        return text
    half = longest // 2
    return f"{text[:half]}\n({excess} letters are left out here)\n{text[half - longest :]}"


def readable(document: Any) -> Any:
    """Return a JSON document with the control characters in all its strings escaped."""
    if isinstance(document, str):
        return visible(document)
    if isinstance(document, dict):
        return {readable(key): readable(value) for key, value in document.items()}
    if isinstance(document, (list, tuple)):
        return [readable(item) for item in document]
    return document


def one_for_each_file(lines: Sequence[str], most: int = 1) -> List[str]:
    """Return at most `most` error lines per file, with a count of the lines left out."""
    last: Dict[str, int] = {}
    count: Dict[str, int] = {}
    found: List[str] = []
    for line in lines:
        place = _WORD_OF_A_FILE.match(line)
        name = place["file"] if place is not None else line
        count[name] = count.get(name, 0) + 1
        if count[name] <= most:
            last[name] = len(found)
            found.append(line)
    for name, at in last.items():
        if count[name] > most:
            found[at] += f" (and {count[name] - most} more in this file)"
    return found

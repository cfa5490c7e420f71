"""Wraps a sentence for a terminal, so that its paths and commands can still be pasted."""

import re
import textwrap

from opensvc_hb.cli.command_end import for_caller

MAX_COLS = 80
# Inside a sentence, a command or a line for a file stands between pairs of spaces.
_SET_OFF = r"(?<=\S  )\S(?:\S| (?! ))*(?=  \S)"
# At the end of a clause, a short command follows a colon. The limit keeps out most sentences about a command.
_AFTER_COLON = r"(?<=: )(?:sudo )?(?:hbmgr|svcmgr|systemctl|journalctl|apt|dnf) [^;]{1,60}?(?=;|\. |$)"
_UNBROKEN = re.compile(f"{_SET_OFF}|{_AFTER_COLON}")
_UNBROKEN_SPACE = "\0"


def wrap_sentence(text: str, width: int, later_indent: str = "") -> list[str]:
    """Return the lines; one is longer than `width` if a path or a command is."""
    lines = textwrap.wrap(
        _marked(text), width, subsequent_indent=later_indent, break_on_hyphens=False, break_long_words=False
    )
    return [line.replace(_UNBROKEN_SPACE, " ") for line in lines] or [""]


def wrap_lines(line_prefix: str, indent: int, text: str) -> list[str]:
    """Return `line_prefix` and `text` wrapped, later lines indented; `line_prefix` may hold colour codes."""
    lines = wrap_sentence(for_caller(text), MAX_COLS - indent)
    return [line_prefix + lines[0], *(" " * indent + line for line in lines[1:])]


def unbroken_words(text: str) -> list[str]:
    """Return the words, each with the spaces after it; a command counts as one word."""
    return [word.replace(_UNBROKEN_SPACE, " ") for word in re.findall(r"\S+\s*", _marked(text))]


def _marked(text: str) -> str:
    return _UNBROKEN.sub(lambda match: match[0].replace(" ", _UNBROKEN_SPACE), text)

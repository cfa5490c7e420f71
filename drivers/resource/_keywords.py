"""The shapes of keywords that drivers have in common, and the keywords that several drivers share."""

import functools
import re
from collections.abc import Callable

from opensvc_hb.agent.resource import (
    Kind,
    Names,
    arguments,
    command,
    integer,
    scoped,
    seconds,
    words,
)

required_word = functools.partial(scoped, required=True, kind=Kind.WORD)
required_path = functools.partial(scoped, required=True, kind=Kind.PATH)
optional_word = functools.partial(scoped, default="", kind=Kind.WORD)
word_list = functools.partial(scoped, convert=words, default=(), kind=Kind.WORDS)
argument_list = functools.partial(scoped, convert=arguments, default=(), kind=Kind.COMMAND)


def regex_converter(pattern: str, problem_text: str) -> Callable[[str], str]:
    """Return a converter that refuses a text with `'TEXT' PROBLEM` unless the whole text matches."""

    def convert(text: str) -> str:
        if not re.fullmatch(pattern, text, re.DOTALL):
            raise ValueError(f"'{text}' {problem_text}")
        return text

    return convert


def integer_from(minimum: int, meaning: str) -> Callable[[str], int]:
    """Return a converter that refuses a lower number with `'TEXT' is not MEANING`."""

    def convert(text: str) -> int:
        if integer(text) < minimum:
            raise ValueError(f"'{text}' is not {meaning}")
        return integer(text)

    return convert


def parse_check_command(text: str) -> tuple[str, ...]:
    argv = command(text)
    if not argv or not argv[0].startswith("/"):
        example = "/usr/bin/curl -fsm 5 http://localhost/"
        raise ValueError(f"'{text}' is no command: write its program with the whole path, such as {example}")
    return argv


CHECK = scoped(
    "check",
    "Command that exits with 0 within 10 s if the application answers. Otherwise it is down, "
    "and a start ends it first; docs/3-run/restarts.md has the exceptions. "
    "Without check it is up while it runs.",
    convert=parse_check_command,
    kind=Kind.COMMAND,
    names=Names.PROGRAM,
    is_needed=False,
)
TIMEOUT_KEYWORD = scoped(
    "timeout",
    "Seconds for its start, and for its stop; then it is killed. By default the service's "
    "start_timeout and stop_timeout.",
    convert=seconds,
)

"""Masks the words of a node's files and logs that must not leave the node.

No list of names finds every password. So each argument of a command and each value of a variable counts as a
secret, unless it is known to be harmless. Names such as `password` find further secrets, also in logs. A
secret is masked wherever it appears.

Called by `hbmgr support`.
"""

import contextlib
import os
import re
import shlex
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.agent.config.sections import CHECK_KEYWORDS, KEYS
from opensvc_hb.daemon.configuration.settings import OPTIONS
from opensvc_hb.fencing.device import encodings
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.secret_words import (
    MASK,
    SECRET_CHARS_MIN,
    SECRET_NAME,
    SECRET_PATTERNS,
    SENSITIVE_WORDS,
    named_secrets,
    variable_values,
    words_of,
)
from opensvc_hb.parsing.ini import NO_KEYWORDS, Line, LineKind, classify_lines

SECRET_FILE_BYTES_MAX = 16384  # a larger file is assumed not to be a password file
CUT_CHARS_MIN = 6  # the shortest beginning of a secret that is masked at the end of a shortened text
# The words of our own messages: plain words, states, keywords, resources, rules, numbers, paths.
_PROSE_WORD = re.compile(r"[A-Z]?[a-z_'-]+|[A-Z_]+|[\w.-]+#\d+(\.[a-z_]+)?|[A-Z]\d\d?|[\d.:-]+|/.*")
_PLAIN_WORD = re.compile(r"[a-z]+")
# Words of command lines that the logs need, and that are no passwords.
_HARMLESS_WORDS = re.compile(
    r"--[a-z][a-z-]*|start|stop|status|restart|reload|check|true|false|exit|test|echo|then|else|done|null"
    r"|https?|localhost|\d+\.\d+\.\d+\.\d+"
)
# The keywords whose value is a command line, a part of one, or the value of a variable.
_PRIVATE_KEYWORD = re.compile(
    r"(script|cmd|command|environment|args|entrypoint|options|opts|pre_monitor_action)$"
    r"|^(check|start|stop|info|notify|comment)$"
    r"|^(blocking_)?(pre|post)_|^ocf_"
)
_FURTHER_KEYWORDS = {keyword.name for keyword in CHECK_KEYWORDS} | set(OPTIONS)
# The harmless keywords of sections that have no table of keywords: fence devices, etcd, node.conf.
_OTHER_PUBLIC_KEYWORD = re.compile(
    r"node|agent|level|within|ip|ipaddr|ipport|port|plug|login|username|lanplus|method|delay|ssl\w*"
    r"|ca|certificate|host_mode|prkey|\w+_(file|path|timeout|wait)"
)
# A key with another form is probably a piece of a command line that has a `=` or a `:`.
_KEYWORD_FORM = re.compile(r"[a-z][a-z_]*\d?(@[\w.-]+)?")


def secrets_of(text: str, public_names: Collection[str]) -> Iterator[str]:
    """Yield the secrets in the text of a configuration, and in the files that it names."""
    # `public_names` are names of nodes and services, which the archive shows anyway.
    for line in classify_lines(text):
        if line.key:
            yield from _secrets_by_name(line.key.partition("@")[0], line.text)
    for path in _variable_files(text):
        values = variable_values(text_of(path))
        for word in (*(value.strip("\"' \t") for value in values), *filter(_is_unusual, words_of(values))):
            if not _is_harmless(word, public_names):
                yield word
    for private in private_lines(text).values():
        if private.key.partition("@")[0] == "comment":
            continue
        words = _words(private.text)
        if not private.key:
            words |= _words(private.text.lower())  # an error quotes an unknown key in lower case
        yield from (word for word in words if not _is_harmless(word, public_names))


def _variable_files(text: str) -> Iterator[Path]:
    """Yield the files of variables that compose reads for the sections of a service's file."""
    sections: dict[str, dict[str, str]] = {}
    for line in classify_lines(text):  # the file may have errors
        if line.key and line.section.startswith("container#"):
            sections.setdefault(line.section, {})[line.key] = line.text.strip("\"'")
    for keywords in sections.values():
        if not keywords.get("file", "").startswith("/"):
            continue
        folder = Path(keywords.get("directory") or Path(keywords["file"]).parent)
        for name in (".env", *keywords.get("env_files", "").split()):
            path = folder / name
            if os.path.isfile(path):  # noqa: PTH113 - unlike pathlib, this does not raise if the disk has failed
                yield path


def _is_unusual(word: str) -> bool:
    """A part of a value is masked by itself, unless each log has such words."""
    return not (_PLAIN_WORD.fullmatch(word) or word.isdigit())


def _secrets_by_name(keyword: str, value: str) -> Iterator[str]:
    line = f"{keyword} = {value}"
    yield from named_secrets(line)
    if re.fullmatch(rf"key|uuid|[\w-]*{SECRET_NAME}", keyword):
        yield value.strip("\"'")
    if re.search(rf"(?i){SENSITIVE_WORDS}|credentials|identity|^key|env.file", line):
        for path in re.findall(r"/[^\s,\"']+", value):
            yield from secrets_in_file(Path(path))


def possible_secrets(message: str, public_names: Collection[str]) -> Iterator[str]:
    """Yield the words of a message that may be secrets; for a node whose configuration is unknown."""
    is_argument = False
    for quoted_word in message.split():
        word = quoted_word.strip("\"'`()[],.:;")
        is_suspect = is_argument or not _PROSE_WORD.fullmatch(word)
        if is_suspect and not _is_harmless(word.removesuffix("'s"), public_names):
            yield word
        is_argument = word.startswith("-")


def secrets_in_file(path: Path) -> list[str]:
    """Return each line of a file with passwords, keys or variables, and the value at the end of that line."""
    if not path.is_file() or path.stat().st_size > SECRET_FILE_BYTES_MAX:
        return []
    text = path.read_text("utf-8-sig", "replace")
    if text.startswith("#!"):
        return []
    values = re.findall(r"(?m)^(?:key \d+ |[\w ]+=)(.+)", text)
    return [part.strip("\"' \t") for part in (*text.splitlines(), *values)]


def _words(line: str) -> set[str]:
    """Return the words of a command line, and those parts of them that a program may print alone."""
    words = set(re.split(r"""[\s"']+""", line))
    with contextlib.suppress(ValueError):  # a quote is not closed
        words.update(shlex.split(line))
    for word in list(words):
        if re.match(r"-[^-]", word):
            words.add(word[2:])  # -pWORD
        value = word.split("=", 1)[-1]  # NAME=WORD
        words.add(value)
        if not value.startswith("/"):
            words.update(re.split(r"[=:/@,;%]", value))  # user:WORD@host
    return words


def _is_harmless(word: str, public_names: Collection[str]) -> bool:
    """Tell whether a word is a long option, a verb, an address, a public name, or a path that exists."""
    is_path = word.startswith("/") and os.path.lexists(word)
    return is_path or word in public_names or _HARMLESS_WORDS.fullmatch(word) is not None


def without_private_values(text: str) -> str:
    """Return a configuration without arguments, variables and unreadable lines; line numbers stay."""
    lines = text.split("\n")
    for number, private in private_lines(text).items():
        words = " ".join(word if _is_harmless(word, ()) else MASK for word in private.text.split())
        if private.is_continuation:
            lines[number - 1] = f"    {words}"
        elif private.key:
            lines[number - 1] = f"{private.key} = {words}"
        else:
            lines[number - 1] = MASK
    return "\n".join(lines)


def mask_secrets(text: str, secrets: Iterable[str]) -> str:
    forms: set[str] = set()
    for secret in secrets:
        if len(secret) >= SECRET_CHARS_MIN and not _HARMLESS_WORDS.fullmatch(secret):
            forms.update(encodings(secret, ()))
    unwrapped = re.sub(r"\n *", "", text)
    for form in sorted(forms, key=len, reverse=True):
        if form in unwrapped or form in text:
            text = re.sub(_pattern_of(form), MASK, text)
    for form in forms:
        text = _mask_beginning(text, form)
    for pattern in SECRET_PATTERNS:
        text = re.sub(pattern, rf"\1{MASK}", text)
    return text


def _pattern_of(secret: str) -> str:
    """Return a regex for a secret, which a command may have wrapped at any place."""
    pattern = r"(?:\n *)?".join(map(re.escape, secret))
    if secret.isdigit():  # a port number must not spoil the times in the journal
        return rf"(?<![\d.]){pattern}(?!\.?\d)"
    if _PLAIN_WORD.fullmatch(secret):  # a longer word, or a key of JSON, would give the secret away
        return rf'(?:(?<![a-z])|(?<=[-\\][a-z])){pattern}(?![a-z]|":)'
    return pattern


def _mask_beginning(text: str, secret: str) -> str:
    """Mask the beginning of a secret at the end of a line or a quotation; heartbeats shorten their texts."""
    if secret[:CUT_CHARS_MIN] not in text:
        return text
    for length in range(len(secret) - 1, CUT_CHARS_MIN - 1, -1):
        if secret[:length] in text:
            text = re.sub(rf"""(?m){re.escape(secret[:length])}(?!":)(?=["';:)]|\.\.\.|$)""", MASK, text)
    return text


# -- lines of a configuration that may contain a password ------------------------------------------
# A line is public only if its keyword is known, and is known to hold no command and no variable. So a
# misspelt keyword is private, and so is a line that cannot be read.


class PrivateLine(NamedTuple):
    """A line that may contain a password."""

    key: str  # the key that the line sets or continues; "" if the line has no plausible key
    text: str  # the value; without a key, the whole line
    is_continuation: bool = False


def private_lines(text: str) -> dict[int, PrivateLine]:
    raw_lines = text.split("\n")
    found = {}
    # The readers differ on whether an indented line is a key. The line is private if it is so for one reader.
    for known_keys in (NO_KEYWORDS, KEYS):
        for line in classify_lines(text, known_keys):
            if line.kind is LineKind.CONTINUATION:
                found[line.number] = PrivateLine(line.key, line.text, is_continuation=True)
            elif _is_unreadable(line):
                found[line.number] = PrivateLine("", raw_lines[line.number - 1].strip())
            elif line.kind is LineKind.KEY and not _is_public(line):
                found[line.number] = PrivateLine(line.key, line.text)
    return found


def _is_unreadable(line: Line) -> bool:
    if line.kind is LineKind.KEY:
        return not _is_public(line) and _KEYWORD_FORM.fullmatch(line.key) is None
    return line.kind is LineKind.INVALID


def _is_public(line: Line) -> bool:
    keyword = line.key.partition("@")[0]
    if line.section == "env" or _PRIVATE_KEYWORD.search(keyword):
        return False
    is_declared = keyword in KEYS.keywords or keyword in _FURTHER_KEYWORDS
    return is_declared or _OTHER_PUBLIC_KEYWORD.fullmatch(keyword) is not None

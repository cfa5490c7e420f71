"""What does an INI file say, and on which line?

An INI reader of our own, because every complaint must name file, line, section and
keyword, which the standard library's reader forgets. It knows the grammar only: sections,
keys, continuation lines, comments, scopes and the inheritance of [DEFAULT]; what a section
or a keyword means is its users' business: the agent reads services' files and node.conf
with it, the daemon hb.conf. Pure but for `read`.

The grammar is that of the agents' files: `key = value` or `key: value`, `#` and `;` comments,
continuation by leading white space, keys in any case; the same section twice is merged, the same
key twice: the last wins, of which a notice is kept here. [DEFAULT] and the family of a section
(`fs` of `fs#1`) may be written in any case, too. What a value means, quotes and a comment behind it,
is `values`' business: it depends on the keyword.

An indented line is more of the value above, unless it looks like a keyword of its own: keys are
indented below their section as often as a value goes on in the next line. `Words` tells the two apart.
"""

from __future__ import annotations

import enum
import functools
import re
from pathlib import Path
from typing import Container, Dict, FrozenSet, Iterator, List, Mapping, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb import text_file
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.printable import printable

DEFAULT = "DEFAULT"  # the section whose keys every other section inherits

_SIGN = re.compile("[=:]")  # between a key and its value
# A section header that cannot be a value, unlike `["monday"]`.
_HEADER = re.compile(r"\[\s*[A-Za-z_]+(#[^\]\s\"',]+)?\s*\]\s*([#;].*)?\Z")
_ASSIGNMENT = re.compile(
    r"(?P<name>[A-Za-z_][A-Za-z0-9_]*)(@[^\s=:]+)?(?P<before>\s*)(?P<sign>[=:])(?P<after>\s*)"
)
_GOES_ON = (",", "\\")
# A value with one of these endings continues on the next line, whatever that line looks like.
LINES_MAX = 20_000  # a longer file takes a minute to read, and is no configuration
_COMMENT = re.compile(r"\s[#;]")


class Words(NamedTuple):
    """The known keywords, needed to distinguish an indented keyword from a continuation line."""

    keywords: Container[str] = frozenset()  # the keywords allowed in such a file, lower case
    # the keywords with free text, which may have any character, and lines that look like keywords
    prose: Container[str] = frozenset()


NO_WORDS = Words()


class Entry(NamedTuple):
    """One `key = value` of a file: key in lower case with its scope, line 1-based."""

    section: str
    key: str
    value: str
    line: int

    @property
    def keyword(self) -> str:
        """The key without its scope: `mnt` of `mnt@nodes`."""
        return self.key.partition("@")[0]

    @property
    def scope(self) -> str:
        """The scope without the `@`: `nodes` of `mnt@nodes`; "" if the key has no scope."""
        return self.key.partition("@")[2]


class Notice(NamedTuple):
    """A warning about something that is accepted, such as a repeated key or a keyword without effect."""

    path: str
    line: int
    where: str
    what: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {self.where}: {self.what}"


class Repeated(NamedTuple):
    """A key that appears twice in one section."""

    section: str
    key: str
    # the line of the occurrence that counts, and of the previous one
    line: int
    first_line: int
    differs: bool  # the two values differ
    is_apart: bool  # a repeated header of the section is between the two


class Role(enum.Enum):
    """What a line of a file is."""

    NOTHING = "nothing"  # blank, or a comment
    HEAD = "head"
    KEY = "key"
    MORE = "more"  # a continuation of the value above
    WRONG = "wrong"


class Line(NamedTuple):
    """One line of a file as the reader takes it."""

    number: int
    role: Role
    section: str  # the line's section; "" before the first header
    key: str = ""  # for KEY and CONTINUATION: the key, with its scope
    text: str = ""  # for KEY and CONTINUATION: this part of the value; for INVALID: the reason
    is_odd: bool = False  # the key is indented more than the key above


class Configuration:
    """A parsed file, read-only: sections and their entries in file order."""

    def __init__(
        self,
        path: str,  # the file, as the user knows it
        sections: Mapping[str, Mapping[str, Entry]],  # entries by section and key
        section_lines: Mapping[str, int],  # 1-based line of each section's first header
        notices: Tuple[Notice, ...] = (),  # warnings about repeated keys and sections
        repeated: Tuple[Repeated, ...] = (),  # the repeated keys
    ) -> None:
        self.path = path
        self.sections = sections
        self.section_lines = section_lines
        self.notices = notices
        self.repeated = repeated

    @functools.cached_property
    def keywords(self) -> FrozenSet[str]:
        """Return all keywords that the file uses, without their scopes."""
        return frozenset(key.partition("@")[0] for entries in self.sections.values() for key in entries)

    @property
    def contradictions(self) -> Tuple[Notice, ...]:
        """Return notices of keys that are repeated with different values."""
        lines = {one.line for one in self.repeated if one.differs}
        return tuple(notice for notice in self.notices if notice.line in lines)

    @functools.cached_property
    def repeated_in(self) -> Mapping[str, Sequence[Repeated]]:
        """Return the repeated keys, by section."""
        found: Dict[str, List[Repeated]] = {}
        for one in self.repeated:
            found.setdefault(one.section, []).append(one)
        return found

    @functools.cached_property
    def scoped(self) -> FrozenSet[str]:
        """Return the keywords that appear with a scope in the file; usually none."""
        return frozenset(
            key.partition("@")[0] for entries in self.sections.values() for key in entries if "@" in key
        )

    def own(self, section: str, key: str) -> Optional[Entry]:
        """Return the section's own entry for a key, ignoring scopes and inheritance."""
        return self.sections.get(section, {}).get(key)

    def lookup(self, section: str, keyword: str, scopes: Sequence[str] = ()) -> Optional[Entry]:
        """Return the entry that applies for a keyword, considering scopes and [DEFAULT]; else None."""
        # As with the agents, an inherited key with a more specific scope beats the section's own key with a
        # less specific one. `scopes`: the possible `key@...`, in the order tried (see `service_file.scopes`);
        # () for a keyword that cannot be scoped.
        if keyword not in self.keywords:
            return None
        keys = [f"{keyword}@{scope}" for scope in scopes] if keyword in self.scoped else []
        for key in (*keys, keyword):
            for place in (section, DEFAULT):
                entry = self.own(place, key)
                if entry is not None:
                    return entry
        return None

    def value(self, section: str, keyword: str, scopes: Sequence[str] = ()) -> Optional[str]:
        """Return the raw value of the entry that `lookup` finds; None if there is none."""
        entry = self.lookup(section, keyword, scopes)
        return None if entry is None else entry.value

    def entries(self, section: str) -> Iterator[Entry]:
        """Iterate over the section's own entries in file order."""
        return iter(self.sections.get(section, {}).values())


def parse(text: str, path: str, words: Words = NO_WORDS) -> Configuration:
    # Raises ConfigurationErrors with every line that is neither section, key, continuation nor comment, or
    # that has invalid characters.
    if text.count("\n") > LINES_MAX:
        what = f"has more than {LINES_MAX} lines: this is another file"
        raise ConfigurationErrors([ConfigurationError(path, LINES_MAX, "", what)])
    configuration, errors = _Gatherer(path, words).gather(text)
    if errors:
        raise ConfigurationErrors(errors)
    return configuration


def read_some(path: Path) -> Tuple[Configuration, Tuple[ConfigurationError, ...]]:
    """Return the valid part of a file and its errors; for files that other programs also write."""
    try:
        text = text_file.read(path).text
    except FileNotFoundError:
        text = ""
    except ConfigurationError as error:
        return Configuration(str(path), {}, {}), (error,)
    return _Gatherer(str(path), NO_WORDS).gather(text)


def read(path: Path, shown: str = "", words: Words = NO_WORDS) -> Configuration:
    """Read and parse a file; messages name it as `shown`, if that is given."""
    # Raises ConfigurationErrors if the file cannot be read, or is invalid.
    name = shown or str(path)
    try:
        text = text_file.read(path, name).text
    except FileNotFoundError as error:
        what = f"cannot be read: {error.strerror}"
        raise ConfigurationErrors([ConfigurationError(name, 0, "", what)]) from None
    except ConfigurationError as error:
        raise ConfigurationErrors([error]) from None
    return parse(text, name, words)


def section_name(written: str) -> str:
    """Return a section's name in its standard spelling: `fs#1`, `DEFAULT`."""
    family, sign, name = written.strip().partition("#")
    return DEFAULT if not sign and family.upper() == DEFAULT else f"{family.lower()}{sign}{name}"


def lines_of(text: str, words: Words = NO_WORDS) -> Iterator[Line]:
    """Split a text into lines, and classify each line."""
    section = key = last = ""
    key_indent = 0
    for number, raw in enumerate(text.split("\n"), start=1):
        content = raw.strip()
        if not content or content[0] in "#;":
            yield Line(number, Role.NOTHING, section)
            continue
        indent = 0
        if raw[0].isspace():
            before = raw[: len(raw) - len(raw.lstrip())]
            indent = len(before.expandtabs())
        if indent and key and not _is_new(content, indent, key_indent, key, last, words):
            last = content
            yield Line(number, Role.MORE, section, key, content)
        elif content[0] == "[":
            name, closed, rest = content[1:].partition("]")
            rest = rest.strip()
            key = ""
            if not closed or not name.strip() or (rest and rest[0] not in "#;"):
                why = f"'{_short(content)}' is not a section header: write [name]"
                yield Line(number, Role.WRONG, section, text=why)
                continue
            section = section_name(name)
            yield Line(number, Role.HEAD, section)
        else:
            name, value = _assignment(content)
            if not name or not section:
                why = "stands before any [section]" if name else "is neither a [section] nor keyword = value"
                key = "" if not name else key
                yield Line(number, Role.WRONG, section, text=f"'{_short(content)}' {why}")
                continue
            is_odd = bool(key) and indent > key_indent
            key, last, key_indent = name, value, indent
            yield Line(number, Role.KEY, section, key, value, is_odd)


def _is_new(content: str, indent: int, key_indent: int, key: str, last: str, words: Words) -> bool:
    """Tell whether an indented line is a header or a key, rather than a continuation of the value."""
    if content[0] == "[":
        return bool(_HEADER.match(content))
    found = _ASSIGNMENT.match(content)
    if found is None or last.endswith(_GOES_ON):
        return False
    if indent <= key_indent:
        return True  # not indented beyond the key above: all keys of this file are indented
    if found["sign"] != "=":
        return False
    is_spaced = bool(found["before"] and found["after"])
    return found["name"].lower() in words.keywords or (is_spaced and key not in words.prose)


def _assignment(content: str) -> Tuple[str, str]:
    """Return the key and the value of a line; the key is "" if the line has none."""
    sign = _SIGN.search(content)
    place = 0 if sign is None else sign.start()
    return content[:place].strip().lower(), content[place + 1 :].strip()


def _short(content: str) -> str:
    return content if len(content) <= 80 else f"{content[:77]}..."


class _Gatherer:
    """Assembles lines into sections and values, and collects the errors."""

    def __init__(self, path: str, words: Words) -> None:
        self.path = path
        self.words = words
        self.sections: Dict[str, Dict[str, Entry]] = {}
        self.section_lines: Dict[str, int] = {}
        self.notices: List[Notice] = []
        self.repeated: List[Repeated] = []
        self.head_line = 0  # the line of the current section's last header
        self.errors: List[ConfigurationError] = []
        # The lines of multi-line values, by section and key.
        self.parts: Dict[Tuple[str, str], List[str]] = {}
        self.above = ""  # the previous key

    def gather(self, text: str) -> Tuple[Configuration, Tuple[ConfigurationError, ...]]:
        for line in lines_of(text, self.words):
            self._take(line)
        for (section, key), parts in self.parts.items():
            self.sections[section][key] = self.sections[section][key]._replace(value="\n".join(parts))
        notices, repeated = tuple(self.notices), tuple(self.repeated)
        return Configuration(self.path, self.sections, self.section_lines, notices, repeated), tuple(
            self.errors
        )

    def _take(self, line: Line) -> None:
        if line.role is Role.WRONG:
            what = text_file.cannot_be(line.text, ("Cf", "Zs")) or line.text
            self.errors.append(ConfigurationError(self.path, line.number, "", what))
        elif line.role is Role.HEAD:
            self._open(line)
        elif line.role is Role.KEY:
            self._add(line)
        elif line.role is Role.MORE:
            entry = self.sections[line.section][line.key]
            parts = self.parts.setdefault((line.section, line.key), [entry.value] if entry.value else [])
            if parts and parts[-1].endswith("\\"):
                parts[-1] = parts[-1][:-1].rstrip()  # a continuation backslash, as in a shell
            parts.append(self._readable(line))

    def _open(self, line: Line) -> None:
        reason = text_file.cannot_be(line.section)
        if reason:
            self.errors.append(ConfigurationError(self.path, line.number, "", f"this [section] {reason}"))
        if line.section in self.sections:
            first = self.section_lines[line.section]
            what = f"stands twice (also on line {first}): both count, as one section"
            self.notices.append(Notice(self.path, line.number, f"[{line.section}]", what))
        self.head_line = line.number
        self.sections.setdefault(line.section, {})
        self.section_lines.setdefault(line.section, line.number)

    def _add(self, line: Line) -> None:
        known = self.sections[line.section]
        where = f"{line.section}.{line.key}"
        if line.key in known:
            what = f"stands twice (also on line {known[line.key].line}): this one, the last, holds"
            self.notices.append(Notice(self.path, line.number, where, what))
            first = known[line.key]
            differs, is_apart = first.value != line.text, first.line < self.head_line
            self.repeated.append(Repeated(line.section, line.key, line.number, first.line, differs, is_apart))
            del known[line.key]
            self.parts.pop((line.section, line.key), None)
        elif line.is_odd:
            what = f"is indented: read as a keyword, not as more of {self.above}"
            self.notices.append(Notice(self.path, line.number, where, what))
        reason = text_file.cannot_be(line.key)
        if reason:
            self.errors.append(ConfigurationError(self.path, line.number, "", f"this keyword {reason}"))
        known[line.key] = Entry(line.section, line.key, self._readable(line), line.number)
        self.above = line.key

    def _readable(self, line: Line) -> str:
        """Return a line's value; invalid characters drop a trailing comment, or else are an error."""
        if line.key in self.words.prose:
            line = line._replace(text=text_file.in_old_letters(line.text))
        spared = ("Zs", "Cf") if line.key in self.words.prose else ("Zs",)
        reason = text_file.cannot_be(line.text, spared)
        if not reason:
            return line.text
        comment = _COMMENT.search(line.text)
        if comment and not text_file.cannot_be(line.text[: comment.start()], spared):
            return line.text[: comment.start()]
        where = printable(f"{line.section}.{line.key}")
        self.errors.append(ConfigurationError(self.path, line.number, where, reason))
        return ""

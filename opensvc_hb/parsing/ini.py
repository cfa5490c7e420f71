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
indented below their section as often as a value goes on in the next line. `Keywords` tells the two apart.
"""

from __future__ import annotations

import enum
import functools
import re
from pathlib import Path
from typing import Container, Iterator, Mapping, NamedTuple, Optional, Sequence

from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.parsing import text_file
from opensvc_hb.parsing.printable import printable

DEFAULT = "DEFAULT"  # the section whose keys every other section inherits

_SEPARATOR = re.compile("[=:]")  # between a key and its value
# A section header that cannot be a value, unlike `["monday"]`.
_HEADER = re.compile(r"\[\s*[A-Za-z_]+(#[^\]\s\"',]+)?\s*\]\s*([#;].*)?\Z")
_ASSIGNMENT = re.compile(
    r"(?P<name>[A-Za-z_][A-Za-z0-9_]*)(@[^\s=:]+)?(?P<before>\s*)(?P<sign>[=:])(?P<after>\s*)"
)
# A value with one of these endings continues on the next line, whatever that line looks like.
_CONTINUATION_ENDS = (",", "\\")
LINES_MAX = 20_000  # a longer file takes a minute to read, and is no configuration
_COMMENT = re.compile(r"\s[#;]")


class Keywords(NamedTuple):
    """The known keywords, needed to distinguish an indented keyword from a continuation line."""

    keywords: Container[str] = frozenset()  # the keywords allowed in such a file, lower case
    # the keywords with free text, which may have any character, and lines that look like keywords
    prose: Container[str] = frozenset()


NO_KEYWORDS = Keywords()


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


class Repeat(NamedTuple):
    """A key that appears twice in one section."""

    section: str
    key: str
    # the line of the occurrence that counts, and of the previous one
    line: int
    first_line: int
    differs: bool  # the two values differ
    across_headers: bool  # a repeated header of the section is between the two


class LineKind(enum.Enum):
    """What a line of a file is."""

    BLANK = "nothing"  # blank, or a comment
    HEADER = "head"
    KEY = "key"
    CONTINUATION = "more"  # a continuation of the value above
    INVALID = "wrong"


class Line(NamedTuple):
    """One line of a file as the reader takes it."""

    number: int
    kind: LineKind
    section: str  # the line's section; "" before the first header
    key: str = ""  # for KEY and CONTINUATION: the key, with its scope
    text: str = ""  # for KEY and CONTINUATION: this part of the value; for INVALID: the reason
    is_indented: bool = False  # the key is indented more than the key above


class Configuration:
    """A parsed file, read-only: sections and their entries in file order."""

    def __init__(
        self,
        path: str,  # the file, as the user knows it
        sections: Mapping[str, Mapping[str, Entry]],  # entries by section and key
        section_lines: Mapping[str, int],  # 1-based line of each section's first header
        notices: tuple[Notice, ...] = (),  # warnings about repeated keys and sections
        repeated: tuple[Repeat, ...] = (),  # the repeated keys
    ) -> None:
        self.path = path
        self.sections = sections
        self.section_lines = section_lines
        self.notices = notices
        self.repeated = repeated

    @functools.cached_property
    def keywords(self) -> frozenset[str]:
        """Return all keywords that the file uses, without their scopes."""
        return frozenset(key.partition("@")[0] for entries in self.sections.values() for key in entries)

    @property
    def contradictions(self) -> tuple[Notice, ...]:
        """Return notices of keys that are repeated with different values."""
        lines = {repeat.line for repeat in self.repeated if repeat.differs}
        return tuple(notice for notice in self.notices if notice.line in lines)

    @functools.cached_property
    def repeated_in(self) -> Mapping[str, Sequence[Repeat]]:
        """Return the repeated keys, by section."""
        by_section: dict[str, list[Repeat]] = {}
        for repeat in self.repeated:
            by_section.setdefault(repeat.section, []).append(repeat)
        return by_section

    @functools.cached_property
    def scoped(self) -> frozenset[str]:
        """Return the keywords that appear with a scope in the file; usually none."""
        keys = (key for entries in self.sections.values() for key in entries)
        return frozenset(key.partition("@")[0] for key in keys if "@" in key)

    def own(self, section: str, key: str) -> Optional[Entry]:
        """Return the section's own entry for a key, ignoring scopes and inheritance."""
        return self.sections.get(section, {}).get(key)

    def lookup(self, section: str, keyword: str, scopes: Sequence[str] = ()) -> Optional[Entry]:
        """Return the entry that applies for a keyword, considering scopes and [DEFAULT]; else None."""
        # As with the agents, an inherited key with a more specific scope beats the section's own key with a
        # less specific one. `scopes`: the possible `key@...`, in the order tried (`agent/config/resolve`);
        # () for a keyword that cannot be scoped. A [check#N] inherits nothing.
        if keyword not in self.keywords:
            return None
        keys = [f"{keyword}@{scope}" for scope in scopes] if keyword in self.scoped else []
        for key in (*keys, keyword):
            for source in (section,) if section.startswith("check#") else (section, DEFAULT):
                entry = self.own(source, key)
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


def parse(text: str, path: str, known: Keywords = NO_KEYWORDS) -> Configuration:
    # Raises ConfigurationErrors with every line that is neither section, key, continuation nor comment, or
    # that has invalid characters.
    if text.count("\n") > LINES_MAX:
        problem = f"has more than {LINES_MAX} lines: this is another file"
        raise ConfigurationErrors([ConfigurationError(path, LINES_MAX, "", problem)])
    configuration, errors = _Parser(path, known).parse(text)
    if errors:
        raise ConfigurationErrors(errors)
    return configuration


def read_tolerant(path: Path) -> tuple[Configuration, tuple[ConfigurationError, ...]]:
    """Return the valid part of a file and its errors; for files that other programs also write."""
    try:
        text = text_file.read(path).text
    except FileNotFoundError:
        text = ""
    except ConfigurationError as error:
        return Configuration(str(path), {}, {}), (error,)
    return _Parser(str(path), NO_KEYWORDS).parse(text)


def read(path: Path, display_name: str = "", known: Keywords = NO_KEYWORDS) -> Configuration:
    """Read and parse a file; messages name it as `display_name`, if that is given."""
    # Raises ConfigurationErrors if the file cannot be read, or is invalid.
    name = display_name or str(path)
    try:
        text = text_file.read(path, name).text
    except FileNotFoundError as error:
        problem = f"cannot be read: {error.strerror}"
        raise ConfigurationErrors([ConfigurationError(name, 0, "", problem)]) from None
    except ConfigurationError as error:
        raise ConfigurationErrors([error]) from None
    return parse(text, name, known)


def section_name(written: str) -> str:
    """Return a section's name in its standard spelling: `fs#1`, `DEFAULT`."""
    family, sign, name = written.strip().partition("#")
    return DEFAULT if not sign and family.upper() == DEFAULT else f"{family.lower()}{sign}{name}"


def classify_lines(text: str, known: Keywords = NO_KEYWORDS) -> Iterator[Line]:
    """Split a text into lines, and classify each line."""
    section = key = last = ""
    key_indent = 0
    for number, raw in enumerate(text.split("\n"), start=1):
        content = raw.strip()
        if not content or content[0] in "#;":
            yield Line(number, LineKind.BLANK, section)
            continue
        indent = 0
        if raw[0].isspace():
            indentation = raw[: len(raw) - len(raw.lstrip())]
            indent = len(indentation.expandtabs())
        if indent and key and not _starts_item(content, indent, key_indent, key, last, known):
            last = content
            yield Line(number, LineKind.CONTINUATION, section, key, content)
        elif content[0] == "[":
            name, closed, rest = content[1:].partition("]")
            rest = rest.strip()
            key = ""
            if not closed or not name.strip() or (rest and rest[0] not in "#;"):
                why = f"'{_shortened(content)}' is not a section header: write [name]"
                yield Line(number, LineKind.INVALID, section, text=why)
                continue
            section = section_name(name)
            yield Line(number, LineKind.HEADER, section)
        else:
            name, value = _split_assignment(content)
            if not name or not section:
                why = "stands before any [section]" if name else "is neither a [section] nor keyword = value"
                key = "" if not name else key
                yield Line(number, LineKind.INVALID, section, text=f"'{_shortened(content)}' {why}")
                continue
            is_indented = bool(key) and indent > key_indent
            key, last, key_indent = name, value, indent
            yield Line(number, LineKind.KEY, section, key, value, is_indented)


def _starts_item(content: str, indent: int, key_indent: int, key: str, last: str, known: Keywords) -> bool:
    """Tell whether an indented line is a header or a key, rather than a continuation of the value."""
    if content[0] == "[":
        return bool(_HEADER.match(content))
    match = _ASSIGNMENT.match(content)
    if match is None or last.endswith(_CONTINUATION_ENDS):
        return False
    if indent <= key_indent:
        return True  # not indented beyond the key above: all keys of this file are indented
    if match["sign"] != "=":
        return False
    is_spaced = bool(match["before"] and match["after"])
    return match["name"].lower() in known.keywords or (is_spaced and key not in known.prose)


def _split_assignment(content: str) -> tuple[str, str]:
    """Return the key and the value of a line; the key is "" if the line has none."""
    separator = _SEPARATOR.search(content)
    index = 0 if separator is None else separator.start()
    return content[:index].strip().lower(), content[index + 1 :].strip()


def _shortened(content: str) -> str:
    return content if len(content) <= 80 else f"{content[:77]}..."


class _Parser:
    """Assembles lines into sections and values, and collects the errors."""

    def __init__(self, path: str, known: Keywords) -> None:
        self.path = path
        self.known = known
        self.sections: dict[str, dict[str, Entry]] = {}
        self.section_lines: dict[str, int] = {}
        self.notices: list[Notice] = []
        self.repeated: list[Repeat] = []
        self.header_line = 0  # the line of the current section's last header
        self.errors: list[ConfigurationError] = []
        # The lines of multi-line values, by section and key.
        self.parts: dict[tuple[str, str], list[str]] = {}
        self.previous_key = ""

    def parse(self, text: str) -> tuple[Configuration, tuple[ConfigurationError, ...]]:
        for line in classify_lines(text, self.known):
            self._add_line(line)
        for (section, key), parts in self.parts.items():
            self.sections[section][key] = self.sections[section][key]._replace(value="\n".join(parts))
        notices, repeated, errors = tuple(self.notices), tuple(self.repeated), tuple(self.errors)
        return Configuration(self.path, self.sections, self.section_lines, notices, repeated), errors

    def _add_line(self, line: Line) -> None:
        if line.kind is LineKind.INVALID:
            problem = text_file.character_error(line.text, ("Cf", "Zs")) or line.text
            self.errors.append(ConfigurationError(self.path, line.number, "", problem))
        elif line.kind is LineKind.HEADER:
            self._open_section(line)
        elif line.kind is LineKind.KEY:
            self._add_key(line)
        elif line.kind is LineKind.CONTINUATION:
            entry = self.sections[line.section][line.key]
            parts = self.parts.setdefault((line.section, line.key), [entry.value] if entry.value else [])
            if parts and parts[-1].endswith("\\"):
                parts[-1] = parts[-1][:-1].rstrip()  # a continuation backslash, as in a shell
            parts.append(self._valid_text(line))

    def _open_section(self, line: Line) -> None:
        reason = text_file.character_error(line.section)
        if reason:
            self.errors.append(ConfigurationError(self.path, line.number, "", f"this [section] {reason}"))
        if line.section in self.sections:
            first = self.section_lines[line.section]
            problem = f"stands twice (also on line {first}): both count, as one section"
            self.notices.append(Notice(self.path, line.number, f"[{line.section}]", problem))
        self.header_line = line.number
        self.sections.setdefault(line.section, {})
        self.section_lines.setdefault(line.section, line.number)

    def _add_key(self, line: Line) -> None:
        entries = self.sections[line.section]
        where = f"{line.section}.{line.key}"
        if line.key in entries:
            problem = f"stands twice (also on line {entries[line.key].line}): this one, the last, holds"
            self.notices.append(Notice(self.path, line.number, where, problem))
            first = entries[line.key]
            differs, is_apart = first.value != line.text, first.line < self.header_line
            self.repeated.append(Repeat(line.section, line.key, line.number, first.line, differs, is_apart))
            del entries[line.key]
            self.parts.pop((line.section, line.key), None)
        elif line.is_indented:
            problem = f"is indented: read as a keyword, not as more of {self.previous_key}"
            self.notices.append(Notice(self.path, line.number, where, problem))
        reason = text_file.character_error(line.key)
        if reason:
            self.errors.append(ConfigurationError(self.path, line.number, "", f"this keyword {reason}"))
        entries[line.key] = Entry(line.section, line.key, self._valid_text(line), line.number)
        self.previous_key = line.key

    def _valid_text(self, line: Line) -> str:
        """Return a line's value; invalid characters drop a trailing comment, or else are an error."""
        if line.key in self.known.prose:
            line = line._replace(text=text_file.decode_legacy_text(line.text))
        allowed = ("Zs", "Cf") if line.key in self.known.prose else ("Zs",)
        reason = text_file.character_error(line.text, allowed)
        if not reason:
            return line.text
        comment = _COMMENT.search(line.text)
        if comment and not text_file.character_error(line.text[: comment.start()], allowed):
            return line.text[: comment.start()]
        where = printable(f"{line.section}.{line.key}")
        self.errors.append(ConfigurationError(self.path, line.number, where, reason))
        return ""

"""Parses an INI file, and keeps the line of each value.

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

import enum
import functools
import re
from collections.abc import Container, Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.errors import ConfigurationError, ConfigurationErrors
from opensvc_hb.parsing import text_file
from opensvc_hb.parsing.printable import printable

DEFAULT = "DEFAULT"  # the section whose keys every other section inherits

_KEY_SEPARATOR = re.compile("[=:]")  # between a key and its value
# Matches a section header, but not a value in brackets such as `["monday"]`.
_SECTION_HEADER = re.compile(r"\[\s*[A-Za-z_]+(#[^\]\s\"',]+)?\s*\]\s*([#;].*)?\Z")
_ASSIGNMENT = re.compile(
    r"(?P<name>[A-Za-z_][A-Za-z0-9_]*)(@[^\s=:]+)?(?P<before>\s*)(?P<sign>[=:])(?P<after>\s*)"
)
# A value with one of these endings continues on the next line, whatever that line looks like.
_CONTINUATION_ENDS = (",", "\\")
_INLINE_COMMENT = re.compile(r"\s[#;]")


class Keywords(NamedTuple):
    """The known keywords, needed to distinguish an indented keyword from a continuation line."""

    keywords: Container[str] = frozenset()  # the keywords allowed in such a file, lower case
    # the keywords whose value is free text, in which any character and lines like `key = value` are allowed
    free_text: Container[str] = frozenset()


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


class Repeat(NamedTuple):
    """A key that appears twice in one section."""

    section: str
    key: str
    # the line numbers of the last occurrence, which counts, and of the previous one
    line: int
    first_line: int
    differs: bool  # the two values differ
    across_headers: bool  # whether the section's header is repeated between the two occurrences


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
        path: str,  # the file's path as shown in messages
        sections: Mapping[str, Mapping[str, Entry]],  # entries by section and key
        section_lines: Mapping[str, int],  # 1-based line of each section's first header
        notices: tuple[ConfigurationError, ...] = (),  # warnings about repeated keys and sections
        repeated_keys: tuple[Repeat, ...] = (),  # the keys that appear twice in a section
    ) -> None:
        self.path = path
        self.sections = sections
        self.section_lines = section_lines
        self.notices = notices
        self.repeated = repeated_keys

    @functools.cached_property
    def keywords(self) -> frozenset[str]:
        """Return all keywords that the file uses, without their scopes."""
        keywords = set()
        for entries in self.sections.values():
            for key in entries:
                keywords.add(key.partition("@")[0])
        return frozenset(keywords)

    @property
    def conflicting_repeats(self) -> tuple[ConfigurationError, ...]:
        line_numbers = {repeated_key.line for repeated_key in self.repeated if repeated_key.differs}
        return tuple(notice for notice in self.notices if notice.line in line_numbers)

    @functools.cached_property
    def repeated_in(self) -> Mapping[str, Sequence[Repeat]]:
        """Return the repeated keys, by section."""
        by_section: dict[str, list[Repeat]] = {}
        for repeated_key in self.repeated:
            by_section.setdefault(repeated_key.section, []).append(repeated_key)
        return by_section

    @functools.cached_property
    def scoped(self) -> frozenset[str]:
        """Return the keywords that appear with a scope in the file; usually none."""
        keys: list[str] = []
        for entries in self.sections.values():
            keys += entries
        return frozenset(key.partition("@")[0] for key in keys if "@" in key)

    def own(self, section: str, key: str) -> Entry | None:
        """Return the section's own entry for a key, ignoring scopes and inheritance."""
        return self.sections.get(section, {}).get(key)

    def lookup(self, section: str, keyword: str, scopes: Sequence[str] = ()) -> Entry | None:
        """Return the entry that applies for a keyword, considering scopes and [DEFAULT]; else None."""
        # As in the OpenSVC agent, an inherited key with a more specific scope beats the section's own key
        # with a less specific one. `scopes` lists the suffixes of `key@scope` to try, in order; it is empty
        # for a keyword that cannot be scoped. A [check#N] section inherits nothing.
        if keyword not in self.keywords:
            return None
        keys = [f"{keyword}@{scope}" for scope in scopes] if keyword in self.scoped else []
        for key in (*keys, keyword):
            searched_sections = (section,) if section.startswith("check#") else (section, DEFAULT)
            for section_name in searched_sections:
                entry = self.own(section_name, key)
                if entry is not None:
                    return entry
        return None

    def value(self, section: str, keyword: str, scopes: Sequence[str] = ()) -> str | None:
        """Return the raw value of the entry that `lookup` finds; None if there is none."""
        entry = self.lookup(section, keyword, scopes)
        return None if entry is None else entry.value

    def entries(self, section: str) -> Iterator[Entry]:
        return iter(self.sections.get(section, {}).values())


def parse(text: str, path: str, known_keys: Keywords = NO_KEYWORDS) -> Configuration:
    # Raises ConfigurationErrors with every line that is neither section, key, continuation nor comment, or
    # that has invalid characters.
    length_error = text_file.line_count_error(text, path)
    if length_error is not None:
        raise ConfigurationErrors([length_error])
    configuration, errors = _Parser(path, known_keys).parse(text)
    if errors:
        raise ConfigurationErrors(errors)
    return configuration


def read_tolerant(path: Path) -> tuple[Configuration, tuple[ConfigurationError, ...]]:
    """Return the valid part of a file and its errors; for files that other programs also write."""
    try:
        file_text = text_file.read(path)
    except FileNotFoundError:
        file_text = ""
    except ConfigurationError as error:
        return Configuration(str(path), {}, {}), (error,)
    return _Parser(str(path), NO_KEYWORDS).parse(file_text)


def read(path: Path, display_name: str = "", known: Keywords = NO_KEYWORDS) -> Configuration:
    """Read and parse a file; messages name it as `display_name`, if that is given."""
    # Raises ConfigurationErrors if the file cannot be read, or is invalid.
    name = display_name or str(path)
    try:
        file_text = text_file.read(path, name)
    except FileNotFoundError as error:
        problem_text = f"cannot be read: {error.strerror}"
        raise ConfigurationErrors([ConfigurationError(name, 0, "", problem_text)]) from None
    except ConfigurationError as error:
        raise ConfigurationErrors([error]) from None
    return parse(file_text, name, known)


def section_name(header_text: str) -> str:
    """Return a section's name in its standard spelling: `fs#1`, `DEFAULT`."""
    family, hash_sign, name = header_text.strip().partition("#")
    return DEFAULT if not hash_sign and family.upper() == DEFAULT else f"{family.lower()}{hash_sign}{name}"


def classify_lines(text: str, known_keys: Keywords = NO_KEYWORDS) -> Iterator[Line]:
    """Split a text into lines, and classify each line."""
    section = ""
    key = ""
    last_value = ""
    key_indent = 0
    for line_number, raw_line in enumerate(text.split("\n"), start=1):
        line_text = raw_line.strip()
        if not line_text or line_text[0] in "#;":
            yield Line(line_number, LineKind.BLANK, section)
            continue
        indent = 0
        if raw_line[0].isspace():
            indentation = raw_line[: len(raw_line) - len(raw_line.lstrip())]
            indent = len(indentation.expandtabs())
        if indent and key and not _is_new_key(line_text, indent, key_indent, key, last_value, known_keys):
            last_value = line_text
            yield Line(line_number, LineKind.CONTINUATION, section, key, line_text)
        elif line_text[0] == "[":
            key = ""
            name = _header_name(line_text)
            if not name:
                why = f"'{_shortened(line_text)}' is not a section header: write [name]"
                yield Line(line_number, LineKind.INVALID, section, text=why)
                continue
            section = section_name(name)
            yield Line(line_number, LineKind.HEADER, section)
        else:
            name, value = _split_assignment(line_text)
            if not name or not section:
                why = "stands before any [section]" if name else "is neither a [section] nor keyword = value"
                key = ""
                yield Line(line_number, LineKind.INVALID, section, text=f"'{_shortened(line_text)}' {why}")
                continue
            is_indented = bool(key) and indent > key_indent
            key = name
            last_value = value
            key_indent = indent
            yield Line(line_number, LineKind.KEY, section, key, value, is_indented)


def _header_name(line_text: str) -> str:
    """Return what stands between the brackets; "" if the line is no valid header."""
    name, bracket, rest = line_text[1:].partition("]")
    rest = rest.strip()
    if not bracket or not name.strip() or (rest and rest[0] not in "#;"):
        return ""
    return name


def _is_new_key(line_text: str, indent: int, key_indent: int, key: str, value: str, known: Keywords) -> bool:
    """Tell whether an indented line is a header or a key, rather than a continuation of the value."""
    if line_text[0] == "[":
        return bool(_SECTION_HEADER.match(line_text))
    key_match = _ASSIGNMENT.match(line_text)
    if key_match is None or value.endswith(_CONTINUATION_ENDS):
        return False
    if indent <= key_indent:
        return True  # not indented deeper than the key above, so this line is a key too
    if key_match["sign"] != "=":
        return False
    has_spaced_sign = bool(key_match["before"] and key_match["after"])
    return key_match["name"].lower() in known.keywords or (has_spaced_sign and key not in known.free_text)


def _split_assignment(line_text: str) -> tuple[str, str]:
    """Return the key and the value of a line; the key is "" if the line has none."""
    separator = _KEY_SEPARATOR.search(line_text)
    separator_position = 0 if separator is None else separator.start()
    return line_text[:separator_position].strip().lower(), line_text[separator_position + 1 :].strip()


def _shortened(line_text: str) -> str:
    return line_text if len(line_text) <= 80 else f"{line_text[:77]}..."


class _Parser:
    """Assembles lines into sections and values, and collects the errors."""

    def __init__(self, path: str, known_keys: Keywords) -> None:
        self.path = path
        self.known = known_keys
        self.sections: dict[str, dict[str, Entry]] = {}
        self.section_lines: dict[str, int] = {}
        self.notices: list[ConfigurationError] = []
        self.repeated: list[Repeat] = []
        self.header_line = 0  # the line of the current section's last header
        self.errors: list[ConfigurationError] = []
        # The lines of multi-line values, by section and key.
        self.parts: dict[tuple[str, str], list[str]] = {}
        self.previous_key = ""

    def parse(self, file_text: str) -> tuple[Configuration, tuple[ConfigurationError, ...]]:
        for line in classify_lines(file_text, self.known):
            self._add_line(line)
        for (section, key), value_lines in self.parts.items():
            self.sections[section][key] = self.sections[section][key]._replace(value="\n".join(value_lines))
        notices = tuple(self.notices)
        repeated_keys = tuple(self.repeated)
        errors = tuple(self.errors)
        return Configuration(self.path, self.sections, self.section_lines, notices, repeated_keys), errors

    def _add_line(self, line: Line) -> None:
        if line.kind is LineKind.INVALID:
            problem_text = text_file.character_error(line.text, ("Cf", "Zs")) or line.text
            self.errors.append(ConfigurationError(self.path, line.number, "", problem_text))
        elif line.kind is LineKind.HEADER:
            self._open_section(line)
        elif line.kind is LineKind.KEY:
            self._add_key(line)
        elif line.kind is LineKind.CONTINUATION:
            entry = self.sections[line.section][line.key]
            lines = self.parts.setdefault((line.section, line.key), [entry.value] if entry.value else [])
            if lines and lines[-1].endswith("\\"):
                lines[-1] = lines[-1][:-1].rstrip()  # a continuation backslash, as in a shell
            lines.append(self._validated_value(line))

    def _open_section(self, line: Line) -> None:
        error_text = text_file.character_error(line.section)
        if error_text:
            self.errors.append(ConfigurationError(self.path, line.number, "", f"this [section] {error_text}"))
        if line.section in self.sections:
            first_line = self.section_lines[line.section]
            problem_text = f"stands twice (also on line {first_line}): both count, as one section"
            self.notices.append(ConfigurationError(self.path, line.number, f"[{line.section}]", problem_text))
        self.header_line = line.number
        self.sections.setdefault(line.section, {})
        self.section_lines.setdefault(line.section, line.number)

    def _add_key(self, line: Line) -> None:
        entries = self.sections[line.section]
        qualified_key = f"{line.section}.{line.key}"
        if line.key in entries:
            problem_text = f"stands twice (also on line {entries[line.key].line}): this one, the last, holds"
            self.notices.append(ConfigurationError(self.path, line.number, qualified_key, problem_text))
            earlier = entries[line.key]
            differs = earlier.value != line.text
            is_split = earlier.line < self.header_line
            self.repeated.append(Repeat(line.section, line.key, line.number, earlier.line, differs, is_split))
            del entries[line.key]
            self.parts.pop((line.section, line.key), None)
        elif line.is_indented:
            problem_text = f"is indented: read as a keyword, not as more of {self.previous_key}"
            self.notices.append(ConfigurationError(self.path, line.number, qualified_key, problem_text))
        error_text = text_file.character_error(line.key)
        if error_text:
            self.errors.append(ConfigurationError(self.path, line.number, "", f"this keyword {error_text}"))
        entries[line.key] = Entry(line.section, line.key, self._validated_value(line), line.number)
        self.previous_key = line.key

    def _validated_value(self, line: Line) -> str:
        """Return a line's value; invalid characters drop a trailing comment, or else are an error."""
        if line.key in self.known.free_text:
            line = line._replace(text=text_file.decode_legacy_text(line.text))
        allowed_categories = ("Zs", "Cf") if line.key in self.known.free_text else ("Zs",)
        error_text = text_file.character_error(line.text, allowed_categories)
        if not error_text:
            return line.text
        comment = _INLINE_COMMENT.search(line.text)
        if comment and not text_file.character_error(line.text[: comment.start()], allowed_categories):
            return line.text[: comment.start()]
        qualified_key = printable(f"{line.section}.{line.key}")
        self.errors.append(ConfigurationError(self.path, line.number, qualified_key, error_text))
        return ""
